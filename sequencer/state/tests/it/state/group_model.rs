//! Applies random settings and membership changes to a group, and compares the results with a model of the group rules.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{ConversationId, TimeMs, UserId};
use proptest::collection::vec;
use proptest::prelude::*;
use skein_state::state::Role;
use skein_state::{Command, GroupEdited, GroupSet, Joining, Outcome, Refusal};

use super::log::{Log, START_MS, change, edit, id_at, send, users};

#[derive(Clone, Copy, Debug)]
enum GroupOp {
    Write,
    Add(u64),
    Remove(u64),
    Joining(Joining),
    AdminsPost(bool),
    Limit(u32),
    Admin(u64, bool),
    Transfer(u64),
    /// Mutes or unmutes a user. User id 0 means all members.
    Mute(u64, bool),
    Invite(u64),
    Ask,
    Decline(u64),
    Dissolve,
}

fn any_user() -> impl Strategy<Value = u64> {
    10..15u64
}

fn any_group_op() -> impl Strategy<Value = GroupOp> {
    let joining = prop_oneof![Just(Joining::Invited), Just(Joining::Requested), Just(Joining::Open)];
    prop_oneof![
        6 => Just(GroupOp::Write),
        4 => any_user().prop_map(GroupOp::Add),
        3 => any_user().prop_map(GroupOp::Remove),
        2 => joining.prop_map(GroupOp::Joining),
        1 => any::<bool>().prop_map(GroupOp::AdminsPost),
        1 => (0..5u32).prop_map(GroupOp::Limit),
        3 => (any_user(), any::<bool>()).prop_map(|(user, on)| GroupOp::Admin(user, on)),
        1 => any_user().prop_map(GroupOp::Transfer),
        3 => (prop_oneof![Just(0), any_user()], any::<bool>()).prop_map(|(user, on)| GroupOp::Mute(user, on)),
        2 => any_user().prop_map(GroupOp::Invite),
        2 => Just(GroupOp::Ask),
        1 => any_user().prop_map(GroupOp::Decline),
        1 => Just(GroupOp::Dissolve),
    ]
}

impl GroupOp {
    fn into_command(self, group: ConversationId, actor: u64, n: u64) -> Command {
        let id = id_at(START_MS, 100 + n);
        let set = |set| GroupEdited::Set(set);
        let what = match self {
            GroupOp::Write => return send(group, actor, id, "?"),
            GroupOp::Add(user) => return change(group, actor, &[user], &[], id),
            GroupOp::Remove(user) => return change(group, actor, &[], &[user], id),
            GroupOp::Joining(joining) => set(GroupSet { joining: Some(joining), ..GroupSet::default() }),
            GroupOp::AdminsPost(on) => set(GroupSet { admins_post: Some(on), ..GroupSet::default() }),
            GroupOp::Limit(most) => set(GroupSet { members_max: Some(most), ..GroupSet::default() }),
            GroupOp::Admin(user, admin) => GroupEdited::Roles { admin, users: users(&[user]) },
            GroupOp::Transfer(user) => GroupEdited::Transferred(UserId(user)),
            GroupOp::Mute(user, on) => {
                GroupEdited::Muted { user: UserId(user), until: TimeMs(if on { u64::MAX } else { 0 }) }
            }
            GroupOp::Invite(user) => GroupEdited::Invited(users(&[user])),
            GroupOp::Ask => GroupEdited::Asked,
            GroupOp::Decline(user) => GroupEdited::Declined(users(&[user])),
            GroupOp::Dissolve => GroupEdited::Dissolved,
        };
        edit(group, actor, what, id)
    }
}

#[derive(Default)]
struct GroupModel {
    members: BTreeMap<u64, Role>,
    /// True for an invitation, false for a join request.
    pending: BTreeMap<u64, bool>,
    muted: BTreeSet<u64>,
    joining: Joining,
    admins_post: bool,
    limit: u32,
    dissolved: bool,
}

fn set_if_changed<T: PartialEq>(place: &mut T, value: T) -> bool {
    std::mem::replace(place, value) != *place
}

impl GroupModel {
    /// Applies an operation to the model. Returns whether the operation writes a record.
    fn apply(&mut self, actor: u64, op: GroupOp, heir: u64) -> Result<bool, Refusal> {
        let role = self.members.get(&actor).copied();
        match op {
            GroupOp::Write => self.check_write_permission(actor, role),
            GroupOp::Add(user) => self.add(actor, role, user),
            GroupOp::Remove(user) => self.remove(actor, role, user, heir),
            _ => {
                if self.members.is_empty() {
                    return Err(Refusal::NoSuchConversation);
                }
                self.check_edit_permission(actor, role, op)?;
                if self.dissolved && !matches!(op, GroupOp::Dissolve) {
                    Err(Refusal::Dissolved)
                } else {
                    self.edit(actor, op)
                }
            }
        }
    }

    fn check_write_permission(&self, actor: u64, role: Option<Role>) -> Result<bool, Refusal> {
        match role {
            None => Err(Refusal::NotMember),
            _ if self.dissolved => Err(Refusal::Dissolved),
            Some(Role::Member) if self.admins_post => Err(Refusal::AdminsPost),
            Some(Role::Member) if self.muted.contains(&0) || self.muted.contains(&actor) => Err(Refusal::Muted),
            _ => Ok(true),
        }
    }

    fn add(&mut self, actor: u64, role: Option<Role>, user: u64) -> Result<bool, Refusal> {
        let is_open = self.joining == Joining::Open || self.pending.get(&user) == Some(&true);
        match role {
            _ if self.dissolved && !self.members.is_empty() => return Err(Refusal::Dissolved),
            None if self.members.is_empty() || user != actor || !is_open => return Err(Refusal::NotMember),
            Some(Role::Member) => return Err(Refusal::NotAllowed),
            _ if self.members.contains_key(&user) => return Ok(false),
            _ if self.limit > 0 && self.members.len() >= self.limit as usize => return Err(Refusal::LimitReached),
            _ => {}
        }
        self.members.insert(user, Role::Member);
        self.pending.remove(&user);
        Ok(true)
    }

    fn remove(&mut self, actor: u64, role: Option<Role>, user: u64, heir: u64) -> Result<bool, Refusal> {
        let is_above = matches!(self.members.get(&user), Some(Role::Owner | Role::Admin));
        match role {
            None => return Err(Refusal::NotMember),
            _ if user == actor => {}
            Some(Role::Member) => return Err(Refusal::NotAllowed),
            Some(Role::Admin) if is_above => return Err(Refusal::NotAllowed),
            _ => {}
        }
        let was = self.members.remove(&user);
        if was == Some(Role::Owner) && !self.members.is_empty() {
            self.members.insert(heir, Role::Owner);
        }
        Ok(was.is_some())
    }

    fn check_edit_permission(&self, actor: u64, role: Option<Role>, op: GroupOp) -> Result<(), Refusal> {
        match (op, role) {
            (GroupOp::Ask, _) | (_, Some(Role::Owner)) => Ok(()),
            (GroupOp::Decline(user), _) if user == actor => Ok(()),
            (_, None) => Err(Refusal::NotMember),
            (GroupOp::Invite(_), Some(Role::Member)) if self.joining == Joining::Open => Ok(()),
            (GroupOp::Admin(..) | GroupOp::Transfer(_) | GroupOp::Dissolve, _) | (_, Some(Role::Member)) => {
                Err(Refusal::NotAllowed)
            }
            (_, Some(Role::Admin)) => Ok(()),
        }
    }

    fn edit(&mut self, actor: u64, op: GroupOp) -> Result<bool, Refusal> {
        let role_of = |user: &u64| self.members.get(user).copied().ok_or(Refusal::NotMember);
        Ok(match op {
            GroupOp::Joining(joining) => set_if_changed(&mut self.joining, joining),
            GroupOp::AdminsPost(on) => set_if_changed(&mut self.admins_post, on),
            GroupOp::Limit(most) => set_if_changed(&mut self.limit, most),
            GroupOp::Admin(user, on) => {
                let to = if on { Role::Admin } else { Role::Member };
                match role_of(&user)? {
                    Role::Owner => return Err(Refusal::NotAllowed),
                    role => self.members.insert(user, to).is_some() && role != to,
                }
            }
            GroupOp::Transfer(user) => {
                let changes = role_of(&user)? != Role::Owner;
                if changes {
                    self.members.values_mut().filter(|role| **role == Role::Owner).for_each(|role| *role = Role::Admin);
                    self.members.insert(user, Role::Owner);
                }
                changes
            }
            GroupOp::Mute(user, false) => self.muted.remove(&user),
            GroupOp::Mute(user, true) => {
                if user != 0 && role_of(&user)? != Role::Member {
                    return Err(Refusal::NotAllowed);
                }
                self.muted.insert(user)
            }
            GroupOp::Invite(user) => !self.members.contains_key(&user) && self.pending.insert(user, true) != Some(true),
            GroupOp::Ask if self.members.contains_key(&actor) || self.pending.contains_key(&actor) => false,
            GroupOp::Ask if self.joining == Joining::Invited => return Err(Refusal::NotAllowed),
            GroupOp::Ask => self.pending.insert(actor, false).is_none(),
            GroupOp::Decline(user) => self.pending.remove(&user).is_some(),
            GroupOp::Dissolve => {
                self.pending.clear();
                !std::mem::replace(&mut self.dissolved, true)
            }
            GroupOp::Write | GroupOp::Add(_) | GroupOp::Remove(_) => unreachable!("these are no edits"),
        })
    }

    fn assert_matches_state(&self, log: &Log, group: ConversationId, records: u64) {
        let row = log.state.conversation(group).unwrap();
        let settings = row.settings.as_deref().cloned().unwrap_or_default();
        let members = log.state.members(group).filter(|(_, row)| row.is_active());
        assert_eq!(members.map(|(user, row)| (user.0, row.role)).collect::<BTreeMap<_, _>>(), self.members);
        let pending = settings.pending.iter().map(|pending| (pending.user.0, pending.is_invited()));
        assert_eq!(pending.collect::<BTreeMap<_, _>>(), self.pending);
        let info = row.group.as_ref().unwrap();
        assert_eq!((row.last_seq.0, info.member_count as usize), (records, self.members.len()));
        if !self.members.is_empty() {
            assert_eq!(self.members.get(&info.owner.0), Some(&Role::Owner), "a group has an owner among its members");
            assert_eq!(self.members.values().filter(|role| **role == Role::Owner).count(), 1);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn a_group_agrees_with_the_model(steps in vec((any_user(), any_group_op()), 1..60)) {
        let mut log = Log::new();
        let group = log.group(1, &[10, 11, 12]);
        let mut model = GroupModel::default();
        model.members.extend([(10, Role::Owner), (11, Role::Member), (12, Role::Member)]);
        let mut records = 1;
        for (n, (actor, op)) in steps.into_iter().enumerate() {
            let command = log.with_heir(op.into_command(group, actor, n as u64));
            let heir = if let Command::GroupChange(change) = &command { change.heir.0 } else { 0 };
            let applied = log.apply(&[command]);
            let made = match &applied.outcomes[0] {
                Outcome::Refused(refusal) => Err(*refusal),
                _ => Ok(!applied.records.is_empty()),
            };
            prop_assert_eq!(model.apply(actor, op, heir), made, "{} {:?}", actor, op);
            records += applied.records.len() as u64;
            model.assert_matches_state(&log, group, records);
        }
        prop_assert_eq!(log.replayed().digest(), log.state.digest());
    }
}
