//! Tests of delivery to a client that receives only some conversations in full.

use fanout::{Extras, Quote, extras};
use hashbrown::HashMap;

use super::*;
use crate::wire::convert;

/// The connected user.
const USER: UserId = UserId(9);

/// Creates a client that is caught up to the log index `told`, and receives only the conversation `group` in full.
fn client_interested_in(group: u64, told: u64) -> TestClient {
    let mut client = TestClient::caught_up_to(told);
    client.feed.set_interest(interest_only_in(group), &mut client.out);
    client
}

fn interest_only_in(group: u64) -> Interest {
    let except = vec![convert::id_bytes(ConversationId::group(group).0)];
    Interest::read(USER, &proto::SetInterest { passive: true, except }, 1).unwrap()
}

/// Delivers a live message that carries the given extras, such as mentions or a reply reference.
fn deliver_with_extras(client: &mut TestClient, index: u64, (group, seq): (u64, u64), said: &Extras) -> FollowUp {
    let mut bytes = BytesMut::new();
    let kind = RecordKind::TEXT.with_extras();
    let body = extras::join(&said.encode_to_vec(), b"you!");
    record::put_element(&mut bytes, &RecordHead { kind, ..record_header(group, seq, index) }, &body);
    let (conversation, end) = (ConversationId::group(group), bytes.len() as u32);
    let span = RecordSpan { conversation, seq: SeqId(seq), origin: OTHER_CONNECTION, has_extras: true, start: 0, end };
    client.feed.entry(0, LogPosition::at(LogIndex(index)), [span].iter(), &bytes, &mut client.out)
}

#[test]
fn an_excluded_conversations_latest_seq_id_is_sent_before_the_cursor_passes_it() {
    let mut client = client_interested_in(1, 10);
    assert_eq!(client.deliver_entry(0, 11, &[(2, 5)]), FollowUp::WriteHeads);
    assert_eq!(client.deliver_entry(0, 12, &[(2, 6)]), FollowUp::WriteHeads);
    assert!(client.take_pushes().is_empty());
    let _ = client.deliver_entry(0, 13, &[(1, 1), (2, 7)]);
    assert_eq!(
        client.take_pushes(),
        [Deliver(vec![(1, 1)], None), Push::Heads(vec![(2, 7, false)]), Deliver(vec![], Some((0, 13)))]
    );
    assert_eq!(client.deliver_entry(0, 14, &[(2, 8)]), FollowUp::WriteHeads);
    client.feed.write_heads(&mut client.out);
    assert_eq!(client.take_pushes(), [Push::Heads(vec![(2, 8, false)])]);
    assert_eq!(client.deliver_entry(0, 15, &[(1, 2)]), FollowUp::Nothing);
    assert_eq!(client.take_pushes(), [Deliver(vec![(1, 2)], Some((0, 15)))]);
}

#[test]
fn mentions_and_replies_are_sent_in_full_and_flagged_in_the_seq_id_update() {
    let quote = |sender: UserId| Some(Quote { seq_id: 1, sender: sender.0, ..Quote::default() });
    let concern = [
        Extras { mentions: vec![3, USER.0], ..Extras::default() },
        Extras { mentions_all: true, ..Extras::default() },
        Extras { reply_to: quote(USER), ..Extras::default() },
    ];
    let others = [
        Extras { mentions: vec![3], ..Extras::default() },
        Extras { preview: "a picture".into(), ..Extras::default() },
        Extras { reply_to: quote(UserId(3)), ..Extras::default() },
    ];
    for (concerning, other) in concern.iter().zip(&others) {
        let mut client = client_interested_in(1, 10);
        assert_eq!(deliver_with_extras(&mut client, 11, (2, 5), other), FollowUp::WriteHeads);
        assert_eq!(client.take_pushes(), []);
        let _ = deliver_with_extras(&mut client, 12, (2, 6), concerning);
        let told = [Deliver(vec![(2, 6)], None), Push::Heads(vec![(2, 6, true)]), Deliver(vec![], Some((0, 12)))];
        assert_eq!(client.take_pushes(), told, "{concerning:?}");
        assert_eq!(client.deliver_entry(0, 13, &[(2, 7)]), FollowUp::WriteHeads);
        client.feed.write_heads(&mut client.out);
        assert_eq!(client.take_pushes(), [Push::Heads(vec![(2, 7, false)])], "it is said once");
    }
}

#[test]
fn a_pending_seq_id_update_is_sent_before_newer_conversation_summaries() {
    let mut client = client_interested_in(1, 10);
    assert_eq!(client.deliver_entry(0, 11, &[(2, 5)]), FollowUp::WriteHeads);
    assert_eq!(client.feed.reset(0), FollowUp::CatchUp);
    let subscription = client.start_subscriptions()[0];
    client.answer_subscription(subscription, 12, &[(2, 6)], &[(2, 6)]);
    assert_eq!(
        client.take_pushes(),
        [Push::Heads(vec![(2, 5, false)]), Attached(vec![(2, 6)], 12), CaughtUp(0, 12, true)]
    );
}

/// The records in the test log, as (log index, group number, seq_id).
const LOG_RECORDS: [(u64, u64, u64); 7] = [(5, 1, 1), (5, 2, 1), (6, 1, 2), (6, 2, 2), (7, 2, 3), (8, 2, 4), (9, 1, 3)];

/// Applies a push to `known`, the latest seq_id that the client knows in each conversation. Asserts that the client
/// never receives an older seq_id than it knows, and that its cursor never passes a record that it does not know of.
fn apply_push(known: &mut HashMap<u64, u64>, push: Push) {
    let (told, step) = match push {
        Deliver(records, step) => (records, step.map(|(_, step)| step)),
        Attached(rows, _) => (rows, None),
        CaughtUp(_, step, _) => (Vec::new(), Some(step)),
        Push::Heads(heads) => (heads.into_iter().map(|(group, seq, _)| (group, seq)).collect(), None),
        Push::CursorReset => panic!("the cursor is valid"),
    };
    for (group, seq) in told {
        let before = known.insert(group, seq);
        assert!(before.is_none_or(|before| before <= seq), "{seq} of {group} after {before:?}");
    }
    let passed = LOG_RECORDS.iter().filter(|(index, ..)| step.is_some_and(|step| *index <= step));
    passed.for_each(|(_, group, seq)| assert!(known.get(group) >= Some(seq), "{step:?} passes {seq} of {group}"));
}

#[test]
fn changing_the_conversations_of_interest_keeps_record_order_and_skips_no_record() {
    for moment in 0..7 {
        let (mut client, mut known, mut subscription) = (TestClient::new(&[0]), HashMap::new(), None);
        client.feed.set_interest(interest_only_in(1), &mut client.out);
        for now in 0..7 {
            if now == moment {
                client.feed.set_interest(interest_only_in(2), &mut client.out);
            }
            match now {
                0 => subscription = client.start_subscriptions().pop(),
                1 => _ = client.deliver_entry(0, 6, &[(1, 2), (2, 2)]),
                // The response to the subscription reflects the log up to index 5. Entry 6, which the gateway has
                // already buffered, is newer.
                2 => client.answer_subscription(subscription.unwrap(), 5, &[(1, 1), (2, 1)], &[(1, 1), (2, 1)]),
                3 => _ = client.deliver_entry(0, 7, &[(2, 3)]),
                4 => _ = client.deliver_entry(0, 8, &[(2, 4)]),
                5 => _ = client.deliver_entry(0, 9, &[(1, 3)]),
                // No further message arrives to trigger a flush, so send the client the pending latest seq_ids
                // explicitly.
                _ => client.feed.write_heads(&mut client.out),
            }
            client.take_pushes().into_iter().for_each(|push| apply_push(&mut known, push));
        }
        assert_eq!(known, HashMap::from([(1, 3), (2, 4)]), "another interest at {moment}");
    }
}
