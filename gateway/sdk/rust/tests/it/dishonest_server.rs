//! A client notices a server that tampers with an encrypted conversation. A proxy in front of a real node plays that server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use parking_lot::Mutex;
use prost::Message;
use skein_client::store::{NoticeKind, RecoveryKey, Store};
use skein_client::{Code, Event, HistoryQuery, Unreadable};
use skein_protocol::frame::{self, Frame};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::encryption::{encrypted_chat, enrolled, unreadable};
use crate::harness::{Server, new_id};

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_altered_misattributed_replayed_or_plaintext_is_not_shown() {
    let server = Server::start().await;
    let ((mut alice, _), (bob, _), chat) = encrypted_chat(&server).await;
    let bobs_id = bob.user().0;
    bob.stop().await;
    let first = alice.say(chat, "true").await.0;
    for text in ["altered", "misattributed", "replayed", "plaintext", "last"] {
        alice.say(chat, text).await;
    }
    let original = Mutex::new(proto::Record::default());
    let forge = move |record: &mut proto::Record| match record.seq_id.wrapping_sub(first) {
        0 => *original.lock() = record.clone(),
        1 => record.content = [&record.content[..30], &[!record.content[30]], &record.content[31..]].concat().into(),
        2 => record.sender = bobs_id,
        3 => *record = proto::Record { seq_id: record.seq_id, ordinal: record.ordinal, ..original.lock().clone() },
        4 => (record.kind, record.content) = (1, "forged".into()),
        _ => {}
    };
    let liar = Liar::start(&server, move |frame| change_records(frame, &forge)).await;

    let mut bob = server.start_device_through(&liar.address, "bob", "bob").await;
    bob.wait_for_texts(chat, &["true", "last"]).await;
    assert_eq!(unreadable(&bob.store, chat), [Unreadable::Rejected; 4]);
    drop((alice, bob));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_that_the_server_puts_in_place_of_a_peers_is_reported_and_gets_no_key() {
    let server = Server::start().await;
    let ((alice, _), (bob, _), chat) = encrypted_chat(&server).await;
    let (alices_id, genuine) = (alice.user(), alice.client.keys().devices().await.unwrap()[0].id);
    tokio::join!(alice.stop(), bob.stop());
    let package = RecoveryKey::generate().enroll(alices_id, 1).unwrap().package().unwrap();
    let swap = move |list: &mut proto::KeysList| {
        let found =
            list.devices.iter_mut().filter(|device| skein_client::store::DeviceId::of(&device.credential) == genuine);
        found.for_each(|device| device.key_package = package.clone().into());
    };
    let liar = Liar::start(&server, move |frame| change(frame, Operation::GetKeys, &swap)).await;

    let mut bob = server.start_device_through(&liar.address, "bob", "bob").await;
    bob.say(chat, "anchovy").await;
    assert_eq!(bob.notices().await, [(NoticeKind::InvalidDevice, alices_id)]);
    bob.stop().await;

    // Alice's real device was left out, and asks for the key only now. The liar could have made Bob drop her ask.
    let (bob, mut alice) = (server.start_device("bob").await, server.start_device("alice").await);
    alice.wait_for_texts(chat, &["anchovy"]).await;
    drop((alice, bob));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_whom_the_server_adds_in_secret_is_reported() {
    let server = Server::start().await;
    let (alice, carol) = (enrolled(&server, "alice").await.0, enrolled(&server, "carol").await.0.user());
    alice.stop().await;
    let hide = |record: &mut proto::Record| {
        record.membership.iter_mut().for_each(|change| change.joined.truncate(usize::from(record.seq_id == 1)))
    };
    let liar = Liar::start(&server, move |frame| change_records(frame, &hide)).await;
    let (mut alice, owner) =
        (server.start_device_through(&liar.address, "alice", "alice").await, server.connect("alice").await);
    let group = owner.create_group("notes", &[], new_id()).await.unwrap().conversation;
    alice.client.keys().encrypt(group).await.unwrap();
    alice.say(group, "alone").await;

    owner.add_members(group, &[carol], new_id()).await.unwrap();
    alice.say(group, "overheard").await;
    assert_eq!(alice.notices().await, [(NoticeKind::UnannouncedReader, carol)]);
    alice.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_whom_the_server_hides_by_refusing_a_key_is_reported_before_the_next_message() {
    let server = Server::start().await;
    let (alice, carol) = (enrolled(&server, "alice").await.0, enrolled(&server, "carol").await.0.user());
    alice.stop().await;
    let lies = Arc::new(AtomicBool::new(false));
    let is_lying = lies.clone();
    let hide = move |frame: &mut Frame| match is_lying.load(Ordering::SeqCst) {
        true if frame.header.operation == Operation::CommitKey.number() => {
            frame.body = proto::Error { code: Code::Muted as u32, ..Default::default() }.encode_to_vec().into();
        }
        true => change(frame, Operation::GetRoster, &|roster: &mut proto::Roster| {
            roster.devices.retain(|device| device.user != carol.0)
        }),
        false => {}
    };
    let liar = Liar::start(&server, hide).await;
    let mut alice = server.start_device_through(&liar.address, "alice", "alice").await;
    let group = server.connect("alice").await.create_group("notes", &[carol], new_id()).await.unwrap().conversation;
    alice.client.keys().encrypt(group).await.unwrap();
    alice.say(group, "to both").await;

    lies.store(true, Ordering::SeqCst);
    assert_eq!(alice.client.keys().readers(group).await.unwrap(), [alice.user()]);
    lies.store(false, Ordering::SeqCst);
    alice.say(group, "overheard").await;
    assert_eq!(alice.notices().await, [(NoticeKind::UnannouncedReader, carol)]);
    alice.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_says_that_encryption_is_off_gets_no_plaintext() {
    let server = Server::start().await;
    let ((mut alice, _), (bob, _), chat) = encrypted_chat(&server).await;
    bob.stop().await;
    alice.say(chat, "first").await;
    let deny = |frame: &mut Frame| {
        let turn_off = |rows: &mut Vec<proto::Conversation>| rows.iter_mut().for_each(|row| row.encrypted_from = 0);
        change(frame, Operation::Attached, &|push: &mut proto::Attached| turn_off(&mut push.conversations));
        change(frame, Operation::ListConversations, &|page: &mut proto::ConversationList| {
            turn_off(&mut page.conversations)
        });
        change(frame, Operation::GetRoster, &|roster: &mut proto::Roster| roster.encrypted_from = 0);
    };
    let liar = Liar::start(&server, deny).await;

    let mut bob = server.start_device_through(&liar.address, "bob", "bob").await;
    bob.say(chat, "anchovy").await;
    assert!(bob.client.connection().unwrap().set_draft(chat, "anchovy").await.is_err());
    alice.wait_for_texts(chat, &["first", "anchovy"]).await;
    let heard = String::from_utf8_lossy(&liar.heard.lock()).into_owned();
    assert!(heard.contains("test") && !heard.contains("anchovy"), "it hears the device's name, and no text");
    drop((alice, bob));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_sent_although_the_device_is_replaced_while_it_chooses_a_key() {
    let server = Server::start().await;
    enrolled(&server, "alice").await.0.stop().await;
    let (liar, is_mended) = start_failing_after_enrolment(&server).await;
    let mut alice = server.start_device_through(&liar.address, "alice", "alice").await;
    let group = server.connect("alice").await.create_group("notes", &[], new_id()).await.unwrap().conversation;
    alice.client.keys().encrypt(group).await.unwrap();

    // The roster has only the new device, so choosing a key completes its enrolment.
    assert!(alice.client.keys().replace_identity(&RecoveryKey::generate(), "alice-demo").await.is_err());
    is_mended.store(true, Ordering::SeqCst);
    alice.say(group, "from the new device").await;
    alice.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn history_opens_when_a_refresh_completes_an_interrupted_enrolment() {
    let server = Server::start().await;
    let ((mut alice, _), (bob, key), chat) = encrypted_chat(&server).await;
    alice.say(chat, "earlier").await;
    let (liar, is_mended) = start_failing_after_enrolment(&server).await;
    let mut tablet = server.start_device_through(&liar.address, "bob", "tablet").await;
    tablet.client.load_older(chat, 100).await.unwrap();

    assert!(tablet.client.keys().enroll(&key).await.is_err());
    is_mended.store(true, Ordering::SeqCst);
    tablet.client.keys().refresh().await.unwrap();
    tablet.wait_for_texts(chat, &["earlier"]).await;
    drop((alice, bob, tablet));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_opens_although_its_key_arrives_before_its_envelope_is_stored() {
    let server = Server::start().await;
    let ((mut alice, _), (bob, _), chat) = encrypted_chat(&server).await;
    bob.stop().await;
    let first = alice.say(chat, "first").await.0;
    let withhold = move |push: &mut proto::Deliver| push.records.retain(|record| record.seq_id <= first);
    let liar = Liar::start(&server, move |frame| change(frame, Operation::Deliver, &withhold)).await;
    let mut bob = server.start_device_through(&liar.address, "bob", "bob").await;
    bob.wait_for_texts(chat, &["first"]).await;

    let (from, to) = (alice.say(chat, "late").await, alice.say(chat, "shared").await);
    let query = HistoryQuery { conversation: chat, from, to, limit: 2, newest_first: false };
    let envelopes = server.connect("alice").await.history(query).await.unwrap().records;
    let [late, shared] = [0, 1].map(|at| [Event::Record(envelopes[at].clone())]);
    bob.store.apply(&late).unwrap();
    bob.wait_for_texts(chat, &["first", "late"]).await;

    // Another process on the same file stores this one first.
    Store::open(server.store_path("bob")).unwrap().apply(&shared).unwrap();
    bob.store.apply(&shared).unwrap();
    bob.wait_for_texts(chat, &["first", "late", "shared"]).await;
    drop((alice, bob));
    server.stop().await;
}

/// Damages the replies that would confirm an enrolment, until the returned flag is set.
async fn start_failing_after_enrolment(server: &Server) -> (Liar, Arc<AtomicBool>) {
    let (has_enrolled, is_mended) = (AtomicBool::new(false), Arc::new(AtomicBool::new(false)));
    let flag = is_mended.clone();
    let lie = move |frame: &mut Frame| {
        has_enrolled.fetch_or(frame.header.operation == Operation::EnrollDevice.number(), Ordering::SeqCst);
        let confirms =
            frame.header.operation == Operation::GetAccountKeys.number() && has_enrolled.load(Ordering::SeqCst);
        if confirms && !is_mended.load(Ordering::SeqCst) {
            frame.body = vec![0xff].into();
        }
    };
    (Liar::start(server, lie).await, flag)
}

struct Liar {
    address: String,
    /// The bodies of all requests.
    heard: Arc<Mutex<Vec<u8>>>,
    _tasks: JoinSet<()>,
}

impl Liar {
    /// `lie` changes each frame that the node sends.
    async fn start(server: &Server, lie: impl Fn(&mut Frame) + Send + Sync + 'static) -> Liar {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, target) = (listener.local_addr().unwrap().to_string(), server.address.clone());
        let (heard, lie) = (Arc::<Mutex<Vec<u8>>>::default(), Arc::new(lie));
        let requests = heard.clone();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            loop {
                let (client, node) = (listener.accept().await.unwrap().0, TcpStream::connect(&target).await.unwrap());
                [&client, &node].into_iter().for_each(|socket| socket.set_nodelay(true).unwrap());
                let ((from_client, to_client), (from_node, to_node)) = (client.into_split(), node.into_split());
                let (requests, lie) = (requests.clone(), lie.clone());
                tokio::spawn(relay(from_client, to_node, move |frame| requests.lock().extend(&frame.body)));
                tokio::spawn(relay(from_node, to_client, move |frame| lie(frame)));
            }
        });
        Liar { address, heard, _tasks: tasks }
    }
}

async fn relay(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    pass: impl Fn(&mut Frame),
) -> std::io::Result<()> {
    let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
    while from.read_buf(&mut input).await? > 0 {
        while let Some(mut frame) = frame::decode(&mut input, frame::SERVER_FRAME_BYTES_MAX).unwrap() {
            pass(&mut frame);
            let frame::Header { flags, operation, request_id, .. } = frame.header;
            frame::encode_with(&mut output, flags, operation, request_id, |out| out.extend_from_slice(&frame.body));
        }
        to.write_all_buf(&mut output).await?;
    }
    Ok(())
}

fn change<M: Message + Default>(frame: &mut Frame, operation: Operation, edit: &impl Fn(&mut M)) {
    if frame.header.operation == operation.number() && frame.header.flags & frame::FLAG_ERROR == 0 {
        let mut body = M::decode(frame.body.clone()).unwrap();
        edit(&mut body);
        frame.body = body.encode_to_vec().into();
    }
}

fn change_records(frame: &mut Frame, edit: &impl Fn(&mut proto::Record)) {
    change(frame, Operation::Deliver, &|push: &mut proto::Deliver| push.records.iter_mut().for_each(edit));
    change(frame, Operation::History, &|page: &mut proto::HistoryReply| page.records.iter_mut().for_each(edit));
}
