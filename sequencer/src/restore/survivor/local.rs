//! Runs the steps of a recovery on a data directory of this machine.
//!
//! Invariant: when a step returns, all its changes are in segments that a durable manifest lists.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use logstore::id::{LogIndex, NodeId, ShardId, TimeMs, UserId};
use logstore::io::Disk;
use logstore::{Manifest, SegmentSet};
use parking_lot::Mutex;

use super::files;
use super::replicas::StoredReplicas;
use super::step::{Encoded, Pending, Rows, Site, Step, encode, failure, malformed};
use crate::restore::erasure::{self, Erased};
use crate::restore::new_history::{Switch, open_segments, shard_metadata};
use crate::shard::ReplayedShard;
use crate::state::{ErasedRow, InboxRow, Key};
use crate::store::causality::ShardEffectMailboxes;
use crate::store::filter::Child;
use crate::store::{Row, SealedRows};
use crate::{Command, Effect, Error, Level, Result, ShardTable, SplitStep};

/// An upper bound, with a wide margin, on the time that an erasure request takes to reach all shards. It reaches them
/// one after another.
const ERASURE_REQUEST_MS_MAX: u64 = 60_000;
const ROWS_PER_SCAN: usize = 4096;

pub(super) struct LocalSite {
    disk: Arc<dyn Disk>,
    /// Opened on first use, because an empty node has no journal.
    replicas: Mutex<Option<StoredReplicas>>,
    /// The shards that have been read since the last step that may write.
    open: Mutex<BTreeMap<ShardId, Arc<SealedRows>>>,
}

impl Site for LocalSite {
    fn run(&self, step: Step) -> Result<Bytes> {
        if !matches!(step, Step::Scan { .. } | Step::Load(_) | Step::Read { .. }) {
            self.open.lock().clear();
        }
        let (disk, done) = (&self.disk, |()| Bytes::new());
        match step {
            Step::Survey => Ok(encode(&self.with_replicas(StoredReplicas::survey)?)),
            Step::Seal(shard) => self.with_replicas(|replicas| replicas.seal_log(shard)).map(done),
            Step::Derive { shard, ancestor, table } => self.derive(shard, ancestor, &table).map(done),
            Step::Reroute { shard, table, delivered } => Ok(encode(&self.reroute(shard, &table, &delivered)?)),
            Step::Erasures(shard) => Ok(encode(&self.erasures(shard)?)),
            Step::Erase { shard, erasures, is_dry_run } => Ok(encode(&self.erase(shard, &erasures, is_dry_run)?)),
            Step::Mailboxes(shard) => self.mailboxes(shard),
            Step::ResetInboxes { shard, inboxes } => self.reset_inboxes(shard, &inboxes).map(done),
            Step::Switch { shard, history, incarnation, voters, media_nodes } => {
                let media_holder = &|_, old| media_holder(&media_nodes, old);
                Switch { history, incarnation, media_holder }.apply(disk, shard, &voters).map(|_| Bytes::new())
            }
            Step::Registrations { shard, after } => Ok(encode(&self.registrations(shard, after)?)),
            Step::Deliver(pending) => self.deliver(pending).map(done),
            Step::Scan { shard, table, after } => Ok(encode(&self.scan(shard, table, after)?)),
            Step::Load(keys) => Ok(encode(&self.load(keys)?)),
            Step::OverwriteNames { shard, rows } => self.overwrite_names(shard, &rows).map(done),
            Step::Manifest(shard) => Ok(files::stored_manifest(disk, shard)?.to_bytes().into()),
            Step::Read { shard, position, offset } => {
                files::read_chunk(&self.rows(shard)?.segments(), position, offset)
            }
        }
    }
}

impl LocalSite {
    pub(super) fn new(disk: Arc<dyn Disk>) -> LocalSite {
        LocalSite { disk, replicas: Mutex::default(), open: Mutex::default() }
    }

    /// A site that reads `disk`, and keeps all changes in memory.
    pub(super) fn rehearsing(disk: &Arc<dyn Disk>) -> LocalSite {
        LocalSite::new(logstore::io::scratch(disk.clone()))
    }

    /// Closes all files, so that deleting them frees their space.
    pub(super) fn close(&self) {
        *self.replicas.lock() = None;
        self.open.lock().clear();
    }

    fn with_replicas<T>(&self, work: impl FnOnce(&StoredReplicas) -> Result<T>) -> Result<T> {
        match &mut *self.replicas.lock() {
            Some(replicas) => work(replicas),
            closed => work(closed.insert(StoredReplicas::open(self.disk.clone())?)),
        }
    }

    fn rows(&self, shard: ShardId) -> Result<Arc<SealedRows>> {
        Ok(match self.open.lock().entry(shard) {
            Entry::Occupied(open) => open.get().clone(),
            Entry::Vacant(slot) => slot.insert(Arc::new(SealedRows::new(open_segments(&self.disk, shard)?, 0))).clone(),
        })
    }

    fn change<T>(&self, shard: ShardId, change: impl FnOnce(&mut ReplayedShard) -> Result<T>) -> Result<T> {
        let mut replica = ReplayedShard::open(&self.disk, shard)?;
        let answer = change(&mut replica)?;
        replica.seal().map(|_| answer)
    }

    fn derive(&self, shard: ShardId, ancestor: ShardId, table: &ShardTable) -> Result<()> {
        let child = Child::new(shard, table).ok_or(Error::NoSuchShard(shard))?;
        self.change(ancestor, allow_splits)?;
        files::replace_manifest(&self.disk, &Manifest::empty(shard))?;
        files::replace_manifest(&self.disk, &child.copy_all(&open_segments(&self.disk, ancestor)?, &self.disk)?)
    }

    /// Skips the effects for a parent whose final inbox is lost, because it may have applied them.
    fn reroute(&self, shard: ShardId, target: &ShardTable, delivered: &[(ShardId, u64)]) -> Result<u64> {
        let mut table = shard_metadata(&self.disk, shard)?.shard_table();
        let mut skipped = 0;
        for &parent in target.splits().iter().skip(table.splits().len()) {
            table = table.after_split(parent).ok_or(Error::NoSuchShard(parent))?;
            let known = delivered.iter().find(|(id, _)| *id == parent).map(|(_, last)| *last);
            skipped += self.change(shard, |replica| set_table(replica, &table, parent, known))?;
        }
        Ok(skipped)
    }

    fn erasures(&self, shard: ShardId) -> Result<Vec<(UserId, TimeMs)>> {
        let recorded = erasure::erasures_recorded_in_segments(&*open_segments(&self.disk, shard)?)?;
        Ok(recorded.into_iter().map(|(user, row)| (user, row.asked)).collect())
    }

    fn erase(&self, shard: ShardId, erasures: &[(UserId, TimeMs)], is_dry_run: bool) -> Result<Vec<UserId>> {
        let set = open_segments(&self.disk, shard)?;
        let missing = missing_erasures(&set, erasures)?;
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        if is_dry_run {
            // The recovery will read all of the shard, and must not fail halfway.
            set.verify()?;
        } else {
            let mut rewritten = erasure::rewrite(&self.disk, &set, &missing)?.into_iter();
            let manifest = rewritten.try_fold(set.manifest().clone(), |manifest, info| manifest.merged(info))?;
            files::replace_manifest(&self.disk, &manifest)?;
        }
        Ok(missing.into_keys().collect())
    }

    fn mailboxes(&self, shard: ShardId) -> Result<Bytes> {
        let mut out = BytesMut::new();
        ShardEffectMailboxes::read(&open_segments(&self.disk, shard)?)?.encode(&mut out);
        Ok(out.freeze())
    }

    fn reset_inboxes(&self, shard: ShardId, inboxes: &[(ShardId, u64, u64)]) -> Result<()> {
        let rows = inboxes.iter().map(|&(from, incarnation, last)| (from, InboxRow { incarnation, last }));
        self.change(shard, |replica| replica.reset_inboxes(&rows.collect::<Vec<_>>()))
    }

    fn registrations(&self, from: ShardId, after: Option<ShardId>) -> Result<Option<Pending>> {
        let registers = |effect: &Effect| matches!(effect, Effect::CreateAccount { .. } | Effect::HoldName { .. });
        Ok(ReplayedShard::open(&self.disk, from)?.read_state(|state| {
            let mut targets = state.outbox_targets();
            targets.sort_unstable();
            targets.into_iter().filter(|to| Some(*to) > after).find_map(|to| {
                let (incarnation, first, mut effects) = state.outbox(to, usize::MAX)?;
                effects.truncate(effects.iter().rposition(registers)? + 1);
                Some(Pending { from, to, incarnation, first, effects })
            })
        }))
    }

    fn deliver(&self, Pending { from, to, incarnation, first, effects }: Pending) -> Result<()> {
        self.change(to, |target| {
            let applied = target.read_state(|state| state.inbox(from)).map_or(0, |inbox| inbox.last);
            (first..).zip(effects).filter(|(number, _)| *number > applied).try_for_each(|(first, effect)| {
                target.execute(&Command::Effects { from, incarnation, first, effects: vec![effect] })
            })
        })
    }

    fn scan(&self, shard: ShardId, table: u8, after: Option<Encoded>) -> Result<(Rows, Option<Encoded>)> {
        let page = self.rows(shard)?.scan_raw(&[table], after.as_ref().map(|key| &key.0[..]), ROWS_PER_SCAN)?;
        let rows = page.rows.into_iter().map(|(key, row)| (Encoded(key.into()), Encoded(row.into())));
        Ok((rows.collect(), page.next_after.map(|key| Encoded(key.into()))))
    }

    fn load(&self, keys: Vec<(ShardId, Encoded)>) -> Result<Rows> {
        let mut found = Vec::new();
        for (shard, key) in keys {
            found.extend(self.rows(shard)?.get_raw(&key.0)?.map(|row| (key, Encoded(row.into()))));
        }
        Ok(found)
    }

    fn overwrite_names(&self, shard: ShardId, rows: &Rows) -> Result<()> {
        self.change(shard, |replica| {
            for row in rows {
                if let (Key::Name(key), Row::Name(row)) = decode_row(row)? {
                    replica.change_state(|state| state.overwrite_name(key, row));
                }
            }
            replica.execute(&Command::Probe)
        })
    }
}

pub(super) fn decode_row((key, row): &(Encoded, Encoded)) -> Result<(Key, Row)> {
    let key = Key::decode(&key.0).map_err(malformed)?;
    Row::decode(&key, &row.0).map(|row| (key, row)).map_err(malformed)
}

fn media_holder(nodes: &[NodeId], old: NodeId) -> NodeId {
    nodes.first().copied().filter(|_| !nodes.contains(&old)).unwrap_or(old)
}

/// Raises the format level, since a log may end before the upgrade that allowed a split.
fn allow_splits(replica: &mut ReplayedShard) -> Result<()> {
    let mut steps = replica.read_state(|state| state.level()).steps_to(Level::NINTH);
    steps.try_for_each(|level| replica.execute(&Command::Level(level)))
}

/// Applies the split of `parent`, which leads to `table`. Returns the number of effects that are skipped.
fn set_table(replica: &mut ReplayedShard, table: &ShardTable, parent: ShardId, delivered: Option<u64>) -> Result<u64> {
    let (incarnation, last, waiting) = replica.read_state(|state| {
        let waiting = state.outbox(parent, usize::MAX).map_or(0, |(.., effects)| effects.len() as u64);
        (state.incarnation(), state.last_effect_for(parent), waiting)
    });
    let inbox = InboxRow { incarnation, last: delivered.map_or(last, |delivered| delivered.min(last)) };
    allow_splits(replica)?;
    replica.execute(&Command::Split(SplitStep::SetTable { epoch: table.epoch(), parent, delivered: inbox }))?;
    if replica.read_state(|state| state.shard_table() != *table) {
        return Err(failure(format!("a shard refused the split of shard {parent}")));
    }
    Ok(if delivered.is_some() { 0 } else { waiting })
}

/// Those of the `erasures` that a shard may have lost.
fn missing_erasures(set: &SegmentSet, erasures: &[(UserId, TimeMs)]) -> Result<Erased> {
    let recorded = erasure::erasures_recorded_in_segments(set)?;
    let log_time = set.manifest().segments().last().map_or(TimeMs(0), |info| info.log_time);
    let mut missing = Erased::new();
    for &(user, asked) in erasures.iter().filter(|(user, asked)| may_lack_erasure(recorded.get(user), *asked, log_time))
    {
        let earlier = recorded.get(&user).map_or(LogIndex(0), |row| row.upto);
        missing.insert(user, ErasedRow { upto: erasure::last_entry_at(set, asked)?.max(earlier), asked });
    }
    Ok(missing)
}

/// Whether a shard whose log ends at `log_time` may lack an erasure that was requested at `asked`. `recorded` is the
/// shard's latest erasure of the same user.
pub(super) fn may_lack_erasure(recorded: Option<&ErasedRow>, asked: TimeMs, log_time: TimeMs) -> bool {
    recorded.is_none_or(|row| row.asked < asked && log_time.0 <= asked.0.saturating_add(ERASURE_REQUEST_MS_MAX))
}
