//! The hub turns one shard's applied log entries into deliveries for each gateway. It is pure logic, with no tasks,
//! clocks or locks.

use std::ops::Range;
use std::sync::Arc;

use logstore::RecordKind;
use logstore::id::{ConnectionId, ConversationId, SeqId, ShardId, UserId};
use sequencer::state::{MembershipBody, changed_by};
use sequencer::{CommittedRecord, CursorMoved, TailBatch};
use smallvec::SmallVec;

use super::attach::is_group;
use super::audience::{Listener, ShardSubscribers};
use super::by_gateway::ByGateway;
use super::privacy::RecipientRestrictions;
use super::{Delivery, GatewayId, LargeGroupSubscribers, Target};
use crate::read::blocks::BlockedUsers;

/// The deliveries of one log entry: one for each gateway that has a recipient.
pub type Deliveries = SmallVec<[(GatewayId, Delivery); 1]>;

/// Delivery and read receipts to send to one gateway. Each receipt is paired with a range of indexes into
/// `connections`, which selects the connections that receive it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiptsOut {
    /// Each receipt, with the range of `connections` that receives it.
    pub receipts: Vec<(CursorMoved, Range<u32>)>,
    /// The recipient lists of all `receipts`, one after another. Each receipt refers to its list by an index range.
    pub connections: Vec<ConnectionId>,
}

/// A version number for a shard's subscriptions. It is incremented whenever the shard's `Hub`, which tracks its
/// subscribers, is reset and so ends all subscriptions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Generation(u64);

/// One shard's subscribers as of the last dispatched log entry. It computes who receives each record.
#[derive(Default)]
pub struct Hub {
    shard: ShardId,
    audience: ShardSubscribers,
    generation: Generation,
}

impl Hub {
    /// Creates a hub with no subscribers.
    pub fn new(shard: ShardId) -> Hub {
        Hub { shard, ..Hub::default() }
    }

    /// Whether there are no subscribers.
    pub fn is_empty(&self) -> bool {
        self.audience.is_empty()
    }

    /// Returns the subscribers.
    pub(super) fn audience(&self) -> &ShardSubscribers {
        &self.audience
    }

    /// Subscribes a connection to the shard. `groups` lists the user's current groups, each with the seq_id at which
    /// the user joined. The caller must read that list from the shard's state at the log index that the subscription's
    /// response will report.
    pub fn announce(
        &mut self,
        listener: Listener,
        user: UserId,
        groups: impl Iterator<Item = (ConversationId, SeqId)>,
    ) -> Generation {
        self.audience.announce(listener, user, groups);
        self.generation
    }

    /// Unsubscribes a connection.
    pub fn detach(&mut self, listener: Listener, user: UserId) {
        self.audience.detach(listener, user);
    }

    /// Returns the users with a connection at `gateway`.
    pub fn users_at(&self, gateway: GatewayId) -> Vec<UserId> {
        self.audience.users_at(gateway)
    }

    /// Unsubscribes the connections that these users have at `gateway`.
    pub fn forget(&mut self, gateway: GatewayId, users: &[UserId]) {
        self.audience.forget(gateway, users);
    }

    /// Drops all subscribers. This is needed when log entries were evicted from memory before they were dispatched,
    /// because any group joins and leaves in those entries are then unknown.
    pub fn reset(&mut self) {
        self.audience = ShardSubscribers::default();
        self.generation.0 += 1;
    }

    /// Whether subscriptions made at the version number `generation` are still valid, that is, whether no reset has
    /// ended them since.
    pub fn is_current(&self, generation: Generation) -> bool {
        self.generation == generation
    }

    /// Returns what to deliver to subscribers for the next log entry. `told_to_all` has one flag per receipt in the
    /// entry: whether the receipt is also sent to the conversation's other members.
    pub fn dispatch(&mut self, batch: &Arc<TailBatch>, told_to_all: &[bool]) -> Deliveries {
        let receipts = told_to_all.iter().map(|is_told| is_told.then(BlockedUsers::default)).collect();
        self.dispatch_with_privacy(batch, &RecipientRestrictions { receipts, ..RecipientRestrictions::default() })
    }

    /// Returns the records and recipients to deliver for the next log entry, leaving out the deliveries that `privacy`
    /// forbids.
    pub(super) fn dispatch_with_privacy(
        &mut self,
        batch: &Arc<TailBatch>,
        privacy: &RecipientRestrictions,
    ) -> Deliveries {
        if self.audience.is_empty() {
            return Deliveries::new();
        }
        let delivered = privacy.quoted.as_ref().map_or(batch, |quoted| &quoted.batch);
        let mut out = DeliveryBuilder { shard: self.shard, batch: delivered, deliveries: ByGateway::default() };
        let (mut previous, is_restricted) = (None, privacy.restricts_records());
        for (position, record) in batch.applied.records.iter().enumerate() {
            if is_restricted && self.dispatch_if_restricted(position, record, privacy, &mut out) {
                previous = None;
                continue;
            }
            // Only membership records change a group's subscribers, so consecutive messages in a conversation have the
            // same recipients. Edits and reactions go to the members who can see the message they change.
            let kind = record.head.kind;
            let is_alike = kind != RecordKind::MEMBERSHIP && kind != RecordKind::EDIT && kind != RecordKind::REACTED;
            let message = is_alike.then_some(record.head.conversation);
            if message.is_some() && message == previous {
                out.reuse_previous_recipients(position as u32);
            } else if is_alike {
                self.dispatch_to_members(position as u32, record.head.conversation, record.head.seq, &mut out);
            } else {
                self.dispatch_record(position as u32, record, &mut out);
            }
            previous = message;
        }
        for (cursor, others) in batch.applied.cursors.iter().zip(&privacy.receipts) {
            for_each_receipt_recipient(&mut self.audience, cursor, others.as_ref(), |l| {
                out.add_receipt_recipient(cursor, l)
            });
        }
        for &(user, shard) in &batch.applied.new_places {
            self.audience.for_each_user_connection(user, &mut |l| {
                out.delivery_for_gateway(l.gateway).places.push((l.connection, shard))
            });
        }
        out.deliveries.into_list()
    }

    /// Undoes the group joins and leaves in the log entry `batch`, restoring the subscriber lists to their state before
    /// that entry. Later log entries must have been undone already. A member who left in `batch` is restored with 0 as
    /// the seq_id at which they joined, because the real value is unknown.
    pub fn take_back(&mut self, batch: &TailBatch) {
        for record in batch.applied.records.iter().rev() {
            let (group, change) = (record.head.conversation, decode_membership_body(record).unwrap_or_default());
            change.joined.iter().for_each(|&user| self.audience.leave(group, user));
            change.left.iter().for_each(|&user| self.audience.join(group, user, SeqId(0)));
        }
    }

    /// Merges in the subscribers of another hub (subscriber registry) of this shard. Both hubs must have dispatched up
    /// to the same log entry.
    pub fn take_in(&mut self, other: Hub) {
        self.audience.take_in(other.audience);
    }

    /// Groups receipts by their recipients' gateways, so that the receipts can be delivered before they are written to
    /// the log. Every receipt in `cursors` must be one that all other members may see.
    pub fn receipts(&mut self, cursors: &[CursorMoved]) -> SmallVec<[(GatewayId, ReceiptsOut); 1]> {
        self.receipts_with_privacy(cursors, &vec![Some(BlockedUsers::default()); cursors.len()])
    }

    /// Like `receipts`, with each receipt's recipients restricted as in [`RecipientRestrictions::receipts`].
    pub(super) fn receipts_with_privacy(
        &mut self,
        cursors: &[CursorMoved],
        others: &[Option<BlockedUsers>],
    ) -> SmallVec<[(GatewayId, ReceiptsOut); 1]> {
        let mut out = ByGateway::default();
        for (cursor, others) in cursors.iter().zip(others) {
            for_each_receipt_recipient(&mut self.audience, cursor, others.as_ref(), |l| {
                let out = out.get_or_insert_with(l.gateway, || ReceiptsOut {
                    receipts: Vec::with_capacity(1),
                    connections: Vec::with_capacity(4),
                });
                push_receipt(&mut out.receipts, &mut out.connections, cursor, l.connection);
            });
        }
        out.into_list()
    }

    /// The connections of a conversation's members, by gateway.
    pub fn listeners(&mut self, conversation: ConversationId) -> SmallVec<[(GatewayId, Vec<ConnectionId>); 1]> {
        self.readers_of(conversation, SeqId(u64::MAX))
    }

    /// The connections of the members who can see the record `seq`, by gateway.
    pub(super) fn readers_of(
        &mut self,
        conversation: ConversationId,
        seq: SeqId,
    ) -> SmallVec<[(GatewayId, Vec<ConnectionId>); 1]> {
        let mut listeners = ByGateway::<Vec<_>>::default();
        let large_group = self.audience.for_each_recipient(conversation, seq, |listener| {
            listeners.get_or_insert_with(listener.gateway, Vec::new).push(listener.connection);
        });
        for (gateway, subscribers) in large_group {
            listeners.get_or_insert_with(gateway, Vec::new).extend_from_slice(subscribers.connections());
        }
        listeners.into_list()
    }

    /// Returns the connections of the group members who satisfy `is_wanted`, grouped by gateway.
    pub(super) fn member_connections_matching(
        &self,
        group: ConversationId,
        is_wanted: impl Fn(UserId) -> bool,
    ) -> SmallVec<[(GatewayId, Vec<ConnectionId>); 1]> {
        let mut listeners = ByGateway::<Vec<_>>::default();
        let wanted = self.audience.subscribers(group).iter().filter(|subscriber| is_wanted(subscriber.user));
        for listener in wanted.flat_map(|subscriber| &subscriber.listeners) {
            listeners.get_or_insert_with(listener.gateway, Vec::new).push(listener.connection);
        }
        listeners.into_list()
    }

    /// Dispatches a record unless all members of its conversation get it in the same form. Returns whether it did so.
    #[inline(never)]
    fn dispatch_if_restricted(
        &self,
        position: usize,
        record: &CommittedRecord,
        privacy: &RecipientRestrictions,
        out: &mut DeliveryBuilder,
    ) -> bool {
        let head = &record.head;
        if privacy.sender_only.binary_search(&position).is_ok() {
            let mut add = |listener| out.add_record_recipient(position as u32, false, listener);
            self.audience.for_each_user_connection(head.sender, &mut add);
            return true;
        }
        let reply = privacy.quoted.as_ref().and_then(|quoted| quoted.reply_at(position));
        if reply.is_none() && !privacy.has_blocked_mention(position) {
            return false;
        }
        let message = changed_by(head.kind, record.body(&out.batch.payload)).unwrap_or(head.seq);
        let form_for = |(user, join): (UserId, SeqId)| {
            let bare = reply.filter(|reply| !reply.shows_quote_to(user)).map(|reply| reply.bare_position);
            let ignores_mentions = privacy.blocked_mentions.binary_search(&(position, user)).is_ok();
            (join <= head.seq).then_some((bare, ignores_mentions, join > message, user))
        };
        let mut forms =
            Vec::from_iter(self.audience.members_with_joins(head.conversation).into_iter().filter_map(form_for));
        if forms.iter().all(|(bare, ignores_mentions, ..)| bare.is_none() && !ignores_mentions) {
            return false;
        }
        forms.sort_unstable();
        for (bare, ignores_mentions, is_veiled, user) in forms {
            let target = Target { record: bare.unwrap_or(position as u32), to: 0..0, is_veiled, ignores_mentions };
            self.audience.for_each_user_connection(user, &mut |listener| out.add_target_recipient(&target, listener));
        }
        true
    }

    /// Addresses the record at `position` to the members who can see the seq_id `seen`.
    #[inline(always)]
    fn dispatch_to_members(&mut self, position: u32, to: ConversationId, seen: SeqId, out: &mut DeliveryBuilder) {
        let lists = self.audience.for_each_recipient(to, seen, |l| out.add_record_recipient(position, false, l));
        if !lists.is_empty() {
            lists.into_iter().for_each(|(gateway, crowd)| out.add_large_group(position, gateway, crowd));
        }
    }

    fn dispatch_record(&mut self, position: u32, record: &CommittedRecord, out: &mut DeliveryBuilder) {
        let head = &record.head;
        let change = decode_membership_body(record).unwrap_or_default();
        change.joined.iter().for_each(|&user| self.audience.join_or_backdate(head.conversation, user, head.seq));
        let changed = changed_by(head.kind, record.body(&out.batch.payload));
        self.dispatch_to_members(position, head.conversation, changed.unwrap_or(head.seq), out);
        if let Some(message) = changed {
            self.audience.for_each_later_joiner(head.conversation, message, head.seq, |l| {
                out.add_record_recipient(position, true, l)
            });
        }
        change.left.iter().for_each(|&user| self.audience.leave(head.conversation, user));
    }
}

/// Decodes the body of a membership record. Returns `None` for any other record.
fn decode_membership_body(record: &CommittedRecord) -> Option<MembershipBody> {
    if record.head.kind != RecordKind::MEMBERSHIP {
        return None;
    }
    let body = record.made_body.as_ref().and_then(|body| MembershipBody::decode(body));
    Some(body.expect("the state machine builds a valid body for every membership record"))
}

/// Calls `tell` for each connection that should get a delivery or read receipt. The connections of the user who sent
/// the receipt get it, unless `others` lists that user too. If `others` holds a block list, the receipt also goes to the
/// connections of the other members who are not on that list. Changes to private conversation settings go only to the
/// user's own connections.
fn for_each_receipt_recipient(
    audience: &mut ShardSubscribers,
    cursor: &CursorMoved,
    others: Option<&BlockedUsers>,
    mut tell: impl FnMut(Listener),
) {
    match others.filter(|_| cursor.kept.is_none()) {
        // The receipt also goes to members who joined after the record that it refers to. That is safe, because a
        // receipt holds only a seq_id and reveals no content.
        Some(blocks) if is_group(cursor.conversation) => {
            let mut is_reader_told = false;
            for member in audience.subscribers(cursor.conversation).iter().filter(|member| !blocks.has(member.user)) {
                is_reader_told |= member.user == cursor.user;
                member.listeners.iter().copied().for_each(&mut tell);
            }
            // A former member is no subscriber of the group.
            if !is_reader_told && !blocks.has(cursor.user) {
                audience.for_each_user_connection(cursor.user, &mut tell);
            }
        }
        Some(_) => audience.for_each_member_connection(cursor.conversation, tell),
        None => audience.for_each_user_connection(cursor.user, &mut tell),
    }
}

/// Builds the per-gateway deliveries of one log entry.
struct DeliveryBuilder<'a> {
    shard: ShardId,
    batch: &'a Arc<TailBatch>,
    deliveries: ByGateway<Delivery>,
}

impl DeliveryBuilder<'_> {
    /// Adds a connection to the recipients of the record at `position`. Records must be added in order.
    #[inline(always)]
    fn add_record_recipient(&mut self, position: u32, is_veiled: bool, listener: Listener) {
        self.add_target_recipient(&Target { record: position, to: 0..0, is_veiled, ignores_mentions: false }, listener);
    }

    /// Adds a connection as a recipient of the record that `target` describes. If the last `Target` in the delivery has
    /// the same record and flags, the connection is added to it. Otherwise a new `Target` is started.
    #[inline(always)]
    fn add_target_recipient(&mut self, target: &Target, listener: Listener) {
        let delivery = self.delivery_for_gateway(listener.gateway);
        let end = delivery.connections.len() as u32;
        let form = |target: &Target| (target.record, target.is_veiled, target.ignores_mentions);
        match delivery.targets.last_mut() {
            Some(last) if form(last) == form(target) => last.to.end = end + 1,
            _ => delivery.targets.push(Target { to: end..end + 1, ..*target }),
        }
        delivery.connections.push(listener.connection);
    }

    /// Addresses the record at `position` to all connections that a large group's members have at one gateway.
    fn add_large_group(&mut self, position: u32, gateway: GatewayId, crowd: Arc<LargeGroupSubscribers>) {
        let delivery = self.delivery_for_gateway(gateway);
        let (target, end) = (delivery.targets.len() as u32, delivery.connections.len() as u32);
        delivery.targets.push(Target { record: position, to: end..end, is_veiled: false, ignores_mentions: false });
        delivery.crowds.push((target..target + 1, crowd));
    }

    /// Assigns the recipients of the previous record to the record at `position`.
    fn reuse_previous_recipients(&mut self, position: u32) {
        for delivery in self.deliveries.values_mut() {
            let target = delivery.targets.len() as u32;
            if let Some(last) = delivery.targets.last().filter(|t| t.record + 1 == position) {
                let to = last.to.clone();
                if let Some((heard, _)) = delivery.crowds.last_mut().filter(|(heard, _)| heard.end == target) {
                    heard.end += 1;
                }
                delivery.targets.push(Target { record: position, to, is_veiled: false, ignores_mentions: false });
            }
        }
    }

    fn add_receipt_recipient(&mut self, cursor: &CursorMoved, listener: Listener) {
        let delivery = self.delivery_for_gateway(listener.gateway);
        push_receipt(&mut delivery.receipts, &mut delivery.connections, cursor, listener.connection);
    }

    #[inline(always)]
    fn delivery_for_gateway(&mut self, gateway: GatewayId) -> &mut Delivery {
        let (shard, batch) = (self.shard, self.batch);
        // Reserve room for the whole entry only for the first gateway. If there are more, they share its records.
        let is_first = self.deliveries.is_empty();
        let room = move |count: usize| if is_first { count } else { 0 };
        self.deliveries.get_or_insert_with(gateway, || Delivery {
            shard,
            batch: Arc::clone(batch),
            targets: Vec::with_capacity(room(batch.applied.records.len())),
            // Most conversations have two connections.
            connections: Vec::with_capacity(2 * room(batch.applied.records.len() + batch.applied.cursors.len())),
            crowds: Vec::new(),
            receipts: Vec::with_capacity(room(batch.applied.cursors.len())),
            places: Vec::new(),
        })
    }
}

/// Adds a connection to the recipients of the receipt `cursor` (a member's updated read or delivered position).
/// Receipts are processed one at a time, so this receipt is either the last one in `receipts` or not listed yet.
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
