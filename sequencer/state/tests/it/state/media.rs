//! Uploads: quotas, references from messages, and when a file may be deleted.

use logstore::id::{ConversationId, MediaId, NodeId, SeqId, TimeMs, UserId};
use skein_state::state::{MediaRow, UploadsRow};
use skein_state::{Command, Level, MediaAbout, MediaStep, MessageName, Outcome, Refusal, UploadTerms};

use super::log::{Cluster, Log, START_MS, id_at, refused};

const HOUR: u64 = 3600 * 1000;
const GROUP: ConversationId = ConversationId(2 << 126 | 7);

/// Test fixture: a shard that holds the account of the user "ada", and the ids of that user's uploads.
struct UploadFixture {
    cluster: Cluster,
    ada: UserId,
}

impl UploadFixture {
    fn new() -> UploadFixture {
        let mut cluster = Cluster::new(1);
        let ada = cluster.account("ada");
        UploadFixture { cluster, ada }
    }

    fn log(&mut self) -> &mut Log {
        &mut self.cluster.logs[0]
    }

    fn media_id(&self, number: u64) -> MediaId {
        MediaId::new(ConversationId::system(self.ada).bucket(), number)
    }

    fn apply_media_step(&mut self, step: MediaStep) -> Outcome {
        self.log().one(Command::Media(Box::new(step)))
    }

    /// Creates an upload, with a quota of two at a time and a hundred bytes a day.
    fn create_upload(&mut self, number: u64, size: u64) -> Outcome {
        self.create_upload_on_node(NodeId(1), number, size)
    }

    fn create_upload_on_node(&mut self, place: NodeId, number: u64, size: u64) -> Outcome {
        let (media, owner, now) = (self.media_id(number), self.ada, self.log().now);
        let about = MediaAbout { conversation: GROUP, size, mime: "image/png".into(), ..MediaAbout::default() };
        let terms = UploadTerms { until: TimeMs(now + HOUR), open_max: 2, day_bytes_max: 100 };
        self.apply_media_step(MediaStep::Create { media, owner, about, place, terms })
    }

    fn report_bytes_stored(&mut self, number: u64, are_there: bool) -> Outcome {
        self.report_bytes_stored_on_node(NodeId(1), number, are_there)
    }

    fn report_bytes_stored_on_node(&mut self, place: NodeId, number: u64, are_there: bool) -> Outcome {
        let media = self.media_id(number);
        self.apply_media_step(MediaStep::Bytes { media, place, are_there })
    }

    fn add_reference(&mut self, number: u64, n: u64) -> Outcome {
        let (media, owner) = (self.media_id(number), self.ada);
        self.apply_media_step(MediaStep::Refer { media, owner, message: self.message_name(n), messages_max: 2 })
    }

    fn report_send_outcome(&mut self, number: u64, n: u64, seq: u64) -> Outcome {
        let media = self.media_id(number);
        self.apply_media_step(MediaStep::Settle { media, message: self.message_name(n), seq: SeqId(seq) })
    }

    fn release_references(&mut self, number: u64, seqs: &[u64], idle_before: u64) -> Outcome {
        let (media, messages) = (self.media_id(number), seqs.iter().map(|seq| (GROUP, SeqId(*seq))).collect());
        self.apply_media_step(MediaStep::Release { media, messages, idle_before: TimeMs(idle_before) })
    }

    fn message_name(&self, n: u64) -> MessageName {
        MessageName { conversation: GROUP, sender: self.ada, id: id_at(START_MS, n) }
    }

    fn media_row(&mut self, number: u64) -> MediaRow {
        let media = self.media_id(number);
        self.log().state.media(media).cloned().unwrap_or_default()
    }

    fn uploads(&mut self) -> UploadsRow {
        let ada = self.ada;
        self.log().state.uploads(ada).cloned().unwrap_or_default()
    }

    /// Checks that a replica that replays the log reaches the same state, and that the rows to be written to a segment
    /// are sorted by key.
    fn assert_replicas_agree(&mut self) {
        self.log().state.keep_frozen();
        let sealed = self.log().apply(&[Command::Seal]).sealed.unwrap();
        let log = self.log();
        assert_eq!(log.replayed().digest(), log.state.digest());
        let rows = log.state.frozen(sealed).unwrap();
        let delta = rows.delta().collect::<Vec<_>>();
        assert!(delta.windows(2).all(|pair| pair[0].0 < pair[1].0), "rows ascend");
    }
}

#[test]
fn uploads_are_limited_in_number_and_size() {
    let mut story = UploadFixture::new();
    assert_eq!(story.create_upload(1, 40), Outcome::Done);
    assert_eq!(story.create_upload(1, 40), Outcome::Done, "the same again");
    assert_eq!(story.create_upload(1, 41), refused(Refusal::IdempotencyConflict));
    assert_eq!(story.create_upload(2, 61), refused(Refusal::LimitReached), "101 bytes in a day");
    assert_eq!(story.create_upload(2, 30), Outcome::Done);
    assert_eq!(story.create_upload(3, 1), refused(Refusal::LimitReached), "three at a time");
    assert_eq!((story.uploads().bytes_on_day, story.uploads().open.len()), (70, 2));

    // An upload stops counting as open when a message that refers to it is accepted, or when it times out.
    story.report_bytes_stored(1, true);
    for (message, taken_as, next) in [(1, 0, refused(Refusal::LimitReached)), (2, 8, Outcome::Done)] {
        assert_eq!(story.add_reference(1, message), Outcome::Done);
        assert_eq!(story.create_upload(3, 1), refused(Refusal::LimitReached), "it may be refused yet");
        story.report_send_outcome(1, message, taken_as);
        assert_eq!(story.create_upload(3, 1), next);
    }
    story.log().now += HOUR;
    assert_eq!(story.create_upload(4, 1), Outcome::Done);
    assert_eq!(story.uploads().open.len(), 1);
    story.log().now += 24 * HOUR;
    assert_eq!(story.create_upload(5, 100), Outcome::Done, "another day");
    story.assert_replicas_agree();
}

#[test]
fn only_uploaded_media_is_referenced_and_references_are_bounded() {
    let mut story = UploadFixture::new();
    assert_eq!(story.add_reference(1, 1), refused(Refusal::NoSuchRecord));
    story.create_upload(1, 40);
    assert_eq!(story.add_reference(1, 1), refused(Refusal::NoSuchRecord), "nothing has come");
    assert_eq!(story.report_bytes_stored(1, true), Outcome::Done);
    let stranger = MediaStep::Refer {
        media: story.media_id(1),
        owner: UserId(5),
        message: story.message_name(1),
        messages_max: 2,
    };
    assert_eq!(story.apply_media_step(stranger), refused(Refusal::NoSuchRecord));
    for n in [1, 1, 2] {
        assert_eq!(story.add_reference(1, n), Outcome::Done);
    }
    assert_eq!(story.add_reference(1, 3), refused(Refusal::LimitReached));
    story.report_send_outcome(1, 1, 0);
    assert_eq!(story.add_reference(1, 3), Outcome::Done, "the first was not sent");
    story.report_send_outcome(1, 2, 8);
    story.report_send_outcome(1, 3, 9);
    assert_eq!(
        (story.media_row(1).sending, story.media_row(1).messages),
        (vec![], vec![(GROUP, SeqId(8)), (GROUP, SeqId(9))])
    );
    story.assert_replicas_agree();
}

#[test]
fn an_accepted_message_references_its_media_in_any_order_of_outcome_reports() {
    let mut story = UploadFixture::new();
    story.create_upload(1, 40);
    story.report_bytes_stored(1, true);
    story.add_reference(1, 1);
    // The message was refused, resent and accepted. The refusal is reported late.
    story.log().now += 1;
    story.add_reference(1, 1);
    assert_eq!(story.media_row(1).sending, [(story.message_name(1), TimeMs(START_MS + 1))]);
    story.report_send_outcome(1, 1, 0);
    story.report_send_outcome(1, 1, 8);
    story.report_send_outcome(1, 1, 0);
    story.report_send_outcome(1, 1, 8);
    assert_eq!(story.media_row(1).messages, [(GROUP, SeqId(8))]);
    story.release_references(1, &[], u64::MAX);
    assert!(!story.media_row(1).is_leaving);
    story.assert_replicas_agree();
}

#[test]
fn media_stays_on_the_node_that_received_it_first() {
    let mut story = UploadFixture::new();
    for (number, came_to, asked_again) in [(1, 2, 3), (2, 1, 3)] {
        story.create_upload(number, 10);
        assert_eq!(story.create_upload_on_node(NodeId(2), number, 10), Outcome::Done);
        assert_eq!(story.media_row(number).place, NodeId(2), "the first node may be away");
        story.report_bytes_stored_on_node(NodeId(came_to), number, true);
        assert_eq!(story.report_bytes_stored_on_node(NodeId(asked_again), number, true), Outcome::Done);
        story.create_upload_on_node(NodeId(asked_again), number, 10);
        assert_eq!(story.media_row(number).place, NodeId(came_to));
    }
    story.assert_replicas_agree();
}

#[test]
fn unreferenced_media_is_deleted_and_cannot_be_referenced_again() {
    let mut story = UploadFixture::new();
    story.create_upload(1, 40);
    story.report_bytes_stored(1, true);
    story.add_reference(1, 1);
    story.add_reference(1, 2);
    story.report_send_outcome(1, 1, 8);
    story.release_references(1, &[8], u64::MAX);
    assert!(!story.media_row(1).is_leaving, "another message is on its way");
    assert_eq!(story.report_bytes_stored(1, false), Outcome::Done);
    assert_eq!(story.media_row(1).owner, story.ada, "nobody has given it up");
    story.report_send_outcome(1, 2, 9);
    story.release_references(1, &[9], u64::MAX);
    assert!(story.media_row(1).is_leaving);
    for outcome in [story.add_reference(1, 3), story.report_send_outcome(1, 2, 9), story.report_bytes_stored(1, true)] {
        assert_eq!(outcome, refused(Refusal::NoSuchRecord));
    }
    story.report_bytes_stored(1, false);
    assert_eq!(story.media_row(1), MediaRow::default());
    assert_eq!(story.create_upload(1, 40), refused(Refusal::IdempotencyConflict), "no number is used twice");
    story.assert_replicas_agree();
}

#[test]
fn media_that_was_never_referenced_is_deleted_after_a_delay() {
    let mut story = UploadFixture::new();
    story.create_upload(1, 40);
    story.release_references(1, &[], START_MS);
    assert!(!story.media_row(1).is_leaving);
    story.report_bytes_stored(1, true);
    story.add_reference(1, 1);
    story.log().now += 1;
    story.release_references(1, &[], u64::MAX);
    assert!(!story.media_row(1).is_leaving, "a message is on its way");
    story.report_send_outcome(1, 1, 0);
    story.release_references(1, &[], START_MS + 1);
    assert!(!story.media_row(1).is_leaving, "since then nothing does");
    story.release_references(1, &[], START_MS + 2);
    assert!(story.media_row(1).is_leaving);
}

#[test]
fn media_is_known_only_at_its_owners_home_shard() {
    let mut cluster = Cluster::new(4);
    let ada = cluster.account("ada");
    let home = ConversationId::system(ada).bucket();
    let step = MediaStep::Bytes { media: MediaId::new(home, 1), place: NodeId(1), are_there: true };
    for log in &mut cluster.logs {
        let is_home = log.state.owns(ConversationId::system(ada));
        let expected = if is_home { Refusal::NoSuchRecord } else { Refusal::WrongShard };
        assert_eq!(log.one(Command::Media(Box::new(step.clone()))), refused(expected));
    }
}

#[test]
fn releasing_one_avatar_reference_leaves_a_concurrent_one() {
    let mut story = UploadFixture::new();
    story.log().apply(&[Command::Level(Level::SECOND)]);
    story.log().apply(&[Command::Level(Level::THIRD)]);
    story.create_upload(1, 40);
    let (media, owner) = (story.media_id(1), story.ada);
    let refer = |attempt| MediaStep::ReferAvatar { media, of: GROUP, attempt, avatars_max: 2 };
    for step in [refer(1), refer(1), MediaStep::SettleAvatar { media, owner, attempt: 1 }, refer(2)] {
        assert_eq!(story.apply_media_step(step), Outcome::Done);
    }
    assert_eq!(story.apply_media_step(refer(3)), refused(Refusal::LimitReached));
    assert!(story.uploads().open.is_empty());
    for (attempt, is_there) in [(1, true), (2, false)] {
        story.apply_media_step(MediaStep::ReleaseAvatar { media, attempt });
        story.release_references(1, &[], u64::MAX);
        assert_eq!(story.media_row(1).is_there(), is_there);
    }
    assert_eq!(story.apply_media_step(refer(3)), refused(Refusal::NoSuchRecord));
    story.assert_replicas_agree();
}

#[test]
fn a_full_row_moves_its_references_to_pages_which_keep_the_file() {
    let mut uploads = UploadFixture::new();
    let media = uploads.media_id(1);
    uploads.create_upload(1, 10);
    uploads.report_bytes_stored(1, true);
    assert_eq!(uploads.apply_media_step(MediaStep::PageOut { media, page: 0 }), refused(Refusal::NeedsUpgrade));
    uploads.log().upgrade(Level::EIGHTH);
    for n in 1..=5 {
        if uploads.add_reference(1, n) == refused(Refusal::LimitReached) {
            let page = uploads.media_row(1).pages;
            uploads.apply_media_step(MediaStep::PageOut { media, page });
            assert_eq!(uploads.add_reference(1, n), Outcome::Done);
        }
        uploads.report_send_outcome(1, n, n);
    }
    let before = uploads.media_row(1);
    for outdated in [MediaStep::PageOut { media, page: 1 }, MediaStep::PageIn { media, page: 1 }] {
        assert_eq!((uploads.apply_media_step(outdated), uploads.media_row(1)), (Outcome::Done, before.clone()));
    }
    for (released, page, listed) in [(&[5][..], 1, [3, 4]), (&[3, 4], 0, [1, 2])] {
        uploads.release_references(1, released, u64::MAX);
        assert!(uploads.media_row(1).is_there());
        uploads.apply_media_step(MediaStep::PageIn { media, page });
        assert_eq!(uploads.media_row(1).messages, listed.map(|seq| (GROUP, SeqId(seq))));
    }
    uploads.release_references(1, &[1, 2], u64::MAX);
    assert!(uploads.media_row(1).is_leaving);
    uploads.assert_replicas_agree();
}
