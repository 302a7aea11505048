//! Example requests for the common operations. `.ci/checks/openapi` sends each to a node, with ids that exist there.

use serde_json::{Value as Json, json};

use crate::wire::operation::Operation;

const GROUP: &str = "80000000000000000f3a9c52e1b7d640";
const USER: &str = "132904471823912448";

pub(super) fn request_of(operation: Operation) -> Option<Json> {
    Some(match operation.name() {
        "account.register" | "account.login" => json!({"name": "ada", "password": "a long password"}),
        "user.create" => json!({"name": "lin", "nickname": "Lin", "external_id": "customer-1042"}),
        "user.find" | "profile.get" => json!({"names": ["lin"]}),
        "user.mint_tokens" => json!({"names": ["lin"], "lifetime_ms": 3_600_000}),
        "user.suspend" | "conversation.open" | "block.add" => json!({"user": USER}),
        "user.delete" => json!({"user": USER, "erase": true}),
        "profile.set" => json!({"nickname": "Lin", "bio": "Out walking"}),
        "conversation.list" => json!({"limit": 20}),
        "message.send" => json!({"messages": [
            {"conversation": GROUP, "content": "Lunch at 12?"},
            {"conversation": GROUP, "content": "A reply in the thread of message 7", "extras": {"thread": 7}},
        ]}),
        "message.history" => json!({"conversation": GROUP, "newest_first": true, "limit": 50}),
        "message.search" => json!({"conversation": GROUP, "query": "lunch"}),
        "message.edit" => json!({"conversation": GROUP, "seq_id": 7, "content": "Lunch at 1?"}),
        "message.react" => json!({"conversation": GROUP, "seq_id": 7, "reaction": "👍"}),
        "message.recall" => json!({"conversation": GROUP, "seq_id": 7}),
        "receipt.read" => json!({"moves": [{"conversation": GROUP, "seq_id": 7}]}),
        "group.create" => json!({"name": "Walkers", "members": [USER]}),
        "group.add" | "group.kick" => json!({"conversation": GROUP, "users": [USER]}),
        "group.members" => json!({"conversation": GROUP, "limit": 100}),
        "system.send" => json!({"conversation": GROUP, "text": "Your order has shipped."}),
        _ => return None,
    })
}
