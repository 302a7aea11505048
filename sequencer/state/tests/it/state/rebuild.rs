//! Checks that a shard's state is the same whether it is rebuilt from the rows in segment files or built by applying
//! the whole log.

use std::collections::BTreeMap;

use bytes::Bytes;
use logstore::RecordHead;
use logstore::id::{ConversationId, LogIndex, Ordinal, SegmentOrdinal, SeqId, ShardId, TimeMs, UserId};
use logstore::segment::Level;
use proptest::prelude::*;
use skein_state::state::{FrozenGeneration, Key, OutboxRow, Rebuild, ShardState, WindowPart};
use skein_state::{Applied, Command, CursorMove, Effect, Error, Follow, Recall, Token, TokenChange};

use super::changes::{edit, react};
use super::log::{Log, START_MS, change, claim, create, id_at, send};
use super::sealed_ids::assert_condensing_changes_nothing;

type RowDelta = Vec<(Bytes, Option<Bytes>)>;

/// A test log that keeps its records and the rows changed at each seal, as segment files would.
struct SealedLog {
    log: Log,
    applied: Vec<Applied>,
    /// For each `Seal` command: its log index, the state's digest, and the rows changed since the previous seal.
    seals: Vec<(LogIndex, u128, RowDelta)>,
}

impl SealedLog {
    fn new() -> SealedLog {
        let mut log = Log::new();
        log.state.keep_frozen();
        SealedLog { log, applied: Vec::new(), seals: Vec::new() }
    }

    fn apply(&mut self, commands: &[Command]) {
        let applied = self.log.apply(commands);
        if let Some(generation) = applied.sealed {
            let frozen = self.log.state.frozen(generation).unwrap();
            assert_eq!(
                (frozen.generation(), frozen.sealed_at(), frozen.time()),
                (generation, applied.index, applied.time)
            );
            self.seals.push((applied.index, self.log.state.digest(), delta(&frozen)));
        }
        self.applied.push(applied);
    }

    fn seal(&mut self) {
        self.apply(&[Command::Seal]);
    }

    fn record_headers(&self) -> impl Iterator<Item = &RecordHead> {
        self.applied.iter().flat_map(|applied| &applied.records).map(|record| &record.head)
    }

    /// Rebuilds the state as of the `Seal` command at index `seal`, from the row changes saved by that command and all
    /// earlier ones.
    fn rebuild_at_seal(&self, seal: usize) -> ShardState {
        let mut rebuild = Rebuild::new(ShardId(1));
        for (_, _, delta) in self.seals[..=seal].iter().rev() {
            for (key, value) in delta {
                rebuild.add(key, value.as_deref()).unwrap();
            }
        }
        let mut state = rebuild.finish().unwrap();
        let sealed_at = self.seals[seal].0;
        for WindowPart { after, upto, .. } in state.window_parts() {
            assert!(upto <= sealed_at);
            state
                .restore_window(self.record_headers().filter(|head| after < head.index && head.index <= upto))
                .unwrap();
        }
        state
    }

    /// Rebuilds the state as of the `Seal` command at index `seal`. Checks that it equals the original state, both at
    /// that point and after applying each later entry.
    fn assert_rebuild_matches(&self, seal: usize) {
        let mut state = self.rebuild_at_seal(seal);
        let (sealed_at, digest, _) = &self.seals[seal];
        assert_eq!((state.applied(), state.digest()), (*sealed_at, *digest), "at Seal {seal}");
        assert_eq!(state_from_deltas(&self.seals[..=seal]).digest(), *digest, "rows folded by hand");
        state.keep_frozen();
        for place in sealed_at.0 as usize..self.log.entries.len() {
            let applied = state.apply(LogIndex(place as u64 + 1), &self.log.entries[place]);
            // The log's first entry is `Init`, which `Log` applied before recording began.
            assert_eq!(applied, self.applied[place - 1], "entry {} after Seal {seal}", place + 1);
            if let Some(generation) = applied.sealed {
                let (_, _, expected) = &self.seals[generation as usize - 1];
                assert_eq!(delta(&state.frozen(generation).unwrap()), *expected);
            }
        }
        assert_eq!(state.digest(), self.log.state.digest());
        for user in 10..15 {
            let conversations = |state: &ShardState| -> Vec<ConversationId> {
                let mut ids: Vec<_> = state.conversations_of(UserId(user)).map(|(id, _)| id).collect();
                ids.sort_unstable();
                ids
            };
            assert_eq!(conversations(&state), conversations(&self.log.state));
        }
    }
}

fn delta(frozen: &FrozenGeneration) -> RowDelta {
    let rows: RowDelta = frozen.delta().collect();
    assert!(rows.windows(2).all(|pair| pair[0].0 < pair[1].0), "keys rise strictly");
    rows
}

fn state_from_deltas(seals: &[(LogIndex, u128, RowDelta)]) -> ShardState {
    let mut rows = BTreeMap::new();
    for (key, value) in seals.iter().flat_map(|(_, _, delta)| delta) {
        match value {
            Some(value) => drop(rows.insert(key.clone(), value.clone())),
            None => assert!(rows.remove(key).is_some(), "only what is there is removed"),
        }
    }
    ShardState::from_rows(ShardId(1), rows).unwrap()
}

#[derive(Clone, Debug)]
enum LogAction {
    Send(u64, u64, u64),
    Change(u64, u64, Vec<u64>, Vec<u64>),
    Create(u64, u64),
    Read(u64, u64, u64),
    Edit(u64, u64, u64),
    React(u64, u64, u64, bool),
    Recall(u64, u64, u64),
    Claim(u64),
    Session(u64, u64),
    OpenDirect(u64, u64),
    /// Delivers this many pending effects (messages between shards).
    Pump(usize),
    /// Acknowledges the first pending cross-shard message (effect) in the outbox and up to this many more, as far as
    /// they have been applied.
    Acknowledge(u64),
    Pause(u64),
    Seal,
    /// Compacts segments. The fields are the number of the first journal flush (seal) to merge, how many later flushes
    /// to merge with it, and the compaction level.
    Merge(u64, u64, u8),
}

fn any_log_action() -> impl Strategy<Value = LogAction> {
    let users = || prop::collection::vec(10..15u64, 0..3);
    prop_oneof![
        6 => (0..3u64, 10..13u64, 0..3u64).prop_map(|(group, sender, n)| LogAction::Send(group, sender, n)),
        2 => (0..3u64, 10..15u64, users(), users()).prop_map(|(g, actor, add, remove)| LogAction::Change(g, actor, add, remove)),
        1 => (0..6u64, 10..15u64).prop_map(|(group, creator)| LogAction::Create(group, creator)),
        2 => (0..3u64, 10..15u64, 0..9u64).prop_map(|(group, user, seq)| LogAction::Read(group, user, seq)),
        2 => (0..3u64, 10..13u64, 2..9u64).prop_map(|(group, actor, seq)| LogAction::Edit(group, actor, seq)),
        3 => (0..3u64, 10..13u64, 2..9u64, any::<bool>()).prop_map(|(group, actor, seq, add)| LogAction::React(group, actor, seq, add)),
        1 => (0..3u64, 10..13u64, 2..9u64).prop_map(|(group, actor, seq)| LogAction::Recall(group, actor, seq)),
        2 => (0..40u64).prop_map(LogAction::Claim),
        1 => (0..40u64, 0..4u64).prop_map(|(user, session)| LogAction::Session(user, session)),
        1 => (0..40u64, 0..40u64).prop_map(|(user, peer)| LogAction::OpenDirect(user, peer)),
        3 => (1..5usize).prop_map(LogAction::Pump),
        2 => (0..5u64).prop_map(LogAction::Acknowledge),
        1 => (0..150_000u64).prop_map(LogAction::Pause),
        2 => Just(LogAction::Seal),
        1 => (1..6u64, 0..3u64, 0..3u8).prop_map(|(first, more, level)| LogAction::Merge(first, more, level)),
    ]
}

/// Returns the id of the user who claimed test name number `n`, if that name was claimed.
fn user_of_claimed_name(state: &ShardState, n: u64) -> UserId {
    state.name(&format!("name {n}")).map_or(UserId(n), |row| row.user)
}

fn command_for_action(log: &Log, step: &LogAction) -> Command {
    let (state, now) = (&log.state, log.now);
    let group = |number: u64| ConversationId::group(number);
    let own = ShardId(1);
    match step {
        // Use few distinct ids and times, so that some sends are retries, both inside and outside the dedup window.
        LogAction::Send(number, sender, n) => send(group(*number), *sender, id_at(now / 100_000 * 100_000, *n), "x"),
        LogAction::Change(number, actor, add, remove) => {
            log.with_heir(change(group(*number), *actor, add, remove, id_at(now, log.entries.len() as u64)))
        }
        LogAction::Create(number, creator) => create(*number, *creator, &[11, 12], *number),
        LogAction::Read(number, user, seq) => Command::MoveCursors(vec![CursorMove {
            conversation: group(*number),
            user: UserId(*user),
            delivered: SeqId(*seq),
            read: SeqId(*seq),
            read_ordinal: Ordinal(*seq),
        }]),
        LogAction::Edit(number, actor, seq) => {
            edit(group(*number), *actor, *seq, id_at(now, 1 << 20 | log.entries.len() as u64))
        }
        LogAction::React(number, actor, seq, add) => {
            let text = if seq % 2 == 0 { "even" } else { "odd" };
            react(group(*number), *actor, *seq, (text, *add), id_at(now, 1 << 21 | log.entries.len() as u64))
        }
        LogAction::Recall(number, actor, seq) => Command::Recall(Recall {
            conversation: group(*number),
            actor: UserId(*actor),
            request: id_at(now, 1 << 22 | log.entries.len() as u64),
            checked_upto: 0,
            seq: SeqId(*seq),
            ordinal: Ordinal(seq - 1),
            sender: UserId(*actor),
            by_operator: false,
        }),
        LogAction::Claim(n) => claim(&format!("name {n}"), *n),
        LogAction::Session(n, session) => Command::OpenSession {
            user: user_of_claimed_name(state, *n),
            session: *session,
            refresh_hash: [*session as u8; 32],
            expires: TimeMs(now + 100_000),
            password: None,
        },
        LogAction::OpenDirect(n, peer) => {
            Command::OpenDirect { initiator: user_of_claimed_name(state, *n), peer: user_of_claimed_name(state, *peer) }
        }
        LogAction::Pump(count) => {
            let next = state.inbox(own).map_or(1, |row| row.last + 1);
            match state.outbox(own, usize::MAX) {
                Some((incarnation, first, effects)) => {
                    let waiting = effects.into_iter().skip((next - first) as usize).take(*count);
                    Command::Effects { from: own, incarnation, first: next, effects: waiting.collect() }
                }
                None => Command::Probe,
            }
        }
        LogAction::Acknowledge(count) => {
            let applied = state.inbox(own).map_or(0, |row| row.last);
            let first = state.outbox(own, 1).map_or(0, |(_, first, _)| first);
            Command::AckEffects { to: own, incarnation: 1, upto: applied.min(first + count) }
        }
        LogAction::Pause(_) => Command::Probe,
        LogAction::Seal => Command::Seal,
        LogAction::Merge(first, more, level) => Command::Merge {
            first: SegmentOrdinal(*first),
            last: SegmentOrdinal(first + more),
            level: Level(*level),
            drops: SegmentOrdinal(0),
        },
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn a_rebuilt_state_behaves_like_the_original(
        steps in prop::collection::vec(prop::collection::vec(any_log_action(), 1..4), 1..60), at in any::<prop::sample::Index>(),
    ) {
        let mut sealed = SealedLog::new();
        sealed.apply(&[0, 1, 2].map(|group| create(group, 10, &[11, 12], group)));
        for entry in &steps {
            sealed.log.now += entry.iter().map(|step| if let LogAction::Pause(ms) = step { *ms } else { 0 }).sum::<u64>();
            let commands: Vec<_> = entry.iter().map(|step| command_for_action(&sealed.log, step)).collect();
            sealed.apply(&commands);
        }
        if sealed.seals.is_empty() {
            sealed.seal();
        }
        for (generation, (_, _, expected)) in (1..).zip(&sealed.seals) {
            prop_assert_eq!(&delta(&sealed.log.state.frozen(generation).unwrap()), expected, "what came later changes nothing");
        }
        sealed.assert_rebuild_matches(at.index(sealed.seals.len()));
        sealed.assert_rebuild_matches(sealed.seals.len() - 1);
        assert_condensing_changes_nothing(&sealed.log);
    }

    #[test]
    fn arbitrary_rows_give_a_state_or_an_error(
        key in any::<prop::sample::Index>(), place in any::<prop::sample::Index>(), bit in 0..8u8,
        cut in any::<bool>(), in_key in any::<bool>(),
    ) {
        let sealed = populated_log();
        let mut rows: Vec<(Vec<u8>, Vec<u8>)> =
            sealed.seals[0].2.iter().map(|(key, value)| (key.to_vec(), value.as_ref().unwrap().to_vec())).collect();
        let row = key.index(rows.len());
        let bytes = if in_key { &mut rows[row].0 } else { &mut rows[row].1 };
        let place = place.index(bytes.len());
        if cut {
            bytes.truncate(place);
        } else {
            bytes[place] ^= 1u8 << bit;
        }
        if let Ok(mut state) = ShardState::from_rows(ShardId(1), rows) {
            let mut later = Vec::new();
            for n in 0..3 {
                later.push(send(ConversationId::group(1), 10, id_at(sealed.log.now, 100 + n), "x"));
                later.push(claim(&format!("later {n}"), n));
            }
            state.apply(state.applied().next(), &skein_state::Batch { time: TimeMs(sealed.log.now), commands: later }.encode());
            state.digest();
        }
    }
}

/// A log with some rows in every table, sealed once.
fn populated_log() -> SealedLog {
    let mut sealed = SealedLog::new();
    let group = ConversationId::group(1);
    sealed.apply(&[create(1, 10, &[11, 12], 1), send(group, 10, id_at(START_MS, 1), "x")]);
    for n in 0..3 {
        sealed.apply(&[claim(&format!("name {n}"), n)]);
    }
    let steps = [
        LogAction::Pump(2),
        LogAction::Acknowledge(0),
        LogAction::Pump(9),
        LogAction::Session(0, 1),
        LogAction::OpenDirect(0, 1),
        LogAction::Pump(9),
        LogAction::Change(1, 10, vec![13], vec![12]),
    ];
    for step in steps {
        let next = command_for_action(&sealed.log, &step);
        sealed.apply(&[next]);
    }
    sealed.seal();
    sealed
}

#[test]
fn the_first_seal_writes_every_table_and_later_seals_only_changed_rows() {
    let mut sealed = populated_log();
    let keys = |delta: &RowDelta| -> Vec<Key> { delta.iter().map(|(key, _)| Key::decode(key).unwrap()).collect() };
    let tables: std::collections::BTreeSet<u8> = sealed.seals[0].2.iter().map(|(key, _)| key[0]).collect();
    assert_eq!(tables.into_iter().collect::<Vec<_>>(), (1..=9).chain(13..=14).collect::<Vec<u8>>());
    let group = ConversationId::group(1);
    sealed.apply(&[send(group, 10, id_at(START_MS, 2), "y")]);
    sealed.seal();
    sealed.seal();
    assert_eq!(keys(&sealed.seals[1].2), [Key::Conversation(group), Key::Shard, Key::Figures]);
    assert_eq!(keys(&sealed.seals[2].2), [Key::Shard, Key::Figures]);
    (0..3).for_each(|seal| sealed.assert_rebuild_matches(seal));
}

#[test]
fn cluster_metadata_is_in_every_later_delta() {
    let mut sealed = SealedLog::new();
    let tell = |value: Option<&str>| Command::Tell { name: "node/1".into(), value: value.map(str::to_owned) };
    sealed.apply(&[tell(Some("here"))]);
    sealed.seal();
    sealed.apply(&[tell(None)]);
    sealed.seal();
    for (seal, (.., delta)) in sealed.seals.iter().enumerate() {
        assert_eq!(Key::decode(&delta.last().unwrap().0).unwrap(), Key::Facts, "seal {seal}");
    }
    (0..2).for_each(|seal| sealed.assert_rebuild_matches(seal));
}

#[test]
fn push_tokens_and_followers_are_restored() {
    let mut sealed = populated_log();
    let token = Token { provider: "apns".into(), token: "t".into() };
    let user = sealed.log.state.name("name 0").unwrap().user;
    let register = TokenChange::Register { user, session: 0, device: "phone".into(), token, minter: 0 };
    let follow = Follow::From { name: "push".into(), after: Some(LogIndex(1)) };
    sealed.apply(&[Command::Token(Box::new(register)), Command::Follow(follow)]);
    sealed.seal();
    let keys: Vec<Key> = sealed.seals[1].2.iter().map(|(key, _)| Key::decode(key).unwrap()).collect();
    assert!(keys.contains(&Key::PushTokens(ConversationId::system(user))) && keys.contains(&Key::Followers));
    (0..2).for_each(|seal| sealed.assert_rebuild_matches(seal));
}

#[test]
fn an_outbox_is_sealed_in_pages_and_empty_pages_are_deleted() {
    let mut sealed = SealedLog::new();
    for n in 0..3 * OutboxRow::PAGE_LEN {
        sealed.apply(&[claim(&format!("name {n}"), n)]);
    }
    sealed.seal();
    let own = ShardId(1);
    let pages = |delta: &RowDelta| -> Vec<(u64, bool)> {
        let page = |(key, value): &(Bytes, Option<Bytes>)| match Key::decode(key).unwrap() {
            Key::OutboxPage(to, page) if to == own => Some((page, value.is_some())),
            _ => None,
        };
        delta.iter().filter_map(page).collect()
    };
    assert_eq!(pages(&sealed.seals[0].2), [(0, true), (1, true), (2, true), (3, true)], "numbers begin at 1");
    sealed.apply(&[Command::AckEffects { to: own, incarnation: 1, upto: 2 * OutboxRow::PAGE_LEN }]);
    sealed.seal();
    assert_eq!(pages(&sealed.seals[1].2), [(0, false), (1, false), (2, true), (3, true)]);
    sealed.apply(&[Command::AckEffects { to: own, incarnation: 1, upto: u64::MAX }]);
    sealed.seal();
    assert_eq!(pages(&sealed.seals[2].2), [(2, false), (3, false)]);
    sealed.apply(&[claim("later", 1)]);
    sealed.seal();
    assert_eq!(pages(&sealed.seals[3].2), [(3, true)]);
    (0..4).for_each(|seal| sealed.assert_rebuild_matches(seal));
}

#[test]
fn rows_frozen_for_a_segment_write_stay_intact_until_released() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let fill = |log: &mut Log, generations: u64| {
        for n in 0..generations {
            log.stored(send(group, 10, id_at(START_MS, log.entries.len() as u64), &n.to_string()));
            log.seal_after(0);
        }
        (0..3000).for_each(|_| drop(log.one(Command::Probe)));
    };
    fill(&mut log, 3);
    assert!(log.state.frozen(2).is_none() && log.state.frozen(3).is_some(), "nobody asked for more");
    assert!(log.state.frozen(0).is_none() && log.state.frozen(4).is_none() && log.state.frozen(u64::MAX).is_none());
    log.state.keep_frozen();
    fill(&mut log, 4);
    let kept: Vec<u64> = (1..9).filter(|g| log.state.frozen(*g).is_some()).collect();
    assert_eq!(kept, [4, 5, 6, 7]);
    let before: RowDelta = log.state.frozen(5).unwrap().delta().collect();
    log.state.release_published(4);
    fill(&mut log, 1);
    let kept: Vec<u64> = (1..9).filter(|g| log.state.frozen(*g).is_some()).collect();
    assert_eq!(kept, [5, 6, 7, 8]);
    assert_eq!(delta(&log.state.frozen(5).unwrap()), before);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn inconsistent_rows_are_rejected() {
    let sealed = populated_log();
    let rows = &sealed.seals[0].2;
    let without = |gone: &dyn Fn(&Key) -> bool| {
        let left = rows.iter().filter(|(key, _)| !gone(&Key::decode(key).unwrap()));
        ShardState::from_rows(ShardId(1), left.map(|(key, value)| (key, value.as_ref().unwrap())))
    };
    assert!(without(&|_| false).is_ok());
    for gone in [
        without(&|key| *key == Key::Shard),
        without(&|key| matches!(key, Key::Outbox(_))),
        without(&|key| matches!(key, Key::OutboxPage(..))),
    ] {
        assert!(matches!(gone, Err(Error::Rows { shard: ShardId(1), .. })), "{:?}", gone.err());
    }
    let of_another = ShardState::from_rows(ShardId(2), rows.iter().map(|(key, value)| (key, value.as_ref().unwrap())));
    assert!(matches!(of_another, Err(Error::Rows { shard: ShardId(2), .. })));
    let newer = ShardState::from_rows(ShardId(1), [(&[9u8][..], &[3u8][..])]);
    assert_eq!(
        newer.err().unwrap().to_string(),
        "shard 1, state row Shard in a segment: byte 0: expected a known row version"
    );
    let table = ShardState::from_rows(ShardId(1), [(&[99u8, 1][..], &[1u8][..])]);
    assert_eq!(
        table.err().unwrap().to_string(),
        "shard 1, state row 6301 in a segment: byte 0: expected a known table tag at the start of the row key"
    );
}

#[test]
fn the_dedup_window_is_refilled_in_order_and_only_with_valid_records() {
    let mut sealed = SealedLog::new();
    let group = ConversationId::group(1);
    sealed.apply(&[create(1, 10, &[11], 1)]);
    for n in 1..=3 {
        sealed.apply(&[send(group, 10, id_at(START_MS, n), "x")]);
        sealed.seal();
    }
    let heads: Vec<RecordHead> = sealed.record_headers().copied().collect();
    let refused = |heads: &[RecordHead]| {
        let mut state = state_from_deltas(&sealed.seals);
        match state.restore_window(heads) {
            Err(Error::Window { what, .. }) => what,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(refused(&[heads[2], heads[1]]), "message ids of a later segment were restored before this record's id");
    assert_eq!(
        refused(&[RecordHead { index: LogIndex(99), ..heads[3] }]),
        "the record was accepted after the last seal, so it cannot come from a segment file"
    );
    assert_eq!(
        refused(&[RecordHead { conversation: ConversationId(5), ..heads[3] }]),
        "the record's sender is not valid for the conversation"
    );
    assert_eq!(
        refused(&[RecordHead { sender: UserId(0), ..heads[3] }]),
        "the record's sender is not valid for the conversation"
    );
    let mut state = state_from_deltas(&sealed.seals);
    state.restore_window([&heads[1], &heads[0]]).unwrap();
    state.restore_window(&heads[2..]).unwrap();
    for head in &heads {
        let (stored, hash) = state.look_up_old(group, head.sender, head.client_msg_id).unwrap();
        assert_eq!((stored.seq, stored.time, hash), (head.seq, head.time, head.body_hash));
    }
}

#[test]
fn an_advanced_dedup_window_is_not_refilled_with_older_ids() {
    let mut sealed = SealedLog::new();
    let group = ConversationId::group(1);
    sealed.apply(&[create(1, 10, &[11], 1), send(group, 10, id_at(START_MS, 1), "x")]);
    sealed.seal();
    sealed.log.now += 120_001;
    sealed.apply(&[send(group, 10, id_at(sealed.log.now, 2), "y")]);
    sealed.seal();
    let mut state = state_from_deltas(&sealed.seals);
    let part = WindowPart { generation: 2, after: sealed.seals[0].0, upto: sealed.seals[1].0 };
    assert_eq!(state.window_parts(), [part]);
    state.restore_window(sealed.record_headers()).unwrap();
    let found = |id| state.look_up_old(group, UserId(10), id).is_some();
    assert_eq!([found(id_at(START_MS, 1)), found(id_at(sealed.log.now, 2))], [false, true]);
}

/// Pending effects (messages between shards) are compared by their encoded bytes, as state rows are.
#[test]
fn waiting_effects_keep_their_order() {
    let mut sealed = SealedLog::new();
    for n in 0..100 {
        sealed.apply(&[claim(&format!("name {n}"), n)]);
    }
    sealed.seal();
    let (_, first, effects) = sealed.rebuild_at_seal(0).outbox(ShardId(1), usize::MAX).unwrap();
    let names: Vec<String> = effects
        .into_iter()
        .map(|effect| match effect {
            Effect::CreateAccount { name, .. } => name,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!((first, names), (1, (0..100).map(|n| format!("name {n}")).collect()));
}
