//! Excludes a conversation's expired messages from what its readers see.
//!
//! Invariant: messages with the same lifetime expire oldest first, unless a wrong clock dated them.
//! Finding the first unexpired message therefore reads only a few records, not all that precede it.

use logstore::Lifetime;
use logstore::id::{ConversationId, SeqId, TimeMs};
use sequencer::Result;

use crate::read::pages::{RecordSource, find_first_record_since};
use crate::read::visibility::VisibleRecords;

/// Returns the records in `visible` that have not expired.
pub(crate) async fn exclude_expired(
    source: &impl RecordSource,
    conversation: ConversationId,
    lifetimes: &[Lifetime],
    mut visible: VisibleRecords,
) -> Result<VisibleRecords> {
    let ends = lifetimes.iter().skip(1).map(|next| SeqId(next.from.0 - 1)).chain([SeqId(u64::MAX)]);
    for (lifetime, last) in lifetimes.iter().zip(ends).filter(|(lifetime, _)| lifetime.ms > 0) {
        let Some(ends) = visible.within(lifetime.from, last).ends() else { continue };
        let since = TimeMs((source.now().0 + 1).saturating_sub(lifetime.ms));
        let left = find_first_record_since(source, conversation, ends, since).await?;
        visible = visible.without_range(ends.0, left);
    }
    Ok(visible)
}
