//! Scripts: the conversations that the demo's node should have.

use serde::Deserialize;

use crate::load::chat::{Chat, Conversation};

/// The members and messages of one conversation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Script {
    /// The group's name, or `None` for a direct conversation.
    pub group: Option<String>,
    /// At least two account names, including those of all senders. The first member creates the conversation.
    pub members: Vec<String>,
    /// Whether anyone can watch the group, and signed-in watchers can post.
    #[serde(default)]
    pub is_room: bool,
    pub messages: Vec<Message>,
}

/// One message of a script.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Message {
    pub sender: String,
    pub text: String,
    /// Whether the demo's picture is attached.
    #[serde(default)]
    pub has_picture: bool,
    /// The text of the earlier message in whose thread this one is a reply.
    pub thread: Option<String>,
}

impl Script {
    /// Returns the conversations of the demo accounts, oldest first.
    pub fn of_demo_accounts() -> serde_json::Result<Vec<Script>> {
        serde_json::from_str(include_str!("../../../sample/demo-conversations.json"))
    }

    /// Returns the groups that a complete replay of `chat` leaves behind.
    pub fn of_chat(chat: &Chat) -> Vec<Script> {
        let name = |user: &u32| chat.users[*user as usize].clone();
        let message = |&index: &u32| Message {
            sender: name(&chat.messages[index as usize].sender),
            text: chat.text(index).to_owned(),
            has_picture: false,
            thread: None,
        };
        let script = |conversation: &Conversation| Script {
            group: Some(conversation.id.clone()),
            members: conversation.members.iter().map(name).collect(),
            is_room: false,
            messages: conversation.messages.iter().map(message).collect(),
        };
        chat.conversations.iter().map(script).collect()
    }

    /// Names the conversation in an error message.
    pub fn title(&self) -> String {
        self.group.clone().unwrap_or_else(|| self.members.join(" and "))
    }
}
