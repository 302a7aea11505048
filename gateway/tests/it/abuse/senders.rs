//! Backpressure for a sender above its rate, and load shedding.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use gateway::auth::AdminKey;
use gateway::config::Span;
use prost::Message;
use sequencer::{Clock, SystemClock};
use skein_test_support::wait_for;

use super::*;
use crate::raw::{hello, open, text_message};

const MESSAGES_PER_BATCH: usize = 256;
const USER_PAUSES_METRIC: &str = "skein_backpressure_pauses_total{scope=\"user\"}";

async fn signed_in(server: &Server, host: u8, token: &str) -> Raw {
    let mut raw = server.connect(host).await;
    raw.hello(hello(token)).await;
    raw
}

async fn token_of(server: &Server, name: &str) -> String {
    login(&mut server.connect(1).await, name, &format!("{name}-demo")).await.unwrap().access_token
}

/// Writes `batches` send requests, each with a full batch of messages, without waiting for the responses.
async fn flood(raw: &mut Raw, chat: &Bytes, epoch: u32, batches: usize) {
    for _ in 0..batches {
        let messages = (0..MESSAGES_PER_BATCH).map(|_| text_message(chat, "x")).collect();
        raw.send(Operation::Send, &proto::Send { epoch, messages, want_accepted: false }).await;
    }
}

/// Reads the next response to a send request, and returns it with its request id. Responses arrive in any order.
async fn read_send_reply(raw: &mut Raw) -> (u32, proto::SendReply) {
    let frame = raw.frame().await.unwrap();
    (frame.header.request_id, proto::SendReply::decode(frame.body).unwrap())
}

async fn assert_flooding_sender_is_slowed_but_others_are_not(server: Server) {
    let (alice, bob) = (token_of(&server, "alice").await, token_of(&server, "bob").await);
    // The flooding user and the other user connect from the same IP address.
    let (mut flooder, mut other) = (signed_in(&server, 2, &alice).await, signed_in(&server, 2, &bob).await);
    let (chat, pauses) = (open(&mut flooder, "bob").await, server.metric(USER_PAUSES_METRIC).await);
    flood(&mut flooder, &chat, 0, 70).await;
    let mut replies = BTreeMap::from([read_send_reply(&mut flooder).await]);
    let overtaking = other.send_texts(&chat, &["me too"]).await.seq_ids[0];
    for _ in 1..70 {
        replies.extend([read_send_reply(&mut flooder).await]);
    }
    assert_eq!(replies.values().find_map(|reply| reply.refusals.first()), None);
    let seq_ids: Vec<u64> = replies.into_values().flat_map(|reply| reply.seq_ids).collect();
    assert_eq!(seq_ids.len(), 70 * MESSAGES_PER_BATCH);
    assert!(seq_ids[0] > 0 && seq_ids.is_sorted(), "messages are stored in the order of their requests");
    assert!(overtaking > 0 && overtaking < seq_ids[seq_ids.len() - 1]);
    let paused = server.metric(USER_PAUSES_METRIC).await;
    assert!(paused > pauses);

    let chat = server.post(3, "conversation.open", &bearer(&alice), json!({"name": "bob"})).await.1;
    let batch =
        json!({"messages": vec![json!({"conversation": chat["conversation"], "content": "x"}); MESSAGES_PER_BATCH]});
    let authorization = bearer(&alice);
    let sends = (0..20).map(|_| server.post(3, "message.send", &authorization, batch.clone()));
    for (status, reply) in join_all(sends).await {
        assert_eq!((status, &reply["refusals"]), (200, &json!([])));
    }
    assert!(server.metric(USER_PAUSES_METRIC).await > paused, "HTTP shares the user's rate");
    drop((flooder, other));
    server.stop().await;
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_slows_a_sender_above_its_rate() {
    assert_flooding_sender_is_slowed_but_others_are_not(Server::node().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_gateway_slows_a_sender_above_its_rate() {
    assert_flooding_sender_is_slowed_but_others_are_not(Server::standalone_gateway().await).await;
}

/// Mints a token like those that the benchmarks use. Such a token is not rate-limited when used from 127.0.0.1.
async fn minted_token(server: &Server, name: &str) -> String {
    let admin = AdminKey::load(&server.node.admin_key_file()).unwrap().token(SystemClock.now());
    let request = proto::MintTokens { names: vec![name.into()], ..Default::default() };
    let mut raw = signed_in(server, 1, &admin).await;
    raw.call::<proto::MintedTokens>(Operation::MintTokens, &request).await.unwrap().tokens.remove(0).access_token
}

#[tokio::test(flavor = "multi_thread")]
async fn overload_sheds_typing_presence_and_history_but_loses_no_acknowledged_message() {
    // Any queueing counts as overload, so that a fast machine is overloaded too.
    let server = Server::node_with_config(|config| config.abuse.overload_delay = Span(Duration::from_micros(1))).await;
    let mut flooder = signed_in(&server, 1, &minted_token(&server, "alice").await).await;
    let mut reader = signed_in(&server, 2, &token_of(&server, "bob").await).await;
    let chat = open(&mut flooder, "bob").await;
    let mut stored = flooder.send_texts(&chat, &["at rest"]).await.seq_ids;
    let shed = async |operation: &str| {
        server.metric(&format!("skein_requests_shed_total{{operation=\"{operation}\"}}")).await > 0
    };
    let newest = proto::History { conversation: chat.clone(), limit: 1, newest_first: true, ..Default::default() };
    let mut epoch = 0;
    let mut flood_and_read = async |batches| {
        epoch += 1;
        flood(&mut flooder, &chat, epoch, batches).await;
        for _ in 0..batches {
            stored.extend(read_send_reply(&mut flooder).await.1.seq_ids.into_iter().filter(|seq_id| *seq_id > 0));
        }
        let typing = proto::Typing { conversation: chat.clone(), user: 0 };
        reader.call::<proto::TypingReply>(Operation::Typing, &typing).await.unwrap();
        reader.call::<proto::Presences>(Operation::AskPresence, &proto::AskPresence::default()).await.unwrap();
        let page: proto::HistoryReply = reader.call(Operation::History, &newest).await.unwrap();
        assert_eq!(page.head_seq, stored.len() as u64);
    };
    // Short rounds leave no long gaps between the node's latency samples, even on a slow machine.
    wait_for("all three kinds of request to be shed", async || {
        flood_and_read(8).await;
        shed("conversation.typing").await && shed("presence.get").await && shed("message.history").await
    })
    .await;
    flood_and_read(60).await;
    stored.sort_unstable();
    assert!(stored.iter().copied().eq(1..=stored.len() as u64));
    drop((flooder, reader));
    server.stop().await;
}
