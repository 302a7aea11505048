//! The queue of reports, and moderators' removals.

use logstore::id::{ConversationId, Ordinal, SeqId, TimeMs, UserId};
use skein_model::{ContentField, ReportKind, ReportReason, ReportStatus};
use skein_state::state::engine::row::Row;
use skein_state::state::{
    Brought, Key, Report, ReportKey, ReportLog, ReportQueue, ReportQueueBuilder, ReportRow, ReportSubject,
    ReportedContent, StateView,
};
use skein_state::{Command, Import, Level, ModerationStep, Outcome, People, React, Recall, Redaction, Refusal};

use super::log::{Cluster, Log, START_MS, change, id_at, refused, send};

const ANN: UserId = UserId(10);
const BEN: UserId = UserId(11);
const HOUR_MS: u64 = 3_600_000;

fn upgraded_log() -> Log {
    let mut log = Log::new();
    log.upgrade(Level::EIGHTH);
    log
}

/// Ann's report of one of Ben's messages.
fn report_of(seq: u64) -> Report {
    let (field, written) = (ContentField::Message, TimeMs(START_MS));
    Report {
        reporter: ANN,
        subject: ReportSubject {
            kind: ReportKind::Message,
            user: BEN,
            conversation: ConversationId::group(1),
            seq: SeqId(seq),
        },
        reason: ReportReason::Spam,
        text: "ann's words".into(),
        filed: TimeMs(START_MS),
        status: ReportStatus::Open,
        resolved: TimeMs(0),
        note: String::new(),
        content: vec![ReportedContent {
            field,
            authors: vec![BEN],
            written,
            media: vec![],
            body: "ben's words".into(),
        }],
    }
}

fn moderation(step: ModerationStep) -> Command {
    Command::Moderation(Box::new(step))
}

/// Files the report of message `seq`, and returns whether it was new.
fn file(log: &mut Log, seq: u64, follows: u64, hourly_max: u32) -> Result<bool, Refusal> {
    let request = id_at(log.now, log.entries.len() as u64);
    match log.one(moderation(ModerationStep::File { request, follows, hourly_max, report: report_of(seq) })) {
        Outcome::Refused(refusal) => Err(refusal),
        outcome => Ok(outcome != Outcome::Done),
    }
}

fn resolve(number: u64, status: ReportStatus) -> Command {
    moderation(ModerationStep::Resolve { number, status, drops_content: false, note: "a note".into() })
}

fn row(log: &Log, key: ReportKey) -> ReportRow {
    StateView::new(&log.state, &mut Brought::default()).report_row(key).unwrap().clone()
}

fn report(log: &Log, number: u64) -> Report {
    row(log, ReportKey::Report(number)).as_report().unwrap().clone()
}

fn queue(log: &Log) -> ReportQueue {
    row(log, ReportKey::Queue).as_queue().unwrap().clone()
}

#[test]
fn a_report_needs_level_8_counts_once_and_is_limited_by_the_hour() {
    let mut log = Log::new();
    log.upgrade(Level::SEVENTH);
    assert_eq!(file(&mut log, 1, 0, 2), Err(Refusal::NeedsUpgrade));
    log.upgrade(Level::EIGHTH);
    assert_eq!([1, 1, 2, 2].map(|seq| file(&mut log, seq, 0, 2)), [true, false, true, false].map(Ok));
    log.now += 1000;
    assert_eq!(file(&mut log, 3, 0, 2), Err(Refusal::TooSoon { wait_ms: HOUR_MS as u32 - 1000 }));
    log.now += HOUR_MS;
    // A report may follow the latest one of the same thing, and a repetition of that command changes nothing.
    assert_eq!([1, 1].map(|follows| file(&mut log, 1, follows, 2)), [Ok(true), Ok(false)]);
    assert_eq!((queue(&log).last, log.state.conversation_count()), (3, 0));
}

#[test]
fn a_reports_note_has_its_number_and_no_words() {
    let mut log = upgraded_log();
    let step = ModerationStep::File { request: id_at(START_MS, 1), follows: 0, hourly_max: 1, report: report_of(5) };
    let records = log.apply(&[moderation(step)]).records;
    assert_eq!(records.iter().map(|record| record.head.conversation).collect::<Vec<_>>(), [ReportLog::conversation()]);
    let wordless = Report { text: String::new(), content: Vec::new(), ..report_of(5) };
    assert_eq!(ReportLog::decode_note(records[0].made_body.as_ref().unwrap()), Some((1, wordless)));
}

#[test]
fn a_flood_drops_no_report_and_an_import_builds_the_same_rows() {
    let (mut log, count) = (upgraded_log(), ReportQueue::PAGE_LEN + 2);
    (1..=count).for_each(|seq| assert_eq!(file(&mut log, seq, 0, u32::MAX), Ok(true)));
    log.seal_after(1);
    let (actioned, dismissed) = (ReportStatus::Actioned, ReportStatus::Dismissed);
    for (number, status) in [(2, actioned), (2, actioned), (3, actioned), (3, ReportStatus::Open), (count, dismissed)] {
        assert_eq!(log.one(resolve(number, status)), Outcome::Done);
    }
    assert_eq!(
        [0, count + 1].map(|number| log.one(resolve(number, actioned))),
        [(); 2].map(|()| refused(Refusal::NoSuchRecord))
    );
    assert_eq!(queue(&log), ReportQueue { last: count, open: count - 2, newest: vec![ReportStatus::Open, dismissed] });
    assert_eq!((report(&log, 1), report(&log, 2).resolved), (report_of(1), TimeMs(START_MS + 1)));

    let (mut builder, mut live) = (ReportQueueBuilder::default(), upgraded_log());
    let mut rows = Vec::new();
    for number in 1..=count {
        rows.push(builder.add(report(&log, number)));
        let import = Command::Import(Box::new(Import::Report(Box::new(report(&log, number)))));
        assert_eq!(live.apply(&[import.clone(), import]).outcomes, [Outcome::Done, Outcome::Done]);
    }
    rows.extend(builder.finish());
    assert!(rows.is_sorted_by_key(|(key, _)| Key::Reports(*key).encode()));
    for (key, built) in rows {
        assert_eq!((&row(&log, key), &row(&live, key)), (&built, &built), "{key:?}");
        let (key, built) = (Key::Reports(key), Row::Reports(built));
        assert_eq!((Key::decode(&key.encode()), Row::decode(&key, &built.encode())), (Ok(key), Ok(built)));
    }
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn an_erasure_takes_only_that_users_words_from_a_report() {
    let mut log = upgraded_log();
    for (number, user) in [(1, ANN), (2, BEN)] {
        file(&mut log, number, 0, 9).unwrap();
        log.one(resolve(number, ReportStatus::Actioned));
        let key = Key::Reports(ReportKey::Report(number));
        log.one(Command::Redact(Box::new(Redaction::Row { user, key, texts: Vec::new() })));
    }
    assert_eq!([1, 2].map(|number| report(&log, number).authors()), [[BEN], [ANN]]);
    log.one(Command::Erase { user: BEN });
    file(&mut log, 3, 0, 9).unwrap();
    assert_eq!(report(&log, 3).authors(), [ANN], "the copy was read before the erasure, and arrived after it");
}

#[test]
fn a_moderator_removes_the_reactions_of_one_user_or_of_all_even_if_they_have_left() {
    let mut log = upgraded_log();
    let conversation = log.group(1, &[10, 11, 12]);
    let seq = log.stored(send(conversation, 10, id_at(START_MS, 1), "hello")).seq;
    for (n, (actor, text)) in (2..).zip([(10, "bad"), (11, "bad"), (12, "bad"), (11, "fine")]) {
        let (actor, request, text) = (UserId(actor), id_at(START_MS, n), text.into());
        let react = React { conversation, actor, request, checked_upto: 0, seq, text, is_added: true };
        log.stored(Command::React(Box::new(react)));
    }
    log.one(change(conversation, 11, &[], &[11], id_at(START_MS, 9)));
    let counts = [11, 11, 0].map(|user| {
        let step = ModerationStep::RemoveReaction { conversation, seq, user: UserId(user), text: "bad".into() };
        assert_eq!(log.one(moderation(step)), Outcome::Done);
        let mut brought = Brought::default();
        let view = StateView::new(&log.state, &mut brought);
        let changed = view.changes(conversation, 0).unwrap().get(seq).unwrap();
        assert!(changed.is_untold);
        changed.reactions.iter().map(|reaction| reaction.count).collect::<Vec<_>>()
    });
    assert_eq!(counts, [[2, 1], [2, 1], [0, 1]]);
}

#[test]
fn a_moderator_hides_existing_records_and_no_message_is_counted_as_recalled() {
    let mut log = upgraded_log();
    let conversation = log.group(1, &[10, 11, 12]);
    let left = log.one(change(conversation, 11, &[], &[11], id_at(START_MS, 9)));
    let Outcome::Group { seq, .. } = left else { panic!("not stored: {left:?}") };
    let hide = |seqs: &[SeqId]| moderation(ModerationStep::HideRecords { conversation, seqs: seqs.to_vec() });
    for missing in [SeqId(0), seq.next()] {
        assert_eq!(log.one(hide(&[SeqId(1), missing])), refused(Refusal::NoSuchRecord));
    }
    assert_eq!(log.apply(&[hide(&[seq]), hide(&[seq])]).outcomes, [Outcome::Done, Outcome::Done]);
    assert_eq!(log.replayed().digest(), log.state.digest());
    let mut brought = Brought::default();
    let view = StateView::new(&log.state, &mut brought);
    assert_eq!([SeqId(1), seq].map(|seq| view.has_removed(conversation, seq)), [false, true]);
    assert!(view.conversation(conversation).unwrap().upkeep.as_ref().unwrap().recalled.is_empty());
}

#[test]
fn only_an_operator_recalls_a_signal_and_only_from_level_8() {
    let mut cluster = Cluster::new(1);
    let [ann, ben] = ["ann", "ben"].map(|name| cluster.account(name));
    let log = &mut cluster.logs[0];
    log.upgrade(Level::SEVENTH);
    let signal =
        People::Signal { to: ann, from: ben, request: id_at(START_MS, 5), name: "hi".into(), content: "".into() };
    let seq = log.stored(Command::People(Box::new(signal))).seq;
    let recall = |actor, by_operator| {
        let (conversation, request, ordinal) = (ConversationId::system(ann), id_at(START_MS, 6), Ordinal(1));
        Command::Recall(Recall {
            conversation,
            actor,
            request,
            checked_upto: 0,
            seq,
            ordinal,
            sender: ben,
            by_operator,
        })
    };
    assert_eq!(log.one(recall(ben, true)), refused(Refusal::NotAllowed));
    log.upgrade(Level::EIGHTH);
    assert_eq!(log.one(recall(ann, false)), refused(Refusal::NotAllowed));
    assert_eq!(log.stored(recall(ben, true)).seq, seq.next());
}
