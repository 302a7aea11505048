//! The reference model: the actions that a user may take in a conversation, and the records that they may see.

use std::collections::{BTreeMap, BTreeSet};

use fanout::Code;
use logstore::id::UserId;
use sequencer::state::Role;

/// A user's action in a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    Say,
    /// Recalls the message at this seq_id.
    Recall(u64),
    /// Edits the message at this seq_id.
    Edit(u64),
    /// Adds or removes a reaction to the message at this seq_id.
    React(u64, bool),
    Add(UserId),
    /// Joins without being added.
    Join,
    /// Removes a member. Removing oneself is leaving.
    Remove(UserId),
    /// Mutes or unmutes a member.
    Silence(UserId, bool),
    /// Grants or revokes the admin role.
    Promote(UserId, bool),
    Transfer(UserId),
    OnlyAdminsWrite(bool),
    NewcomersSeeAll(bool),
    AnybodyJoins(bool),
}

/// Pairs in which the first user has blocked the second.
pub type Blocks = BTreeSet<(UserId, UserId)>;

/// The model of one conversation: its records, and which users can see them.
#[derive(Clone, Default)]
pub struct Rules {
    pub is_direct: bool,
    /// The user who sees this 1:1 conversation before its first message. Nobody does below format level 3.
    pub opener: Option<UserId>,
    /// Whether this 1:1 conversation hides a user's presence and receipts until they write, as from format level 12.
    pub knows_strangers: bool,
    pub roles: BTreeMap<UserId, Role>,
    silenced: BTreeSet<UserId>,
    only_admins_write: bool,
    newcomers_see_all: bool,
    anybody_joins: bool,
    /// The number of records so far.
    pub last: u64,
    /// The sender of each message, by seq_id.
    pub said: BTreeMap<u64, UserId>,
    pub recalled: BTreeSet<u64>,
    /// Pairs of (message seq_id, seq_id of an edit of it).
    edits: BTreeSet<(u64, u64)>,
    /// Pairs of (message seq_id, user who reacted to it).
    reactions: BTreeSet<(u64, UserId)>,
    /// The seq_ids that each user can see.
    pub seen: BTreeMap<UserId, BTreeSet<u64>>,
    /// The seq_id of each user's most recent join.
    pub since: BTreeMap<UserId, u64>,
}

impl Rules {
    /// Whether `other` is a stranger to `user` in this conversation.
    pub fn is_stranger_to(&self, user: UserId, other: UserId) -> bool {
        let are_both_in = user != other && [user, other].iter().all(|one| self.roles.contains_key(one));
        self.knows_strangers && are_both_in && !self.said.values().any(|sender| *sender == user)
    }

    /// Returns whether the action writes a record, or the error code with which it is refused.
    pub fn expected_outcome(&self, by: UserId, act: Act, blocks: &Blocks) -> Result<bool, Code> {
        use Role::{Admin, Member, Owner};
        let role = |user| self.roles.get(&user).copied();
        let is_blocked = |user| blocks.contains(&(user, by));
        let own = match act {
            Act::Add(user) if is_blocked(user) => return Err(Code::NotAllowed),
            Act::Edit(seq) | Act::React(seq, _) if !self.is_shown(by, seq) => return Err(Code::NoSuchConversation),
            Act::Add(user) if user == by && role(by).is_none() => return self.expected_outcome(by, Act::Join, blocks),
            Act::Join if role(by).is_none() => return self.anybody_joins.then_some(true).ok_or(Code::NotMember),
            _ => role(by).ok_or(Code::NotMember)?,
        };
        let writes = matches!(act, Act::Say | Act::Edit(_) | Act::React(..));
        match act {
            _ if writes && self.is_direct && self.roles.keys().any(|user| is_blocked(*user)) => Err(Code::NotAllowed),
            _ if writes && own == Member && self.only_admins_write => Err(Code::AdminsPost),
            _ if writes && own == Member && self.silenced.contains(&by) => Err(Code::Muted),
            Act::Say => Ok(true),
            Act::Join => Ok(false),
            Act::Edit(seq) if self.said[&seq] != by => Err(Code::NotAllowed),
            Act::Edit(seq) | Act::React(seq, _) if self.recalled.contains(&seq) => Err(Code::BadRange),
            Act::Edit(_) => Ok(true),
            Act::React(seq, on) => Ok(self.reactions.contains(&(seq, by)) != on),
            Act::Recall(seq) if own == Member && self.said[&seq] != by => Err(Code::NotAllowed),
            Act::Recall(seq) => Ok(!self.recalled.contains(&seq)),
            Act::Remove(user) if user == by => Ok(true),
            _ if own == Member => Err(Code::NotAllowed),
            Act::Add(user) => Ok(role(user).is_none()),
            Act::Remove(user) if own == Admin && matches!(role(user), Some(Owner | Admin)) => Err(Code::NotAllowed),
            Act::Remove(user) => Ok(role(user).is_some()),
            Act::Promote(..) | Act::Transfer(_) if own != Owner => Err(Code::NotAllowed),
            Act::Silence(user, true) | Act::Promote(user, _) | Act::Transfer(user) if role(user).is_none() => {
                Err(Code::NotMember)
            }
            Act::Silence(user, true) if role(user) != Some(Member) => Err(Code::NotAllowed),
            Act::Silence(user, on) => Ok(self.silenced.contains(&user) != on),
            Act::Promote(user, _) if user == by => Err(Code::NotAllowed),
            Act::Promote(user, on) => Ok((role(user) == Some(Admin)) != on),
            Act::Transfer(user) => Ok(user != by),
            Act::OnlyAdminsWrite(on) => Ok(self.only_admins_write != on),
            Act::NewcomersSeeAll(on) => Ok(self.newcomers_see_all != on),
            Act::AnybodyJoins(on) => Ok(self.anybody_joins != on),
        }
    }

    /// Adds the action's record to the model. Returns the record's recipients: the users who were members before or
    /// after the action.
    pub fn apply(&mut self, by: UserId, act: Act) -> BTreeSet<UserId> {
        self.last += 1;
        let mut audience: BTreeSet<UserId> = self.roles.keys().copied().collect();
        match act {
            Act::Say => drop(self.said.insert(self.last, by)),
            Act::Recall(seq) => drop(self.recalled.insert(seq)),
            Act::Edit(seq) => drop(self.edits.insert((seq, self.last))),
            Act::React(seq, true) => drop(self.reactions.insert((seq, by))),
            Act::React(seq, false) => drop(self.reactions.remove(&(seq, by))),
            Act::Add(user) => self.add_member(user, Role::Member),
            Act::Join => self.add_member(by, Role::Member),
            Act::Remove(user) => self.remove_member(user),
            Act::Silence(user, true) => drop(self.silenced.insert(user)),
            Act::Silence(user, false) => drop(self.silenced.remove(&user)),
            Act::Promote(user, on) => drop(self.roles.insert(user, if on { Role::Admin } else { Role::Member })),
            Act::Transfer(user) => self.roles.extend([(by, Role::Admin), (user, Role::Owner)]),
            Act::OnlyAdminsWrite(on) => self.only_admins_write = on,
            Act::NewcomersSeeAll(on) => self.newcomers_see_all = on,
            Act::AnybodyJoins(on) => self.anybody_joins = on,
        }
        audience.extend(self.roles.keys());
        for user in &audience {
            self.seen.entry(*user).or_default().insert(self.last);
        }
        audience
    }

    fn add_member(&mut self, user: UserId, role: Role) {
        self.roles.insert(user, role);
        self.since.insert(user, self.last);
        if self.newcomers_see_all {
            self.seen.entry(user).or_default().extend(1..self.last);
        }
    }

    /// Removes a member. If they were the owner, the longest-standing admin becomes the owner, or else the
    /// longest-standing member.
    fn remove_member(&mut self, user: UserId) {
        let was = self.roles.remove(&user);
        let heir = self.roles.iter().min_by_key(|(user, role)| (**role != Role::Admin, self.since[*user], **user));
        if let (Some(Role::Owner), Some((&heir, _))) = (was, heir) {
            self.roles.insert(heir, Role::Owner);
        }
    }

    /// Creates the model of a new group.
    pub fn of_group(owner: UserId, members: &[UserId]) -> Rules {
        let mut rules = Rules { last: 1, ..Rules::default() };
        members.iter().for_each(|user| rules.add_member(*user, Role::Member));
        rules.add_member(owner, Role::Owner);
        rules.seen = rules.roles.keys().map(|user| (*user, BTreeSet::from([1]))).collect();
        rules
    }

    /// Creates the model of a new 1:1 conversation.
    pub fn of_direct(users: [UserId; 2]) -> Rules {
        let mut rules = Rules { is_direct: true, ..Rules::default() };
        users.iter().for_each(|user| rules.add_member(*user, Role::Member));
        rules.seen = rules.roles.keys().map(|user| (*user, BTreeSet::new())).collect();
        rules
    }

    /// Whether the user can see the record at `seq`.
    pub fn is_shown(&self, user: UserId, seq: u64) -> bool {
        self.seen.get(&user).is_some_and(|shown| shown.contains(&seq))
    }

    /// Returns a message's edit count and reaction count as `user` sees them. A former member sees no reactions,
    /// and only the edits from before they last left.
    pub fn changes(&self, user: UserId, seq: u64) -> (u32, u32) {
        let newest = self.seen.get(&user).and_then(|shown| shown.last()).copied().unwrap_or(0);
        let edits = self.edits.range((seq, 0)..(seq + 1, 0)).filter(|(_, edit)| *edit <= newest).count();
        let reactions = self.reactions.range((seq, UserId(0))..(seq + 1, UserId(0))).count();
        (edits as u32, if self.roles.contains_key(&user) { reactions as u32 } else { 0 })
    }

    /// The number of messages from others that the user has received since last joining, counting only those after
    /// seq_id `read`.
    pub fn unread(&self, user: UserId, read: u64) -> u64 {
        let shown = self.seen[&user].range(self.since[&user].max(read + 1)..);
        shown.filter(|seq| !self.recalled.contains(seq) && self.said.get(seq).is_some_and(|by| *by != user)).count()
            as u64
    }
}
