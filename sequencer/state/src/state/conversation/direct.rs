//! Opens the 1:1 conversation of two users.
//!
//! ```text
//!  initiator's home          peer's home           the conversation's shard
//!  OpenDirect ──OpenPeer──────▶ │
//!      │      ◀──PeerAnswered── │
//!      └────────GrantDirect─────┼──GrantDirect────▶ open when both homes have spoken and both users exist
//! ```
//!
//! Invariants: each permission bit of a [`DirectRow`] is written by only one user's home shard (the shard that stores their
//! account). That shard sends the user's permissions to the conversation's shard when the 1:1 is opened. It sends them
//! again whenever the user starts or stops letting the other user write. A repeated `OpenDirect` sends nothing, unless
//! the other user did not exist the previous time.

use logstore::id::{ConversationId, ConversationName, LogIndex, Ordinal, SeqId, UserId};

use crate::row::{AccountStatus, ConversationRow, DirectRow, MemberRow, Peer, RelationRow, Role, is_valid_user_id};
use crate::state::{ShardState, direct_conversation_users};
use crate::{Applied, Effect, Level, Outcome, Refusal};

/// A user who opens a 1:1 within this time of its creation counts as having created it, which takes several log entries.
const OPENING_MS: u64 = 2000;

impl ShardState {
    pub(in crate::state) fn open_direct(
        &mut self,
        initiator: UserId,
        peer: UserId,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        if !is_valid_user_id(initiator) || !is_valid_user_id(peer) {
            return Err(Refusal::NoSuchUser);
        }
        self.check_shard_owns_conversation(ConversationId::system(initiator))?;
        self.account(initiator)?;
        let known = self.relation(initiator, peer).map(|row| row.peer);
        if matches!(known, Some(Peer::Asked | Peer::Known)) {
            return Ok(Outcome::Done);
        }
        self.check_room(self.target(ConversationId::direct(initiator, peer))?)?;
        self.check_room(self.target(ConversationId::system(peer))?)?;
        if known.is_none() {
            self.publish_opening(initiator, peer, out);
        }
        if initiator == peer {
            self.set_relation(initiator, peer, Peer::Known);
        } else {
            self.set_relation(initiator, peer, Peer::Asked);
            self.emit(ConversationId::system(peer), Effect::OpenPeer { initiator, peer }, out);
        }
        Ok(Outcome::Done)
    }

    /// Handles the opening of a 1:1 conversation, on the shard that holds the account of `peer`. Reports to the
    /// initiator's shard whether `peer` exists and, if so, grants write permissions in the conversation.
    pub(in crate::state) fn open_direct_for_peer(&mut self, initiator: UserId, peer: UserId, out: &mut Applied) {
        if !is_valid_user_id(initiator) || !is_valid_user_id(peer) {
            return;
        }
        let exists = self.account(peer).is_ok();
        if exists {
            if self.relation(peer, initiator).is_none() {
                self.publish_opening(peer, initiator, out);
            }
            self.set_relation(peer, initiator, Peer::Known);
        } else {
            self.publish_direct_write_permissions(peer, initiator, false, out);
        }
        self.emit(ConversationId::system(initiator), Effect::PeerAnswered { initiator, peer, exists }, out);
    }

    /// Records whether the other user of a new 1:1 conversation (the peer) exists. Runs on the shard that stores the
    /// initiator's account.
    pub(in crate::state) fn record_peer_existence(&mut self, initiator: UserId, peer: UserId, exists: bool) {
        if self.relation(initiator, peer).is_some_and(|row| row.peer == Peer::Asked) {
            self.set_relation(initiator, peer, if exists { Peer::Known } else { Peer::Unknown });
        }
    }

    /// Records which of a 1:1 conversation's two users may send to the other. Runs on the conversation's shard.
    /// `home_of` is one of the two users: the permissions were reported by the shard that stores that user's account.
    pub(in crate::state) fn record_direct_permissions(
        &mut self,
        conversation: ConversationId,
        home_of: UserId,
        may_send: [bool; 2],
        exists: bool,
        out: &mut Applied,
    ) {
        let Some(ConversationName::Direct(low, high)) = conversation.name() else { return };
        if (home_of != low && home_of != high) || !self.owns(conversation) {
            return;
        }
        // Normally the shard of each user's account reports the permissions for that user's side. In a user's
        // conversation with themselves, one shard reports for both sides.
        let home = u8::from(home_of == low) | u8::from(home_of == high) << 1;
        if self.conversation(conversation).is_none() {
            let direct = Some(self.initial_direct_flags(low, high));
            self.tables
                .conversations
                .insert(conversation, ConversationRow { direct, ..empty_direct_conversation_row(out) });
            self.figures.conversations += 1;
        }
        let row = self
            .tables
            .conversations
            .get_mut(&conversation)
            .expect("the conversation row was just inserted if it was absent");
        // Discard the user's draft in this conversation if their account was deleted or disabled.
        if !may_send[usize::from(home_of != low)] {
            row.clear_draft(home_of);
        }
        if let Some(before) = row.permissions_during_import_mut() {
            before.get_or_insert_default().store_reported_send_permissions(home, may_send, exists);
        }
        let direct = row.direct.get_or_insert_default();
        let was_open = direct.is_open();
        direct.store_reported_send_permissions(home, may_send, exists);
        if direct.is_open() && !was_open {
            self.create_direct_members(conversation, out.index);
        }
    }

    /// Creates the missing member rows for the two users of a 1:1 conversation. The users see the records appended from
    /// now on.
    pub(in crate::state) fn create_direct_members(&mut self, conversation: ConversationId, index: LogIndex) {
        let Some(row) = self.conversation(conversation) else { return };
        let joined = MemberRow::joined(row.last_seq.next(), row.last_ordinal, Role::Member, index);
        for user in direct_conversation_users(conversation).into_iter().flatten() {
            if self.member(conversation, user).is_none() {
                self.put_member(conversation, user, joined.clone());
            }
        }
    }

    /// Records that a user has opened a 1:1 conversation that has no message yet. The user's other devices learn of it
    /// when they next subscribe to updates. From format level 12, a user who comes later than their peer gets a time of
    /// their own, because the conversation's would tell them when the peer opened it.
    pub(in crate::state) fn mark_opened(&mut self, direct: ConversationId, user: UserId, out: &Applied) -> Outcome {
        let Some(row) = self.conversation(direct).filter(|row| row.is_unwritten_direct(direct)) else {
            return Outcome::Done;
        };
        let is_later = self.level() >= Level::TWELFTH && out.time.0.saturating_sub(row.last_time.0) > OPENING_MS;
        let is_new = self.member(direct, user).is_some_and(|member| !member.opened);
        if is_new && let Some(member) = self.tables.members.get_mut(&(direct, user)) {
            (member.opened, member.changed_at) = (true, out.index);
            if is_later {
                member.left_at.1 = out.time;
            }
        }
        Outcome::Done
    }

    /// Tells the shard of a new 1:1 conversation what it must know of the account of `home_of`.
    fn publish_opening(&mut self, home_of: UserId, other: UserId, out: &mut Applied) {
        self.publish_direct_write_permissions(home_of, other, true, out);
        if self.has_friend(home_of, other) {
            self.publish_friendship(home_of, other, out);
        }
    }

    /// Tells the shard of a 1:1 conversation whether each of its two users may send messages, according to one user's
    /// account. `home_of` is the id of that user, and this runs on the shard that stores their account.
    fn publish_direct_write_permissions(&mut self, home_of: UserId, other: UserId, exists: bool, out: &mut Applied) {
        let conversation = ConversationId::direct(home_of, other);
        let row = self.user(home_of);
        let own = exists && row.is_some_and(|row| row.person().standing == AccountStatus::Good);
        let others = exists && (home_of == other || row.is_some_and(|row| row.person().admits(other)));
        let (low_may_send, high_may_send) = if home_of <= other { (own, others) } else { (others, own) };
        let effect = Effect::GrantDirect { conversation, home_of, low_may_send, high_may_send, exists };
        self.emit(conversation, effect, out);
    }

    /// Sends a 1:1 conversation an update of which of its two users may write in it, and whether they are friends. Does
    /// nothing if that conversation has not been opened yet.
    pub(in crate::state) fn resend_direct_write_permissions(
        &mut self,
        home_of: UserId,
        other: UserId,
        out: &mut Applied,
    ) {
        if self.relation(home_of, other).is_some() {
            self.publish_direct_write_permissions(home_of, other, true, out);
            self.publish_friendship(home_of, other, out);
        }
    }

    fn set_relation(&mut self, user: UserId, to: UserId, peer: Peer) {
        self.tables.relations.insert((user, to), RelationRow { peer });
    }
}

impl ConversationRow {
    /// Whether this row, which belongs to conversation `id`, describes a 1:1 conversation that has never had a message.
    pub fn is_unwritten_direct(&self, id: ConversationId) -> bool {
        self.last_ordinal == Ordinal(0) && matches!(id.name(), Some(ConversationName::Direct(..)))
    }
}

impl DirectRow {
    /// Stores who may send in this 1:1 conversation, as reported by the shard that holds one user's account. The bit
    /// mask `home` says whose account that shard holds: bit 0 for the user with the lower id, bit 1 for the user with
    /// the higher id, or both bits if it holds both accounts.
    fn store_reported_send_permissions(&mut self, home: u8, [low, high]: [bool; 2], exists: bool) {
        let set = |bits: &mut u8, on: bool| *bits = if on { *bits | home } else { *bits & !home };
        set(&mut self.heard, true);
        set(&mut self.exists, exists);
        set(&mut self.low, low);
        set(&mut self.high, high);
    }
}

pub(in crate::state) fn empty_direct_conversation_row(out: &Applied) -> ConversationRow {
    ConversationRow {
        last_seq: SeqId(0),
        last_ordinal: Ordinal(0),
        last_index: out.index,
        last_time: out.time,
        direct: Some(DirectRow::default()),
        group: None,
        upkeep: None,
        settings: None,
    }
}
