//! Recalls and hidden records beyond what a row holds, and the other limits that end at format level 8.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConversationId, LogIndex, Ordinal, SeqId, ShardId, TimeMs, UserId};
use skein_state::state::engine::row::Row;
use skein_state::state::engine::source::{Scanned, StateSource};
use skein_state::state::{
    Brought, Key, PagedSeqs, PersonalRow, SeqPage, ShardState, StateView, UNREAD_SIGNALS_FOR_FRIENDS_MAX,
    UNREAD_SIGNALS_MAX, Upkeep,
};
use skein_state::{Command, GroupEdited, Import, Level, Outcome, People, Personal, PersonalChange, Recall, Refusal};

use super::log::{Cluster, Log, START_MS, edit, id_at, refused, send};
use super::{changes, imports};

const DAY_MS: u64 = 24 * 3600 * 1000;
const OWNER: u64 = 10;
const MEMBER: u64 = 11;

/// The newest sealed version of every row.
#[derive(Clone, Default)]
struct Disk(BTreeMap<Bytes, Bytes>);

impl StateSource for Disk {
    fn is_empty(&self) -> bool {
        false
    }
    fn generation(&self) -> u64 {
        1
    }
    fn may_contain(&self, key: &Key) -> bool {
        self.0.contains_key(&key.encode())
    }
    fn load(&self, key: &Key) -> io::Result<Option<Row>> {
        Ok(self.0.get(&key.encode()).map(|value| Row::decode(key, value).unwrap()))
    }
    fn scan(&self, _prefix: &[u8], _after: Option<&[u8]>, _rows_max: usize) -> io::Result<Scanned> {
        Err(io::Error::other("a read of recalls must not scan"))
    }
}

impl Disk {
    /// Seals the log and stores the changed rows. The log must keep its frozen rows.
    fn seal(&mut self, log: &mut Log) {
        let generation = log.apply(&[Command::Seal]).sealed.unwrap();
        let delta: Vec<_> = log.state.frozen(generation).unwrap().delta().collect();
        assert!(delta.is_sorted_by(|one, next| one.0 < next.0), "rows ascend");
        self.0.extend(delta.into_iter().filter_map(|(key, value)| Some((key, value?))));
        log.state.release_published(generation);
    }

    /// A state that has no row in memory, and a row cache of 1 MiB.
    fn cold_state(&self) -> ShardState {
        let mut state = ShardState::above(ShardId(1), Arc::new(self.clone()));
        state.keep_at_most(1 << 20);
        state
    }

    /// Reads as a shard does. Also returns the number of rows that had to be loaded, and their bytes.
    fn read<T>(&self, state: &mut ShardState, look: impl Fn(&StateView<'_>) -> T) -> (T, (usize, usize)) {
        let mut brought = Brought::default();
        loop {
            let view = StateView::new(state, &mut brought);
            let (found, missing) = (look(&view), view.into_missing());
            if missing.is_empty() {
                let cost = (brought.rows.len(), brought.rows.keys().map(|key| self.0[&key.encode()].len()).sum());
                state.cache_loaded_rows(brought);
                return (found, cost);
            }
            brought.bring(missing, self).unwrap();
        }
    }

    fn assert_rebuilds(&self, log: &Log) {
        assert_eq!(ShardState::from_rows(ShardId(1), &self.0).unwrap().digest(), log.state.digest());
    }
}

/// A group in which a member has sent `messages` messages. Message `n` has the seq_id `n + 1`.
fn group_with_messages(level: Level, messages: u64) -> (Log, ConversationId) {
    let mut log = Log::new();
    log.state.keep_frozen();
    log.upgrade(level);
    let group = log.group(1, &[OWNER, MEMBER]);
    apply_all(&mut log, 1..=messages, |n| send(group, MEMBER, id_at(START_MS, n), "advert"));
    (log, group)
}

/// Applies commands in batches. None may be refused.
fn apply_all(log: &mut Log, numbers: RangeInclusive<u64>, command: impl Fn(u64) -> Command) {
    for batch in numbers.map(command).collect::<Vec<_>>().chunks(1000) {
        let outcomes = log.apply(batch).outcomes;
        assert_eq!(outcomes.iter().find(|outcome| matches!(outcome, Outcome::Refused(_))), None);
    }
}

fn recall_of(group: ConversationId, actor: u64, n: u64) -> Recall {
    Recall {
        conversation: group,
        actor: UserId(actor),
        request: id_at(START_MS, 1 << 20 | n),
        checked_upto: 0,
        seq: SeqId(n + 1),
        ordinal: Ordinal(n),
        sender: UserId(MEMBER),
        by_operator: false,
    }
}

fn recall(group: ConversationId, actor: u64, n: u64) -> Command {
    Command::Recall(recall_of(group, actor, n))
}

fn view<T>(log: &Log, look: impl FnOnce(&StateView<'_>) -> T) -> T {
    look(&StateView::new(&log.state, &mut Brought::default()))
}

/// The removed records among the 100 from `first`, found as a page of history finds them.
fn removed_in_page(state: &StateView<'_>, group: ConversationId, first: u64) -> usize {
    (first..first + 100).filter(|seq| state.has_removed(group, SeqId(*seq))).count()
}

#[test]
fn after_100_000_recalls_a_page_of_history_is_as_cheap_and_memory_is_bounded() {
    const RECALLS: u64 = 100_000;
    let (mut log, group) = group_with_messages(Level::EIGHTH, RECALLS + 1);
    let mut disk = Disk::default();
    let page_cost =
        |disk: &Disk, first| disk.read(&mut disk.cold_state(), |state| removed_in_page(state, group, first));
    let row_bytes = |log: &Log| Row::Conversation(log.state.conversation(group).unwrap().clone()).bytes();
    apply_all(&mut log, 1..=5000, |n| recall(group, MEMBER, n));
    disk.seal(&mut log);
    let (early_cost, early_bytes) = (page_cost(&disk, 1000), row_bytes(&log));
    for first in (5001..RECALLS).step_by(19_000) {
        apply_all(&mut log, first..=first + 18_999, |n| recall(group, MEMBER, n));
        disk.seal(&mut log);
    }

    // A cold page loads the conversation's row and one page of recalls, or two at a boundary. That is a fraction of the
    // row alone with 4,096 recalls below level 8. The newest page of history needs no page of recalls.
    assert_eq!((page_cost(&disk, 1000), row_bytes(&log)), (early_cost, early_bytes));
    for (first, removed, rows) in [(50_000, 100, 2), (SeqPage::SEQS * 20 - 50, 100, 3), (2 * RECALLS - 100, 0, 1)] {
        let (found, (loaded, bytes)) = page_cost(&disk, first);
        assert_eq!((found, loaded), (removed, rows), "from {first}");
        assert!(bytes < Upkeep::RECALLED_MAX * 32 / 6, "{bytes} bytes from {first}");
    }
    let mut state = disk.cold_state();
    disk.read(&mut state, |state| removed_in_page(state, group, 50_000));
    assert_eq!(disk.read(&mut state, |state| removed_in_page(state, group, 50_000)), (100, (0, 0)), "a warm page");

    // Reading every recall leaves only as many pages in memory as the cache has room for.
    let (recalled, _) = disk.read(&mut state, |state| state.count_recalled(group, SeqId(1), SeqId(u64::MAX)));
    let pages = (0..=SeqPage::number_of(SeqId(RECALLS))).map(|page| Key::SeqPage(group, SeqPage::RECALLS, page));
    assert_eq!(recalled, RECALLS);
    assert!(pages.filter(|page| state.is_near(page)).count() <= 3 && early_bytes < 4096);

    let notes = disk.0.keys().filter(|key| matches!(Key::decode(key), Ok(Key::Recalled(..))));
    assert_eq!(notes.count() as u64, RECALLS, "compaction drops every body");
    disk.assert_rebuilds(&log);
    log.stored(recall(group, MEMBER, RECALLS + 1));
}

#[test]
fn a_group_that_is_full_of_recalls_works_again_after_the_upgrade() {
    let most = Upkeep::RECALLED_MAX as u64;
    let (mut log, group) = group_with_messages(Level::SEVENTH, most + 3);
    apply_all(&mut log, 1..=most, |n| recall(group, OWNER, n));
    let pin = |n: u64, request: u64| {
        edit(
            group,
            OWNER,
            GroupEdited::Pinned { seq: SeqId(n + 1), is_pinned: true },
            id_at(START_MS, 1 << 30 | request),
        )
    };
    let (paged, kept) = (most + 1, most + 2);
    log.stored(pin(paged, 1));
    assert_eq!(log.one(recall(group, OWNER, paged)), refused(Refusal::LimitReached));
    log.upgrade(Level::EIGHTH);
    log.stored(recall(group, MEMBER, paged));
    log.stored(recall(group, OWNER, most + 3));
    assert!(log.state.conversation(group).unwrap().settings.as_ref().is_none_or(|settings| settings.pins.is_empty()));
    let removed = |log: &Log| [1, paged, kept].map(|n| view(log, |state| state.has_removed(group, SeqId(n + 1))));
    assert_eq!(removed(&log), [true, true, false]);

    let request = |n: u64| id_at(START_MS, 1 << 31 | n);
    assert_eq!(
        log.one(Command::Recall(Recall { request: request(1), ..recall_of(group, OWNER, paged) })),
        Outcome::Done
    );
    let change = changes::edit(group, MEMBER, paged + 1, request(2));
    for command in [pin(paged, 2), change, changes::react(group, MEMBER, paged + 1, ("ok", true), request(3))] {
        let mut keys = Vec::new();
        skein_state::state::keys(&command, &mut |key| keys.push(key));
        assert!(keys.contains(&Key::seq_page(group, SeqPage::RECALLS, SeqId(paged + 1))), "{command:?}");
        assert_eq!(log.one(command), refused(Refusal::NoSuchRecord));
    }

    let trim = Command::Trim { conversation: group, before: SeqId(kept + 1), ordinal: Ordinal(paged), time: TimeMs(0) };
    assert_eq!(log.one(trim), Outcome::Done);
    assert_eq!(view(&log, |state| state.count_recalled(group, SeqId(1), SeqId(u64::MAX))), 1);
    assert_eq!(removed(&log), [true, true, false]);
    let mut disk = Disk::default();
    disk.seal(&mut log);
    disk.assert_rebuilds(&log);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn a_member_hides_any_number_of_records_from_level_8() {
    let most = PersonalRow::HIDDEN_MAX as u64;
    let (mut log, group) = group_with_messages(Level::SEVENTH, 5000);
    let personal = |what| Command::Personal(Personal { conversation: group, user: UserId(OWNER), what });
    let hide = |seq| personal(PersonalChange::Hide(SeqId(seq)));
    apply_all(&mut log, 1..=most, hide);
    assert_eq!(log.one(hide(5000)), refused(Refusal::LimitReached));
    log.upgrade(Level::EIGHTH);
    for (seq, pushes) in [(5000, 1), (2000, 1), (3000, 1), (3000, 0), (most, 0)] {
        let applied = log.apply(&[hide(seq)]);
        assert_eq!((applied.outcomes, applied.cursors.len()), (vec![Outcome::Done], pushes), "{seq}");
    }
    let paged = |log: &Log, user| view(log, |state| state.paged_hidden(group, UserId(user), SeqId(1), SeqId(u64::MAX)));
    assert_eq!((paged(&log, OWNER), paged(&log, MEMBER)), ([2000, 3000, 5000].map(SeqId).to_vec(), Vec::new()));
    assert!(!view(&log, |state| state.has_removed(group, SeqId(3000))), "others still see it");
    let explained = view(&log, |state| state.member_for_record(group, UserId(OWNER), SeqId(3000))).unwrap();
    assert_eq!(explained.hidden().last(), Some(&SeqId(3000)));
    log.one(personal(PersonalChange::Clear { upto: SeqId(2000), ordinal: Ordinal(1999) }));
    log.one(hide(3000));
    assert_eq!(paged(&log, OWNER), [SeqId(3000), SeqId(5000)]);
    assert_eq!(log.state.member(group, UserId(OWNER)).unwrap().hidden(), []);
    let mut disk = Disk::default();
    disk.seal(&mut log);
    disk.assert_rebuilds(&log);
}

#[test]
fn imported_pages_need_level_8_and_must_lie_within_the_range_of_their_row() {
    let (mut log, group) = (Log::new(), imports::group());
    let Command::Import(mut begin) = imports::begin(group) else { unreachable!() };
    let Import::Begin { row, .. } = &mut *begin else { unreachable!() };
    let paged_recalls = Some(PagedSeqs { first: SeqId(3), last: SeqId(3), since: LogIndex(2) });
    row.upkeep = Some(Arc::new(Upkeep { paged_recalls, ..Upkeep::default() }));
    assert_eq!(log.one(Command::Import(begin.clone())), refused(Refusal::NeedsUpgrade));
    log.upgrade(Level::EIGHTH);
    log.apply(&[imports::ids(), Command::Import(begin), imports::members(group, &[OWNER])]);
    let paged = |user, seq| {
        let (user, seqs) = (UserId(user), vec![SeqId(seq)]);
        imports::step(Import::Paged { conversation: group, import: imports::IMPORT, user, seqs })
    };
    let outcomes = log.apply(&[paged(0, 2), paged(OWNER, 3), paged(0, 3)]).outcomes;
    assert_eq!(outcomes, [refused(Refusal::ImportMisfit), refused(Refusal::ImportMisfit), Outcome::Done]);
    apply_all(&mut log, 1..=3, |seq| imports::put(group, seq));
    assert_eq!(log.one(imports::end(group, 1)), Outcome::Done);
    assert_eq!([2, 3].map(|seq| view(&log, |state| state.has_removed(group, SeqId(seq)))), [false, true]);
}

#[test]
fn the_pages_of_an_aborted_import_do_not_count_for_the_next() {
    let (mut log, group) = (Log::new(), imports::group());
    let Command::Import(mut begin) = imports::begin(group) else { unreachable!() };
    let Import::Begin { row, .. } = &mut *begin else { unreachable!() };
    let paged_recalls = Some(PagedSeqs { first: SeqId(2), last: SeqId(3), since: LogIndex(2) });
    row.upkeep = Some(Arc::new(Upkeep { paged_recalls, ..Upkeep::default() }));
    let (conversation, import) = (group, imports::IMPORT);
    let paged = |seq| imports::step(Import::Paged { conversation, import, user: UserId(0), seqs: vec![SeqId(seq)] });
    log.upgrade(Level::EIGHTH);
    log.apply(&[imports::ids(), Command::Import(begin.clone())]);
    assert_eq!(log.one(paged(2)), Outcome::Done);
    assert_eq!(log.one(imports::step(Import::GiveUp { conversation, import })), Outcome::Done);
    log.apply(&[Command::Import(begin), imports::members(group, &[OWNER]), paged(3)]);
    apply_all(&mut log, 1..=3, |seq| imports::put(group, seq));
    assert_eq!(log.one(imports::end(group, 1)), Outcome::Done);
    assert_eq!([2, 3].map(|seq| view(&log, |state| state.has_removed(group, SeqId(seq)))), [false, true]);
}

#[test]
fn a_page_counts_only_for_the_set_that_wrote_it() {
    let set = PagedSeqs { first: SeqId(1), last: SeqId(9), since: LogIndex(2) };
    let mut page = SeqPage::new(set.since);
    page.insert(SeqId(5));
    assert!(page.holds(set, SeqId(5)) && !page.holds(PagedSeqs { since: LogIndex(3), ..set }, SeqId(5)));
    assert_eq!(Row::SeqPage(page).encode()[..], [1, 2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 5, 0]);
}

#[test]
fn a_full_history_of_lifetimes_limits_only_the_rate_from_level_8() {
    let (mut log, group) = group_with_messages(Level::SEVENTH, 1);
    let set = |log: &mut Log, ms| {
        let (now, n) = (log.now, 1 << 30 | (2 * log.entries.len() as u64));
        let commands =
            [edit(group, OWNER, GroupEdited::Lifetime(ms), id_at(now, n)), send(group, OWNER, id_at(now, n + 1), "a")];
        matches!(log.apply(&commands).outcomes[0], Outcome::Sent(_))
    };
    let accepted = |log: &mut Log, first: u64| (first..first + 200).filter(|ms| set(log, *ms)).count() as u64;
    assert_eq!(accepted(&mut log, 5000), Upkeep::LIFETIMES_MAX as u64 - 1);
    log.upgrade(Level::EIGHTH);
    for first in [6000, 7000] {
        assert_eq!(accepted(&mut log, first), Upkeep::LIFETIMES_PER_DAY);
        assert!(set(&mut log, 0), "expiry can always be turned off");
        log.now += DAY_MS;
    }
    let mut disk = Disk::default();
    disk.seal(&mut log);
    disk.assert_rebuilds(&log);
}

#[test]
fn a_user_who_never_reads_their_signals_stays_reachable_from_level_8() {
    let mut cluster = Cluster::new(1);
    let (ada, stranger) = (cluster.account("ada"), cluster.account("bob"));
    let log = cluster.home(ada);
    let accepted = |log: &mut Log, from, count: u64| {
        let signal = |n| {
            let request = id_at(log.now, (log.entries.len() as u64) << 20 | n);
            Command::People(Box::new(People::Signal {
                to: ada,
                from,
                request,
                name: "call".into(),
                content: Bytes::new(),
            }))
        };
        let signals: Vec<Command> = (0..count).map(signal).collect();
        log.apply(&signals).outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Sent(_))).count() as u64
    };
    assert_eq!(accepted(log, ada, UNREAD_SIGNALS_FOR_FRIENDS_MAX + 1), UNREAD_SIGNALS_FOR_FRIENDS_MAX);
    log.upgrade(Level::EIGHTH);
    for _ in 0..2 {
        assert_eq!(accepted(log, stranger, 1500), UNREAD_SIGNALS_MAX / 10);
        assert_eq!(accepted(log, ada, 1500), 1000, "strangers leave room for friends");
        log.now += DAY_MS;
    }
}
