//! Tests that compaction drops trimmed, recalled and erased data identically on all replicas, regardless of when each
//! compacts.

use logstore::RecordHead;
use logstore::id::{ConversationId, SeqId, UserId};
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::segment::{Item, SealedBody};

use super::replica::{Log, Replica, restore_from_disk, sealed_records};
use crate::shard::sealed_ids;
use crate::shard::sealing::segments_needing_rewrite;
use crate::{Batch, Command, GroupChange, Recall};

/// The erased user.
const ERASED_USER: UserId = UserId(17);
/// A delay long enough for every message in the test's segments to leave the deduplication window.
const PAST_DEDUP_WINDOW_MS: u64 = 200_000;

/// A test log that recalls, trims and erases some records, together with which records those are.
struct Scenario {
    log: Log,
    recalled: Vec<RecordHead>,
    /// A record that was recalled after the last compaction was planned. A replica that runs this compaction late
    /// already knows of the recall, but must still keep the record.
    late: RecordHead,
    trimmed: (ConversationId, SeqId),
    erased_upto: usize,
}

impl Scenario {
    /// Builds a log of messages from several users over many seals, with recalls, a trim and an erasure in between. The
    /// removed data is dropped by merges, and by rewrites of single and merged segments. One compaction plan is
    /// obsolete by the time it runs.
    fn build_scenario() -> Scenario {
        let mut log = Log::new();
        let (mut recalled, mut late, mut trimmed, mut erased_upto) = (Vec::new(), None, None, 0);
        for number in 1..=15 {
            log.advance_time(PAST_DEDUP_WINDOW_MS);
            let texts = [1, 2, 3]
                .map(|group| log.send_text_command(group, ERASED_USER.0, &format!("of one who is erased, {number}")));
            log.push(&texts);
            log.push_entries_for_one_segment(number);
            match number {
                3 => recalled.extend([recall(&mut log, 1, 3), recall(&mut log, 2, 4)]),
                4 => log.push_merge_with_drops(1, 4, 1, 4),
                5 => trimmed = Some(trim(&mut log, 3)),
                6 => {
                    log.push_merge_with_drops(1, 4, 1, 6);
                    log.push_merge_with_drops(5, 5, 0, 6);
                    log.push_merge_with_drops(6, 6, 0, 6);
                }
                7 => recalled.push(recall(&mut log, 2, 9)),
                8 => log.push_merge_with_drops(5, 8, 1, 8),
                9 => {
                    log.push(&[Command::Erase { user: ERASED_USER }]);
                    erased_upto = log.entries.len();
                }
                10 => {
                    log.push_merge_with_drops(1, 4, 1, 10);
                    log.push_merge_with_drops(5, 8, 1, 10);
                    log.push_merge_with_drops(9, 9, 0, 10);
                    log.push_merge_with_drops(10, 10, 0, 10);
                }
                11 => log.push_merge_with_drops(1, 8, 2, 11),
                13 => log.push_merge_with_drops(9, 12, 1, 13),
                14 => late = Some(recall(&mut log, 2, 0)),
                _ => {}
            }
        }
        Scenario { log, recalled, late: late.unwrap(), trimmed: trimmed.unwrap(), erased_upto }
    }

    /// Checks that exactly the removed records are gone.
    fn assert_only_removed_records_are_gone(&self, content: &[Item]) {
        let mut kept = 0;
        for item in content {
            let Item::Record(record) = item else { continue };
            let is_recalled =
                self.recalled.iter().any(|r| (r.conversation, r.seq) == (record.conversation, record.seq));
            let is_erased =
                record.sender == ERASED_USER && record.index.0 <= self.erased_upto as u64 && !record.kind.is_made();
            let is_trimmed = record.conversation == self.trimmed.0 && record.seq < self.trimmed.1;
            assert!(!is_trimmed, "{record:?} is trimmed");
            assert_eq!(record.body == SealedBody::Removed, is_recalled || is_erased, "{record:?}");
            kept += u32::from(record.body != SealedBody::Removed);
        }
        assert!(kept > 50, "only {kept} bodies are left");
        let ranges = content.iter().filter(|item| matches!(item, Item::Trimmed(_))).count();
        assert!(ranges > 0, "a trimmed conversation keeps its places");
    }
}

/// Skips a group's first `n` messages, then recalls the next message that user 10 sent.
fn recall(log: &mut Log, group: u64, n: usize) -> RecordHead {
    let heads = log.record_headers();
    let of_group = heads.into_iter().filter(|head| head.conversation == ConversationId::group(group));
    let mut messages = of_group.filter(|head| head.kind.is_countable()).skip(n);
    let head = messages.find(|head| head.sender == UserId(10)).unwrap();
    let recall = Command::Recall(Recall {
        conversation: head.conversation,
        actor: head.sender,
        request: log.id(77 + u128::from(group) * 8),
        checked_upto: 0,
        seq: head.seq,
        ordinal: head.ordinal,
        sender: head.sender,
        by_operator: false,
    });
    log.push(&[recall]);
    head
}

/// Trims the first half of a group.
fn trim(log: &mut Log, group: u64) -> (ConversationId, SeqId) {
    let conversation = ConversationId::group(group);
    let heads: Vec<_> = log.record_headers().into_iter().filter(|head| head.conversation == conversation).collect();
    let last = heads[heads.len() / 2];
    let before = last.seq.next();
    log.push(&[Command::Trim { conversation, before, ordinal: last.ordinal, time: last.time }]);
    (conversation, before)
}

#[test]
fn replicas_that_drop_at_different_times_end_with_the_same_segments() {
    let story = Scenario::build_scenario();
    let (eager, lazy) = (Replica::open(&FaultyDisk::new()), Replica::open(&FaultyDisk::new()));
    while (eager.core.applied().0 as usize) < story.log.entries.len() {
        eager.feed(&story.log, 1);
        eager.seal();
        eager.merge().unwrap();
    }
    lazy.feed(&story.log, usize::MAX);
    lazy.seal();
    let (digest, unmerged) = (lazy.digest(), lazy.segments());
    let restarted = {
        lazy.journal.close();
        Replica::open(&lazy.disk.crash(Survives::Everything))
    };
    assert_eq!(restarted.digest(), digest, "what waits to be dropped is known after a restart");
    restarted.merge().unwrap();
    assert_eq!(unmerged.len(), 15, "the other did it all at once");
    assert_eq!(eager.segments(), restarted.segments());
    assert_eq!((eager.digest(), eager.sealed_records()), (restarted.digest(), restarted.sealed_records()));
    story.assert_only_removed_records_are_gone(&eager.sealed_records());
    let waiting = segments_needing_rewrite(&eager.core).unwrap();
    let place = |replica: &Replica| replica.core.read().1.sealed().manifest().position(waiting[0].segment);
    assert_eq!(
        (waiting.len(), place(&eager)),
        (1, Some(0)),
        "only what no plan was asked for still waits: {waiting:?}"
    );
    let is_late = |item: &&Item| (item.conversation(), item.first()) == (story.late.conversation, story.late.seq);
    let content = restarted.sealed_records();
    let late = content.iter().find(is_late).unwrap();
    assert!(matches!(late, Item::Record(record) if record.body != SealedBody::Removed), "{late:?}");
    assert!(eager.core.read().1.sealed().verify().is_ok());
}

#[test]
fn only_segments_with_removed_records_need_a_rewrite() {
    let mut log = Log::new();
    (1..=3).for_each(|number| log.push_entries_for_one_segment(number));
    let first_seals = log.entries.len() as u64;
    let head = recall(&mut log, 1, 0);
    log.push_entries_for_one_segment(4);
    let replica = Replica::open(&FaultyDisk::new());
    replica.feed(&log, usize::MAX);
    replica.seal();
    assert!(head.index.0 < first_seals);
    let waiting = segments_needing_rewrite(&replica.core).unwrap();
    let holds = |first: u64| {
        let sealed = replica.core.read().1.sealed().clone();
        let row = sealed.segments()[first as usize - 1].find(head.conversation).unwrap();
        row.is_some_and(|row| row.first <= head.seq && head.seq <= row.last)
    };
    let holding: Vec<u64> = (1..=4).filter(|first| holds(*first)).collect();
    assert_eq!(waiting.iter().map(|waiting| waiting.segment.0).collect::<Vec<_>>(), holding);
    assert_eq!(holding.len(), 1);
    let seal = holding[0];
    log.push_merge_with_drops(seal, seal, 0, 4);
    log.push_entries_for_one_segment(5);
    replica.feed(&log, usize::MAX);
    replica.seal();
    replica.merge().unwrap();
    assert_eq!(segments_needing_rewrite(&replica.core).unwrap(), []);
}

#[test]
fn trimmed_records_in_the_dedup_window_keep_their_headers() {
    let mut log = Log::new();
    (1..=2).for_each(|number| log.push_entries_for_one_segment(number));
    let (conversation, before) = trim(&mut log, 1);
    log.push_entries_for_one_segment(3);
    log.push_merge_with_drops(1, 3, 1, 3);
    log.push_entries_for_one_segment(4);
    let replica = Replica::open(&FaultyDisk::new());
    replica.feed(&log, usize::MAX);
    replica.seal();
    replica.merge().unwrap();
    let left = replica.sealed_records();
    let trimmed = left.iter().filter(|item| item.conversation() == conversation && item.last() < before);
    let bodies: Vec<_> =
        trimmed.map(|item| if let Item::Record(record) = item { Some(record.body.len()) } else { None }).collect();
    assert!(!bodies.is_empty() && bodies.iter().all(|body| *body == Some(0)), "{bodies:?}");
    let restarted = restore_from_disk(&replica.disk.crash(Survives::Everything));
    assert_eq!(restarted.state.digest_over_sealed().unwrap(), replica.digest(), "and a restart knows the same ids");
    let one = log.record_headers().remove(1);
    let retry = Command::GroupChange(GroupChange::new(one.conversation, one.sender, one.client_msg_id, vec![], vec![]));
    let lookups = restarted.state.id_lookups(&Batch { time: one.time, commands: vec![retry] }.encode());
    assert_eq!(sealed_ids::find(&restarted.sealed, &lookups[0]).unwrap().map(|record| record.seq), Some(one.seq));
}

#[test]
fn an_interrupted_rewrite_leaves_the_old_or_new_segment_and_resumes() {
    let mut log = Log::new();
    (1..=3).for_each(|number| log.push_entries_for_one_segment(number));
    recall(&mut log, 1, 1);
    log.push(&[Command::Erase { user: UserId(10) }]);
    log.push_entries_for_one_segment(4);
    (1..=3).for_each(|seal| log.push_merge_with_drops(seal, seal, 0, 4));
    log.push_entries_for_one_segment(5);
    let base = {
        let replica = Replica::open(&FaultyDisk::new());
        replica.feed(&log, usize::MAX);
        replica.seal();
        replica.journal.close();
        replica.disk
    };
    let digest = restore_from_disk(&base).state.digest_over_sealed().unwrap();
    let whole = |disk: &FaultyDisk| {
        let replica = Replica::open(disk);
        replica.merge().unwrap();
        replica.journal.close();
        (replica.segments(), replica.sealed_records())
    };
    let (before, end) =
        (restore_from_disk(&base).sealed.manifest().segments().to_vec(), whole(&base.crash(Survives::Everything)));
    for step in 0.. {
        let replica = Replica::open(&base.crash(Survives::Everything));
        replica.disk.power_off_after(step);
        let merged = replica.merge();
        for survives in [Survives::Nothing, Survives::Everything, Survives::Sectors(step)] {
            let disk = replica.disk.crash(survives);
            let restored = restore_from_disk(&disk);
            let at = format!("step {step}, {survives:?}");
            assert_eq!(restored.state.digest_over_sealed().unwrap(), digest, "{at}");
            for (place, info) in restored.sealed.manifest().segments().iter().enumerate() {
                let is_old = info.identity == before[place].identity;
                assert!(is_old || info.id() == end.0[place], "{at}: neither old nor new");
            }
            assert_eq!(sealed_records(&restored.sealed).len(), end.1.len(), "{at}");
            assert_eq!(whole(&disk), end, "{at}");
        }
        replica.journal.close();
        if merged.is_ok() {
            assert!(step > 10, "there were steps to be interrupted at");
            return;
        }
    }
}

#[test]
fn replicas_that_drop_at_different_times_split_into_the_same_children() {
    super::filter::assert_replicas_get_equal_children(&Scenario::build_scenario().log);
}
