//! A member's group-specific data other than their role: nickname, last send time for slow mode, confirmed
//! announcement, the group's name when they left, and application-defined data.
//!
//! Invariants: group-specific data adds nothing to the size of a member's row unless some of it is set. A member who
//! leaves and rejoins keeps their nickname and application-defined data, and their slow mode wait continues.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::{SeqId, TimeMs};
use skein_model::FIXED_LIMITS;

use crate::row::MemberRow;

/// A member's group-specific data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InGroup {
    /// The log time of the member's last message under slow mode, or 0 for never.
    pub wrote_at: TimeMs,
    /// The member's nickname in this group. If it is empty, their usual name is shown.
    pub nickname: String,
    /// The seq_id of the latest announcement that the member confirmed reading. 0 if there is none, or if they have
    /// left the group since.
    pub confirmed: SeqId,
    /// For a former member, the group's name when they left. `None` if that is the group's [original
    /// name](crate::state::Upkeep::first_name). Stored from format level 3.
    pub name_at_leave: Option<String>,
    /// Application-defined data. Stored from format level 8.
    #[doc(hidden)]
    pub extra: String,
}

impl InGroup {
    /// Maximum length of a member's nickname in a group, in bytes.
    pub const NICKNAME_BYTES_MAX: usize = FIXED_LIMITS.nickname_bytes;
    /// Maximum size of a member's application-defined data. A full page of members must still fit into a frame.
    #[doc(hidden)]
    pub const EXTRA_BYTES_MAX: usize = FIXED_LIMITS.member_extra_bytes;

    /// Whether any field that format level 1 can store is set. It cannot store `name_at_leave` and `extra`.
    pub(crate) fn has_level_1_fields(&self) -> bool {
        self.wrote_at > TimeMs(0) || !self.nickname.is_empty() || self.confirmed > SeqId(0)
    }
}

/// `name_at_leave` and `extra` are hashed only if they are set. Rows written at earlier format levels lack them, and
/// must have the same digest in every release.
impl Hash for InGroup {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let InGroup { wrote_at, nickname, confirmed, name_at_leave, extra } = self;
        (wrote_at, nickname, confirmed).hash(hasher);
        if let Some(name) = name_at_leave {
            name.hash(hasher);
        }
        if !extra.is_empty() {
            extra.hash(hasher);
        }
    }
}

impl MemberRow {
    /// The member's nickname in this group. Empty means their usual name.
    pub fn nickname(&self) -> &str {
        self.in_group.as_ref().map_or("", |kept| kept.nickname.as_str())
    }

    /// The member's application-defined data in this group. Empty if there is none.
    #[doc(hidden)]
    pub fn extra(&self) -> &str {
        self.in_group.as_ref().map_or("", |kept| kept.extra.as_str())
    }

    /// The seq_id of the latest announcement that the member has confirmed, or 0 if none.
    pub fn confirmed(&self) -> SeqId {
        self.in_group.as_ref().map_or(SeqId(0), |kept| kept.confirmed)
    }

    /// For a former member, the group's name when they left. See [`InGroup::name_at_leave`].
    pub fn name_at_leave(&self) -> Option<&str> {
        self.in_group.as_ref()?.name_at_leave.as_deref()
    }

    /// Changes the member's group-specific data, and drops it if only defaults remain.
    pub(crate) fn update_member_group_data(&mut self, change: impl FnOnce(&mut InGroup)) {
        let mut kept = self.in_group.take().unwrap_or_default();
        change(Arc::make_mut(&mut kept));
        self.in_group = Some(kept).filter(|kept| **kept != InGroup::default());
    }
}
