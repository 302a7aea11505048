//! Delta encoding of large groups' subscriber lists, for the link from a core node to a gateway. A list of ten thousand
//! connections is sent in full once. After that, only additions and removals are sent. Both ends keep a copy of the
//! list.
//!
//! Invariants:
//!
//! - The core node omits recipients from an encoded log entry, and the gateway reconstructs them. The result is exactly
//!   the same recipients, in the same order.
//! - Changes to a subscriber list are sent in log order. If a log entry is dropped instead of sent, the core node and
//!   the gateway both start over with empty lists.
//! - The total size of the stored subscriber lists is bounded.

use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use fanout::tail::LargeGroupSubscribers;
use hashbrown::HashMap;
use logstore::id::ConnectionId;

use super::convert::{self, MalformedMessage};
use super::proto::{self, Entry};

/// Maximum total number of connections in the subscriber lists stored for one stream from a core node to a gateway.
/// Each connection takes 8 bytes. Beyond this limit, both ends clear their lists.
const CACHED_SUBSCRIBERS_PER_STREAM_MAX: usize = 1 << 20;

/// Delta-encodes the subscriber lists of large groups, on the core node.
#[derive(Default)]
pub(super) struct SubscriberEncoder {
    /// The subscriber list that was last sent for each conversation. The next delta is computed against it.
    known: HashMap<[u64; 2], Arc<LargeGroupSubscribers>>,
    /// Total number of connections in all stored subscriber lists.
    connections: usize,
    begins_anew: bool,
}

impl SubscriberEncoder {
    /// Forgets all subscriber lists sent so far. Called when a queued log entry that carried changes to those lists was
    /// dropped.
    pub(super) fn restart(&mut self) {
        *self = SubscriberEncoder { begins_anew: true, ..SubscriberEncoder::default() };
    }

    /// For each record in this log entry that belongs to a large group, adds to `entry` the changes made to the group's
    /// subscriber list since that list was last sent to the gateway.
    pub(super) fn encode(&mut self, entry: &mut Entry, crowds: &[(Range<u32>, Arc<LargeGroupSubscribers>)]) {
        if crowds.is_empty() {
            return;
        }
        if self.connections > CACHED_SUBSCRIBERS_PER_STREAM_MAX {
            self.restart();
        }
        for (heard, crowd) in crowds {
            for number in heard.clone() {
                let (came, gone) = self.store_and_diff_subscribers(conversation(entry, number), crowd);
                entry.crowds.push(proto::Crowd {
                    number,
                    came: raw_connection_ids(came),
                    gone: raw_connection_ids(gone),
                });
            }
        }
        entry.crowds_anew = take(&mut self.begins_anew);
    }

    /// Stores a conversation's subscriber list, and returns the connections added and removed since the conversation's
    /// previous record.
    fn store_and_diff_subscribers(
        &mut self,
        conversation: [u64; 2],
        crowd: &Arc<LargeGroupSubscribers>,
    ) -> (Vec<ConnectionId>, Vec<ConnectionId>) {
        let before = self.known.insert(conversation, Arc::clone(crowd)).unwrap_or_default();
        self.connections = self.connections + crowd.connections().len() - before.connections().len();
        crowd.since(&before)
    }
}

fn raw_connection_ids(connections: Vec<ConnectionId>) -> Vec<u64> {
    connections.into_iter().map(|connection| connection.0).collect()
}

/// Rebuilds the subscriber lists of large groups from deltas, on the gateway.
#[derive(Default)]
pub(super) struct SubscriberDecoder {
    /// For each conversation, the recipients of its previous record. The next additions and removals are applied to
    /// this list.
    known: HashMap<[u64; 2], Arc<LargeGroupSubscribers>>,
}

impl SubscriberDecoder {
    /// Expands an entry's deltas into explicit recipients for each record.
    pub(super) fn expand_deltas(&mut self, entry: &mut Entry) -> Result<(), MalformedMessage> {
        if entry.crowds_anew {
            *self = SubscriberDecoder::default();
        }
        let crowds = take(&mut entry.crowds);
        if crowds.is_empty() {
            return Ok(());
        }
        let is_known = |crowd: &proto::Crowd| (crowd.number as usize) < entry.conversations.len() / 2;
        if !crowds.iter().all(is_known) || !crowds.is_sorted_by(|a, b| a.number < b.number) {
            return Err(MalformedMessage("invalid list of large-group records in a log entry"));
        }
        let mut pairs: Vec<(u64, u32)> =
            take(&mut entry.connections).into_iter().zip(take(&mut entry.numbers)).collect();
        for proto::Crowd { number, came, gone } in crowds {
            let crowd = self.known.entry(conversation(entry, number)).or_default();
            if !came.is_empty() || !gone.is_empty() {
                *crowd =
                    apply_delta(crowd, convert::decode_connection_ids(came), convert::decode_connection_ids(gone))?;
            }
            pairs.extend(crowd.connections().iter().map(|connection| (connection.0, number)));
        }
        pairs.sort_unstable();
        (entry.connections, entry.numbers) = pairs.into_iter().unzip();
        Ok(())
    }
}

/// Applies a delta. Added connections must be new to the list, and removed ones must be in it.
fn apply_delta(
    crowd: &Arc<LargeGroupSubscribers>,
    came: Vec<ConnectionId>,
    gone: Vec<ConnectionId>,
) -> Result<Arc<LargeGroupSubscribers>, MalformedMessage> {
    let changes = came.iter().map(|came| (*came, true)).chain(gone.iter().map(|gone| (*gone, false)));
    let next = crowd.after(changes.collect());
    let is_right = next.since(crowd) == (came, gone);
    is_right.then_some(next).ok_or(MalformedMessage("invalid changes to a large group's subscriber list"))
}

fn conversation(entry: &Entry, number: u32) -> [u64; 2] {
    let at = 2 * number as usize;
    [entry.conversations[at], entry.conversations[at + 1]]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    /// Builds an entry in which records 0 and 1 belong to a group, and record 2 belongs to another conversation and
    /// goes to connection 7.
    fn entry(group: u64) -> Entry {
        let conversations = vec![group, 1, group, 1, 0, 2];
        Entry { seqs: vec![1, 2, 1], conversations, connections: vec![7], numbers: vec![2], ..Entry::default() }
    }

    fn with_changes(crowd: &Arc<LargeGroupSubscribers>, changes: &[(u64, bool)]) -> Arc<LargeGroupSubscribers> {
        crowd.after(changes.iter().map(|&(connection, comes)| (ConnectionId(connection), comes)).collect())
    }

    #[test]
    fn a_subscriber_list_is_sent_once_and_then_as_deltas() {
        let mut core = SubscriberEncoder::default();
        let mut told = |crowd: &Arc<LargeGroupSubscribers>| {
            let mut entry = entry(1);
            core.encode(&mut entry, &[(0..2, Arc::clone(crowd))]);
            entry
        };
        let all: Vec<_> = (0..10_000).map(|connection| (connection, true)).collect();
        let crowd = with_changes(&Arc::default(), &all);
        assert_eq!(told(&crowd).crowds.iter().map(|crowd| crowd.came.len()).collect::<Vec<_>>(), [10_000, 0]);
        assert!(told(&crowd).encoded_len() < 100);
        let moved = told(&with_changes(&crowd, &[(0, false), (10_000, true)]));
        assert_eq!((&moved.crowds[0].came[..], &moved.crowds[0].gone[..]), (&[10_000][..], &[0][..]));
    }

    #[test]
    fn removing_an_unknown_subscriber_only_ends_the_stream() {
        let crowd = |number, came: &[u64], gone: &[u64]| proto::Crowd { number, came: came.into(), gone: gone.into() };
        for crowds in [vec![crowd(0, &[], &[4])], vec![crowd(3, &[], &[])], vec![crowd(0, &[5, 5], &[])]] {
            let mut damaged = Entry { crowds, ..entry(1) };
            assert!(SubscriberDecoder::default().expand_deltas(&mut damaged).is_err());
        }
    }

    proptest! {
        /// The test includes subscriber lists that are valid for only one log entry, such as the list for a change that
        /// not all members may see.
        #[test]
        fn recipients_are_restored_even_if_entries_are_dropped(
            steps in prop::collection::vec(
                (0usize..3, prop::collection::vec((0u64..40, any::<bool>()), 0..20), any::<bool>(), any::<bool>()),
                1..20,
            ),
        ) {
            let (mut core, mut gateway) = (SubscriberEncoder::default(), SubscriberDecoder::default());
            let mut groups = [(); 3].map(|()| Arc::<LargeGroupSubscribers>::default());
            for (group, changes, stays, is_lost) in steps {
                let crowd = with_changes(&groups[group], &changes);
                if stays {
                    groups[group] = Arc::clone(&crowd);
                }
                let mut told = entry(group as u64);
                core.encode(&mut told, &[(0..2, Arc::clone(&crowd))]);
                if is_lost {
                    core.restart();
                    continue;
                }
                gateway.expand_deltas(&mut told).unwrap();
                let mut heard = vec![(7, 2)];
                heard.extend(crowd.connections().iter().flat_map(|connection| [(connection.0, 0), (connection.0, 1)]));
                heard.sort_unstable();
                prop_assert_eq!(told.connections.into_iter().zip(told.numbers).collect::<Vec<_>>(), heard);
                let known = gateway.known.values().map(|crowd| crowd.connections().len()).sum::<usize>();
                prop_assert_eq!(core.connections, known);
            }
        }
    }
}
