//! Erased, recalled and trimmed data is removed from every file of the node.

use std::collections::HashMap;
use std::path::Path;

use bytes::Bytes;
use logstore::BodyPlace;
use logstore::id::{ConversationId, LogIndex, SeqId, UserId};
use logstore::segment::Item;
use proptest::prelude::any;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use sequencer::{Command, Outcome, Recall, Record, SequencerOptions, Shard, Stored, TailStep};
use skein_test_support::wait_for;

use crate::world::{World, id_now, options, text, wait_for_compaction};

const ERASED_USER: u64 = 12;

/// 64 random bytes to search for later.
fn random_body(runner: &mut TestRunner) -> Bytes {
    let bytes = any::<[[u8; 32]; 2]>().new_tree(runner).unwrap().current();
    let mut body = bytes.concat();
    body[0] |= 1;
    Bytes::from(body)
}

/// A sent message and the position at which it was stored.
struct SentMessage {
    conversation: ConversationId,
    sender: u64,
    body: Bytes,
    stored: Stored,
}

struct Scenario {
    _dir: tempfile::TempDir,
    world: World,
    groups: Vec<ConversationId>,
    sent: Vec<SentMessage>,
    runner: TestRunner,
}

impl Scenario {
    async fn begin() -> Scenario {
        let dir = tempfile::tempdir().unwrap();
        let options = SequencerOptions { shards: 2, ..options() };
        let world = World::in_dir(dir.path(), options).await;
        let mut groups = Vec::new();
        for number in 1..=6 {
            groups.push(world.group(number, &[10, 11, ERASED_USER]).await);
        }
        Scenario { _dir: dir, world, groups, sent: Vec::new(), runner: TestRunner::deterministic() }
    }

    /// Sends messages from every user to every conversation.
    async fn send_from_all_users(&mut self) {
        for conversation in self.groups.clone() {
            for sender in [10, 11, ERASED_USER] {
                let body = random_body(&mut self.runner);
                let stored = self.world.send(text(conversation, sender, body.clone())).await;
                self.sent.push(SentMessage { conversation, sender, body, stored });
            }
        }
    }

    async fn seal(&self) {
        for shard in self.world.sequencer.shards() {
            shard.seal().await.unwrap();
        }
    }

    async fn history(&self, conversation: ConversationId) -> Vec<Record> {
        let all = (SeqId(1), SeqId(u64::MAX));
        self.shard(conversation).history(conversation, all.0, all.1, usize::MAX, usize::MAX).await.unwrap()
    }

    fn shard(&self, conversation: ConversationId) -> &Shard {
        self.world.shard_of(conversation)
    }

    async fn read_record_of(&self, sent: &SentMessage) -> Record {
        let (shard, seq) = (self.shard(sent.conversation), sent.stored.seq);
        shard.history(sent.conversation, seq, seq, 1, usize::MAX).await.unwrap().remove(0)
    }

    async fn recall(&self, sent: &SentMessage) {
        let head = self.read_record_of(sent).await.head;
        let recall = Command::Recall(Recall {
            conversation: head.conversation,
            actor: head.sender,
            request: id_now(),
            checked_upto: 0,
            seq: head.seq,
            ordinal: head.ordinal,
            sender: head.sender,
            by_operator: false,
        });
        let outcome = self.shard(sent.conversation).execute(recall).await.unwrap();
        assert!(matches!(outcome, Outcome::Sent(_)), "{outcome:?}");
    }

    /// Trims everything up to a message, itself included.
    async fn trim(&self, sent: &SentMessage) {
        let head = self.read_record_of(sent).await.head;
        let (conversation, before) = (head.conversation, head.seq.next());
        let trim = Command::Trim { conversation, before, ordinal: head.ordinal, time: head.time };
        assert_eq!(self.shard(conversation).execute(trim).await.unwrap(), Outcome::Done);
    }

    async fn erase(&self, user: u64) {
        for shard in self.world.sequencer.shards() {
            assert_eq!(shard.execute(Command::Erase { user: UserId(user) }).await.unwrap(), Outcome::Done);
        }
    }

    async fn wait_for_erasure(&self) {
        let is_pending = |shard: &Shard| shard.read(|state, _| !state.erasures().list().is_empty());
        wait_for("the erasure", async || {
            let pending = self.world.sequencer.shards().iter().find(|shard| is_pending(shard));
            pending.map_or(Ok(()), |shard| Err(shard.erasing_waits_for()))
        })
        .await;
    }

    /// The payloads still available to a log follower that starts at the beginning.
    fn follower_payloads(&self) -> Vec<Vec<u8>> {
        let mut payloads = Vec::new();
        for shard in self.world.sequencer.shards() {
            let mut tail = shard.tail(LogIndex(0));
            while let Some(step) = tail.try_next() {
                if let TailStep::Batches(batches) = step {
                    payloads.extend(batches.iter().map(|batch| batch.payload.to_vec()));
                }
            }
        }
        payloads
    }

    async fn compact(&self) {
        for shard in self.world.sequencer.shards() {
            shard.seal_and_compact().await.unwrap();
            wait_for_compaction(shard).await;
        }
    }

    /// Decodes all segment files, and returns the record bodies that they still contain.
    fn segment_bodies(&self) -> Vec<Bytes> {
        let sets = self.world.sequencer.shards().iter().map(|shard| shard.read(|_, records| records.sealed().clone()));
        let items = sets.flat_map(|set| set.segments().iter().flat_map(|segment| segment.items()).collect::<Vec<_>>());
        items
            .filter_map(
                |item| if let Item::Record(record) = item.unwrap() { record.body.kept().cloned() } else { None },
            )
            .collect()
    }

    fn dir(&self) -> &Path {
        self._dir.path()
    }
}

/// The contents of every file under a directory whose path contains `part`.
fn read_files_matching(dir: &Path, part: &str) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(read_files_matching(&path, part));
        } else if path.to_string_lossy().contains(part) {
            found.push(std::fs::read(&path).unwrap());
        }
    }
    found
}

/// Returns, for each sent body, whether any file contains it. Scans each file once, matching on the first 8 bytes.
fn bodies_in_files(files: &[Vec<u8>], sent: &[SentMessage]) -> Vec<bool> {
    let begins: HashMap<[u8; 8], usize> =
        sent.iter().enumerate().map(|(at, sent)| (*sent.body.first_chunk().unwrap(), at)).collect();
    assert_eq!(begins.len(), sent.len(), "random bodies begin differently");
    let mut found = vec![false; sent.len()];
    for file in files {
        // Most of a journal file is zeros.
        let mut places = (0..file.len().saturating_sub(7)).filter(|at| file[*at] != 0);
        for at in places.by_ref() {
            if let Some(which) = begins.get(file[at..].first_chunk::<8>().unwrap())
                && file[at..].starts_with(&sent[*which].body)
            {
                found[*which] = true;
            }
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erased_recalled_and_trimmed_messages_are_in_no_file_of_the_node() {
    let mut story = Scenario::begin().await;
    story.send_from_all_users().await;
    story.seal().await;
    story.send_from_all_users().await;
    story.seal().await;
    story.send_from_all_users().await;
    let first_by = |sender: u64| story.sent.iter().position(|sent| sent.sender == sender).unwrap();
    let (recalled, trimmed) =
        (first_by(10), story.sent.iter().position(|s| s.conversation == story.groups[5]).unwrap());
    let journal = read_files_matching(story.dir(), "journal");
    assert!(bodies_in_files(&journal, &story.sent).iter().all(|found| *found), "the search can tell");

    assert!(
        bodies_in_files(&story.follower_payloads(), &story.sent).iter().all(|found| *found),
        "and so do those who follow"
    );

    story.recall(&story.sent[recalled]).await;
    story.trim(&story.sent[trimmed]).await;
    story.erase(ERASED_USER).await;
    let is_gone = |at: usize, sent: &SentMessage| sent.sender == ERASED_USER || at == recalled || at == trimmed;
    for (at, sent) in story.sent.iter().enumerate() {
        let record = story.read_record_of(sent).await;
        let gone = is_gone(at, sent);
        assert_eq!(record.head.body == BodyPlace::Removed, gone, "at once for readers");
        assert_eq!(record.body, if gone { Bytes::new() } else { sent.body.clone() });
    }
    story.wait_for_erasure().await;
    let followed = bodies_in_files(&story.follower_payloads(), &story.sent);
    assert!(
        !story.sent.iter().zip(followed).any(|(sent, found)| sent.sender == ERASED_USER && found),
        "no queue has them"
    );
    story.compact().await;

    let (raw, decoded) = (bodies_in_files(&read_files_matching(story.dir(), ""), &story.sent), story.segment_bodies());
    for (at, sent) in story.sent.iter().enumerate() {
        let gone = is_gone(at, sent);
        assert!(!gone || !raw[at], "message {at} is in a file");
        assert!(!gone || !decoded.contains(&sent.body), "message {at} is in a segment");
        assert!(gone || decoded.contains(&sent.body), "message {at} is lost");
    }
    let after = story.world.send(text(story.groups[0], ERASED_USER, Bytes::from_static(b"anew"))).await;
    let record = story.history(story.groups[0]).await.pop().unwrap();
    assert_eq!((record.head.seq, &record.body[..]), (after.seq, &b"anew"[..]), "what comes later stays");

    let Scenario { world, groups, sent, _dir, .. } = story;
    let world = world.restart().await;
    let shard = world.shard_of(groups[1]);
    let records = shard.history(groups[1], SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await.unwrap();
    let seqs: Vec<u64> = records.iter().map(|record| record.head.seq.0).collect();
    assert_eq!(seqs, (1..=seqs.len() as u64).collect::<Vec<_>>(), "no place is lost");
    let bodies =
        sent.iter().filter(|sent| sent.conversation == groups[1] && sent.sender != ERASED_USER).map(|s| &s.body);
    assert!(bodies.into_iter().all(|body| records.iter().any(|record| record.body == *body)));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_drops_a_message_that_was_just_recalled() {
    let mut story = Scenario::begin().await;
    story.send_from_all_users().await;
    story.seal().await;
    story.recall(&story.sent[0]).await;
    let trimmed = story.sent.iter().position(|sent| sent.conversation == story.groups[5]).unwrap();
    story.trim(&story.sent[trimmed]).await;
    story.compact().await;
    let decoded = story.segment_bodies();
    for (at, sent) in story.sent.iter().enumerate() {
        assert_eq!(decoded.contains(&sent.body), at != 0 && at != trimmed, "message {at}");
    }
    story.world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_resumes_after_a_restart() {
    let mut story = Scenario::begin().await;
    story.send_from_all_users().await;
    story.seal().await;
    story.send_from_all_users().await;
    story.erase(ERASED_USER).await;
    let Scenario { _dir, world, groups, sent, runner } = story;
    let story = Scenario { _dir, world: world.restart().await, groups, sent, runner };
    story.wait_for_erasure().await;
    let (raw, decoded) = (bodies_in_files(&read_files_matching(story.dir(), ""), &story.sent), story.segment_bodies());
    for (at, sent) in story.sent.iter().enumerate() {
        let is_there = raw[at] || decoded.contains(&sent.body);
        assert_eq!(is_there, sent.sender != ERASED_USER, "message {at}");
    }
    story.world.stop().await;
}

/// This matters for webhooks: while its receiver is down, a webhook keeps records in memory, and checks them for
/// erasures again before each delivery attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_read_before_an_erasure_stay_hidden_after_the_erasure_finishes() {
    let mut story = Scenario::begin().await;
    story.send_from_all_users().await;
    let held = story.history(story.groups[0]).await;
    story.erase(ERASED_USER).await;
    story.wait_for_erasure().await;
    let shown = story.shard(story.groups[0]).without_removed(&held).await.unwrap();
    for (held, shown) in held.iter().zip(&shown) {
        let left = if held.head.sender == UserId(ERASED_USER) { &[][..] } else { &held.body };
        assert_eq!((shown.head.seq, &shown.body[..]), (held.head.seq, left));
    }
    story.world.stop().await;
}
