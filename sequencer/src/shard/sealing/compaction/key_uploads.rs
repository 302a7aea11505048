//! Removes the pieces that users have uploaded to key logs, once they have expired. That covers the uploads to groups that
//! were dissolved, and those of users who have left. The removal needs format level 12, but finds pieces of any level.
//!
//! Invariants: every stored version of such a row is found, because a piece that was replaced is still in its segment. A
//! removal names the upload, so it spares a later one in the same row.

use std::sync::Arc;

use logstore::id::{SegmentOrdinal, TimeMs};
use logstore::segment::Segment;

use super::drops::read_delta_rows;
use super::propose::propose_redactions;
use crate::shard::Shard;
use crate::state::{Key, KeyLogRow};
use crate::store::Row;
use crate::{Level, Redaction, Result, runtime};

/// How long a piece is kept at least, from when it was written to a segment. A device needs it for seconds.
const LIFETIME_MS: u64 = 3600 * 1000;

/// Removes the expired pieces of one shard.
#[derive(Default)]
pub(super) struct KeyUploadExpiry {
    /// The pieces of the segments up to this one have been removed.
    done_upto: SegmentOrdinal,
}

impl KeyUploadExpiry {
    /// Searches the segments that have become old enough since the last call.
    pub(super) async fn run(&mut self, shard: &Shard) -> Result<()> {
        if shard.level() < Level::TWELFTH {
            return Ok(());
        }
        let set = shard.read(|_, records| records.sealed().clone());
        let expired = TimeMs(shard.confirmed_now().0.saturating_sub(LIFETIME_MS));
        let mut has_removed = false;
        for segment in set.segments() {
            if segment.span().last <= self.done_upto {
                continue;
            }
            if segment.info().log_time > expired {
                break;
            }
            let searched = Arc::clone(segment);
            let steps = runtime::run_blocking(shard.id(), move || removals_of_pieces(&searched)).await?;
            propose_redactions(shard, &steps).await?;
            has_removed |= !steps.is_empty();
            self.done_upto = segment.span().last;
        }
        if has_removed {
            shard.seal().await?;
        }
        Ok(())
    }
}

/// Returns a step for each uploaded piece in a segment. Reads the file.
fn removals_of_pieces(segment: &Arc<Segment>) -> Result<Vec<Redaction>> {
    let mut steps = Vec::new();
    for row in read_delta_rows(segment, Key::key_log_key_range()) {
        let (key, row) = row?;
        if let (Some(user), Row::KeyLog(KeyLogRow::Piece { upload, .. })) = (KeyLogRow::uploader(&key), row) {
            steps.push(Redaction::Row { user, key, texts: vec![upload] });
        }
    }
    Ok(steps)
}
