//! Extends a ban or mute to the user's bots if its request was interrupted between the two steps.
//!
//! Invariants:
//!
//! - From format level 11, such a request leaves a mark in the cluster metadata before it proposes anything, and removes
//!   it once the bots are dealt with. The leader of the metadata's shard acts on the marks that stay.
//! - A mark only names a group. Its bots are compared with their owners as they are then, so a mark of a request that had
//!   no effect does no harm.

use std::sync::Weak;
use std::time::Duration;

use logstore::id::{ConversationId, TimeMs, UserId};
use sequencer::Level;

use super::{Groups, PAGE_MEMBERS_MAX};
use crate::service::ServiceContext;
use crate::{Code, RequestError};

/// A mark is named `group-bots/GROUP/RANDOM`, and holds the time at which it was written.
const MARK_PREFIX: &str = "group-bots/";
/// A mark usually exists for milliseconds, so few are needed of the items that the metadata can hold.
const MARKS_MAX: usize = 64;
/// How often the marks are read. One that is younger than this belongs to a request that is probably still running.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// After this long, the proposal of an interrupted request has been applied or lost.
const MARK_LIFETIME: Duration = Duration::from_secs(60);

impl Groups {
    /// Awaits `restrict`, which bans or mutes users and then their bots. If `has_bots`, the second step follows the first
    /// even if this node stops.
    pub(super) async fn with_bot_recovery<T>(
        &self,
        group: ConversationId,
        has_bots: bool,
        restrict: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        if !has_bots || self.core.sequencer.level() < Level::ELEVENTH {
            return restrict.await;
        }
        let mark = self.write_mark(group).await?;
        let result = restrict.await;
        if !result.as_ref().is_err_and(RequestError::is_of_the_moment)
            && let Err(error) = self.core.sequencer.tell(&mark, None).await
        {
            tracing::debug!(%error, mark, "cannot remove the mark of a ban or mute; it will expire");
        }
        result
    }

    async fn write_mark(&self, group: ConversationId) -> Result<String, RequestError> {
        let sequencer = &self.core.sequencer;
        if sequencer.facts().iter().filter_map(parse_mark).count() >= MARKS_MAX {
            let why = "too many bans and mutes of users with bots are in progress";
            return Err(RequestError::later(Code::Busy, why, POLL_INTERVAL));
        }
        let name = format!("{MARK_PREFIX}{:032x}/{}", group.0, rand::random::<u64>());
        sequencer.tell(&name, Some(&sequencer.clock().now().0.to_string())).await?;
        Ok(name)
    }

    async fn act_on_marks(&self) {
        let (metadata, now) = (self.core.sequencer.facts(), self.core.sequencer.clock().now());
        for (name, group, written) in Vec::from_iter(metadata.iter().filter_map(parse_mark)) {
            let age = Duration::from_millis(now.0.abs_diff(written.0));
            if let Err(fault) = self.act_on_mark(name, group, age).await {
                tracing::warn!(%group, %fault, "cannot extend a ban or mute to the user's bots");
            }
        }
    }

    async fn act_on_mark(&self, name: &str, group: ConversationId, age: Duration) -> Result<(), RequestError> {
        if age < POLL_INTERVAL {
            return Ok(());
        }
        let result = self.treat_all_bots_like_owners(group).await;
        if age >= MARK_LIFETIME && !result.as_ref().is_err_and(RequestError::is_of_the_moment) {
            self.core.sequencer.tell(name, None).await?;
        }
        result
    }

    async fn treat_all_bots_like_owners(&self, group: ConversationId) -> Result<(), RequestError> {
        let (shard, mut next) = (self.core.shard_of(group), Some(UserId(0)));
        while let Some(after) = next {
            let page = shard.read_linearizable(|state| state.members_after(group, after, PAGE_MEMBERS_MAX)).await?;
            self.treat_bots_like_owners(group, &self.bots_among(&page.users).await?, TimeMs(0)).await?;
            next = page.next_after;
        }
        Ok(())
    }
}

/// Acts on the marks while this node leads the metadata's shard, until the services are dropped.
pub(in crate::service) async fn run_bot_recovery(core: Weak<ServiceContext>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(core) = core.upgrade() else { return };
        if core.sequencer.metadata_shard().local().is_some_and(|shard| shard.leads()) && !core.sequencer.is_read_only()
        {
            Groups::new(core).act_on_marks().await;
        }
    }
}

/// Returns the name, group and time of a metadata item that is a mark.
fn parse_mark<'a>((name, value): (&'a str, &str)) -> Option<(&'a str, ConversationId, TimeMs)> {
    let (group, _) = name.strip_prefix(MARK_PREFIX)?.split_once('/')?;
    Some((name, ConversationId(u128::from_str_radix(group, 16).ok()?), TimeMs(value.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_of_level_11_stays_readable() {
        let name = "group-bots/0000000000000000000000000000002a/7";
        assert_eq!(parse_mark((name, "1500")), Some((name, ConversationId(42), TimeMs(1500))));
        assert_eq!(parse_mark(("node/1", "1500")), None);
    }
}
