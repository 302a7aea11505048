//! Derives the ids and keys by which a later run recognizes what an earlier one has imported.
//!
//! Invariant: these values are stored, so their derivation never changes.

use logstore::id::{ClientMsgId, ConversationId, TimeMs, UserId};
use sequencer::Import;
use sequencer::state::NameRow;

use crate::data::jsonl::account::PENDING_ACCOUNT_PREFIX;

/// A key in the table of account names that records an imported fact, and leads to a user. No name begins with `/0/`.
pub struct Marker(pub String);

impl Marker {
    pub fn new(kind: &str, ids: &[&str]) -> Marker {
        Marker(format!("/0/i/{:032x}", hash(kind, ids.iter().map(|id| id.as_bytes()))))
    }

    /// The marker that the import is about to create an account. It leads to no real user, so exports skip it.
    pub fn pending_account(id: &str, name: &str) -> Marker {
        Marker(format!("{PENDING_ACCOUNT_PREFIX}{:032x}", hash("pending", [id.as_bytes(), name.as_bytes()])))
    }

    /// Returns the step that stores the marker.
    pub fn step(&self, user: UserId) -> Import {
        name_step(self.0.clone(), user)
    }
}

/// Returns the step that makes a key in the table of account names lead to `user`.
pub fn name_step(name: String, user: UserId) -> Import {
    Import::Name { name, row: NameRow { user, request: ClientMsgId(0), confirmed: true, claimed: TimeMs(0) } }
}

/// Returns the id that a foreign conversation gets if it is a group.
pub fn group_id(conversation: &str) -> ConversationId {
    ConversationId::group((hash("group", [conversation.as_bytes()]) as u64 % ConversationId::ID_LIMIT).max(1))
}

/// Returns the key of a record, which is never 0. It depends on the conversation, because several foreign ones can be
/// the same 1:1.
pub fn record_key(conversation: &str, kind: &str, numbers: [u64; 2], text: &str) -> u64 {
    let [first, second] = numbers.map(u64::to_le_bytes);
    (hash(kind, [conversation.as_bytes(), &first, &second, text.as_bytes()]) as u64).max(1)
}

fn hash<'a>(kind: &'a str, parts: impl IntoIterator<Item = &'a [u8]>) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for part in [kind.as_bytes()].into_iter().chain(parts) {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    u128::from_le_bytes(*hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
