//! Golden tests of the stored encoding of every command and effect (cross-shard message). The expected bytes are
//! written out field by field.
//!
//! These bytes are in logs that later releases must read. Add cases; never change one.

use std::collections::BTreeSet;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConnectionId, ConversationId, HistoryId, LogIndex, MediaId, NodeId, Ordinal,
    SegmentOrdinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use skein_state::SplitStep;
use skein_state::cluster::{Change, MediaDisposition, NodeState, ReplicaRole};
use skein_state::state::engine::row::Row;
use skein_state::state::{
    AccountStatus, BotKey, Changed, ConversationRow, Interval, Key, MemberRow, NameRow, News, Peer, PhcMark,
    PlaceIndexStage, Profile, Reaction, Reactor, RelationRow, Role, UserRow, WhoMayWrite, WhoSees,
};
use skein_state::state::{Credential, SessionDevice};
use skein_state::{
    AccountSeed, BackendStep, Batch, Befriended, BotStep, Command, ContactChange, CountReactions, CursorMove, Edit,
    Effect, Follow, FriendStep, GroupChange, GroupEdit, GroupEdited, GroupSet, Import, ImportId, ImportedRecord,
    Joining, Level, LinkId, MapStep, MediaAbout, MediaStep, MessageName, NewMarks, People, Personal, PersonalChange,
    PlaceIndexStep, React, Recall, Redaction, Retention, Send, Sessions, Token, TokenChange, TokenHeld, TokenOf,
    UploadTerms, Woken, encoded_len,
};

/// Concatenates fields. Integers are little-endian, a string follows its length as a `u32`, and bytes are copied.
macro_rules! le {
    ($($field:expr),* $(,)?) => { [Vec::new(), $($field.golden_bytes()),*].concat() };
}

trait Stored {
    fn golden_bytes(&self) -> Vec<u8>;
}

macro_rules! stored_integers {
    ($($integer:ty),*) => { $(impl Stored for $integer {
        fn golden_bytes(&self) -> Vec<u8> {
            self.to_le_bytes().to_vec()
        }
    })* };
}
stored_integers!(u8, u16, u32, u64, u128);

impl Stored for bool {
    fn golden_bytes(&self) -> Vec<u8> {
        vec![u8::from(*self)]
    }
}

impl Stored for str {
    fn golden_bytes(&self) -> Vec<u8> {
        le![self.len() as u32, self.as_bytes()]
    }
}

impl Stored for [u8] {
    fn golden_bytes(&self) -> Vec<u8> {
        self.to_vec()
    }
}

/// A command, its kind byte and its fields.
type GoldenCase = (Command, u8, Vec<u8>);

const CHAT: ConversationId = ConversationId(101);
const ANN: UserId = UserId(102);
const BEN: UserId = UserId(103);
const REQUEST: ClientMsgId = ClientMsgId(104);
const IMPORT: ImportId = ImportId(105);
const MEDIA: MediaId = MediaId(106);

/// The offset of the first command in an entry.
const FIRST_COMMAND_OFFSET: usize = 16;

#[test]
fn every_command_encodes_to_its_golden_bytes() {
    for (command, kind, fields) in all_golden_cases() {
        let (expected, batch) = (encode_entry(kind, &fields), Batch { time: TimeMs(7), commands: vec![command] });
        assert_eq!(batch.encode(), expected, "{batch:?}");
        assert_eq!(FIRST_COMMAND_OFFSET + encoded_len(&batch.commands[0]), expected.len(), "{batch:?}");
        assert_eq!(Batch::decode(&expected), Ok(batch));
    }
}

#[test]
fn every_kind_of_command_has_a_case() {
    // An unknown kind is reported at the command's first byte. A known kind fails later in its fields, or has no
    // fields.
    let is_known =
        |kind: &u8| !Batch::decode(&encode_entry(*kind, &[0; 64])).is_err_and(|bad| bad.offset == FIRST_COMMAND_OFFSET);
    let known: BTreeSet<u8> = (0..=u8::MAX).filter(is_known).collect();
    assert_eq!(all_golden_cases().map(|(_, kind, _)| kind).collect::<BTreeSet<_>>(), known);
}

#[test]
fn a_value_that_the_encoder_never_writes_is_refused_after_its_last_byte() {
    let change = le![101u128, 102u64, 104u128, 1u64, 0u64, 0u32, 0u32];
    let edit = le![101u128, 102u64, 104u128, 1u64];
    let ends_in_error = [
        (18, le![104u128, "ann", "phc", 0u32]),
        (19, le![1u16]),
        (19, le![u16::MAX]),
        (25, le![1u64, 2u64, 3u8, 0u64]),
        (51, le![change, 0u32]),
        (52, le![edit, 0u32]),
        (50, le![edit, 10u8, [0u8; 9]]),
        (50, le![edit, 1u8, [0u8; 3], true, 4u8]),
        (50, le![edit, 0u8]),
        (60, le![101u128, 102u64, 2u8, u64::MAX]),
        (60, le![101u128, 102u64, 0u8]),
        (40, le![102u64, 2u8]),
        (42, le![102u64, 5u8]),
        (44, le![102u64, 3u8]),
        (54, le![102u64, 3u8]),
        (46, le![102u64, 103u64, 0u8]),
        (47, le![102u64, 103u64, 0u8]),
        (61, le![edit, 0u64, [2u8, 1, 0, 0]]),
        (66, le![102u64, 0u8]),
        (67, le![0u8]),
        (167, le![4u8]),
        (26, le![0u8]),
    ];
    for (kind, fields) in ends_in_error {
        let payload = encode_entry(kind, &le![fields, [0u8; 16]]);
        let offset = Batch::decode(&payload).unwrap_err().offset;
        assert_eq!(offset, payload.len() - 16, "kind {kind}: {fields:?}");
    }
}

#[test]
fn every_command_requires_its_expected_format_level() {
    for (command, kind, _) in all_golden_cases() {
        let level = match kind {
            26 if matches!(&command, Command::Redact(step) if matches!(**step, Redaction::Changes { .. } | Redaction::SentGreeting { .. })) => {
                Level::ELEVENTH
            }
            26 if matches!(&command, Command::Redact(step) if matches!(**step, Redaction::Row { key: Key::KeyLog(..), .. })) => {
                Level::TWELFTH
            }
            100..=104 | 173 | 216..=219 | 221 | 222 | 249 => Level::ELEVENTH,
            10 if matches!(&command, Command::Effects { effects, .. } if matches!(effects[0], Effect::DevicesChanged { .. })) => {
                Level::ELEVENTH
            }
            26 => Level::SECOND,
            220 => Level::EIGHTH,
            125 => Level::TWELFTH,
            133 | 134 => Level::TWELFTH,
            10 if matches!(&command, Command::Effects { effects, .. } if matches!(effects[0], Effect::FriendInDirect { .. })) => {
                Level::TWELFTH
            }
            130..=132 => Level::THIRD,
            140..=142 => Level::FOURTH,
            150 | 151 | 160 => Level::FIFTH,
            154 | 230..=232 => Level::NINTH,
            210..=213 | 215 => Level::EIGHTH,
            10 if matches!(&command, Command::Effects { effects, .. } if matches!(effects[0], Effect::ExternalIdChanged { .. })) => {
                Level::EIGHTH
            }
            152 | 153 | 161 | 167 | 168 => Level::SIXTH,
            169 => Level::NINTH,
            240..=248 | 233 | 234 => Level::TENTH,
            170..=172 => Level::EIGHTH,
            190..=192 => Level::EIGHTH,
            200..=206 => Level::EIGHTH,
            10 if matches!(&command, Command::Effects { effects, .. } if matches!(effects[0], Effect::Placed { .. })) => {
                Level::SIXTH
            }
            60 if matches!(command, Command::Personal(Personal { what: PersonalChange::Open, .. })) => Level::THIRD,
            180 => Level::EIGHTH,
            50 if extra_and_pin_cases().iter().any(|(case, ..)| *case == command) => Level::EIGHTH,
            _ => Level::FIRST,
        };
        assert_eq!(command.level(), level, "{command:?}");
    }
}

/// Encodes a log entry with timestamp 7 and one command.
fn encode_entry(kind: u8, fields: &[u8]) -> Bytes {
    le![[1u8, 0, 0, 0], 7u64, 1u32, [kind, 0, 0, 0], fields.len() as u32, fields].into()
}

fn all_golden_cases() -> impl Iterator<Item = GoldenCase> {
    let features = [
        shard_cases,
        effect_cases,
        plain_import_cases,
        account_cases,
        profile_and_contact_cases,
        bot_cases,
        group_cases,
        ban_cases,
        room_cases,
        backend_cases,
        cluster_map_cases,
        metadata_copy_cases,
        split_cases,
        stream_cases,
        call_cases,
        device_cases,
        key_cases,
        group_edit_cases,
        extra_and_pin_cases,
        member_cases,
        message_cases,
        media_cases,
        moderation_cases,
        push_cases,
        place_index_cases,
        import_cases,
    ];
    features.into_iter().flat_map(|cases: fn() -> Vec<GoldenCase>| cases())
}

fn shard_cases() -> Vec<GoldenCase> {
    let (history, table) = (HistoryId(1), vec![(Bucket(4), Bucket(5), ShardId(6))]);
    let (first, last, level) = (SegmentOrdinal(1), SegmentOrdinal(2), logstore::segment::Level(3));
    let merge = |drops| Command::Merge { first, last, level, drops: SegmentOrdinal(drops) };
    vec![
        (
            Command::Init { history, incarnation: 2, table_epoch: 3, table },
            2,
            le![1u128, 2u64, 3u64, 1u32, 4u16, 5u16, 6u16],
        ),
        (Command::BeginHistory { history, incarnation: 2 }, 15, le![1u128, 2u64]),
        (Command::Level(Level::SECOND), 19, le![2u16]),
        (Command::Seal, 12, Vec::new()),
        (Command::Probe, 13, Vec::new()),
        (merge(0), 14, le![1u64, 2u64, 3u8]),
        (merge(4), 25, le![1u64, 2u64, 3u8, 4u64]),
        (Command::Tell { name: "key".into(), value: None }, 16, le!["key", false]),
        (Command::Tell { name: "key".into(), value: Some("value".into()) }, 16, le!["key", true, "value"]),
        (Command::AckEffects { to: ShardId(1), incarnation: 2, upto: 3 }, 11, le![1u16, 2u64, 3u64]),
    ]
}

fn effect_cases() -> Vec<GoldenCase> {
    let create = |look| Effect::CreateAccount { user: ANN, name: "ann".into(), look, seed: sample_account_seed() };
    let grant = |low_may_send, high_may_send, exists| Effect::GrantDirect {
        conversation: CHAT,
        home_of: ANN,
        low_may_send,
        high_may_send,
        exists,
    };
    let friends =
        Box::new(Befriended { user: ANN, peer: BEN, by: UserId(1), news: News::Accepted, greeting: "hi".into() });
    let of_group = |news| Effect::OfGroup { news, user: ANN, by: BEN, group: CHAT, name: "club".into() };
    let held = Box::new(TokenHeld { user: ANN, token: sample_push_token(), since: TimeMs(1) });
    let effects = [
        (create(None), le![1u8, 102u64, "ann", "phc"]),
        (create(Some("arm".into())), le![6u8, 102u64, "ann", "phc", "arm"]),
        (Effect::ConfirmName { name: "ann".into(), user: ANN }, le![2u8, 102u64, "ann"]),
        (Effect::HoldName { name: "ann".into(), user: ANN, request: REQUEST }, le![7u8, 102u64, 104u128, "ann"]),
        (Effect::ExternalIdChanged { key: "k".into(), user: ANN, is_held: true }, le![214u8, 102u64, true, "k"]),
        (Effect::OpenPeer { initiator: ANN, peer: BEN }, le![3u8, 102u64, 103u64]),
        (grant(true, false, false), le![4u8, 101u128, 102u64, true, false, false]),
        (grant(false, true, false), le![4u8, 101u128, 102u64, false, true, false]),
        (Effect::FriendInDirect { conversation: CHAT, user: ANN, is_friend: true }, le![135u8, 101u128, 102u64, true]),
        (Effect::PeerAnswered { initiator: ANN, peer: BEN, exists: true }, le![5u8, 102u64, 103u64, true]),
        (Effect::Befriended(friends.clone()), le![10u8, 102u64, 103u64, 1u64, 2u8, "hi"]),
        (Effect::BefriendedInVain(friends), le![11u8, 102u64, 103u64, 1u64, 2u8, "hi"]),
        (of_group(News::InvitedToGroup), le![20u8, 102u64, 103u64, 101u128, "club"]),
        (of_group(News::AskedToJoin), le![21u8, 9u8, 102u64, 103u64, 101u128, "club"]),
        (Effect::TokenClaimed(held.clone()), le![32u8, 102u64, "apns", "t", 1u64]),
        (Effect::TokenFreed(held.clone()), le![33u8, 102u64, "apns", "t", 1u64]),
        (Effect::TokenTaken(held), le![34u8, 102u64, "apns", "t", 1u64]),
        (Effect::BotOwned { bot: BEN, owner: ANN, rests: true }, le![40u8, 103u64, 102u64, true]),
        (Effect::BotGone { bot: BEN, owner: ANN }, le![41u8, 103u64, 102u64]),
        (Effect::Placed { user: ANN, shard: ShardId(4) }, le![166u8, 102u64, 4u16]),
        (Effect::DevicesChanged { conversation: CHAT, user: ANN }, le![105u8, 101u128, 102u64]),
    ];
    let carry = |effect| Command::Effects { from: ShardId(1), incarnation: 2, first: 3, effects: vec![effect] };
    effects.map(|(effect, bytes)| (carry(effect), 10, le![1u16, 2u64, 3u64, 1u32, bytes])).into()
}

fn account_cases() -> Vec<GoldenCase> {
    let claim = |looks| Command::ClaimName { name: "ann".into(), looks, seed: sample_account_seed(), request: REQUEST };
    let (user, session, expires) = (ANN, 1, TimeMs(4));
    let open = |password| Command::OpenSession { user, session, refresh_hash: [2; 32], expires, password };
    let rotate = Command::RotateSession { user, session, presented: [2; 32], next: [3; 32], expires };
    let redact = |step| Command::Redact(Box::new(step));
    let row = Redaction::Row { user, key: Key::Member(CHAT, BEN), texts: vec![5] };
    vec![
        (claim(Vec::new()), 3, le![104u128, "ann", "phc"]),
        (claim(vec!["arm".into()]), 18, le![104u128, "ann", "phc", 1u32, "arm"]),
        (open(None), 4, le![102u64, 1u64, [2u8; 32], 4u64]),
        (open(Some(PhcMark(5))), 17, le![102u64, 1u64, [2u8; 32], 4u64, 5u64]),
        (rotate, 5, le![102u64, 1u64, [2u8; 32], [3u8; 32], 4u64]),
        (Command::Erase { user }, 22, le![102u64]),
        (Command::Erased { user, upto: LogIndex(1) }, 23, le![102u64, 1u64]),
        (redact(Redaction::Record { conversation: CHAT, seq: SeqId(5), part: 6 }), 26, le![1u8, 101u128, 5u64, 6u64]),
        (redact(row), 26, le![2u8, 102u64, 1u32, 5u64, 2u8, 101u128.to_be_bytes(), 103u64.to_be_bytes()]),
        (
            redact(Redaction::Row { user, key: Key::KeyLog(CHAT, 1 << 63 | 102, 1), texts: vec![5] }),
            26,
            le![2u8, 102u64, 1u32, 5u64, 56u8, 101u128.to_be_bytes(), (1u64 << 63 | 102).to_be_bytes(), 1u8],
        ),
        (redact(Redaction::Searched { user, upto: LogIndex(5) }), 26, le![3u8, 102u64, 5u64]),
        (
            redact(Redaction::Changes { conversation: CHAT, seq: SeqId(5), last: SeqId(6) }),
            26,
            le![4u8, 101u128, 5u64, 6u64],
        ),
        (redact(Redaction::SentGreeting { from: user, to: BEN }), 26, le![6u8, 102u64, 103u64]),
    ]
}

fn profile_and_contact_cases() -> Vec<GoldenCase> {
    let (user, peer) = (ANN, BEN);
    let password = |old| People::SetPassword { user, password_phc: "phc".into(), keep: 1, old };
    let profile = Profile { nickname: "a".into(), avatar: "b".into(), bio: "c".into(), extra: "d".into() };
    let signal = People::Signal { to: user, from: peer, request: REQUEST, name: "ring".into(), content: "hi".into() };
    let device = SessionDevice { name: "a".into(), class: 4, client: "b".into() };
    let used = |credential| People::UseSession { user, credential, follows: 3, device: device.clone() };
    // The encoded fields that follow the user id.
    let steps = [
        (used(Credential::Session(1)), 220, le![0u8, 1u64, 3u64, "a", 4u8, "b"]),
        (used(Credential::Minted { token: 1, sign_outs: 2 }), 220, le![1u8, 1u64, 2u64, 3u64, "a", 4u8, "b"]),
        (People::SignOut { user, sessions: Sessions::One(1) }, 40, le![false, 1u64]),
        (People::SignOut { user, sessions: Sessions::AllBut(1) }, 40, le![true, 1u64]),
        (password(None), 41, le!["phc", 1u64]),
        (password(Some(PhcMark(2))), 49, le!["phc", 1u64, 2u64]),
        (People::RehashPassword { user, password_phc: "phc".into(), old: PhcMark(2) }, 212, le!["phc", 2u64]),
        (People::SetStanding { user, standing: AccountStatus::Good }, 42, le![0u8]),
        (People::SetStanding { user, standing: AccountStatus::Disabled }, 42, le![1u8]),
        (People::SetStanding { user, standing: AccountStatus::Deleted }, 42, le![2u8]),
        (People::SetStanding { user, standing: AccountStatus::Leaving { erase: false } }, 42, le![3u8]),
        (People::SetStanding { user, standing: AccountStatus::Leaving { erase: true } }, 42, le![4u8]),
        (People::SetProfile { user, profile }, 43, le!["a", "b", "c", "d"]),
        (People::SetPolicy { user, policy: WhoMayWrite::Everyone }, 44, le![0u8]),
        (People::SetPolicy { user, policy: WhoMayWrite::Friends }, 44, le![1u8]),
        (People::SetPolicy { user, policy: WhoMayWrite::Nobody }, 44, le![2u8]),
        (People::SetSeenBy { user, by: WhoSees::WhoMayWrite }, 54, le![0u8]),
        (People::SetSeenBy { user, by: WhoSees::Friends }, 54, le![1u8]),
        (People::SetSeenBy { user, by: WhoSees::Nobody }, 54, le![2u8]),
        (People::Grant { user, peers: vec![peer] }, 45, le![1u32, 103u64]),
        (People::Granted { user, upto: LogIndex(1) }, 53, le![1u64]),
        (People::SetContact { user, peer, change: ContactChange::Remark("b".into()) }, 46, le![103u64, 1u8, "b"]),
        (People::SetContact { user, peer, change: ContactChange::Block(true) }, 46, le![103u64, 2u8, true]),
        (People::SetContact { user, peer, change: ContactChange::Star(true) }, 46, le![103u64, 3u8, true]),
        (
            People::SetContact { user, peer, change: ContactChange::Tag(vec!["b".into()]) },
            46,
            le![103u64, 4u8, 1u32, "b"],
        ),
        (People::Befriend { user, peer, step: FriendStep::Ask("hi".into()) }, 47, le![103u64, 1u8, "hi"]),
        (
            People::BlockBots { user, owner: peer, is_blocked: true, added: vec![UserId(1)], removed: vec![UserId(2)] },
            133,
            le![103u64, true, 1u32, 1u64, 1u32, 2u64],
        ),
        (People::Befriend { user, peer, step: FriendStep::Accept }, 47, le![103u64, 2u8]),
        (People::Befriend { user, peer, step: FriendStep::Reject }, 47, le![103u64, 3u8]),
        (People::Befriend { user, peer, step: FriendStep::Withdraw }, 47, le![103u64, 4u8]),
        (People::Befriend { user, peer, step: FriendStep::End }, 47, le![103u64, 5u8]),
        (signal, 48, le![103u64, 104u128, "ring", b"hi"]),
    ];
    let seen = (People::RecordLastSeen { users: vec![(user, TimeMs(5))] }, 134, le![1u32, 102u64, 5u64]);
    let steps = steps.into_iter().map(|(step, kind, fields)| (step, kind, le![102u64, fields])).chain([seen]);
    steps.map(|(step, kind, fields)| (Command::People(Box::new(step)), kind, fields)).collect()
}

fn bot_cases() -> Vec<GoldenCase> {
    let key = BotKey { key: 1, name: "ci".into(), scopes: 2, hash: [3; 32], since: TimeMs(4) };
    let steps = [
        (BotStep::Own { owner: ANN, bot: BEN, most: 1 }, 70, le![102u64, 103u64, 1u32]),
        (BotStep::AddKey { bot: BEN, by: ANN, key }, 71, le![103u64, 102u64, 1u64, "ci", 2u32, [3u8; 32], 4u64]),
        (BotStep::DropKey { bot: BEN, by: ANN, key: 1 }, 72, le![103u64, 102u64, 1u64]),
    ];
    steps.map(|(step, kind, fields)| (Command::Bot(Box::new(step)), kind, fields)).into()
}

fn backend_cases() -> Vec<GoldenCase> {
    let add_key = BackendStep::AddServiceKey { name: "shop".into(), scopes: 2, hash: 3 };
    let begin = BackendStep::BeginBroadcast { request: REQUEST, finished_upto: 1, text: "news".into() };
    let resume = BackendStep::ContinueBroadcast { broadcast: 2, text: "news".into(), users: vec![ANN], is_last: true };
    let steps = [
        (add_key, 140, le!["shop", 2u32, 3u128]),
        (begin, 141, le![104u128, 1u64, "news"]),
        (resume, 142, le![2u64, "news", 1u32, 102u64, true]),
        (BackendStep::Audit { request: REQUEST, entry: "entry".into() }, 160, le![104u128, b"entry"]),
        (
            BackendStep::HoldExternalId { key: "k".into(), request: REQUEST, stale: BEN, holds: true },
            215,
            le!["k", 104u128, 103u64, true],
        ),
        (BackendStep::ClaimExternalId { key: "k".into(), user: ANN, stale: BEN }, 210, le!["k", 102u64, 103u64]),
        (BackendStep::SetExternalId { user: ANN, id: "Ab3X".into(), replaces: true }, 211, le![102u64, "Ab3X", true]),
        (
            BackendStep::SetIdentity { key: "k".into(), user: ANN, former: BEN, is_linked: true },
            216,
            le!["k", 102u64, 103u64, true],
        ),
    ];
    steps.map(|(step, kind, fields)| (Command::Backend(Box::new(step)), kind, fields)).into()
}

fn moderation_cases() -> Vec<GoldenCase> {
    use skein_model::{ContentField, ReportKind, ReportReason, ReportStatus};
    use skein_state::ModerationStep as Step;
    use skein_state::state::{Report, ReportSubject, ReportedContent};

    let (field, status) = (ContentField::ProfileBio, ReportStatus::Dismissed);
    let copy =
        ReportedContent { field, authors: vec![BEN], written: TimeMs(4), media: vec![MEDIA], body: "bio".into() };
    let report = Report {
        reporter: ANN,
        subject: ReportSubject { kind: ReportKind::User, user: BEN, conversation: CHAT, seq: SeqId(1) },
        reason: ReportReason::Other,
        text: "why".into(),
        filed: TimeMs(2),
        status,
        resolved: TimeMs(3),
        note: "note".into(),
        content: vec![copy],
    };
    let head = le![102u64, 2u8, 103u64, 101u128, 1u64, 10u8, "why", 2u64, 3u8, 3u64, "note"];
    let stored = le![head, 1u32, 5u8, 1u32, 103u64, 4u64, 1u32, 106u64, "bio"];
    let file = Step::File { request: REQUEST, follows: 5, hourly_max: 6, report: report.clone() };
    let reaction = Step::RemoveReaction { conversation: CHAT, seq: SeqId(1), user: BEN, text: "x".into() };
    let steps = [
        (file, 200, le![104u128, 5u64, 6u32, stored]),
        (Step::Resolve { number: 1, status, drops_content: true, note: "n".into() }, 201, le![1u64, 3u8, true, "n"]),
        (reaction, 202, le![101u128, 1u64, 103u64, "x"]),
        (Step::ClearProfile { user: BEN, field }, 203, le![103u64, 5u8]),
        (Step::ClearGreeting { to: ANN, from: BEN }, 204, le![102u64, 103u64]),
        (Step::HideRecords { conversation: CHAT, seqs: vec![SeqId(1)] }, 206, le![101u128, 1u32, 1u64]),
        (Step::HoldCopies { number: 1, user: ANN }, 217, le![1u64, 102u64]),
        (Step::DropHeldCopies { number: 1 }, 218, le![1u64]),
        (Step::HoldCopiesOfBot { number: 1, bot: BEN, owner: ANN }, 219, le![1u64, 103u64, 102u64]),
    ];
    let import = (Command::Import(Box::new(Import::Report(Box::new(report)))), 205, stored);
    let steps = steps.map(|(step, kind, fields)| (Command::Moderation(Box::new(step)), kind, fields));
    steps.into_iter().chain([import]).collect()
}

fn plain_import_cases() -> Vec<GoldenCase> {
    use skein_state::state::{Contact, Friendship};
    use skein_state::{PlainContent as Content, PlainRecord, PlainStep as Step};

    let (conversation, user, peer, id) = (CHAT, ANN, BEN, ClientMsgId::imported(TimeMs(0x12345), 6));
    let records = [
        (Content::Message { kind: RecordKind::TEXT, body: "x".into() }, le![[1u8, 1, b'x']]),
        (Content::Reaction { to: SeqId(3), text: "x".into() }, le![2u8, 3u64, "x"]),
        (Content::Create { title: "t".into(), users: vec![(BEN, true)] }, le![3u8, "t", 1u32, 103u64, true]),
        (Content::Join { users: vec![(BEN, false)], sees_from: SeqId(3) }, le![4u8, 1u32, 103u64, false, 3u64]),
        (Content::Leave, le![5u8]),
    ];
    let records = records.map(|(content, fields)| {
        let record = PlainRecord { conversation, follows: 1, seq: SeqId(2), sender: ANN, id, content };
        (Step::Record(record), 240, le![101u128, 1u64, 2u64, 102u64, 6u64, 0xffff_0000_0012_8345u64, fields])
    });
    let read = Step::Read { conversation, user, seq: SeqId(1), ordinal: Ordinal(2), passes: SeqId(3) };
    let about = MediaAbout { conversation, size: 2, hash: [3; 32], mime: "m".into(), name: "n".into() };
    let upload = Step::Upload { media: MediaId(1), owner: ANN, about, place: NodeId(4), until: TimeMs(5) };
    let others = [
        (read, 241, le![101u128, 102u64, 1u64, 2u64, 3u64]),
        (Step::Open { user, peer }, 242, le![102u64, 103u64]),
        (Step::Friend { user, peer, is_friend: true }, 243, le![102u64, 103u64, true]),
        (Step::Block { user, peer }, 244, le![102u64, 103u64]),
        (Step::Nickname { user, nickname: "n".into() }, 245, le![102u64, "n"]),
        (Step::Password { user, password_phc: "p".into() }, 246, le![102u64, "p"]),
        (Step::ReplaceNickname { user, old: "o".into(), nickname: "n".into() }, 249, le![102u64, "o", "n"]),
        (upload, 247, le![1u64, 102u64, 101u128, 2u64, [3u8; 32], "m", "n", 4u64, 5u64]),
    ];
    let contact =
        Contact { friendship: Friendship::Friends, remark: "r".into(), since: TimeMs(1), ..Contact::default() };
    let contact = (Import::Contact { user, peer, contact }, 248, le![102u64, 103u64, 3u8, false, "r", "", 1u64, 0u64]);
    let steps = records.into_iter().chain(others).map(|(step, kind, fields)| (Import::Plain(step), kind, fields));
    steps.chain([contact]).map(|(step, kind, fields)| (Command::Import(Box::new(step)), kind, fields)).collect()
}

/// The map's fields are private, so its case starts from the bytes of its row.
fn cluster_map_cases() -> Vec<GoldenCase> {
    let (first, second) = (1u64, 3u64 << 32 | 2);
    let nodes = le![2u32, 1u64, "a:1", false, 11u128, 0u32, 4u8, 2u64, "b:1", true, 12u128, 3u32, 2u8];
    let removed = le![2u32, 5u64, 2u8, 2u64, 6u64, 3u8];
    let removal = le![true, 1u64, 2u8, 2u64, 1u8];
    let plan = le![8u64, 2u32, first, second, 1u32, second, 1u32, first, 2u32, 3u16, u16::MAX];
    let fields = le![9u64, 4u16, nodes, removed, removal, plan];
    let row = Row::decode(&Key::ClusterMap, &le![1u8, fields]).unwrap();
    assert_eq!((row.encode(), Key::ClusterMap.encode()), (le![1u8, fields].into(), le![35u8].into()));
    let Row::ClusterMap(map) = row else { panic!("{row:?}") };
    let nodes: Vec<_> =
        map.nodes().iter().map(|n| (n.node.0, &*n.address, n.has_moved, n.key, n.generation, n.state)).collect();
    assert_eq!(nodes, [(1, "a:1", false, 11, 0, NodeState::Drained), (2, "b:1", true, 12, 3, NodeState::Active)]);
    let removed: Vec<_> = map.removed().iter().map(|removed| (removed.node.0, removed.media)).collect();
    assert_eq!(removed, [(5, MediaDisposition::Heir(NodeId(2))), (6, MediaDisposition::GivenUp)]);
    let progress = map.progress(NodeId(1)).unwrap();
    assert_eq!((map.version(), progress.shards_done, progress.shards, progress.voters), (9, 3, 5, vec![NodeId(2)]));
    let change = Change::Replace { node: NodeId(1), with: Some(NodeId(2)), media: MediaDisposition::NoFiles };
    assert_eq!(map.change_in_progress(), Some(change));
    let steps = [
        (MapStep::Write((*map).clone()), 150, fields),
        (MapStep::Reached { shard: ShardId(3), plan: 8 }, 151, le![3u16, 8u64]),
    ];
    let cases = steps.map(|(step, kind, fields)| (Command::Map(Box::new(step)), kind, fields));
    cases.into_iter().chain(placement_cases()).collect()
}

/// The fields of these commands are private, so their cases start from their bytes. The row shows what the bytes mean.
fn placement_cases() -> [GoldenCase; 2] {
    let (old, new) = (1u64, 4u64 << 32 | 2);
    let map = le![9u64, 1u16, 0u32, 0u32, false, 8u64, 0u32, 0u32, 0u32, 0u32];
    let settings = le![true, 1u8, 1u32, 2u64, "east", 1u32, 1u64];
    let (target, plan) = (le![1u32, 2u64], le![6u64, 4u32, true, 1u32, 3u64, 2u32, old, 3u8, new, 1u8]);
    let bytes = le![2u8, map, settings, 1u32, target, 1u32, plan];
    let row = Row::decode(&Key::ClusterMap, &bytes).unwrap();
    assert_eq!(row.encode(), bytes);
    let Row::ClusterMap(placed) = row else { panic!("{row:?}") };
    assert_eq!(
        (placed.replica_count(), placed.zone_of(NodeId(2)), placed.is_silent(NodeId(1))),
        (Some(1), "east", true)
    );
    let roles = [old, new].map(|id| placed.role_of(ShardId(0), logstore::id::ReplicaId(id)));
    assert_eq!(roles, [ReplicaRole::Outgoing, ReplicaRole::Joining].map(Some));
    assert!(placed.wants_replica_on(ShardId(0), NodeId(3)));
    let update = le![map, settings, 1u32, 0u16, target, 1u32, 0u16, plan];
    [(152, update), (153, le![0u16, plan])]
        .map(|(kind, fields)| (Batch::decode(&encode_entry(kind, &fields)).unwrap().commands.remove(0), kind, fields))
}

fn split_cases() -> Vec<GoldenCase> {
    let map = le![9u64, 2u16, 0u32, 0u32, false, 8u64, 0u32, 0u32, 0u32, 0u32, false, 0u32, 0u32, 0u32, 0u32];
    let splits = le![1u32, 1u16, 1u32, 7u64, 3u16, 2u8, 1u32, 5u64, 7u64, true];
    let row = Row::decode(&Key::ClusterMap, &le![4u8, map, splits]).unwrap();
    assert_eq!(row.encode(), le![4u8, map, splits]);
    let Row::ClusterMap(stored) = row else { panic!("{row:?}") };
    assert_eq!(Vec::from_iter(stored.planned_shard_table().live()), [0, 2, 4, 5].map(ShardId));
    let update = Batch::decode(&encode_entry(154, &le![map, splits])).unwrap().commands.remove(0);
    let delivered = skein_state::row::InboxRow { incarnation: 3, last: 4 };
    vec![
        (update, 154, le![map, splits]),
        (
            Command::Split(SplitStep::Retire { number: 7, epoch: 2, nodes: vec![NodeId(5)] }),
            230,
            le![7u64, 2u64, 1u32, 5u64],
        ),
        (Command::Split(SplitStep::Cancel { number: 7 }), 231, le![7u64]),
        (
            Command::Split(SplitStep::SetTable { epoch: 2, parent: ShardId(1), delivered }),
            232,
            le![2u64, 1u16, 3u64, 4u64],
        ),
    ]
}

fn stream_cases() -> Vec<GoldenCase> {
    let message = skein_state::MessageName { conversation: CHAT, sender: ANN, id: REQUEST };
    let fields = || le![101u128, 102u64, 104u128];
    vec![(Command::BeginStream(message), 233, fields()), (Command::EndStream(message), 234, fields())]
}

fn call_cases() -> Vec<GoldenCase> {
    use skein_state::{CallChange, ChangeCall, StartCall};
    let (conversation, caller, request, connection) = (CHAT, ANN, REQUEST, logstore::id::ConnectionId(3));
    let start = StartCall {
        conversation,
        caller,
        request,
        checked_upto: 1,
        endpoint: 2,
        connection,
        is_video: true,
        ring_ms: 4,
    };
    let change = |change, fields: Vec<u8>| {
        let command = ChangeCall { conversation, seq: SeqId(1), caller, request, change };
        (Command::ChangeCall(Box::new(command)), 222, le![101u128, 1u64, 102u64, 104u128, fields])
    };
    vec![
        (Command::StartCall(Box::new(start)), 221, le![101u128, 102u64, 104u128, 1u64, 2u64, 3u64, true, 4u64]),
        change(CallChange::Answer { user: BEN, endpoint: 2, connection }, le![1u8, 103u64, 2u64, 3u64]),
        change(CallChange::KeepAlive { user: BEN, endpoint: 2, connection }, le![2u8, 103u64, 2u64, 3u64]),
        change(CallChange::End { user: BEN, endpoint: Some(2), silence_ms: 3 }, le![3u8, 103u64, true, 2u64, 3u64]),
        change(CallChange::TimeOut { heard_at: None }, le![4u8, false]),
    ]
}

fn device_cases() -> Vec<GoldenCase> {
    use skein_key_formats::{Credential as DeviceCredential, DeviceId};
    use skein_state::DeviceStep;
    let (user, session, device, bytes) = (ANN, Credential::Session(2), DeviceId([3; 16]), [1u8; 141]);
    let keys = skein_state::state::DeviceKeys {
        credential: DeviceCredential::decode_stored(&bytes).unwrap(),
        package: "p".into(),
    };
    let enroll = DeviceStep::Enroll { user, session, device: keys.clone(), recovery: Some(keys), replaces: true };
    let steps = [
        (enroll, 100, le![102u64, 0u8, 2u64, bytes, "p", true, bytes, "p", true]),
        (DeviceStep::Bind { user, session, device }, 101, le![102u64, 0u8, 2u64, [3u8; 16]]),
        (DeviceStep::Remove { user, device }, 102, le![102u64, [3u8; 16]]),
        (DeviceStep::Watch { conversation: CHAT, users: vec![BEN] }, 103, le![101u128, 1u32, 103u64]),
    ];
    steps.map(|(step, kind, fields)| (Command::Device(Box::new(step)), kind, fields)).into()
}

fn key_cases() -> Vec<GoldenCase> {
    use skein_key_formats::{Authorization, DeviceId, Header, KeyId};
    use skein_state::{ChangeKeys, ItemData, KeysChange};
    let (header, data) = (Header::decode(&[1; 98]).unwrap(), ItemData { upload: 4, uploaded: 5, last: "end".into() });
    let commit = KeysChange::Commit { header, changes: 2, commit_bytes: 3, data: data.clone() };
    let ask = KeysChange::Ask { device: DeviceId([1; 16]), key: KeyId([2; 16]), excluded: vec![BEN] };
    let changes = [
        (KeysChange::Encrypt { authorization: None }, le![1u8]),
        (KeysChange::Encrypt { authorization: Authorization::decode_stored(&[1; 205]).ok() }, le![7u8, [1u8; 205]]),
        (KeysChange::Upload { upload: 1, piece: 2, bytes: "piece".into() }, le![2u8, 1u64, 2u8, "piece"]),
        (commit, le![3u8, [1u8; 98], 2u64, 3u32, 4u64, 5u8, "end"]),
        (ask, le![4u8, [1u8; 16], [2u8; 16], 1u32, 103u64]),
        (KeysChange::Share { ask: 1, data }, le![5u8, 1u64, 4u64, 5u8, "end"]),
        (KeysChange::Trim { after: 1, pieces: vec![2] }, le![6u8, 1u64, 1u32, 2u8]),
    ];
    let command = |change| {
        Command::ChangeKeys(Box::new(ChangeKeys { conversation: CHAT, author: ANN, request: REQUEST, change }))
    };
    changes.map(|(change, fields)| (command(change), 104, le![101u128, 102u64, 104u128, fields])).into()
}

fn metadata_copy_cases() -> Vec<GoldenCase> {
    let (removed, changed) = (vec!["a".to_owned()], vec![("b".to_owned(), "c".to_owned())]);
    let copy = Command::CopyMetadata { after: LogIndex(1), upto: LogIndex(2), removed, changed };
    vec![(copy, 161, le![1u64, 2u64, 1u32, "a", 1u32, "b", "c"])]
}

fn place_index_cases() -> Vec<GoldenCase> {
    let steps = [
        (PlaceIndexStep::Advance(PlaceIndexStage::Filling), 167, le![1u8]),
        (PlaceIndexStep::Advance(PlaceIndexStage::Filled), 167, le![2u8]),
        (PlaceIndexStep::Advance(PlaceIndexStage::InUse), 167, le![3u8]),
        (PlaceIndexStep::Backfill(vec![ANN]), 168, le![1u32, 102u64]),
        (PlaceIndexStep::ForgetParents { splits: 3 }, 169, le![3u16]),
    ];
    steps.map(|(step, kind, fields)| (Command::PlaceIndex(step), kind, fields)).into()
}

fn group_cases() -> Vec<GoldenCase> {
    let (group, actor, request) = (CHAT, ANN, REQUEST);
    let create = Command::GroupCreate { group, creator: ANN, request, name: "club".into(), members: vec![BEN] };
    let change = |members_max, link| {
        let plain = GroupChange::new(group, actor, request, vec![BEN], vec![UserId(3), UserId(4)]);
        Command::GroupChange(GroupChange { checked_upto: 1, heir: UserId(2), members_max, link, ..plain })
    };
    let plain = le![101u128, 102u64, 104u128, 1u64, 2u64, 1u32, 103u64, 2u32, 3u64, 4u64];
    let ask = GroupEdit { group, actor, request, checked_upto: 1, what: GroupEdited::Asked, admins: vec![BEN] };
    vec![
        (create, 7, le![101u128, 102u64, 104u128, "club", 1u32, 103u64]),
        (change(0, None), 8, plain.clone()),
        (change(5, None), 51, le![plain, 5u32]),
        (change(0, Some(LinkId(6))), 80, le![plain, 0u32, 6u128]),
        (change(5, Some(LinkId(6))), 80, le![plain, 5u32, 6u128]),
        (Command::GroupEdit(Box::new(ask)), 52, le![101u128, 102u64, 104u128, 1u64, 1u32, 103u64, 7u8]),
        (Command::Confirm { group, user: ANN, seq: SeqId(1) }, 81, le![101u128, 102u64, 1u64]),
    ]
}

fn ban_cases() -> Vec<GoldenCase> {
    use skein_state::state::Ban;
    use skein_state::{BanTerms, GroupBan};

    let command = |terms| {
        let ban = GroupBan { group: CHAT, actor: ANN, request: REQUEST, checked_upto: 1, users: vec![BEN], terms };
        Command::GroupBan(Box::new(ban))
    };
    let import = |ban| Command::Import(Box::new(Import::Ban { conversation: CHAT, import: IMPORT, user: BEN, ban }));
    let ban = Ban { by: ANN, since: TimeMs(2), until: TimeMs(3), reason: "spam".into() };
    let head = le![101u128, 102u64, 104u128, 1u64, 1u32, 103u64];
    vec![
        (command(Some(BanTerms { until: TimeMs(2), reason: "spam".into() })), 170, le![head, 2u64, "spam"]),
        (command(None), 171, head.clone()),
        (import(Some(ban)), 172, le![101u128, 105u128, 103u64, true, 102u64, 2u64, 3u64, "spam"]),
        (import(None), 172, le![101u128, 105u128, 103u64, false]),
    ]
}

fn room_cases() -> Vec<GoldenCase> {
    use skein_model::{RoomSet, Watching};
    let case = |watching, watchers_post, bytes: Vec<u8>| {
        let set = RoomSet::new(watching, watchers_post);
        let edit = skein_state::RoomEdit { group: CHAT, actor: ANN, request: REQUEST, checked_upto: 1, set };
        (Command::RoomEdit(Box::new(edit)), 173, le![101u128, 102u64, 104u128, 1u64, 25u8, bytes])
    };
    vec![
        case(Some(Watching::Nobody), None, le![true, 1u8, false]),
        case(Some(Watching::Users), Some(false), le![true, 2u8, true, false]),
        case(Some(Watching::Anyone), None, le![true, 3u8, false]),
        case(None, Some(true), le![false, true, true]),
    ]
}

fn group_edit_cases() -> Vec<GoldenCase> {
    let all = GroupSet {
        name: Some("a".into()),
        avatar: Some("b".into()),
        description: Some("c".into()),
        joining: Some(Joining::Invited),
        shows_history: Some(true),
        admins_post: Some(false),
        members_max: Some(2),
        ..GroupSet::default()
    };
    let all_bytes = le![true, "a", true, "b", true, "c", true, 1u8, true, true, true, false, true, 2u32];
    let joining = |joining| GroupEdited::Set(GroupSet { joining: Some(joining), ..GroupSet::default() });
    let edits = [
        (GroupEdited::Set(all.clone()), le![1u8, all_bytes]),
        (joining(Joining::Requested), le![1u8, [0u8; 3], true, 2u8, [0u8; 3]]),
        (joining(Joining::Open), le![1u8, [0u8; 3], true, 3u8, [0u8; 3]]),
        (GroupEdited::Set(GroupSet { slow_seconds: Some(3), ..all.clone() }), le![10u8, all_bytes, true, 3u32, false]),
        (GroupEdited::Set(GroupSet { members_pin: Some(false), ..all }), le![10u8, all_bytes, false, true, false]),
        (GroupEdited::Announced("hi".into()), le![2u8, "hi"]),
        (GroupEdited::Roles { admin: true, users: vec![BEN] }, le![3u8, true, 1u32, 103u64]),
        (GroupEdited::Transferred(BEN), le![4u8, 103u64]),
        (GroupEdited::Muted { user: BEN, until: TimeMs(2) }, le![5u8, 103u64, 2u64]),
        (GroupEdited::Invited(vec![BEN]), le![6u8, 1u32, 103u64]),
        (GroupEdited::Asked, le![7u8]),
        (GroupEdited::Declined(vec![BEN]), le![8u8, 1u32, 103u64]),
        (GroupEdited::Dissolved, le![9u8]),
        (GroupEdited::Pinned { seq: SeqId(2), is_pinned: true }, le![11u8, 2u64, true]),
        (GroupEdited::Nicknamed { user: BEN, name: "b".into() }, le![12u8, 103u64, "b"]),
        (GroupEdited::Linked { link: LinkId(2), until: TimeMs(3), uses: 4 }, le![13u8, 2u128, 3u64, 4u32]),
        (GroupEdited::Unlinked(LinkId(2)), le![14u8, 2u128]),
        (GroupEdited::Lifetime(2), le![20u8, 2u64]),
    ];
    let edit =
        |what| GroupEdit { group: CHAT, actor: ANN, request: REQUEST, checked_upto: 1, what, admins: Vec::new() };
    let head = le![101u128, 102u64, 104u128, 1u64];
    edits.map(|(what, bytes)| (Command::GroupEdit(Box::new(edit(what))), 50, le![head, bytes])).into()
}

fn extra_and_pin_cases() -> Vec<GoldenCase> {
    let (name, members, extra) = ("club".into(), vec![BEN], "{}".into());
    let create = Command::GroupCreateWithExtra { group: CHAT, creator: ANN, request: REQUEST, name, members, extra };
    let edit = |group: ConversationId, what, bytes: Vec<u8>| {
        let edit = GroupEdit { group, actor: ANN, request: REQUEST, checked_upto: 1, what, admins: Vec::new() };
        (Command::GroupEdit(Box::new(edit)), 50, le![group.0, 102u64, 104u128, 1u64, bytes])
    };
    let set = GroupSet { extra: Some("{}".into()), ..GroupSet::default() };
    let pin = GroupEdited::Pinned { seq: SeqId(2), is_pinned: true };
    vec![
        (create, 180, le![101u128, 102u64, 104u128, "club", 1u32, 103u64, "{}"]),
        edit(CHAT, GroupEdited::Set(set), le![23u8, [0u8; 9], "{}"]),
        edit(CHAT, GroupEdited::MemberExtra { user: BEN, extra: "{}".into() }, le![24u8, 103u64, "{}"]),
        edit(ConversationId::direct(ANN, BEN), pin, le![11u8, 2u64, true]),
    ]
}

fn member_cases() -> Vec<GoldenCase> {
    let (conversation, user) = (CHAT, ANN);
    let cursor = CursorMove { conversation, user, delivered: SeqId(1), read: SeqId(2), read_ordinal: Ordinal(3) };
    let personal = |what| Command::Personal(Personal { conversation, user, what });
    let marks = NewMarks {
        pinned: Some(true),
        muted_until: Some(TimeMs(1)),
        archived: Some(false),
        unread: None,
        hidden: None,
    };
    let (head, marks_bytes) = (le![101u128, 102u64], le![true, true, true, 1u64, true, false, false]);
    let hide = NewMarks { hidden: Some(false), ..marks };
    let retain = |retention| Command::Retain { conversation, retention };
    let trim = Command::Trim { conversation, before: SeqId(1), ordinal: Ordinal(2), time: TimeMs(3) };
    vec![
        (Command::MoveCursors(vec![cursor]), 9, le![1u32, head, 1u64, 2u64, 3u64]),
        (personal(PersonalChange::Mark(marks)), 60, le![head, 1u8, marks_bytes]),
        (personal(PersonalChange::Mark(hide)), 60, le![head, 5u8, marks_bytes, false]),
        (personal(PersonalChange::Clear { upto: SeqId(1), ordinal: Ordinal(2) }), 60, le![head, 2u8, 1u64, 2u64]),
        (personal(PersonalChange::Hide(SeqId(1))), 60, le![head, 3u8, 1u64]),
        (personal(PersonalChange::Draft("hi".into())), 60, le![head, 4u8, "hi"]),
        (personal(PersonalChange::Open), 60, le![head, 6u8]),
        (Command::OpenDirect { initiator: ANN, peer: BEN }, 6, le![102u64, 103u64]),
        (trim, 20, le![101u128, 1u64, 2u64, 3u64]),
        (retain(None), 24, le![101u128, false]),
        (retain(Some(Retention { age_ms: 1, records: 2 })), 24, le![101u128, true, 1u64, 2u64]),
    ]
}

fn message_cases() -> Vec<GoldenCase> {
    let (conversation, actor, request, checked_upto, seq) = (CHAT, ANN, REQUEST, 1, SeqId(2));
    let head = le![101u128, 102u64, 104u128, 1u64];
    let send = Send {
        conversation,
        sender: ANN,
        origin: ConnectionId(3),
        client_msg_id: request,
        kind: RecordKind(0),
        body_hash: BodyHash(4),
        checked_upto,
        body: "hi".into(),
    };
    let recall =
        Recall { conversation, actor, request, checked_upto, seq, ordinal: Ordinal(3), sender: BEN, by_operator: true };
    let (until, kind) = (TimeMs(3), RecordKind(4));
    let edit = Edit { conversation, actor, request, checked_upto, until, seq, kind, content: "hi".into() };
    let react = React { conversation, actor, request, checked_upto, seq, text: "ok".into(), is_added: true };
    let count = CountReactions { conversation, actor, request, checked_upto, seq };
    vec![
        (Command::Send(send), 1, le![101u128, 102u64, 3u64, 104u128, 4u64, 1u64, b"hi"]),
        (Command::Recall(recall), 21, le![head, 2u64, 3u64, 103u64, true]),
        (Command::Edit(Box::new(edit)), 61, le![head, 3u64, [1u8, 4, 0, 0], 2u64, b"hi"]),
        (Command::React(Box::new(react)), 62, le![head, 2u64, true, "ok"]),
        (Command::CountReactions(count), 63, le![head, 2u64]),
    ]
}

fn media_cases() -> Vec<GoldenCase> {
    let (media, owner, place) = (MEDIA, ANN, NodeId(3));
    let about = MediaAbout { conversation: CHAT, size: 1, hash: [2; 32], mime: "a/b".into(), name: "c".into() };
    let terms = UploadTerms { until: TimeMs(4), open_max: 5, day_bytes_max: 6 };
    let (message, name) = (MessageName { conversation: CHAT, sender: BEN, id: REQUEST }, le![101u128, 103u64, 104u128]);
    let release = MediaStep::Release { media, messages: vec![(CHAT, SeqId(1))], idle_before: TimeMs(2) };
    let created = le![102u64, 101u128, 1u64, [2u8; 32], "a/b", "c", 3u64, 4u64, 5u32, 6u64];
    // Each case has a command, its tag, and the expected encoding of the fields after the media id.
    let steps = [
        (MediaStep::Create { media, owner, about, place, terms }, 90, created),
        (MediaStep::Refer { media, owner, message, messages_max: 1 }, 91, le![102u64, name, 1u32]),
        (MediaStep::Settle { media, message, seq: SeqId(1) }, 92, le![name, 1u64]),
        (release, 93, le![1u32, 101u128, 1u64, 2u64]),
        (MediaStep::Bytes { media, place, are_there: true }, 94, le![3u64, true]),
        (MediaStep::ReferAvatar { media, of: CHAT, attempt: 1, avatars_max: 2 }, 130, le![101u128, 1u64, 2u32]),
        (MediaStep::SettleAvatar { media, owner, attempt: 1 }, 131, le![102u64, 1u64]),
        (MediaStep::ReleaseAvatar { media, attempt: 1 }, 132, le![1u64]),
        (MediaStep::PageOut { media, page: 1 }, 190, le![1u32]),
        (MediaStep::PageIn { media, page: 1 }, 191, le![1u32]),
    ];
    steps.map(|(step, kind, fields)| (Command::Media(Box::new(step)), kind, le![106u64, fields])).into()
}

fn push_cases() -> Vec<GoldenCase> {
    let register = |minter| {
        let (device, token) = ("phone".into(), sample_push_token());
        Command::Token(Box::new(TokenChange::Register { user: ANN, session: 1, device, token, minter }))
    };
    let unregister = |which| Command::Token(Box::new(TokenChange::Drop { user: ANN, which }));
    let from = |after| Command::Follow(Follow::From { name: "push".into(), after });
    let reached = Follow::Reached { name: "push".into(), begun: LogIndex(4), upto: LogIndex(5) };
    let woken = Follow::Woken(vec![Woken { conversation: CHAT, user: ANN, seq: SeqId(4) }]);
    vec![
        (register(0), 65, le![102u64, 1u64, "phone", "apns", "t"]),
        (register(7), 125, le![102u64, 1u64, "phone", "apns", "t", 7u32]),
        (unregister(TokenOf::Device("phone".into())), 66, le![102u64, 1u8, "phone"]),
        (
            unregister(TokenOf::Gone { token: sample_push_token(), upto: TimeMs(3) }),
            66,
            le![102u64, 2u8, "apns", "t", 3u64],
        ),
        (from(None), 67, le![1u8, "push", false]),
        (from(Some(LogIndex(4))), 67, le![1u8, "push", true, 4u64]),
        (Command::Follow(reached), 67, le![2u8, "push", 4u64, 5u64]),
        (Command::Follow(woken), 67, le![3u8, 1u32, 101u128, 102u64, 4u64]),
    ]
}

fn import_cases() -> Vec<GoldenCase> {
    let (conversation, import, user) = (CHAT, IMPORT, ANN);
    let head = le![101u128, 105u128];
    // A row is stored with its length and its version.
    let row = |fields: Vec<u8>| le![fields.len() as u32 + 1, 1u8, fields];
    let (name, password_phc, sessions) = ("ann".to_owned(), "phc".to_owned(), Vec::new());
    let account =
        UserRow { name, password_phc, created: TimeMs(2), sessions, sign_outs: 0, person: None, access: None };
    let claim = NameRow { user, request: REQUEST, confirmed: true, claimed: TimeMs(2) };
    let relation = Import::Relation { user, peer: BEN, row: RelationRow { peer: Peer::Known } };
    let (last_seq, last_ordinal, last_time) = (SeqId(2), Ordinal(3), TimeMs(5));
    let begin = ConversationRow {
        last_seq,
        last_ordinal,
        last_index: LogIndex(4),
        last_time,
        direct: None,
        group: None,
        upkeep: None,
        settings: None,
    };
    let member = row(le![2u8, 3u64, 4u64, 5u64, 6u64, 7u64, 8u64, 9u64, 10u64, 1u32, 11u64, 0u64]);
    let reactions = vec![Reaction { text: "ok".into(), count: 4 }];
    let messages =
        vec![Changed { seq: SeqId(2), edits: vec![SeqId(3)], reactions, is_untold: true, recalled_at: LogIndex(5) }];
    let reactors = vec![(SeqId(6), Reactor { user, reactions: 7, recent: [8, 9, 0] })];
    let changes = le![1u32, 2u64, 1u32, 3u64, 1u32, "ok", 4u32, true, 5u64, 1u32, 6u64, 102u64, 7u32, 2u8, 8u64, 9u64];
    let record = le![head, 2u64, 3u64, 102u64, 4u64, 104u128, 5u64, 6u64, 7u8];
    let end = Import::End { conversation, import, last_seq, last_ordinal, last_time, members: 6 };
    let steps = [
        (Import::Ids { last_record: ServerMsgId(1), last_user: user }, 30, le![1u64, 102u64]),
        (Import::Account { user, row: account }, 31, le![102u64, row(le![2u64, "ann", "phc", 0u32])]),
        (Import::Name { name: "ann".into(), row: claim }, 32, le!["ann", row(le![102u64, 104u128, true, 2u64])]),
        (Import::ExternalId { user, id: "Ab3X".into() }, 213, le![102u64, "Ab3X"]),
        (relation, 33, le![102u64, 103u64, row(le![2u8])]),
        (
            Import::Begin { conversation, import, row: begin },
            34,
            le![head, row(le![2u64, 3u64, 4u64, 5u64, false, false])],
        ),
        (
            Import::Members { conversation, import, members: vec![(user, member_row())] },
            35,
            le![head, 1u32, 102u64, member],
        ),
        (Import::Changes { conversation, import, messages, reactors }, 64, le![head, changes]),
        (Import::Paged { conversation, import, user, seqs: vec![SeqId(2)] }, 192, le![head, 102u64, 1u32, 2u64]),
        (imported_record(None), 36, le![record, false]),
        (imported_record(Some("hi".into())), 36, le![record, true, b"hi"]),
        (end, 37, le![head, 2u64, 3u64, 5u64, 6u32]),
        (Import::GiveUp { conversation, import }, 38, head.clone()),
    ];
    steps.map(|(step, kind, fields)| (Command::Import(Box::new(step)), kind, fields)).into()
}

fn member_row() -> MemberRow {
    MemberRow {
        role: Role::Admin,
        visible_from: SeqId(3),
        delivered: SeqId(4),
        read: SeqId(5),
        read_ordinal: Ordinal(6),
        join_ordinal: Ordinal(7),
        left_at: (Ordinal(8), TimeMs(9)),
        changed_at: LogIndex(10),
        intervals: vec![Interval { join: SeqId(11), end: None }].into(),
        woken: SeqId(0),
        personal: None,
        in_group: None,
        opened: false,
    }
}

fn imported_record(body: Option<Bytes>) -> Import {
    Import::Record(ImportedRecord {
        conversation: CHAT,
        import: IMPORT,
        seq: SeqId(2),
        ordinal: Ordinal(3),
        sender: ANN,
        server_msg_id: ServerMsgId(4),
        client_msg_id: REQUEST,
        body_hash: BodyHash(5),
        time: TimeMs(6),
        kind: RecordKind(7),
        body,
    })
}

fn sample_account_seed() -> AccountSeed {
    AccountSeed { password_phc: "phc".into() }
}

fn sample_push_token() -> Token {
    Token { provider: "apns".into(), token: "t".into() }
}
