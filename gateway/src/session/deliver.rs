//! From a shard's deliveries to the queues of connections: the hot path out.
//!
//! Each record is encoded once per entry, whoever gets it; each connection is locked once per entry, however many
//! records it gets. What always holds: nothing here waits, and a connection gets the entries of one shard in the order they come.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use fanout::give_way;
use fanout::tail::{Crowd, Delivery};
use logstore::id::{ConnectionId, ConversationName, LogIndex};
use logstore::{BodyPlace, RecordHead};
use parking_lot::{Mutex, RwLockReadGuard};
use sequencer::CursorMoved;
use sequencer::state::without_content;

use super::Gateway;
use super::handout::{Handout, Part};
use super::registry::Slab;
use super::wake::Wakes;
use crate::connection::feed::{Spot, Then};
use crate::connection::{Connection, Due, Pullers};
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto, record};

/// Scratch memory larger than this is given back after the entry that needed it.
const SCRATCH_BYTES_MAX: usize = 1 << 20;
/// Connections of a group that is too large for each to hear at once who comes and goes.
const CROWD: usize = 128;

/// What one shard's deliveries are sorted in. Kept between entries: a busy shard allocates nothing.
#[derive(Default)]
pub(crate) struct Scratch {
    bytes: BytesMut,
    spots: Vec<Spot>,
    pairs: Vec<(ConnectionId, u32)>,
}

/// An entry's records, encoded, and who gets them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Encoded<'a> {
    /// Elements of `Deliver.records`.
    pub(crate) bytes: &'a [u8],
    /// Each record; it lies within `bytes`.
    pub(crate) spots: &'a [Spot],
    /// Who gets which spot, by connection and then in the order of the entry.
    pub(crate) pairs: &'a [(ConnectionId, u32)],
}

impl Scratch {
    /// Encodes an entry's records and sorts them by who gets them, with those of its `crowds` that are to be named one by one.
    pub(crate) fn load(&mut self, delivery: &Delivery, crowds: &[(Range<u32>, Arc<Crowd>)]) {
        self.bytes.clear();
        self.spots.clear();
        self.pairs.clear();
        let records = &delivery.batch.applied.records;
        for (target, number) in delivery.targets.iter().zip(0u32..) {
            let committed = &records[target.record as usize];
            let start = self.bytes.len() as u32;
            let (head, body) = (&committed.head, committed.body(&delivery.batch.payload));
            if target.is_veiled {
                let head = RecordHead { body: BodyPlace::Removed, ..*head };
                record::put_element(&mut self.bytes, &head, &without_content(head.kind, body));
            } else {
                record::put_element(&mut self.bytes, head, body);
            }
            self.spots.push(Spot {
                conversation: committed.head.conversation,
                seq: committed.head.seq,
                origin: committed.origin,
                has_extras: head.kind.has_extras(),
                start,
                end: self.bytes.len() as u32,
            });
            let to = &delivery.connections[target.to.start as usize..target.to.end as usize];
            self.pairs.extend(to.iter().map(|&connection| (connection, number)));
        }
        for (heard, crowd) in crowds {
            let each = |&connection: &ConnectionId| heard.clone().map(move |number| (connection, number));
            self.pairs.extend(crowd.connections().iter().flat_map(each));
        }
        // What one crowd alone hears is in order already.
        self.pairs.sort_unstable();
    }

    /// What was loaded.
    pub(crate) fn encoded(&self) -> Encoded<'_> {
        Encoded { bytes: &self.bytes, spots: &self.spots, pairs: &self.pairs }
    }

    /// After an entry of unusual size.
    pub(crate) fn rest(&mut self) {
        if self.bytes.capacity() > SCRATCH_BYTES_MAX {
            *self = Scratch::default();
        }
    }
}

/// A shard's way to the connections.
#[derive(Default)]
pub(super) struct Outlet {
    handout: Mutex<Handout>,
    /// Something may be owed, and a task gives it. Changed under the lock.
    is_served: AtomicBool,
}

impl Gateway {
    /// Gives every connection its records of a shard's next entry: a few at once, the others soon.
    pub(super) fn give(&self, slot: usize, index: LogIndex, records: Encoded<'_>) {
        let (patient, reading) = (&records.patient(), records.without(self.registry.pullers()));
        let pairs = reading.as_deref().unwrap_or(records.pairs);
        let entry = Part { index, records: Encoded { pairs, ..records }, patient };
        let is_to_serve = self.hand_out(slot, Wakes::default(), |handout, giving| {
            handout.enter(entry, &mut |part| giving.give(part));
            !handout.is_settled() && !self.outlets[slot].is_served.swap(true, Ordering::AcqRel)
        });
        if is_to_serve && let Some(gateway) = self.me.upgrade() {
            self.spawn(async move {
                while gateway.give_more(slot) {
                    give_way().await;
                }
            });
        }
    }

    /// Gives some of what is owed; says whether there is more.
    fn give_more(&self, slot: usize) -> bool {
        self.hand_out(slot, Wakes::in_turn(), |handout, giving| {
            handout.step(&mut |part| giving.give(part));
            self.outlets[slot].is_served.store(!handout.is_settled(), Ordering::Release);
            !handout.is_settled()
        })
    }

    /// Gives all that is owed of any shard.
    pub(crate) fn settle(&self) {
        for slot in self.owing() {
            self.hand_out(slot, Wakes::in_turn(), |handout, giving| handout.settle(&mut |part| giving.give(part)));
        }
    }

    /// The same to some connections.
    fn settle_with(&self, connections: impl Iterator<Item = ConnectionId> + Clone) {
        for slot in self.owing() {
            self.hand_out(slot, Wakes::default(), |handout, giving| {
                connections.clone().for_each(|to| handout.settle_with(to, &mut |part| giving.give(part)));
            });
        }
    }

    fn owing(&self) -> impl Iterator<Item = usize> {
        (0..self.outlets.len()).filter(|&slot| self.outlets[slot].is_served.load(Ordering::Acquire))
    }

    /// The handout is locked first, then the registry.
    fn hand_out<T>(&self, slot: usize, wakes: Wakes, act: impl FnOnce(&mut Handout, &mut Giving<'_>) -> T) -> T {
        let mut handout = self.outlets[slot].handout.lock();
        let mut giving = Giving { gateway: self, slab: self.registry.read(), slot, wakes, given: 0 };
        let done = act(&mut handout, &mut giving);
        self.figures.delivered(giving.given);
        giving.wakes.finish(self);
        done
    }
}

/// Parts of a shard's entries on their way into queues.
struct Giving<'a> {
    gateway: &'a Gateway,
    slab: RwLockReadGuard<'a, Slab>,
    slot: usize,
    wakes: Wakes,
    given: u64,
}

impl Giving<'_> {
    fn give(&mut self, Part { index, records: Encoded { bytes, spots, pairs }, patient }: Part<'_>) {
        let Some(connection) = self.slab.get(pairs[0].0) else { return };
        let spots = pairs.iter().map(|&(_, number)| &spots[number as usize]);
        let can_wait = !patient.is_empty() && pairs.iter().all(|&(_, number)| patient[number as usize]);
        let queued = connection.queue(self.wakes.due(can_wait), |shared| match &mut shared.feed {
            Some(feed) => (feed.entry(self.slot, index, spots.clone(), bytes, &mut shared.out), !feed.lags()),
            None => (Then::Nothing, false),
        });
        let ((then, is_taken), due) = queued.unwrap_or(((Then::Nothing, false), Due::Never));
        self.wakes.note(connection, due);
        self.gateway.follow_up(connection, then);
        if spots.clone().any(may_end_sessions) {
            self.gateway.check_session(connection);
        }
        if is_taken {
            self.given += spots.filter(|spot| spot.origin != connection.id()).count() as u64;
        }
    }
}

/// Whoever's account has changed hears of it in the system log.
fn may_end_sessions(spot: &Spot) -> bool {
    matches!(spot.conversation.name(), Some(ConversationName::System(_)))
}

impl Encoded<'_> {
    /// Its pairs without those of connections that would only drop them; `None` where that is not worth a copy.
    fn without(&self, pullers: &Pullers) -> Option<Vec<(ConnectionId, u32)>> {
        let matters = |of_one: &&[(ConnectionId, u32)]| {
            !pullers.has(of_one[0].0) || of_one.iter().any(|pair| may_end_sessions(&self.spots[pair.1 as usize]))
        };
        let kept = || self.pairs.chunk_by(|a, b| a.0 == b.0).filter(matters).flatten().copied().collect();
        (self.pairs.len() > CROWD && !pullers.is_empty()).then(kept)
    }

    /// For each record whether it may wait for company: who comes and goes, and what somebody is called, is no news to the thousands of a large
    /// group. Empty: none may.
    fn patient(&self) -> Vec<bool> {
        let can_wait = |spot: &Spot| record::is_of_members(&self.bytes[spot.start as usize..spot.end as usize]);
        if self.pairs.len() <= CROWD || !self.spots.iter().any(can_wait) {
            return Vec::new();
        }
        let mut heard = vec![0; self.spots.len()];
        self.pairs.iter().for_each(|&(_, number)| heard[number as usize] += 1);
        self.spots.iter().zip(heard).map(|(spot, heard)| heard > CROWD && can_wait(spot)).collect()
    }
}

/// Tells cursors that moved, each to those it concerns.
pub(super) fn give_receipts(gateway: &Gateway, moved: &[(CursorMoved, Range<u32>)], connections: &[ConnectionId]) {
    let mut pairs = Vec::new();
    for ((_, to), number) in moved.iter().zip(0u32..) {
        pairs.extend(connections[to.start as usize..to.end as usize].iter().map(|&connection| (connection, number)));
    }
    pairs.sort_unstable();
    // Behind the records before them: a device drops its draft when a message of its user comes.
    gateway.settle_with(pairs.iter().map(|pair| pair.0));
    let slab = gateway.registry.read();
    for group in pairs.chunk_by(|a: &(ConnectionId, u32), b| a.0 == b.0) {
        let Some(connection) = slab.get(group[0].0) else { continue };
        tell_cursors(connection, group.iter().map(|&(_, number)| &moved[number as usize].0));
    }
}

/// Those of others are hints; a device does not go without its user's own.
fn tell_cursors<'a>(connection: &Connection, cursors: impl Iterator<Item = &'a CursorMoved> + Clone) {
    let user = connection.who().map(|who| who.user);
    let has_own = cursors.clone().any(|moved| Some(moved.user) == user);
    connection.update(|shared| {
        let Some(feed) = shared.feed.as_mut().filter(|_| !shared.without_receipts) else { return };
        if cursors.clone().any(|moved| moved.kept.is_some()) {
            feed.kept_changed();
        }
        let is_taken = if has_own { feed.takes_own_cursors(&shared.out) } else { feed.takes_hints(&shared.out) };
        if is_taken {
            let receipts = proto::Receipts { receipts: cursors.map(convert::receipt).collect() };
            frame::encode(&mut shared.out, FLAG_PUSH, Operation::Receipts.number(), 0, &receipts);
        }
    });
}
