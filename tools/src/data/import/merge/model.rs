//! The input of a merge: users, contacts and conversations, under the ids that another system gave them.
//!
//! Every `line` is the input line that a report names if the item is left out.

use std::path::PathBuf;

use logstore::id::TimeMs;

/// One item of the input. All users come first, then the contacts, then each conversation followed by its events.
pub enum Item {
    User(User),
    Contact(Contact),
    Conversation(Conversation),
    Event(Event),
}

/// A user to whom any other item refers. Optional fields are empty if the input lacks them.
pub struct User {
    pub line: u64,
    pub id: String,
    /// The account name. It is ignored if an earlier run has imported this id.
    pub name: String,
    /// Whether the input states the name, so that it is not derived from the id.
    pub has_name: bool,
    pub password_hash: String,
    pub nickname: String,
    pub external_id: String,
    /// The single sign-on identity: its issuer and subject.
    pub identity: Option<(String, String)>,
    /// Whether the account is disabled, if the input says.
    pub is_disabled: Option<bool>,
}

/// A friendship, given once for both users, or a block of `peer` by `user`.
pub struct Contact {
    pub line: u64,
    pub user: String,
    pub peer: String,
    pub is_block: bool,
}

/// A conversation. If an earlier run has imported its id, it keeps the shape that it has.
pub struct Conversation {
    pub line: u64,
    pub id: String,
    pub shape: Shape,
    /// Whether the input lists the group's members, so that they are not derived from its senders.
    pub lists_members: bool,
    /// The listed members, each with whether they still belong. `None` if the list may be incomplete.
    pub roster: Option<Vec<(String, bool)>>,
    /// Whether all its messages have ids. `None` if the input has no message for it.
    pub has_ids: Option<bool>,
}

pub enum Shape {
    /// The 1:1 conversation of two users.
    Direct(String, String),
    /// A group, created no later than its first event. Its owner is a member from the start, and does not leave.
    Group { title: String, owner: String, created: TimeMs },
}

/// An event of the latest conversation. Events come in time order, and after the message that they refer to.
pub struct Event {
    pub line: u64,
    pub user: String,
    /// The time, which must not be in the future. Without one, the event gets the time of the record before it.
    pub time: Option<TimeMs>,
    pub action: Action,
}

pub enum Action {
    /// Makes the user the owner of a group that exists. Unless that is stated, an owner who still belongs stays.
    Own {
        is_stated: bool,
    },
    /// Gives a group this name.
    Rename(String),
    /// Lets only a group's admins post, or everyone.
    Archive(bool),
    /// Joins a group. Without a time, the user sees its whole history.
    Join {
        is_admin: bool,
        /// The time of the `Leave` that ends this period, if any.
        until: Option<TimeMs>,
    },
    Leave,
    Message(Message),
    React {
        to: MessageKey,
        reaction: String,
    },
    /// Marks messages as read. These events come last.
    Read(ReadUpto),
}

pub struct Message {
    pub key: MessageKey,
    pub text: String,
    /// A message of this run or of an earlier one.
    pub reply_to: Option<MessageKey>,
    /// The root of its thread, or another reply in it. A message of this run or of an earlier one.
    pub thread: Option<MessageKey>,
    pub files: Vec<Attachment>,
    /// Whether it was deleted in the old system.
    pub is_deleted: bool,
}

/// A hash that identifies a message within its conversation, and is the same in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MessageKey(pub u64);

pub struct Attachment {
    pub path: PathBuf,
    pub name: String,
    /// The MIME type.
    pub mime: String,
}

#[derive(Clone, Copy)]
pub enum ReadUpto {
    /// The newest imported message.
    End,
    Message(MessageKey),
    /// The last message that was sent by this time.
    Time(TimeMs),
}
