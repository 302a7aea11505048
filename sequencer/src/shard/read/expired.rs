//! Hides the edits and reactions of messages that have expired.
//!
//! Invariants: expiry is checked against the time of the read, even if the expired data is still in the files. The
//! target of an edit or reaction is looked up only in conversations with disappearing messages.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId, TimeMs};
use logstore::{BodyPlace, Journal};

use super::history::{HistoryRequest, read_with_expired_edits_and_reactions};
use crate::Result;
use crate::shard::Record;
use crate::shard::core::ShardCore;
use crate::state::changed_by;

/// A message's conversation and seq_id.
type MessagePosition = (ConversationId, SeqId);

/// Removes the bodies of edits and reactions whose target message has expired by `now`.
pub(in crate::shard) async fn hide_changes_to_expired_messages(
    core: &Arc<ShardCore>,
    journal: &Journal,
    mut records: Vec<Record>,
    now: TimeMs,
) -> Result<Vec<Record>> {
    let mut known = HashMap::<MessagePosition, bool>::new();
    for record in &mut records {
        let Some(message) = disappearing_message_changed_by(record) else { continue };
        let is_gone = match known.get(&message) {
            Some(is_gone) => *is_gone,
            None => is_message_removed(core, journal, message, now).await?,
        };
        known.insert(message, is_gone);
        if is_gone {
            record.head.body = BodyPlace::Removed;
            record.body = Bytes::new();
        }
    }
    Ok(records)
}

/// The message that an edit or reaction record targets, if that is a disappearing message.
fn disappearing_message_changed_by(record: &Record) -> Option<MessagePosition> {
    if record.head.expires == TimeMs(0) || record.head.body == BodyPlace::Removed {
        return None;
    }
    Some((record.head.conversation, changed_by(record.head.kind, &record.body)?))
}

async fn is_message_removed(
    core: &Arc<ShardCore>,
    journal: &Journal,
    (conversation, seq): MessagePosition,
    now: TimeMs,
) -> Result<bool> {
    let wanted = HistoryRequest { conversation, from: seq, to: seq, records_max: 1, bytes_max: usize::MAX, now };
    let found = read_with_expired_edits_and_reactions(core, journal, &wanted).await?;
    Ok(found.first().is_none_or(|message| message.head.body == BodyPlace::Removed))
}
