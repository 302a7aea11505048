//! Excludes a conversation's expired messages from what its readers see.
//!
//! Invariant: messages with the same lifetime expire oldest first, unless a wrong clock dated them.
//! Finding the first unexpired message therefore reads only a few records, not all that precede it. Nor is
//! anything read for an earlier setting with a lifetime that a later record has outlived, so a long history of settings
//! costs few reads.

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
    visible: VisibleRecords,
) -> Result<VisibleRecords> {
    // `passed_ms` is the longest lifetime that some later record is known to have outlived.
    let (mut expired, mut last, mut passed_ms) = (Vec::new(), SeqId(u64::MAX), 0);
    for lifetime in lifetimes.iter().rev() {
        let ends = visible.within(lifetime.from, last).ends().filter(|_| lifetime.ms > 0);
        last = SeqId(lifetime.from.0.saturating_sub(1));
        let Some(ends) = ends else { continue };
        let left = if lifetime.ms <= passed_ms {
            ends.1.next()
        } else {
            let since = TimeMs((source.now().0 + 1).saturating_sub(lifetime.ms));
            find_first_record_since(source, conversation, ends, since).await?
        };
        if left > ends.0 {
            passed_ms = passed_ms.max(lifetime.ms);
            expired.push((ends.0, left));
        }
    }
    Ok(if expired.is_empty() { visible } else { visible.without_ranges(expired.into_iter().rev()) })
}
