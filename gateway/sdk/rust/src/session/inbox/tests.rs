//! Tests of the inbox: scenarios that could lose, duplicate or hide a record, and a property test against a simulated
//! server that may do anything the protocol allows.

use bytes::Bytes;
use proptest::prelude::*;
use skein_ids::{ClientMsgId, Ordinal, RecordKind, ServerMsgId, TimeMs};

use super::*;
use crate::{Head, Membership};

const LOCAL_USER: UserId = UserId(1);
const GRACE_PERIOD_MS: u64 = GAP_GRACE_MS;

fn conversation(n: u64) -> ConversationId {
    ConversationId::group(n)
}

fn record(n: u64, seq: u64) -> Record {
    Record {
        conversation: conversation(n),
        seq_id: SeqId(seq),
        ordinal: Ordinal(seq),
        kind: RecordKind::TEXT,
        sender: UserId(2),
        server_msg_id: ServerMsgId(seq),
        client_msg_id: ClientMsgId(u128::from(n) << 64 | u128::from(seq)),
        sent_at: TimeMs(1),
        content: Bytes::from(format!("{n}/{seq}")),
        membership: None,
        removed: false,
        recalled: None,
        group: None,
        extras: Default::default(),
        change: None,
        changes: Default::default(),
        expires_at: TimeMs(0),
    }
}

fn conversation_state(n: u64, head: u64, as_of: u64) -> Conversation {
    Conversation {
        conversation: conversation(n),
        head: SeqId(head),
        head_ordinal: Ordinal(head),
        last_time: TimeMs(1),
        read: SeqId(0),
        delivered: SeqId(0),
        unread: 0,
        mentions: 0,
        marks: Default::default(),
        hidden: Vec::new(),
        draft: String::new(),
        active: true,
        visible_from: SeqId(1),
        title: String::new(),
        peer: UserId(0),
        member_count: 2,
        as_of,
        slot: 0,
        last: None,
        lifetime_ms: 0,
    }
}

fn cursor_position(value: u64) -> Step {
    Step { slot: 0, value }
}

fn history_page(n: u64, range: std::ops::RangeInclusive<u64>, head: u64) -> HistoryPage {
    HistoryPage { records: range.map(|seq| record(n, seq)).collect(), head: SeqId(head), next_from: None }
}

/// A complete history page with no records.
fn empty_page(head: u64) -> HistoryPage {
    HistoryPage { records: Vec::new(), head: SeqId(head), next_from: None }
}

fn attached_inbox(backlog: Backlog, progress: &Progress) -> Inbox {
    let mut inbox = Inbox::new(backlog, progress, 100);
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    inbox
}

/// An inbox that has caught up to index 10, with conversation 1 up to record 3.
fn caught_up_inbox() -> Inbox {
    let mut inbox = attached_inbox(Backlog::Newest, &Progress::default());
    let mut out = Vec::new();
    inbox.attached(vec![conversation_state(1, 3, 10)], 0, &mut out);
    inbox.deliver(vec![record(1, 1), record(1, 2), record(1, 3)], None, 0, &mut out);
    inbox.caught_up(cursor_position(10), true, 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), [(1, 1), (1, 2), (1, 3)]);
    assert_eq!(out.last(), Some(&Event::CaughtUp));
    inbox
}

fn delivered_seq_ids(events: &[Event]) -> Vec<(u64, u64)> {
    let place = |event: &Event| match event {
        Event::Record(record) => Some((record.conversation.0 as u64 & 0xffff, record.seq_id.0)),
        _ => None,
    };
    events.iter().filter_map(place).collect()
}

fn cursor_value(inbox: &Inbox) -> u64 {
    inbox.cursor().map_or(0, |cursor| cursor.steps.iter().map(|step| step.value).sum())
}

#[test]
fn a_conversation_that_cannot_be_read_backs_off_alone_and_is_filled_once_it_can() {
    let (mut inbox, mut out, mut now_ms) = (attached_inbox(Backlog::All, &Progress::default()), Vec::new(), 0);
    inbox.attached(vec![conversation_state(1, 3, 10)], 0, &mut out);
    inbox.caught_up(cursor_position(10), true, now_ms, &mut out);
    let mut delays = Vec::new();
    for _ in 0..10 {
        let fill = inbox.take_fill(now_ms).unwrap();
        inbox.failed(fill, now_ms, &mut out);
        delays.push(inbox.next_due_ms().unwrap() - now_ms);
        now_ms = inbox.next_due_ms().unwrap();
        assert_eq!(out.contains(&Event::CaughtUp), delays.len() >= 3);
    }
    assert_eq!(delays, [200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000]);

    inbox.deliver(vec![record(2, 1), record(1, 4)], Some(cursor_position(12)), now_ms, &mut out);
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(2, 1)], 0));
    assert_eq!(*inbox.unreadable(), [conversation(1)].into());

    let fill = inbox.take_fill(now_ms).unwrap();
    inbox.filled(fill, history_page(1, 1..=3, 4), now_ms, &mut out).unwrap();
    assert_eq!(delivered_seq_ids(&out)[1..], [(1, 1), (1, 2), (1, 3), (1, 4)]);
    assert_eq!((cursor_value(&inbox), inbox.unreadable().len()), (12, 0));
}

#[test]
fn a_gap_holds_back_the_cursor_after_a_reconnect_to_a_lagging_replica() {
    // The first replica announces records 4 and 5. The second has only record 4, or 4 and 5 at an earlier index.
    for (head, attached) in [(4, vec![]), (5, vec![record(1, 5)])] {
        let (mut inbox, mut out) = (caught_up_inbox(), Vec::new());
        for (head, index, records) in [(5, 13, vec![]), (head, 12, attached)] {
            inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
            inbox.attached(vec![conversation_state(1, head, index)], 0, &mut out);
            inbox.deliver(records, None, 0, &mut out);
            inbox.caught_up(cursor_position(index), true, 0, &mut out);
            assert_eq!(cursor_value(&inbox), 10, "record 4 has not arrived");
        }
        let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
        inbox.filled(fill, history_page(1, 4..=5, 5), GRACE_PERIOD_MS, &mut out).unwrap();
        assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4), (1, 5)], 12));
        let rows = out.iter().filter(|event| matches!(event, Event::Row(_))).count();
        assert_eq!(rows, 1, "the older state is not reported");
    }
}

#[test]
fn a_live_record_before_the_end_of_a_catch_up_does_not_move_the_cursor_past_its_rows() {
    let (mut inbox, mut out) = (caught_up_inbox(), Vec::new());
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    inbox.attached(vec![conversation_state(1, 5, 20)], 0, &mut out);
    inbox.deliver(vec![record(2, 1)], Some(cursor_position(21)), 0, &mut out);
    inbox.caught_up(cursor_position(21), true, 0, &mut out);
    assert_eq!(cursor_value(&inbox), 10, "records 4 and 5 have not arrived");
    let fill = inbox.take_fill(0).unwrap();
    inbox.filled(fill, history_page(1, 4..=5, 5), 0, &mut out).unwrap();
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(2, 1), (1, 4), (1, 5)], 21));
}

#[test]
fn a_live_record_before_the_end_of_a_catch_up_does_not_replace_the_newest_records() {
    let (mut inbox, mut out) = (attached_inbox(Backlog::Newest, &Progress::default()), Vec::new());
    inbox.set_recent_records(2);
    inbox.attached(vec![conversation_state(1, 5, 10)], 0, &mut out);
    inbox.deliver(vec![record(1, 6)], Some(cursor_position(11)), 0, &mut out);
    inbox.caught_up(cursor_position(11), true, 0, &mut out);
    let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
    inbox.filled(fill, history_page(1, 1..=5, 6), GRACE_PERIOD_MS, &mut out).unwrap();
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4), (1, 5), (1, 6)], 11));
}

#[test]
fn a_gap_holds_back_later_records_and_the_cursor() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    inbox.deliver(vec![record(1, 6)], Some(cursor_position(13)), 0, &mut out);
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![], 10));
    assert_eq!(inbox.take_fill(GRACE_PERIOD_MS - 1), None);
    let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
    assert_eq!((fill.from, fill.to), (SeqId(4), SeqId(5)));
    assert_eq!(inbox.take_fill(10_000), None, "a read under way is not begun twice");
    inbox.filled(fill, history_page(1, 4..=5, 6), GRACE_PERIOD_MS, &mut out).unwrap();
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4), (1, 5), (1, 6)], 13));
    assert_eq!(out.last(), Some(&Event::Told(cursor_position(13))));
}

#[test]
fn an_ack_that_overtakes_the_previous_records_push_triggers_no_gap_read() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    let own = Record { ordinal: Ordinal(0), ..record(1, 5) };
    inbox.sent(own, 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), []);
    inbox.deliver(vec![record(1, 4)], Some(cursor_position(11)), GRACE_PERIOD_MS / 2, &mut out);
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4), (1, 5)], 11));
    assert_eq!(inbox.take_fill(10_000), None);
    let Some(Event::Record(own)) = out.iter().rfind(|event| matches!(event, Event::Record(_))) else { panic!() };
    assert_eq!(own.ordinal, Ordinal(5), "an own message is counted by its predecessor's ordinal");
}

#[test]
fn records_up_to_the_reported_latest_seq_id_are_fetched_even_if_no_later_record_arrives() {
    let mut inbox = caught_up_inbox();
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    let mut out = Vec::new();
    inbox.attached(vec![conversation_state(1, 5, 20)], 0, &mut out);
    inbox.deliver(vec![record(1, 4)], None, 0, &mut out);
    inbox.caught_up(cursor_position(20), true, 0, &mut out);
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4)], 10));
    assert!(!out.contains(&Event::CaughtUp));
    let fill = inbox.take_fill(0).unwrap();
    inbox.filled(fill, history_page(1, 5..=5, 5), 0, &mut out).unwrap();
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4), (1, 5)], 20));
    assert_eq!(out.last(), Some(&Event::CaughtUp));
}

#[test]
fn a_truncated_backlog_is_read_before_the_newest_records_are_delivered() {
    let mut inbox = caught_up_inbox();
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    let mut out = Vec::new();
    inbox.attached(vec![conversation_state(1, 9, 20)], 0, &mut out);
    inbox.deliver(vec![record(1, 8), record(1, 9)], None, 0, &mut out);
    inbox.caught_up(cursor_position(20), true, 0, &mut out);
    let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
    let mut first = history_page(1, 4..=5, 9);
    first.next_from = Some(SeqId(6));
    inbox.filled(fill, first, GRACE_PERIOD_MS, &mut out).unwrap();
    let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
    assert_eq!((fill.from, fill.to), (SeqId(6), SeqId(7)));
    inbox.filled(fill, history_page(1, 6..=7, 9), GRACE_PERIOD_MS, &mut out).unwrap();
    assert_eq!(delivered_seq_ids(&out), (4..=9).map(|seq| (1, seq)).collect::<Vec<_>>());
    assert_eq!(cursor_value(&inbox), 20);
}

#[test]
fn a_gap_read_is_retried_while_the_server_lags() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    inbox.deliver(vec![record(1, 5)], Some(cursor_position(12)), 0, &mut out);
    let mut now = GRACE_PERIOD_MS;
    for _ in 0..BEHIND_RETRIES_MAX {
        let fill = inbox.take_fill(now).unwrap();
        inbox.filled(fill, empty_page(3), now, &mut out).unwrap();
        assert_eq!(inbox.take_fill(now), None);
        now += BEHIND_RETRY_MS;
    }
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![], 10));
    let fill = inbox.take_fill(now).unwrap();
    assert!(inbox.filled(fill, empty_page(3), now, &mut out).is_err(), "for ever is too long");
}

#[test]
fn records_missing_from_a_complete_page_are_skipped_as_invisible() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    // The user was not a member for records 4 to 8, and rejoined at 9.
    inbox.deliver(vec![record(1, 9)], Some(cursor_position(19)), 0, &mut out);
    let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
    inbox.filled(fill, empty_page(9), GRACE_PERIOD_MS, &mut out).unwrap();
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 9)], 19));
}

#[test]
fn a_new_conversation_is_delivered_from_its_first_visible_record() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    inbox.deliver(vec![record(2, 1)], Some(cursor_position(11)), 0, &mut out);
    let joins =
        Membership { actor: UserId(2), joined: vec![LOCAL_USER], left: Vec::new(), owner: UserId(0), bans: None };
    inbox.deliver(vec![Record { membership: Some(joins), ..record(3, 40) }], Some(cursor_position(12)), 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), [(2, 1), (3, 40)]);
    // The first record that arrives for a new conversation is not its first record, so the inbox fetches the earlier
    // ones.
    inbox.deliver(vec![record(4, 2)], Some(cursor_position(13)), 0, &mut out);
    let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
    assert_eq!((fill.from, fill.to), (SeqId(1), SeqId(1)));
}

#[test]
fn an_acked_message_is_buffered_until_the_state_of_its_conversation_arrives() {
    let mut inbox = attached_inbox(Backlog::Newest, &Progress::default());
    let mut out = Vec::new();
    inbox.sent(record(1, 4), 0, &mut out);
    inbox.attached(vec![conversation_state(1, 3, 10)], 0, &mut out);
    inbox.deliver(vec![record(1, 2), record(1, 3)], None, 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), [(1, 2), (1, 3)]);
    inbox.caught_up(cursor_position(10), true, 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), [(1, 2), (1, 3), (1, 4)]);
}

#[test]
fn a_stale_conversation_state_is_ignored_even_after_reconnecting() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    inbox.attached(vec![Conversation { active: false, ..conversation_state(1, 3, 15) }], 0, &mut out);
    assert_eq!(out.len(), 1);
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    inbox.attached(vec![conversation_state(1, 3, 14)], 0, &mut out);
    assert_eq!(out.len(), 1);
}

#[test]
fn a_reset_redelivers_rolled_back_records_and_drops_unlisted_conversations() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    inbox.deliver(vec![record(2, 1)], Some(cursor_position(11)), 0, &mut out);
    out.clear();
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"i"));
    let forks = vec![(conversation(1), SeqId(1))];
    inbox.reset(Bytes::from_static(b"i"), forks.clone(), &mut out);
    assert_eq!(out, [Event::Reset { history: Bytes::from_static(b"i"), keep: forks }]);
    // Conversation states from after the reset have lower log indexes than earlier states, but are accepted.
    inbox.attached(vec![conversation_state(1, 2, 3), conversation_state(2, 1, 3)], 0, &mut out);
    inbox.deliver(vec![record(1, 2), record(2, 1)], None, 0, &mut out);
    inbox.caught_up(cursor_position(3), true, 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), [(1, 2), (2, 1)]);
    assert_eq!((cursor_value(&inbox), inbox.cursor().unwrap().history), (3, Bytes::from_static(b"i")));
}

#[test]
fn an_ack_that_overtakes_the_reset_is_delivered_after_it() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"i"));
    inbox.sent(record(1, 2), 0, &mut out);
    inbox.reset(Bytes::from_static(b"i"), vec![(conversation(1), SeqId(1))], &mut out);
    inbox.attached(vec![conversation_state(1, 1, 3)], 0, &mut out);
    inbox.caught_up(cursor_position(3), true, 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), [(1, 2)]);
}

#[test]
fn an_ack_causes_no_read_before_the_server_has_confirmed_its_conversation() {
    let (mut inbox, mut out) = (caught_up_inbox(), Vec::new());
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    inbox.sent(record(1, 5), 0, &mut out);
    assert_eq!(inbox.take_fill(10_000), None);
    inbox.deliver(vec![record(1, 4)], Some(cursor_position(12)), 0, &mut out);
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4), (1, 5)], 12));
}

#[test]
fn skipping_the_backlog_catches_up_known_conversations_only() {
    let mut progress = Progress::default();
    progress.note_record(conversation(1), SeqId(1));
    let mut inbox = attached_inbox(Backlog::Skip, &progress);
    let mut out = Vec::new();
    inbox.attached(vec![conversation_state(1, 3, 10), conversation_state(2, 50, 10)], 0, &mut out);
    inbox.caught_up(cursor_position(10), true, 0, &mut out);
    let fill = inbox.take_fill(0).unwrap();
    assert_eq!((fill.conversation, fill.from, fill.to), (conversation(1), SeqId(2), SeqId(3)));
    inbox.filled(fill, history_page(1, 2..=3, 3), 0, &mut out).unwrap();
    inbox.deliver(vec![record(2, 51)], Some(cursor_position(11)), 0, &mut out);
    assert_eq!(delivered_seq_ids(&out), [(1, 2), (1, 3), (2, 51)]);
}

/// Returns an inbox that has just reconnected. Before that, it skipped the first 3 records of conversation 1 and caught
/// up to log index 10.
fn inbox_reconnected_after_backlog_skip() -> Inbox {
    let mut inbox = attached_inbox(Backlog::Skip, &Progress::default());
    let mut out = Vec::new();
    inbox.attached(vec![conversation_state(1, 3, 10)], 0, &mut out);
    inbox.caught_up(cursor_position(10), true, 0, &mut out);
    assert_eq!((delivered_seq_ids(&out), out.last()), (vec![], Some(&Event::CaughtUp)));
    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    inbox
}

#[test]
fn a_conversation_created_while_offline_is_not_skipped() {
    let mut inbox = inbox_reconnected_after_backlog_skip();
    let mut out = Vec::new();
    inbox.attached(vec![conversation_state(1, 4, 20), conversation_state(2, 3, 20)], 0, &mut out);
    inbox.caught_up(cursor_position(20), true, 0, &mut out);
    let mut fills: Vec<_> = std::iter::from_fn(|| inbox.take_fill(0)).collect();
    fills.sort_by_key(|fill| fill.conversation);
    let ranges: Vec<_> = fills.iter().map(|fill| (fill.conversation, fill.from.0, fill.to.0)).collect();
    assert_eq!(ranges, [(conversation(1), 4, 4), (conversation(2), 1, 3)]);
    inbox.filled(fills[0], history_page(1, 4..=4, 4), 0, &mut out).unwrap();
    inbox.filled(fills[1], history_page(2, 1..=3, 3), 0, &mut out).unwrap();
    assert_eq!(delivered_seq_ids(&out), [(1, 4), (2, 1), (2, 2), (2, 3)]);
    assert_eq!((out.last(), cursor_value(&inbox)), (Some(&Event::CaughtUp), 20));
}

#[test]
fn a_conversation_created_while_offline_is_complete_even_if_a_record_arrives_before_its_state() {
    let mut inbox = inbox_reconnected_after_backlog_skip();
    let mut out = Vec::new();
    inbox.deliver(vec![record(2, 2)], Some(cursor_position(21)), 0, &mut out);
    inbox.caught_up(cursor_position(21), true, 0, &mut out);
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![], 10));
    let fill = inbox.take_fill(GRACE_PERIOD_MS).unwrap();
    assert_eq!((fill.conversation, fill.from, fill.to), (conversation(2), SeqId(1), SeqId(1)));
    inbox.filled(fill, history_page(2, 1..=1, 2), GRACE_PERIOD_MS, &mut out).unwrap();
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(2, 1), (2, 2)], 21));
}

#[test]
fn a_wide_gap_is_read_in_bounded_ranges() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    inbox.attached(vec![conversation_state(1, 25_000, 20)], 0, &mut out);
    inbox.caught_up(cursor_position(20), true, 0, &mut out);
    let mut asked = Vec::new();
    while let Some(fill) = inbox.take_fill(0) {
        asked.push((fill.from.0, fill.to.0));
        inbox.filled(fill, history_page(1, fill.from.0..=fill.to.0, 25_000), 0, &mut out).unwrap();
    }
    assert_eq!(asked, [(4, 10_003), (10_004, 20_003), (20_004, 25_000)]);
    assert_eq!(delivered_seq_ids(&out), (4..=25_000).map(|seq| (1, seq)).collect::<Vec<_>>());
    assert_eq!(cursor_value(&inbox), 20);
}

#[test]
fn out_of_order_records_beyond_the_buffer_limit_are_dropped_and_read_again() {
    let mut inbox = caught_up_inbox();
    let mut out = Vec::new();
    // Record 4 is missing, and far more records follow than the inbox may hold back.
    for seq in 5..=500 {
        inbox.deliver(vec![record(1, seq)], Some(cursor_position(seq + 10)), 0, &mut out);
        assert!(inbox.held <= 100);
    }
    let mut now = GRACE_PERIOD_MS;
    while let Some(fill) = inbox.take_fill(now) {
        let to = fill.to.0.min(fill.from.0 + 49);
        let mut part = history_page(1, fill.from.0..=to, 500);
        part.next_from = (to < fill.to.0).then_some(SeqId(to + 1));
        inbox.filled(fill, part, now, &mut out).unwrap();
        now += GRACE_PERIOD_MS;
    }
    assert_eq!(delivered_seq_ids(&out), (4..=500).map(|seq| (1, seq)).collect::<Vec<_>>());
    assert_eq!((cursor_value(&inbox), inbox.held, inbox.gaps), (510, 0, 0));
}

#[test]
fn the_preferred_conversation_is_read_first_and_then_those_with_the_newest_messages() {
    let (mut inbox, mut out) = (attached_inbox(Backlog::Newest, &Progress::default()), Vec::new());
    let rows = (1..=4).map(|n| Conversation { last_time: TimeMs(n), ..conversation_state(n, 9, 10) });
    inbox.attached(rows.collect(), 0, &mut out);
    // An own message that overtakes the end of the catch-up must not make the inbox skip the records before it.
    inbox.sent(Record { sent_at: TimeMs(5), ..record(2, 10) }, 0, &mut out);
    inbox.caught_up(cursor_position(10), true, 0, &mut out);
    inbox.select(Interest::All, Some(conversation(1)), 0);
    let fills = std::iter::from_fn(|| inbox.take_fill(0)).map(|fill| (fill.conversation, fill.from.0, fill.to.0));
    assert_eq!(fills.collect::<Vec<_>>(), [1, 2, 4, 3].map(|n| (conversation(n), 1, 9)));
}

#[test]
fn records_outside_the_interest_hold_back_the_cursor_until_they_are_wanted() {
    let (mut inbox, mut out) = (caught_up_inbox(), Vec::new());
    inbox.select(Interest::Except([conversation(1)].into()), None, 0);
    let head = Head { conversation: conversation(1), seq_id: SeqId(5), ordinal: Ordinal(5) };
    inbox.heads(vec![head], 0, &mut out);
    inbox.deliver(Vec::new(), Some(cursor_position(12)), 0, &mut out);
    assert_eq!((std::mem::take(&mut out), inbox.take_fill(10_000)), (vec![Event::Head(head)], None));

    inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
    inbox.attached(vec![conversation_state(1, 6, 13)], 0, &mut out);
    inbox.caught_up(cursor_position(13), true, 0, &mut out);
    assert_eq!((out.last(), cursor_value(&inbox), inbox.take_fill(10_000)), (Some(&Event::CaughtUp), 10, None));

    inbox.select(Interest::All, None, 0);
    let fill = inbox.take_fill(0).unwrap();
    inbox.filled(fill, history_page(1, 4..=6, 6), 0, &mut out).unwrap();
    assert_eq!((delivered_seq_ids(&out), cursor_value(&inbox)), (vec![(1, 4), (1, 5), (1, 6)], 13));
}

// ---- property test against a simulated server that may do anything the protocol allows ----

const CONVERSATION_COUNT: u64 = 3;
const SHARD_COUNT: u32 = 2;
/// Number of records per conversation that the simulated server sends during catch-up.
const ATTACH_RECORDS: usize = 2;

#[derive(Clone, Debug)]
enum ScenarioAction {
    /// Another user sends a message.
    Append(u64),
    /// This device sends a message. Its ack arrives later.
    AppendOwn(u64),
    /// The ack of one of this device's messages arrives.
    Ack(usize),
    /// A live record arrives, in whatever order.
    Deliver(usize),
    /// A record that was already pushed arrives a second time.
    Repeat(usize),
    /// Time passes, and the inbox fetches missing records in pages of `history_page` records, from a server that may lag by
    /// `behind` records.
    Read { page: u64, behind: u64 },
    /// The connection ends and the device reconnects.
    Reconnect,
    /// The process restarts from the application's saved progress.
    Restart,
}

fn any_action() -> impl Strategy<Value = ScenarioAction> {
    let n = 1..=CONVERSATION_COUNT;
    prop_oneof![
        6 => n.clone().prop_map(ScenarioAction::Append),
        2 => n.prop_map(ScenarioAction::AppendOwn),
        2 => (0..8usize).prop_map(ScenarioAction::Ack),
        6 => (0..8usize).prop_map(ScenarioAction::Deliver),
        1 => (0..64usize).prop_map(ScenarioAction::Repeat),
        3 => (1..4u64, 0..2u64).prop_map(|(page, behind)| ScenarioAction::Read { page, behind }),
        1 => Just(ScenarioAction::Reconnect),
        1 => Just(ScenarioAction::Restart),
    ]
}

struct Scenario {
    inbox: Inbox,
    progress: Progress,
    backlog: Backlog,
    now_ms: u64,
    /// The log of each shard. The record at position `i` of a log has the log index `i + 1`.
    logs: Vec<Vec<Record>>,
    heads: HashMap<ConversationId, u64>,
    /// This device's messages that are not acknowledged yet.
    unacked: Vec<Record>,
    /// The shard (as its slot number) and log index of each new record that the server has not yet pushed on this
    /// connection.
    pending: Vec<(u32, u64)>,
    own: Vec<(u32, u64)>,
    /// The seq_ids that the application has received in each conversation, across restarts.
    received: HashMap<ConversationId, Vec<u64>>,
    out: Vec<Event>,
}

impl Scenario {
    fn new(backlog: Backlog) -> Scenario {
        let mut scenario = Scenario {
            inbox: Inbox::new(backlog, &Progress::default(), 6),
            progress: Progress::default(),
            backlog,
            now_ms: 0,
            logs: vec![Vec::new(); SHARD_COUNT as usize],
            heads: HashMap::new(),
            unacked: Vec::new(),
            pending: Vec::new(),
            own: Vec::new(),
            received: HashMap::new(),
            out: Vec::new(),
        };
        scenario.connect();
        scenario
    }

    fn run_action(&mut self, act: ScenarioAction) {
        self.now_ms += 60;
        match act {
            ScenarioAction::Append(n) => {
                let at = self.append_record(n);
                self.pending.push(at);
            }
            ScenarioAction::AppendOwn(n) => {
                let (slot, index) = self.append_record(n);
                self.own.push((slot, index));
                self.unacked.push(self.logs[slot as usize][index as usize - 1].clone());
            }
            ScenarioAction::Ack(at) if !self.unacked.is_empty() => {
                let own = self.unacked.remove(at % self.unacked.len());
                self.inbox.sent(own, self.now_ms, &mut self.out);
            }
            ScenarioAction::Deliver(at) if !self.pending.is_empty() => {
                let (slot, index) = self.pending.remove(at % self.pending.len());
                self.push_live_record(slot, index);
            }
            ScenarioAction::Repeat(at) => self.push_duplicate_record(at),
            ScenarioAction::Read { page, behind } => self.serve_gap_reads(page, behind),
            ScenarioAction::Reconnect => self.connect(),
            ScenarioAction::Restart => {
                self.inbox = Inbox::new(self.backlog, &self.progress, 6);
                // A restart loses the pending acks. Those messages arrive as records.
                self.unacked.clear();
                self.connect();
            }
            ScenarioAction::Ack(_) | ScenarioAction::Deliver(_) => {}
        }
        self.take_events();
    }

    fn append_record(&mut self, n: u64) -> (u32, u64) {
        let slot = (n % u64::from(SHARD_COUNT)) as u32;
        let head = self.heads.entry(conversation(n)).or_default();
        *head += 1;
        let log = &mut self.logs[slot as usize];
        log.push(record(n, *head));
        (slot, log.len() as u64)
    }

    fn push_live_record(&mut self, slot: u32, index: u64) {
        let record = self.logs[slot as usize][index as usize - 1].clone();
        // Like the server, keep the sync cursor below every record that has not been delivered. That includes the
        // client's own messages that have not been acknowledged yet.
        let log = &self.logs[slot as usize];
        let unacked = |&&(s, i): &&(u32, u64)| s == slot && self.unacked.contains(&log[i as usize - 1]);
        let own = self.own.iter().filter(unacked).map(|&(_, i)| i);
        let pending = self.pending.iter().filter(|&&(s, _)| s == slot).map(|&(_, i)| i);
        let value = own.chain(pending).min().map_or(log.len() as u64, |lowest| lowest - 1);
        self.inbox.deliver(vec![record], Some(Step { slot, value }), self.now_ms, &mut self.out);
    }

    fn push_duplicate_record(&mut self, at: usize) {
        let sent: Vec<Record> = self.logs.iter().flatten().cloned().collect();
        if let Some(record) = sent.get(at) {
            let slot = (record.conversation.0 as u64 % u64::from(SHARD_COUNT)) as u32;
            let is_pending = self.pending.iter().any(|&(s, i)| self.logs[s as usize][i as usize - 1] == *record);
            if !is_pending && !self.unacked.contains(record) {
                let step = Step { slot, value: 0 };
                self.inbox.deliver(vec![record.clone()], Some(step), self.now_ms, &mut self.out);
            }
        }
    }

    fn serve_gap_reads(&mut self, page_records: u64, behind: u64) {
        self.now_ms += GRACE_PERIOD_MS;
        while let Some(fill) = self.inbox.take_fill(self.now_ms) {
            let head = self.heads[&fill.conversation].saturating_sub(behind);
            let n = fill.conversation.0 as u64 & 0xffff;
            let end = fill.to.0.min(head);
            let last = end.min(fill.from.0 + page_records - 1);
            let mut page = history_page(n, fill.from.0..=last, head);
            page.next_from = (last < end).then_some(SeqId(last + 1));
            // `Inbox::filled` returns an error, to force a reconnect, only if the server lags during many history
            // reads. No test scenario is long enough for that.
            self.inbox.filled(fill, page, self.now_ms, &mut self.out).unwrap();
        }
    }

    fn connect(&mut self) {
        let cursor = self.inbox.cursor();
        self.inbox.connected(LOCAL_USER, &Bytes::from_static(b"h"));
        self.pending.clear();
        for slot in 0..SHARD_COUNT {
            let told = cursor.iter().flat_map(|c| &c.steps).find(|s| s.slot == slot).map_or(0, |s| s.value);
            self.send_shard_catch_up(slot, told, slot + 1 == SHARD_COUNT);
        }
    }

    fn send_shard_catch_up(&mut self, slot: u32, told: u64, is_last: bool) {
        let log = &self.logs[slot as usize];
        let as_of = log.len() as u64;
        let mut rows = Vec::new();
        let mut records = Vec::new();
        for n in (1..=CONVERSATION_COUNT).filter(|n| (n % u64::from(SHARD_COUNT)) as u32 == slot) {
            let missed: Vec<_> = log[told as usize..].iter().filter(|r| r.conversation == conversation(n)).collect();
            if let Some(last) = missed.last() {
                rows.push(Conversation { slot, ..conversation_state(n, last.seq_id.0, as_of) });
                records.extend(missed[missed.len().saturating_sub(ATTACH_RECORDS)..].iter().copied().cloned());
            }
        }
        self.inbox.attached(rows, slot, &mut self.out);
        self.inbox.deliver(records, None, self.now_ms, &mut self.out);
        self.inbox.caught_up(Step { slot, value: as_of }, is_last, self.now_ms, &mut self.out);
    }

    /// Simulates the application consuming the events. A record counts as delivered only once it is consumed.
    fn take_events(&mut self) {
        for event in std::mem::take(&mut self.out) {
            self.progress.note(&event);
            if let Event::Online { .. } | Event::Row(_) = event {
                continue;
            }
            if let Event::Record(record) = event {
                self.received.entry(record.conversation).or_default().push(record.seq_id.0);
            }
        }
        self.progress.history = "68".into();
    }

    fn deliver_remaining_records(&mut self) {
        while !self.unacked.is_empty() {
            self.run_action(ScenarioAction::Ack(0));
        }
        self.run_action(ScenarioAction::Reconnect);
        for _ in 0..1000 {
            self.run_action(ScenarioAction::Read { page: 3, behind: 0 });
        }
    }

    fn assert_delivered_once_in_order(&self) {
        for (conversation, &head) in &self.heads {
            let received = self.received.get(conversation).cloned().unwrap_or_default();
            let first = received.first().copied().unwrap_or(head + 1);
            assert_eq!(received, (first..=head).collect::<Vec<_>>(), "{conversation} up to {head}");
            assert!(first == 1 || self.backlog == Backlog::Newest);
        }
        assert_eq!((self.inbox.gaps, self.inbox.held, self.inbox.due.len()), (0, 0, 0));
        let whole: u64 = self.logs.iter().map(|log| log.len() as u64).sum();
        assert_eq!(cursor_value(&self.inbox), whole);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn each_record_is_delivered_once_and_in_order_on_any_connection(
        all in any::<bool>(),
        acts in proptest::collection::vec(any_action(), 0..60),
    ) {
        let mut scenario = Scenario::new(if all { Backlog::All } else { Backlog::Newest });
        for act in acts {
            scenario.run_action(act);
        }
        scenario.deliver_remaining_records();
        scenario.assert_delivered_once_in_order();
    }
}
