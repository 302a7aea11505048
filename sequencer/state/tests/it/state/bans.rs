//! Tests of bans, and of the limits on a group's ways in that become windows at format level 8.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use logstore::id::{ConversationId, Ordinal, SeqId, ShardId, TimeMs, UserId};
use skein_state::codec::{Field, Fields};
use skein_state::state::engine::row::Row;
use skein_state::state::engine::source::Scanned;
use skein_state::state::{
    Ban, BanRow, Brought, ExcerptRequest, GroupSettings, Key, MemberRow, MembershipBody, News, ShardState,
    StateExcerpt, StateSource, StateView,
};
use skein_state::{
    BanChange, BanTerms, Command, Effect, GroupBan, GroupChange, GroupEdited, GroupSet, Import, ImportId, Joining,
    Level, LinkId, Outcome, Redaction, Refusal,
};

use super::imports;
use super::log::{Log, START_MS, change, edit, id_at, refused, send, users};

const DAY_MS: u64 = 24 * 3600 * 1000;

fn log_at_level_8() -> Log {
    let mut log = Log::new();
    (2..=8).for_each(|level| assert_eq!(log.one(Command::Level(Level(level))), Outcome::Done));
    log
}

/// An open group that 10 owns, with the admins 11 and 12 and the members 13 and 14.
struct Group {
    log: Log,
    id: ConversationId,
}

impl Group {
    fn new() -> Group {
        let mut log = log_at_level_8();
        let id = log.group(1, &[10, 11, 12, 13, 14]);
        let mut group = Group { log, id };
        group.edit(10, GroupEdited::Roles { admin: true, users: users(&[11, 12]) });
        group.edit(10, GroupEdited::Set(GroupSet { joining: Some(Joining::Open), ..GroupSet::default() }));
        group
    }

    fn request(&self) -> logstore::id::ClientMsgId {
        id_at(self.log.now, self.log.entries.len() as u64)
    }

    fn edit(&mut self, actor: u64, what: GroupEdited) -> Outcome {
        self.log.one(edit(self.id, actor, what, self.request()))
    }

    fn change(&mut self, actor: u64, add: &[u64], remove: &[u64]) -> Outcome {
        self.log.one(change(self.id, actor, add, remove, self.request()))
    }

    fn command(&self, actor: u64, whom: &[u64], terms: Option<BanTerms>) -> Command {
        let (group, actor, request) = (self.id, UserId(actor), self.request());
        Command::GroupBan(Box::new(GroupBan { group, actor, request, checked_upto: 0, users: users(whom), terms }))
    }

    fn ban(&mut self, actor: u64, whom: &[u64], until: u64) -> Outcome {
        self.log.one(self.command(actor, whom, Some(BanTerms { until: TimeMs(until), reason: "spam".into() })))
    }

    fn unban(&mut self, actor: u64, whom: &[u64]) -> Outcome {
        self.log.one(self.command(actor, whom, None))
    }

    fn member(&self, user: u64) -> &MemberRow {
        self.log.state.member(self.id, UserId(user)).unwrap()
    }

    fn pending(&self) -> Vec<u64> {
        let settings = self.log.state.conversation(self.id).unwrap().settings.as_ref().unwrap();
        settings.pending.iter().map(|pending| pending.user.0).collect()
    }

    fn stored_ban(&self, user: u64) -> Option<Ban> {
        let state = &self.log.state;
        StateView::new(state, &mut Brought::default()).ban(self.id, UserId(user), state.time()).cloned()
    }

    /// The notifications that wait in the outbox.
    fn signals(&self) -> Vec<(News, u64)> {
        let effects = self.log.state.outbox(ShardId(1), usize::MAX).map(|(.., effects)| effects).unwrap_or_default();
        let signal = |effect| match effect {
            Effect::OfGroup { news, user, .. } => Some((news, user.0)),
            _ => None,
        };
        effects.into_iter().filter_map(signal).collect()
    }
}

fn is_stored(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Sent(_) | Outcome::Group { .. })
}

#[test]
fn a_ban_removes_its_user_and_closes_every_way_in_until_it_ends() {
    let mut group = Group::new();
    group.edit(10, GroupEdited::Linked { link: LinkId(7), until: TimeMs(u64::MAX), uses: 9 });
    group.edit(10, GroupEdited::Invited(users(&[20, 23])));
    group.edit(21, GroupEdited::Asked);
    let until = TimeMs(START_MS + 1000);
    let command = group.command(11, &[22, 13, 20, 21, 13], Some(BanTerms { until, reason: "spam".into() }));
    let applied = group.log.apply(std::slice::from_ref(&command));
    let [record] = &applied.records[..] else { panic!("{applied:?}") };
    let bans = Some(Box::new(BanChange::imposed(users(&[13, 20, 21, 22]), until)));
    let expected = MembershipBody { actor: UserId(11), left: users(&[13]), bans, ..MembershipBody::default() };
    assert_eq!(MembershipBody::decode(record.made_body.as_ref().unwrap()), Some(expected));
    assert!(!group.member(13).is_active() && group.log.state.conversations_of(UserId(22)).next().is_none());
    assert_eq!((group.pending(), group.signals().last()), (vec![23], Some(&(News::NotLetIn, 21))));
    let retried = group.log.stored(command);
    assert_eq!((retried.seq, retried.duplicate), (record.head.seq, true));
    assert_eq!(group.ban(10, &[13], until.0), Outcome::Done, "the terms are the same");

    for user in [13, 20, 21, 22] {
        let by_link = GroupChange::new(group.id, UserId(user), group.request(), users(&[user]), Vec::new());
        let outcomes = [
            group.log.one(Command::GroupChange(GroupChange { link: Some(LinkId(7)), ..by_link })),
            group.change(user, &[user], &[]),
            group.change(10, &[30, user], &[]),
            group.change(0, &[user], &[]),
            group.edit(14, GroupEdited::Invited(users(&[user]))),
            group.edit(user, GroupEdited::Asked),
        ];
        assert!(outcomes.iter().all(|outcome| *outcome == refused(Refusal::Banned)), "{user}: {outcomes:?}");
    }
    assert_eq!(group.change(40, &[13], &[]), refused(Refusal::NotMember), "a stranger learns of no ban");
    assert!(is_stored(group.unban(12, &[20])) && is_stored(group.change(20, &[20], &[])));
    assert_eq!(group.unban(12, &[20, 14]), Outcome::Done);
    group.log.now = until.0;
    assert!(is_stored(group.change(13, &[13], &[])));
    assert_eq!(group.log.replayed().digest(), group.log.state.digest());
}

#[test]
fn bans_follow_the_ranks_of_removals_and_need_level_8() {
    let mut group = Group::new();
    for (actor, user) in [(13, 14), (11, 12), (11, 11), (11, 10), (10, 10), (0, 10)] {
        assert_eq!(group.ban(actor, &[20, user], 0), refused(Refusal::NotAllowed), "{actor} bans {user}");
    }
    assert_eq!(group.ban(20, &[13], 0), refused(Refusal::NotMember));
    assert_eq!(group.ban(10, &[0], 0), refused(Refusal::NoSuchUser));
    assert_eq!(group.stored_ban(20), None);
    assert!(is_stored(group.ban(10, &[11], 0)) && is_stored(group.ban(0, &[12], 0)));
    assert_eq!(group.unban(11, &[11]), refused(Refusal::NotMember));
    assert_eq!(group.unban(13, &[11]), refused(Refusal::NotAllowed));

    group.log = Log::new();
    group.log.group(1, &[10]);
    assert_eq!(group.ban(10, &[13], 0), refused(Refusal::NeedsUpgrade));
}

#[test]
fn bans_cannot_change_in_a_dissolved_or_importing_group_or_with_an_expired_id() {
    let mut group = Group::new();
    let old = [group.command(10, &[13], Some(BanTerms::default())), group.command(10, &[13], None)];
    let before = group.log.state.conversation(group.id).unwrap().last_seq;
    let trim = Command::Trim { conversation: group.id, before, ordinal: Ordinal(0), time: TimeMs(START_MS) };
    assert_eq!(group.log.one(trim), Outcome::Done);
    (0..4).for_each(|_| group.log.seal_after(121_000));
    for mut command in old {
        *command.dedup_fields_mut().unwrap().1 = group.log.state.checked_upto();
        assert_eq!(group.log.one(command), refused(Refusal::Expired));
    }
    group.edit(10, GroupEdited::Dissolved);
    assert_eq!([group.ban(10, &[13], 0), group.unban(10, &[13])], [Refusal::Dissolved; 2].map(refused));

    let mut group = Group { log: log_at_level_8(), id: imports::group() };
    group.log.apply(&[imports::ids(), imports::begin(group.id)]);
    assert_eq!([group.ban(10, &[13], 0), group.unban(10, &[13])], [Refusal::Importing; 2].map(refused));
    let import: ImportId = group.log.state.conversation(group.id).unwrap().import().unwrap().import;
    for ban in [Some(Ban { by: UserId(10), since: TimeMs(1), until: TimeMs(0), reason: "spam".into() }), None] {
        let step = Import::Ban { conversation: group.id, import, user: UserId(13), ban: ban.clone() };
        assert_eq!(group.log.one(Command::Import(Box::new(step))), Outcome::Done);
        assert_eq!(group.stored_ban(13), ban);
    }
}

#[test]
fn an_erasure_clears_only_its_users_reasons_and_the_bans_stay() {
    let mut group = Group::new();
    group.ban(11, &[13], 0);
    for (erased, reason) in [(12, "spam"), (11, "")] {
        let step = Redaction::Row { user: UserId(erased), key: Key::Ban(group.id, UserId(13)), texts: Vec::new() };
        assert_eq!(group.log.one(Command::Redact(Box::new(step))), Outcome::Done);
        assert_eq!(group.stored_ban(13).unwrap().reason, reason);
    }
}

/// The rows of one segment.
struct SealedRows(BTreeMap<Bytes, Bytes>);

impl StateSource for SealedRows {
    fn is_empty(&self) -> bool {
        false
    }

    fn generation(&self) -> u64 {
        1
    }

    fn may_contain(&self, _key: &Key) -> bool {
        true
    }

    fn load(&self, key: &Key) -> io::Result<Option<Row>> {
        Ok(self.0.get(&key.encode()).map(|value| Row::decode(key, value).unwrap()))
    }

    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, rows_max: usize) -> io::Result<Scanned> {
        let wanted = self.0.keys().filter(|key| key.starts_with(prefix) && Some(&key[..]) > after);
        let keys: Vec<Key> = wanted.take(rows_max).map(|key| Key::decode(key).unwrap()).collect();
        let next_after = keys.last().filter(|_| keys.len() == rows_max).map(Key::encode);
        let rows = keys.into_iter().map(|key| (key.clone(), self.load(&key).unwrap().unwrap())).collect();
        Ok(Scanned { rows, next_after })
    }
}

/// Reads `state` as another node would: through encoded excerpts, for which the replica loads rows from `below`.
fn look_remotely<T>(state: &ShardState, below: &SealedRows, look: impl Fn(&StateView<'_>) -> T) -> T {
    let mut request = ExcerptRequest::default();
    loop {
        let (mut sent, mut response, mut brought) = (BytesMut::new(), BytesMut::new(), Brought::default());
        request.write_to(&mut sent);
        let received = ExcerptRequest::read_from(&mut Fields::new(&sent, 0)).unwrap();
        loop {
            let view = StateView::new(state, &mut brought);
            let rows = received.read(&view);
            if view.is_complete() {
                break rows.write_to(&mut response);
            }
            let missing = view.into_missing();
            brought.bring(missing, below).unwrap();
        }
        let excerpt = StateExcerpt::decode(ShardId(1), &request, &response.freeze()).unwrap();
        let view = excerpt.view();
        let found = look(&view);
        if view.is_complete() {
            return found;
        }
        request.add(view.into_missing());
    }
}

#[test]
fn bans_are_listed_in_pages_from_disk_and_memory_on_another_node() {
    let mut group = Group::new();
    let row_bytes = |group: &Group| Row::Conversation(group.log.state.conversation(group.id).unwrap().clone()).bytes();
    let (before, sealed) = (row_bytes(&group), Vec::from_iter((100..300).step_by(2)));
    group.ban(10, &sealed, 0);
    assert_eq!(row_bytes(&group), before);
    group.log.one(Command::Seal);
    let delta = group.log.state.frozen(1).unwrap();
    let below = Arc::new(SealedRows(delta.delta().map(|(key, value)| (key, value.unwrap())).collect()));
    assert_eq!(ShardState::from_rows(ShardId(1), below.0.clone()).unwrap().digest(), group.log.state.digest());
    let key = Key::Ban(group.id, UserId(100));
    let stored = [&[1, 1][..], &10u64.to_le_bytes(), &START_MS.to_le_bytes(), &[0; 8], &[4, 0, 0, 0], b"spam"].concat();
    assert_eq!((key.encode()[0], &below.0[&key.encode()][..]), (40, &stored[..]));
    assert_eq!(Row::Ban(BanRow(None)).encode()[..], [1, 0]);

    let mut rebuild = skein_state::state::Rebuild::new(ShardId(1));
    let is_resident = |key: &Bytes| Key::IN_MEMORY_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
    below.0.iter().filter(|(key, _)| is_resident(key)).for_each(|(key, row)| rebuild.add(key, Some(row)).unwrap());
    group.log.state = rebuild.finish_above(below.clone()).unwrap().unwrap();
    group.log.now += 3_600_000;
    for (user, terms) in [(101, Some(BanTerms::default())), (299, Some(BanTerms::default())), (102, None)] {
        let command = group.command(10, &[user], terms);
        skein_state::state::keys(&command, &mut |key| {
            if key != Key::Shard {
                group.log.state.load(key.clone(), below.load(&key).unwrap());
            }
        });
        group.log.stored(command);
    }
    let (mut listed, mut next) = (Vec::new(), Some(UserId(0)));
    while let Some(after) = next {
        let page = look_remotely(&group.log.state, &below, |view| {
            let mut page = view.ban_rows_after(group.id, after, 30);
            page.users.retain(|user| view.ban(group.id, *user, TimeMs(START_MS)).is_some());
            page
        });
        assert!(page.users.len() <= 30);
        listed.extend(page.users);
        next = page.next_after;
    }
    assert_eq!(listed, users(&[&[100, 101], &sealed[2..], &[299]].concat()));
}

#[test]
fn a_user_can_return_any_number_of_times_and_never_sees_what_they_missed() {
    let mut group = Group::new();
    let say = |group: &mut Group| group.log.stored(send(group.id, 10, group.request(), "a")).seq;
    let early: Vec<SeqId> = (0..5).map(|_| say(&mut group)).collect();
    let mut missed = Vec::new();
    for _ in 0..3 * MemberRow::INTERVALS_MAX {
        assert!(is_stored(group.change(13, &[], &[13])));
        missed.push(say(&mut group));
        assert!(is_stored(group.change(13, &[13], &[])));
    }
    let (latest, row) = (say(&mut group), group.member(13));
    assert_eq!(row.intervals.len(), MemberRow::INTERVALS_MAX);
    assert!(row.sees(latest) && early.iter().all(|seq| row.sees(*seq)) && !missed.iter().any(|seq| row.sees(*seq)));

    for _ in 0..3 * MemberRow::INTERVALS_MAX {
        group.change(14, &[], &[14]);
        group.change(14, &[14], &[]);
    }
    let last = group.log.state.conversation(group.id).unwrap().last_seq;
    assert!((1..=last.0).all(|seq| group.member(14).sees(SeqId(seq))), "whoever missed nothing loses nothing");
}

#[test]
fn old_invitations_and_requests_lapse_when_room_is_needed() {
    let mut group = Group::new();
    group.edit(20, GroupEdited::Asked);
    group.log.now += 1;
    let invited = Vec::from_iter(100..99 + GroupSettings::PENDING_MAX as u64);
    assert!(is_stored(group.edit(10, GroupEdited::Invited(users(&invited)))));
    group.log.now += 29 * DAY_MS;
    assert_eq!(group.edit(21, GroupEdited::Asked), refused(Refusal::LimitReached));
    group.log.now += DAY_MS;
    assert!(is_stored(group.edit(21, GroupEdited::Asked)));
    assert!(is_stored(group.edit(10, GroupEdited::Invited(users(&[100, 22])))));
    assert_eq!(group.pending(), [&[21, 22, 100], &invited[2..]].concat());
    assert!(!group.signals().iter().any(|(news, _)| *news == News::NotLetIn), "nobody has declined the request");
}
