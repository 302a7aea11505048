//! A model-based test of subscribing to live delivery. It uses a real shard state and a real `Hub` (which computes each
//! record's recipients), and the test controls every delay.
//!
//! The simulation applies log entries immediately, but dispatches them to the gateway only when the test says so. A
//! device connects, which subscribes it at once, and gets the subscription response later. It then disconnects, and
//! reconnects with its last sync cursor. The simulated gateway buffers deliveries until the response arrives, and drops
//! those that the response already includes. The gateway may switch to another replica, where live connections continue
//! without resubscribing. In the end every device must have received exactly what its user may see, once and in order.
//! This must hold even if no later message arrives to reveal a missing one.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::*;
use logstore::{RecordKind, Records};
use parking_lot::Mutex;
use sequencer::state::{Brought, ShardState, StateView};
use sequencer::{AccountSeed, Applied, Batch, Command, GroupChange, Outcome, Record, ShardScale, TailBatch};

mod random;
mod traces;

use super::attach::SubscriptionSnapshot;
use super::fast_path::{FAST_PATH_CONVERSATIONS_MAX, subscribe_if_unchanged};
use super::filter_gaps::MembershipFilterGapId;
use super::resume::memberships_of;
use super::{Attachment, Deliveries, GatewayId, Hub, IdleSubscribers, Listener, Subscription};
use crate::read::pages::tests::{ListSource, block_on, empty_segment_set};
use crate::read::visibility::VisibleSeqRange;

const SHARD: ShardId = ShardId(1);
const GATEWAY: GatewayId = GatewayId(9);

/// One device of a user, with what it has received and its connection, if any.
struct Device {
    user: UserId,
    told: LogIndex,
    got: BTreeMap<ConversationId, Vec<SeqId>>,
    connection: Option<Connection>,
}

struct Connection {
    id: ConnectionId,
    stage: SubscriptionState,
}

enum SubscriptionState {
    /// The subscription was requested. Deliveries are buffered until its response arrives.
    Pending { fence: Option<SubscriptionSnapshot>, held: Vec<(LogIndex, Vec<(ConversationId, SeqId)>)> },
    /// The connection has received everything up to the log entry `as_of`. Later entries arrive in order.
    Live { as_of: LogIndex },
    /// The connection was told to subscribe again.
    Reset,
}

fn listener(connection: ConnectionId) -> Listener {
    Listener { gateway: GATEWAY, connection }
}

/// Connections that are moving from one replica to another.
struct ResumingConnections {
    hub: Hub,
    /// The number of log entries that these connections have received.
    upto: usize,
    connections: Vec<(ConnectionId, UserId)>,
}

struct World {
    state: ShardState,
    unsealed: Records,
    records: Vec<Record>,
    log: Vec<Arc<TailBatch>>,
    dispatched: usize,
    hub: Mutex<Hub>,
    idle: IdleSubscribers,
    /// Set while the Bloom filter of the shard's members may be incomplete: log entries were skipped, and no scan of
    /// all members has repaired the filter since.
    gap: Option<MembershipFilterGapId>,
    joining: Option<ResumingConnections>,
    devices: Vec<Device>,
    users: Vec<UserId>,
    group: ConversationId,
    ids: u128,
    connections: u64,
}

impl World {
    /// Creates four users with one device each, and a group of the first two.
    fn new() -> World {
        let mut world = World {
            state: ShardState::new(SHARD),
            unsealed: Records::above(empty_segment_set(SHARD)),
            records: Vec::new(),
            log: Vec::new(),
            dispatched: 0,
            hub: Mutex::new(Hub::new(SHARD)),
            idle: IdleSubscribers::new(ShardScale::for_shards(1)),
            gap: None,
            joining: None,
            devices: Vec::new(),
            users: Vec::new(),
            group: ConversationId::group(77),
            ids: 0,
            connections: 0,
        };
        let table = vec![(Bucket(0), Bucket(u16::MAX), SHARD)];
        world.apply(Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table });
        for name in ["ann", "ben", "cam", "dee"] {
            let request = world.next_request_id();
            let seed = AccountSeed::default();
            let claim = Command::ClaimName { name: name.into(), looks: Vec::new(), seed, request };
            let Outcome::Claimed { user, .. } = world.apply(claim) else {
                panic!("claiming an unused name must succeed")
            };
            world.users.push(user);
        }
        world.apply_pending_effects();
        let (request, members) = (world.next_request_id(), vec![world.users[1]]);
        let (group, creator) = (world.group, world.users[0]);
        world.apply(Command::GroupCreate { group, creator, request, name: "all".into(), members });
        for user in world.users.clone() {
            world.add_device(user);
        }
        world.dispatch_all();
        world
    }

    fn add_device(&mut self, user: UserId) -> usize {
        self.devices.push(Device { user, told: LogIndex(0), got: BTreeMap::new(), connection: None });
        self.devices.len() - 1
    }

    fn next_request_id(&mut self) -> ClientMsgId {
        self.ids += 1;
        ClientMsgId(u128::from(self.now().0) << 80 | 7 << 76 | 2 << 62 | self.ids)
    }

    fn now(&self) -> TimeMs {
        TimeMs(ServerMsgId::EPOCH_MS + 1_000_000 + self.log.len() as u64)
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.apply_all(vec![command]).remove(0)
    }

    fn apply_all(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        let payload = Batch { time: self.now(), commands }.encode();
        let index = LogIndex(self.log.len() as u64 + 1);
        let applied: Applied = self.state.apply(index, &payload);
        let outcomes = applied.outcomes.clone();
        for record in &applied.records {
            self.unsealed.push(&record.head, record.command_offset, record.made_body.clone());
            self.records.push(Record { head: record.head, body: Bytes::new() });
        }
        self.log.push(Arc::new(TailBatch { applied, payload }));
        outcomes
    }

    /// Applies the cross-shard messages (effects) that the only shard sends to itself, until none are left.
    fn apply_pending_effects(&mut self) {
        while let Some((incarnation, first, effects)) = self.state.outbox(SHARD, 100) {
            let Outcome::Effects { last } = self.apply(Command::Effects { from: SHARD, incarnation, first, effects })
            else {
                panic!("an Effects command must return Outcome::Effects")
            };
            self.apply(Command::AckEffects { to: SHARD, incarnation, upto: last });
        }
    }

    fn build_send_command(&mut self, conversation: ConversationId, sender: usize) -> Command {
        Command::Send(sequencer::Send {
            conversation,
            sender: self.users[sender],
            origin: ConnectionId(0),
            client_msg_id: self.next_request_id(),
            kind: RecordKind::TEXT,
            body_hash: BodyHash(0),
            checked_upto: 0,
            body: Bytes::from_static(b"hi"),
        })
    }

    fn send(&mut self, conversation: ConversationId, sender: usize) {
        let message = self.build_send_command(conversation, sender);
        self.apply(message);
    }

    fn add_member(&mut self, user: usize) {
        let request = self.next_request_id();
        let change = GroupChange::new(self.group, self.users[0], request, vec![self.users[user]], vec![]);
        self.apply(Command::GroupChange(change));
    }

    fn remove_member(&mut self, user: usize) {
        let request = self.next_request_id();
        let change = GroupChange::new(self.group, self.users[0], request, vec![], vec![self.users[user]]);
        self.apply(Command::GroupChange(change));
    }

    fn open_direct(&mut self, a: usize, b: usize) -> ConversationId {
        let (initiator, peer) = (self.users[a], self.users[b]);
        self.apply(Command::OpenDirect { initiator, peer });
        self.apply_pending_effects();
        ConversationId::direct(initiator, peer)
    }

    /// Subscribes a device on a new connection. Its old connection, if any, stays until it is detached.
    fn subscribe_device(&mut self, device: usize) -> ConnectionId {
        let id = self.next_connection();
        self.subscribe_connection(device, id);
        id
    }

    fn next_connection(&mut self) -> ConnectionId {
        self.connections += 1;
        ConnectionId(self.connections)
    }

    fn subscription_for(&self, device: usize, connection: ConnectionId) -> Subscription {
        let Device { user, told: cursor, .. } = self.devices[device];
        Subscription { gateway: GATEWAY, connection, user, cursor, bodies: true }
    }

    /// Like `device`, but a device that has missed nothing gets its response immediately.
    fn subscribe_via_fast_path(&mut self, device: usize) {
        let id = self.next_connection();
        let Device { user, told: cursor, .. } = self.devices[device];
        let dispatched = LogIndex(self.dispatched as u64);
        let answer = if self.idle.park_connection(listener(id), user).has(SHARD) && cursor <= dispatched {
            Some(dispatched)
        } else {
            let (mut brought, mut looks) = (Brought::default(), FAST_PATH_CONVERSATIONS_MAX);
            let look = StateView::new(&self.state, &mut brought);
            subscribe_if_unchanged(&look, &self.hub, (listener(id), user), cursor, &mut looks)
        };
        let Some(as_of) = answer else { return self.subscribe_connection(device, id) };
        let device = &mut self.devices[device];
        device.told = as_of;
        device.connection = Some(Connection { id, stage: SubscriptionState::Live { as_of } });
    }

    fn subscribe_connection(&mut self, device: usize, connection: ConnectionId) {
        let announcement = self.subscription_for(device, connection);
        let mut brought = Brought::default();
        let look = StateView::new(&self.state, &mut brought);
        let table = self.state.shard_table();
        let fence = SubscriptionSnapshot::set(SHARD, &table, &look, &self.unsealed, &self.hub, announcement, u64::MAX);
        let fence =
            fence.expect("the model keeps all state in memory, so the subscription's snapshot can always be taken");
        let stage = SubscriptionState::Pending { fence: Some(fence), held: Vec::new() };
        self.devices[device].connection = Some(Connection { id: connection, stage });
    }

    /// Delivers the response to a device's subscription.
    fn deliver_subscription_response(&mut self, device: usize) {
        let source = ModelRecordSource { world: &self.records };
        let device = &mut self.devices[device];
        let Some(Connection { stage: stage @ SubscriptionState::Pending { .. }, .. }) = &mut device.connection else {
            return;
        };
        let SubscriptionState::Pending { fence, held } = std::mem::replace(stage, SubscriptionState::Reset) else {
            unreachable!()
        };
        let fence = fence.expect("a subscription is answered only once");
        assert!(self.hub.lock().is_current(fence.generation), "a hub reset must cancel every pending subscription");
        let Attachment { as_of, records, .. } = block_on(fence.read(&source)).unwrap();
        *stage = SubscriptionState::Live { as_of };
        for record in records {
            device.store_record(record.head.conversation, record.head.seq);
        }
        device.told = as_of;
        for (index, records) in held {
            device.receive_entry(index, &records);
        }
    }

    fn detach(&mut self, device: usize) {
        if let Some(connection) = self.devices[device].connection.take() {
            self.remove_connection(connection.id, self.devices[device].user);
        }
    }

    fn remove_connection(&self, connection: ConnectionId, user: UserId) {
        self.idle.detach(listener(connection), user);
        self.hub.lock().detach(listener(connection), user);
    }

    /// Simulates the scan of the shard's members. Adds every user who has a conversation to the shard's Bloom filter of
    /// members, and marks the filter as complete.
    fn scan_members(&mut self) {
        let Some(gap) = self.gap.take() else { return };
        let has_row = |user: &&UserId| self.state.conversations_of(**user).next().is_some();
        self.users.iter().filter(has_row).for_each(|user| self.idle.filters.set(*user, SHARD));
        self.idle.gaps.close(SHARD, gap);
    }

    /// Dispatches the next applied log entry.
    fn dispatch(&mut self) -> bool {
        let Some(batch) = self.log.get(self.dispatched).cloned() else { return false };
        self.dispatched += 1;
        self.idle.subscribe_parked(SHARD, &batch.applied.placed, &self.hub, Some);
        let deliveries = self.hub.lock().dispatch(&batch, &vec![true; batch.applied.cursors.len()]);
        self.deliver(deliveries);
        true
    }

    /// Passes each connection the records of one log entry that are addressed to it.
    fn deliver(&mut self, deliveries: Deliveries) {
        for (gateway, delivery) in deliveries {
            assert_eq!(gateway, GATEWAY);
            let mut all: BTreeMap<ConnectionId, Vec<(ConversationId, SeqId)>> = BTreeMap::new();
            for (number, target) in delivery.targets.iter().enumerate() {
                let head = &delivery.batch.applied.records[target.record as usize].head;
                for connection in delivery.listeners(number) {
                    all.entry(*connection).or_default().push((head.conversation, head.seq));
                }
            }
            for (to, records) in all {
                let device = self.devices.iter_mut().find(|d| d.connection.as_ref().is_some_and(|c| c.id == to));
                device.into_iter().for_each(|device| device.receive_entry(delivery.batch.applied.index, &records));
            }
        }
    }

    /// Switches the gateway to another replica. `dispatched` is the number of log entries that this replica has already
    /// dispatched. Live connections resume there. If a previous switch was still in progress, the connections' position
    /// is unknown and they must resubscribe instead.
    fn change_replica(&mut self, dispatched: usize) {
        let (goes_on, upto) = (self.joining.take().is_none(), self.dispatched);
        let (mut hub, mut connections) = (Hub::new(SHARD), Vec::new());
        (self.idle, self.gap) = (IdleSubscribers::new(ShardScale::for_shards(1)), None);
        let placed = self.log[..dispatched].iter().flat_map(|entry| &entry.applied.placed);
        placed.for_each(|user| self.idle.filters.set(*user, SHARD));
        let mut brought = Brought::default();
        let look = StateView::new(&self.state, &mut brought);
        for Device { user, connection, .. } in &mut self.devices {
            match connection {
                Some(Connection { id, stage: SubscriptionState::Live { .. } }) if goes_on => {
                    if !self.idle.park_connection(listener(*id), *user).has(SHARD) {
                        hub.announce(listener(*id), *user, memberships_of(&look, *user).into_iter());
                    }
                    connections.push((*id, *user));
                }
                Some(connection) => connection.stage = SubscriptionState::Reset,
                None => {}
            }
        }
        self.log[upto..].iter().rev().for_each(|entry| hub.take_back(entry));
        self.joining = goes_on.then_some(ResumingConnections { hub, upto, connections });
        self.hub = Mutex::new(Hub::new(SHARD));
        self.dispatched = dispatched;
    }

    /// Delivers the missed log entries to the connections that are switching replicas, and merges them into the new
    /// replica's subscribers.
    fn finish_replica_change(&mut self) {
        let Some(ResumingConnections { mut hub, upto, connections }) = self.joining.take() else { return };
        for at in upto..self.dispatched {
            let entry = self.log[at].clone();
            let deliveries = hub.dispatch(&entry, &vec![true; entry.applied.cursors.len()]);
            self.deliver(deliveries);
        }
        self.hub.lock().take_in(hub);
        let is_there = |id| self.devices.iter().any(|d| d.connection.as_ref().is_some_and(|c| c.id == id));
        let gone = connections.into_iter().filter(|(id, _)| !is_there(*id));
        gone.for_each(|(id, user)| self.remove_connection(id, user));
    }

    fn dispatch_all(&mut self) {
        while self.dispatch() {}
    }

    /// Simulates a dispatcher that has fallen too far behind: it skips every log entry applied so far.
    fn skip_undispatched_entries(&mut self) {
        self.dispatched = self.log.len();
        self.gap = Some(self.idle.gaps.open(SHARD));
        self.hub.lock().reset();
        for connection in self.devices.iter_mut().filter_map(|d| d.connection.as_mut()) {
            connection.stage = SubscriptionState::Reset;
        }
    }

    /// Runs all pending internal steps, then checks what every connected device has received.
    fn settle_and_check(&mut self) {
        for device in 0..self.devices.len() {
            let reset =
                self.devices[device].connection.as_ref().filter(|c| matches!(c.stage, SubscriptionState::Reset));
            if let Some(id) = reset.map(|c| c.id) {
                self.subscribe_connection(device, id);
            }
        }
        self.dispatch_all();
        self.finish_replica_change();
        for device in 0..self.devices.len() {
            self.deliver_subscription_response(device);
        }
        for device in self.devices.iter().filter(|d| d.connection.is_some()) {
            assert_eq!(device.got, self.visible_to(device.user), "user {}", device.user);
        }
    }

    fn visible_to(&self, user: UserId) -> BTreeMap<ConversationId, Vec<SeqId>> {
        let mut visible: BTreeMap<ConversationId, Vec<SeqId>> = BTreeMap::new();
        for head in self.records.iter().map(|r| r.head) {
            if self.state.member(head.conversation, user).is_some_and(|row| row.sees(head.seq)) {
                visible.entry(head.conversation).or_default().push(head.seq);
            }
        }
        visible
    }
}

impl Device {
    /// Handles a log entry's records as a connection would. They are buffered while the subscription is pending, and
    /// dropped if already received.
    fn receive_entry(&mut self, index: LogIndex, records: &[(ConversationId, SeqId)]) {
        match self.connection.as_mut().map(|connection| &mut connection.stage) {
            Some(SubscriptionState::Pending { held, .. }) => held.push((index, records.to_vec())),
            Some(SubscriptionState::Live { as_of }) if index > *as_of => {
                *as_of = index;
                self.told = index;
                records.iter().for_each(|(conversation, seq)| self.store_record(*conversation, *seq));
            }
            _ => {}
        }
    }

    /// Stores a record, which must come after all those already received in its conversation.
    fn store_record(&mut self, conversation: ConversationId, seq: SeqId) {
        let got = self.got.entry(conversation).or_default();
        assert!(
            got.last().is_none_or(|last| *last < seq),
            "{conversation}: record {seq} is a duplicate or out of order after {got:?}"
        );
        got.push(seq);
    }
}

/// Serves history reads from the model's log.
struct ModelRecordSource<'a> {
    world: &'a [Record],
}

impl crate::read::pages::RecordSource for ModelRecordSource<'_> {
    async fn records(
        &self,
        conversation: ConversationId,
        from: SeqId,
        to: SeqId,
        records_max: usize,
        bytes_max: usize,
    ) -> sequencer::Result<Vec<Record>> {
        let records = self.world.iter().filter(|r| r.head.conversation == conversation).cloned().collect();
        ListSource { records, read_max: 3 }.records(conversation, from, to, records_max, bytes_max).await
    }

    async fn count_own_or_removed(&self, _: ConversationId, _: VisibleSeqRange, _: UserId) -> sequencer::Result<u64> {
        unreachable!("the model's conversations are too short to need precomputed unread counts")
    }
}
