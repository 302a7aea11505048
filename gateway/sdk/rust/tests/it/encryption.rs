//! End-to-end encryption with an honest server.

use skein_client::store::{KeysStatus, NewFile, NoticeKind, Page, Provenance, RecoveryKey, Store, StoreError, Update};
use skein_client::{
    Code, ConversationId, Extras, GroupEdited, GroupSet, HistoryQuery, Quote, Record, RecordKind, ReportReason, SeqId,
    SignOut, Unreadable, UserId,
};

use crate::harness::{Device, Server, new_id, new_text, post, texts_of};

#[tokio::test(flavor = "multi_thread")]
async fn edits_threads_files_search_recalls_and_reports_work_and_plaintext_is_refused() {
    let server = Server::start().await;
    let ((mut alice, _), (mut bob, _)) = (enrolled(&server, "alice").await, enrolled(&server, "bob").await);
    let (unaware, chat) = server.open_chat().await;
    let plain = post(&unaware, chat, &["plain"]).await;
    alice.client.keys().encrypt(chat).await.unwrap();
    let root = alice.say(chat, "anchovy").await;
    alice.client.edit((chat, root), "sardine".into(), Extras::default()).await.unwrap();
    bob.wait_for_texts(chat, &["plain", "sardine"]).await;
    let file = NewFile::new(server.write_file("herring.txt", b"mackerel"), "text/plain");
    let message = file.message(chat, "pilchard", bob.store.clock().unwrap());
    bob.client.send_in_thread(message, root, vec![file]).await.unwrap();

    alice.wait_until(|store| store.thread_summary(chat, root).unwrap().is_some()).await;
    let reply = alice.store.thread(chat, root, Page::Newest, 1).unwrap().remove(0);
    assert_eq!((reply.kind, &reply.content[..]), (RecordKind::FILE, &b"pilchard"[..]));
    let (attachment, copy) =
        (alice.client.attachments(&reply).await.unwrap().remove(0), server.write_file("copy", b""));
    alice.client.download(attachment.media, Some(chat), &copy, |_| {}).await.unwrap();
    assert_eq!((attachment.about.name.as_str(), &std::fs::read(&copy).unwrap()[..]), ("herring.txt", &b"mackerel"[..]));
    assert_eq!(bob.search("sardine"), ["sardine"]);

    let query = HistoryQuery { conversation: chat, from: root, to: root, limit: 1, newest_first: false };
    let stored = unaware.history(query).await.unwrap().records.remove(0);
    assert!(stored.kind == RecordKind::ENCRYPTED && stored.content.len() <= "sardine".len() + 200);
    let refusal = unaware.send(1, &[new_text(chat, "leak")]).await.unwrap().remove(0).unwrap_err();
    assert_eq!(refusal.code(), Some(Code::NotAllowed), "{refusal}");
    assert_eq!(code_of(alice.client.edit((chat, plain), "late".into(), Extras::default()).await), Code::NotAllowed);
    assert_eq!(unaware.set_draft(chat, "leak").await.unwrap_err().code(), Some(Code::NotAllowed));

    let (notes, mut copy) = (unaware.open_direct_named("alice").await.unwrap().conversation, new_text(chat, "file"));
    (copy.conversation, copy.extras.media) = (notes, vec![attachment.media.0]);
    let refusal = unaware.send(2, &[copy]).await.unwrap().remove(0).unwrap_err();
    assert!(refusal.to_string().contains("the file is encrypted"), "{refusal}");

    bob.client.report_message((chat, root), ReportReason::Spam, "").await.unwrap();
    let copy = server.connect_as_admin().await.report_details(1).await.unwrap().reported.pop().unwrap();
    assert_eq!((copy.message.unwrap().content, copy.decrypted.unwrap().verified), ("sardine".into(), true));
    unaware.recall(chat, root, new_id()).await.unwrap();
    bob.wait_for_texts(chat, &["plain"]).await;
    drop((alice, bob));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_device_reads_what_its_user_could_with_nobody_else_online() {
    let server = Server::start().await;
    let ((mut alice, _), (bob, key)) = (enrolled(&server, "alice").await, enrolled(&server, "bob").await);
    let (owner, bobs_id) = (server.connect("alice").await, bob.user());
    let group = owner.create_group("team", &[bobs_id], new_id()).await.unwrap().conversation;
    alice.client.keys().encrypt(group).await.unwrap();
    let first = alice.say(group, "first").await;
    bob.stop().await;
    server.connect("bob").await.sign_out(SignOut::All).await.unwrap();
    alice.say(group, "without a device").await;
    owner.remove_members(group, &[bobs_id], new_id()).await.unwrap();
    alice.say(group, "behind his back").await;
    alice.client.edit((group, first), "edited behind his back".into(), Extras::default()).await.unwrap();
    assert_eq!(alice.client.keys().readers(group).await.unwrap(), [alice.user()]);
    owner.add_members(group, &[bobs_id], new_id()).await.unwrap();
    alice.say(group, "last").await;
    assert_eq!(alice.client.keys().state().await.unwrap().notices, []);
    assert_eq!(owner.ask_if_takes_plaintext(group).await.unwrap_err().code(), Some(Code::NotAllowed));
    alice.stop().await;

    let mut tablet = server.start_device_through(&server.address, "bob", "tablet").await;
    tablet.client.load_older(group, 100).await.unwrap();
    assert_eq!(unreadable(&tablet.store, group), [Unreadable::Waiting; 3]);
    let keys = tablet.client.keys();
    assert_eq!(keys.refresh().await.unwrap().status, KeysStatus::NeedsRecoveryKey);
    assert_eq!(code_of(keys.enroll(&RecoveryKey::generate()).await), Code::BadCredentials);
    keys.enroll(&key).await.unwrap();
    tablet.wait_for_texts(group, &["first", "without a device", "last"]).await;
    tablet.say(group, "hello again").await;
    tablet.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_sent_to_the_new_identity_of_a_verified_peer_until_the_user_accepts_it() {
    let server = Server::start().await;
    let ((mut alice, _), (mut bob, _), chat) = encrypted_chat(&server).await;
    let (keys, seq) = (alice.client.keys(), bob.say(chat, "old").await);
    let digits = bob.client.keys().safety_number(alice.user()).await.unwrap().digits;
    keys.set_verified(bob.user(), &digits, true).await.unwrap();
    alice.wait_for_texts(chat, &["old"]).await;
    assert_eq!(keys.provenance(chat, seq).await.unwrap(), Provenance::Verified);

    let mut phone = server.start_device_through(&server.address, "bob", "phone").await;
    assert_eq!(code_of(phone.client.keys().replace_identity(&RecoveryKey::generate(), "").await), Code::BadCredentials);
    phone.client.keys().replace_identity(&RecoveryKey::generate(), "bob-demo").await.unwrap();
    let id = alice.client.send_text(chat, "new").await.unwrap();
    alice.wait_for_update(|update| matches!(update, Update::Settled { outcome: Err(_), .. })).await;
    assert_eq!(alice.notices().await, [(NoticeKind::NeedsConsent, bob.user())]);
    assert_eq!(keys.readers(chat).await.unwrap().len(), 2);
    let number = keys.safety_number(bob.user()).await.unwrap();
    assert!(number.digits != digits && !number.is_verified);
    keys.set_verified(bob.user(), &number.digits, false).await.unwrap();
    alice.client.retry(id).await.unwrap();

    phone.wait_for_texts(chat, &["new"]).await;
    phone.wait_until(|store| unreadable(store, chat) == [Unreadable::EarlierIdentity]).await;
    assert_eq!(keys.provenance(chat, seq).await.unwrap(), Provenance::OtherIdentity);
    assert_eq!(bob.client.keys().refresh().await.unwrap().status, KeysStatus::NeedsRecoveryKey);
    drop((alice, bob, phone));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_that_has_only_read_notices_the_new_identity_of_a_peer_who_never_wrote() {
    let server = Server::start().await;
    let ((mut alice, key), (bob, _), chat) = encrypted_chat(&server).await;
    alice.say(chat, "old").await;
    let mut tablet = server.start_device_through(&server.address, "alice", "tablet").await;
    tablet.client.load_older(chat, 100).await.unwrap();
    tablet.client.keys().enroll(&key).await.unwrap();
    tablet.wait_for_texts(chat, &["old"]).await;

    bob.client.keys().replace_identity(&RecoveryKey::generate(), "bob-demo").await.unwrap();
    tablet.say(chat, "new").await;
    assert_eq!(tablet.notices().await, [(NoticeKind::IdentityChanged, bob.user())]);
    drop((alice, bob, tablet));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_holds_no_copy_of_the_message_that_it_quotes() {
    let server = Server::start().await;
    let ((mut alice, _), (mut bob, _), chat) = encrypted_chat(&server).await;
    let (seq, text) = (alice.say(chat, "anchovy").await, "anchovy ".repeat(50));
    let mut reply = new_text(chat, "yes");
    reply.extras.reply_to = Some(Quote { seq_id: seq.0, sender: alice.user().0, preview: text.clone() });
    bob.client.send(reply).await.unwrap();
    alice.wait_for_texts(chat, &["anchovy", "yes"]).await;
    bob.wait_for_texts(chat, &["anchovy", "yes"]).await;

    let quote = Quote { seq_id: seq.0, sender: alice.user().0, preview: String::new() };
    for device in [&alice, &bob] {
        let reply = device.store.messages(chat, Page::Newest, 1).unwrap().remove(0);
        assert_eq!(reply.extras.reply_to.as_ref(), Some(&quote));
    }
    let query = HistoryQuery { conversation: chat, from: SeqId(0), to: SeqId(0), limit: 1, newest_first: true };
    assert!(server.connect("alice").await.history(query).await.unwrap().records[0].content.len() < text.len());
    drop((alice, bob));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_on_texts_and_files_apply_before_the_encryption() {
    const FILE_BYTES: usize = 2 << 16;
    let server =
        Server::start_with(|config| (config.limits.text_bytes, config.limits.media_bytes) = (300, FILE_BYTES as u64))
            .await;
    let ((mut alice, _), (mut bob, _), chat) = encrypted_chat(&server).await;
    let [longest, too_long] = [300, 301].map(|bytes| "x".repeat(bytes));
    let seq = alice.say(chat, &longest).await;
    assert_eq!(
        code_of(alice.client.edit((chat, seq), too_long.clone().into(), Extras::default()).await),
        Code::TooLong
    );
    for text in ["before", &too_long, "after"] {
        alice.client.send_text(chat, text).await.unwrap();
    }
    for (bytes, caption) in [(FILE_BYTES + 1, "too large"), (FILE_BYTES, "largest")] {
        let file = NewFile::new(server.write_file(caption, &vec![7; bytes]), "text/plain");
        let message = file.message(chat, caption, alice.store.clock().unwrap());
        alice.client.send_with_files(message, vec![file]).await.unwrap();
    }

    let contents = |store: &Store| {
        let messages = store.messages(chat, Page::Newest, 10).unwrap().into_iter();
        Vec::from_iter(messages.filter(|record| record.kind.is_countable()).map(|record| record.content))
    };
    bob.wait_until(|store| contents(store).len() == 4).await;
    assert_eq!(contents(&bob.store), [&longest, "before", "after", "largest"].map(str::as_bytes));
    let refusals = alice.store.queued(None).unwrap().into_iter().flat_map(|queued| queued.refusal);
    let expected =
        ["the message is too long: at most 300 bytes", "the file is too large: 131073 bytes, and the limit is 131072"];
    assert_eq!(Vec::from_iter(refusals.map(|refusal| refusal.message)), expected);
    drop((alice, bob));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_who_may_not_post_lists_the_readers_while_no_key_is_valid() {
    let server = Server::start().await;
    let ((alice, _), (bob, _)) = (enrolled(&server, "alice").await, enrolled(&server, "bob").await);
    let owner = server.connect("alice").await;
    let group = owner.create_group("news", &[bob.user()], new_id()).await.unwrap().conversation;
    let set = GroupEdited::Set(GroupSet { admins_post: Some(true), ..GroupSet::default() });
    owner.edit_group(group, set, new_id()).await.unwrap();
    alice.client.keys().encrypt(group).await.unwrap();

    let mut members = [alice.user(), bob.user()];
    members.sort();
    assert_eq!(bob.client.keys().readers(group).await.unwrap(), members);
    drop((alice, bob));
    server.stop().await;
}

pub async fn enrolled(server: &Server, name: &str) -> (Device, RecoveryKey) {
    let (device, key) = (server.start_device(name).await, RecoveryKey::generate());
    device.client.keys().enroll(&key).await.unwrap();
    (device, key)
}

/// Alice and Bob, each with their key, and their conversation.
pub async fn encrypted_chat(server: &Server) -> ((Device, RecoveryKey), (Device, RecoveryKey), ConversationId) {
    let (alice, mut bob) = (enrolled(server, "alice").await, enrolled(server, "bob").await);
    let chat = alice.0.client.open_direct("bob").await.unwrap().conversation;
    bob.0.client.open_direct("alice").await.unwrap();
    alice.0.client.keys().encrypt(chat).await.unwrap();
    bob.0.wait_until(|store| store.encrypted_from(chat).unwrap().is_some()).await;
    (alice, bob, chat)
}

pub fn unreadable(store: &Store, conversation: ConversationId) -> Vec<Unreadable> {
    store.messages(conversation, Page::Newest, 100).unwrap().iter().filter_map(Record::unreadable).collect()
}

fn code_of<T: std::fmt::Debug>(result: Result<T, StoreError>) -> Code {
    let Err(StoreError::Client(error)) = &result else { panic!("{result:?} is no refusal") };
    error.code().unwrap()
}

impl Device {
    pub fn user(&self) -> UserId {
        self.store.user().unwrap().unwrap().id
    }

    /// Sends a text, and waits until it is in the history.
    pub async fn say(&mut self, conversation: ConversationId, text: &str) -> SeqId {
        let find = |store: &Store| {
            assert!(store.queued(None).unwrap().iter().all(|one| one.refusal.is_none()), "{:?}", store.queued(None));
            store.messages(conversation, Page::Newest, 100).unwrap().into_iter().find(|one| one.text() == Some(text))
        };
        self.client.send_text(conversation, text).await.unwrap();
        self.wait_until(|store| find(store).is_some()).await;
        find(&self.store).unwrap().seq_id
    }

    pub async fn wait_for_texts(&mut self, conversation: ConversationId, texts: &[&str]) {
        self.wait_until(|store| texts_of(store.messages(conversation, Page::Newest, 100).unwrap()) == texts).await;
    }

    pub async fn notices(&self) -> Vec<(NoticeKind, UserId)> {
        self.client.keys().state().await.unwrap().notices.iter().map(|notice| (notice.kind, notice.user)).collect()
    }
}
