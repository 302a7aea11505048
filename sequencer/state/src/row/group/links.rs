//! Invite links, which let users join a group regardless of its join policy.
//!
//! Invariants: a group stores only a hash of a link's secret. Links are few, and sorted by that hash. A link admits no
//! more users than its limit and none after its expiry in log time, however many arrive at once. A link that can admit
//! nobody is dropped.

use std::sync::Arc;

use logstore::id::{TimeMs, UserId};
use skein_model::{FIXED_LIMITS, LinkId};

use crate::Refusal;
use crate::row::OwnRow;
use crate::row::{ConversationRow, GroupSettings};

/// An invite link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct JoinLink {
    /// The link's id, which is a hash of its secret.
    pub id: LinkId,
    /// The user who created the link. The link stays valid if they leave the group.
    pub by: UserId,
    /// The log time at which the link expires.
    pub until: TimeMs,
    /// How many more times the join link can be used.
    pub uses: u32,
}

impl GroupSettings {
    /// Maximum links per group, not counting expired ones.
    pub const LINKS_MAX: usize = FIXED_LIMITS.join_links;

    /// The group's invite link with this id, if it has not expired.
    pub fn link(&self, id: LinkId, now: TimeMs) -> Option<&JoinLink> {
        let place = self.links.binary_search_by_key(&id, |link| link.id).ok()?;
        self.links.get(place).filter(|link| now < link.until)
    }

    /// Adds an invite link, unless it has already expired or allows zero uses.
    pub(crate) fn add_link(&mut self, new: JoinLink, own: &OwnRow) -> Result<(), Refusal> {
        if new.until <= own.time || new.uses == 0 {
            return Ok(());
        }
        let pruning_time = own.pruning_time(self.links.len() >= Self::LINKS_MAX);
        self.links.retain(|link| pruning_time < link.until);
        if self.links.len() >= Self::LINKS_MAX {
            return Err(Refusal::LimitReached);
        }
        if let Err(place) = self.links.binary_search_by_key(&new.id, |link| link.id) {
            self.links.insert(place, new);
        }
        Ok(())
    }
}

impl ConversationRow {
    /// Counts one use of the group's join link `id`, which then has one use fewer left.
    pub(crate) fn consume_join_link_use(&mut self, id: LinkId) {
        let Some(settings) = &mut self.settings else { return };
        let settings = Arc::make_mut(settings);
        if let Ok(place) = settings.links.binary_search_by_key(&id, |link| link.id) {
            settings.links[place].uses = settings.links[place].uses.saturating_sub(1);
            settings.links.retain(|link| link.uses > 0);
        }
        if settings.is_empty() {
            self.settings = None;
        }
    }
}
