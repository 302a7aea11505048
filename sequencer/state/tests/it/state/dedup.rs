//! Tests of the dedup window, the recent period whose message ids a shard keeps in memory to recognize retries. A model
//! of the window found the shortest counterexamples to several weaker deduplication rules. The tests prefixed d2, d3,
//! ... replay them.

use logstore::id::{SeqId, UserId};
use skein_state::{Command, Outcome, Refusal, Send};

use super::log::{Log, START_MS, change, id_at, refused, send, send_of};

const TWO_MINUTES: u64 = 120_000;

/// Advances the dedup window so that it starts at the current log time. All earlier entries leave the window.
fn advance_dedup_window(log: &mut Log) {
    log.seal_after(0);
    log.now += TWO_MINUTES + 1;
    log.one(Command::Probe);
}

fn send_with_checked_upto(mut send: Send, checked_upto: u64) -> Command {
    send.checked_upto = checked_upto;
    Command::Send(send)
}

#[test]
fn a_journal_generation_leaves_the_dedup_window_two_minutes_after_it_ends() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let message = send(group, 10, id_at(START_MS, 1), "x");
    let first = log.stored(message.clone());
    log.seal_after(10);
    log.now += TWO_MINUTES;
    assert_eq!(log.stored(message.clone()).seq, first.seq, "at two minutes it is still inside");
    log.now += 1;
    assert_eq!(log.stored(message.clone()).seq, first.seq, "it leaves after the entry that is past them");
    assert_eq!(log.one(message.clone()), refused(Refusal::Retry));
    let Command::Send(old) = &message else { unreachable!() };
    assert!(log.state.needs_look_up(old.client_msg_id));
    let (stored, hash) = log.state.look_up_old(group, old.sender, old.client_msg_id).unwrap();
    assert_eq!((stored.seq, stored.duplicate, hash), (first.seq, true, old.body_hash));
}

#[test]
fn the_current_journal_generation_never_leaves_the_dedup_window() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let first = log.stored(send(group, 10, id_at(START_MS, 1), "x"));
    log.now += 100 * TWO_MINUTES;
    log.one(Command::Probe);
    assert_eq!(log.stored(send(group, 10, id_at(START_MS, 1), "x")).seq, first.seq);
}

#[test]
fn d2_the_state_machine_not_the_proposer_decides_whether_a_message_id_needs_a_lookup() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let message = send(group, 10, id_at(START_MS, 1), "x");
    log.stored(message.clone());
    // Simulate a race. The proposer saw that the retry's id was inside the dedup window, so it did not search the
    // segments. Before the retry is applied, other entries push the original message out of the window.
    advance_dedup_window(&mut log);
    assert_eq!(log.one(message), refused(Refusal::Retry));
    assert_eq!(log.state.conversation(group).unwrap().last_seq, SeqId(2));
}

#[test]
fn d3_a_message_id_counts_as_inside_the_dedup_window_only_with_a_clock_skew_margin() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    // The sender's clock is 30 s ahead. The message is stored just before a `Seal` command, which later becomes the
    // start of the dedup window. So the message is outside the window, although the timestamp in its id is inside it.
    let ahead = send(group, 10, id_at(START_MS + 30_000, 1), "x");
    log.stored(ahead.clone());
    advance_dedup_window(&mut log);
    assert_eq!(log.one(ahead), refused(Refusal::Retry));
    let fresh = send(group, 10, id_at(START_MS + 30_001, 2), "x");
    assert_eq!(log.stored(fresh).seq, SeqId(3), "30 s above the floor is safe");
}

#[test]
fn a_replica_that_replays_the_log_has_the_same_dedup_window() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    log.stored(send(group, 10, id_at(START_MS, 1), "x"));
    log.seal_after(1000);
    log.seal_after(1000);
    // Create two journal generations (the entries between two flushes to a segment): one that ends in a refused
    // command, and one that is empty.
    log.one(send(group, 99, id_at(START_MS, 2), "x"));
    log.seal_after(TWO_MINUTES);
    log.stored(send(group, 10, id_at(log.now, 3), "x"));
    let mut replayed = log.replayed();
    assert_eq!(replayed.digest(), log.state.digest());
    let old = log.apply(&[send(group, 10, id_at(START_MS, 4), "x")]);
    let entry = log.entries.last().unwrap();
    assert_eq!(replayed.apply(old.index, entry), old);
}

#[test]
fn ids_that_left_the_dedup_window_are_found_until_their_memory_is_released() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    for n in 0..9000 {
        log.stored(send(group, 10, id_at(START_MS, n), "x"));
    }
    advance_dedup_window(&mut log);
    for n in 0..9000 {
        log.stored(send(group, 10, id_at(log.now, n), "x"));
    }
    let found = |log: &Log, at, n| log.state.look_up_old(group, logstore::id::UserId(10), id_at(at, n));
    assert_eq!(found(&log, START_MS, 17).unwrap().0.seq, SeqId(19));
    let digest = log.state.digest();
    log.state.release_published(1);
    assert_eq!(log.state.digest(), digest, "apply cannot see it");
    assert!((0..9000).all(|n| found(&log, START_MS, n).is_none()));
    assert!((0..9000).all(|n| found(&log, log.now, n).is_some()));
    for n in 9000..30_000 {
        log.stored(send(group, 10, id_at(log.now, n), "x"));
    }
    assert!((0..30_000).all(|n| found(&log, log.now, n).is_some_and(|(s, _)| s.seq.0 == 9002 + n)));
}

#[test]
fn d8_an_old_message_id_is_accepted_if_its_lookup_reached_the_dedup_window() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    advance_dedup_window(&mut log);
    let old = send_of(group, 10, id_at(START_MS, 1), "x");
    assert_eq!(log.state.look_up_old(group, old.sender, old.client_msg_id), None);
    assert_eq!(log.state.checked_upto(), 1);
    // A `Seal` command may be applied after a message id was looked up and before its send is applied. That is harmless
    // as long as the deduplication window still covers everything since the lookup.
    log.seal_after(0);
    assert_eq!(log.stored(send_with_checked_upto(old.clone(), 1)).seq, SeqId(2));
    // Once the deduplication window has moved on, it no longer covers everything since the message id was looked up.
    let other = send_of(group, 10, id_at(START_MS, 2), "y");
    log.now += TWO_MINUTES + 1;
    log.one(Command::Probe);
    assert_eq!(log.one(send_with_checked_upto(other.clone(), 1)), refused(Refusal::Retry));
    assert_eq!(
        log.one(send_with_checked_upto(other.clone(), 99)),
        refused(Refusal::Retry),
        "nobody has looked into the future"
    );
    assert_eq!(log.stored(send_with_checked_upto(other.clone(), log.state.checked_upto())).seq, SeqId(3));
}

#[test]
fn d10_refused_ids_are_not_remembered() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let message = send(group, 11, id_at(START_MS, 1), "x");
    assert_eq!(log.one(message.clone()), refused(Refusal::NotMember));
    let early = send(group, 10, id_at(START_MS + 40_000, 1), "y");
    assert_eq!(log.one(early.clone()), refused(Refusal::ClockSkew));
    log.one(change(group, 10, &[11], &[], id_at(START_MS, 50)));
    log.now += 10_000;
    assert_eq!(log.stored(message).seq, SeqId(3));
    assert_eq!(log.stored(early).seq, SeqId(4));
}

#[test]
fn every_journal_generation_in_the_dedup_window_is_searched() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let mut seqs = Vec::new();
    for n in 0..40 {
        seqs.push(log.stored(send(group, 10, id_at(START_MS, n), "x")).seq);
        log.seal_after(1000);
    }
    for (n, seq) in seqs.into_iter().enumerate() {
        assert_eq!(log.stored(send(group, 10, id_at(START_MS, n as u64), "x")).seq, seq);
    }
}

#[test]
fn a_change_older_than_the_dedup_window_is_accepted_if_its_id_was_looked_up() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let request = change(group, 10, &[11], &[], id_at(START_MS, 50));
    log.one(request.clone());
    log.one(change(group, 10, &[], &[11], id_at(START_MS, 51)));
    advance_dedup_window(&mut log);
    assert_eq!(log.one(request), refused(Refusal::Retry), "nobody has looked for it");
    assert!(log.state.needs_look_up(id_at(START_MS, 50)));
    let Command::GroupChange(mut unseen) = change(group, 10, &[12], &[], id_at(START_MS, 52)) else { panic!() };
    unseen.checked_upto = log.state.checked_upto();
    let accepted = log.one(Command::GroupChange(unseen));
    assert_eq!(accepted, Outcome::Group { seq: SeqId(4), added: vec![UserId(12)], removed: vec![] });
    let future = change(group, 10, &[12], &[], id_at(log.now + 30_001, 52));
    assert_eq!(log.one(future), refused(Refusal::ClockSkew));
}
