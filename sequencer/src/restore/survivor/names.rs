//! Makes names and accounts agree after a recovery. They are on different shards, whose logs may have ended on either
//! side of a registration.
//!
//! Invariants:
//!
//! - No registration is left on its way between shards, so an account that is missing will never be created.
//! - A name whose account is lost is free again, and an account whose name is lost gets it back. So does one
//!   whose external id has lost its key.
//! - Memory use does not grow with the number of accounts, and an interrupted call can be repeated.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{ClientMsgId, ConversationId, ShardId, TimeMs, UserId};
use logstore::io::Disk;

use crate::restore::new_history::{NewHistory, open_segments, shard_metadata, visit_table};
use crate::shard::ReplayedShard;
use crate::state::{ExternalIdRow, Key, NameRow, OwnRow, StateSource, name_home};
use crate::store::{Row, SealedRows};
use crate::{Command, Effect, Error, Result};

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
    let mut names = Names { disk, recovered, layout, rows, keys_of, corrections: BTreeMap::new() };
    shards.iter().try_for_each(|shard| names.finish_registrations(*shard))?;
    // Free the names first, because an account may need one of them.
    let checks: [(Key, Check<'_>); 3] = [
        (Key::Name(String::new()), Names::check_name),
        (Key::User(UserId(0)), Names::check_account),
        (Key::ExternalId(UserId(0)), Names::check_external_id),
    ];
    for (table, check) in checks {
        shards.iter().try_for_each(|shard| names.check_table(*shard, &table, check))?;
        names.store_corrections()?;
    }
    Ok(())
}

type Check<'a> = fn(&mut Names<'a>, (Key, Row)) -> Result<()>;

struct Names<'a> {
    disk: &'a Arc<dyn Disk>,
    recovered: &'a mut NewHistory,
    /// One shard's metadata, for its table of hash buckets.
    layout: OwnRow,
    rows: BTreeMap<ShardId, SealedRows>,
    keys_of: fn(&str) -> Vec<String>,
    corrections: BTreeMap<String, NameRow>,
}

impl<'a> Names<'a> {
    /// Applies the effects of registrations that wait in the outboxes of `from`, and the effects before them. When the
    /// node delivers them again, they are duplicates.
    fn finish_registrations(&mut self, from: ShardId) -> Result<()> {
        let outboxes: Vec<_> = ReplayedShard::open(self.disk, from)?.read_state(|state| {
            state.outbox_targets().into_iter().filter_map(|to| Some((to, state.outbox(to, usize::MAX)?))).collect()
        });
        let registers = |effect: &Effect| matches!(effect, Effect::CreateAccount { .. } | Effect::HoldName { .. });
        for (to, (incarnation, first, effects)) in outboxes {
            let Some(last) = effects.iter().rposition(registers) else { continue };
            let mut target = ReplayedShard::open(self.disk, to)?;
            let applied = target.read_state(|state| state.inbox(from)).map_or(0, |inbox| inbox.last);
            if first + last as u64 > applied {
                for (first, effect) in (first..).zip(effects).take(last + 1) {
                    target.execute(&Command::Effects { from, incarnation, first, effects: vec![effect] })?;
                }
                self.seal(to, target)?;
            }
        }
        Ok(())
    }

    fn check_table(&mut self, shard: ShardId, table: &Key, check: Check<'a>) -> Result<()> {
        visit_table(open_segments(self.disk, shard)?, table, |row| {
            check(self, row)?;
            if self.corrections.len() >= CORRECTIONS_MAX { self.store_corrections() } else { Ok(()) }
        })
    }

    fn check_name(&mut self, row: (Key, Row)) -> Result<()> {
        let (Key::Name(key), Row::Name(row)) = row else { return Ok(()) };
        let is_held = row.confirmed || row.claimed > TimeMs(0);
        if is_held && self.load(ConversationId::system(row.user), &Key::User(row.user))?.is_none() {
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

    fn check_external_id(&mut self, row: (Key, Row)) -> Result<()> {
        let (Key::ExternalId(user), Row::ExternalId(ExternalIdRow { id })) = row else { return Ok(()) };
        let key = ExternalIdRow::name_key(&id);
        if !id.is_empty() && !self.names_account_with_id(&key, &id)? {
            let row = NameRow { user, request: ClientMsgId(0), confirmed: true, claimed: self.layout.time };
            self.corrections.insert(key, row);
        }
        Ok(())
    }

    /// Whether the `key` of the external id `id` leads to an account that has this id.
    fn names_account_with_id(&self, key: &str, id: &str) -> Result<bool> {
        let Some(Row::Name(NameRow { user, .. })) = self.load(name_home(key), &Key::Name(key.to_owned()))? else {
            return Ok(false);
        };
        let held = self.load(ConversationId::system(user), &Key::ExternalId(user))?;
        Ok(matches!(held, Some(Row::ExternalId(row)) if row.id == id))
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
        for (shard, corrections) in by_shard {
            let mut replica = ReplayedShard::open(self.disk, shard)?;
            replica.change_state(|state| corrections.into_iter().for_each(|(key, row)| state.overwrite_name(key, row)));
            replica.execute(&Command::Probe)?;
            self.seal(shard, replica)?;
        }
        Ok(())
    }

    fn seal(&mut self, shard: ShardId, replica: ReplayedShard) -> Result<()> {
        let planted = self.recovered.planted.iter_mut().find(|planted| planted.shard == shard);
        planted.ok_or(Error::NoSuchShard(shard))?.sealed = replica.seal()?;
        self.rows.insert(shard, SealedRows::new(open_segments(self.disk, shard)?, 0));
        Ok(())
    }
}
