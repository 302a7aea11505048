//! Tests of a state that has a row of every kind.
//!
//! `pinned_rows.txt` and `DIGEST` are what a release makes of that state. Segments store those bytes, and replicas
//! of different releases compare digests. So only a new kind of row may add a line and change `DIGEST`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use logstore::Lifetime;
use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConversationId, HistoryId, LogIndex, MediaId, Ordinal, SeqId, ShardId, TimeMs,
    UserId,
};

use super::row::Row;
use super::source::Scanned;
use crate::row::*;
use crate::state::{OutboxRow, Rebuild, ShardState, StateSource};
use crate::{BatchBuilder, Command, Effect, Level, Outcome, Redaction};

const DIGEST: u128 = 0x3d98_d97a_a934_07ff_6997_2d6d_0852_e6bf;
/// The digest of the same state in release 0.3.0, which lacks the later kinds of row.
const DIGEST_0_3: u128 = 0x5ae4_5410_87e8_255b_8f5e_b8ba_3998_5634;

const SHARD: ShardId = ShardId(1);
const NOW: TimeMs = TimeMs(1_800_000_000_000);
const GROUP: ConversationId = ConversationId(2 << 126 | 0x0102);
const ANN: UserId = UserId(0x0304);
const BOB: UserId = UserId(0x0506);
const FILE: MediaId = MediaId(0x0708);

#[test]
fn keys_and_rows_keep_their_bytes() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut lines = String::new();
    for (key_bytes, value) in delta(&full_state()) {
        let (key, row) = decode(&key_bytes, &value);
        assert_eq!((&key.encode(), &row.encode()), (&key_bytes, &value));
        let (bucket, text) = (key.bucket().map(|bucket| bucket.0), key.may_hold_words());
        lines += &format!("{key:?}, bucket {bucket:?}, text {text}\n  {}\n  {}\n", hex(&key_bytes), hex(&value));
    }
    assert!(lines == include_str!("pinned_rows.txt"), "the rows differ from pinned_rows.txt:\n{lines}");
}

#[test]
fn every_kind_of_row_is_pinned() {
    let is_known = |tag: &u8| !Key::decode(&[*tag]).is_err_and(|bad| bad.offset == 0);
    let pinned: BTreeSet<u8> = delta(&full_state()).iter().map(|(key, _)| key[0]).collect();
    assert_eq!(pinned, (0..=u8::MAX).filter(is_known).collect());
}

#[test]
fn the_digest_keeps_its_value_wherever_the_rows_are() {
    let mut state = full_state();
    let disk = Disk::of(&state);
    assert_eq!(state.digest(), DIGEST, "in memory: {:#x}", state.digest());
    assert_eq!(ShardState::from_rows(SHARD, &disk.0).unwrap().digest(), DIGEST, "rebuilt");
    assert_eq!(cold_state(&disk).digest_over_sealed().unwrap(), DIGEST, "on disk");
    (state.is_whole, state.below) = (false, disk);
    assert_eq!(state.digest_over_sealed().unwrap(), DIGEST, "both in memory and on disk");
}

#[test]
fn a_state_without_newer_rows_has_the_digest_of_release_0_3() {
    let rows = delta(&full_state()).into_iter().filter(|(key, _)| {
        !matches!(
            Key::decode(key),
            Ok(Key::Requests(..)
                | Key::Thread(..)
                | Key::Watcher(..)
                | Key::Identity(..)
                | Key::KeyLog(..)
                | Key::LastSeen(..)
                | Key::Mentions(..))
        )
    });
    assert_eq!(ShardState::from_rows(SHARD, rows).unwrap().digest(), DIGEST_0_3);
}

#[test]
fn a_row_of_every_table_is_loaded_and_evicted() {
    let disk = Disk::of(&full_state());
    let mut state = cold_state(&disk);
    state.keep_at_most(0);
    let rows = disk.0.iter().filter(|(key, _)| !is_resident(key)).map(|(key, value)| decode(key, value));
    for (key, row) in rows.filter(|(key, _)| !key.is_note() && !matches!(key, Key::Place(..))) {
        for found in [None, Some(row)] {
            state.load(key.clone(), found);
            assert!(state.is_near(&key), "{key:?}");
            state.unload(&key);
            assert!(!state.is_near(&key), "{key:?}");
        }
    }
}

#[test]
fn a_damaged_row_of_every_kind_is_rejected_or_is_another_valid_row() {
    for (key, value) in delta(&full_state()) {
        let key = Key::decode(&key).unwrap();
        assert!(Row::decode(&key, &[&value[..], &[0]].concat()).is_err(), "{key:?}, extended");
        for at in 0..value.len() {
            assert!(Row::decode(&key, &value[..at]).is_err(), "{key:?}, cut at {at}");
            for bit in 0..8 {
                let mut damaged = value.to_vec();
                damaged[at] ^= 1 << bit;
                if let Ok(row) = Row::decode(&key, &damaged) {
                    assert_eq!(row.encode(), damaged, "{key:?}, bit {bit} of byte {at}");
                }
            }
        }
    }
}

/// A state whose first generation wrote a row of every kind.
fn full_state() -> ShardState {
    let mut state = ShardState::new(SHARD);
    let table = vec![(Bucket(0), Bucket(u16::MAX), SHARD)];
    apply(&mut state, Command::Init { history: HistoryId(7), incarnation: 1, table_epoch: 1, table });
    for level in Level::FIRST.steps_to(Level::TENTH) {
        apply(&mut state, Command::Level(level));
    }
    add_group(&mut state);
    add_message_rows(&mut state);
    add_account(&mut state);
    add_encryption_rows(&mut state);
    add_resident_rows(&mut state);
    apply(&mut state, Command::Erase { user: BOB });
    apply(&mut state, Command::Redact(Box::new(Redaction::Row { user: BOB, key: Key::User(ANN), texts: Vec::new() })));
    apply(&mut state, Command::Seal);
    state
}

fn add_group(state: &mut ShardState) {
    let (request, members) = (ClientMsgId(u128::from(NOW.0) << 80), vec![BOB]);
    apply(state, Command::GroupCreate { group: GROUP, creator: ANN, request, name: "club".into(), members });
    state.tables.conversations.get_mut(&GROUP).unwrap().upkeep = Some(Arc::new(Upkeep {
        floor: Floor { before: SeqId(2), ordinal: Ordinal(1), time: NOW, trimmed_at: LogIndex(3) },
        recalled: vec![Recalled { seq: SeqId(4), ordinal: Ordinal(3), sender: ANN, recalled_at: LogIndex(5) }],
        lifetimes: vec![Lifetime { from: SeqId(6), ms: 60_000 }],
        ..Upkeep::default()
    }));
    state
        .tables
        .bans
        .insert((GROUP, BOB), BanRow(Some(Ban { by: ANN, since: NOW, until: TimeMs(0), reason: "spam".into() })));
    state.tables.reports.insert(ReportKey::Reporter(ANN), ReportRow::Reporter(ReportRate { since: NOW, count: 2 }));
}

fn add_message_rows(state: &mut ShardState) {
    let (seq, reactions) = (SeqId(33), vec![Reaction { text: "+1".into(), count: 1 }]);
    let changed = Changed { seq, edits: vec![SeqId(34)], reactions, is_untold: false, recalled_at: LogIndex(6) };
    state.tables.changes.insert((GROUP, 1), ChangesRow { messages: vec![changed] });
    let reactors = vec![Reactor { user: ANN, reactions: 1, recent: [9, 0, 0] }];
    state.tables.reactors.insert((GROUP, seq, 7), ReactorsRow { reactors });
    state.tables.seq_pages.insert((GROUP, ANN, 2), SeqPage { since: LogIndex(4), offsets: vec![1, 300] });
    state.tables.requests.insert((GROUP, ANN), RequestsRow { requests: vec![(9, BodyHash(10))] });
    let reply = ThreadReply { seq: SeqId(400), sender: ANN, index: LogIndex(7), time: NOW, sent_at: TimeMs(11) };
    state.tables.threads.insert((GROUP, seq, 0), ThreadRow { page_ends: vec![SeqId(300)], replies: vec![reply] });
    state.tables.mentions.insert((GROUP, ANN), MentionsRow { pages: vec![2, 5] });
    state.tables.watchers.insert((GROUP, ANN), WatcherRow { wrote_at: NOW });
    state.unsealed_recalls.extend([(GROUP, SeqId(34)), (GROUP, seq)]);
    state.tables.media.insert(FILE, MediaRow { owner: ANN, until: NOW, pages: 4, ..MediaRow::default() });
    state.tables.media_pages.insert((FILE, 3), MediaPage { messages: vec![(GROUP, seq)] });
}

fn add_account(state: &mut ShardState) {
    let (name, password_phc, sessions) = ("ann".into(), "phc".into(), Vec::new());
    let account = UserRow { name, password_phc, created: NOW, sessions, sign_outs: 0, person: None, access: None };
    state.tables.users.insert(ANN, account);
    state
        .tables
        .names
        .insert("ann".into(), NameRow { user: ANN, request: ClientMsgId(8), confirmed: true, claimed: NOW });
    state.tables.external_ids.insert(ANN, ExternalIdRow { id: "Ab3X".into() });
    state.tables.last_seen.insert(ANN, LastSeenRow { at: NOW });
    state.tables.relations.insert((ANN, BOB), RelationRow { peer: Peer::Known });
    let token = Token { provider: "apns".into(), token: "t".into() };
    let token = PushToken { user: ANN, token, since: NOW, session: 5, device: "phone".into(), minter: 0 };
    state.tables.tokens.insert(ConversationId::system(ANN), PushTokensRow(vec![token]));
    state.tables.uploads.insert(ANN, UploadsRow { day: 2, bytes_on_day: 3, open: vec![(FILE, NOW)] });
    state.tables.user_shards.insert(ANN, UserShardsRow::default().with(ShardId(2)).unwrap());
}

fn add_encryption_rows(state: &mut ShardState) {
    use skein_key_formats::{Credential, Header};
    let credential = Credential::decode_stored(&[1; Credential::BYTES]).unwrap();
    let keys = DeviceKeys { credential, package: "package".into() };
    let (identities, devices) =
        (vec![credential.identity], vec![EnrolledDevice { keys, enrolled: NOW, session: 5, bound: NOW }]);
    state.tables.identities.insert(ANN, IdentityRow { identities, last_serial: 2, devices, watchers: vec![GROUP] });
    let (device, header) = (credential.id(), Header::new(GROUP, None, [2; 32]));
    let kinds = [
        KeyLogItemKind::Entry { header, commit_bytes: 3, follows_change: true },
        KeyLogItemKind::Ask { device, key: header.id(), excluded: vec![BOB], is_answered: true },
        KeyLogItemKind::Share { user: BOB, device, key: header.id() },
    ];
    for (number, kind) in (2..).zip(kinds) {
        let item = KeyLogItem { author: ANN, seq: SeqId(6), bytes: 4, kind };
        state.tables.key_logs.insert((GROUP, number, 0), KeyLogRow::Item(Box::new(item)));
    }
    state.tables.key_logs.insert((GROUP, 1, 0), KeyLogRow::Empty);
    state.tables.key_logs.insert((GROUP, 2, 1), KeyLogRow::Piece { upload: 7, bytes: "data".into() });
}

fn add_resident_rows(state: &mut ShardState) {
    let effects = [Arc::new(Effect::OpenPeer { initiator: ANN, peer: BOB })].into();
    state.outboxes.insert(ShardId(2), OutboxRow { first: 70, effects });
    state.inboxes.insert(ShardId(3), InboxRow { incarnation: 1, last: 4 });
    state.facts = ClusterMetadata::of(vec![("name".into(), "value".into())]).unwrap();
    state.followers = Some(Followers([("push".into(), Follower { upto: LogIndex(3), begun: LogIndex(2) })].into()));
    let (nodes, removed, removal, placement) = Default::default();
    let (replicas, voters, meta_voters, pending) = Default::default();
    let plan = Plan { number: 3, replicas, voters, meta_voters, pending };
    state.cluster_map = Some(Arc::new(ClusterMap { version: 2, shards: 1, nodes, removed, removal, plan, placement }));
}

fn apply(state: &mut ShardState, command: Command) {
    let mut builder = BatchBuilder::new();
    builder.add(&command);
    let outcomes = state.apply(LogIndex(state.applied().0 + 1), &builder.finish(NOW)).outcomes;
    assert!(!matches!(outcomes[0], Outcome::Refused(_)), "{command:?}: {outcomes:?}");
}

fn delta(state: &ShardState) -> Vec<(Bytes, Bytes)> {
    state.frozen(1).unwrap().delta().map(|(key, value)| (key, value.unwrap())).collect()
}

fn decode(key: &[u8], value: &[u8]) -> (Key, Row) {
    let key = Key::decode(key).unwrap();
    let row = Row::decode(&key, value).unwrap();
    (key, row)
}

fn is_resident(key: &[u8]) -> bool {
    Key::IN_MEMORY_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// A state that has only the resident rows in memory.
fn cold_state(disk: &Arc<Disk>) -> ShardState {
    let mut rebuild = Rebuild::new(SHARD);
    disk.0.iter().filter(|(key, _)| is_resident(key)).for_each(|(key, row)| rebuild.add(key, Some(row)).unwrap());
    rebuild.finish_above(disk.clone()).unwrap().unwrap()
}

struct Disk(BTreeMap<Bytes, Bytes>);

impl Disk {
    fn of(state: &ShardState) -> Arc<Disk> {
        Arc::new(Disk(delta(state).into_iter().collect()))
    }
}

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

    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, _rows_max: usize) -> io::Result<Scanned> {
        let rows = self.0.iter().filter(|(key, _)| key.starts_with(prefix) && Some(&key[..]) > after);
        Ok(Scanned { rows: rows.map(|(key, value)| decode(key, value)).collect(), next_after: None })
    }
}
