//! A user's system log: a private conversation that all their devices receive. It holds notifications from other users,
//! and notifications about changes that the user made.
//!
//! Invariants: only the state machine writes to a system log, through [`ShardState::notify`], except for a moderator's
//! recall of a signal. The log is created with its first record.
//!
//! Each notification's body repeats the record's sender and id. This is needed because a record may be created by a
//! cross-shard message (an effect), and the command that delivers such a message contains neither the sender nor the id.

use bytes::Bytes;
use logstore::id::{ClientMsgId, ConversationId, Ordinal, SeqId, UserId};
use skein_model::FIXED_LIMITS;

use crate::row::{
    ConversationRow, DirectRow, Friendship, MemberRow, MessageKey, News, Person, Role, SYSTEM_SIGNAL_NAME, SYSTEM_USER,
    SignalBody, is_valid_user_id,
};
use crate::state::ShardState;
use crate::state::conversation::direct::empty_direct_conversation_row;
use crate::{Applied, Level, Outcome, Refusal, Stored};

/// Limit on the unread notifications ("signals") in a user's system log. At the limit, application signals and requests
/// from strangers are no longer appended. From format level 8, a tenth as many are still appended on each day.
pub const UNREAD_SIGNALS_MAX: u64 = FIXED_LIMITS.unread_signals as u64;
/// The limit on unread notifications when the new one is an application signal from a friend or from the user
/// themselves. It is higher than the general limit, so that strangers' signals, requests and invitations cannot block
/// these signals.
pub const UNREAD_SIGNALS_FOR_FRIENDS_MAX: u64 = FIXED_LIMITS.unread_signals_for_friends as u64;
/// Beyond a limit on unread notifications, the limit divided by this number is the rate per day. A user whose app never
/// marks its notifications as read thus stays reachable.
const DAYS_PER_UNREAD_SIGNALS_LIMIT: u64 = 10;

impl ShardState {
    /// Appends an application-defined notification (a signal) to a user's system log. Anyone who may write to the user
    /// may send one.
    pub(in crate::state) fn send_application_signal(
        &mut self,
        to: UserId,
        from: UserId,
        request: ClientMsgId,
        name: String,
        content: Bytes,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let is_system = self.acts_as_system(from);
        if !is_valid_user_id(from) && !is_system {
            return Err(Refusal::NoSuchUser);
        }
        let person = self.account(to)?.person();
        let may = is_system || person.admits(from) || from == to;
        let is_near = is_system || from == to || person.friendship(from, self.own.time) == Friendship::Friends;
        let unread_max = if is_near { UNREAD_SIGNALS_FOR_FRIENDS_MAX } else { UNREAD_SIGNALS_MAX };
        let body = SignalBody { news: News::Custom, from, id: request, about: UserId(0), text: name, content };
        let key = MessageKey { conversation: ConversationId::system(to), sender: from, id: request };
        if let Some((stored, hash)) = self.dedup.find(&key) {
            let same = body.header_fields(&body.encode()).3 == hash;
            return if same { Ok(Outcome::Sent(stored)) } else { Err(Refusal::IdempotencyConflict) };
        }
        // Refuse a request id older than the dedup window as expired, instead of looking it up in segment files,
        // because these notifications are short-lived.
        self.dedup.admit(request, self.own.time, 0).map_err(|refusal| match refusal {
            Refusal::Retry => Refusal::Expired,
            other => other,
        })?;
        if !may {
            return Err(Refusal::NotAllowed);
        }
        self.append_signal_within(unread_max, to, &body, out).map(Outcome::Sent).ok_or(Refusal::LimitReached)
    }

    /// Appends a broadcast's message to a user's system log (their feed of notifications). The number of unread
    /// notifications that the user already has does not prevent this.
    pub(in crate::state) fn append_system_message(&mut self, user: UserId, content: Bytes, out: &mut Applied) {
        let (id, text) = (self.next_signal_id(out), SYSTEM_SIGNAL_NAME.to_owned());
        let body = SignalBody { news: News::Custom, from: SYSTEM_USER, id, about: UserId(0), text, content };
        self.append_signal(user, &body, out);
    }

    fn unread_signals(&self, user: UserId) -> u64 {
        let log = ConversationId::system(user);
        let (row, member) = (self.conversation(log), self.member(log, user));
        let read = member.map_or(0, |member| member.read_ordinal.0);
        row.map_or(0, |row| row.last_ordinal.0.saturating_sub(read))
    }

    /// Appends a notification to `user`'s system log. `from` is the user whose action caused it, and `about` is the
    /// other user concerned (0 for none).
    pub(crate) fn notify(
        &mut self,
        user: UserId,
        news: News,
        (from, about): (UserId, UserId),
        text: String,
        out: &mut Applied,
    ) {
        let body = SignalBody { news, from, id: self.next_signal_id(out), about, text, content: Bytes::new() };
        self.append_signal_unless_full(user, &body, out);
    }

    /// Notifies a user of a group invitation, a join request, or a response to either. An invitation is shown only if
    /// the inviter may write to the user. Join requests and responses concern something that the user started, and are
    /// suppressed only for blocked senders.
    pub(in crate::state) fn notify_of_invite_or_join_request(
        &mut self,
        news: News,
        (user, by): (UserId, UserId),
        group: ConversationId,
        name: String,
        out: &mut Applied,
    ) {
        // Skip a notification from the system user until this shard is at format level 4, which is needed to store it.
        // During an upgrade, the group's shard may reach that level first.
        if by == SYSTEM_USER && !self.acts_as_system(by) {
            return;
        }
        let (id, content) = (self.next_signal_id(out), Bytes::copy_from_slice(&group.to_bytes()));
        let hears = |person: &Person| match news {
            News::InvitedToGroup => person.admits(by),
            _ => !person.blocks(by),
        };
        if self.account(user).is_ok_and(|row| hears(row.person())) {
            let body = SignalBody { news, from: by, id, about: UserId(0), text: name, content };
            self.append_signal_unless_full(user, &body, out);
        }
    }

    /// Appends a notification to the user's system log. An unsolicited notification is skipped if the user has reached
    /// the limit on unread notifications. The friend request, invitation or other request that caused it still remains
    /// pending, and is listed in the user's contacts or in the group.
    fn append_signal_unless_full(&mut self, user: UserId, signal: &SignalBody, out: &mut Applied) {
        let unread_max = if signal.news.can_be_retriggered_by_any_user() { UNREAD_SIGNALS_MAX } else { u64::MAX };
        self.append_signal_within(unread_max, user, signal, out);
    }

    /// Appends a notification if the user has fewer than `unread_max` unread ones, or if the day's rate allows it.
    fn append_signal_within(
        &mut self,
        unread_max: u64,
        user: UserId,
        signal: &SignalBody,
        out: &mut Applied,
    ) -> Option<Stored> {
        if self.unread_signals(user) >= unread_max {
            let (log, now) = (ConversationId::system(user), self.own.time);
            let today = self.conversation(log)?.beyond_limit_today(now);
            if self.level() < Level::EIGHTH || today >= unread_max / DAYS_PER_UNREAD_SIGNALS_LIMIT {
                return None;
            }
            self.tables.conversations.get_mut(&log)?.optional_state_mut().beyond_limit.increment(now);
        }
        Some(self.append_signal(user, signal, out))
    }

    /// Generates the id of the next notification record. It is a version 8 UUID, so it cannot equal a client's id.
    fn next_signal_id(&self, out: &Applied) -> ClientMsgId {
        let place = (out.index.0 << 16 | out.records.len() as u64 & 0xffff) & (ConversationId::ID_LIMIT - 1);
        ClientMsgId(u128::from(self.own.time.0) << 80 | 8 << 76 | 2 << 62 | u128::from(place))
    }

    fn append_signal(&mut self, user: UserId, signal: &SignalBody, out: &mut Applied) -> Stored {
        let log = ConversationId::system(user);
        if self.conversation(log).is_none() {
            // Create the user's system log, which holds their notifications. It is stored like a 1:1 conversation that
            // is already known to exist, and in which no user may send messages.
            let direct = Some(DirectRow { heard: 3, exists: 3, ..DirectRow::default() });
            self.tables.conversations.insert(log, ConversationRow { direct, ..empty_direct_conversation_row(out) });
            self.figures.conversations += 1;
            self.put_member(log, user, MemberRow::joined(SeqId(1), Ordinal(0), Role::Member, out.index));
        }
        let body = signal.encode();
        let (kind, sender, client_msg_id, body_hash) = signal.header_fields(&body);
        let key = MessageKey { conversation: log, sender, id: client_msg_id };
        self.append_generated_record(&key, kind, body_hash, body, 0, out)
    }
}
