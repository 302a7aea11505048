//! Checks that the shard states stored in segment files form a causally consistent snapshot: the shards agree on the
//! messages sent between them.
//!
//! ```text
//! the source's outbox   acknowledged ... | first ... last |         effects are numbered 1, 2, 3, ...
//! the target's inbox                     ^----------------^         the last applied number must lie here
//! ```
//!
//! An effect is a numbered message from one shard to another. The last effect that the target has applied must lie
//! between the last one that the source saw acknowledged and the last one that the source emitted. If it is lower,
//! effects have left the outbox without arriving. They are lost, and the target refuses all later effects because of
//! the gap. If it is higher, the target has applied effects that the source has not emitted. The source would reuse
//! their numbers, and the target would drop the new effects as duplicates.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::ShardId;

use crate::codec::{Fields, Sink};
use crate::state::{InboxRow, Key, OutboxHead};
use crate::store::{Row, SealedRows};
use crate::{Error, Malformed, Result};

/// The number of rows read per scan. For its cross-shard messages, a shard has at most two rows (an outbox and an
/// inbox) per other shard.
const ROWS_PER_SCAN: usize = 4096;

/// A source shard's outbox and a target shard's inbox that are inconsistent with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxInboxMismatch {
    /// The shard that sends the cross-shard messages, from its outbox.
    pub source: ShardId,
    /// The shard that receives the cross-shard messages, in its inbox.
    pub target: ShardId,
    /// The sequence number of the last effect (cross-shard message) that the target shard has applied.
    pub applied: u64,
    /// The inbox state that the target shard should have: of all states that are consistent with the source shard's
    /// outbox, the one closest to the actual inbox.
    pub expected: InboxRow,
}

/// One shard's outboxes and inboxes for the messages (effects) that it exchanges with other shards.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardEffectMailboxes {
    incarnation: u64,
    outboxes: BTreeMap<ShardId, OutboxHead>,
    inboxes: BTreeMap<ShardId, InboxRow>,
    /// The number of splits in the table by which the shard addresses its effects.
    splits: u64,
}

/// Checks that these shards form a causally consistent snapshot, by comparing each shard's outbox of cross-shard
/// messages with the target shard's inbox. Returns the pairs that do not match. Reads files, so do not call it on an
/// async worker.
pub fn check(sets: &[Arc<SegmentSet>]) -> Result<Vec<OutboxInboxMismatch>> {
    let shards = sets.iter().map(|set| Ok((set.manifest().shard(), ShardEffectMailboxes::read(set)?)));
    Ok(find_mismatches(&shards.collect::<Result<_>>()?))
}

/// Like [`check`], for outboxes and inboxes that have already been read.
pub(crate) fn find_mismatches(shards: &BTreeMap<ShardId, ShardEffectMailboxes>) -> Vec<OutboxInboxMismatch> {
    let pairs = shards.iter().flat_map(|source| shards.iter().map(move |target| (source, target)));
    pairs.filter_map(|(source, target)| compare_outbox_with_inbox(source, target)).collect()
}

fn compare_outbox_with_inbox(
    (&source, from): (&ShardId, &ShardEffectMailboxes),
    (&target, to): (&ShardId, &ShardEffectMailboxes),
) -> Option<OutboxInboxMismatch> {
    let outbox = from.outboxes.get(&target).copied().unwrap_or_default();
    let acknowledged = outbox.first.saturating_sub(1);
    let inbox = to.inboxes.get(&source).copied().unwrap_or_default();
    // A shard's outbox gets a higher incarnation number (the epoch of its message numbering) after a rollback, such as
    // a restore. If the receiving inbox has not seen that number yet, it has applied none of the new epoch's messages.
    let applied = if inbox.incarnation < from.incarnation { 0 } else { inbox.last };
    let last = applied.clamp(acknowledged, acknowledged.saturating_add(outbox.count));
    let expected = InboxRow { incarnation: from.incarnation, last };
    (applied != last).then_some(OutboxInboxMismatch { source, target, applied, expected })
}

impl ShardEffectMailboxes {
    pub(crate) fn read(set: &Arc<SegmentSet>) -> Result<ShardEffectMailboxes> {
        let (shard, rows) = (set.manifest().shard(), SealedRows::new(set.clone(), 0));
        let mut mailboxes = ShardEffectMailboxes::default();
        for prefix in Key::CROSS_SHARD_DELIVERY_KEY_PREFIXES {
            let mut after = None;
            loop {
                let run = rows.scan_raw(&prefix, after.as_deref(), ROWS_PER_SCAN)?;
                run.rows.iter().try_for_each(|(key, value)| mailboxes.add(shard, key, value))?;
                after = run.next_after;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(mailboxes)
    }

    pub(crate) fn table_epoch(&self) -> u64 {
        self.splits + 1
    }

    /// Encodes the positions for another node. They must end the message: the number of splits is left out while it is
    /// 0, for releases that cannot split.
    pub(crate) fn encode(&self, out: &mut impl Sink) {
        let outboxes = self.outboxes.iter().map(|(to, head)| (to.0, head.first, head.count)).collect();
        let inboxes = self.inboxes.iter().map(|(from, row)| (from.0, row.incarnation, row.last)).collect();
        let lists: [Vec<(u16, u64, u64)>; 2] = [outboxes, inboxes];
        out.u64(self.incarnation);
        for list in &lists {
            out.list(list, |out, (shard, one, other)| {
                out.u16(*shard);
                out.u64(*one);
                out.u64(*other);
            });
        }
        if self.splits > 0 {
            out.u64(self.splits);
        }
    }

    pub(crate) fn decode(fields: &mut Fields<'_>) -> std::result::Result<ShardEffectMailboxes, Malformed> {
        const ITEM_BYTES: usize = 2 + 8 + 8;
        let incarnation = fields.u64()?;
        let outboxes =
            fields.list(ITEM_BYTES, |f| Ok((ShardId(f.u16()?), OutboxHead { first: f.u64()?, count: f.u64()? })))?;
        let inboxes =
            fields.list(ITEM_BYTES, |f| Ok((ShardId(f.u16()?), InboxRow { incarnation: f.u64()?, last: f.u64()? })))?;
        let (outboxes, inboxes) = (BTreeMap::from_iter(outboxes), BTreeMap::from_iter(inboxes));
        let splits = if fields.is_at_end() { 0 } else { fields.u64()? };
        Ok(ShardEffectMailboxes { incarnation, outboxes, inboxes, splits })
    }

    fn add(&mut self, shard: ShardId, key: &[u8], value: &[u8]) -> Result<()> {
        let malformed =
            |why| Error::Rows { shard, what: format!("cannot decode a cross-shard outbox or inbox: {why:?}") };
        let key = Key::decode(key).map_err(malformed)?;
        match (Row::decode(&key, value).map_err(malformed)?, key) {
            (Row::Outbox(head), Key::Outbox(to)) => drop(self.outboxes.insert(to, head)),
            (Row::Inbox(row), Key::Inbox(from)) => drop(self.inboxes.insert(from, row)),
            (Row::Shard(row), _) => {
                (self.incarnation, self.splits) = (row.own.incarnation, row.own.shard_table().splits().len() as u64)
            }
            _ => {}
        }
        Ok(())
    }
}

impl fmt::Display for OutboxInboxMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (OutboxInboxMismatch { source, target, .. }, count) = (self, self.applied.abs_diff(self.expected.last));
        if self.applied < self.expected.last {
            write!(f, "shard {target} lacks {count} updates that shard {source} has sent it")
        } else {
            write!(f, "shard {target} has {count} updates that shard {source} has not sent yet")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares shard 0's outbox of cross-shard messages with shard 1's inbox. The outbox has incarnation number 2.
    /// Returns `None` if the two are consistent, and otherwise the sequence number that the inbox should have reached.
    fn expected_inbox_position(outbox: Option<(u64, u64)>, inbox: Option<(u64, u64)>) -> Option<u64> {
        let (source, target) = (ShardId(0), ShardId(1));
        let outboxes = outbox.map(|(first, count)| (target, OutboxHead { first, count })).into_iter().collect();
        let inboxes = inbox.map(|(incarnation, last)| (source, InboxRow { incarnation, last })).into_iter().collect();
        let from = ShardEffectMailboxes { incarnation: 2, outboxes, ..ShardEffectMailboxes::default() };
        let to = ShardEffectMailboxes { incarnation: 2, inboxes, ..ShardEffectMailboxes::default() };
        find_mismatches(&[(source, from), (target, to)].into()).first().map(|mismatch| mismatch.expected.last)
    }

    #[test]
    fn an_inbox_position_must_lie_between_the_senders_last_acked_and_last_emitted_effect() {
        let at = |last| expected_inbox_position(Some((5, 2)), Some((2, last)));
        assert_eq!([3, 4, 5, 6, 7].map(at), [Some(4), None, None, None, Some(6)]);
    }

    #[test]
    fn outboxes_and_inboxes_round_trip() {
        let outboxes = [(ShardId(1), OutboxHead { first: 2, count: 3 })].into();
        let inboxes = [(ShardId(4), InboxRow { incarnation: 5, last: 6 })].into();
        let (mailboxes, mut bytes) =
            (ShardEffectMailboxes { incarnation: 7, outboxes, inboxes, splits: 8 }, bytes::BytesMut::new());
        mailboxes.encode(&mut bytes);
        assert_eq!(ShardEffectMailboxes::decode(&mut Fields::new(&bytes, 0)), Ok(mailboxes));
    }

    #[test]
    fn a_missing_row_or_an_inbox_of_an_older_incarnation_counts_as_zero_effects() {
        assert_eq!(expected_inbox_position(None, None), None);
        assert_eq!(expected_inbox_position(Some((1, 3)), None), None);
        assert_eq!(expected_inbox_position(Some((2, 0)), None), Some(1));
        assert_eq!(expected_inbox_position(None, Some((2, 1))), Some(0));
        assert_eq!(expected_inbox_position(Some((1, 1)), Some((1, 9))), None);
    }
}
