//! Commands that change a group's membership and settings.

use logstore::id::{ClientMsgId, ConversationId, ConversationName, TimeMs, UserId};
use skein_model::{GroupEdited, LinkId, RoomSet};

use crate::Level;
use crate::codec::{AlwaysSome, Field, Fields, ImpliedValue, Malformed, NonDefaultFormat, Sink, layout, layouts};

/// A change of a group's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupChange {
    /// The group.
    pub group: ConversationId,
    /// The requesting user, whose role determines what is allowed.
    pub actor: UserId,
    /// Idempotency key, unique within (group, actor).
    pub request: ClientMsgId,
    /// How far the proposing node searched the segment files for an earlier use of the idempotency key. Set by the
    /// proposer. See [`Send::checked_upto`](super::Send::checked_upto).
    pub checked_upto: u64,
    /// The member who becomes owner if this change removes the current owner, or 0 if no successor was searched for.
    /// Unless the caller names a successor, the proposer picks one before the command is logged. Picking one requires a
    /// scan of all members, which the state machine must not do. The state machine refuses a successor who is not a
    /// member after the change.
    pub heir: UserId,
    /// Users to add. Existing members are skipped.
    pub add: Vec<UserId>,
    /// Users to remove. Exactly `[actor]` means that the actor is leaving.
    pub remove: Vec<UserId>,
    /// The maximum number of members per group, as configured on the proposing node. 0 means the built-in maximum.
    pub members_max: u32,
    /// The invite link through which the actor joins, regardless of the group's join policy.
    pub link: Option<LinkId>,
}

layouts! {
    GroupChange;
    since FIRST {
        8 => GroupChange {
            group, actor, request, checked_upto, heir, add, remove, members_max: ImpliedValue(0), link: ImpliedValue(None),
        } if *members_max == 0 && link.is_none();
        51 => GroupChange {
            group, actor, request, checked_upto, heir, add, remove,
            members_max: NonDefaultFormat("a nonzero `members_max` field"), link: ImpliedValue(None),
        } if link.is_none();
        80 => GroupChange { group, actor, request, checked_upto, heir, add, remove, members_max, link: AlwaysSome };
    }
}

impl GroupChange {
    /// Creates a membership change from a request. The fields that the proposer fills in later are left unset.
    pub fn new(
        group: ConversationId,
        actor: UserId,
        request: ClientMsgId,
        add: Vec<UserId>,
        remove: Vec<UserId>,
    ) -> GroupChange {
        let (checked_upto, heir) = (0, UserId(0));
        GroupChange { group, actor, request, checked_upto, heir, add, remove, members_max: 0, link: None }
    }
}

/// A command that bans users from a group, or lifts their bans. It appends a membership record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct GroupBan {
    /// The group.
    pub group: ConversationId,
    /// The requesting user, whose role determines what is allowed.
    pub actor: UserId,
    /// Idempotency key, unique within (group, actor).
    pub request: ClientMsgId,
    /// Set by the proposer. See [`Send::checked_upto`](super::Send::checked_upto).
    pub checked_upto: u64,
    /// The users, who need not be members.
    pub users: Vec<UserId>,
    /// The terms of the bans. `None` lifts them.
    pub terms: Option<BanTerms>,
}

/// The duration and the reason of a ban.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct BanTerms {
    /// The log time at which the ban ends. 0 if it is permanent.
    pub until: TimeMs,
    /// A note for the group's owner and admins.
    pub reason: String,
}

layout!(BanTerms { until, reason });

layouts! {
    GroupBan;
    since EIGHTH {
        170 => GroupBan { group, actor, request, checked_upto, users, terms: AlwaysSome } if terms.is_some();
        171 => GroupBan { group, actor, request, checked_upto, users, terms: ImpliedValue(None) };
    }
}

/// A command that changes anything about a group except its membership. It appends a record to the group, with the
/// encoded change as the record's body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupEdit {
    /// The group.
    pub group: ConversationId,
    /// The requesting user, whose role determines what is allowed.
    pub actor: UserId,
    /// Idempotency key, unique within (group, actor).
    pub request: ClientMsgId,
    /// Set by the proposer, to record how far it checked for a duplicate of this request. See
    /// [`Send::checked_upto`](super::Send::checked_upto).
    pub checked_upto: u64,
    /// The change.
    pub what: GroupEdited,
    /// The admins to notify of a join request, besides the owner. A listed user who is not an admin is skipped. The
    /// proposing node fills in this list, because finding the admins means scanning all members, which the state
    /// machine must not do.
    pub admins: Vec<UserId>,
}

layouts! {
    GroupEdit;
    since FIRST {
        50 => GroupEdit { group, actor, request, checked_upto, admins: ImpliedValue(Vec::new()), what } if admins.is_empty();
        52 => GroupEdit { group, actor, request, checked_upto, admins: NonDefaultFormat("a list of at least one admin"), what };
    }
}

impl GroupEdit {
    /// Whether this pins or unpins a message of a 1:1. Every format level can encode that, but only level 8 applies it.
    pub(super) fn is_pin_in_direct(&self) -> bool {
        matches!((&self.what, self.group.name()), (GroupEdited::Pinned { .. }, Some(ConversationName::Direct(..))))
    }
}

/// Delegates to the encoding of `GroupEdited` in `skein-model`, which is defined there because clients decode it too.
impl Field for GroupEdited {
    fn write_to(&self, out: &mut impl Sink) {
        self.write_fields(|bytes| out.put(bytes));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<GroupEdited, Malformed> {
        f.read_with(GroupEdited::read_fields)
    }

    fn min_level(&self) -> Level {
        self.level()
    }
}

/// A command that changes who may watch a group. It appends a group change record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct RoomEdit {
    pub group: ConversationId,
    /// The requesting user, who must be the owner, an admin or the system user.
    pub actor: UserId,
    /// Idempotency key, unique within (group, actor).
    pub request: ClientMsgId,
    /// Set by the proposer. See [`Send::checked_upto`](super::Send::checked_upto).
    pub checked_upto: u64,
    pub set: RoomSet,
}

layouts! {
    RoomEdit;
    since ELEVENTH {
        173 => RoomEdit { group, actor, request, checked_upto, set };
    }
}

impl Field for RoomSet {
    fn write_to(&self, out: &mut impl Sink) {
        self.write_fields(|bytes| out.put(bytes));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<RoomSet, Malformed> {
        f.read_with(RoomSet::read_fields)
    }
}
