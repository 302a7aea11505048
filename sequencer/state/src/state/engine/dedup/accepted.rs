//! An accepted message id and the response to its retries, packed into 48 bytes.
//!
//! Invariant: two idempotency keys pack to the same bits only if they are equal. Nothing is hashed. The sender and the
//! conversation id are packed together into 128 bits. They fit because a 1:1 conversation's id already contains both
//! its users, and other conversation ids leave half their bits empty:
//!
//! ```text
//!            127 126 125                        64 63  62 61                         0
//!            +------+-----------------------------+------+----------------------------+
//!   1:1      | 1    | lower user                  | sent | higher user                |   sent by: 0 lower, 1 higher
//!   group    | 2    | sender                      | 0    | group                      |
//!   system   | 3    | sender                      | 0    | user                       |
//!            +------+-----------------------------+------+----------------------------+
//! ```

use logstore::id::{BodyHash, ConversationId, ConversationName};

use crate::row::MessageKey;

/// One accepted message id. Fields are pairs of `u64` instead of `u128`, which the CPU would read as two words anyway.
#[derive(Clone, Copy, Debug)]
pub(super) struct AcceptedId {
    place: [u64; 2],
    id: [u64; 2],
    /// The result of the send, as its [chunk](super::chunk) has packed it.
    pub result: u64,
    pub body_hash: BodyHash,
}

const _: () =
    assert!(size_of::<AcceptedId>() == 48, "the size of an accepted id decides the rate that a node sustains");

impl AcceptedId {
    /// Packs an accepted message id and its result into the compact form kept in memory. Returns `None` if the key is
    /// invalid; no message can be accepted with such a key.
    #[inline]
    pub fn new(key: &MessageKey, result: u64, body_hash: BodyHash) -> Option<AcceptedId> {
        Some(AcceptedId { place: pack_conversation_and_sender(key)?, id: split_u128(key.id.0), result, body_hash })
    }

    /// Whether this entry has the given idempotency key.
    pub fn is(&self, key: &MessageKey) -> bool {
        self.id == split_u128(key.id.0) && pack_conversation_and_sender(key) == Some(self.place)
    }
}

/// Packs the conversation id and the sender into two `u64`s, as shown in the module documentation. Returns `None` if
/// the sender is not valid for the conversation.
fn pack_conversation_and_sender(key: &MessageKey) -> Option<[u64; 2]> {
    let [low, high] = split_u128(key.conversation.0);
    match key.conversation.name()? {
        ConversationName::Direct(lower, _) if key.sender == lower => Some([low, high]),
        ConversationName::Direct(_, higher) if key.sender == higher => Some([low | ConversationId::ID_LIMIT, high]),
        ConversationName::Group(_) | ConversationName::System(_) if key.sender.0 < ConversationId::ID_LIMIT => {
            Some([low, high | key.sender.0])
        }
        _ => None,
    }
}

fn split_u128(value: u128) -> [u64; 2] {
    [value as u64, (value >> 64) as u64]
}

#[cfg(test)]
mod tests {
    use logstore::id::{ClientMsgId, UserId};
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn different_keys_pack_differently() {
        let users = [0, 1, 2, 3, 1 << 61, ConversationId::ID_LIMIT - 1].map(UserId);
        let pairs = users.iter().flat_map(|a| users.iter().map(|b| ConversationId::direct(*a, *b)));
        let groups = users.iter().map(|number| ConversationId::group(number.0));
        let logs = users.iter().map(|user| ConversationId::system(*user));
        let conversations: Vec<ConversationId> = pairs.chain(groups).chain(logs).collect();
        let mut packed = HashMap::new();
        for conversation in conversations {
            for sender in users {
                let key = MessageKey { conversation, sender, id: ClientMsgId(7) };
                let Some(place) = pack_conversation_and_sender(&key) else { continue };
                let other = packed.insert(place, (conversation, sender));
                assert!(other.is_none_or(|other| other == (conversation, sender)), "{key:?} and {other:?}");
            }
        }
        assert_eq!(packed.len(), 6 + 15 * 2 + 2 * 6 * 6, "notes to self have one sender, 1:1s two, others any");
    }

    #[test]
    fn an_impossible_sender_has_no_packed_key() {
        let key = |conversation, sender| MessageKey { conversation, sender, id: ClientMsgId(7) };
        assert_eq!(pack_conversation_and_sender(&key(ConversationId::direct(UserId(1), UserId(2)), UserId(3))), None);
        assert_eq!(
            pack_conversation_and_sender(&key(ConversationId::group(1), UserId(ConversationId::ID_LIMIT))),
            None
        );
        assert_eq!(pack_conversation_and_sender(&key(ConversationId(5), UserId(1))), None);
    }
}
