//! Slow mode: the minimum interval between one member's messages to a group.
//!
//! Invariant: a send to a group without slow mode does not read the member's last send time.

use logstore::id::{ConversationId, TimeMs, UserId};
use skein_model::FIXED_LIMITS;

use crate::Refusal;
use crate::row::{ConversationRow, GroupSettings, MemberRow, OwnRow, Role};
use crate::state::ShardState;

impl GroupSettings {
    /// Maximum slow mode interval: one day. For anything stricter, let only admins post.
    pub const SLOW_SECONDS_MAX: u32 = FIXED_LIMITS.slow_seconds as u32;
}

/// Returns whether slow mode applies to this message, or refuses it if it comes too soon. The sender must be allowed to
/// write.
pub(in crate::state) fn check_slow_mode<'a>(
    row: &ConversationRow,
    member: impl FnOnce() -> Option<&'a MemberRow>,
    own: &OwnRow,
) -> Result<bool, Refusal> {
    let Some(settings) = row.settings.as_ref().filter(|settings| settings.slow_seconds > 0) else { return Ok(false) };
    let Some(member) = member().filter(|member| member.role == Role::Member) else { return Ok(false) };
    let wrote_at = member.in_group.as_ref().map_or(TimeMs(0), |kept| kept.wrote_at);
    check_interval(wrote_at, settings.slow_seconds, own).map(|()| true)
}

/// Refuses a message that comes less than `seconds` after its sender's last one.
pub(super) fn check_interval(wrote_at: TimeMs, seconds: u32, own: &OwnRow) -> Result<(), Refusal> {
    let next_at = match wrote_at {
        TimeMs(0) => 0,
        wrote_at if own.is_undone(wrote_at) => 0,
        TimeMs(wrote_at) => wrote_at.saturating_add(u64::from(seconds) * 1000),
    };
    match next_at.saturating_sub(own.time.0) {
        0 => Ok(()),
        wait => Err(Refusal::TooSoon { wait_ms: u32::try_from(wait).unwrap_or(u32::MAX) }),
    }
}

impl ShardState {
    /// Records that a member has just sent a message, which starts their slow mode wait.
    pub(in crate::state) fn record_slow_mode_send(&mut self, group: ConversationId, user: UserId) {
        let now = self.own.time;
        if let Some(member) = self.tables.members.get_mut(&(group, user)) {
            member.update_member_group_data(|kept| kept.wrote_at = now);
        }
    }
}
