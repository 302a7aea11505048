//! Tests of what a group stores for its former members, and from which format level on.

use std::hash::{DefaultHasher, Hash, Hasher};

use logstore::id::{ConversationId, UserId};
use skein_state::state::engine::row::Row;
use skein_state::state::{Key, MemberRow};
use skein_state::{Command, GroupEdited, GroupSet, Import, ImportId, Level, Outcome};

use super::log::{Log, START_MS, change, edit, id_at, users};

/// A group of users 10 to 13, owned by 10 and named "first".
struct GroupFixture {
    log: Log,
    id: ConversationId,
    requests: u64,
}

impl GroupFixture {
    fn new() -> GroupFixture {
        let mut log = Log::new();
        let id = log.group(1, &[10, 11, 12, 13]);
        let mut group = GroupFixture { log, id, requests: 1000 };
        group.rename("first");
        group
    }

    fn upgrade_to_level_3(&mut self) {
        for level in [Level::SECOND, Level::THIRD] {
            assert_eq!(self.log.one(Command::Level(level)), Outcome::Done);
        }
    }

    fn edit(&mut self, actor: u64, what: GroupEdited) {
        self.requests += 1;
        self.log.stored(edit(self.id, actor, what, id_at(START_MS, self.requests)));
    }

    fn rename(&mut self, name: &str) {
        self.edit(10, GroupEdited::Set(GroupSet { name: Some(name.into()), ..GroupSet::default() }));
    }

    fn change_members(&mut self, add: &[u64], remove: &[u64]) {
        self.requests += 1;
        let outcome = self.log.one(change(self.id, 10, add, remove, id_at(START_MS, self.requests)));
        assert!(matches!(outcome, Outcome::Group { .. }), "{outcome:?}");
    }

    fn member(&self, user: u64) -> &MemberRow {
        self.log.state.member(self.id, UserId(user)).unwrap()
    }

    fn group_name_seen_by_each_user(&self) -> [&str; 4] {
        [10, 11, 12, 13].map(|user| self.log.state.conversation(self.id).unwrap().name_for(self.member(user)))
    }
}

#[test]
fn each_former_member_still_sees_the_group_name_from_when_they_left() {
    let mut group = GroupFixture::new();
    group.change_members(&[], &[11]);
    group.upgrade_to_level_3();
    group.rename("second");
    group.change_members(&[], &[12]);
    group.rename("third");
    group.change_members(&[], &[13]);
    group.rename("fourth");
    assert_eq!(group.group_name_seen_by_each_user(), ["fourth", "first", "second", "third"]);
    group.change_members(&[11, 12], &[]);
    assert_eq!(group.member(12).in_group, None);
    group.change_members(&[], &[11]);
    group.rename("fifth");
    assert_eq!(group.group_name_seen_by_each_user(), ["fifth", "fourth", "fifth", "third"]);
    assert_eq!(group.log.replayed().digest(), group.log.state.digest());
}

#[test]
fn nothing_is_stored_for_former_members_below_level_3() {
    let mut group = GroupFixture::new();
    group.log.one(Command::Level(Level::SECOND));
    group.edit(10, GroupEdited::Roles { admin: true, users: users(&[11]) });
    group.edit(11, GroupEdited::Invited(users(&[20])));
    group.rename("second");
    group.change_members(&[], &[11]);
    assert_eq!(group.log.state.conversation(group.id).unwrap().upkeep, None);
    assert_eq!(group.member(11).in_group, None);
}

#[test]
fn rows_with_a_former_name_round_trip_and_are_imported_only_at_level_3() {
    let mut group = GroupFixture::new();
    group.upgrade_to_level_3();
    group.rename("second");
    group.change_members(&[], &[11]);
    let (conversation, import) = (group.id, ImportId(1));
    let (row, member) = (group.log.state.conversation(conversation).unwrap().clone(), group.member(11).clone());
    let rows = [
        (Key::Conversation(conversation), Row::Conversation(row.clone())),
        (Key::Member(conversation, UserId(11)), Row::Member(member.clone())),
    ];
    for (key, row) in rows {
        assert_eq!(Row::decode(&key, &row.encode()).unwrap(), row);
    }
    let members = vec![(UserId(11), member)];
    for step in [Import::Begin { conversation, import, row }, Import::Members { conversation, import, members }] {
        assert_eq!(Command::Import(Box::new(step)).level(), Level::THIRD);
    }
}

#[test]
fn a_member_row_without_fields_of_level_3_hashes_as_in_earlier_releases() {
    fn hash(value: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        hasher.finish()
    }
    let mut group = GroupFixture::new();
    group.edit(11, GroupEdited::Nicknamed { user: UserId(11), name: "eleven".into() });
    let row = group.member(11);
    let in_group = row.in_group.as_ref().map(|data| (data.wrote_at, &data.nickname, data.confirmed));
    let cursors = (row.delivered, row.read, row.read_ordinal, row.join_ordinal);
    let rest = (row.left_at, row.changed_at, row.woken, &row.personal, in_group);
    assert_eq!(hash(row), hash((&row.intervals, row.visible_from, row.role, cursors, rest)));
    assert_ne!(hash(row), hash(MemberRow { opened: true, ..row.clone() }));
}
