//! The encoding of entries: values round-trip, and other input is rejected without a panic.

pub mod bots;
mod golden;
mod push_and_followers;

use bots::{bot_effect, bot_step};
use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConnectionId, ConversationId, HistoryId, LogIndex, MediaId, NodeId, Ordinal,
    SegmentOrdinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use logstore::segment::Level;
use proptest::collection::vec;
use proptest::prelude::*;
use push_and_followers::{follow, token_change, token_effect};
use skein_state::state::{
    AccountStatus, Changed, ConversationRow, DirectRow, Interval, MemberRow, MembershipBody, NameRow, News, Peer,
    PhcMark, Profile, Reaction, Reactor, RelationRow, Role, ShardState, UserRow, WhoMayWrite, WhoSees, send_at,
};
use skein_state::{
    AccountSeed, Batch, BatchBuilder, Befriended, Command, ContactChange, CountReactions, CursorMove, Edit, Effect,
    FriendStep, GroupChange, GroupEdit, GroupEdited, GroupSet, Import, ImportId, ImportedRecord, Joining, LinkId,
    MediaAbout, MediaStep, MessageName, NewMarks, Outcome, People, Personal, PersonalChange, React, Recall, Refusal,
    Retention, Send, Sessions, UploadTerms, encoded_len,
};

fn arbitrary_user() -> impl Strategy<Value = UserId> {
    any::<u64>().prop_map(UserId)
}
fn arbitrary_users() -> impl Strategy<Value = Vec<UserId>> {
    vec(arbitrary_user(), 0..6)
}
fn arbitrary_conversation_id() -> impl Strategy<Value = ConversationId> {
    any::<u128>().prop_map(ConversationId)
}
fn arbitrary_request_id() -> impl Strategy<Value = ClientMsgId> {
    any::<u128>().prop_map(ClientMsgId)
}
fn arbitrary_text() -> impl Strategy<Value = String> {
    "\\PC{0,12}"
}
fn arbitrary_account_seed() -> impl Strategy<Value = AccountSeed> {
    arbitrary_text().prop_map(|password_phc| AccountSeed { password_phc })
}

fn arbitrary_send() -> impl Strategy<Value = Command> {
    let ids = (arbitrary_conversation_id(), arbitrary_user(), any::<u64>(), arbitrary_request_id());
    (ids, any::<u8>(), any::<u64>(), any::<u64>(), vec(any::<u8>(), 0..300)).prop_map(
        |((conversation, sender, origin, client_msg_id), kind, hash, checked_upto, body)| {
            Command::Send(Send {
                conversation,
                sender,
                origin: ConnectionId(origin),
                client_msg_id,
                kind: RecordKind(kind),
                body_hash: BodyHash(hash),
                checked_upto,
                body: body.into(),
            })
        },
    )
}

fn arbitrary_effect() -> impl Strategy<Value = Effect> {
    prop_oneof![
        (arbitrary_user(), arbitrary_text(), prop::option::of(arbitrary_text()), arbitrary_account_seed())
            .prop_map(|(user, name, look, seed)| Effect::CreateAccount { user, name, look, seed }),
        (arbitrary_user(), arbitrary_text()).prop_map(|(user, name)| Effect::ConfirmName { name, user }),
        (arbitrary_user(), arbitrary_text(), arbitrary_request_id())
            .prop_map(|(user, name, request)| Effect::HoldName { name, user, request }),
        (arbitrary_user(), arbitrary_user()).prop_map(|(initiator, peer)| Effect::OpenPeer { initiator, peer }),
        (arbitrary_conversation_id(), arbitrary_user(), any::<[bool; 3]>()).prop_map(
            |(conversation, home_of, [low, high, exists])| {
                Effect::GrantDirect { conversation, home_of, low_may_send: low, high_may_send: high, exists }
            }
        ),
        (arbitrary_user(), arbitrary_user(), any::<bool>())
            .prop_map(|(initiator, peer, exists)| Effect::PeerAnswered { initiator, peer, exists }),
        (
            arbitrary_user(),
            arbitrary_user(),
            arbitrary_user(),
            arbitrary_contact_update(),
            arbitrary_text(),
            any::<bool>()
        )
            .prop_map(|(user, peer, by, news, greeting, in_vain)| {
                let change = Box::new(Befriended { user, peer, by, news, greeting });
                if in_vain { Effect::BefriendedInVain(change) } else { Effect::Befriended(change) }
            }),
        (arbitrary_contact_update(), arbitrary_user(), arbitrary_user(), arbitrary_conversation_id(), arbitrary_text())
            .prop_map(|(news, user, by, group, name)| Effect::OfGroup { news, user, by, group, name }),
        token_effect(),
        bot_effect(),
    ]
}

fn arbitrary_contact_update() -> impl Strategy<Value = News> {
    (0..News::ALL.len()).prop_map(|place| News::ALL[place])
}

fn arbitrary_password() -> impl Strategy<Value = Option<PhcMark>> {
    proptest::option::of(any::<u64>().prop_map(PhcMark))
}

fn arbitrary_account_command() -> impl Strategy<Value = People> {
    let texts =
        [arbitrary_text().boxed(), arbitrary_text().boxed(), arbitrary_text().boxed(), arbitrary_text().boxed()];
    let step = prop_oneof![
        arbitrary_text().prop_map(FriendStep::Ask),
        Just(FriendStep::Accept),
        Just(FriendStep::Reject),
        Just(FriendStep::Withdraw),
        Just(FriendStep::End),
    ];
    let change = prop_oneof![
        arbitrary_text().prop_map(ContactChange::Remark),
        any::<bool>().prop_map(ContactChange::Block),
        any::<bool>().prop_map(ContactChange::Star),
        vec(arbitrary_text(), 0..3).prop_map(ContactChange::Tag),
    ];
    let standing = prop_oneof![
        Just(AccountStatus::Good),
        Just(AccountStatus::Disabled),
        Just(AccountStatus::Deleted),
        any::<bool>().prop_map(|erase| AccountStatus::Leaving { erase }),
    ];
    let policy = prop_oneof![Just(WhoMayWrite::Everyone), Just(WhoMayWrite::Friends), Just(WhoMayWrite::Nobody)];
    let seen_by = prop_oneof![Just(WhoSees::WhoMayWrite), Just(WhoSees::Friends), Just(WhoSees::Nobody)];
    prop_oneof![
        (arbitrary_user(), any::<u64>(), any::<bool>()).prop_map(|(user, session, one)| People::SignOut {
            user,
            sessions: if one { Sessions::One(session) } else { Sessions::AllBut(session) },
        }),
        (arbitrary_user(), arbitrary_text(), any::<u64>(), arbitrary_password())
            .prop_map(|(user, password_phc, keep, old)| People::SetPassword { user, password_phc, keep, old }),
        (arbitrary_user(), standing).prop_map(|(user, standing)| People::SetStanding { user, standing }),
        (arbitrary_user(), texts).prop_map(|(user, [nickname, avatar, bio, extra])| People::SetProfile {
            user,
            profile: Profile { nickname, avatar, bio, extra },
        }),
        (arbitrary_user(), policy).prop_map(|(user, policy)| People::SetPolicy { user, policy }),
        (arbitrary_user(), seen_by).prop_map(|(user, by)| People::SetSeenBy { user, by }),
        (arbitrary_user(), arbitrary_users()).prop_map(|(user, peers)| People::Grant { user, peers }),
        (arbitrary_user(), any::<u64>()).prop_map(|(user, upto)| People::Granted { user, upto: LogIndex(upto) }),
        (arbitrary_user(), arbitrary_user(), change).prop_map(|(user, peer, change)| People::SetContact {
            user,
            peer,
            change
        }),
        (arbitrary_user(), arbitrary_user(), step).prop_map(|(user, peer, step)| People::Befriend { user, peer, step }),
        (arbitrary_user(), arbitrary_user(), arbitrary_request_id(), arbitrary_text(), vec(any::<u8>(), 0..300))
            .prop_map(|(to, from, request, name, content)| {
                People::Signal { to, from, request, name, content: content.into() }
            }),
    ]
}

fn arbitrary_cursor_move() -> impl Strategy<Value = CursorMove> {
    (arbitrary_conversation_id(), arbitrary_user(), any::<[u64; 3]>()).prop_map(
        |(conversation, user, [delivered, read, ordinal])| CursorMove {
            conversation,
            user,
            delivered: SeqId(delivered),
            read: SeqId(read),
            read_ordinal: Ordinal(ordinal),
        },
    )
}

fn arbitrary_bucket_range() -> impl Strategy<Value = (Bucket, Bucket, ShardId)> {
    any::<[u16; 3]>().prop_map(|[from, to, shard]| (Bucket(from), Bucket(to), ShardId(shard)))
}

fn arbitrary_member_row() -> impl Strategy<Value = MemberRow> {
    (any::<[u64; 8]>(), vec((any::<u64>(), prop::option::of(1..u64::MAX)), 0..3), 0..3usize).prop_map(
        |([visible_from, delivered, read, read_ordinal, join_ordinal, left, at, changed], intervals, role)| MemberRow {
            intervals: intervals
                .iter()
                .map(|(join, end)| Interval { join: SeqId(*join), end: end.map(SeqId) })
                .collect(),
            visible_from: SeqId(visible_from),
            role: [Role::Owner, Role::Admin, Role::Member][role],
            delivered: SeqId(delivered),
            read: SeqId(read),
            read_ordinal: Ordinal(read_ordinal),
            join_ordinal: Ordinal(join_ordinal),
            left_at: (Ordinal(left), TimeMs(at)),
            changed_at: LogIndex(changed),
            woken: SeqId(0),
            personal: None,
            in_group: None,
            opened: false,
        },
    )
}

fn arbitrary_conversation_row() -> impl Strategy<Value = ConversationRow> {
    ([0..u64::MAX, 0..u64::MAX, 0..u64::MAX, 0..u64::MAX], prop::option::of([0..4u8, 0..4u8])).prop_map(
        |([seq, ordinal, index, time], direct)| ConversationRow {
            last_seq: SeqId(seq),
            last_ordinal: Ordinal(ordinal),
            last_index: LogIndex(index),
            last_time: TimeMs(time),
            direct: direct.map(|[low, high]| DirectRow { heard: 3, exists: 3, low, high }),
            group: None,
            upkeep: None,
            settings: None,
        },
    )
}

fn arbitrary_imported_record() -> impl Strategy<Value = ImportedRecord> {
    let ids = (arbitrary_conversation_id(), any::<u128>(), arbitrary_user(), arbitrary_request_id());
    (ids, any::<[u64; 5]>(), any::<u8>(), prop::option::of(vec(any::<u8>(), 0..300))).prop_map(
        |((conversation, import, sender, client_msg_id), [seq, ordinal, server, hash, time], kind, body)| {
            ImportedRecord {
                conversation,
                import: ImportId(import),
                seq: SeqId(seq),
                ordinal: Ordinal(ordinal),
                kind: RecordKind(kind),
                sender,
                server_msg_id: ServerMsgId(server),
                client_msg_id,
                body_hash: BodyHash(hash),
                time: TimeMs(time),
                body: body.map(Bytes::from),
            }
        },
    )
}

fn arbitrary_import() -> impl Strategy<Value = Import> {
    let place = || (arbitrary_conversation_id(), any::<u128>().prop_map(ImportId));
    let account = (arbitrary_user(), arbitrary_text(), arbitrary_text(), any::<u64>());
    let name = (arbitrary_text(), arbitrary_user(), arbitrary_request_id(), any::<bool>(), any::<u64>());
    let peer = prop_oneof![Just(Peer::Asked), Just(Peer::Known), Just(Peer::Unknown)];
    prop_oneof![
        any::<[u64; 2]>()
            .prop_map(|[record, user]| Import::Ids { last_record: ServerMsgId(record), last_user: UserId(user) }),
        account.prop_map(|(user, name, password_phc, created)| {
            let (created, sessions) = (TimeMs(created), Vec::new());
            let row = UserRow { name, password_phc, created, sessions, sign_outs: 0, person: None, access: None };
            Import::Account { user, row }
        }),
        name.prop_map(|(name, user, request, confirmed, claimed)| {
            Import::Name { name, row: NameRow { user, request, confirmed, claimed: TimeMs(claimed) } }
        }),
        (arbitrary_user(), arbitrary_user(), peer)
            .prop_map(|(user, other, peer)| { Import::Relation { user, peer: other, row: RelationRow { peer } } }),
        (place(), arbitrary_conversation_row()).prop_map(|((conversation, import), row)| Import::Begin {
            conversation,
            import,
            row
        }),
        (place(), vec((arbitrary_user(), arbitrary_member_row()), 0..4))
            .prop_map(|((conversation, import), members)| Import::Members { conversation, import, members }),
        (place(), vec((any::<u64>(), vec(any::<u64>(), 0..3), arbitrary_text(), any::<u32>()), 0..3)).prop_map(
            |((conversation, import), changes)| {
                let changed = |(seq, edits, text, count): (u64, Vec<u64>, String, u32)| Changed {
                    seq: SeqId(seq),
                    edits: edits.into_iter().map(SeqId).collect(),
                    reactions: vec![Reaction { text, count }],
                    ..Changed::default()
                };
                let reactor = |(seq, _, _, reactions): &(u64, Vec<u64>, String, u32)| {
                    (SeqId(*seq), Reactor { user: UserId(*seq), reactions: *reactions, recent: [7, 0, 0] })
                };
                let reactors = changes.iter().map(reactor).collect();
                let messages = changes.into_iter().map(changed).collect();
                Import::Changes { conversation, import, messages, reactors }
            }
        ),
        arbitrary_imported_record().prop_map(Import::Record),
        (place(), any::<[u64; 3]>(), any::<u32>()).prop_map(
            |((conversation, import), [seq, ordinal, time], members)| {
                let (last_seq, last_ordinal, last_time) = (SeqId(seq), Ordinal(ordinal), TimeMs(time));
                Import::End { conversation, import, last_seq, last_ordinal, last_time, members }
            }
        ),
        place().prop_map(|(conversation, import)| Import::GiveUp { conversation, import }),
    ]
}

fn arbitrary_group_edit() -> impl Strategy<Value = GroupEdited> {
    let joining = prop_oneof![Just(Joining::Invited), Just(Joining::Requested), Just(Joining::Open)];
    let texts = prop::collection::vec(prop::option::of(arbitrary_text()), 4);
    let bits = any::<[Option<bool>; 3]>();
    prop_oneof![
        (texts, prop::option::of(joining), bits, any::<[Option<u32>; 2]>()).prop_map(
            |(mut texts, joining, [shows_history, admins_post, members_pin], [members_max, slow_seconds])| {
                let [name, avatar, description] = [texts.remove(0), texts.remove(0), texts.remove(0)];
                GroupEdited::Set(GroupSet {
                    name,
                    avatar,
                    description,
                    joining,
                    shows_history,
                    admins_post,
                    members_max,
                    slow_seconds,
                    members_pin,
                    extra: texts.remove(0),
                })
            }
        ),
        arbitrary_text().prop_map(GroupEdited::Announced),
        (any::<bool>(), arbitrary_users()).prop_map(|(admin, users)| GroupEdited::Roles { admin, users }),
        arbitrary_user().prop_map(GroupEdited::Transferred),
        (arbitrary_user(), any::<u64>()).prop_map(|(user, until)| GroupEdited::Muted { user, until: TimeMs(until) }),
        (arbitrary_user(), arbitrary_text()).prop_map(|(user, name)| GroupEdited::Nicknamed { user, name }),
        any::<(u128, u64, u32)>().prop_map(|(link, until, uses)| GroupEdited::Linked {
            link: LinkId(link),
            until: TimeMs(until),
            uses
        }),
        any::<u128>().prop_map(|link| GroupEdited::Unlinked(LinkId(link))),
        any::<(u64, bool)>().prop_map(|(seq, is_pinned)| GroupEdited::Pinned { seq: SeqId(seq), is_pinned }),
        (arbitrary_user(), arbitrary_text()).prop_map(|(user, extra)| GroupEdited::MemberExtra { user, extra }),
        arbitrary_users().prop_map(GroupEdited::Invited),
        Just(GroupEdited::Asked),
        arbitrary_users().prop_map(GroupEdited::Declined),
        Just(GroupEdited::Dissolved),
        any::<u64>().prop_map(GroupEdited::Lifetime),
    ]
}

fn arbitrary_settings_change() -> impl Strategy<Value = PersonalChange> {
    let is = || prop::option::of(any::<bool>());
    prop_oneof![
        (is(), prop::option::of(any::<u64>()), [is(), is(), is()]).prop_map(|(pinned, muted_until, others)| {
            let [archived, unread, hidden] = others;
            PersonalChange::Mark(NewMarks { pinned, muted_until: muted_until.map(TimeMs), archived, unread, hidden })
        }),
        any::<u64>().prop_map(|seq| PersonalChange::Hide(SeqId(seq))),
        "\\PC{0,9}".prop_map(|text| PersonalChange::Draft(text.into())),
        (0..u64::MAX, any::<u64>())
            .prop_map(|(upto, ordinal)| PersonalChange::Clear { upto: SeqId(upto), ordinal: Ordinal(ordinal) }),
    ]
}

fn arbitrary_media_command() -> impl Strategy<Value = MediaStep> {
    let media = || any::<u64>().prop_map(MediaId);
    let message = || {
        (arbitrary_conversation_id(), arbitrary_user(), arbitrary_request_id())
            .prop_map(|(conversation, sender, id)| MessageName { conversation, sender, id })
    };
    let about = (arbitrary_conversation_id(), any::<u64>(), any::<[u8; 32]>(), arbitrary_text(), arbitrary_text())
        .prop_map(|(conversation, size, hash, mime, name)| MediaAbout { conversation, size, hash, mime, name });
    let places = vec((arbitrary_conversation_id(), any::<u64>().prop_map(SeqId)), 0..4);
    prop_oneof![
        (media(), arbitrary_user(), about, any::<[u64; 3]>(), any::<u32>()).prop_map(
            |(media, owner, about, [place, until, day_bytes_max], open_max)| {
                let terms = UploadTerms { until: TimeMs(until), open_max, day_bytes_max };
                MediaStep::Create { media, owner, about, place: NodeId(place), terms }
            }
        ),
        (media(), arbitrary_user(), message(), any::<u32>())
            .prop_map(|(media, owner, message, messages_max)| MediaStep::Refer { media, owner, message, messages_max }),
        (media(), message(), any::<u64>()).prop_map(|(media, message, seq)| MediaStep::Settle {
            media,
            message,
            seq: SeqId(seq)
        }),
        (media(), places, any::<u64>()).prop_map(|(media, messages, idle_before)| MediaStep::Release {
            media,
            messages,
            idle_before: TimeMs(idle_before)
        }),
        (media(), any::<u64>(), any::<bool>()).prop_map(|(media, place, are_there)| MediaStep::Bytes {
            media,
            place: NodeId(place),
            are_there
        }),
    ]
}

fn arbitrary_command() -> impl Strategy<Value = Command> {
    let session = (arbitrary_user(), any::<u64>(), any::<[u8; 32]>(), any::<[u8; 32]>(), any::<u64>());
    prop_oneof![
        4 => arbitrary_send(),
        1 => (any::<u128>(), any::<u64>(), any::<u64>(), vec(arbitrary_bucket_range(), 0..5)).prop_map(
            |(history, incarnation, table_epoch, table)| Command::Init {
                history: HistoryId(history), incarnation, table_epoch, table,
            }
        ),
        1 => (arbitrary_text(), vec(arbitrary_text(), 0..3), arbitrary_account_seed(), arbitrary_request_id()).prop_map(|(name, looks, seed, request)| Command::ClaimName {
            name, looks, seed, request,
        }),
        1 => session.prop_map(|(user, session, presented, next, expires)| Command::RotateSession {
            user, session, presented, next, expires: TimeMs(expires),
        }),
        1 => (arbitrary_user(), any::<u64>(), any::<[u8; 32]>(), any::<u64>(), arbitrary_password()).prop_map(
            |(user, session, refresh_hash, expires, password)| Command::OpenSession {
                user, session, refresh_hash, expires: TimeMs(expires), password,
            }
        ),
        1 => (any::<u128>(), any::<u64>()).prop_map(|(history, incarnation)| Command::BeginHistory {
            history: HistoryId(history), incarnation,
        }),
        1 => (arbitrary_user(), arbitrary_user()).prop_map(|(initiator, peer)| Command::OpenDirect { initiator, peer }),
        1 => token_change().prop_map(|change| Command::Token(Box::new(change))),
        1 => follow().prop_map(Command::Follow),
        1 => (arbitrary_conversation_id(), arbitrary_user(), arbitrary_request_id(), arbitrary_text(), arbitrary_users()).prop_map(
            |(group, creator, request, name, members)| Command::GroupCreate { group, creator, request, name, members }
        ),
        1 => (arbitrary_conversation_id(), arbitrary_user(), (arbitrary_request_id(), any::<u64>(), arbitrary_user()), [arbitrary_users(), arbitrary_users()], any::<(u32, Option<u128>)>()).prop_map(
            |(group, actor, (request, checked_upto, heir), [add, remove], (members_max, link))| {
                // Make the member limit often zero (no limit), so that every command kind is generated.
                let members_max = members_max % 3;
                Command::GroupChange(GroupChange {
                    group, actor, request, checked_upto, heir, add, remove, members_max, link: link.map(LinkId),
                })
            }
        ),
        2 => (arbitrary_conversation_id(), arbitrary_user(), arbitrary_request_id(), any::<u64>(), arbitrary_group_edit(), arbitrary_users()).prop_map(
            |(group, actor, request, checked_upto, what, admins)| {
                Command::GroupEdit(Box::new(GroupEdit { group, actor, request, checked_upto, what, admins }))
            }
        ),
        1 => (arbitrary_conversation_id(), any::<[u64; 3]>()).prop_map(|(conversation, [before, ordinal, time])| Command::Trim {
            conversation, before: SeqId(before), ordinal: Ordinal(ordinal), time: TimeMs(time),
        }),
        1 => (arbitrary_conversation_id(), arbitrary_user(), arbitrary_request_id(), any::<[u64; 3]>(), arbitrary_user(), any::<bool>()).prop_map(
            |(conversation, actor, request, [checked_upto, seq, ordinal], sender, by_operator)| {
                let (seq, ordinal) = (SeqId(seq), Ordinal(ordinal));
                Command::Recall(Recall { conversation, actor, request, checked_upto, seq, ordinal, sender, by_operator })
            }
        ),
        1 => ((arbitrary_conversation_id(), arbitrary_user(), arbitrary_request_id()), any::<[u64; 3]>(), any::<u8>(), vec(any::<u8>(), 0..300)).prop_map(
            |((conversation, actor, request), [checked_upto, until, seq], kind, content)| {
                let (until, seq, kind, content) = (TimeMs(until), SeqId(seq), RecordKind(kind), content.into());
                let edit = Edit { conversation, actor, request, checked_upto, until, seq, kind, content };
                Command::Edit(Box::new(edit))
            }
        ),
        1 => ((arbitrary_conversation_id(), arbitrary_user(), arbitrary_request_id()), any::<[u64; 2]>(), arbitrary_text(), any::<bool>()).prop_map(
            |((conversation, actor, request), [checked_upto, seq], text, is_added)| {
                let seq = SeqId(seq);
                Command::React(Box::new(React { conversation, actor, request, checked_upto, seq, text, is_added }))
            }
        ),
        1 => (arbitrary_conversation_id(), arbitrary_user(), arbitrary_request_id(), any::<[u64; 2]>()).prop_map(
            |(conversation, actor, request, [checked_upto, seq])| {
                Command::CountReactions(CountReactions { conversation, actor, request, checked_upto, seq: SeqId(seq) })
            }
        ),
        1 => arbitrary_user().prop_map(|user| Command::Erase { user }),
        1 => arbitrary_redaction().prop_map(|step| Command::Redact(Box::new(step))),
        1 => ("[a-z]{1,9}", proptest::option::of("[a-z]{0,9}")).prop_map(|(name, value)| Command::Tell { name, value }),
        1 => (arbitrary_user(), any::<u64>()).prop_map(|(user, upto)| Command::Erased { user, upto: LogIndex(upto) }),
        1 => (arbitrary_conversation_id(), prop::option::of(any::<[u64; 2]>())).prop_map(|(conversation, retention)| {
            let retention = retention.map(|[age_ms, records]| Retention { age_ms, records });
            Command::Retain { conversation, retention }
        }),
        3 => arbitrary_import().prop_map(|step| Command::Import(Box::new(step))),
        3 => arbitrary_account_command().prop_map(|people| Command::People(Box::new(people))),
        3 => arbitrary_media_command().prop_map(|step| Command::Media(Box::new(step))),
        1 => bot_step().prop_map(|step| Command::Bot(Box::new(step))),
        2 => (arbitrary_conversation_id(), arbitrary_user(), arbitrary_settings_change())
            .prop_map(|(conversation, user, what)| Command::Personal(Personal { conversation, user, what })),
        1 => (arbitrary_conversation_id(), arbitrary_user(), any::<u64>())
            .prop_map(|(group, user, seq)| Command::Confirm { group, user, seq: SeqId(seq) }),
        1 => vec(arbitrary_cursor_move(), 0..4).prop_map(Command::MoveCursors),
        1 => (any::<u16>(), any::<u64>(), any::<u64>(), vec(arbitrary_effect(), 0..4)).prop_map(
            |(from, incarnation, first, effects)| Command::Effects { from: ShardId(from), incarnation, first, effects }
        ),
        1 => (any::<u16>(), any::<u64>(), any::<u64>()).prop_map(|(to, incarnation, upto)| Command::AckEffects {
            to: ShardId(to), incarnation, upto,
        }),
        1 => Just(Command::Seal),
        1 => Just(Command::Probe),
        1 => (any::<u64>(), any::<u64>(), any::<u8>(), 0..3u64).prop_map(|(first, last, level, drops)| Command::Merge {
            first: SegmentOrdinal(first), last: SegmentOrdinal(last), level: Level(level), drops: SegmentOrdinal(drops),
        }),
    ]
}

fn arbitrary_batch() -> impl Strategy<Value = Batch> {
    (any::<u64>(), vec(arbitrary_command(), 0..12)).prop_map(|(time, commands)| Batch { time: TimeMs(time), commands })
}

fn initialised_shard_state() -> ShardState {
    let init = Command::Init {
        history: HistoryId(1),
        incarnation: 1,
        table_epoch: 1,
        table: vec![(Bucket(0), Bucket(u16::MAX), ShardId(1))],
    };
    let mut state = ShardState::new(ShardId(1));
    state.apply(LogIndex(1), &Batch { time: TimeMs(1), commands: vec![init] }.encode());
    state
}

proptest! {
    #[test]
    fn batches_round_trip(batch in arbitrary_batch()) {
        let payload = batch.encode();
        prop_assert_eq!(payload.len(), 16 + batch.commands.iter().map(encoded_len).sum::<usize>());
        prop_assert_eq!(Batch::decode(&payload).unwrap(), batch);
    }

    #[test]
    fn a_builder_can_be_reused_for_several_entries(batches in vec(arbitrary_batch(), 1..5)) {
        let mut builder = BatchBuilder::new();
        for batch in batches {
            prop_assert!(builder.is_empty());
            let lens: Vec<_> = batch.commands.iter().map(|command| builder.add(command)).collect();
            prop_assert_eq!(builder.count() as usize, batch.commands.len());
            let payload = builder.finish(batch.time);
            prop_assert_eq!(lens.last().copied().unwrap_or(16), payload.len());
            prop_assert_eq!(payload, batch.encode());
        }
    }

    #[test]
    fn a_send_can_be_decoded_from_its_offset(batch in arbitrary_batch()) {
        let payload = batch.encode();
        let mut offset = 16;
        for command in &batch.commands {
            match command {
                Command::Send(send) => prop_assert_eq!(&send_at(&payload, offset).unwrap(), send),
                _ => prop_assert!(send_at(&payload, offset).is_err()),
            }
            offset += encoded_len(command) as u32;
        }
        prop_assert!(send_at(&payload, offset).is_err());
    }

    #[test]
    fn a_truncated_or_extended_entry_is_rejected(batch in arbitrary_batch(), cut in any::<prop::sample::Index>()) {
        let payload = batch.encode();
        prop_assert!(Batch::decode(&payload.slice(..cut.index(payload.len()))).is_err());
        let mut longer = payload.to_vec();
        longer.push(0);
        prop_assert!(Batch::decode(&longer.into()).is_err());
    }

    #[test]
    fn an_entry_with_a_flipped_bit_is_rejected_or_canonical(
        batch in arbitrary_batch(), place in any::<prop::sample::Index>(), bit in 0..8u8,
    ) {
        let mut bytes = batch.encode().to_vec();
        let place = place.index(bytes.len());
        bytes[place] ^= 1u8 << bit;
        let bytes = Bytes::from(bytes);
        if let Ok(decoded) = Batch::decode(&bytes) {
            prop_assert_eq!(decoded.encode(), bytes);
        }
    }

    #[test]
    fn applying_arbitrary_bytes_never_panics(
        bytes in vec(any::<u8>(), 0..200), offset in any::<u32>(), count in 0..4u32,
    ) {
        let mut state = initialised_shard_state();
        let mut framed = vec![1, 0, 0, 0];
        framed.extend(u64::MAX.to_le_bytes());
        framed.extend(count.to_le_bytes());
        framed.extend(&bytes);
        for payload in [Bytes::from(bytes), Bytes::from(framed)] {
            let _ = Batch::decode(&payload);
            let _ = send_at(&payload, offset);
            let _ = MembershipBody::decode(&payload);
            state.apply(state.applied().next(), &payload);
        }
    }

    #[test]
    fn applying_arbitrary_commands_never_panics(batches in vec(arbitrary_batch(), 1..6)) {
        let mut state = initialised_shard_state();
        for batch in batches {
            let applied = state.apply(state.applied().next(), &batch.encode());
            prop_assert_eq!(applied.outcomes.len(), batch.commands.len());
        }
        state.digest();
    }

    #[test]
    fn a_group_edit_body_round_trips(what in arbitrary_group_edit()) {
        let bytes = what.encode();
        prop_assert_eq!(GroupEdited::decode(&bytes), Some(what));
        prop_assert_eq!(GroupEdited::decode(&bytes[..bytes.len() - 1]), None);
        prop_assert_eq!(GroupEdited::decode(&[&bytes[..], &[0]].concat()), None);
    }

    #[test]
    fn a_membership_body_round_trips(
        actor in arbitrary_user(), joined in arbitrary_users(), left in arbitrary_users(), owner in prop_oneof![Just(UserId(0)), arbitrary_user()],
        bans in proptest::option::of((arbitrary_users(), any::<Option<u64>>())),
    ) {
        let bans = bans.map(|(users, until)| match until {
            Some(until) => Box::new(skein_state::BanChange::imposed(users, TimeMs(until))),
            None => Box::new(skein_state::BanChange::lifted(users)),
        });
        let body = MembershipBody { actor, joined, left, owner, bans };
        let bytes = body.encode();
        prop_assert_eq!(MembershipBody::decode(&bytes), Some(body));
        prop_assert_eq!(MembershipBody::decode(&bytes[..bytes.len() - 1]), None);
    }
}

#[test]
fn a_decoded_element_count_is_checked_before_allocation() {
    let mut bytes = Batch { time: TimeMs(0), commands: vec![Command::MoveCursors(vec![])] }.encode().to_vec();
    let count = bytes.len() - 4;
    bytes[count..].copy_from_slice(&u32::MAX.to_le_bytes());
    let refused = Batch::decode(&bytes.clone().into()).unwrap_err();
    assert_eq!((refused.offset, refused.what), (bytes.len(), "a list length that fits in the remaining bytes"));
    let applied = initialised_shard_state().apply(LogIndex(2), &bytes.into());
    assert_eq!(applied.outcomes, [Outcome::Refused(Refusal::Malformed)]);
}

#[test]
fn an_entry_has_the_documented_byte_layout() {
    let send = Send {
        conversation: ConversationId(0x0102),
        sender: UserId(3),
        origin: ConnectionId(4),
        client_msg_id: ClientMsgId(5),
        kind: RecordKind::TEXT,
        body_hash: BodyHash(6),
        checked_upto: 7,
        body: Bytes::from_static(b"hi"),
    };
    let payload = Batch { time: TimeMs(0x0a0b), commands: vec![Command::Send(send), Command::Seal] }.encode();
    let mut expected = vec![1, 0, 0, 0, 0x0b, 0x0a, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0];
    expected.extend([1, 1, 0, 0, 66, 0, 0, 0]);
    expected.extend(0x0102u128.to_le_bytes());
    expected.extend([3u64.to_le_bytes(), 4u64.to_le_bytes()].concat());
    expected.extend(5u128.to_le_bytes());
    expected.extend([6u64.to_le_bytes(), 7u64.to_le_bytes()].concat());
    expected.extend(b"hi");
    expected.extend([12, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(payload, expected);
}

fn arbitrary_redaction() -> impl Strategy<Value = skein_state::Redaction> {
    use skein_state::Redaction::{Record, Row, Searched};
    use skein_state::state::Key;
    prop_oneof![
        (arbitrary_conversation_id(), any::<[u64; 2]>()).prop_map(|(conversation, [seq, part])| Record {
            conversation,
            seq: SeqId(seq),
            part
        }),
        (arbitrary_conversation_id(), arbitrary_user(), any::<Vec<u64>>()).prop_map(|(of, user, texts)| Row {
            user,
            key: Key::Member(of, user),
            texts
        }),
        (arbitrary_user(), any::<u64>()).prop_map(|(user, upto)| Searched { user, upto: LogIndex(upto) }),
    ]
}
