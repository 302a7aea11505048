//! Access to uploads and their garbage collection, over a mock store.

mod avatars;
mod reports;
mod wrong_clock;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fanout::media_store::{Busy, MediaStore, SignedRequest};
use fanout::service::{MediaPolicy, Outgoing, SendOutcome};
use fanout::{Code, Extras, Limits, RequestError, extras};
use logstore::RecordKind;
use logstore::id::{ConversationId, LogIndex, MediaId, NodeId, SeqId, TimeMs, UserId};
use parking_lot::Mutex;
use prost::Message;
use sequencer::state::Erasure;
use sequencer::{Command, MediaAbout, MediaStep, MessageName};
use skein_test_support::{TIMEOUT, wait_for};

use crate::world::{World, id_now, outgoing};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A mock media store. It holds the ids of the stored files, and optionally the id of a file whose removal fails.
#[derive(Default)]
pub struct Store(Mutex<BTreeSet<MediaId>>, Mutex<Option<MediaId>>);

fn signed_request(method: &'static str, media: MediaId, expires: TimeMs) -> Result<SignedRequest, RequestError> {
    Ok(SignedRequest { method, url: media.to_string(), headers: Vec::new(), expires })
}

impl MediaStore for Store {
    fn place(&self) -> NodeId {
        NodeId(1)
    }

    fn upload(&self, media: MediaId, _: &MediaAbout, expires: TimeMs) -> Result<SignedRequest, RequestError> {
        signed_request("PUT", media, expires)
    }

    fn download(
        &self,
        _: NodeId,
        media: MediaId,
        _: &MediaAbout,
        expires: TimeMs,
    ) -> Result<SignedRequest, RequestError> {
        signed_request("GET", media, expires)
    }

    fn has<'a>(&'a self, media: MediaId, _: &'a MediaAbout) -> Busy<'a, bool> {
        Box::pin(async move { Ok(self.0.lock().contains(&media)) })
    }

    fn remove(&self, media: MediaId) -> Busy<'_, ()> {
        let is_held = *self.1.lock() == Some(media);
        if !is_held {
            self.0.lock().remove(&media);
        }
        Box::pin(async move { if is_held { Err(std::io::ErrorKind::PermissionDenied.into()) } else { Ok(()) } })
    }
}

/// The mock media store of a node to which nothing is uploaded.
struct UnusedStore;

impl MediaStore for UnusedStore {
    fn place(&self) -> NodeId {
        NodeId(u64::MAX)
    }

    fn upload(&self, media: MediaId, _: &MediaAbout, expires: TimeMs) -> Result<SignedRequest, RequestError> {
        signed_request("PUT", media, expires)
    }

    fn download(
        &self,
        _: NodeId,
        media: MediaId,
        _: &MediaAbout,
        expires: TimeMs,
    ) -> Result<SignedRequest, RequestError> {
        signed_request("GET", media, expires)
    }

    fn has<'a>(&'a self, _: MediaId, _: &'a MediaAbout) -> Busy<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    fn remove(&self, media: MediaId) -> Busy<'_, ()> {
        panic!("file {media} is not stored on this node")
    }
}

impl World {
    /// Enables media storage. Files are stored on the node that the tests call.
    pub fn keep_media(&self) -> Arc<Store> {
        let store = Arc::new(Store::default());
        for (position, node) in self.nodes.iter().enumerate() {
            node.services.media.keep_by(MediaPolicy {
                store: if position == 0 { store.clone() as Arc<dyn MediaStore> } else { Arc::new(UnusedStore) },
                types: vec!["image/*".into()],
                url_lifetime: Duration::from_secs(60),
                unused_lifetime: DAY,
                sweep_every: Duration::from_secs(3600),
            });
        }
        store
    }

    /// Creates an upload and stores its file in `store`.
    pub async fn upload(&self, store: &Store, owner: UserId, conversation: ConversationId) -> MediaId {
        let media = self.create_media(owner, conversation).await.unwrap();
        store.0.lock().insert(media);
        media
    }

    async fn create_media(&self, owner: UserId, conversation: ConversationId) -> Result<MediaId, RequestError> {
        let about = MediaAbout { conversation, size: 10, mime: "image/png".into(), ..MediaAbout::default() };
        self.services.media.create(owner, id_now(), about).await.map(|upload| upload.media)
    }
}

struct Scenario {
    world: World,
    store: Arc<Store>,
}

impl Scenario {
    async fn new() -> Scenario {
        Scenario::with_limits(Limits::default()).await
    }

    async fn with_limits(limits: Limits) -> Scenario {
        Scenario::in_world(World::with_limits(limits).await)
    }

    fn in_world(world: World) -> Scenario {
        let store = world.keep_media();
        Scenario { world, store }
    }

    async fn upload(&self, owner: UserId, conversation: ConversationId) -> MediaId {
        self.world.upload(&self.store, owner, conversation).await
    }

    async fn send(&self, sender: UserId, conversation: ConversationId, media: &[MediaId]) -> SendOutcome {
        let message = Outgoing { n: 1, ..picture(conversation, media) };
        self.world.start_send(sender, self.world.connection(), vec![message]).await.unwrap().remove(0)
    }

    /// Whether a user may download the file.
    async fn can_download(&self, user: UserId, media: MediaId) -> bool {
        match self.world.services.media.get(user, media, None).await {
            Ok(_) => true,
            Err(fault) if fault.code == Code::NoSuchMedia => false,
            Err(fault) => panic!("{fault}"),
        }
    }

    async fn collect_garbage(&self) -> u64 {
        for shard in self.world.replicas() {
            shard.seal().await.unwrap();
        }
        // The node that stores the files comes last, after the other nodes have marked the files of their shards.
        let (mut seen, mut removed) = (0, 0);
        for node in self.world.nodes.iter().rev() {
            let swept = node.services.media.sweep(Instant::now() + TIMEOUT).await;
            (seen, removed) = (seen + swept.seen, removed + swept.removed);
        }
        assert!(seen > 0);
        removed
    }

    fn is_stored(&self, media: MediaId) -> bool {
        self.store.0.lock().contains(&media)
    }
}

fn extras_with_media(media: &[MediaId]) -> Bytes {
    let said = Extras { media: media.iter().map(|media| media.0).collect(), ..Extras::default() };
    said.encode_to_vec().into()
}

/// Builds a picture message that refers to these media.
pub fn picture(conversation: ConversationId, media: &[MediaId]) -> Outgoing {
    let body = extras::join(&extras_with_media(media), b"");
    Outgoing { kind: RecordKind::IMAGE.with_extras(), body, ..outgoing(conversation, "") }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_readers_of_a_message_get_its_media() {
    let story = Scenario::new().await;
    let [ann, ben, cam, eve] = story.world.users(["ann", "ben", "cam", "eve"]).await;
    let group = story.world.group(ann, &[ben]).await;
    let media = story.upload(ann, group).await;
    assert!(story.can_download(ann, media).await && !story.can_download(ben, media).await, "nothing refers to it yet");
    story.send(ann, group, &[media]).await.unwrap();
    assert!(story.can_download(ben, media).await && !story.can_download(eve, media).await);

    // A later member does not see earlier media, and a former member keeps access to what they saw.
    story.world.services.groups.add(ann, group, vec![cam], id_now()).await.unwrap();
    story.world.services.groups.remove(ann, group, vec![ben], id_now()).await.unwrap();
    let later = story.upload(ann, group).await;
    story.send(ann, group, &[later]).await.unwrap();
    let seen = [story.can_download(ben, media).await, story.can_download(cam, media).await];
    assert_eq!(
        (seen, story.can_download(ben, later).await, story.can_download(cam, later).await),
        ([true, false], false, true)
    );

    // A user with access can forward the file, which makes it visible in the other conversation.
    let other = ConversationId::direct(ben, eve);
    assert_eq!(story.send(eve, other, &[media]).await.unwrap_err().code, Code::NoSuchMedia);
    story.send(ben, other, &[media]).await.unwrap();
    assert!(story.can_download(eve, media).await && !story.can_download(eve, later).await);
    let by = |conversation| story.world.services.media.get(eve, media, Some(conversation));
    assert!(by(other).await.is_ok());
    assert_eq!(by(group).await.unwrap_err().code, Code::NoSuchMedia);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_is_deleted_with_the_last_message_that_refers_to_it() {
    let story = Scenario::new().await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let (group, direct) = (story.world.group(ann, &[ben]).await, ConversationId::direct(ann, ben));
    let removals = &story.world.services.removals;
    let [recalled, trimmed, erased, kept] = [(); 4].map(|()| story.upload(ann, group));
    let (recalled, trimmed, erased, kept) = (recalled.await, trimmed.await, erased.await, kept.await);
    let first = story.send(ann, group, &[recalled]).await.unwrap().seq;
    let second = story.send(ann, direct, &[recalled]).await.unwrap().seq;
    removals.recall(ann, group, first, id_now()).await.unwrap();
    assert!(story.can_download(ben, recalled).await, "by the other message");
    removals.recall(ann, direct, second, id_now()).await.unwrap();
    assert!(!story.can_download(ben, recalled).await && !story.can_download(ann, recalled).await);
    wait_for("the file to be deleted", async || !story.is_stored(recalled)).await;

    story.send(ann, direct, &[trimmed, kept]).await.unwrap();
    story.send(ben, group, &[kept]).await.unwrap_or_else(|fault| panic!("{fault}"));
    story.send(ann, group, &[erased]).await.unwrap();
    assert_eq!(story.collect_garbage().await, 1, "recalled media is checked while its upload may arrive");
    removals.trim(direct, SeqId(100)).await.unwrap_err();
    removals.trim(direct, SeqId(4)).await.unwrap();
    removals.erase(ann).await.unwrap();
    assert!(
        !story.can_download(ben, trimmed).await
            && !story.can_download(ben, erased).await
            && story.can_download(ben, kept).await
    );
    assert!(story.is_stored(trimmed) && story.is_stored(erased), "they go when somebody looks");
    story.collect_garbage().await;
    assert_eq!([trimmed, erased, kept].map(|media| story.is_stored(media)), [false, false, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edit_may_keep_or_drop_its_messages_files_but_add_none() {
    let story = Scenario::new().await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let group = story.world.group(ann, &[ben]).await;
    let [first, second, other] = [(); 3].map(|()| story.upload(ann, group));
    let (first, second, other) = (first.await, second.await, other.await);
    let seq = story.send(ann, group, &[first, second]).await.unwrap().seq;
    let edit = async |media: &[MediaId]| {
        let new = (extras_with_media(media), Bytes::from_static(b"look"));
        let edited = story.world.services.messages.edit(ann, (group, seq), id_now(), new).await;
        edited.map(drop).map_err(|fault| fault.code)
    };
    assert_eq!(edit(&[first, other]).await, Err(Code::NotAllowed));
    assert!(!story.can_download(ben, other).await);
    for kept in [&[second][..], &[], &[first]] {
        assert_eq!(edit(kept).await, Ok(()));
        assert!(
            story.can_download(ben, first).await && story.can_download(ben, second).await,
            "earlier versions are read, too"
        );
    }
    story.collect_garbage().await;
    assert!(story.is_stored(first) && story.is_stored(second));
    story.world.services.removals.recall(ann, group, seq, id_now()).await.unwrap();
    assert!(!story.can_download(ben, first).await && !story.can_download(ben, second).await);
    wait_for("both files to be deleted", async || !story.is_stored(first) && !story.is_stored(second)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_with_unavailable_media_is_refused_without_blocking_other_messages() {
    let story = Scenario::with_limits(Limits { media_messages: 2, ..Limits::default() }).await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    let (there, announced) = (story.upload(ann, direct).await, story.world.create_media(ann, direct).await.unwrap());
    let connection = story.world.connection();
    let messages = [picture(direct, &[announced]), picture(direct, &[there]), picture(direct, &[MediaId(9)])];
    let messages = messages.into_iter().chain([outgoing(direct, "words")]).zip(1..);
    let messages = messages.map(|(message, n)| Outgoing { n, ..message }).collect();
    let outcomes = story.world.start_send(ann, connection, messages).await.unwrap();
    let said: Vec<_> =
        outcomes.iter().map(|outcome| outcome.as_ref().map_or_else(|f| Err(f.code), |s| Ok(s.seq.0))).collect();
    assert_eq!(said, [Err(Code::NotUploaded), Ok(1), Err(Code::NoSuchMedia), Ok(2)]);
    story.send(ann, direct, &[there]).await.unwrap();
    if story.world.sequencer.level() < sequencer::Level::EIGHTH {
        assert_eq!(story.send(ann, direct, &[there]).await.unwrap_err().code, Code::LimitReached);
    }
    assert_eq!(story.world.services.media.get(ann, announced, None).await.unwrap_err().code, Code::NotUploaded);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sticker_is_sent_any_number_of_times_and_stays_until_its_last_message_is_gone() {
    let story = Scenario::with_limits(Limits { media_messages: 2, ..Limits::default() }).await;
    let world = &story.world;
    world.sequencer.upgrade_shard_formats(sequencer::Level::NEWEST).await.unwrap();
    let [ann, ben, eve] = world.users(["ann", "ben", "eve"]).await;
    let (first, later) = (world.group(ann, &[ben]).await, world.group(ann, &[]).await);
    let sticker = story.upload(ann, first).await;
    for group in [first, later, later, later, later, later] {
        story.send(ann, group, &[sticker]).await.unwrap();
        let settled = |state: &sequencer::state::StateView<'_>| state.media(sticker)?.sending.is_empty().then_some(());
        world.replica_of_media(sticker).wait_for(TIMEOUT, settled).await.expect("the reference is confirmed");
    }
    assert!(story.can_download(ben, sticker).await && !story.can_download(eve, sticker).await);
    world.services.removals.trim(later, SeqId(7)).await.unwrap();
    story.collect_garbage().await;
    assert!(story.is_stored(sticker) && story.can_download(ben, sticker).await);
    world.services.removals.trim(first, SeqId(3)).await.unwrap();
    story.collect_garbage().await;
    assert!(!story.is_stored(sticker));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_decides_access_to_a_sticker_however_often_it_was_sent_since() {
    let story = Scenario::with_limits(Limits { media_messages: 1, ..Limits::default() }).await;
    let world = &story.world;
    world.sequencer.upgrade_shard_formats(sequencer::Level::NEWEST).await.unwrap();
    let [ann, ben, eve] = world.users(["ann", "ben", "eve"]).await;
    let (first, later) = (world.group(ann, &[ben]).await, world.group(ann, &[]).await);
    let sticker = story.upload(ann, first).await;
    for group in [first].into_iter().chain([later; 35]) {
        story.send(ann, group, &[sticker]).await.unwrap();
        let settled = |state: &sequencer::state::StateView<'_>| state.media(sticker)?.sending.is_empty().then_some(());
        world.replica_of_media(sticker).wait_for(TIMEOUT, settled).await.expect("the reference is confirmed");
    }
    for by in [None, Some(first)] {
        world.services.media.get(ben, sticker, by).await.unwrap();
    }
    let unknown = world.services.media.get(eve, MediaId(sticker.0 ^ 1), None).await.unwrap_err();
    for (user, by) in [(eve, None), (eve, Some(first)), (ben, Some(later))] {
        assert_eq!(world.services.media.get(user, sticker, by).await.unwrap_err(), unknown);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_message_with_several_files_leaves_no_pending_media_references() {
    let story = Scenario::new().await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    let there = story.upload(ann, direct).await;
    assert_eq!(story.send(ann, direct, &[there, MediaId(9)]).await.unwrap_err().code, Code::NoSuchMedia);
    let shard = story.world.replica_of_media(there);
    let is_idle = || shard.look_in_memory(|state, _| state.media(there).is_some_and(|row| row.is_idle()));
    wait_for("the references to be released", async || is_idle() == Some(true)).await;
    story.send(ann, direct, &[there]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_returns_the_original_message_even_if_its_file_is_no_longer_available() {
    let story = Scenario::new().await;
    let [ann, ben, cam] = story.world.users(["ann", "ben", "cam"]).await;
    let (group, other) = (story.world.group(ann, &[ben]).await, ConversationId::direct(ben, cam));
    let media = story.upload(ann, group).await;
    let first = story.send(ann, group, &[media]).await.unwrap().seq;
    let message = picture(other, &[media]);
    let send = async |message: &Outgoing| {
        let message = Outgoing { n: 1, ..message.clone() };
        story.world.start_send(ben, story.world.connection(), vec![message]).await.unwrap().remove(0)
    };
    let sent = send(&message).await.unwrap();
    // Recall both messages, so that the sender has lost access to the file by the time they retry the send.
    for (conversation, seq) in [(group, first), (other, sent.seq)] {
        let sender = if conversation == group { ann } else { ben };
        story.world.services.removals.recall(sender, conversation, seq, id_now()).await.unwrap();
    }
    assert!(!story.can_download(ben, media).await);
    let again = send(&message).await.unwrap();
    assert!(again.duplicate && again.seq == sent.seq);
    assert_eq!(send(&picture(other, &[media])).await.unwrap_err().code, Code::NoSuchMedia);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_deletes_the_users_files_unless_another_users_message_has_them() {
    let story = Scenario::new().await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let (group, services) = (story.world.group(ann, &[ben]).await, &story.world.services);
    let [sent, unused, forwarded] = [(); 3].map(|()| story.upload(ann, group));
    let files = [sent.await, unused.await, forwarded.await, story.upload(ben, group).await];
    story.send(ann, group, &[files[0], files[2]]).await.unwrap();
    story.send(ben, group, &[files[2]]).await.unwrap();
    story.world.later(Duration::from_secs(1)).await;
    services.removals.erase(ann).await.unwrap();
    let erasure = Erasure { user: ann, upto: LogIndex(0), asked: story.world.sequencer.clock().now() };
    wait_for("the text to be erased", async || services.removals.pending_erasures().await.unwrap().is_empty()).await;
    story.world.later(Duration::from_secs(1)).await;
    let later = story.upload(ann, group).await;
    story.world.replica_of_media(later).seal().await.unwrap();

    *story.store.1.lock() = Some(files[0]);
    services.media.erase_files(erasure).await.unwrap_err();
    *story.store.1.lock() = None;
    assert_eq!(services.media.erase_files(erasure).await, Ok(true));
    assert_eq!((files.map(|media| story.is_stored(media)), story.is_stored(later)), ([false, false, true, true], true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn media_references_left_pending_by_a_crash_are_resolved_from_the_log() {
    let story = Scenario::new().await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let group = story.world.group(ann, &[ben]).await;
    let (sent, lost) = (story.upload(ann, group).await, story.upload(ann, group).await);
    let message = Outgoing { n: 1, ..picture(group, &[]) };
    let said = Extras { media: vec![sent.0], preview: "x".into(), ..Extras::default() };
    let message = Outgoing { body: extras::join(&said.encode_to_vec(), b""), ..message };
    // Simulate a sender that crashes before it confirms or releases its pending media references.
    for (media, id) in [(sent, message.client_msg_id), (lost, id_now())] {
        let name = MessageName { conversation: group, sender: ann, id };
        let refer = MediaStep::Refer { media, owner: ann, message: name, messages_max: 10 };
        for step in [MediaStep::Bytes { media, place: NodeId(1), are_there: true }, refer] {
            let shard = story.world.replica_of_media(media);
            shard.execute(Command::Media(Box::new(step))).await.unwrap();
        }
    }
    let send = sequencer::Send {
        conversation: group,
        sender: ann,
        origin: story.world.connection(),
        client_msg_id: message.client_msg_id,
        kind: message.kind,
        body_hash: sequencer::Send::hash_of(message.kind, &message.body),
        checked_upto: 0,
        body: message.body,
    };
    story.world.replica_of(group).execute(Command::Send(send)).await.unwrap();
    assert!(story.can_download(ben, sent).await, "before anybody says so");
    assert!(!story.can_download(ben, lost).await);
    assert_eq!(story.collect_garbage().await, 0, "a message may be on its way");
    story.world.later(DAY).await;
    assert_eq!(story.collect_garbage().await, 0, "it is known only now that nothing refers to it");
    story.world.later(DAY + Duration::from_secs(1)).await;
    assert_eq!(story.collect_garbage().await, 1);
    assert_eq!(
        (story.is_stored(sent), story.is_stored(lost), story.can_download(ben, sent).await),
        (true, false, true)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreferenced_media_is_deleted_after_its_grace_period() {
    let story = Scenario::new().await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let group = story.world.group(ann, &[ben]).await;
    let (unused, used) = (story.upload(ann, group).await, story.upload(ann, group).await);
    story.send(ann, group, &[used]).await.unwrap();
    assert_eq!(story.collect_garbage().await, 0);
    story.world.later(DAY + Duration::from_secs(1)).await;
    assert_eq!((story.collect_garbage().await, story.collect_garbage().await), (1, 0), "once");
    assert_eq!((story.is_stored(unused), story.is_stored(used)), (false, true));
    assert_eq!(story.send(ann, group, &[unused]).await.unwrap_err().code, Code::NoSuchMedia);
    let Scenario { world, store } = story;
    let world = world.restarted().await;
    assert!(store.0.lock().contains(&used));
    let code = world.services.media.get(ben, used, None).await.unwrap_err().code;
    assert_eq!(code, Code::NotAllowed, "without a store there is no media");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_cannot_be_removed_does_not_block_the_removal_of_other_files() {
    let story = Scenario::new().await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    let (one, other) = (story.upload(ann, direct).await, story.upload(ann, direct).await);
    let (held, free) = (one.min(other), one.max(other));
    *story.store.1.lock() = Some(held);
    story.world.later(DAY + Duration::from_secs(1)).await;
    assert_eq!(story.collect_garbage().await, 1);
    assert!(story.is_stored(held) && !story.is_stored(free));
    *story.store.1.lock() = None;
    assert_eq!(story.collect_garbage().await, 1);
    assert!(!story.is_stored(held));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_limits_are_enforced() {
    let limits = Limits { media_bytes: 100, media_uploads: 2, media_day_bytes: 150, ..Limits::default() };
    let story = Scenario::with_limits(limits).await;
    let [ann, ben, eve] = story.world.users(["ann", "ben", "eve"]).await;
    let group = story.world.group(ann, &[ben]).await;
    let about = |size| MediaAbout { conversation: group, size, mime: "image/png".into(), ..MediaAbout::default() };
    let create = async |user, about| {
        let created = story.world.services.media.create(user, id_now(), about).await;
        created.map(drop).map_err(|fault| fault.code)
    };
    assert_eq!(create(ann, about(101)).await, Err(Code::TooLong));
    assert_eq!(create(ann, about(0)).await, Err(Code::BadField));
    assert_eq!(create(ann, MediaAbout { mime: "text/html".into(), ..about(1) }).await, Err(Code::BadField));
    assert_eq!(create(ann, MediaAbout { name: "../x".into(), ..about(1) }).await, Err(Code::BadField));
    assert_eq!(create(eve, about(1)).await, Err(Code::NoSuchConversation));
    let direct = ConversationId::direct(ann, ben);
    assert_eq!(create(eve, MediaAbout { conversation: direct, ..about(1) }).await, Err(Code::NotMember));

    assert_eq!(create(ann, about(100)).await, Ok(()));
    assert_eq!(create(ann, about(51)).await, Err(Code::LimitReached), "151 bytes in a day");
    assert_eq!(create(ann, about(50)).await, Ok(()));
    assert_eq!(create(ann, about(1)).await, Err(Code::LimitReached), "three at a time");
    assert_eq!(create(ben, about(1)).await, Ok(()));

    let request = id_now();
    let again = async || story.world.services.media.create(ben, request, about(2)).await.unwrap().media;
    assert_eq!(again().await, again().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_removes_its_unused_files_of_shards_that_are_on_other_nodes() {
    let story = Scenario::in_world(World::placed(Limits::default()).await);
    let ann = story.world.user_on_another_node().await;
    let notes = ConversationId::direct(ann, ann);
    let (used, unused) = (story.upload(ann, notes).await, story.upload(ann, notes).await);
    story.send(ann, notes, &[used]).await.unwrap();
    story.world.later(2 * DAY).await;
    assert_eq!(story.collect_garbage().await, 1);
    assert_eq!((story.is_stored(used), story.is_stored(unused)), (true, false));
    story.world.stop().await;
}
