//! An HTTP client for the tests of services. It repeats a request that a busy machine could not serve in time, but
//! fails the test if a request is refused because its shard has been split.

use fanout::RequestError;
use sequencer::ProposalError;
use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use crate::backend_api::post;
use crate::support::cluster::TestCluster;

/// A service key, and the node that it calls.
#[derive(Clone)]
pub struct Api {
    pub http: String,
    pub key: String,
}

/// An account that the key acts as.
pub struct User<'a> {
    api: &'a Api,
    pub name: String,
    pub id: Value,
}

impl Api {
    pub fn new(cluster: &TestCluster, node: u64) -> Api {
        let scopes = "act-as,users,accounts,groups,system";
        let created = cluster.env.admin(&["service-key", "create", "shop", "--scope", scopes]);
        Api { http: cluster.machines[&node].http.clone(), key: created[0]["key"].as_str().unwrap().to_owned() }
    }

    pub fn call(&self, operation: &str, body: Value) -> Value {
        succeeded(operation, self.post(None, operation, body))
    }

    pub fn create_user(&self, name: String) -> User<'_> {
        User {
            api: self,
            id: self.call("user.create", json!({"name": name, "request_id": new_id()}))["user"].take(),
            name,
        }
    }

    /// Returns an account that exists.
    pub fn user(&self, name: &str) -> User<'_> {
        let id = self.call("user.find", json!({"names": [name]}))["users"][0]["user"].take();
        User { api: self, name: name.to_owned(), id }
    }

    fn post(&self, act_as: Option<&str>, operation: &str, body: Value) -> Value {
        wait_for_blocking(format!("a final response to {operation}"), || {
            let reply = post(&self.http, &self.key, act_as, operation, body.clone());
            let error = reply.get("error").unwrap_or(&reply["refusals"][0]["error"]);
            assert_ne!(error["message"], RequestError::from(ProposalError::Retired).message, "{operation}");
            if error["name"] == "timeout" || error["name"] == "unavailable" || !reply["missing_slots"][0].is_null() {
                eprintln!("repeating {operation} after {reply}");
                return None;
            }
            Some(reply)
        })
    }
}

impl User<'_> {
    pub fn call(&self, operation: &str, body: Value) -> Value {
        succeeded(operation, self.try_call(operation, body))
    }

    pub fn try_call(&self, operation: &str, body: Value) -> Value {
        self.api.post(Some(&self.name), operation, body)
    }

    pub fn open(&self, peer: &User<'_>) -> Value {
        self.call("conversation.open", json!({"user": peer.id}))["conversation"].take()
    }

    /// Sends a text, and returns its seq_id.
    pub fn send(&self, conversation: &Value, text: &str) -> u64 {
        self.call("message.send", message(conversation, text))["seq_ids"][0].as_u64().unwrap()
    }

    pub fn assert_cannot_send(&self, conversation: &Value) {
        let reply = self.try_call("message.send", message(conversation, "refused"));
        let error = &reply["refusals"][0]["error"];
        assert!(error["name"] == "not_allowed" || error["name"] == "not_member", "{reply}");
    }

    /// A conversation's row in the user's list.
    pub fn listed(&self, conversation: &Value) -> Value {
        let list = self.call("conversation.list", json!({}));
        let row = list["conversations"].as_array().unwrap().iter().find(|row| row["conversation"] == *conversation);
        row.unwrap_or_else(|| panic!("{conversation} is not in {list}")).clone()
    }
}

/// A request that sends one text under a new id.
pub fn message(conversation: &Value, text: &str) -> Value {
    json!({"messages": [{"conversation": conversation, "client_msg_id": new_id(), "content": text}]})
}

pub fn new_id() -> String {
    uuid::Uuid::now_v7().to_string()
}

fn succeeded(operation: &str, reply: Value) -> Value {
    assert!(reply["error"].is_null() && reply["refusals"][0].is_null(), "{operation}: {reply}");
    reply
}
