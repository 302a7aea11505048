//! Checks what the viewers of a room receive.
//!
//! A member writes the messages that may be skipped. The owner alternates between a message and its recall, and neither
//! may be skipped. Each of the two numbers their messages.
//!
//! Invariant: each record counts once for each viewer, as received, skipped or lost.

use anyhow::{bail, ensure};
use gateway::wire::proto;
use serde::{Deserialize, Serialize};

use super::tally::{DeliveryTracker, RECORDS_MAX};
use crate::bench::check::{Findings, is_later_number};
use crate::bench::send::plan::MessageTexts;
use crate::bench::stamp::MessageStamp;
use crate::load::wire::{Fields, Malformed, RecordView, Value, decode};

/// What the viewers got, besides the [`Findings`]. Each count is a sum over all viewers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewerCounts {
    /// Records that the server said it had skipped.
    pub skipped: u64,
    /// The owner's messages and recalls that were received.
    pub essential: u64,
}

/// The checker for one process's viewers.
pub struct Viewers {
    owner: u64,
    /// The room's newest record before the run.
    head: u64,
    viewers: Vec<Viewer>,
    texts: MessageTexts,
    pub counts: ViewerCounts,
}

#[derive(Clone, Copy, Default)]
struct Viewer {
    /// The newest record that was received or skipped.
    upto: u64,
    /// The number of records that were received or skipped.
    accounted: u64,
    /// The number of the member's latest message.
    number: u32,
    /// The seq_id of the owner's latest message.
    to_recall: u64,
}

impl Viewers {
    /// Creates a checker for `count` viewers who watch after the record `head`.
    pub fn new(count: usize, owner: u64, head: u64, texts: MessageTexts) -> Viewers {
        let viewers = vec![Viewer { upto: head, ..Viewer::default() }; count];
        Viewers { owner, head, viewers, texts, counts: ViewerCounts::default() }
    }

    /// Checks the body of a `push.watched` to viewer `at`. Fails if the server has ended the watch.
    pub fn check_push(
        &mut self,
        (at, now_ns): (usize, u64),
        body: &[u8],
        findings: &mut Findings,
        tally: &mut DeliveryTracker,
    ) -> anyhow::Result<()> {
        let (mut fields, before) = (Fields(body), self.viewers[at]);
        let (mut upto, mut skipped, mut received) = (0, 0, 0);
        while let Some(field) = fields.next_field()? {
            match field {
                (1, Value::Bytes(bytes)) => {
                    let record = RecordView::parse(bytes)?;
                    if record.seq_id <= self.viewers[at].upto {
                        findings.duplicates += 1;
                        continue;
                    }
                    let due_ns = self.check_record(at, &record, bytes, findings)?;
                    self.advance(at, record.seq_id, (due_ns, now_ns), tally)?;
                    received += 1;
                }
                (3, Value::Number(number)) => upto = number,
                (4, Value::Number(number)) => skipped = number,
                (7, Value::Bytes(error)) => bail!("a watch has ended: {}", decode::<proto::Error>(error)?.message),
                _ => {}
            }
        }
        let covered = upto.saturating_sub(before.upto);
        let accounted = skipped.saturating_add(received);
        findings.received += received;
        findings.duplicates += accounted.saturating_sub(covered);
        findings.order_violations += u64::from(upto < self.viewers[at].upto);
        self.counts.skipped += accounted.min(covered).saturating_sub(received);
        self.viewers[at].accounted += accounted.min(covered);
        self.advance(at, upto, (0, now_ns), tally)
    }

    /// Returns the number of deliveries that were neither made nor reported as skipped, if `records` were written.
    pub fn lost(&self, records: u64) -> u64 {
        self.viewers.iter().map(|viewer| records.saturating_sub(viewer.accounted)).sum()
    }

    /// Returns the time at which the record was due to be sent, or 0 if it does not tell.
    fn check_record(
        &mut self,
        at: usize,
        record: &RecordView<'_>,
        bytes: &[u8],
        findings: &mut Findings,
    ) -> Result<u64, Malformed> {
        let (viewer, stamp) = (&mut self.viewers[at], MessageStamp::of_id(&record.client_msg_id));
        let is_intact = record.content == self.texts.of(stamp.number);
        if record.sender != self.owner {
            findings.order_violations += u64::from(!is_later_number(stamp.number, viewer.number));
            findings.altered += u64::from(!is_intact);
            viewer.number = stamp.number;
            return Ok(stamp.due_ns);
        }
        self.counts.essential += 1;
        let proto::Record { recalled, removed, .. } = decode(bytes)?;
        findings.altered += u64::from(match recalled {
            Some(recalled) => recalled.seq_id != viewer.to_recall,
            None => {
                viewer.to_recall = record.seq_id;
                // The gateway may read a message only after its recall.
                if removed { !record.content.is_empty() } else { !is_intact }
            }
        });
        Ok(0)
    }

    /// Moves a viewer on to the record `upto`. Those in between were skipped.
    fn advance(
        &mut self,
        at: usize,
        upto: u64,
        (due_ns, now_ns): (u64, u64),
        tally: &mut DeliveryTracker,
    ) -> anyhow::Result<()> {
        ensure!(upto.saturating_sub(self.head) < RECORDS_MAX, "record {upto} is not one of this run");
        let viewer = &mut self.viewers[at];
        for seq_id in viewer.upto + 1..=upto {
            tally.record_delivery(seq_id - self.head, if seq_id == upto { due_ns } else { 0 }, now_ns);
        }
        viewer.upto = viewer.upto.max(upto);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    const OWNER: u64 = 1;
    const MEMBER: u64 = 2;

    fn message(seq_id: u64, sender: u64, number: u32) -> proto::Record {
        let client_msg_id = MessageStamp { due_ns: 256, number }.to_id(1).to_vec().into();
        let content = MessageTexts::open(None).unwrap().of(number).to_vec().into();
        proto::Record { seq_id, sender, client_msg_id, content, ..Default::default() }
    }

    fn recall(seq_id: u64, of: u64) -> proto::Record {
        let recalled = Some(proto::Recalled { seq_id: of, ..Default::default() });
        proto::Record { seq_id, sender: OWNER, recalled, ..Default::default() }
    }

    /// Checks one push of a run that wrote the records 11 to 14. Returns (lost, duplicates, out of order, altered).
    fn faults(records: &[proto::Record], upto_seq: u64, skipped: u64) -> (u64, u64, u64, u64) {
        let mut viewers = Viewers::new(1, OWNER, 10, MessageTexts::open(None).unwrap());
        let (mut found, mut tally) = (Findings::default(), DeliveryTracker::new(1));
        let push = proto::Watched { records: records.to_vec(), upto_seq, skipped, ..Default::default() };
        viewers.check_push((0, 1), &push.encode_to_vec(), &mut found, &mut tally).unwrap();
        assert_eq!(tally.fully_delivered(), upto_seq - 10);
        (viewers.lost(4), found.duplicates, found.order_violations, found.altered)
    }

    #[test]
    fn a_record_that_is_neither_received_nor_counted_as_skipped_is_lost() {
        let records = [message(11, OWNER, 1), recall(13, 11), message(14, MEMBER, 2)];
        assert_eq!(faults(&records, 14, 1), (0, 0, 0, 0));
        assert_eq!(faults(&records, 14, 0), (1, 0, 0, 0));
        assert_eq!(faults(&records[..2], 13, 1), (1, 0, 0, 0));
    }

    #[test]
    fn duplicates_swaps_and_alterations_are_distinguished() {
        assert_eq!(faults(&[message(14, MEMBER, 4), message(14, MEMBER, 4)], 14, 3), (0, 1, 0, 0));
        assert_eq!(faults(&[message(14, MEMBER, 4)], 14, 4), (0, 1, 0, 0));
        assert_eq!(faults(&[message(13, MEMBER, 4), message(14, MEMBER, 3)], 14, 2), (0, 0, 1, 0));
        for sender in [OWNER, MEMBER] {
            assert_eq!(faults(&[proto::Record { content: "x".into(), ..message(14, sender, 4) }], 14, 3), (0, 0, 0, 1));
        }
        assert_eq!(faults(&[message(13, OWNER, 1), recall(14, 12)], 14, 2), (0, 0, 0, 1));
    }
}
