//! Counts a user's badge: the number of unread messages that is shown on the app icon.
//!
//! Invariants: only the shards on which the user has conversations are read. If one of them cannot be read, the count
//! fails instead of being too low.

use std::sync::Arc;

use futures::FutureExt;
use logstore::id::UserId;
use prost::Message;
use sequencer::Shard;

use crate::RequestError;
use crate::query::{self, Answer, Query, QueryKind};
use crate::read::summary::{SummaryWithoutUnreadCounts, build_summary};
use crate::read::unread::UnreadCounts;
use crate::service::ServiceContext;

/// Cap on the unread count shown on the app icon. A higher number is of no use there, and counting further is costly.
const BADGE_MAX: u64 = 999;

/// See [`Conversations::badge`](super::Conversations::badge).
pub(super) async fn count(core: &ServiceContext, user: UserId) -> Result<u32, RequestError> {
    let shards = crate::shards_of_user(&core.sequencer, user).await?;
    let (local, remote) = query::split_local(&core.sequencer, &shards);
    let mut badge = 0;
    for shard in local {
        badge += count_on_replica(core, &shard, user).await?;
        if badge >= BADGE_MAX {
            return Ok(BADGE_MAX as u32);
        }
    }
    let queries = query::for_shards(remote, &CountBadge { user: user.0 });
    for count in query::ask_remote(&core.sequencer, queries).await.into_values() {
        badge += count?;
    }
    Ok(badge.min(BADGE_MAX) as u32)
}

/// Counts one shard's part of a user's badge.
#[derive(Clone, Message)]
pub(in crate::service) struct CountBadge {
    #[prost(uint64, tag = "1")]
    user: u64,
}

impl Query for CountBadge {
    const KIND: QueryKind = QueryKind::Badge;
    type Context = ServiceContext;
    type Reply = u64;

    fn answer<'a>(self, core: &'a Arc<ServiceContext>, shard: &'a Shard) -> Answer<'a, u64> {
        count_on_replica(core, shard, UserId(self.user)).boxed()
    }
}

async fn count_on_replica(core: &ServiceContext, shard: &Shard, user: UserId) -> Result<u64, RequestError> {
    let rows = shard.look(|state, _| {
        let members = state.conversations_of(user).into_iter().filter(|(_, member)| member.is_active());
        let row = |(id, member)| build_summary(shard.id(), state, id, user, member);
        let is_listed = |row: &SummaryWithoutUnreadCounts| !row.summary.marks.hide(row.summary.head_ordinal);
        let unread = members.filter_map(row).filter(|row| row.unread.countable > 0 && is_listed(row));
        let told = |row: SummaryWithoutUnreadCounts| {
            (row.summary.conversation, row.summary.marks.muted_until > state.time(), row.unread)
        };
        unread.take(BADGE_MAX as usize).map(told).collect::<Vec<_>>()
    });
    let mut badge = 0;
    for (id, is_muted, unread) in rows.await? {
        let UnreadCounts { messages, mentions } = unread.count_with_blocks(user, id, shard, &core.sequencer).await;
        shard.check_not_retired()?;
        badge += if is_muted { mentions } else { messages };
        if badge >= BADGE_MAX {
            return Ok(BADGE_MAX);
        }
    }
    Ok(badge)
}
