//! A shard's list of the conversations that have an open call, so that every leader can end those that were abandoned.
//! It exists from format level 11 on.
//!
//! Invariant: a conversation is listed exactly while its row has a call. Only replicas have the list: an excerpt leaves
//! it out, so its length costs other nodes' reads nothing.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::ConversationId;
use skein_model::FIXED_LIMITS;

use crate::codec::{Field, Fields, Malformed, Sink};

/// The conversations of one shard that have an open call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenCalls(Option<Arc<BTreeSet<ConversationId>>>);

impl OpenCalls {
    /// The number of calls at which a shard refuses new ones. They then occupy 256 KiB of its metadata row.
    pub const MAX: usize = FIXED_LIMITS.shard_calls;

    /// Returns the conversations in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = ConversationId> {
        self.0.iter().flat_map(|set| set.iter().copied())
    }

    /// The number of open calls.
    pub fn count(&self) -> usize {
        self.0.as_ref().map_or(0, |set| set.len())
    }

    pub(crate) fn insert(&mut self, conversation: ConversationId) {
        Arc::make_mut(self.0.get_or_insert_default()).insert(conversation);
    }

    pub(crate) fn remove(&mut self, conversation: ConversationId) {
        self.0.take_if(|set| Arc::make_mut(set).remove(&conversation) && set.is_empty());
    }
}

/// Applies no limit, because a shard that replaces several others inherits all their calls.
impl FromIterator<ConversationId> for OpenCalls {
    fn from_iter<I: IntoIterator<Item = ConversationId>>(conversations: I) -> OpenCalls {
        OpenCalls(Some(BTreeSet::from_iter(conversations)).filter(|set| !set.is_empty()).map(Arc::new))
    }
}

/// An empty list adds nothing to the hash, so that earlier releases compute the same state digest.
impl Hash for OpenCalls {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.iter().for_each(|conversation| conversation.hash(hasher));
    }
}

/// The list is the last field of its row, and is left out if it is empty.
impl Field for OpenCalls {
    fn write_to(&self, out: &mut impl Sink) {
        if self.count() > 0 {
            out.field(&Vec::from_iter(self.iter()));
        }
    }

    fn read_from(f: &mut Fields<'_>) -> Result<OpenCalls, Malformed> {
        if f.is_at_end() {
            return Ok(OpenCalls::default());
        }
        let list: Vec<ConversationId> = f.field()?;
        if list.is_empty() || !list.is_sorted_by(|one, next| one < next) {
            return f.expected("a list of calls in ascending order");
        }
        Ok(list.into_iter().collect())
    }
}
