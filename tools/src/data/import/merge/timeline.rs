//! One conversation of the input: its pending events, and what is known of it in the cluster.

use bytes::Bytes;
use gateway::wire::proto;
use hashbrown::HashSet;
use logstore::id::{ConversationId, Ordinal, SeqId};

use super::keys::{group_id, record_key};
use super::model::{Action, Conversation, Event, MessageKey};
use super::scratch::Scratch;
use super::summary::Tally;

pub struct Timeline {
    /// The conversation's position in the input.
    pub number: u64,
    pub source: Conversation,
    /// The conversation in the cluster. It is taken to be a group until it is found to be a 1:1.
    pub id: ConversationId,
    pub events: Vec<Pending>,
    /// The latest inspection, without its records.
    pub state: proto::InspectedConversation,
    /// The newest record that has been read from the cluster.
    known_upto: u64,
    pub last_imported_message: Option<(SeqId, Ordinal)>,
    /// Whether an earlier message of the input is in the cluster. If so, no later one can have been trimmed.
    pub is_past_trimmed: bool,
    pub is_left_out: bool,
    /// Whether an earlier input has listed the group's members, but this one does not.
    pub lacks_member_list: bool,
    /// The newest record from before this run, if an earlier input had ids and this one has none, or the reverse.
    pub other_keys_upto: Option<SeqId>,
    /// The number of members from before this run whom the input has not named so far.
    pub unnamed_members: u32,
    /// The users whose joins have been inspected.
    named: HashSet<u64>,
}

/// An event that has not been settled yet.
pub struct Pending {
    pub event: Event,
    /// The message's files that have been uploaded.
    pub media: Vec<u64>,
    pub is_settled: bool,
}

impl Timeline {
    pub fn new(number: u64, source: Conversation) -> Timeline {
        Timeline {
            number,
            id: group_id(&source.id),
            source,
            events: Vec::new(),
            state: proto::InspectedConversation::default(),
            known_upto: 0,
            last_imported_message: None,
            is_past_trimmed: false,
            is_left_out: false,
            lacks_member_list: false,
            other_keys_upto: None,
            unnamed_members: 0,
            named: HashSet::new(),
        }
    }

    pub fn is_done(&self) -> bool {
        self.events.is_empty() && (self.state.exists || self.is_left_out)
    }

    /// Whether all records up to the latest inspection have been read.
    pub fn is_caught_up(&self) -> bool {
        self.known_upto >= self.state.last_seq
    }

    pub fn key(&self, kind: &str, numbers: [u64; 2], text: &str) -> u64 {
        record_key(&self.source.id, kind, numbers, text)
    }

    pub fn message_key(&self, key: MessageKey) -> u64 {
        self.key("message", [key.0, 0], "")
    }

    /// Returns the request for the next inspection.
    pub fn cursor(&self, scratch: &Scratch) -> anyhow::Result<proto::ImportCursor> {
        let joins = self.events.iter().filter(|pending| matches!(pending.event.action, Action::Join { .. }));
        let users =
            joins.map(|pending| Ok(scratch.account(&pending.event.user)?.user.0)).collect::<anyhow::Result<_>>()?;
        let conversation = Bytes::copy_from_slice(&self.id.to_bytes());
        Ok(proto::ImportCursor { conversation, after_seq: self.known_upto, users })
    }

    pub fn update(&mut self, mut state: proto::InspectedConversation, scratch: &Scratch) -> anyhow::Result<()> {
        for record in std::mem::take(&mut state.records) {
            scratch.add_record(self.number, &record)?;
            self.known_upto = record.seq_id;
            if record.key != 0 && record.countable {
                self.last_imported_message = Some((SeqId(record.seq_id), Ordinal(record.ordinal)));
            }
        }
        self.known_upto = self.known_upto.max(state.trimmed_seq);
        self.state = state;
        Ok(())
    }

    /// Takes the pending joins off `unnamed_members`. Call it after an inspection, and before they are planned.
    pub fn count_named_members(&mut self, scratch: &Scratch) -> anyhow::Result<()> {
        if self.unnamed_members > 0 {
            let users = self.cursor(scratch)?.users.into_iter();
            let named = users.filter(|user| self.named.insert(*user) && self.state.current_members.contains(user));
            self.unnamed_members = self.unnamed_members.saturating_sub(named.count() as u32);
        }
        Ok(())
    }

    /// Warns of members whom the old system may have removed. Call it after the last event.
    pub fn finish(&self, tally: &Tally) {
        if self.source.lists_members && self.unnamed_members > 0 {
            let remedy = "they stay, and see the new messages; to remove one, give their left_at";
            tally.warn(
                self.source.line,
                &format!("the group has members without a member line ({}): {remedy}", self.unnamed_members),
            );
        }
    }

    pub fn leave_out(&mut self, tally: &mut Tally, why: &str) {
        self.is_left_out = true;
        tally.leave_out(self.source.line, "a conversation", why);
    }
}

impl Pending {
    pub fn new(event: Event) -> Pending {
        Pending { event, media: Vec::new(), is_settled: false }
    }

    pub fn settle_as_added(&mut self, tally: &mut Tally) {
        self.is_settled = true;
        match self.event.action {
            Action::Join { .. } => tally.summary.members += 1,
            Action::Message(_) => tally.summary.messages += 1,
            Action::React { .. } => tally.summary.reactions += 1,
            Action::Leave | Action::Read(_) => {}
        }
        tally.summary.files += self.media.len() as u64;
    }

    pub fn settle_as_present(&mut self, tally: &mut Tally) {
        self.is_settled = true;
        tally.summary.messages_present += u64::from(matches!(self.event.action, Action::Message(_)));
    }

    pub fn leave_out(&mut self, tally: &mut Tally, why: &str) {
        self.is_settled = true;
        let what = match self.event.action {
            Action::Join { .. } => "a member",
            Action::Leave => "a member's departure",
            Action::Message(_) => "a message",
            Action::React { .. } => "a reaction",
            Action::Read(_) => "a read position",
        };
        tally.leave_out(self.event.line, what, why);
    }
}

pub const NO_SUCH_MESSAGE: &str = "the message that it refers to has not been imported, or has been removed";
