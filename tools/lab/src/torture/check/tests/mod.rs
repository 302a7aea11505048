//! Tests of the history checker: a valid history has no findings, and each kind of defect is reported by the expected
//! check.

mod examples;
mod generated;

use proptest::prelude::*;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{Report, aborted_run_report, check};
use crate::torture::finding::Finding;
use crate::torture::history::{Event, History, Op, Replica};
use generated::{GROUPS, OWNER, valid_history};

fn violated_checks(report: &Report) -> Vec<&'static str> {
    report.findings.counts_by_check().map(|(point, _)| point).collect()
}

/// Checks a valid history after `spoil` has corrupted it. Skips histories with nothing to corrupt.
fn check_corrupted(
    seed: u64,
    point: &'static str,
    spoil: impl Fn(&mut History, &mut SmallRng) -> Option<()>,
) -> Result<(), TestCaseError> {
    let mut history = valid_history(seed);
    let spoilt = spoil(&mut history, &mut SmallRng::seed_from_u64(seed ^ 0x5eed));
    prop_assume!(spoilt.is_some());
    let report = check(&history);
    prop_assert!(violated_checks(&report).contains(&point), "{:?}", report.findings.stored_findings());
    Ok(())
}

/// A random event that matches the predicate.
fn pick_random_event(history: &History, chance: &mut SmallRng, wanted: impl Fn(&Event) -> bool) -> Option<usize> {
    let positions: Vec<usize> = (0..history.events.len()).filter(|&at| wanted(&history.events[at])).collect();
    (!positions.is_empty()).then(|| positions[chance.random_range(0..positions.len())])
}

fn is_deliver(event: &Event) -> bool {
    matches!(event.op, Op::Deliver(_))
}

fn is_received_message(event: &Event) -> bool {
    matches!(event.op, Op::Deliver(None) | Op::Final(_, None))
}

fn is_final_read(event: &Event) -> bool {
    matches!(event.op, Op::Final(..))
}

/// Swaps two messages in every event that mentions them.
fn swap_messages(history: &mut History, a: &Event, b: &Event) {
    for event in history.events.iter_mut().filter(|event| event.conversation == a.conversation) {
        if matches!(event.op, Op::Invoke { .. } | Op::Refuse | Op::Read { .. }) {
            continue;
        }
        match event.client_msg_id {
            id if id == a.client_msg_id => event.client_msg_id = b.client_msg_id,
            id if id == b.client_msg_id => event.client_msg_id = a.client_msg_id,
            _ => {}
        }
    }
}

/// Returns the time and the pipeline number of the first attempt to send this event's message.
fn first_send_attempt(history: &History, event: &Event) -> Option<(u64, u32)> {
    history.events.iter().find_map(|other| match other.op {
        Op::Invoke { pipeline } if other.client_msg_id == event.client_msg_id => Some((other.t_ns, pipeline)),
        _ => None,
    })
}

proptest! {
    #![proptest_config(ProptestConfig { max_global_rejects: 100_000, ..ProptestConfig::default() })]

    #[test]
    fn a_valid_history_has_no_findings(seed: u64) {
        let history = valid_history(seed);
        let report = check(&history);
        prop_assert_eq!(report.findings.stored_findings(), &[]);
        let invokes = history.events.iter().filter(|event| matches!(event.op, Op::Invoke { .. })).count();
        prop_assert_eq!(report.tally.sends, invokes as u64);
        prop_assert_eq!(report.tally.acked + report.tally.refused + report.tally.unknown(), report.tally.sends);
    }

    #[test]
    fn an_aborted_run_fails_for_liveness_and_not_for_missing_final_reads(seed: u64) {
        let mut history = valid_history(seed);
        let whole = check(&history);
        history.events.retain(|event| !is_final_read(event));
        let report = aborted_run_report(&history, Finding::Unanswered { quiet: 11, clients: 12, seconds: 60 });
        prop_assert_eq!((violated_checks(&report), report.tally.acked), (vec!["liveness"], whole.tally.acked));
    }

    #[test]
    fn an_acknowledged_record_that_one_reader_of_one_replica_lacks_is_found(seed: u64) {
        check_corrupted(seed, "durability", |history, chance| {
            let acked: Vec<_> = history.events.iter().filter(|e| e.op == Op::Ack).map(|e| e.client_msg_id).collect();
            let at = pick_random_event(history, chance, |event| is_final_read(event) && acked.contains(&event.client_msg_id))?;
            history.events.remove(at);
            Some(())
        })?;
    }

    #[test]
    fn two_swapped_deliveries_are_found(seed: u64) {
        check_corrupted(seed, "no-gap", |history, chance| {
            let at = pick_random_event(history, chance, is_deliver)?;
            let first = history.events[at].clone();
            let next = |e: &Event| is_deliver(e) && (e.user, e.conversation) == (first.user, first.conversation);
            let other = at + 1 + history.events[at + 1..].iter().position(next)?;
            let t_ns = history.events[other].t_ns;
            let second = std::mem::replace(&mut history.events[other], Event { t_ns, ..first.clone() });
            history.events[at] = Event { t_ns: first.t_ns, ..second };
            Some(())
        })?;
    }

    #[test]
    fn a_duplicate_delivery_is_found(seed: u64) {
        check_corrupted(seed, "no-gap", |history, chance| {
            let at = pick_random_event(history, chance, is_deliver)?;
            history.events.insert(at, history.events[at].clone());
            Some(())
        })?;
    }

    #[test]
    fn a_missing_delivery_is_found(seed: u64) {
        check_corrupted(seed, "no-gap", |history, chance| {
            let at = pick_random_event(history, chance, is_deliver)?;
            history.events.remove(at);
            Some(())
        })?;
    }

    #[test]
    fn the_checker_detects_a_gap_in_seq_ids(seed: u64) {
        check_corrupted(seed, "no-gap", |history, chance| {
            let at = pick_random_event(history, chance, |event| is_final_read(event) && is_received_message(event))?;
            let (conversation, seq) = (history.events[at].conversation, history.events[at].seq_id);
            let is_last = |e: &Event| !(is_final_read(e) && e.conversation == conversation && e.seq_id > seq);
            if history.events.iter().all(is_last) {
                return None;
            }
            let tells = |e: &Event| !matches!(e.op, Op::Invoke { .. } | Op::Read { .. });
            history.events.retain(|e| !(tells(e) && (e.conversation, e.seq_id) == (conversation, seq)));
            Some(())
        })?;
    }

    #[test]
    fn a_read_that_misses_an_acknowledged_record_is_found(seed: u64) {
        check_corrupted(seed, "fresh-reads", |history, chance| {
            let acked = |since: u64, e: &Event| {
                history.events.iter().any(|a| {
                    a.op == Op::Ack && a.conversation == e.conversation && a.t_ns < since && a.seq_id == e.seq_id
                })
            };
            let fresh = |e: &Event| matches!(e.op, Op::Read { since_ns, .. } if acked(since_ns, e));
            let at = pick_random_event(history, chance, fresh)?;
            history.events[at].seq_id.0 -= 1;
            Some(())
        })?;
    }

    #[test]
    fn a_read_that_goes_backwards_is_found(seed: u64) {
        check_corrupted(seed, "monotonic", |history, chance| {
            let at = pick_random_event(history, chance, |event| matches!(event.op, Op::Read { .. }) && event.seq_id.0 > 1)?;
            let mut later = history.events[at].clone();
            later.t_ns += 2;
            later.op = Op::Read { since_ns: later.t_ns - 1, replica: Replica(1) };
            later.seq_id.0 -= 1;
            history.events.insert(at + 1, later);
            Some(())
        })?;
    }

    #[test]
    fn a_delivery_to_a_former_member_is_found(seed: u64) {
        check_corrupted(seed, "authorization", |history, chance| {
            let group = GROUPS[chance.random_range(0..GROUPS.len())];
            let left = |e: &Event| matches!(&e.op, Op::Deliver(Some(c)) if e.conversation == group && c.left.contains(&e.user));
            let at = pick_random_event(history, chance, left)?;
            let leaver = history.events[at].user;
            let told = |e: &Event, seq| e.user == leaver && e.conversation == group && e.seq_id.0 == seq;
            let next = history.events[at].seq_id.0 + 1;
            let of_owner = |e: &Event| is_deliver(e) && e.user == OWNER && e.conversation == group && e.seq_id.0 == next;
            let leak = history.events.iter().find(|e| of_owner(e))?.clone();
            if history.events.iter().any(|e| told(e, next)) {
                return None;
            }
            history.events.push(Event { user: leaver, ..leak });
            Some(())
        })?;
    }

    #[test]
    fn reordering_of_pipelined_sends_is_detected(seed: u64) {
        check_corrupted(seed, "sender-order", |history, chance| {
            let at = pick_random_event(history, chance, |e| is_final_read(e) && is_received_message(e))?;
            let one = history.events[at].clone();
            let (_, pipeline) = first_send_attempt(history, &one)?;
            let sender = |e: &Event| history.events.iter().find(|o| o.client_msg_id == e.client_msg_id).map(|o| o.user);
            let of_it = |e: &Event| {
                is_final_read(e) && is_received_message(e) && e.conversation == one.conversation && e.seq_id > one.seq_id
                    && sender(e) == sender(&one) && first_send_attempt(history, e).is_some_and(|(_, p)| p == pipeline)
            };
            let other = history.events.iter().find(|e| of_it(e))?.clone();
            swap_messages(history, &one, &other);
            Some(())
        })?;
    }

    #[test]
    fn a_later_send_stored_before_an_earlier_one_is_found(seed: u64) {
        check_corrupted(seed, "real-time", |history, chance| {
            let at = pick_random_event(history, chance, |e| e.op == Op::Ack && first_send_attempt(history, e).is_some_and(|(_, p)| p != 0))?;
            let one = history.events[at].clone();
            let after = |e: &Event| {
                e.op == Op::Ack && e.conversation == one.conversation
                    && first_send_attempt(history, e).is_some_and(|(t, p)| p != 0 && t > one.t_ns)
            };
            let other = history.events.iter().find(|e| after(e))?.clone();
            // Swap the seq_ids of the two messages. Their acks keep their times and message ids.
            for event in history.events.iter_mut().filter(|e| e.conversation == one.conversation) {
                match (&event.op, event.client_msg_id) {
                    (Op::Ack, id) if id == one.client_msg_id => event.seq_id = other.seq_id,
                    (Op::Ack, id) if id == other.client_msg_id => event.seq_id = one.seq_id,
                    (Op::Deliver(_) | Op::Final(..), id) if id == one.client_msg_id => event.client_msg_id = other.client_msg_id,
                    (Op::Deliver(_) | Op::Final(..), id) if id == other.client_msg_id => event.client_msg_id = one.client_msg_id,
                    _ => {}
                }
            }
            Some(())
        })?;
    }

    #[test]
    fn a_message_with_two_seq_ids_is_found(seed: u64) {
        check_corrupted(seed, "uniqueness", |history, chance| {
            let at = pick_random_event(history, chance, |event| event.op == Op::Ack)?;
            let mut again = history.events[at].clone();
            again.seq_id.0 += 1;
            history.events.insert(at + 1, again);
            Some(())
        })?;
    }

    #[test]
    fn the_checker_detects_two_messages_with_one_seq_id(seed: u64) {
        check_corrupted(seed, "agreement", |history, chance| {
            let at = pick_random_event(history, chance, is_received_message)?;
            history.events[at].client_msg_id.0 ^= 1 << 90;
            Some(())
        })?;
    }

    #[test]
    fn a_record_that_nobody_sent_is_found(seed: u64) {
        check_corrupted(seed, "phantom", |history, chance| {
            let at = pick_random_event(history, chance, is_received_message)?;
            let id = history.events[at].client_msg_id;
            history.events.retain(|e| !(e.client_msg_id == id && matches!(e.op, Op::Invoke { .. })));
            Some(())
        })?;
    }

    #[test]
    fn a_record_that_was_refused_is_found(seed: u64) {
        check_corrupted(seed, "phantom", |history, chance| {
            let at = pick_random_event(history, chance, is_received_message)?;
            let refusal = Event { op: Op::Refuse, ..history.events[at].clone() };
            history.events.push(refusal);
            Some(())
        })?;
    }

    #[test]
    fn a_record_delivered_before_it_was_sent_is_found(seed: u64) {
        check_corrupted(seed, "phantom", |history, chance| {
            let at = pick_random_event(history, chance, is_received_message)?;
            let id = history.events[at].client_msg_id;
            let invoke = history.events.iter().position(|e| e.client_msg_id == id)?;
            history.events[invoke].t_ns = history.events[at].t_ns + 1;
            Some(())
        })?;
    }

    #[test]
    fn two_replicas_that_differ_are_found(seed: u64) {
        check_corrupted(seed, "replicas", |history, chance| {
            let at = pick_random_event(history, chance, is_final_read)?;
            let (user, conversation, seq) =
                (history.events[at].user, history.events[at].conversation, history.events[at].seq_id);
            // Remove the last records from what one replica returned.
            let beyond = |e: &Event| (e.user, e.conversation) == (user, conversation) && e.seq_id >= seq;
            history.events.retain(|e| !(matches!(e.op, Op::Final(Replica(2), _)) && beyond(e)));
            Some(())
        })?;
    }

    #[test]
    fn a_count_of_unread_messages_that_is_off_by_one_is_found(seed: u64) {
        check_corrupted(seed, "unread", |history, chance| {
            let at = pick_random_event(history, chance, |event| matches!(event.op, Op::Unread { .. }))?;
            if let Op::Unread { messages, .. } = &mut history.events[at].op {
                *messages += 1;
            }
            Some(())
        })?;
    }

    #[test]
    fn a_shard_that_never_recovers_is_found(seed: u64) {
        check_corrupted(seed, "liveness", |history, _| {
            let from_ns = history.faults.first()?.from_ns;
            let later: Vec<_> = history.events.iter().filter(|e| e.t_ns > from_ns && matches!(e.op, Op::Invoke { .. })).map(|e| e.client_msg_id).collect();
            if later.is_empty() {
                return None;
            }
            history.events.retain(|e| !(matches!(e.op, Op::Ack | Op::Refuse) && later.contains(&e.client_msg_id)));
            history.end_ns += 60_000_000_000;
            Some(())
        })?;
    }
}
