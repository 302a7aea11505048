//! Tests each guarantee with a short example history, once valid and once with a single defect.

use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};

use super::violated_checks;
use crate::torture::check::check;
use crate::torture::fault::FaultKind;
use crate::torture::history::{Event, Fault, History, MembershipChange, Op, Replica};

const ANN: u64 = 1;
const BEN: u64 = 2;
const GROUP: ConversationId = ConversationId(2 << 126 | 9);
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// An event: time, user, message, seq_id and operation.
type EventRow = (u64, u64, u128, u64, Op);

const INVOKE_SEND: Op = Op::Invoke { pipeline: 1 };
const INVOKE_MEMBERSHIP_CHANGE: Op = Op::Invoke { pipeline: 0 };

fn membership_change(joined: &[u64], left: &[u64]) -> Option<Box<MembershipChange>> {
    let users = |numbers: &[u64]| numbers.iter().copied().map(UserId).collect();
    Some(Box::new(MembershipChange { joined: users(joined), left: users(left) }))
}

fn read_op(since_ns: u64) -> Op {
    Op::Read { since_ns, replica: Replica(1) }
}

fn unread_count_op(above: u64, messages: u64) -> Op {
    Op::Unread { replica: Replica(1), above: SeqId(above), messages }
}

/// Returns a valid history: Ann creates a group with Ben and sends messages 11 and 12. Ben leaves, and Ann sends
/// message 13. Each user receives the records they may see.
fn valid_events() -> Vec<EventRow> {
    let (found, left) = (membership_change(&[ANN, BEN], &[]), membership_change(&[], &[BEN]));
    vec![
        (1, ANN, 10, 0, INVOKE_MEMBERSHIP_CHANGE),
        (2, ANN, 10, 1, Op::Ack),
        (3, ANN, 11, 0, INVOKE_SEND),
        (4, ANN, 12, 0, INVOKE_SEND),
        (5, ANN, 11, 2, Op::Ack),
        (6, BEN, 0, 2, read_op(5)),
        (7, ANN, 10, 1, Op::Deliver(found.clone())),
        (8, BEN, 10, 1, Op::Deliver(found.clone())),
        (9, ANN, 11, 2, Op::Deliver(None)),
        (10, BEN, 11, 2, Op::Deliver(None)),
        (11, BEN, 14, 0, INVOKE_MEMBERSHIP_CHANGE),
        (12, ANN, 12, 3, Op::Ack),
        (13, BEN, 14, 4, Op::Ack),
        (14, ANN, 13, 0, INVOKE_SEND),
        (15, ANN, 13, 5, Op::Ack),
        (16, ANN, 12, 3, Op::Deliver(None)),
        (17, BEN, 12, 3, Op::Deliver(None)),
        (18, ANN, 14, 4, Op::Deliver(left.clone())),
        (19, BEN, 14, 4, Op::Deliver(left.clone())),
        (20, ANN, 13, 5, Op::Deliver(None)),
        (21, ANN, 0, 5, read_op(20)),
        (22, BEN, 0, 4, read_op(20)),
        (30, ANN, 10, 1, Op::Final(Replica(1), found)),
        (31, ANN, 11, 2, Op::Final(Replica(1), None)),
        (32, ANN, 12, 3, Op::Final(Replica(1), None)),
        (33, ANN, 14, 4, Op::Final(Replica(1), left)),
        (34, ANN, 13, 5, Op::Final(Replica(1), None)),
        (35, ANN, 0, 5, unread_count_op(1, 0)),
        (36, BEN, 0, 4, unread_count_op(2, 1)),
    ]
}

fn build_history(lines: Vec<EventRow>) -> History {
    let event = |(t_ns, user, id, seq, op)| Event {
        t_ns,
        user: UserId(user),
        conversation: GROUP,
        client_msg_id: ClientMsgId(id),
        seq_id: SeqId(seq),
        op,
    };
    History { events: lines.into_iter().map(event).collect(), shards: 1, end_ns: 29, ..History::default() }
}

/// Applies `change` to the event at time `t_ns` of the valid history, and returns the names of the violated checks.
fn violations_with_changed_event(t_ns: u64, change: impl Fn(&mut EventRow)) -> Vec<&'static str> {
    let mut lines = valid_events();
    change(lines.iter_mut().find(|line| line.0 == t_ns).unwrap());
    violated_checks(&check(&build_history(lines)))
}

fn violations_without_events(wanted: impl Fn(&EventRow) -> bool) -> Vec<&'static str> {
    let lines = valid_events().into_iter().filter(|line| !wanted(line)).collect();
    violated_checks(&check(&build_history(lines)))
}

#[test]
fn the_valid_history_passes_and_is_counted() {
    let report = check(&build_history(valid_events()));
    assert_eq!(report.findings.stored_findings(), &[]);
    assert_eq!((report.tally.sends, report.tally.acked, report.tally.unknown()), (5, 5, 0));
    assert_eq!(report.tally.share_in_time(), 1.0);
}

#[test]
fn each_corrupted_event_violates_the_expected_guarantees() {
    let is_telling = |line: &EventRow| !matches!(line.4, Op::Invoke { .. } | Op::Ack);
    let found = [
        ("a client is told of another message", violations_with_changed_event(17, |line| line.2 = 13)),
        ("an ack tells another place", violations_with_changed_event(12, |line| line.3 = 6)),
        ("a client is told of another place", violations_with_changed_event(10, |line| line.3 = 3)),
        ("a message is sent only in the end", violations_with_changed_event(14, |line| line.0 = 40)),
        ("a message was never sent", violations_with_changed_event(14, |line| line.2 = 99)),
        ("a read does not know of an ack", violations_with_changed_event(22, |line| line.3 = 3)),
        ("a read knows less than one before", violations_with_changed_event(22, |line| line.3 = 1)),
        ("a read tells of what came after leaving", violations_with_changed_event(22, |line| line.3 = 5)),
        ("a leaver is given more", violations_with_changed_event(20, |line| line.1 = BEN)),
        ("the last delivery never comes", violations_without_events(|line| line.0 == 20)),
        ("the final read lacks a record", violations_without_events(|line| line.0 == 32)),
        ("nobody is told of what was acknowledged", violations_without_events(|line| line.2 == 13 && is_telling(line))),
        (
            "one's own messages are counted as unread",
            violations_with_changed_event(35, |line| line.4 = unread_count_op(1, 2)),
        ),
        (
            "a message that is not read is not counted",
            violations_with_changed_event(36, |line| line.4 = unread_count_op(2, 0)),
        ),
    ];
    let expected: [&[&str]; 14] = [
        &["agreement", "uniqueness"],
        &["uniqueness", "durability", "real-time", "sender-order", "fresh-reads"],
        &["agreement", "uniqueness", "durability", "no-gap"],
        &["phantom"],
        &["phantom"],
        &["fresh-reads"],
        &["fresh-reads", "monotonic"],
        &["authorization"],
        &["no-gap", "authorization"],
        &["no-gap"],
        &["durability", "no-gap"],
        &["durability"],
        &["unread"],
        &["unread"],
    ];
    for ((what, found), expected) in found.iter().zip(expected) {
        assert_eq!(found, expected, "{what}");
    }
}

#[test]
fn a_user_who_receives_nothing_is_detected() {
    assert_eq!(violations_without_events(|line| line.1 == ANN && matches!(line.4, Op::Deliver(_))), ["no-gap"]);
}

#[test]
fn a_message_with_an_unknown_outcome_may_be_stored_or_not() {
    assert_eq!(violations_without_events(|line| line.0 == 15), Vec::<&str>::new());
    assert_eq!(violations_without_events(|line| line.2 == 13 && line.0 != 14 || line.0 == 21), Vec::<&str>::new());
}

#[test]
fn an_abandoned_send_has_an_unknown_outcome_and_is_not_reported_as_late() {
    let mut lines = valid_events();
    lines.iter_mut().find(|line| line.0 == 15).unwrap().4 = Op::Gone;
    let report = check(&build_history(lines));
    assert_eq!((report.findings.total(), report.tally.unknown(), report.tally.gone), (0, 1, 1));
    assert_eq!(report.tally.share_in_time(), 1.0);
}

#[test]
fn a_message_sent_after_an_ack_must_be_ordered_after_it() {
    // Message 13 is sent at time 14, after message 12 was acknowledged, but gets a lower seq_id.
    let mut lines = valid_events();
    for line in &mut lines {
        line.3 = match (line.2, line.3) {
            (12, 3) if line.4 == Op::Ack => 5,
            (13, 5) if line.4 == Op::Ack => 3,
            (_, seq) => seq,
        };
        line.2 = match line.2 {
            12 if !matches!(line.4, Op::Ack | Op::Invoke { .. }) => 13,
            13 if !matches!(line.4, Op::Ack | Op::Invoke { .. }) => 12,
            id => id,
        };
    }
    lines.iter_mut().find(|line| line.0 == 17).unwrap().0 = 19;
    let found = violated_checks(&check(&build_history(lines)));
    assert!(found.contains(&"real-time") && found.contains(&"sender-order"), "{found:?}");
}

#[test]
fn replicas_that_disagree_are_detected() {
    let mut lines = valid_events();
    let second = lines.iter().filter(|line| matches!(line.4, Op::Final(..))).take(4).cloned();
    let second: Vec<EventRow> = second
        .map(|mut line| {
            if let Op::Final(replica, _) = &mut line.4 {
                *replica = Replica(2);
            }
            line
        })
        .collect();
    lines.extend(second);
    assert_eq!(violated_checks(&check(&build_history(lines))), ["durability", "no-gap", "replicas"]);
}

#[test]
fn recovery_lasts_from_the_fault_to_the_first_ack_of_a_later_send() {
    let of = |end_ns, healed_ns| {
        let fault =
            |from_ns| Fault { kind: FaultKind::Kill, replica: Replica(1), from_ns, healed_ns, shards: vec![0, 1] };
        History { faults: vec![fault(3), fault(14)], end_ns, ..build_history(valid_events()) }
    };
    let report = check(&of(29, Some(20)));
    assert_eq!(report.findings.total(), 0);
    let took: Vec<_> = report.recoveries.iter().map(|r| (r.fault, r.shard, r.took_ns, r.came)).collect();
    // Message 12 was sent at time 4 and acknowledged at time 12; nothing was sent after time 14.
    assert_eq!(took, [(0, 0, 9, true)]);
    let late = History { faults: vec![Fault { from_ns: 13, ..of(29, Some(14)).faults[0].clone() }], ..of(29, None) };
    let unacked = |history: &mut History| history.events.retain(|event| !(event.op == Op::Ack && event.t_ns == 15));
    let mut silent = History { end_ns: 20 * NANOS_PER_SECOND, ..late.clone() };
    unacked(&mut silent);
    let report = check(&silent);
    assert_eq!(violated_checks(&report), ["liveness"]);
    assert_eq!((report.recoveries[0].took_ns, report.recoveries[0].came), (20 * NANOS_PER_SECOND - 13, false));
    // If the history ends right after the fault, the missing ack is not yet a violation.
    let mut short = late;
    unacked(&mut short);
    assert_eq!(check(&short).findings.total(), 0);
}

#[test]
fn a_record_is_pushed_again_only_on_another_connection() {
    let pushed = |records: &[(u64, u64)]| {
        let line = |&(connection, seq)| (40, BEN, 0, seq, Op::Push { connection, replica: Replica(1) });
        let report = check(&build_history(valid_events().into_iter().chain(records.iter().map(line)).collect()));
        report.findings.counts_by_check().collect::<Vec<_>>()
    };
    assert_eq!(pushed(&[(1, 1), (1, 3), (2, 2), (1, 4), (2, 3)]), []);
    assert_eq!(pushed(&[(1, 3), (1, 4), (1, 2), (1, 3), (1, 4)]), [("frame-order", 1)]);
    assert_eq!(pushed(&[(1, 3), (1, 3)]), [("frame-order", 1)]);
}

#[test]
fn a_shard_has_to_recover_only_after_the_faults_that_overlap_are_healed() {
    let with_second_from = |from_ns| {
        let first = Fault {
            kind: FaultKind::Kill,
            replica: Replica(1),
            from_ns: 13,
            healed_ns: Some(NANOS_PER_SECOND),
            shards: vec![0],
        };
        let second = Fault {
            replica: Replica(2),
            from_ns,
            healed_ns: Some(15 * NANOS_PER_SECOND),
            shards: Vec::new(),
            ..first.clone()
        };
        let mut history =
            History { faults: vec![first, second], end_ns: 20 * NANOS_PER_SECOND, ..build_history(valid_events()) };
        history.events.retain(|event| !(event.op == Op::Ack && event.t_ns == 15));
        check(&history).findings.total()
    };
    assert_eq!([NANOS_PER_SECOND / 2, 2 * NANOS_PER_SECOND].map(with_second_from), [0, 1]);
}
