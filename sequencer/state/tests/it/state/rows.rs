//! Tests of the on-disk encoding of state rows: values round-trip, encoded keys sort in the same order as decoded keys,
//! and invalid input is rejected without a panic.

use std::sync::Arc;

use logstore::Lifetime;
use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConversationId, HistoryId, LogIndex, MediaId, NodeId, Ordinal, SegmentOrdinal,
    SeqId, ShardId, TimeMs, UserId,
};
use logstore::segment::Level;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use skein_state::state::engine::row::Row;
use skein_state::state::{Access, SessionDevice, SessionUse};
use skein_state::state::{
    AccountStatus, AvatarRef, Begun, Changed, ChangesRow, ClusterMetadata, Contact, ConversationRow, DirectRow,
    EndedGeneration, ErasedRow, Erasure, Erasures, Figures, Floor, Follower, Followers, Friendship, GroupExtra,
    GroupRow, GroupSettings, Importing, InGroup, InboxRow, Interval, JoinLink, Key, Layout, MediaRow, MemberRow,
    MergedSpan, NameRow, OutboxHead, OwnRow, Peer, Pending, Person, PersonalRow, Pin, PlaceIndexStage, Profile,
    PushToken, PushTokensRow, Reaction, Reactor, ReactorsRow, Recalled, RedactionTarget, RelationRow, Role, SessionRow,
    ShardRow, Silenced, Trimmed, Unfinished, Upkeep, UploadsRow, UserRow, UserShardsRow, WhoMayWrite, WhoSees,
};
use skein_state::state::{OpenPeriod, Room};
use skein_state::{AccountSeed, Effect, ImportId, Joining, LinkId, Marks, MediaAbout, MessageName, Retention, Token};

use crate::codec::bots::bots;

/// Generates few distinct values, so that key fields are often equal and a later field decides the order.
fn any_id() -> impl Strategy<Value = u64> {
    prop_oneof![0..3u64, Just(255), Just(256), Just(u64::MAX), any::<u64>()]
}
fn any_counter() -> impl Strategy<Value = u64> {
    0..u64::MAX
}
fn any_user_id() -> impl Strategy<Value = UserId> {
    any_id().prop_map(UserId)
}
fn any_shard_id() -> impl Strategy<Value = ShardId> {
    prop_oneof![0..3u16, Just(256), any::<u16>()].prop_map(ShardId)
}
fn any_conversation_id() -> impl Strategy<Value = ConversationId> {
    (any_id(), any_id()).prop_map(|(high, low)| ConversationId(u128::from(high) << 64 | u128::from(low)))
}

fn any_key() -> impl Strategy<Value = Key> {
    prop_oneof![
        any_conversation_id().prop_map(Key::Conversation),
        (any_conversation_id(), any_user_id()).prop_map(|(conversation, user)| Key::Member(conversation, user)),
        any_user_id().prop_map(Key::User),
        "[ab\\PC]{0,4}".prop_map(Key::Name),
        any_user_id().prop_map(Key::ExternalId),
        any_user_id().prop_map(Key::LastSeen),
        (any_user_id(), any_user_id()).prop_map(|(user, peer)| Key::Relation(user, peer)),
        any_shard_id().prop_map(Key::Outbox),
        (any_shard_id(), any_id()).prop_map(|(to, page)| Key::OutboxPage(to, page)),
        any_shard_id().prop_map(Key::Inbox),
        Just(Key::Shard),
        any_conversation_id().prop_map(Key::trimmed),
        (any_conversation_id(), any_id()).prop_map(|(conversation, seq)| Key::recalled(conversation, SeqId(seq))),
        any_user_id().prop_map(Key::Erased),
        (any_user_id(), any_conversation_id()).prop_map(|(user, conversation)| Key::Place(user, conversation)),
        Just(Key::Figures),
        Just(Key::Facts),
        any_conversation_id().prop_map(Key::PushTokens),
        Just(Key::Followers),
        Just(Key::ClusterMap),
        (any_conversation_id(), any_id()).prop_map(|(conversation, page)| Key::Changes(conversation, page)),
        (any_conversation_id(), any_id(), any::<u8>()).prop_map(|(of, seq, part)| Key::Reactors(of, SeqId(seq), part)),
        any_id().prop_map(|media| Key::Media(MediaId(media))),
        any_user_id().prop_map(Key::Uploads),
        any_user_id().prop_map(Key::UserShards),
        (any_conversation_id(), any_user_id()).prop_map(|(group, user)| Key::Ban(group, user)),
        (any_conversation_id(), any_user_id(), any::<u32>()).prop_map(|(id, user, page)| Key::SeqPage(id, user, page)),
        (any_id(), any::<u32>()).prop_map(|(media, page)| Key::MediaPage(MediaId(media), page)),
        any_report_key().prop_map(Key::Reports),
        (any_conversation_id(), any_user_id()).prop_map(|(conversation, user)| Key::Requests(conversation, user)),
        (any_conversation_id(), any_user_id()).prop_map(|(conversation, user)| Key::Mentions(conversation, user)),
        (any_conversation_id(), any_id(), any::<u32>()).prop_map(|(id, root, page)| Key::Thread(id, SeqId(root), page)),
        (any_conversation_id(), any_user_id()).prop_map(|(group, user)| Key::Watcher(group, user)),
        any_user_id().prop_map(Key::Identity),
        (any_conversation_id(), any::<u64>(), any::<u8>())
            .prop_map(|(id, number, piece)| Key::KeyLog(id, number, piece)),
        any_conversation_id().prop_map(Key::Lifetimes),
        any_redacted().prop_map(|note| Key::Redacted(Box::new(note))),
    ]
}

fn any_group_row() -> impl Strategy<Value = GroupRow> {
    (any::<[u64; 4]>(), any::<u128>(), any::<u32>(), "\\PC{0,9}").prop_map(
        |([owner, creator, asked, created], request, member_count, name)| GroupRow {
            name,
            owner: UserId(owner),
            creator: UserId(creator),
            request: ClientMsgId(request),
            asked: BodyHash(asked),
            member_count,
            created: TimeMs(created),
        },
    )
}

fn any_direct_row() -> impl Strategy<Value = DirectRow> {
    [0..4u8, 0..4u8, 0..4u8, 0..4u8].prop_map(|[heard, exists, low, high]| DirectRow { heard, exists, low, high })
}

fn any_lifetimes() -> impl Strategy<Value = Vec<Lifetime>> {
    let lifetime = |(from, ms)| Lifetime { from: SeqId(from), ms };
    prop::collection::btree_map(1..99u64, any::<u64>(), 1..4)
        .prop_map(move |lifetimes| lifetimes.into_iter().map(lifetime).collect())
}

fn any_optional_conversation_state() -> impl Strategy<Value = Upkeep> {
    let floor = ([0..50u64, 0..50u64], any::<[u64; 2]>());
    let recalled = vec((1..100u64, 1..3u64, any::<[u64; 2]>()), 0..5);
    let retention = option::of(any::<[u64; 2]>());
    let import = option::of((any::<u128>(), any::<u64>(), any::<bool>(), option::of(any_direct_row())));
    let changed = option::of(any::<[u64; 2]>());
    let lifetimes = prop_oneof![Just(Vec::new()), any_lifetimes()];
    let drafts = prop::collection::btree_map(0..9u64, "\\PC{1,9}", 0..3);
    let former = (option::of("\\PC{0,9}"), prop::collection::btree_set(0..9u64, 0..2));
    (floor, recalled, retention, import, changed, lifetimes, drafts, former).prop_map(
        |(([before, ordinal], [time, trimmed_at]), steps, retention, import, changed, lifetimes, drafts, former)| {
            let (mut seq, mut recalled_ordinal) = (before, ordinal);
            let mut recalled = Vec::new();
            for (step, ordinal_step, [sender, recalled_at]) in steps {
                seq += step;
                recalled_ordinal += ordinal_step;
                recalled.push(Recalled {
                    seq: SeqId(seq),
                    ordinal: Ordinal(recalled_ordinal),
                    sender: UserId(sender),
                    recalled_at: LogIndex(recalled_at),
                });
            }
            Upkeep {
                floor: Floor {
                    before: SeqId(before),
                    ordinal: Ordinal(ordinal),
                    time: TimeMs(time),
                    trimmed_at: LogIndex(trimmed_at),
                },
                recalled,
                changed: changed.map(|[first, last]| (SeqId(first), SeqId(last))),
                lifetimes,
                first_name: former.0,
                paged_recalls: None,
                beyond_limit: Default::default(),
                last_imported_key: 0,
                encryption: changed.filter(|[_, last]| last % 3 == 0).map(|[from, number]| {
                    let (key, user) = (skein_key_formats::KeyId([from as u8; 16]), UserId(number));
                    let (valid, authors) = (vec![(key, user)], vec![user]);
                    let (from, newest) = (SeqId(from), Some(key));
                    Box::new(skein_state::state::Encryption {
                        from,
                        last_item: number,
                        newest,
                        valid,
                        authors,
                        ..Default::default()
                    })
                }),
                call: changed.filter(|[first, _]| first % 3 == 0).map(|[seq, time]| {
                    let (connection, heard_at) = (logstore::id::ConnectionId(time), TimeMs(time));
                    let caller =
                        skein_state::state::CallDevice { user: UserId(seq), endpoint: time, connection, heard_at };
                    let answer = (time % 2 == 0).then_some((caller, heard_at));
                    let (seq, rings_until) = (SeqId(seq), heard_at);
                    Box::new(skein_state::state::OpenCall { seq, is_video: true, rings_until, caller, answer })
                }),
                thread_roots: changed
                    .filter(|[first, _]| first % 2 == 0)
                    .map(|[first, last]| (SeqId(first), SeqId(last))),
                former_inviters: former.1.into_iter().map(UserId).collect(),
                drafts: drafts.into_iter().map(|(user, text)| (UserId(user), text.into())).collect(),
                retention: retention.map(|[age_ms, records]| Retention { age_ms, records }),
                import: import.map(|(import, at, is_over, before)| Importing {
                    import: ImportId(import),
                    at: LogIndex(at),
                    is_over,
                    before,
                }),
            }
        },
    )
}

fn any_group_settings() -> impl Strategy<Value = GroupSettings> {
    let joining = prop_oneof![Just(Joining::Invited), Just(Joining::Requested), Just(Joining::Open)];
    let lists = [(); 3].map(|()| prop::collection::btree_map(0..9u64, any::<[u64; 2]>(), 0..4));
    let links = prop::collection::btree_map(0..9u128, (any::<[u64; 2]>(), 1..u32::MAX), 0..4);
    let numbers = (any::<(u32, u64)>(), 0..3u32, links, option::of((1..u64::MAX, any::<u32>())));
    (["\\PC{0,9}", "\\PC{0,9}", "\\PC{0,9}"], joining, any::<[bool; 4]>(), numbers, lists).prop_map(
        |([avatar, description, announcement], joining, bits, numbers, [silenced, pending, pins])| {
            let ((members_max, muted_until), slow_seconds, links, announced) = numbers;
            let (announced, confirmed) = announced.unwrap_or((0, 0));
            let links =
                links.into_iter().map(|(id, ([by, until], uses))| (LinkId(id), UserId(by), TimeMs(until), uses));
            let [shows_history, admins_post, is_dissolved, members_pin] = bits;
            let silenced = silenced.into_iter().map(|(user, [until, _])| (UserId(user), TimeMs(until)));
            let pending = pending.into_iter().map(|(user, [by, since])| (UserId(user), UserId(by), TimeMs(since)));
            let pins = pins.into_iter().map(|(seq, [by, since])| (SeqId(seq), UserId(by), TimeMs(since)));
            let closed = is_dissolved.then_some((SeqId(u64::from(members_max) + 2), TimeMs(muted_until)));
            let users = shows_history.then_some(OpenPeriod { first: SeqId(u64::from(members_max) + 1), closed });
            let earlier = [members_pin, admins_post].map(|is_set| users.filter(|_| is_set && is_dissolved));
            GroupSettings {
                room: Room { users, guests: users.filter(|_| admins_post), watchers_post: members_pin, earlier },
                extra: GroupExtra::new(avatar.chars().skip(3).collect(), UserId(muted_until)),
                avatar,
                description,
                announcement,
                joining,
                shows_history,
                admins_post,
                is_dissolved,
                members_max,
                muted_until: TimeMs(muted_until),
                silenced: silenced.map(|(user, until)| Silenced { user, until }).collect(),
                pending: pending.map(|(user, by, since)| Pending { user, by, since }).collect(),
                slow_seconds,
                members_pin,
                pins: pins.map(|(seq, by, since)| Pin { seq, by, since }).collect(),
                announced: SeqId(announced),
                confirmed,
                links: links.map(|(id, by, until, uses)| JoinLink { id, by, until, uses }).collect(),
            }
        },
    )
}

fn conversation_row() -> impl Strategy<Value = ConversationRow> {
    let more = (option::of(any_optional_conversation_state()), option::of(any_group_settings()));
    ([any_counter(), any_counter()], any::<[u64; 2]>(), option::of(any_direct_row()), option::of(any_group_row()), more)
        .prop_map(|([seq, ordinal], [index, time], direct, group, (upkeep, settings))| ConversationRow {
            last_seq: SeqId(seq),
            last_ordinal: Ordinal(ordinal),
            last_index: LogIndex(index),
            last_time: TimeMs(time),
            direct,
            group: group.map(Box::new),
            upkeep: upkeep.map(Arc::new),
            settings: settings.filter(|settings| !settings.is_empty()).map(Arc::new),
        })
}

fn any_membership_interval() -> impl Strategy<Value = Interval> {
    (any::<u64>(), option::of(1..u64::MAX)).prop_map(|(join, end)| Interval { join: SeqId(join), end: end.map(SeqId) })
}

fn any_member_row() -> impl Strategy<Value = MemberRow> {
    let role = prop_oneof![Just(Role::Owner), Just(Role::Admin), Just(Role::Member)];
    let personal = (any::<[bool; 2]>(), any::<u64>(), vec(any::<u64>(), 0..4), option::of("\\PC{1,9}"), 0..2u64);
    let personal = personal.prop_map(|([pinned, archived], muted_until, mut hidden, draft, hidden_below)| {
        hidden.sort_unstable();
        hidden.dedup();
        let hidden_below = Ordinal(hidden_below);
        let marks = Marks { pinned, muted_until: TimeMs(muted_until), archived, unread: true, hidden_below };
        let draft = draft.map(|text| text.into());
        Arc::new(PersonalRow { marks, hidden: hidden.into_iter().map(SeqId).collect(), draft, paged_hidden: None })
    });
    let in_group = (1..u64::MAX, "\\PC{0,9}", any::<u64>(), option::of("\\PC{0,9}"), "\\PC{0,3}");
    let in_group = in_group.prop_map(|(wrote_at, nickname, confirmed, name_at_leave, extra)| {
        Arc::new(InGroup { wrote_at: TimeMs(wrote_at), nickname, confirmed: SeqId(confirmed), name_at_leave, extra })
    });
    let parts =
        (vec(any_membership_interval(), 0..4), role, any::<[u64; 9]>(), option::of(personal), option::of(in_group));
    parts.prop_map(|(intervals, role, n, personal, in_group)| MemberRow {
        intervals: intervals.into(),
        visible_from: SeqId(n[0]),
        role,
        delivered: SeqId(n[1]),
        read: SeqId(n[2]),
        read_ordinal: Ordinal(n[3]),
        join_ordinal: Ordinal(n[4]),
        left_at: (Ordinal(n[5]), TimeMs(n[6])),
        changed_at: LogIndex(n[7]),
        woken: SeqId(n[8] % 2),
        personal,
        in_group,
        opened: n[8] % 4 == 3,
    })
}

fn user_row() -> impl Strategy<Value = UserRow> {
    // These numbers are often both zero, so that every encoding version of the row is generated.
    let number = || prop_oneof![3 => Just(0u64), 1 => any_counter()];
    let session = (any::<[u64; 2]>(), any::<[[u8; 32]; 2]>(), number()).prop_map(
        |([session, expires], [next, previous], rotated)| SessionRow {
            session,
            refresh_hash: next,
            previous_hash: previous,
            expires: TimeMs(expires),
            rotated: TimeMs(rotated),
        },
    );
    let texts = ("\\PC{0,9}", "\\PC{0,9}");
    (texts, any::<u64>(), vec(session, 0..4), number(), option::of(any_person()), option::weighted(0.3, any_access()))
        .prop_map(|((name, password_phc), created, sessions, sign_outs, person, access)| UserRow {
            name,
            password_phc,
            created: TimeMs(created),
            sessions,
            sign_outs,
            person: person.map(Arc::new),
            access: access.map(Arc::new),
        })
}

fn any_access() -> impl Strategy<Value = Access> {
    let one = (any::<[u64; 2]>(), ("\\PC{0,9}", any::<u8>(), "\\PC{0,9}"), vec(any::<u64>(), 0..3)).prop_map(
        |([session, used], (name, class, client), tokens)| SessionUse {
            session,
            used: TimeMs(used),
            device: SessionDevice { name, class, client },
            tokens,
        },
    );
    (vec(one, 0..3), proptest::collection::btree_set(any::<u64>(), 0..3))
        .prop_map(|(uses, revoked)| Access { uses, revoked: revoked.into_iter().collect() })
}

fn any_person() -> impl Strategy<Value = Person> {
    use Friendship::{Asked, Friends, Invited, Nothing};
    let tags = proptest::collection::btree_set("[a-z]{1,4}", 0..3);
    let contact = (0..4usize, any::<[bool; 2]>(), ["[a-z]{0,4}", "[a-z]{0,4}"], any::<[u64; 2]>(), tags).prop_map(
        |(friendship, [is_blocked, is_starred], [remark, greeting], [since, changed_at], tags)| Contact {
            friendship: [Nothing, Asked, Invited, Friends][friendship],
            is_blocked,
            remark,
            is_starred,
            tags: tags.into_iter().collect(),
            greeting,
            since: TimeMs(since),
            changed_at: LogIndex(changed_at),
        },
    );
    let contacts = proptest::collection::btree_map(any_user_id(), contact, 0..4);
    let profile = ("[a-z]{0,4}", "[a-z]{0,4}", "[a-z]{0,4}", "[a-z]{0,4}");
    let bots = (bots(), proptest::collection::btree_map(any_user_id(), any_user_id(), 0..3));
    (any_account_status(), (0..3usize, 0..3usize), profile, contacts, any::<u64>(), bots).prop_map(
        |(standing, (policy, seen_by), (nickname, avatar, bio, extra), contacts, forgotten, (bots, blocked_bots))| {
            Person {
                blocked_bots,
                standing,
                policy: [WhoMayWrite::Everyone, WhoMayWrite::Friends, WhoMayWrite::Nobody][policy],
                seen_by: [WhoSees::WhoMayWrite, WhoSees::Friends, WhoSees::Nobody][seen_by],
                profile: Profile { nickname, avatar, bio, extra },
                contacts,
                forgotten: LogIndex(forgotten),
                bots,
            }
        },
    )
}

fn any_account_status() -> impl Strategy<Value = AccountStatus> {
    prop_oneof![
        Just(AccountStatus::Good),
        Just(AccountStatus::Disabled),
        Just(AccountStatus::Deleted),
        any::<bool>().prop_map(|erase| AccountStatus::Leaving { erase }),
    ]
}

fn name_row() -> impl Strategy<Value = NameRow> {
    (any::<[u64; 2]>(), any::<u128>(), any::<bool>()).prop_map(|([user, claimed], request, confirmed)| NameRow {
        user: UserId(user),
        request: ClientMsgId(request),
        confirmed,
        claimed: TimeMs(claimed),
    })
}

fn any_effect() -> impl Strategy<Value = Effect> {
    prop_oneof![
        (any_user_id(), "\\PC{0,9}").prop_map(|(user, name)| Effect::ConfirmName { name, user }),
        (any_user_id(), "\\PC{0,9}", option::of("\\PC{0,9}"), "\\PC{0,9}").prop_map(
            |(user, name, look, password_phc)| {
                Effect::CreateAccount { user, name, look, seed: AccountSeed { password_phc } }
            }
        ),
        (any_user_id(), "\\PC{0,9}", any::<u128>()).prop_map(|(user, name, request)| Effect::HoldName {
            name,
            user,
            request: ClientMsgId(request)
        }),
        (any_user_id(), any_user_id()).prop_map(|(initiator, peer)| Effect::OpenPeer { initiator, peer }),
    ]
}

fn erasures_of(list: Vec<[u64; 3]>) -> Erasures {
    let erasure =
        |[user, upto, asked]: [u64; 3]| Erasure { user: UserId(user), upto: LogIndex(upto), asked: TimeMs(asked) };
    let mut list: Vec<_> = list.into_iter().map(erasure).collect();
    list.sort_by_key(|erasure| erasure.user);
    list.dedup_by_key(|erasure| erasure.user);
    Erasures::of(list).unwrap()
}

fn any_unfinished_operations() -> impl Strategy<Value = Unfinished> {
    proptest::collection::btree_map(any_conversation_id(), any::<u64>(), 0..3).prop_map(|list| {
        Unfinished::of(list.into_iter().map(|(of, at)| Begun { of, at: LogIndex(at) }).collect()).unwrap()
    })
}

fn any_shard_own_row() -> impl Strategy<Value = OwnRow> {
    let range = any::<[u16; 3]>().prop_map(|[from, to, shard]| (Bucket(from), Bucket(to), ShardId(shard)));
    let numbers = (any::<[u64; 2]>(), 0..3_000_000_000_000u64, 0..5u8);
    let erasures = option::of(vec(any::<[u64; 3]>(), 0..4));
    (
        0..4096u16,
        option::of(any::<u128>()),
        vec(range, 0..3),
        numbers,
        any_segment_layout(),
        erasures,
        any_unfinished_operations(),
    )
        .prop_map(|(shard, history, table, ([incarnation, epoch], time, given), layout, erasures, unfinished)| {
            let mut own = OwnRow::new(ShardId(shard));
            own.history = history.map(HistoryId);
            own.incarnation = incarnation;
            own.set_table(epoch, table);
            own.advance(TimeMs(time));
            for n in 0..given {
                let id = own.next_server_msg_id();
                own.note_accepted(SeqId(u64::from(n)), id, BodyHash(epoch), n % 2 == 0);
                own.next_user_id();
            }
            own.layout = layout;
            own.unfinished = unfinished;
            if incarnation % 2 == 1 {
                (own.level, own.place_index) = (skein_state::Level::SIXTH, PlaceIndexStage::Filled);
            }
            (1..given).for_each(|n| own.encrypted.insert(ConversationId(u128::from(epoch) + u128::from(n))));
            if let Some(erasures) = erasures {
                own.trimmed = Trimmed { day: 1, on_day: epoch / 2, ever: epoch / 2 };
                own.erasures = erasures_of(erasures);
            }
            own
        })
}

fn any_segment_layout() -> impl Strategy<Value = Layout> {
    vec((1..9u64, 1..64u64, 0..=255u8, any::<u64>(), option::of(0..9u64)), 0..4).prop_map(|steps| {
        let mut next = 0;
        let spans = steps.into_iter().map(|(gap, count, level, asked_at, drops)| {
            let first = next + gap;
            // A level 0 compaction rewrites a single segment instead of merging several, so it is valid only if it
            // drops some data.
            next = if level == 0 { first } else { first + count };
            let drops = if level == 0 { drops.or(Some(0)) } else { drops };
            let heads_above = LogIndex(drops.map_or(0, |_| asked_at / 2));
            let drops = SegmentOrdinal(drops.map_or(0, |more| next + more));
            let [first, last] = [first, next].map(SegmentOrdinal);
            MergedSpan { first, last, level: Level(level), asked_at: LogIndex(asked_at), drops, heads_above }
        });
        Layout::of(spans.collect()).unwrap()
    })
}

fn shard_row() -> impl Strategy<Value = ShardRow> {
    let ended = ([any_counter(), any_counter()], any::<u64>()).prop_map(|([number, after], ended)| EndedGeneration {
        number,
        after: LogIndex(after),
        ended: TimeMs(ended),
    });
    ([any_counter(), any_counter()], any_shard_own_row(), option::of(any::<u64>()), vec(ended, 0..3)).prop_map(
        |([applied, generation], own, floor, window)| ShardRow {
            applied: LogIndex(applied),
            generation,
            own,
            floor: floor.map(TimeMs),
            window,
        },
    )
}

/// Generates a state row with the edits and reactions of messages whose seq_ids are 1 to 31.
fn changes_row() -> impl Strategy<Value = ChangesRow> {
    let reaction = ("\\PC{0,9}", any::<u32>()).prop_map(|(text, count)| Reaction { text, count });
    let changed = (vec(1..9u64, 0..4), vec(reaction, 0..4), any::<bool>(), any::<u64>());
    prop::collection::btree_map(1..32u64, changed, 0..4).prop_map(|messages| {
        let changed =
            |(seq, (steps, reactions, is_untold, recalled_at)): (u64, (Vec<u64>, Vec<Reaction>, bool, u64))| {
                let edits = steps.into_iter().scan(seq, |at, step| {
                    *at += step;
                    Some(SeqId(*at))
                });
                let edits = edits.collect();
                Changed { seq: SeqId(seq), edits, reactions, is_untold, recalled_at: LogIndex(recalled_at) }
            };
        ChangesRow { messages: messages.into_iter().map(changed).collect() }
    })
}

fn any_reacting_users_row() -> impl Strategy<Value = ReactorsRow> {
    let recent = vec(1..u64::MAX, 0..4).prop_map(|ids| {
        let mut recent = [0; 3];
        recent[..ids.len()].copy_from_slice(&ids);
        recent
    });
    prop::collection::btree_map(any::<u64>(), (any::<u32>(), recent), 0..4).prop_map(|reactors| {
        let reactor = |(user, (reactions, recent))| Reactor { user: UserId(user), reactions, recent };
        ReactorsRow { reactors: reactors.into_iter().map(reactor).collect() }
    })
}

fn any_media_row() -> impl Strategy<Value = MediaRow> {
    let about = (any_conversation_id(), any::<u64>(), any::<[u8; 32]>(), "[a-z/]{0,9}", "\\PC{0,9}")
        .prop_map(|(conversation, size, hash, mime, name)| MediaAbout { conversation, size, hash, mime, name });
    let message = (any_conversation_id(), any_user_id(), any::<u128>())
        .prop_map(|(conversation, sender, id)| MessageName { conversation, sender, id: ClientMsgId(id) });
    let sending = vec((message, any::<u64>().prop_map(TimeMs)), 0..3);
    let messages = vec((any_conversation_id(), any_id().prop_map(SeqId)), 0..3);
    let avatar =
        (any_conversation_id(), any::<[u64; 2]>(), any::<bool>()).prop_map(|(of, [attempt, since], is_settled)| {
            let mut avatar = AvatarRef::default();
            (avatar.of, avatar.attempt, avatar.since, avatar.is_settled) = (of, attempt, TimeMs(since), is_settled);
            avatar
        });
    let there = (1..u64::MAX, about, any::<[u64; 3]>(), any::<[bool; 2]>(), sending, messages, vec(avatar, 0..3))
        .prop_map(
            |(owner, about, [place, until, idle_since], [is_uploaded, is_leaving], sending, messages, avatars)| {
                MediaRow {
                    avatars: if is_leaving { Vec::new() } else { avatars },
                    owner: UserId(owner),
                    about: Arc::new(about),
                    place: NodeId(place),
                    is_uploaded,
                    until: TimeMs(until),
                    is_leaving,
                    idle_since: TimeMs(idle_since),
                    sending,
                    messages,
                    pages: if is_leaving { 0 } else { (until % 3) as u32 },
                }
            },
        );
    prop_oneof![1 => Just(MediaRow::default()), 5 => there]
}

fn any_key_and_row() -> impl Strategy<Value = (Key, Row)> {
    let (of, member_of) = (Key::Conversation(ConversationId(1)), Key::Member(ConversationId(1), UserId(1)));
    let peer = prop_oneof![Just(Peer::Asked), Just(Peer::Known), Just(Peer::Unknown)];
    let head = (1..u64::MAX / 2, 0..u64::MAX / 2).prop_map(|(first, count)| OutboxHead { first, count });
    let inbox = (any::<u64>(), any_counter()).prop_map(|(incarnation, last)| InboxRow { incarnation, last });
    prop_oneof![
        conversation_row().prop_map(move |row| (of.clone(), Row::Conversation(row))),
        any_member_row().prop_map(move |row| (member_of.clone(), Row::Member(row))),
        user_row().prop_map(|row| (Key::User(UserId(1)), Row::User(row))),
        "\\PC{0,9}"
            .prop_map(|id| (Key::ExternalId(UserId(1)), Row::ExternalId(skein_state::state::ExternalIdRow { id }))),
        name_row().prop_map(|row| (Key::Name("n".into()), Row::Name(row))),
        peer.prop_map(|peer| (Key::Relation(UserId(1), UserId(2)), Row::Relation(RelationRow { peer }))),
        head.prop_map(|head| (Key::Outbox(ShardId(1)), Row::Outbox(head))),
        vec(any_effect(), 0..4).prop_map(|effects| (Key::OutboxPage(ShardId(1), 0), Row::OutboxPage(effects))),
        inbox.prop_map(|row| (Key::Inbox(ShardId(1)), Row::Inbox(row))),
        shard_row().prop_map(|row| (Key::Shard, Row::Shard(Box::new(row)))),
        any_id().prop_map(|seq| (Key::trimmed(ConversationId(1)), Row::Trimmed(SeqId(seq)))),
        Just((Key::recalled(ConversationId(1), SeqId(1)), Row::Recalled)),
        any::<[u64; 2]>().prop_map(|[upto, asked]| {
            (Key::Erased(UserId(1)), Row::Erased(ErasedRow { upto: LogIndex(upto), asked: TimeMs(asked) }))
        }),
        Just((Key::Place(UserId(1), ConversationId::group(1)), Row::Place)),
        vec(("[a-z/]{1,9}", "[a-z ]{0,9}"), 0..4).prop_map(|facts| {
            let facts: std::collections::BTreeMap<String, String> = facts.into_iter().collect();
            (Key::Facts, Row::Facts(ClusterMetadata::of(facts.into_iter().collect()).unwrap()))
        }),
        vec((any::<[u64; 3]>(), ["[a-z]{0,9}", "[a-z]{0,9}", "[a-z]{0,9}"]), 0..4).prop_map(|tokens| {
            let token = |([user, since, session], [provider, token, device]): ([u64; 3], [String; 3])| PushToken {
                user: UserId(user),
                token: Token { provider, token },
                since: TimeMs(since),
                session,
                device,
                minter: (since % 3) as u32,
            };
            let row = PushTokensRow(tokens.into_iter().map(token).collect());
            (Key::PushTokens(ConversationId(1)), Row::PushTokens(row))
        }),
        vec(("[a-z/]{1,9}", any::<[u64; 2]>()), 0..4).prop_map(|followers| {
            let at = |(name, [upto, begun]): (String, [u64; 2])| {
                (name, Follower { upto: LogIndex(upto), begun: LogIndex(begun) })
            };
            (Key::Followers, Row::Followers(Followers(followers.into_iter().map(at).collect())))
        }),
        changes_row().prop_map(|row| (Key::Changes(ConversationId(1), 0), Row::Changes(row))),
        any_reacting_users_row().prop_map(|row| (Key::Reactors(ConversationId(1), SeqId(1), 0), Row::Reactors(row))),
        any::<u64>().prop_map(|conversations| (Key::Figures, Row::Figures(Figures { conversations }))),
        any_media_row().prop_map(|row| (Key::Media(MediaId(1)), Row::Media(row))),
        (any::<[u64; 2]>(), vec(any::<[u64; 2]>(), 0..3)).prop_map(|([day, bytes_on_day], open)| {
            let open = open.into_iter().map(|[media, until]| (MediaId(media), TimeMs(until))).collect();
            (Key::Uploads(UserId(1)), Row::Uploads(UploadsRow { day, bytes_on_day, open }))
        }),
        vec(any_shard_id(), 0..12).prop_map(|shards| {
            let row = shards.into_iter().fold(UserShardsRow::default(), |row, shard| row.with(shard).unwrap_or(row));
            (Key::UserShards(UserId(1)), Row::UserShards(row))
        }),
        any_lifetimes().prop_map(|lifetimes| (Key::Lifetimes(ConversationId(1)), Row::Lifetimes(lifetimes))),
    ]
}

proptest! {
    #[test]
    fn keys_round_trip_and_encoding_preserves_their_order(one in any_key(), other in any_key()) {
        prop_assert_eq!(Key::decode(&one.encode()), Ok(one.clone()));
        prop_assert_eq!(one.encode().cmp(&other.encode()), one.cmp(&other));
    }

    #[test]
    fn a_corrupt_key_is_rejected_or_decodes_to_another_key(key in any_key(), place in any::<prop::sample::Index>(), bit in 0..8u8) {
        let mut bytes = key.encode().to_vec();
        bytes.push(0);
        prop_assert!(Key::decode(&bytes).is_err() || matches!(key, Key::Name(_)));
        bytes.pop();
        let place = place.index(bytes.len());
        if !matches!(key, Key::Name(_)) || place == 0 {
            prop_assert!(Key::decode(&bytes[..place]).is_err());
        }
        bytes[place] ^= 1u8 << bit;
        if let Ok(damaged) = Key::decode(&bytes) {
            prop_assert_eq!(&damaged.encode()[..], &bytes[..]);
            prop_assert_ne!(damaged, key);
        }
    }

    #[test]
    fn rows_round_trip((key, row) in any_key_and_row()) {
        let bytes = row.encode();
        prop_assert_eq!(Row::decode(&key, &bytes), Ok(row));
    }

    #[test]
    fn a_truncated_or_extended_row_is_rejected((key, row) in any_key_and_row()) {
        let mut bytes = row.encode().to_vec();
        for len in 0..bytes.len() {
            prop_assert!(Row::decode(&key, &bytes[..len]).is_err());
        }
        bytes.push(0);
        prop_assert!(Row::decode(&key, &bytes).is_err());
    }

    #[test]
    fn a_row_with_a_flipped_bit_is_rejected_or_reencodes_to_the_same_bytes(
        (key, row) in any_key_and_row(), place in any::<prop::sample::Index>(), bit in 0..8u8,
    ) {
        let mut bytes = row.encode().to_vec();
        let place = place.index(bytes.len());
        bytes[place] ^= 1u8 << bit;
        if let Ok(decoded) = Row::decode(&key, &bytes) {
            prop_assert_eq!(&decoded.encode()[..], &bytes[..]);
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(key in any_key(), mut bytes in vec(any::<u8>(), 0..120)) {
        let _ = Key::decode(&bytes);
        let _ = Row::decode(&key, &bytes);
        bytes.insert(0, 1);
        let _ = Row::decode(&key, &bytes);
    }
}

#[test]
fn a_decoded_item_count_is_checked_before_allocation() {
    let mut page = vec![1];
    page.extend(u32::MAX.to_le_bytes());
    let refused = Row::decode(&Key::OutboxPage(ShardId(1), 0), &page).unwrap_err();
    assert_eq!((refused.offset, refused.what), (5, "a list length that fits in the remaining bytes"));
}

#[test]
fn keys_and_rows_have_the_documented_byte_layout() {
    let member = Key::Member(ConversationId(0x0102), UserId(3));
    let mut expected = vec![2];
    expected.extend(0x0102u128.to_be_bytes());
    expected.extend(3u64.to_be_bytes());
    assert_eq!(&member.encode()[..], expected);
    let row = ConversationRow {
        last_seq: SeqId(5),
        last_ordinal: Ordinal(4),
        last_index: LogIndex(3),
        last_time: TimeMs(2),
        direct: Some(DirectRow { heard: 3, exists: 3, low: 1, high: 2 }),
        group: None,
        upkeep: None,
        settings: None,
    };
    let mut expected = vec![1];
    expected.extend([5u64, 4, 3, 2].map(u64::to_le_bytes).concat());
    expected.extend([1, 3, 3, 1, 2, 0]);
    assert_eq!(&Row::Conversation(row).encode()[..], expected);
}

#[test]
fn presence_visibility_uses_bits_that_old_rows_leave_zero() {
    let said = |policy, seen_by| Person { policy, seen_by, ..Person::default() }.encode()[1];
    assert_eq!(said(WhoMayWrite::Nobody, WhoSees::WhoMayWrite), 2);
    assert_eq!(said(WhoMayWrite::Friends, WhoSees::Nobody), 9);
}

#[test]
fn blocked_bots_follow_the_other_fields_of_an_account() {
    let mut expected = Person::default().encode().to_vec();
    expected[1] = 32;
    expected.extend([&1u32.to_le_bytes()[..], &7u64.to_le_bytes(), &9u64.to_le_bytes()].concat());
    assert_eq!(Person { blocked_bots: [(UserId(7), UserId(9))].into(), ..Person::default() }.encode(), expected);
}

#[test]
fn newer_group_settings_are_appended_after_the_old_fields() {
    let group = GroupRow {
        name: String::new(),
        owner: UserId(1),
        creator: UserId(1),
        request: ClientMsgId(0),
        asked: BodyHash(0),
        member_count: 1,
        created: TimeMs(0),
    };
    let settings = GroupSettings { admins_post: true, ..GroupSettings::default() };
    let plain = ConversationRow {
        last_seq: SeqId(1),
        last_ordinal: Ordinal(0),
        last_index: LogIndex(3),
        last_time: TimeMs(2),
        direct: None,
        group: Some(Box::new(group)),
        upkeep: None,
        settings: None,
    };
    let says_more = ConversationRow { settings: Some(Arc::new(settings)), ..plain.clone() };
    let (plain, says_more) = (Row::Conversation(plain).encode(), Row::Conversation(says_more).encode());
    assert_eq!((plain[0], says_more[0]), (1, 4));
    assert_eq!(says_more[1..plain.len()], plain[1..]);
    let mut part = vec![3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1, 0];
    part.extend([0; 4 + 8 + 4 + 4]);
    part.push(0);
    assert_eq!(says_more[plain.len()..], part);
}

fn any_redacted() -> impl Strategy<Value = RedactionTarget> {
    prop_oneof![
        (any_conversation_id(), any_id(), any_id()).prop_map(|(of, seq, part)| RedactionTarget::Record(
            of,
            SeqId(seq),
            part
        )),
        (any_conversation_id(), any_user_id()).prop_map(|(of, user)| RedactionTarget::Row(Key::Member(of, user))),
        any_user_id().prop_map(|user| RedactionTarget::Row(Key::User(user))),
        (any_conversation_id(), any_id(), any_id()).prop_map(|(of, seq, last)| RedactionTarget::Changes(
            of,
            SeqId(seq),
            SeqId(last)
        )),
        (any_conversation_id(), any_id()).prop_map(|(of, seq)| RedactionTarget::Hidden(of, SeqId(seq))),
        (any_user_id(), any_id()).prop_map(|(user, upto)| RedactionTarget::Searched(user, LogIndex(upto))),
    ]
}

fn any_report_key() -> impl Strategy<Value = skein_state::state::ReportKey> {
    use skein_state::state::ReportKey;
    prop_oneof![
        any_id().prop_map(ReportKey::Report),
        any_id().prop_map(ReportKey::Statuses),
        (any_user_id(), any_id()).prop_map(|(reporter, subject)| ReportKey::Latest(reporter, subject)),
        any_user_id().prop_map(ReportKey::Reporter),
        Just(ReportKey::Queue),
    ]
}

#[test]
fn the_first_range_that_holds_a_bucket_decides_its_owner() {
    let ranges = [(0, 9, 1), (10, 19, 2), (19, 29, 1), (25, 39, 2), (50, 59, 2), (45, 50, 1)];
    let mut own = OwnRow::new(ShardId(1));
    own.set_table(1, ranges.map(|(from, to, shard)| (Bucket(from), Bucket(to), ShardId(shard))).to_vec());
    let owned: Vec<u16> = (0..100).filter(|bucket| own.owns(Bucket(*bucket))).collect();
    assert_eq!(owned, Vec::from_iter((0..10).chain(20..30).chain(45..50)));
}
