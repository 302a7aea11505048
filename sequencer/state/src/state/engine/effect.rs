//! Messages between shards (effects). Each shard's outboxes and inboxes ensure that they are applied exactly once and
//! in order, even across restarts.
//!
//! The effects sent to one shard are numbered 1, 2, 3, ... The numbering restarts when the sending shard gets a new
//! incarnation number, as it does after a restore.
//!
//! Invariants:
//!
//! - The receiving shard's inbox applies only the effect with the next sequence number. It ignores lower numbers and
//!   refuses higher ones. When the sender has a newer incarnation number, the sequence restarts at 1, and effects from
//!   older incarnations are dropped. This is needed because a sender that was rolled back reuses sequence numbers, so
//!   its new effects would look like duplicates.
//! - An effect (a message to another shard) leaves the outbox only through a replicated acknowledgement. That
//!   acknowledgement must carry the sending shard's current incarnation number.
//! - A full outbox makes a shard refuse client commands, but never effects from other shards; see
//!   [`ShardState::check_room`]. Otherwise two shards with full outboxes would wait for each other forever.

use std::collections::VecDeque;
use std::sync::Arc;

use logstore::id::{ConversationId, HistoryId, ShardId};
use skein_model::FIXED_LIMITS;

use crate::row::{InboxRow, OutboxHead, PlaceIndexStage};
use crate::state::ShardState;
use crate::table::Weigh;
use crate::{Applied, Effect, Outcome, Refusal};

/// The effects (cross-shard messages) waiting to be delivered to one other shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OutboxRow {
    /// The sequence number of the first cross-shard message in `effects`.
    pub first: u64,
    /// The effects (cross-shard messages) that await delivery, in order.
    pub effects: VecDeque<Arc<Effect>>,
}

impl Default for OutboxRow {
    fn default() -> OutboxRow {
        OutboxRow { first: 1, effects: VecDeque::new() }
    }
}

impl OutboxRow {
    /// Maximum number of undelivered cross-shard messages (effects) per target shard. At this limit, they take about 10
    /// MB on the sending shard. If the target is unresponsive, clients see timeouts long before the limit is reached.
    pub const EFFECTS_MAX: usize = FIXED_LIMITS.shard_effects;

    /// The number of cross-shard messages (effects) per page. A segment stores a shard's outbox of such messages in
    /// pages. A page takes about 20 KiB if its messages create accounts, and less than 16 MiB even with the largest
    /// messages that a log entry can hold.
    pub const PAGE_LEN: u64 = OutboxHead::PAGE_LEN;

    fn next_sequence_number(&self) -> u64 {
        self.first + self.effects.len() as u64
    }

    /// The outbox's header: the first sequence number and the count of its pending cross-shard messages. A segment
    /// stores the header separately from the messages, which it stores in pages.
    pub fn head(&self) -> OutboxHead {
        OutboxHead { first: self.first, count: self.effects.len() as u64 }
    }

    /// The pending cross-shard messages (effects) in one page of the outbox, in order.
    pub(in crate::state) fn page(&self, page: u64) -> impl ExactSizeIterator<Item = &Arc<Effect>> {
        let numbers = self.head().numbers_of(page);
        let place = |number: u64| (number - self.first) as usize;
        self.effects.range(place(numbers.start)..place(numbers.end))
    }
}

impl ShardState {
    /// Returns the shard that owns a conversation, based on its hash bucket. Refuses the command if no shard owns that
    /// bucket.
    pub(in crate::state) fn target(&self, conversation: ConversationId) -> Result<ShardId, Refusal> {
        self.own.shard_of(conversation.bucket()).ok_or(Refusal::WrongShard)
    }

    /// Checks that the outbox to shard `to` has room for the cross-shard messages (effects) that a client's command
    /// would create.
    pub(crate) fn check_room(&self, to: ShardId) -> Result<(), Refusal> {
        let full = self.outboxes.get(&to).is_some_and(|row| row.effects.len() >= OutboxRow::EFFECTS_MAX);
        if full { Err(Refusal::LimitReached) } else { Ok(()) }
    }

    /// Queues an effect (a message between shards) for the shard that owns the conversation `to`, which may be this
    /// shard. The effect is dropped if no shard owns the conversation's hash bucket.
    pub(in crate::state) fn emit(&mut self, to: ConversationId, effect: Effect, out: &mut Applied) {
        debug_assert_eq!(to, effect.home(), "a split would send {effect:?} elsewhere");
        let Ok(shard) = self.target(to) else { return };
        if self.outboxes.get(&shard).is_none() {
            self.outboxes.insert(shard, OutboxRow::default());
        }
        let row = self.outboxes.get_mut(&shard).expect("the outbox row was just inserted if it was absent");
        row.effects.push_back(Arc::new(effect));
        out.outbox_changed = true;
    }

    pub(in crate::state) fn apply_incoming_effects(
        &mut self,
        from: ShardId,
        incarnation: u64,
        first: u64,
        effects: Vec<Effect>,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let known = self.inboxes.get(&from).copied().unwrap_or_default();
        let Some(row) = known.after(incarnation, first, effects.len() as u64)? else {
            return Ok(Outcome::Effects { last: 0 });
        };
        let fresh = (row.last - known.last_applied_for_incarnation(incarnation)) as usize;
        let applied_before = effects.len() - fresh;
        for effect in effects.into_iter().skip(applied_before) {
            self.apply_effect(effect, out);
        }
        self.inboxes.insert(from, row);
        Ok(Outcome::Effects { last: row.last })
    }

    /// Whether the target shard `to` has applied this shard's cross-shard messages (effects) up to sequence number
    /// `upto`.
    pub fn has_carried(&self, to: ShardId, upto: u64) -> bool {
        self.outboxes.get(&to).is_none_or(|row| row.first > upto)
    }

    /// The sequence number of the last cross-shard message (effect) queued for shard `to` since the numbering last
    /// restarted, or 0 if there was none.
    pub fn last_effect_for(&self, to: ShardId) -> u64 {
        self.outboxes.get(&to).map_or(0, |row| row.next_sequence_number() - 1)
    }

    pub(in crate::state) fn ack_effects(
        &mut self,
        to: ShardId,
        incarnation: u64,
        upto: u64,
        out: &mut Applied,
    ) -> Outcome {
        let waiting = self.outboxes.get(&to).is_some_and(|row| row.first <= upto && !row.effects.is_empty());
        if incarnation == self.own.incarnation && waiting {
            let row = self.outboxes.get_mut(&to).expect("the outbox row exists, because it was just read");
            let acknowledged = upto.min(row.next_sequence_number() - 1) - (row.first - 1);
            row.effects.drain(..acknowledged as usize);
            row.first += acknowledged;
            out.outbox_changed = true;
        }
        Outcome::Done
    }

    /// Empties the outbox to a retired shard. The effects that it never applied go to their new owners, in order.
    pub(in crate::state) fn redirect_effects(&mut self, retired: ShardId, delivered: InboxRow, out: &mut Applied) {
        let incarnation = self.own.incarnation;
        self.ack_effects(retired, incarnation, delivered.last_applied_for_incarnation(incarnation), out);
        let Some(row) = self.outboxes.get_mut(&retired) else { return };
        row.first = row.next_sequence_number();
        for effect in std::mem::take(&mut row.effects) {
            self.emit(effect.home(), Arc::unwrap_or_clone(effect), out);
        }
    }

    /// Starts a new history (timeline) after a restore. The sequence numbers of cross-shard messages (effects) carry on
    /// unchanged, because all shards resume from one consistent snapshot. The target of a pending message either has
    /// not applied it yet, or ignores it as a duplicate. Messages are dropped only if they come from a pre-restore copy
    /// of a shard that is still running elsewhere.
    pub(in crate::state) fn begin_history(&mut self, history: HistoryId, incarnation: u64) -> Result<Outcome, Refusal> {
        if self.own.history == Some(history) {
            return Ok(Outcome::Done);
        }
        if incarnation <= self.own.incarnation {
            return Err(Refusal::NotAllowed);
        }
        (self.own.history, self.own.incarnation) = (Some(history), incarnation);
        (self.own.place_index, self.own.splits.indexed) = (PlaceIndexStage::Off, 0);
        // The new cluster numbers its splits from the beginning.
        self.own.splits.cancelled_upto = 0;
        let known: Vec<(ShardId, InboxRow)> = self.inboxes.iter().map(|(from, row)| (*from, *row)).collect();
        for (from, InboxRow { last, .. }) in known {
            self.inboxes.insert(from, InboxRow { incarnation, last });
        }
        Ok(Outcome::Done)
    }

    /// Overwrites the record of which messages were received from shard `from`, without writing a log entry. Use it
    /// only during a restore, before any node runs the shard.
    #[doc(hidden)]
    pub fn overwrite_effect_inbox(&mut self, from: ShardId, row: InboxRow) {
        self.inboxes.insert(from, row);
    }

    fn apply_effect(&mut self, effect: Effect, out: &mut Applied) {
        match effect {
            Effect::CreateAccount { user, name, look, seed } => self.create_account(user, name, look, seed, out),
            Effect::ConfirmName { name, user } => self.confirm_name(&name, user),
            Effect::HoldName { name, user, request } => self.reserve_confusable_name(name, user, request),
            Effect::ExternalIdChanged { key, user, is_held } => self.record_external_id_change(key, user, is_held),
            Effect::OpenPeer { initiator, peer } => self.open_direct_for_peer(initiator, peer, out),
            Effect::GrantDirect { conversation, home_of, low_may_send, high_may_send, exists } => {
                self.record_direct_permissions(conversation, home_of, [low_may_send, high_may_send], exists, out);
            }
            Effect::FriendInDirect { conversation, user, is_friend } => {
                self.record_friend_in_direct(conversation, user, is_friend)
            }
            Effect::PeerAnswered { initiator, peer, exists } => self.record_peer_existence(initiator, peer, exists),
            Effect::Befriended(change) => self.record_friendship_change(*change, out),
            Effect::BefriendedInVain(decided) => self.undo_friendship_change(&decided, out),
            Effect::TokenClaimed(held) => self.on_push_token_registered(*held, out),
            Effect::TokenFreed(held) => self.on_token_unregistered(&held),
            Effect::TokenTaken(held) => self.on_push_token_reassigned(&held),
            Effect::BotOwned { bot, owner, rests } => self.record_bot_owner(bot, owner, rests, out),
            Effect::BotGone { bot, owner } => self.remove_owned_bot(bot, owner, out),
            Effect::DevicesChanged { conversation, user } => self.invalidate_keys(conversation, &[user]),
            Effect::Placed { user, shard } => self.record_place(user, shard, out),
            Effect::OfGroup { news, user, by, group, name } => {
                self.notify_of_invite_or_join_request(news, (user, by), group, name, out)
            }
        }
    }
}

impl Weigh for OutboxRow {
    fn heap_bytes(&self) -> usize {
        self.effects.len() * size_of::<Effect>()
    }
}
