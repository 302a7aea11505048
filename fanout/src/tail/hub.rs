//! What one shard's applied entries become for each gateway. Pure: no task, no clock, no lock.

use std::ops::Range;
use std::sync::Arc;

use logstore::RecordKind;
use logstore::id::{ConnectionId, ConversationId, SeqId, ShardId, UserId};
use sequencer::state::{MembershipBody, changed_by};
use sequencer::{CommittedRecord, CursorMoved, TailBatch};
use smallvec::SmallVec;

use super::audience::{Audience, Listener};
use super::{Crowd, Delivery, GatewayId, Target};

/// The deliveries of one entry, one a gateway that has anyone in its audience.
pub type Deliveries = SmallVec<[(GatewayId, Delivery); 1]>;

/// Receipts for one gateway: each cursor with its range of the connections beside them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiptsOut {
    /// Cursors, and whom to tell.
    pub receipts: Vec<(CursorMoved, Range<u32>)>,
    /// Connections, flat.
    pub connections: Vec<ConnectionId>,
}

/// Which announcements are in force: a reset ends all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Generation(u64);

/// One shard's audience, at the dispatcher's position in the tail.
#[derive(Default)]
pub struct Hub {
    shard: ShardId,
    audience: Audience,
    generation: Generation,
}

impl Hub {
    /// A hub without an audience.
    pub fn new(shard: ShardId) -> Hub {
        Hub { shard, ..Hub::default() }
    }

    /// Whether nobody is announced.
    pub fn is_empty(&self) -> bool {
        self.audience.is_empty()
    }

    /// Who is announced.
    pub(super) fn audience(&self) -> &Audience {
        &self.audience
    }

    /// Puts a connection into the audience. `groups`: where its user is a member now, and since which record; taken from
    /// the same applied state whose index the answer will state.
    pub fn announce(
        &mut self,
        listener: Listener,
        user: UserId,
        groups: impl Iterator<Item = (ConversationId, SeqId)>,
    ) -> Generation {
        self.audience.announce(listener, user, groups);
        self.generation
    }

    /// Takes a connection out of the audience.
    pub fn detach(&mut self, listener: Listener, user: UserId) {
        self.audience.detach(listener, user);
    }

    /// Who has a connection at a gateway.
    pub fn users_at(&self, gateway: GatewayId) -> Vec<UserId> {
        self.audience.users_at(gateway)
    }

    /// Takes the connections that these users have at a gateway out of the audience.
    pub fn forget(&mut self, gateway: GatewayId, users: &[UserId]) {
        self.audience.forget(gateway, users);
    }

    /// Forgets everyone: a part of the tail was lost, and with it who joined and left.
    pub fn reset(&mut self) {
        self.audience = Audience::default();
        self.generation.0 += 1;
    }

    /// Whether announcements of a generation are still in force.
    pub fn is_current(&self, generation: Generation) -> bool {
        self.generation == generation
    }

    /// The deliveries of the next entry. `told_to_all`: for each of its cursors, whether the other members are told too.
    pub fn dispatch(&mut self, batch: &Arc<TailBatch>, told_to_all: &[bool]) -> Deliveries {
        let mut out = Out { shard: self.shard, batch, deliveries: SmallVec::new() };
        if self.audience.is_empty() {
            return out.deliveries;
        }
        let mut previous = None;
        for (position, record) in batch.applied.records.iter().enumerate() {
            // Only membership records change an audience: a message after a message goes where that one went. What changes a message is for
            // those who see that one.
            let kind = record.head.kind;
            let is_alike = kind != RecordKind::MEMBERSHIP && kind != RecordKind::EDIT && kind != RecordKind::REACTED;
            let message = is_alike.then_some(record.head.conversation);
            if message.is_some() && message == previous {
                out.same_again(position as u32);
            } else {
                self.dispatch_record(position as u32, record, &mut out);
            }
            previous = message;
        }
        for (cursor, &widely) in batch.applied.cursors.iter().zip(told_to_all) {
            each_told(&mut self.audience, cursor, widely, |l| out.receipt(cursor, l));
        }
        out.deliveries
    }

    /// Takes an entry back, after those that follow it: the audience is who would have heard the next one before it. Nothing is known of
    /// members who have left by now but that they were members.
    pub fn take_back(&mut self, batch: &TailBatch) {
        for record in batch.applied.records.iter().rev() {
            let (group, change) = (record.head.conversation, membership(record).unwrap_or_default());
            change.joined.iter().for_each(|&user| self.audience.leave(group, user));
            change.left.iter().for_each(|&user| self.audience.join(group, user, SeqId(0)));
        }
    }

    /// Takes over everybody of another hub of this shard that is as far as this one.
    pub fn take_in(&mut self, other: Hub) {
        self.audience.take_in(other.audience);
    }

    /// Receipts to pass on now, not yet in the log; those of `told_to_all` conversations only.
    pub fn receipts(&mut self, cursors: &[CursorMoved]) -> SmallVec<[(GatewayId, ReceiptsOut); 1]> {
        let mut out: SmallVec<[(GatewayId, ReceiptsOut); 1]> = SmallVec::new();
        for cursor in cursors {
            each_told(&mut self.audience, cursor, true, |l| {
                let at = slot(&mut out, l.gateway, ReceiptsOut::default);
                let out = &mut out[at].1;
                push_receipt(&mut out.receipts, &mut out.connections, cursor, l.connection);
            });
        }
        out
    }

    /// The connections of a conversation's members, by gateway.
    pub fn listeners(&mut self, conversation: ConversationId) -> SmallVec<[(GatewayId, Vec<ConnectionId>); 1]> {
        let mut listeners = SmallVec::new();
        self.audience.each_now(conversation, |listener| {
            let at = slot(&mut listeners, listener.gateway, Vec::new);
            listeners[at].1.push(listener.connection);
        });
        listeners
    }

    fn dispatch_record(&mut self, position: u32, record: &CommittedRecord, out: &mut Out) {
        let head = &record.head;
        let change = membership(record).unwrap_or_default();
        change.joined.iter().for_each(|&user| self.audience.join_earlier(head.conversation, user, head.seq));
        let changed = changed_by(head.kind, record.body(&out.batch.payload));
        let seen = changed.unwrap_or(head.seq);
        let lists = self.audience.each(head.conversation, seen, |l| out.record(position, false, l));
        lists.into_iter().for_each(|(gateway, crowd)| out.crowd(position, gateway, crowd));
        if let Some(message) = changed {
            self.audience.each_later(head.conversation, message, head.seq, |l| out.record(position, true, l));
        }
        change.left.iter().for_each(|&user| self.audience.leave(head.conversation, user));
    }
}

/// What a membership record says; `None` for every other record.
fn membership(record: &CommittedRecord) -> Option<MembershipBody> {
    if record.head.kind != RecordKind::MEMBERSHIP {
        return None;
    }
    let body = record.made_body.as_ref().and_then(|body| MembershipBody::decode(body));
    Some(body.expect("apply makes the body of every membership record"))
}

/// Calls `tell` for who learns of a cursor: its user's connections, and the other members' if `widely`; what he keeps for himself is
/// for his own.
fn each_told(audience: &mut Audience, cursor: &CursorMoved, widely: bool, mut tell: impl FnMut(Listener)) {
    if cursor.kept.is_none() && widely {
        // Members who joined after the cursor's record are told as well: a cursor is a number, not a record.
        audience.each_now(cursor.conversation, tell);
    } else {
        audience.each_of(cursor.user, &mut tell);
    }
}

/// Deliveries being filled.
struct Out<'a> {
    shard: ShardId,
    batch: &'a Arc<TailBatch>,
    deliveries: Deliveries,
}

impl Out<'_> {
    /// Adds a listener to a record's targets. Records come in order.
    fn record(&mut self, position: u32, is_veiled: bool, listener: Listener) {
        let delivery = self.delivery(listener.gateway);
        let end = delivery.connections.len() as u32;
        if delivery.targets.last().is_none_or(|t| t.record != position || t.is_veiled != is_veiled) {
            delivery.targets.push(Target { record: position, to: end..end, is_veiled });
        }
        delivery.connections.push(listener.connection);
        if let Some(target) = delivery.targets.last_mut() {
            target.to.end = end + 1;
        }
    }

    /// Adds all of a large group that a gateway has to a record's targets.
    fn crowd(&mut self, position: u32, gateway: GatewayId, crowd: Arc<Crowd>) {
        let delivery = self.delivery(gateway);
        let (target, end) = (delivery.targets.len() as u32, delivery.connections.len() as u32);
        delivery.targets.push(Target { record: position, to: end..end, is_veiled: false });
        delivery.crowds.push((target..target + 1, crowd));
    }

    /// The record goes where the one before it went.
    fn same_again(&mut self, position: u32) {
        for (_, delivery) in &mut self.deliveries {
            let target = delivery.targets.len() as u32;
            if let Some(last) = delivery.targets.last().filter(|t| t.record + 1 == position) {
                let to = last.to.clone();
                if let Some((heard, _)) = delivery.crowds.last_mut().filter(|(heard, _)| heard.end == target) {
                    heard.end += 1;
                }
                delivery.targets.push(Target { record: position, to, is_veiled: false });
            }
        }
    }

    fn receipt(&mut self, cursor: &CursorMoved, listener: Listener) {
        let delivery = self.delivery(listener.gateway);
        push_receipt(&mut delivery.receipts, &mut delivery.connections, cursor, listener.connection);
    }

    fn delivery(&mut self, gateway: GatewayId) -> &mut Delivery {
        let (shard, batch) = (self.shard, self.batch);
        let at = slot(&mut self.deliveries, gateway, || Delivery {
            shard,
            batch: Arc::clone(batch),
            targets: Vec::with_capacity(batch.applied.records.len()),
            connections: Vec::with_capacity(batch.applied.records.len()),
            crowds: Vec::new(),
            receipts: Vec::new(),
        });
        &mut self.deliveries[at].1
    }
}

/// Adds a connection to a cursor's range, which is the last one. Cursors come one after the other.
fn push_receipt(
    receipts: &mut Vec<(CursorMoved, Range<u32>)>,
    connections: &mut Vec<ConnectionId>,
    cursor: &CursorMoved,
    connection: ConnectionId,
) {
    let end = connections.len() as u32;
    match receipts.last_mut() {
        Some((last, to)) if *last == *cursor && to.end == end => to.end = end + 1,
        _ => receipts.push((cursor.clone(), end..end + 1)),
    }
    connections.push(connection);
}

/// The position of a gateway's part, made if missing. Gateways are few: one on a single node.
fn slot<T>(parts: &mut SmallVec<[(GatewayId, T); 1]>, gateway: GatewayId, new: impl FnOnce() -> T) -> usize {
    let at = parts.iter().position(|(g, _)| *g == gateway);
    at.unwrap_or_else(|| {
        parts.push((gateway, new()));
        parts.len() - 1
    })
}
