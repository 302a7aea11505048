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

use logstore::id::{ClientMsgId, ConversationId, NodeId, ShardId, TimeMs, UserId};

use super::local::decode_row;
use super::shards::Shards;
use super::step::{Encoded, Pending, Rows, Step, decode, in_parallel};
use crate::Result;
use crate::state::{ExternalIdRow, Key, NameRow, name_home};
use crate::store::Row;

/// Corrections are written to segments once there are this many.
const CORRECTIONS_MAX: usize = 100_000;

/// Returns the keys under which an account's name is looked up.
pub(super) type NameKeys = fn(&str) -> Vec<String>;

/// Corrects the names of all shards. A key that an external id gets back counts as claimed at `time`.
pub(super) fn reconcile(shards: &Shards<'_>, keys_of: NameKeys, time: TimeMs) -> Result<()> {
    let mut names = Names { shards, keys_of, time, corrections: BTreeMap::new() };
    shards.table.live().try_for_each(|shard| names.finish_registrations(shard))?;
    // Free the names first, because an account may need one of them.
    let checks: [(Key, Check<'_>); 3] = [
        (Key::Name(String::new()), Names::check_names),
        (Key::User(UserId(0)), Names::check_accounts),
        (Key::ExternalId(UserId(0)), Names::check_external_ids),
    ];
    for (table, check) in checks {
        shards.table.live().try_for_each(|shard| names.check_table(shard, table.encode()[0], check))?;
        names.store_corrections()?;
    }
    Ok(())
}

/// Checks one page of a table. It loads the rows that the page refers to together, since they may be on other nodes.
type Check<'a> = fn(&mut Names<'a>, Vec<(Key, Row)>) -> Result<()>;

struct Names<'a> {
    shards: &'a Shards<'a>,
    keys_of: NameKeys,
    time: TimeMs,
    corrections: BTreeMap<String, NameRow>,
}

impl<'a> Names<'a> {
    /// Applies the effects of registrations that wait in the outboxes of `shard`, and the effects before them. When the
    /// node delivers them again, they are duplicates.
    fn finish_registrations(&self, shard: ShardId) -> Result<()> {
        let next = |after| decode::<Option<Pending>>(&self.shards.run(shard, Step::Registrations { shard, after })?);
        let mut after = None;
        while let Some(pending) = next(after)? {
            after = Some(pending.to);
            self.shards.run(pending.to, Step::Deliver(pending))?;
        }
        Ok(())
    }

    fn check_table(&mut self, shard: ShardId, table: u8, check: Check<'a>) -> Result<()> {
        let mut after = None;
        loop {
            let rows: Rows;
            (rows, after) = decode(&self.shards.run(shard, Step::Scan { shard, table, after })?)?;
            check(self, rows.iter().map(decode_row).collect::<Result<_>>()?)?;
            if self.corrections.len() >= CORRECTIONS_MAX {
                self.store_corrections()?;
            }
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn check_names(&mut self, page: Vec<(Key, Row)>) -> Result<()> {
        let held = Vec::from_iter(page.into_iter().filter_map(|row| match row {
            (Key::Name(key), Row::Name(row)) if row.confirmed || row.claimed > TimeMs(0) => Some((key, row)),
            _ => None,
        }));
        let accounts =
            self.load(held.iter().map(|(_, row)| (ConversationId::system(row.user), Key::User(row.user))))?;
        for (key, row) in held.into_iter().filter(|(_, row)| !accounts.contains_key(&Key::User(row.user))) {
            // A claim that has expired, and that no retry of the lost registration matches.
            let request = ClientMsgId(!row.request.0);
            self.corrections.insert(key, NameRow { request, confirmed: false, claimed: TimeMs(0), ..row });
        }
        Ok(())
    }

    fn check_accounts(&mut self, page: Vec<(Key, Row)>) -> Result<()> {
        let accounts = Vec::from_iter(page.into_iter().filter_map(|row| match row {
            (Key::User(user), Row::User(row)) if row.is_there() => Some((user, row.created, (self.keys_of)(&row.name))),
            _ => None,
        }));
        let names = self.load_names(accounts.iter().flat_map(|(.., keys)| keys))?;
        for (user, claimed, keys) in accounts {
            for key in keys {
                let request = match names.get(&key) {
                    Some(row) if row.confirmed && row.user == user => break,
                    Some(row) if row.confirmed => continue,
                    Some(row) if row.user == user => row.request,
                    _ => ClientMsgId(user.0.into()),
                };
                self.corrections.insert(key, NameRow { user, request, confirmed: true, claimed });
            }
        }
        Ok(())
    }

    /// The key of an external id must lead to an account that has this id.
    fn check_external_ids(&mut self, page: Vec<(Key, Row)>) -> Result<()> {
        let ids = Vec::from_iter(page.into_iter().filter_map(|row| match row {
            (Key::ExternalId(user), Row::ExternalId(ExternalIdRow { id })) if !id.is_empty() => {
                Some((ExternalIdRow::name_key(&id), user, id))
            }
            _ => None,
        }));
        let names = self.load_names(ids.iter().map(|(key, ..)| key))?;
        let held =
            self.load(names.values().map(|row| (ConversationId::system(row.user), Key::ExternalId(row.user))))?;
        for (key, user, id) in ids {
            let found = names.get(&key).and_then(|row| held.get(&Key::ExternalId(row.user)));
            if !matches!(found, Some(Row::ExternalId(row)) if row.id == id) {
                let row = NameRow { user, request: ClientMsgId(0), confirmed: true, claimed: self.time };
                self.corrections.insert(key, row);
            }
        }
        Ok(())
    }

    fn load_names<'k>(&self, keys: impl Iterator<Item = &'k String>) -> Result<BTreeMap<String, NameRow>> {
        let name = |row| if let (Key::Name(key), Row::Name(row)) = row { Some((key, row)) } else { None };
        Ok(self.load(keys.map(|key| (name_home(key), Key::Name(key.clone()))))?.into_iter().filter_map(name).collect())
    }

    /// Reads each row from the shard that owns the conversation beside its key.
    fn load(&self, keys: impl Iterator<Item = (ConversationId, Key)>) -> Result<BTreeMap<Key, Row>> {
        let mut by_node = BTreeMap::<NodeId, Vec<_>>::new();
        for (home, key) in keys {
            let shard = self.shards.table.owner(home.bucket());
            by_node.entry(self.shards.node_of(shard)?).or_default().push((shard, Encoded(key.encode().into())));
        }
        let found =
            in_parallel(by_node, |(node, keys)| decode::<Rows>(&self.shards.sites[&node].run(Step::Load(keys))?))?;
        found.iter().flatten().map(decode_row).collect()
    }

    fn store_corrections(&mut self) -> Result<()> {
        let mut by_shard = BTreeMap::<ShardId, Rows>::new();
        for (key, row) in std::mem::take(&mut self.corrections) {
            let rows = by_shard.entry(self.shards.table.owner(name_home(&key).bucket())).or_default();
            rows.push((Encoded(Key::Name(key).encode().into()), Encoded(Row::Name(row).encode().into())));
        }
        let store = |(shard, rows)| self.shards.run(shard, Step::OverwriteNames { shard, rows }).map(drop);
        by_shard.into_iter().try_for_each(store)
    }
}
