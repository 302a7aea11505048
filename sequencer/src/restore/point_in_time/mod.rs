//! Point-in-time restore: replays shards from a backup up to a target time, before a node starts on them.
//!
//! ```text
//!   shard 1   backup ---- entries ----|--- - -        every entry with a log time up to the target is applied,
//!   shard 2   backup -------- entries |-- - -         and no later one; then a Seal
//!   shard 3   backup -- entries ------|---- - -
//!                                     target time
//! ```
//!
//! Invariants: entries go through the same `apply` as on a node, so ids, seq_ids and times are the original ones. The
//! result is *causally consistent*, whatever each log's clock showed. Below, a shard's *cut* is the last entry that is
//! restored, and an *effect* is a message between shards:
//!
//! - If the target shard has not applied an effect by its cut, the effect is still in the source shard's outbox. This
//!   holds even if the source's log already has the acknowledgement, because acknowledgements are limited to what the
//!   restored target has applied (see `entry_summary`). Delivering an effect twice is harmless.
//! - If a restored shard has applied an effect, then the restored source shard has emitted that effect. Timestamps can
//!   contradict this order if a clock was set back. The target shard's log is then cut before the entry that applied
//!   the effect (see the `boundary` module), and the result reports this.

mod boundary;
mod entry_summary;

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{LogIndex, ShardId, TimeMs};
use logstore::io::Disk;
use logstore::{Entry, Manifest};

use crate::Error;
use crate::restore::bootstrap::Planted;
use crate::shard::ReplayedShard;
use crate::state::ShardState;
use boundary::{BasePosition, MaxEffectSeqByShardPair, RestoreBoundary};

/// Maximum attempts to make the shards causally consistent by moving their restore points earlier. A restore point
/// needs to move only if a clock was set back. If the shards are still inconsistent after this many attempts, the cause
/// is something other than a clock error.
const CAUSALITY_ATTEMPTS_MAX: usize = 64;

/// An iterator over the consecutive log entries that follow a shard's backed-up segments.
pub type EntryRun<'a, E> = Box<dyn Iterator<Item = std::result::Result<Entry, E>> + 'a>;

/// The point in its log to which a shard was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached {
    /// The shard's final `Seal` command, which wrote the restored state to a segment file. The restored shard's log
    /// continues after that entry.
    pub planted: Planted,
    /// The index of the last entry of the original log that the restored shard has applied.
    pub upto: LogIndex,
    /// The timestamp of the log entry whose index is in the `upto` field.
    pub time: TimeMs,
    /// Whether the shard had to be restored to a point before the target time. This happens if its next log entry
    /// applied a message from another shard, and that shard had not sent the message by its own restore point.
    pub is_cut_lower: bool,
}

/// How far a shard had sent cross-shard messages (effects) at its restore point. Holds the sequence number of the last
/// message to each target shard, and the outbox incarnation (which changes whenever the numbering restarts).
struct EmittedEffects {
    incarnation: u64,
    last: BTreeMap<ShardId, u64>,
}

/// Replays each shard's log up to the time `at`. The argument `bases` lists each shard's backed-up segment files on
/// `disk`. The callback `entries` returns the log entries that follow a shard's segments, and is called more than once.
pub fn replay_to<'a, E: From<Error>>(
    disk: &Arc<dyn Disk>,
    bases: &[Manifest],
    at: TimeMs,
    entries: &dyn Fn(ShardId) -> std::result::Result<EntryRun<'a, E>, E>,
) -> std::result::Result<Vec<Reached>, E> {
    let mut limits = MaxEffectSeqByShardPair::new();
    for _ in 0..CAUSALITY_ATTEMPTS_MAX {
        let cuts = find_restore_boundaries(disk, bases, at, &limits, entries)?;
        let mut reached = Vec::with_capacity(bases.len());
        let mut emitted = BTreeMap::new();
        for (shard, cut) in &cuts {
            let (planted, of_it) = replay(disk, *shard, &cuts, entries(*shard)?)?;
            emitted.insert(*shard, of_it);
            reached.push(Reached { planted, upto: cut.last, time: cut.time, is_cut_lower: cut.is_lower });
        }
        if !tighten_effect_limits(&mut limits, &cuts, &emitted) {
            return Ok(reached);
        }
    }
    let what = format!(
        "no causally consistent restore point after {CAUSALITY_ATTEMPTS_MAX} attempts: the shards' log timestamps contradict \
         each other"
    );
    Err(Error::Rows { shard: bases[0].shard(), what }.into())
}

/// Resets each shard to the manifest in the backup, and finds the last log entry that must be restored for that shard.
fn find_restore_boundaries<'a, E: From<Error>>(
    disk: &Arc<dyn Disk>,
    bases: &[Manifest],
    at: TimeMs,
    limits: &MaxEffectSeqByShardPair,
    entries: &dyn Fn(ShardId) -> std::result::Result<EntryRun<'a, E>, E>,
) -> std::result::Result<BTreeMap<ShardId, RestoreBoundary>, E> {
    let shards: Vec<ShardId> = bases.iter().map(Manifest::shard).collect();
    let mut cuts = BTreeMap::new();
    for base in bases {
        let shard = base.shard();
        base.store(&**disk).map_err(Error::from)?;
        let base = ReplayedShard::open(disk, shard)?.read_state(|state| BasePosition::from_state(state, &shards));
        cuts.insert(shard, boundary::find_boundary(base, at, limits, entries(shard)?)?);
    }
    Ok(cuts)
}

/// Applies a shard's log entries up to its restore point, and writes the result to a segment.
fn replay<'a, E: From<Error>>(
    disk: &Arc<dyn Disk>,
    shard: ShardId,
    cuts: &BTreeMap<ShardId, RestoreBoundary>,
    entries: EntryRun<'a, E>,
) -> std::result::Result<(Planted, EmittedEffects), E> {
    let mut replica = ReplayedShard::open(disk, shard)?;
    let applied_by =
        |to: ShardId, incarnation| cuts.get(&to).map_or(0, |cut| cut.last_effect_applied_from(shard, incarnation));
    for entry in entries {
        let entry = entry?;
        if entry.id.index > cuts[&shard].last {
            break;
        }
        replica.apply(&entry_summary::cap_acks_to_applied_effects(entry, &applied_by))?;
    }
    let emitted = replica.read_state(|state| emitted_effects(state, cuts.keys()));
    Ok((Planted { shard, sealed: replica.seal()? }, emitted))
}

fn emitted_effects<'s>(state: &ShardState, to: impl Iterator<Item = &'s ShardId>) -> EmittedEffects {
    let last = to.map(|to| (*to, state.last_effect_for(*to))).collect();
    EmittedEffects { incarnation: state.incarnation(), last }
}

/// Finds the shards whose restore point is too late: they have applied an effect (a cross-shard message) that the
/// sending shard sent only after its own restore point. For each, adds to `limits` a cap on the effects that it may
/// apply. Returns whether any limit was added or changed.
fn tighten_effect_limits(
    limits: &mut MaxEffectSeqByShardPair,
    cuts: &BTreeMap<ShardId, RestoreBoundary>,
    emitted: &BTreeMap<ShardId, EmittedEffects>,
) -> bool {
    let mut is_any = false;
    for (target, cut) in cuts {
        for (from, of) in emitted {
            let last = of.last.get(target).copied().unwrap_or(0);
            if cut.last_effect_applied_from(*from, of.incarnation) > last {
                // Count this as progress only if the limit changed. If it was already `last`, the backed-up segments
                // themselves contain later cross-shard messages, so the restore point cannot move earlier.
                // `causality::repair` handles that case.
                is_any |= limits.insert((*target, *from), last) != Some(last);
            }
        }
    }
    is_any
}
