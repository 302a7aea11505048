use proptest::prelude::*;
use skein_ids::{RecordKind, ServerMsgId, TimeMs, UserId};
use skein_model::Extras;

use super::*;
use crate::StreamState::{Interrupted, Open, Removed};
use crate::{MessageClock, Outgoing, Stored};

const ID: StreamId = (ConversationId(1), SeqId(5));

fn record(text: &str, stream: u32) -> Record {
    let message = Outgoing::text(ID.0, text, MessageClock::default());
    let stored = Stored { seq_id: ID.1, server_msg_id: ServerMsgId(1), time: TimeMs(1), duplicate: false };
    Record { extras: Extras { stream, ..Extras::default() }, ..Record::of_own(&message, stored, UserId(1)) }
}

fn placeholder() -> Event {
    Event::Record(record("…", Extras::STREAM_OPEN))
}

fn piece(offset: usize, text: &str) -> StreamPiece {
    StreamPiece { conversation: ID.0, seq_id: ID.1, offset, text: text.into() }
}

fn answer(state: StreamState, text: &str) -> StreamSnapshot {
    StreamSnapshot { conversation: ID.0, seq_id: ID.1, state, text: text.into() }
}

#[test]
fn pieces_that_overtake_their_message_or_each_other_need_no_read() {
    let (mut streams, mut out) = (Streams::default(), Vec::new());
    streams.pushed(piece(0, "a"), 0, &mut out);
    streams.observe(&placeholder(), true, 0, &mut out);
    streams.pushed(piece(2, "c"), 0, &mut out);
    streams.pushed(piece(0, "ab"), 0, &mut out);
    assert_eq!(out, [snapshot(ID, Open, "a"), snapshot(ID, Open, "abc")]);
    assert_eq!(streams.next_due_ms(), Some(SILENCE_MS));
}

#[test]
fn one_read_fills_a_gap_while_pieces_keep_arriving() {
    let (mut streams, mut out) = (Streams::default(), Vec::new());
    streams.observe(&placeholder(), true, 0, &mut out);
    streams.pushed(piece(1, "b"), 0, &mut out);
    assert_eq!((streams.take_read(0), streams.take_read(GAP_GRACE_MS)), (None, Some(ID)));
    streams.pushed(piece(2, "c"), 200, &mut out);
    assert_eq!(streams.next_due_ms(), None);
    streams.answered(&answer(Open, "ab"), 200, &mut out);
    assert_eq!((out, streams.next_due_ms()), (vec![snapshot(ID, Open, "abc")], Some(200 + SILENCE_MS)));
}

#[test]
fn nothing_follows_the_end_of_a_stream() {
    let change = Some(MessageChange::Edited { seq_id: ID.1, kind: RecordKind::TEXT });
    let edit = Event::Record(Record { change, ..record("a", Extras::STREAM_INTERRUPTED) });
    let reset = Event::Reset { history: Default::default(), keep: vec![(ID.0, SeqId(4))] };
    for (end, last) in [(edit, snapshot(ID, Interrupted, "a")), (reset, snapshot(ID, Removed, ""))] {
        let (mut streams, mut out) = (Streams::default(), Vec::new());
        streams.observe(&placeholder(), false, 0, &mut out);
        assert_eq!(streams.take_read(0), Some(ID));
        streams.observe(&end, true, 0, &mut out);
        streams.pushed(piece(0, "late"), 0, &mut out);
        streams.answered(&answer(Open, "late"), 0, &mut out);
        assert_eq!((out, streams.next_due_ms()), (vec![last], None));
    }
}

#[test]
fn streams_pieces_and_reads_are_bounded() {
    let mut streams = Streams::default();
    for number in 1..1000 {
        streams.follow((ID.0, SeqId(number)), 0);
        streams.pushed(piece(number as usize, "x"), 0, &mut Vec::new());
    }
    assert_eq!((streams.open.len(), streams.early.len()), (FOLLOWED_STREAMS_MAX, EARLY_PIECES_MAX));
    assert_eq!(std::iter::from_fn(|| streams.take_read(0)).count(), READS_MAX);
}

proptest! {
    #[test]
    fn any_pieces_give_growing_prefixes_and_then_the_whole_text(
        text in "[aé北🦆]{1,20}",
        cuts in prop::collection::vec((0..60_usize, 0..20_usize), 0..100),
    ) {
        let (mut streams, mut out) = (Streams::default(), Vec::new());
        streams.observe(&placeholder(), true, 0, &mut out);
        for (start, length) in cuts {
            let (start, end) = (text.floor_char_boundary(start), text.floor_char_boundary(start + length));
            streams.pushed(piece(start, &text[start..end]), 0, &mut out);
        }
        prop_assert_eq!(streams.take_read(SILENCE_MS), Some(ID));
        streams.answered(&answer(Open, &text), SILENCE_MS, &mut out);
        let mut known = 0;
        for event in out {
            let Event::Stream(shown) = event else { panic!("{event:?}") };
            prop_assert!(shown.text.len() > known && text.starts_with(&shown.text));
            known = shown.text.len();
        }
        prop_assert_eq!(known, text.len());
    }
}
