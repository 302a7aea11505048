//! Tests the client library against a scripted server that closes at bad moments, omits things, responds late or sends
//! garbage.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use gateway::client::{Backlog, Connection, Error, Event, Options, Outgoing, Progress, Session, SessionOptions, Step};
use gateway::wire::frame::{self, FLAG_ERROR, FLAG_PUSH, FLAG_RESPONSE, Frame};
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use logstore::id::{ConversationId, SeqId, UserId};
use prost::Message;
use skein_test_support::{TIMEOUT, reserve_port, within_timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The scripted server's end of one connection.
struct ScriptedServer {
    stream: TcpStream,
    buffer: BytesMut,
}

impl ScriptedServer {
    async fn accept(listener: &TcpListener) -> ScriptedServer {
        let (stream, _) = within_timeout("a connection", listener.accept()).await.unwrap();
        ScriptedServer { stream, buffer: BytesMut::new() }
    }

    async fn next(&mut self) -> Frame {
        loop {
            if let Some(frame) = frame::decode(&mut self.buffer, frame::CLIENT_FRAME_BYTES_MAX).unwrap() {
                return frame;
            }
            let read = within_timeout("bytes from the peer", self.stream.read_buf(&mut self.buffer)).await.unwrap();
            assert_ne!(read, 0, "the client closed");
        }
    }

    /// Waits for the next request of this operation, answering pings meanwhile.
    async fn expect<T: Message + Default>(&mut self, operation: Operation) -> (u32, T) {
        loop {
            let frame = self.next().await;
            let id = frame.header.request_id;
            if frame.header.operation == operation.number() {
                return (id, T::decode(frame.body).unwrap());
            }
            assert_eq!(frame.header.operation, Operation::Ping.number(), "expected {}", operation.name());
            self.answer(Operation::Ping, id, &proto::Pong::default()).await;
        }
    }

    async fn write(&mut self, flags: u8, operation: u16, id: u32, body: &impl Message) {
        let mut out = BytesMut::new();
        frame::encode(&mut out, flags, operation, id, body);
        self.stream.write_all(&out).await.unwrap();
    }

    async fn answer(&mut self, operation: Operation, id: u32, body: &impl Message) {
        self.write(FLAG_RESPONSE, operation.number(), id, body).await;
    }

    async fn refuse(&mut self, operation: Operation, id: u32, code: u32) {
        let error = proto::Error { code, message: "no".into(), ..Default::default() };
        self.write(FLAG_RESPONSE | FLAG_ERROR, operation.number(), id, &error).await;
    }

    async fn push(&mut self, operation: Operation, body: &impl Message) {
        self.write(FLAG_PUSH, operation.number(), 0, body).await;
    }

    async fn answer_hello(&mut self, heartbeat_ms: u64) -> proto::Hello {
        let (id, hello) = self.expect::<proto::Hello>(Operation::Hello).await;
        let reply = proto::HelloReply {
            version: 1,
            user: 7,
            name: "alice".into(),
            server_time_ms: 1_800_000_000_000,
            history: Bytes::from_static(b"h"),
            slots: 1,
            heartbeat_ms,
            frame_bytes_max: 65536,
            batch_messages_max: 2,
            ..proto::HelloReply::default()
        };
        self.answer(Operation::Hello, id, &reply).await;
        hello
    }

    async fn push_caught_up(&mut self, value: u64) {
        let step = Some(proto::CursorStep { slot: 0, value });
        self.push(Operation::CaughtUp, &proto::CaughtUp { step, all: true }).await;
    }

    async fn deliver(&mut self, seqs: &[u64], value: u64) {
        let records = seqs.iter().map(|&seq| record(seq)).collect();
        let step = Some(proto::CursorStep { slot: 0, value });
        self.push(Operation::Deliver, &proto::Deliver { records, step }).await;
    }

    /// Waits for the next send request, and returns its request id, epoch and texts.
    async fn send(&mut self) -> (u32, u32, Vec<String>) {
        let (id, send) = self.expect::<proto::Send>(Operation::Send).await;
        let text = |m: &proto::Outgoing| String::from_utf8(m.content.to_vec()).unwrap();
        (id, send.epoch, send.messages.iter().map(text).collect())
    }

    /// Responds to a send request. Each element of `outcomes` is one message's seq_id and error code, with seq_id 0 if
    /// the message is refused.
    async fn ack(&mut self, id: u32, outcomes: &[(u64, u32)]) {
        let refusal = |(at, &(_, code)): (usize, &(u64, u32))| {
            let error = Some(proto::Error { code, message: "no".into(), ..Default::default() });
            (code != 0).then_some(proto::SendRefusal { position: at as u32, error })
        };
        let seq_ids: Vec<u64> = outcomes.iter().map(|&(seq, _)| seq).collect();
        let reply = proto::SendReply {
            server_msg_ids: seq_ids.clone(),
            server_times_ms: seq_ids.clone(),
            seq_ids,
            refusals: outcomes.iter().enumerate().filter_map(refusal).collect(),
            duplicates: Vec::new(),
        };
        self.answer(Operation::Send, id, &reply).await;
    }
}

fn group() -> ConversationId {
    ConversationId::group(1)
}

fn record(seq: u64) -> proto::Record {
    proto::Record {
        conversation: Bytes::copy_from_slice(&group().to_bytes()),
        seq_id: seq,
        ordinal: seq,
        kind: 1,
        sender: 9,
        server_msg_id: seq,
        client_msg_id: Bytes::from(vec![seq as u8; 16]),
        sent_at_ms: 1,
        content: Bytes::from(format!("text {seq}")),
        membership: None,
        removed: false,
        recalled: None,
        group: None,
        extras: None,
        edited: None,
        reacted: None,
        changes: None,
        expires_at_ms: 0,
        thread: None,
    }
}

async fn listener() -> (TcpListener, String) {
    // A session keeps dialing after its listener is dropped, so no other test may get the port.
    let listener = TcpListener::bind(reserve_port()).await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    (listener, addr)
}

/// A time limit that a test reaches only by moving the clock.
const LONG_LIMIT: Duration = Duration::from_secs(60);

/// Moves the clock of the test's runtime forward. It then runs on, because a paused clock does not wait for sockets.
async fn skip_time(by: Duration) {
    tokio::time::pause();
    tokio::time::advance(by).await;
    tokio::time::resume();
}

fn options() -> SessionOptions {
    SessionOptions {
        connection: Options { connect_timeout: TIMEOUT, request_timeout: TIMEOUT, ..Options::default() },
        device: "test".into(),
        backoff_base: Duration::from_millis(5),
        backoff_max: Duration::from_millis(20),
        ..SessionOptions::default()
    }
}

/// Starts a session against a scripted mock server, which answers its `hello`. Returns the session, the mock server and
/// its listener.
async fn session(options: SessionOptions, heartbeat_ms: u64) -> (Session, ScriptedServer, TcpListener) {
    let (listener, addr) = listener().await;
    let tokens = Arc::new("token".to_owned());
    let starting = tokio::spawn(async move { Session::start(&addr, options, tokens).await.unwrap() });
    let mut peer = ScriptedServer::accept(&listener).await;
    peer.answer_hello(heartbeat_ms).await;
    (starting.await.unwrap(), peer, listener)
}

pub async fn event(session: &mut Session) -> Event {
    within_timeout("a session event", session.next()).await.unwrap()
}

/// Collects the session's events until `wanted` returns true for an event.
async fn events_until(session: &mut Session, mut wanted: impl FnMut(&Event) -> bool) -> Vec<Event> {
    let mut events = Vec::new();
    loop {
        let event = event(session).await;
        let is_last = wanted(&event);
        events.push(event);
        if is_last {
            return events;
        }
    }
}

fn received_seq_ids(events: &[Event]) -> Vec<u64> {
    let seq = |event: &Event| match event {
        Event::Record(record) => Some(record.seq_id.0),
        _ => None,
    };
    events.iter().filter_map(seq).collect()
}

fn is_cursor_update_to(value: u64) -> impl FnMut(&Event) -> bool {
    move |event| *event == Event::Told(Step { slot: 0, value })
}

async fn submit_texts(session: &Session, texts: &[&str]) -> Vec<gateway::client::Ticket> {
    let sender = session.sender();
    let messages = texts.iter().map(|text| Outgoing::text(group(), *text, sender.clock())).collect();
    sender.send_all(messages).await.unwrap()
}

#[tokio::test]
async fn messages_in_flight_are_resent_in_order_with_the_same_ids() {
    let (session, mut peer, listener) = session(SessionOptions { attach: false, ..options() }, 0).await;
    let tickets = submit_texts(&session, &["a", "b", "c"]).await;
    let (_, first) = peer.expect::<proto::Send>(Operation::Send).await;
    let (_, second) = peer.expect::<proto::Send>(Operation::Send).await;
    assert_eq!((first.messages.len(), second.messages.len()), (2, 1), "cut as the server wants it");
    drop(peer);

    let mut peer = ScriptedServer::accept(&listener).await;
    peer.answer_hello(0).await;
    let (id, again) = peer.expect::<proto::Send>(Operation::Send).await;
    assert_eq!(again.messages, first.messages);
    peer.ack(id, &[(4, 0), (5, 0)]).await;
    let (id, again) = peer.expect::<proto::Send>(Operation::Send).await;
    assert_eq!(again.messages, second.messages);
    peer.ack(id, &[(6, 0)]).await;
    let mut places = Vec::new();
    for ticket in tickets {
        places.push(within_timeout("the outcome of a send", ticket.settled()).await.unwrap().unwrap().seq_id.0);
    }
    assert_eq!(places, [4, 5, 6]);
}

#[tokio::test]
async fn a_temporary_send_error_is_retried_in_a_new_epoch_and_a_permanent_error_is_returned() {
    let (session, mut peer, _listener) = session(SessionOptions { attach: false, ..options() }, 0).await;
    let tickets = submit_texts(&session, &["a", "b", "c", "d"]).await;
    let (first, epoch, _) = peer.send().await;
    let (second, _, _) = peer.send().await;
    peer.ack(first, &[(1, 0), (0, 400)]).await;
    peer.ack(second, &[(0, 401), (0, 307)]).await;
    let (again, next_epoch, texts) = peer.send().await;
    assert_eq!((next_epoch, texts), (epoch + 1, vec!["b".to_owned(), "c".into()]));
    peer.ack(again, &[(2, 0), (3, 0)]).await;
    let mut outcomes = Vec::new();
    for ticket in tickets {
        let outcome = within_timeout("the outcome of a send", ticket.settled()).await.unwrap();
        outcomes.push(outcome.map(|stored| stored.seq_id.0).map_err(|refusal| refusal.number));
    }
    assert_eq!(outcomes, [Ok(1), Ok(2), Ok(3), Err(307)]);
}

#[tokio::test]
async fn the_client_gives_up_on_a_server_that_refuses_everything_and_reports_the_reason() {
    let give_up_after = Some(LONG_LIMIT + Duration::from_millis(1500));
    let (mut session, mut peer, _listener) =
        session(SessionOptions { attach: false, give_up_after, ..options() }, 0).await;
    let tickets = submit_texts(&session, &["a", "b"]).await;
    let server = tokio::spawn(async move {
        loop {
            let (id, _, texts) = peer.send().await;
            assert_eq!(texts, ["a", "b"], "it goes again, whole and in order");
            tokio::time::sleep(Duration::from_millis(50)).await;
            peer.ack(id, &[(0, 403), (0, 401)]).await;
        }
    });
    let mut told = Vec::new();
    let end = loop {
        match within_timeout("a session event", session.next()).await {
            Ok(Event::Stalled(refusal)) => {
                told.push(refusal.code());
                skip_time(LONG_LIMIT).await;
            }
            Ok(_) => {}
            Err(error) => break error,
        }
    };
    assert_eq!((told, end.code()), (vec![Some(fanout::Code::NoSpace)], Some(fanout::Code::NoSpace)));
    for ticket in tickets {
        assert!(within_timeout("the outcome of a send", ticket.settled()).await.is_err());
    }
    server.abort();
}

#[tokio::test]
async fn missing_records_are_fetched_before_later_ones_and_a_reconnect_sends_the_cursor() {
    let (mut session, mut peer, listener) = session(options(), 0).await;
    peer.deliver(&[1], 1).await;
    peer.push_caught_up(1).await;
    events_until(&mut session, |event| *event == Event::CaughtUp).await;
    peer.deliver(&[4, 1], 9).await;
    let (id, query) = peer.expect::<proto::History>(Operation::History).await;
    assert_eq!((query.from_seq, query.to_seq, query.newest_first), (2, 3, false));
    let page = proto::HistoryReply { records: vec![record(2), record(3)], head_seq: 4, ..Default::default() };
    peer.answer(Operation::History, id, &page).await;
    assert_eq!(received_seq_ids(&events_until(&mut session, is_cursor_update_to(9)).await), [2, 3, 4]);

    // Drop the connection while seq_id 5 is still missing. On reconnect, the session cursor must not be past that gap.
    peer.deliver(&[6], 12).await;
    peer.expect::<proto::History>(Operation::History).await;
    drop(peer);
    let mut peer = ScriptedServer::accept(&listener).await;
    let hello = peer.answer_hello(0).await;
    let cursor = hello.cursor.unwrap();
    assert_eq!((cursor.history.as_ref(), cursor.steps[0].value), (&b"h"[..], 9));
    assert!(hello.attach && hello.bodies);
    peer.deliver(&[5, 6], 12).await;
    peer.push_caught_up(12).await;
    assert_eq!(received_seq_ids(&events_until(&mut session, |event| *event == Event::CaughtUp).await), [5, 6]);
}

/// Returns a session with a gap: it has received records 1 and 3, the latter with sync cursor position 9. Also returns
/// the id of the session's pending request for record 2.
async fn session_reading_a_gap() -> (Session, ScriptedServer, TcpListener, u32) {
    let (mut session, mut peer, listener) = session(options(), 0).await;
    peer.deliver(&[1], 1).await;
    peer.push_caught_up(1).await;
    events_until(&mut session, |event| *event == Event::CaughtUp).await;
    peer.deliver(&[3], 9).await;
    let (id, query) = peer.expect::<proto::History>(Operation::History).await;
    assert_eq!((query.from_seq, query.to_seq), (2, 2));
    (session, peer, listener, id)
}

#[tokio::test]
async fn a_failed_gap_read_is_retried_and_skips_nothing() {
    for code in [500, 400, 310] {
        let (mut session, mut peer, _listener, id) = session_reading_a_gap().await;
        peer.refuse(Operation::History, id, code).await;
        let (id, query) = peer.expect::<proto::History>(Operation::History).await;
        assert_eq!((query.from_seq, query.to_seq), (2, 2));
        let page = proto::HistoryReply { records: vec![record(2)], head_seq: 3, ..Default::default() };
        peer.answer(Operation::History, id, &page).await;
        assert_eq!(
            received_seq_ids(&events_until(&mut session, is_cursor_update_to(9)).await),
            [2, 3],
            "after code {code}"
        );
    }
}

#[tokio::test]
async fn a_gap_read_refused_for_its_token_ends_the_connection_and_skips_nothing() {
    let (mut session, mut peer, listener, id) = session_reading_a_gap().await;
    peer.refuse(Operation::History, id, 200).await;
    let mut peer = ScriptedServer::accept(&listener).await;
    let hello = peer.answer_hello(0).await;
    assert_eq!(hello.cursor.unwrap().steps, [proto::CursorStep { slot: 0, value: 1 }]);
    peer.deliver(&[2, 3], 9).await;
    peer.push_caught_up(9).await;
    let events = events_until(&mut session, |event| *event == Event::CaughtUp).await;
    assert_eq!(received_seq_ids(&events), [2, 3]);
    assert!(events.iter().any(|event| matches!(event, Event::Offline { error: Error::Refused(_), .. })));
}

#[tokio::test]
async fn records_that_the_user_may_not_see_are_skipped() {
    let (mut session, mut peer, _listener, id) = session_reading_a_gap().await;
    peer.refuse(Operation::History, id, 302).await;
    assert_eq!(received_seq_ids(&events_until(&mut session, is_cursor_update_to(9)).await), [3]);
}

#[tokio::test]
async fn own_messages_are_delivered_in_order_among_others() {
    let (mut session, mut peer, _listener) = session(options(), 0).await;
    peer.deliver(&[1], 1).await;
    peer.push_caught_up(1).await;
    events_until(&mut session, |event| *event == Event::CaughtUp).await;
    let tickets = submit_texts(&session, &["mine"]).await;
    let (id, _, _) = peer.send().await;
    peer.ack(id, &[(3, 0)]).await;
    for ticket in tickets {
        within_timeout("the outcome of a send", ticket.settled()).await.unwrap().unwrap();
    }
    peer.deliver(&[2], 2).await;
    let events = events_until(&mut session, |event| matches!(event, Event::Record(r) if r.seq_id == SeqId(3))).await;
    assert_eq!(received_seq_ids(&events), [2, 3]);
    let Some(Event::Record(own)) = events.last() else { panic!() };
    assert_eq!((own.text(), own.sender, own.ordinal.0), (Some("mine"), UserId(7), 3));
}

#[tokio::test]
async fn a_session_resumed_from_saved_progress_misses_and_repeats_nothing() {
    let (mut first, mut peer, _listener) = session(options(), 0).await;
    peer.deliver(&[1, 2], 5).await;
    peer.push_caught_up(5).await;
    let mut progress = Progress::default();
    for event in events_until(&mut first, |event| *event == Event::CaughtUp).await {
        progress.note(&event);
    }
    let saved = serde_json::to_string(&progress).unwrap();
    drop(first);

    let progress: Progress = serde_json::from_str(&saved).unwrap();
    let (listener, addr) = listener().await;
    let tokens = Arc::new("token".to_owned());
    let options = SessionOptions { progress, ..options() };
    let starting = tokio::spawn(async move { Session::start(&addr, options, tokens).await.unwrap() });
    let mut peer = ScriptedServer::accept(&listener).await;
    let hello = peer.answer_hello(0).await;
    assert_eq!(hello.cursor.unwrap().steps, [proto::CursorStep { slot: 0, value: 5 }]);
    let mut session = starting.await.unwrap();
    peer.deliver(&[2, 3], 6).await;
    peer.push_caught_up(6).await;
    assert_eq!(received_seq_ids(&events_until(&mut session, |event| *event == Event::CaughtUp).await), [3]);
}

#[tokio::test]
async fn a_silent_server_causes_a_reconnect() {
    let mut options = options();
    options.connection.request_timeout = LONG_LIMIT;
    let (mut session, mut peer, listener) = session(options, 30).await;
    // The server counts as alive while it answers pings.
    for _ in 0..3 {
        let ping = peer.next().await;
        assert_eq!(ping.header.operation, Operation::Ping.number());
        peer.answer(Operation::Ping, ping.header.request_id, &proto::Pong::default()).await;
    }
    tokio::time::pause();
    let events = events_until(&mut session, |event| matches!(event, Event::Offline { .. })).await;
    tokio::time::resume();
    let Some(Event::Offline { error, .. }) = events.last() else { panic!() };
    assert!(error.to_string().contains("stopped responding"), "{error}");
    ScriptedServer::accept(&listener).await.answer_hello(0).await;
}

#[tokio::test]
async fn a_session_waits_for_a_draining_servers_reconnect_delay() {
    let (mut session, mut peer, listener) = session(options(), 0).await;
    let drain = proto::Drain { reconnect_after_ms: 80, alternatives: Vec::new(), reason: "upgrade".into() };
    peer.push(Operation::Drain, &drain).await;
    drop(peer);
    let events = events_until(&mut session, |event| matches!(event, Event::Offline { .. })).await;
    assert!(events.contains(&Event::Draining { reason: "upgrade".into() }));
    let Some(Event::Offline { retry_in, .. }) = events.last() else { panic!() };
    assert!(*retry_in >= Duration::from_millis(80));
    ScriptedServer::accept(&listener).await.answer_hello(0).await;
}

#[tokio::test]
async fn a_session_ends_when_its_token_is_no_longer_accepted() {
    let (mut session, peer, listener) = session(options(), 0).await;
    drop(peer);
    for _ in 0..2 {
        let mut peer = ScriptedServer::accept(&listener).await;
        let (id, _) = peer.expect::<proto::Hello>(Operation::Hello).await;
        peer.refuse(Operation::Hello, id, 200).await;
    }
    let error = loop {
        if let Err(error) = within_timeout("a session event", session.next()).await {
            break error;
        }
    };
    assert_eq!(error.code(), Some(fanout::Code::Unauthenticated));
}

#[tokio::test]
async fn a_session_without_a_server_gives_up_after_the_configured_time() {
    let give_up_after = Some(Duration::from_millis(100));
    let (session, peer, listener) = session(SessionOptions { give_up_after, attach: false, ..options() }, 0).await;
    let tickets = submit_texts(&session, &["a"]).await;
    drop((peer, listener));
    for ticket in tickets {
        assert!(within_timeout("the outcome of a send", ticket.settled()).await.is_err());
    }
}

#[tokio::test]
async fn skipping_the_backlog_requests_only_the_conversation_list() {
    let (listener, addr) = listener().await;
    let options = SessionOptions { backlog: Backlog::Skip, ..options() };
    tokio::spawn(async move { Session::start(&addr, options, Arc::new("token".to_owned())).await });
    let hello = ScriptedServer::accept(&listener).await.answer_hello(0).await;
    assert!(hello.attach && !hello.bodies);
}

// ---- one connection --------------------------------------------------------------------------------------

async fn connected(options: Options) -> (Connection, gateway::client::Pushes, ScriptedServer) {
    let (listener, addr) = listener().await;
    let (connection, pushes) = Connection::connect(&addr, options).await.unwrap();
    (connection, pushes, ScriptedServer::accept(&listener).await)
}

#[tokio::test]
async fn responses_match_their_requests_in_any_order() {
    let (connection, _pushes, mut peer) = connected(Options::default()).await;
    let ask = |name: &str| {
        let (connection, names) = (connection.clone(), vec![name.to_owned()]);
        tokio::spawn(async move { connection.find_users(&names, &[]).await })
    };
    let asked = [ask("a"), ask("b"), ask("c")];
    let mut requests = Vec::new();
    for _ in 0..3 {
        requests.push(peer.expect::<proto::FindUsers>(Operation::FindUsers).await);
    }
    for (id, request) in requests.into_iter().rev() {
        match request.names[0].as_str() {
            "b" => peer.refuse(Operation::FindUsers, id, 402).await,
            name => {
                let users = vec![proto::UserRef { user: 1, name: name.into(), external_id: None }];
                peer.answer(Operation::FindUsers, id, &proto::FoundUsers { users }).await;
            }
        }
    }
    let mut answers = Vec::new();
    for asked in asked {
        answers.push(within_timeout("a response", asked).await.unwrap());
    }
    assert_eq!(answers[0].as_ref().unwrap()[0].name, "a");
    assert_eq!(answers[1].as_ref().unwrap_err().code(), Some(fanout::Code::RateLimited));
    assert_eq!(answers[2].as_ref().unwrap()[0].name, "c");
}

#[tokio::test]
async fn pending_requests_get_the_reason_why_the_server_closed() {
    let (connection, _pushes, mut peer) = connected(Options::default()).await;
    let waiting = tokio::spawn({
        let connection = connection.clone();
        async move { connection.ping().await }
    });
    peer.next().await;
    let closing = proto::Error { code: 104, message: "too much".into(), ..Default::default() };
    peer.push(Operation::Closing, &closing).await;
    drop(peer);
    let error = within_timeout("a response", waiting).await.unwrap().unwrap_err();
    assert_eq!(error, Error::Closed { reason: "the server closed the connection: bad_frame: too much".into() });
    assert_eq!(connection.ping().await.unwrap_err(), error);
}

#[tokio::test]
async fn garbage_ends_the_connection_without_an_allocation() {
    for nonsense in [&b"SSH-2.0-server\r\n"[..], &[0xff, 0xff, 0xff, 0x7f, 1], &[1, 0, 0, 0, 1]] {
        let (connection, _pushes, mut peer) = connected(Options::default()).await;
        peer.stream.write_all(nonsense).await.unwrap();
        let error = within_timeout("the connection to close", connection.closed()).await;
        assert!(matches!(&error, Error::Closed { reason } if reason.contains("frame")), "{error}");
    }
}

#[tokio::test]
async fn an_http_response_ends_the_connection_and_is_named_as_such() {
    let (connection, _pushes, mut peer) = connected(Options::default()).await;
    peer.stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
    assert_eq!(within_timeout("the connection to close", connection.closed()).await, Error::SpeaksHttp);
}

#[tokio::test]
async fn unknown_pushes_are_skipped() {
    let (_connection, mut pushes, mut peer) = connected(Options::default()).await;
    peer.write(FLAG_PUSH, 299, 0, &proto::Ping { echo: 5 }).await;
    peer.push_caught_up(3).await;
    let push = within_timeout("a push", pushes.next()).await.unwrap();
    assert_eq!(push, gateway::client::Push::CaughtUp { step: Step { slot: 0, value: 3 }, all: true });
}

#[tokio::test]
async fn a_missing_response_times_out_and_a_late_one_is_harmless() {
    let options = Options { request_timeout: LONG_LIMIT, ..Options::default() };
    let (connection, _pushes, mut peer) = connected(options).await;
    tokio::time::pause();
    assert!(matches!(connection.ping().await, Err(Error::Timeout { .. })));
    tokio::time::resume();
    let late = peer.next().await;
    peer.answer(Operation::Ping, late.header.request_id, &proto::Pong::default()).await;
    let again = tokio::spawn(async move { connection.ping().await });
    let (id, _) = {
        let frame = peer.next().await;
        (frame.header.request_id, frame)
    };
    peer.answer(Operation::Ping, id, &proto::Pong { echo: 1, server_time_ms: 5 }).await;
    assert_eq!(again.await.unwrap().unwrap().0, 5);
}

#[tokio::test]
async fn an_oversized_request_is_refused_locally() {
    let (connection, _pushes, mut peer) = connected(Options::default()).await;
    let huge = vec!["x".repeat(70_000)];
    assert!(matches!(connection.find_users(&huge, &[]).await, Err(Error::TooLarge { limit: 65536, .. })));
    let fine = tokio::spawn(async move { connection.ping().await });
    let ping = peer.next().await;
    peer.answer(Operation::Ping, ping.header.request_id, &proto::Pong::default()).await;
    fine.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_ack_that_omits_a_message_is_a_protocol_error() {
    let (connection, _pushes, mut peer) = connected(Options::default()).await;
    let message = Outgoing::text(group(), "a", gateway::client::MessageClock::default());
    let sending = tokio::spawn(async move { connection.send(1, &[message.clone(), message]).await });
    let (id, _) = peer.expect::<proto::Send>(Operation::Send).await;
    peer.ack(id, &[(1, 0)]).await;
    assert!(matches!(sending.await.unwrap(), Err(Error::Protocol(_))));
}

#[tokio::test]
async fn a_connect_error_names_the_address() {
    let (listener, addr) = listener().await;
    drop(listener);
    let error = Connection::connect(&addr, Options::default()).await.err().unwrap();
    assert!(error.to_string().contains(&addr), "{error}");
}
