//! Ends the access that a restore brings back. A backup cannot know which of its sessions were signed out later, or which
//! of its keys were revoked, so all of them end unless the operator keeps them.
//!
//! The choice is part of the new history id, which every node has before it has any data, and which an interrupted
//! restore has stored:
//!
//! ```text
//!   bit 127            56 55       32 31            0
//!      │ time and chance │  MARKER   │  token epoch  │     the epoch's lowest bit: the keys were kept
//! ```
//!
//! A cluster with a *token epoch* puts it into its tokens, and accepts no others. That also ends the tokens that no row
//! lists. They are refused like expired ones, so their devices keep what they have stored.

use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{ConversationId, HistoryId, UserId};
use logstore::io::Disk;

use super::bootstrap::Planted;
use super::new_history::{CHANGED_ROWS_MAX, open_segments, visit_table};
use crate::shard::ReplayedShard;
use crate::state::{Key, ServiceKey};
use crate::store::Row;
use crate::{Command, Follow, Result};

/// The start of the name of a bot's webhook, in the cluster metadata and among a shard's log followers.
pub const BOT_WEBHOOK_PREFIX: &str = "bot/";

/// Marks a history id that has a token epoch.
const MARKER: u128 = 0x5e_55ed << u32::BITS;
const MARKER_MASK: u128 = 0xff_ffff << u32::BITS;
const KEEPS_KEYS: u32 = 1;

/// The credentials that still work after a restore. Passwords always do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptAccess {
    /// No session, token, key, invite link or bot's webhook.
    Nothing,
    /// Service keys, invite links, and the keys and webhooks of bots.
    Keys,
    /// Also sessions and tokens, with their push registrations.
    Everything,
}

impl KeptAccess {
    /// Records this choice in `fresh`, the random id of the history that follows `former`.
    pub fn mark(self, fresh: HistoryId, former: HistoryId) -> HistoryId {
        let random = fresh.0 as u32;
        let epoch = match self {
            KeptAccess::Nothing => Some(random & !KEEPS_KEYS),
            KeptAccess::Keys => Some(random | KEEPS_KEYS),
            KeptAccess::Everything => token_epoch(former),
        };
        let unmarked = fresh.0 & !(MARKER_MASK | u128::from(u32::MAX));
        HistoryId(unmarked | epoch.map_or(u128::from(random), |epoch| MARKER | u128::from(epoch)))
    }

    /// The choice that was made when `history` followed `former`.
    pub fn between(former: HistoryId, history: HistoryId) -> KeptAccess {
        match token_epoch(history).filter(|epoch| Some(*epoch) != token_epoch(former)) {
            None => KeptAccess::Everything,
            Some(epoch) if epoch & KEEPS_KEYS != 0 => KeptAccess::Keys,
            Some(_) => KeptAccess::Nothing,
        }
    }
}

/// The number that a cluster's tokens must have. `None` if no restore has ever ended its tokens.
pub fn token_epoch(history: HistoryId) -> Option<u32> {
    (history.0 & MARKER_MASK == MARKER).then_some(history.0 as u32)
}

/// Ends all access but `kept` on the shards that an import has just written, before their journal is created.
pub fn end_on_new_shards(disk: &Arc<dyn Disk>, planted: Vec<Planted>, kept: KeptAccess) -> Result<Vec<Planted>> {
    if kept == KeptAccess::Everything {
        return Ok(planted);
    }
    let end_on = |Planted { shard, .. }| {
        let mut replica = ReplayedShard::open(disk, shard)?;
        end(&mut replica, open_segments(disk, shard)?, kept)?;
        Ok(Planted { shard, sealed: replica.seal()? })
    };
    planted.into_iter().map(end_on).collect()
}

/// Ends all access but `kept` on one shard, whose state is all in `segments`. The devices for end-to-end encryption stay
/// enrolled, and bind to their next sessions.
pub(super) fn end(replica: &mut ReplayedShard, segments: Arc<SegmentSet>, kept: KeptAccess) -> Result<()> {
    if kept == KeptAccess::Everything {
        return Ok(());
    }
    let mut changed = 0;
    for table in [Key::User(UserId(0)), Key::PushTokens(ConversationId(0)), Key::Conversation(ConversationId(0))] {
        visit_table(segments.clone(), &table, |found| {
            changed += usize::from(end_in_row(replica, found, kept));
            if changed >= CHANGED_ROWS_MAX {
                replica.execute(&Command::Seal)?;
                changed = 0;
            }
            Ok(())
        })?;
    }
    if kept == KeptAccess::Nothing {
        revoke_service_keys(replica)?;
        remove_bot_webhooks(replica)?;
    }
    // Rows that were changed directly reach a segment only with a later entry.
    replica.execute(&Command::Probe)
}

/// Returns whether the row has changed.
fn end_in_row(replica: &mut ReplayedShard, found: (Key, Row), kept: KeptAccess) -> bool {
    match found {
        (Key::User(user), Row::User(row)) => {
            let ended = row.without_access(kept == KeptAccess::Keys);
            if ended == row {
                return false;
            }
            replica.change_state(|state| state.overwrite_user(user, ended));
        }
        (Key::PushTokens(place), Row::PushTokens(row)) if !row.0.is_empty() => {
            replica.change_state(|state| state.clear_push_tokens(place));
        }
        (Key::Conversation(group), Row::Conversation(row)) if kept == KeptAccess::Nothing => {
            let Some(ended) = row.without_links() else { return false };
            replica.change_state(|state| state.overwrite_conversation(group, ended));
        }
        _ => return false,
    }
    true
}

fn revoke_service_keys(replica: &mut ReplayedShard) -> Result<()> {
    let keys: Vec<ServiceKey> = replica.read_state(|state| state.facts().service_keys().collect());
    keys.iter().try_for_each(|key| replica.execute(&Command::Tell { name: key.to_metadata_item().0, value: None }))
}

fn remove_bot_webhooks(replica: &mut ReplayedShard) -> Result<()> {
    let commands: Vec<Command> = replica.read_state(|state| {
        let of_bot = |name: &str| name.starts_with(BOT_WEBHOOK_PREFIX).then(|| name.to_owned());
        let hooks = state.facts().iter().filter_map(|(name, _)| of_bot(name));
        let positions = state.followers().filter_map(|(name, _)| of_bot(name));
        let hooks = hooks.map(|name| Command::Tell { name, value: None });
        hooks.chain(positions.map(|name| Command::Follow(Follow::From { name, after: None }))).collect()
    });
    commands.iter().try_for_each(|command| replica.execute(command))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_id_tells_what_its_restore_has_kept() {
        let choices = [KeptAccess::Nothing, KeptAccess::Keys, KeptAccess::Everything];
        let original = HistoryId(0x11 << 64 | 0x1111);
        for (first, second) in choices.into_iter().flat_map(|first| choices.map(|second| (first, second))) {
            let once = first.mark(HistoryId(0x22 << 64 | 0x2222), original);
            let twice = second.mark(HistoryId(0x33 << 64 | 0x3333), once);
            assert_eq!((KeptAccess::between(original, once), KeptAccess::between(once, twice)), (first, second));
            assert_eq!(token_epoch(twice) == token_epoch(once), second == KeptAccess::Everything);
            assert_eq!(twice.0 >> 64, 0x33);
        }
    }

    #[test]
    fn the_token_epoch_keeps_its_place_in_the_id() {
        let epochs = [0x005e_55ed_0102_0304, 0x005e_55ec_0102_0304].map(|id| token_epoch(HistoryId(id)));
        assert_eq!(epochs, [Some(0x0102_0304), None]);
    }
}
