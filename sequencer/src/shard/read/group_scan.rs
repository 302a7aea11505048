//! Lists a shard's groups in order of id, a page at a time.
//!
//! Invariant: memory is scanned before the segment files, so a row that moves from memory to a segment file during the
//! scan is not missed.

use std::collections::BTreeSet;

use logstore::id::{ConversationId, ConversationName};

use crate::shard::Shard;
use crate::state::Key;
use crate::store::Scanned;
use crate::{Error, Result, runtime};

impl Shard {
    /// Lists this shard's `count` lowest group ids above `after`. Returns fewer only if there are no more.
    pub async fn groups_after(&self, after: ConversationId, count: usize) -> Result<Vec<ConversationId>> {
        let after = after.max(ConversationId::group(0));
        let (mut groups, is_whole) = self.read(|state, _| {
            let groups = state.conversations_in_memory().filter(|id| *id > after && is_group(*id));
            (groups.collect::<BTreeSet<_>>(), state.is_whole())
        });
        if !is_whole {
            groups.extend(self.sealed_groups_after(after, count).await?);
        }
        Ok(groups.into_iter().take(count).collect())
    }

    async fn sealed_groups_after(&self, after: ConversationId, count: usize) -> Result<Vec<ConversationId>> {
        let (shard, source) = (self.id(), self.core.prefetcher().source().clone());
        let scan = move || {
            let from = Key::Conversation(after).encode();
            source.scan(&from[..1], Some(&from), count)
        };
        let scanned = runtime::blocking(scan).await.and_then(|scanned| scanned);
        let Scanned { rows, .. } = scanned.map_err(|source| Error::SealedState { shard, source })?;
        // All group ids sort next to each other in the conversation table, and conversation rows are never deleted.
        let id_of = |key: &Key| if let Key::Conversation(id) = key { Some(*id) } else { None };
        Ok(rows.iter().filter_map(|(key, _)| id_of(key)).filter(|id| is_group(*id)).collect())
    }
}

fn is_group(conversation: ConversationId) -> bool {
    matches!(conversation.name(), Some(ConversationName::Group(_)))
}
