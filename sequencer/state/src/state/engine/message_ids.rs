//! Finds the message ids of an entry that must be read from segments before it is applied.
//!
//! Invariant: [`id_of`] names every id that a command searches for in the dedup window.

use bytes::Bytes;
use logstore::id::{ConversationId, TimeMs};
use logstore::segment::SealedRecord;

use crate::command::batch::{self, CommandView};
use crate::row::{AuditLog, MessageKey, SYSTEM_USER};
use crate::state::message::send::message_key;
use crate::state::{IdLookup, SealedIds, ShardState};
use crate::{BackendStep, Command, Import, MessageName, People, PlainStep};

impl ShardState {
    /// Frees the message ids of a generation whose segment can be read, and keeps only their filter. From then on,
    /// [`ShardState::id_lookups`] must precede each entry. The results of applying entries do not change.
    #[doc(hidden)]
    pub fn condense_ids(&mut self, generation: u64, ids: SealedIds) {
        self.dedup.condense(generation, ids);
    }

    /// The searches of segments whose results must be passed to [`ShardState::load_id`] before this entry is applied.
    #[doc(hidden)]
    pub fn id_lookups(&self, payload: &Bytes) -> Vec<IdLookup> {
        let commands = batch::check(payload).into_iter().flatten();
        let mut lookups: Vec<_> = commands.filter_map(|(_, command)| self.id_lookup(&command)).collect();
        lookups.sort_unstable_by_key(|lookup| lookup.message);
        lookups.dedup();
        lookups
    }

    /// Whether an entry with this id would wait for a lookup. A proposer then searches the segments itself.
    #[doc(hidden)]
    pub fn may_have_sealed(&self, MessageName { conversation, sender, id }: MessageName) -> bool {
        self.dedup.lookup_for(&MessageKey { conversation, sender, id }).is_some()
    }

    /// [`ShardState::may_have_sealed`] is false for every id with a later client timestamp than this.
    #[doc(hidden)]
    pub fn newest_sealed_id(&self) -> TimeMs {
        self.dedup.newest_sealed()
    }

    /// Supplies the record that a lookup has found, if any, for the next entry.
    #[doc(hidden)]
    pub fn load_id(&mut self, lookup: &IdLookup, record: Option<&SealedRecord>) {
        self.dedup.load(lookup, record);
    }

    #[inline]
    pub(super) fn id_lookup(&self, command: &CommandView<'_>) -> Option<IdLookup> {
        match command {
            CommandView::Send(send) => self.dedup.lookup_for(&message_key(send)),
            CommandView::Other(command) => self.dedup.lookup_for(&id_of(command)?),
        }
    }
}

/// The idempotency key that a command other than a send checks.
fn id_of(command: &Command) -> Option<MessageKey> {
    let (conversation, sender, id) = match command {
        Command::GroupChange(change) => (change.group, change.actor, change.request),
        Command::GroupEdit(edit) => (edit.group, edit.actor, edit.request),
        Command::GroupBan(ban) => (ban.group, ban.actor, ban.request),
        Command::RoomEdit(edit) => (edit.group, edit.actor, edit.request),
        Command::Recall(recall) => (recall.conversation, recall.actor, recall.request),
        Command::Edit(edit) => (edit.conversation, edit.actor, edit.request),
        Command::React(react) => (react.conversation, react.actor, react.request),
        Command::CountReactions(count) => (count.conversation, count.actor, count.request),
        Command::People(people) => match **people {
            People::Signal { to, from, request, .. } => (ConversationId::system(to), from, request),
            _ => return None,
        },
        Command::Backend(step) => match **step {
            BackendStep::Audit { request, .. } => (AuditLog::conversation(), SYSTEM_USER, request),
            _ => return None,
        },
        Command::Import(step) => match &**step {
            Import::Record(record) => (record.conversation, record.sender, record.client_msg_id),
            Import::Plain(PlainStep::Record(record)) => (record.conversation, record.sender, record.id),
            _ => return None,
        },
        _ => return None,
    };
    Some(MessageKey { conversation, sender, id })
}
