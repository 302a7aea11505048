//! The generic call, for the operations that have no typed method.

use std::sync::Arc;

use serde_json::Value;
use skein_client::MessageClock;
use skein_client::protocol::json::Body;
use skein_client::protocol::operation::Operation;

use super::SkeinClient;
use crate::device::Device;
use crate::error::SkeinError;

#[uniffi::export]
impl SkeinClient {
    /// Calls any operation of the protocol, such as `account.sessions`, with the JSON of the HTTP API, and returns the
    /// reply's JSON. A missing `request_id` is generated.
    ///
    /// The operations that the client must make itself are refused: `hello`, `token.renew`, `message.send`,
    /// `presence.set` and `conversation.interest`.
    #[uniffi::method(default(json = "{}"))]
    pub async fn call(&self, operation: String, json: String) -> Result<String, SkeinError> {
        let operation = parse_operation(&operation)?;
        self.device.run(|device| call(device, operation, json)).await
    }
}

async fn call(device: Arc<Device>, operation: Operation, json: String) -> Result<String, SkeinError> {
    let json: Value = serde_json::from_str(&json).map_err(|error| SkeinError::invalid("json", error))?;
    // A wrong request is refused as such, even offline. Its ids need the clock that a connection brings.
    parse_body(operation, &json, MessageClock::default())?;
    let connection = device.connection().await?;
    let clock = device.read(|view| Ok(view.store.clock()?)).await?;
    let body = parse_body(operation, &json, clock)?;
    let reply = connection.call_any(operation, &body).await?;
    serde_json::to_string(&reply).map_err(|error| SkeinError::UnexpectedServer { reason: error.to_string() })
}

fn parse_body(operation: Operation, json: &Value, clock: MessageClock) -> Result<Body, SkeinError> {
    Body::request(operation, json, &|| clock.id().0).map_err(|error| SkeinError::invalid("json", error))
}

fn parse_operation(name: &str) -> Result<Operation, SkeinError> {
    let instead = match Operation::requests().find(|operation| operation.name() == name) {
        None => return Err(SkeinError::invalid("operation", format!("there is no operation {name:?}"))),
        Some(Operation::Hello) => "signIn or restore",
        Some(Operation::RenewToken) => "signIn or withTokenProvider, whose clients renew their tokens",
        Some(Operation::Send) => "send",
        Some(Operation::SetPresence) => "suspend, resume or runInBackground",
        Some(Operation::SetInterest) => "setInterest",
        Some(operation) => return Ok(operation),
    };
    Err(SkeinError::invalid("operation", format!("the client makes {name} itself; use {instead}")))
}
