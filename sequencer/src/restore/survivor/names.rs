//! Makes names and accounts agree after a recovery. They are on different shards, whose logs may have ended on either
//! side of a registration.
//!
//! Invariants:
//!
//! - A name whose account is lost is free again, and an account whose name is lost gets it back.
//! - Memory use does not grow with the number of accounts, and an interrupted call can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::id::{ClientMsgId, ConversationId, ShardId, TimeMs, UserId};
use logstore::io::Disk;

use crate::restore::new_history::{NewHistory, open_segments, shard_metadata};
use crate::shard::ReplayedShard;
use crate::state::{Key, NameRow, OwnRow, StateSource, name_home};
use crate::store::{Row, SealedRows};
use crate::{Error, Result};

const ROWS_PER_SCAN: usize = 4096;
/// Corrections are written to segments once there are this many.
const CORRECTIONS_MAX: usize = 100_000;

/// Corrects the names of the shards that were `recovered` on `disk`, and records the new ends of their logs. `keys_of`
/// returns the keys under which an account's name is looked up.
#[doc(hidden)]
pub fn reconcile_names(
    disk: &Arc<dyn Disk>,
    recovered: &mut NewHistory,
    keys_of: fn(&str) -> Vec<String>,
) -> Result<()> {
    let shards: Vec<ShardId> = recovered.planted.iter().map(|planted| planted.shard).collect();
    let Some(first) = shards.first() else { return Ok(()) };
    let open = |shard: &ShardId| Ok((*shard, SealedRows::new(open_segments(disk, *shard)?, 0)));
    let (rows, layout) = (shards.iter().map(open).collect::<Result<_>>()?, shard_metadata(disk, *first)?);
    let mut names =
        Names { disk, recovered, layout, rows, keys_of, awaited: BTreeSet::new(), corrections: BTreeMap::new() };
    // Free the names first, because an account may need one of them.
    let (name, user) = (Key::Name(String::new()), Key::User(UserId(0)));
    for (table, visit) in
        [(&name, Names::note_claim as Visit<'_>), (&name, Names::check_name), (&user, Names::check_account)]
    {
        shards.iter().try_for_each(|shard| names.scan(*shard, table, visit))?;
        names.store_corrections()?;
    }
    Ok(())
}

type Visit<'a> = fn(&mut Names<'a>, (Key, Row)) -> Result<()>;

struct Names<'a> {
    disk: &'a Arc<dyn Disk>,
    recovered: &'a mut NewHistory,
    /// One shard's metadata, for its table of hash buckets.
    layout: OwnRow,
    rows: BTreeMap<ShardId, SealedRows>,
    keys_of: fn(&str) -> Vec<String>,
    /// The accounts with an unconfirmed name. An outbox may still hold the effect that creates them.
    awaited: BTreeSet<UserId>,
    corrections: BTreeMap<String, NameRow>,
}

impl<'a> Names<'a> {
    /// Visits all of a shard's rows whose keys are of the same kind as `table`.
    fn scan(&mut self, shard: ShardId, table: &Key, visit: Visit<'a>) -> Result<()> {
        let mut after = None;
        loop {
            let page = self.rows[&shard].scan(&table.encode()[..1], after.as_deref(), ROWS_PER_SCAN);
            let page = page.map_err(|source| Error::SealedState { shard, source })?;
            page.rows.into_iter().try_for_each(|row| visit(self, row))?;
            if self.corrections.len() >= CORRECTIONS_MAX {
                self.store_corrections()?;
            }
            after = page.next_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn note_claim(&mut self, (_, row): (Key, Row)) -> Result<()> {
        if let Row::Name(NameRow { user, confirmed: false, claimed: TimeMs(1..), .. }) = row {
            self.awaited.insert(user);
        }
        Ok(())
    }

    fn check_name(&mut self, row: (Key, Row)) -> Result<()> {
        let (Key::Name(key), Row::Name(row)) = row else { return Ok(()) };
        let should_exist = row.confirmed && !self.awaited.contains(&row.user);
        if should_exist && self.load(ConversationId::system(row.user), &Key::User(row.user))?.is_none() {
            // A claim that has expired, and that no retry of the lost registration matches.
            let request = ClientMsgId(!row.request.0);
            self.corrections.insert(key, NameRow { request, confirmed: false, claimed: TimeMs(0), ..row });
        }
        Ok(())
    }

    fn check_account(&mut self, row: (Key, Row)) -> Result<()> {
        let (Key::User(user), Row::User(account)) = row else { return Ok(()) };
        for key in (self.keys_of)(&account.name).into_iter().filter(|_| account.is_there()) {
            let request = match self.load(name_home(&key), &Key::Name(key.clone()))? {
                Some(Row::Name(row)) if row.confirmed && row.user == user => break,
                Some(Row::Name(row)) if row.confirmed => continue,
                Some(Row::Name(row)) if row.user == user => row.request,
                _ => ClientMsgId(user.0.into()),
            };
            self.corrections.insert(key, NameRow { user, request, confirmed: true, claimed: account.created });
        }
        Ok(())
    }

    /// Reads a row from the shard that owns `home`.
    fn load(&self, home: ConversationId, key: &Key) -> Result<Option<Row>> {
        let shard = self.shard_of(home);
        let rows = self.rows.get(&shard).ok_or(Error::NoSuchShard(shard))?;
        rows.load(key).map_err(|source| Error::SealedState { shard, source })
    }

    fn shard_of(&self, home: ConversationId) -> ShardId {
        self.layout.shard_of(home.bucket()).expect("the table of a shard with a history covers every bucket")
    }

    fn store_corrections(&mut self) -> Result<()> {
        let mut by_shard = BTreeMap::<ShardId, Vec<_>>::new();
        for (key, row) in std::mem::take(&mut self.corrections) {
            by_shard.entry(self.shard_of(name_home(&key))).or_default().push((key, row));
        }
        for planted in &mut self.recovered.planted {
            let Some(corrections) = by_shard.remove(&planted.shard) else { continue };
            let mut replica = ReplayedShard::open(self.disk, planted.shard)?;
            replica.change_state(|state| corrections.into_iter().for_each(|(key, row)| state.overwrite_name(key, row)));
            replica.execute(&crate::Command::Probe)?;
            planted.sealed = replica.seal()?;
            self.rows.insert(planted.shard, SealedRows::new(open_segments(self.disk, planted.shard)?, 0));
        }
        Ok(())
    }
}
