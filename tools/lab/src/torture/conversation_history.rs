//! The events of a torture run that concern one conversation: sends, observed records and membership intervals.
//!
//! Each `ConversationHistory` borrows from the run's history, and only one exists at a time. Besides the history
//! itself, a check therefore needs 4 bytes per event, plus about 100 bytes per event of the largest conversation.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;
use logstore::id::{ClientMsgId, ConversationId, ConversationName, SeqId, UserId};

use super::history::{Event, History, MembershipChange, Op, Replica};

/// A message or membership change that a client sent.
#[derive(Clone, Copy, Debug)]
pub struct SentMessage {
    /// The message id.
    pub id: ClientMsgId,
    /// The user who sent the message.
    pub user: UserId,
    /// The time just before the message was sent.
    pub invoked_ns: u64,
    /// The sender's pipeline (an ordered stream of sends), or 0 for none.
    pub pipeline: u32,
    /// The time at which the message was first acknowledged, and the seq_id in that acknowledgement.
    pub acked: Option<(u64, SeqId)>,
    /// Whether the send was refused permanently.
    pub is_refused: bool,
    /// Whether the client restarted before it learned the outcome of this send.
    pub is_gone: bool,
}

/// One occasion on which a client saw a record: in an ack, in a live delivery, or when reading the conversation back at
/// the end of the run.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// When the record was observed.
    pub t_ns: u64,
    /// The record's seq_id.
    pub seq: SeqId,
    /// The record's message id.
    pub id: ClientMsgId,
    /// The record's membership change, if any.
    pub change: Option<&'a MembershipChange>,
}

/// A client's read of the conversation's latest seq_id.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    /// The reader.
    pub user: UserId,
    /// When the request was sent.
    pub since_ns: u64,
    /// When the response arrived, in nanoseconds.
    pub t_ns: u64,
    /// The latest seq_id, as returned by the server.
    pub head: SeqId,
}

/// A record that the server pushed to a client in a `deliver` frame.
#[derive(Clone, Copy, Debug)]
pub struct PushedRecord {
    /// The user whose client received the record.
    pub user: UserId,
    /// The node or gateway that pushed the record.
    pub replica: Replica,
    /// The id of the connection, unique within the run.
    pub connection: u64,
    /// The record's seq_id.
    pub seq: SeqId,
}

/// An unread count that a replica returned.
#[derive(Clone, Copy, Debug)]
pub struct ObservedUnreadCount {
    /// The user whose unread count this is.
    pub user: UserId,
    /// The replica that returned the count.
    pub replica: Replica,
    /// The last seq_id that the user has read. Only later messages count as unread.
    pub above: SeqId,
    /// The seq_id of the newest record that this unread count takes into account.
    pub head: SeqId,
    /// The number of unread messages.
    pub messages: u64,
}

/// The range of seq_ids that a user may see: the start is inclusive, and the end is exclusive, or `None` while they are
/// a member.
pub type Interval = (SeqId, Option<SeqId>);

/// The users who observed records anywhere in the run. Shared by the checks of all conversations.
#[derive(Clone, Debug, Default)]
pub struct Observers {
    /// Users who received any delivery, or who read a record back and so should have received it.
    pub listeners: BTreeSet<UserId>,
    /// The (user, replica) pairs that read all conversations back at the end of the run.
    pub readers: BTreeSet<(UserId, Replica)>,
}

/// The events of one conversation, indexed for the checks.
pub struct ConversationHistory<'a> {
    /// The conversation id.
    pub conversation: ConversationId,
    /// The users who observed records anywhere in the run.
    pub observers: &'a Observers,
    /// The sends, in the order in which clients started them.
    pub sent: Vec<SentMessage>,
    /// Maps each message id to its index in `sent`.
    pub by_id: HashMap<ClientMsgId, usize>,
    /// Every acknowledgement of a sent message, with the message's id and seq_id.
    pub acks: Vec<Observation<'a>>,
    /// The records delivered to each user's client, in order.
    pub feeds: BTreeMap<UserId, Vec<Observation<'a>>>,
    /// The records of all `deliver` frames, in order of arrival.
    pub pushes: Vec<PushedRecord>,
    /// The records that each reader read back at the end, in order.
    pub finals: BTreeMap<(UserId, Replica), Vec<Observation<'a>>>,
    /// Reads of the conversation's latest seq_id, in the order of their responses.
    pub reads: Vec<Read>,
    /// The unread counts that replicas returned at the end of the run.
    pub unread: Vec<ObservedUnreadCount>,
    /// The record at each seq_id, as first observed.
    pub log: BTreeMap<SeqId, Observation<'a>>,
    intervals: HashMap<UserId, Vec<Interval>>,
}

/// Collects the users who received live deliveries, and the users who read conversations back at the end of the run. A
/// user who read back from any replica is expected to have done so from every replica.
pub fn collect_observers(history: &History) -> Observers {
    let (mut listeners, mut users, mut replicas) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for event in &history.events {
        match event.op {
            Op::Deliver(_) => drop(listeners.insert(event.user)),
            Op::Final(replica, _) => drop((users.insert(event.user), replicas.insert(replica))),
            _ => {}
        }
    }
    let readers = users.iter().flat_map(|&user| replicas.iter().map(move |&replica| (user, replica))).collect();
    listeners.extend(users);
    Observers { listeners, readers }
}

/// Builds the `ConversationHistory` of each conversation in turn, and passes it to the callback.
pub fn for_each_conversation(history: &History, observers: &Observers, mut tell: impl FnMut(&ConversationHistory<'_>)) {
    let events = &history.events;
    let mut order: Vec<u32> = (0..events.len() as u32).collect();
    // The sort is stable, which keeps the history's order within each conversation.
    order.sort_by_key(|&at| events[at as usize].conversation);
    for of_one in order.chunk_by(|&a, &b| events[a as usize].conversation == events[b as usize].conversation) {
        let told = of_one.iter().map(|&at| &events[at as usize]);
        tell(&ConversationHistory::from_events(events[of_one[0] as usize].conversation, observers, told));
    }
}

impl<'a> ConversationHistory<'a> {
    fn from_events(
        conversation: ConversationId,
        observers: &'a Observers,
        events: impl Iterator<Item = &'a Event>,
    ) -> ConversationHistory<'a> {
        let mut observed = ConversationHistory {
            conversation,
            observers,
            sent: Vec::new(),
            by_id: HashMap::new(),
            acks: Vec::new(),
            feeds: BTreeMap::new(),
            pushes: Vec::new(),
            finals: BTreeMap::new(),
            reads: Vec::new(),
            unread: Vec::new(),
            log: BTreeMap::new(),
            intervals: HashMap::new(),
        };
        events.for_each(|event| observed.add_event(event));
        observed.intervals = membership_intervals(observed.log.values());
        observed
    }

    fn add_event(&mut self, event: &'a Event) {
        match &event.op {
            Op::Invoke { pipeline } => self.record_invoke(event, *pipeline),
            Op::Ack => self.record_ack(event),
            Op::Refuse => self.update_sent_message(event, |sent| sent.is_refused = true),
            Op::Gone => self.update_sent_message(event, |sent| sent.is_gone = true),
            Op::Deliver(change) => {
                let seen = self.record_observation(event, change.as_deref());
                self.feeds.entry(event.user).or_default().push(seen);
            }
            &Op::Push { connection, replica } => {
                self.pushes.push(PushedRecord { user: event.user, replica, connection, seq: event.seq_id });
            }
            Op::Final(replica, change) => {
                let seen = self.record_observation(event, change.as_deref());
                self.finals.entry((event.user, *replica)).or_default().push(seen);
            }
            &Op::Read { since_ns, .. } => {
                self.reads.push(Read { user: event.user, since_ns, t_ns: event.t_ns, head: event.seq_id });
            }
            &Op::Unread { replica, above, messages } => {
                self.unread.push(ObservedUnreadCount {
                    user: event.user,
                    replica,
                    above,
                    head: event.seq_id,
                    messages,
                });
            }
        }
    }

    fn record_invoke(&mut self, event: &Event, pipeline: u32) {
        let (id, user, invoked_ns) = (event.client_msg_id, event.user, event.t_ns);
        if self.by_id.insert(id, self.sent.len()).is_none() {
            self.sent.push(SentMessage {
                id,
                user,
                invoked_ns,
                pipeline,
                acked: None,
                is_refused: false,
                is_gone: false,
            });
        }
    }

    fn update_sent_message(&mut self, event: &Event, change: impl FnOnce(&mut SentMessage)) {
        if let Some(&at) = self.by_id.get(&event.client_msg_id) {
            change(&mut self.sent[at]);
        }
    }

    fn record_ack(&mut self, event: &'a Event) {
        self.acks.push(Observation { t_ns: event.t_ns, seq: event.seq_id, id: event.client_msg_id, change: None });
        self.update_sent_message(event, |sent| sent.acked = sent.acked.or(Some((event.t_ns, event.seq_id))));
    }

    fn record_observation(&mut self, event: &'a Event, change: Option<&'a MembershipChange>) -> Observation<'a> {
        let seen = Observation { t_ns: event.t_ns, seq: event.seq_id, id: event.client_msg_id, change };
        self.log.entry(seen.seq).or_insert(seen);
        seen
    }

    /// Returns every observation of a record: acks, deliveries and final reads.
    pub fn observations(&self) -> impl Iterator<Item = &Observation<'a>> {
        self.acks.iter().chain(self.feeds.values().flatten()).chain(self.finals.values().flatten())
    }

    /// Whether a user may see a record.
    pub fn may_see(&self, user: UserId, seq: SeqId) -> bool {
        match self.conversation.name() {
            Some(ConversationName::Direct(low, high)) => user == low || user == high,
            _ => self
                .membership_intervals_of(user)
                .iter()
                .any(|&(first, end)| first <= seq && end.is_none_or(|end| seq < end)),
        }
    }

    /// Returns the seq_id at which a user's most recent membership begins.
    pub fn joined_at(&self, user: UserId) -> SeqId {
        self.membership_intervals_of(user).last().map_or(SeqId(1), |&(first, _)| first)
    }

    /// Returns a message's sender, or `None` if no client sent this id.
    pub fn sender_of(&self, id: ClientMsgId) -> Option<UserId> {
        self.by_id.get(&id).map(|&at| self.sent[at].user)
    }

    /// Returns all users who may see at least one record of the conversation.
    pub fn members(&self) -> BTreeSet<UserId> {
        match self.conversation.name() {
            Some(ConversationName::Direct(low, high)) => [low, high].into(),
            _ => self.intervals.keys().copied().collect(),
        }
    }

    /// Returns the seq_ids that a user may see, in ascending order.
    pub fn visible(&self, user: UserId) -> impl Iterator<Item = SeqId> {
        let head = self.log.last_key_value().map_or(0, |(seq, _)| seq.0);
        (1..=head).map(SeqId).filter(move |&seq| self.may_see(user, seq))
    }

    /// Returns each message's seq_id. It is taken from the message's ack or, if there was none, from any other
    /// observation of the message.
    pub fn positions(&self) -> HashMap<ClientMsgId, SeqId> {
        let told = self.log.values().map(|seen| (seen.id, seen.seq));
        told.chain(self.acks.iter().map(|seen| (seen.id, seen.seq))).collect()
    }

    fn membership_intervals_of(&self, user: UserId) -> &[Interval] {
        self.intervals.get(&user).map_or(&[], Vec::as_slice)
    }
}

/// Derives membership intervals from the log. An interval includes both the join record and the leave record.
fn membership_intervals<'a>(log: impl Iterator<Item = &'a Observation<'a>>) -> HashMap<UserId, Vec<Interval>> {
    let mut intervals: HashMap<UserId, Vec<Interval>> = HashMap::new();
    for (seq, change) in log.filter_map(|seen| Some((seen.seq, seen.change?))) {
        for &user in &change.joined {
            let of_user = intervals.entry(user).or_default();
            if of_user.last().is_none_or(|(_, end)| end.is_some()) {
                of_user.push((seq, None));
            }
        }
        for user in &change.left {
            if let Some((_, end)) = intervals.get_mut(user).and_then(|of_user| of_user.last_mut()) {
                end.get_or_insert(seq.next());
            }
        }
    }
    intervals
}
