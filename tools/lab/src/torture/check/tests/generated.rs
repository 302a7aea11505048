//! Generates valid histories from a seed.

use std::collections::{BTreeMap, VecDeque};

use hashbrown::HashMap;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::torture::fault::FaultKind;
use crate::torture::history::{Event, Fault, History, MembershipChange, Op, Replica};

/// The user who creates the groups and never leaves them.
pub const OWNER: UserId = UserId(1);
const USERS: u64 = 4;
/// The ids of the two groups. The first two users also have a 1:1 conversation.
pub const GROUPS: [ConversationId; 2] = [ConversationId(2 << 126 | 7), ConversationId(2 << 126 | 8)];
const SIMULATION_STEPS: usize = 250;

type Record = (ClientMsgId, Option<MembershipChange>);

/// A simulated system and its users.
struct Simulation {
    chance: SmallRng,
    history: History,
    now_ns: u64,
    ids: u128,
    logs: BTreeMap<ConversationId, Vec<Record>>,
    /// Messages in flight, by sender.
    pending: BTreeMap<(ConversationId, UserId), VecDeque<ClientMsgId>>,
    /// Messages that are stored but not yet acknowledged.
    unacked: Vec<(ConversationId, UserId, ClientMsgId, SeqId)>,
    /// For each conversation and user, how many of the records visible to that user have been delivered.
    given: BTreeMap<(ConversationId, UserId), usize>,
}

/// Generates a valid history.
pub fn valid_history(seed: u64) -> History {
    let mut world = Simulation::new(seed);
    GROUPS.into_iter().for_each(|group| world.create_group(group));
    world.logs.insert(ConversationId::direct(UserId(1), UserId(2)), Vec::new());
    for step in 0..SIMULATION_STEPS {
        if step == SIMULATION_STEPS / 2 {
            let [from_ns, healed] = [0, 5].map(|after| world.now_ns + after);
            world.history.faults.push(Fault {
                kind: FaultKind::Pause,
                replica: Replica(1),
                from_ns,
                healed_ns: Some(healed),
                shards: vec![0],
            });
        }
        world.simulate_random_action();
    }
    world.deliver_all_and_read_back();
    world.history
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        Simulation {
            chance: SmallRng::seed_from_u64(seed),
            history: History { shards: 1, ..History::default() },
            now_ns: 0,
            ids: 1000,
            logs: BTreeMap::new(),
            pending: BTreeMap::new(),
            unacked: Vec::new(),
            given: BTreeMap::new(),
        }
    }

    fn record_event(&mut self, user: UserId, conversation: ConversationId, id: ClientMsgId, seq: u64, op: Op) {
        self.now_ns += self.chance.random_range(1..5);
        let event = Event { t_ns: self.now_ns, user, conversation, client_msg_id: id, seq_id: SeqId(seq), op };
        self.history.events.push(event);
    }

    fn next_message_id(&mut self) -> ClientMsgId {
        self.ids += 1;
        ClientMsgId(self.ids)
    }

    fn create_group(&mut self, group: ConversationId) {
        self.logs.insert(group, Vec::new());
        let joined = vec![OWNER, UserId(2), UserId(3)];
        self.change_membership(group, MembershipChange { joined, left: Vec::new() });
    }

    /// Simulates a membership change by the group's owner.
    fn change_membership(&mut self, group: ConversationId, change: MembershipChange) {
        let id = self.next_message_id();
        self.record_event(OWNER, group, id, 0, Op::Invoke { pipeline: 0 });
        let seq = self.store_record(group, id, Some(change));
        self.record_event(OWNER, group, id, seq.0, Op::Ack);
    }

    fn store_record(
        &mut self,
        conversation: ConversationId,
        id: ClientMsgId,
        change: Option<MembershipChange>,
    ) -> SeqId {
        let log = self.logs.entry(conversation).or_default();
        log.push((id, change));
        SeqId(log.len() as u64)
    }

    /// The seq_ids that a user may see, computed independently of the checker.
    fn visible_seq_ids(&self, conversation: ConversationId, user: UserId) -> Vec<u64> {
        let mut is_in = !GROUPS.contains(&conversation) && user.0 <= 2;
        let mut visible = Vec::new();
        for (at, (_, change)) in self.logs[&conversation].iter().enumerate() {
            is_in |= change.as_ref().is_some_and(|change| change.joined.contains(&user));
            visible.extend(is_in.then_some(at as u64 + 1));
            is_in &= !change.as_ref().is_some_and(|change| change.left.contains(&user));
        }
        visible
    }

    fn is_member(&self, conversation: ConversationId, user: UserId) -> bool {
        let head = self.logs[&conversation].len() as u64;
        let leaves_last = |(_, change): &Record| change.as_ref().is_some_and(|change| change.left.contains(&user));
        match self.logs[&conversation].last() {
            None => user.0 <= 2,
            Some(last) => self.visible_seq_ids(conversation, user).last() == Some(&head) && !leaves_last(last),
        }
    }

    fn simulate_random_action(&mut self) {
        let user = UserId(self.chance.random_range(1..=USERS));
        let all: Vec<ConversationId> = self.logs.keys().copied().collect();
        let conversation = all[self.chance.random_range(0..all.len())];
        match self.chance.random_range(0..100) {
            0..30 => self.send(conversation, user),
            30..55 => self.process_oldest_pending_message(conversation, user),
            55..70 => self.ack_random_message(),
            70..78 if GROUPS.contains(&conversation) && user != OWNER => self.toggle_membership(conversation, user),
            70..85 => self.read_latest_seq_id(conversation, user),
            _ => drop(self.deliver_next_record(conversation, user)),
        }
    }

    fn send(&mut self, conversation: ConversationId, user: UserId) {
        if self.is_member(conversation, user) {
            let id = self.next_message_id();
            self.record_event(user, conversation, id, 0, Op::Invoke { pipeline: 1 });
            self.pending.entry((conversation, user)).or_default().push_back(id);
        }
    }

    /// Simulates the arrival of the user's oldest in-flight message at the server, where it is stored, refused or lost.
    fn process_oldest_pending_message(&mut self, conversation: ConversationId, user: UserId) {
        let Some(id) = self.pending.get_mut(&(conversation, user)).and_then(VecDeque::pop_front) else { return };
        match self.chance.random_range(0..20) {
            0 => {}
            _ if !self.is_member(conversation, user) => self.record_event(user, conversation, id, 0, Op::Refuse),
            _ => {
                let seq = self.store_record(conversation, id, None);
                self.unacked.push((conversation, user, id, seq));
            }
        }
    }

    /// Acknowledges a random stored message. Some are never acknowledged.
    fn ack_random_message(&mut self) {
        if !self.unacked.is_empty() {
            let at = self.chance.random_range(0..self.unacked.len());
            let (conversation, user, id, seq) = self.unacked.swap_remove(at);
            self.record_event(user, conversation, id, seq.0, Op::Ack);
        }
    }

    fn toggle_membership(&mut self, group: ConversationId, user: UserId) {
        let change = match self.is_member(group, user) {
            true => MembershipChange { joined: Vec::new(), left: vec![user] },
            false => MembershipChange { joined: vec![user], left: Vec::new() },
        };
        self.change_membership(group, change);
    }

    fn read_latest_seq_id(&mut self, conversation: ConversationId, user: UserId) {
        let visible = self.visible_seq_ids(conversation, user);
        if let Some(&head) = visible.last() {
            let since_ns = self.now_ns;
            self.record_event(user, conversation, ClientMsgId(0), head, Op::Read { since_ns, replica: Replica(1) });
        }
    }

    fn record_at(&self, conversation: ConversationId, seq: u64) -> (ClientMsgId, Option<Box<MembershipChange>>) {
        let (id, change) = &self.logs[&conversation][seq as usize - 1];
        (*id, change.clone().map(Box::new))
    }

    fn deliver_next_record(&mut self, conversation: ConversationId, user: UserId) -> bool {
        let visible = self.visible_seq_ids(conversation, user);
        let given = self.given.entry((conversation, user)).or_default();
        let Some(&seq) = visible.get(*given) else { return false };
        *given += 1;
        let (id, told) = self.record_at(conversation, seq);
        self.record_event(user, conversation, id, seq, Op::Deliver(told));
        true
    }

    /// Ends the simulation: delivers all remaining records, and reads every conversation back from two replicas.
    fn deliver_all_and_read_back(&mut self) {
        // Ensure that one send succeeds after the fault.
        let id = self.next_message_id();
        self.record_event(OWNER, GROUPS[0], id, 0, Op::Invoke { pipeline: 2 });
        let seq = self.store_record(GROUPS[0], id, None);
        self.record_event(OWNER, GROUPS[0], id, seq.0, Op::Ack);
        self.history.end_ns = self.now_ns;
        let invokes = self.history.events.iter().filter(|event| matches!(event.op, Op::Invoke { .. }));
        let senders: HashMap<ClientMsgId, UserId> = invokes.map(|event| (event.client_msg_id, event.user)).collect();
        for conversation in self.logs.keys().copied().collect::<Vec<_>>() {
            for user in (1..=USERS).map(UserId) {
                while self.deliver_next_record(conversation, user) {}
                for replica in [1, 2].map(Replica) {
                    for seq in self.visible_seq_ids(conversation, user) {
                        let (id, told) = self.record_at(conversation, seq);
                        self.record_event(user, conversation, id, seq, Op::Final(replica, told));
                    }
                }
                self.count_unread(conversation, user, &senders);
            }
        }
    }

    /// Records an unread count for a user who has read part of the conversation.
    fn count_unread(&mut self, conversation: ConversationId, user: UserId, senders: &HashMap<ClientMsgId, UserId>) {
        let visible = self.visible_seq_ids(conversation, user);
        let Some(&head) = visible.last() else { return };
        let above = SeqId(self.chance.random_range(0..=head));
        let log = &self.logs[&conversation];
        let joins = |(_, change): &Record| change.as_ref().is_some_and(|change| change.joined.contains(&user));
        // Records from before the user's latest join do not count as unread.
        let joined = log.iter().rposition(joins).map_or(1, |at| at as u64 + 1);
        let is_others = |(id, change): &Record| change.is_none() && senders[id] != user;
        let unread = visible.iter().filter(|&&seq| seq > above.0 && seq >= joined && is_others(&log[seq as usize - 1]));
        let messages = unread.count() as u64;
        self.record_event(
            user,
            conversation,
            ClientMsgId(0),
            head,
            Op::Unread { replica: Replica(1), above, messages },
        );
    }
}
