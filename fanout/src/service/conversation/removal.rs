//! Removal of messages from the log: recall, trimming and retention. Erasure is in `erasure.rs`.
//!
//! Invariants:
//!
//! - When a removal command includes details about a record, those details are always read from the log.
//! - Every removal takes effect immediately for all readers. The files are cleaned up later.

use std::sync::{Arc, OnceLock};

use logstore::BodyPlace;
use logstore::id::{ClientMsgId, ConversationId, ConversationName, Ordinal, SeqId, TimeMs, UserId};
use sequencer::state::{Role, SYSTEM_USER, StateView};
use sequencer::{Command, Outcome, Recall, Record, Retention};

use super::retention::{self, RetentionPolicy};
use crate::read::pages::RecordSource;
use crate::service::account::unexpected_outcome_error;
use crate::service::media::Media;
use crate::service::message::send::Sender;
use crate::service::{ServiceContext, check_request_id, no_such_conversation, parse_conversation_id};
use crate::{Code, RequestError};

/// The removal service.
pub struct Removals {
    core: Arc<ServiceContext>,
    media: Arc<Media>,
    sender: Arc<Sender>,
    /// The retention for conversations that have no setting of their own.
    default: OnceLock<Retention>,
}

/// The result of trimming a conversation, which removes its oldest records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimDone {
    /// The conversation's first seq_id after the trim. All earlier records have been removed.
    pub before: SeqId,
    /// The number of messages that this trim removed, or 0 if they had already been removed. Other records are not
    /// counted.
    pub messages: u64,
}

impl Removals {
    pub(in crate::service) fn new(core: Arc<ServiceContext>, media: Arc<Media>, sender: Arc<Sender>) -> Removals {
        Removals { core, media, sender, default: OnceLock::new() }
    }

    /// Starts the retention job. Only the first call has an effect.
    pub(in crate::service) fn start_retention_job(&self, policy: RetentionPolicy) {
        if self.default.set(policy.default).is_err() {
            return tracing::warn!("the message retention job is already running");
        }
        tokio::spawn(retention::run_retention_job(Arc::downgrade(&self.core), policy));
    }

    pub(in crate::service) fn core(&self) -> &Arc<ServiceContext> {
        &self.core
    }

    pub(in crate::service) fn default_retention(&self) -> Retention {
        self.default.get().copied().unwrap_or_default()
    }

    /// Recalls a message. Users can recall their own messages within the time limit. A group's owner and admins can
    /// recall any message in it at any time. It does not matter whether they can see the message or have cleared it.
    /// Returns the seq_id of the recall record, or 0 if the body was already gone.
    pub async fn recall(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        parse_conversation_id(conversation)?;
        let shard = self.core.shard_of(conversation);
        let record = self
            .core
            .check_locally_then_linearizably(shard, || self.read_recallable_message(user, conversation, seq))
            .await?;
        self.sender.check_rate(conversation).await?;
        self.recall_record(&record, (user, request), false).await
    }

    /// Returns the message at `seq` if this user may recall it.
    async fn read_recallable_message(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
    ) -> Result<Record, RequestError> {
        let now = self.core.shard_of(conversation).now();
        let member = |state: &StateView<'_>| {
            let row = state.viewer(conversation, user, now).filter(|_| user != SYSTEM_USER)?;
            Some((row.is_active() && row.role != Role::Member, row.sees(seq), state.time()))
        };
        let looked = self.core.shard_of(conversation).look(member).await?;
        let (is_admin, is_seen, now) = looked.ok_or_else(no_such_conversation)?;
        let found = self.read_message_record(conversation, seq).await;
        let record = if is_admin || is_seen { found? } else { not_found_unless_sender(found, user)? };
        if !is_admin {
            self.check_sender_may_recall(&record, user, now)?;
        }
        Ok(record)
    }

    fn check_sender_may_recall(&self, record: &Record, user: UserId, now: TimeMs) -> Result<(), RequestError> {
        let within = self.core.limits.recall_seconds;
        let until = record.head.time.0.saturating_add(within.saturating_mul(1000));
        // The recall deadline does not apply to a message that is already removed, so a late retry of a successful
        // recall still succeeds.
        let is_late = within > 0 && now.0 > until && record.head.body != BodyPlace::Removed;
        match () {
            () if record.head.sender != user => {
                Err(RequestError::new(Code::NotAllowed, "only the sender or a group admin can recall a message"))
            }
            () if is_late => Err(RequestError::new(
                Code::NotAllowed,
                format!("a message can be recalled only within {within} seconds of sending"),
            )),
            () => Ok(()),
        }
    }

    /// Lets an operator recall any message on behalf of its sender.
    pub async fn recall_as_operator(
        &self,
        conversation: ConversationId,
        seq: SeqId,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        if let ConversationName::System(_) = parse_conversation_id(conversation)? {
            return Err(RequestError::new(Code::NotAllowed, "a signal cannot be recalled: use moderation.remove"));
        }
        self.recall_message_or_signal(conversation, seq, request).await
    }

    /// Like `recall_as_operator`, but from format level 8 also in a user's system log.
    pub(in crate::service) async fn recall_message_or_signal(
        &self,
        conversation: ConversationId,
        seq: SeqId,
        request: ClientMsgId,
    ) -> Result<SeqId, RequestError> {
        parse_conversation_id(conversation)?;
        let record = self
            .core
            .check_locally_then_linearizably(self.core.shard_of(conversation), || {
                self.read_message_record(conversation, seq)
            })
            .await?;
        self.recall_record(&record, (record.head.sender, request), true).await
    }

    pub(in crate::service) async fn recall_record(
        &self,
        record: &Record,
        (actor, request): (UserId, ClientMsgId),
        by_operator: bool,
    ) -> Result<SeqId, RequestError> {
        check_request_id(request)?;
        let head = &record.head;
        if head.has_expired(self.core.shard_of(head.conversation).now()) {
            return Ok(SeqId(0));
        }
        let recall = Command::Recall(Recall {
            conversation: head.conversation,
            actor,
            request,
            checked_upto: 0,
            seq: head.seq,
            ordinal: head.ordinal,
            sender: head.sender,
            by_operator,
        });
        match self.core.execute(self.core.shard_of(head.conversation), recall).await? {
            Outcome::Sent(stored) => {
                self.media.release(record).await;
                Ok(stored.seq)
            }
            Outcome::Done => Ok(SeqId(0)),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Removes all records of a conversation before `before`. Passing the latest seq_id plus one removes everything.
    pub async fn trim(&self, conversation: ConversationId, before: SeqId) -> Result<TrimDone, RequestError> {
        parse_conversation_id(conversation)?;
        let shard = self.core.shard_of(conversation);
        let floor = self.core.check_state_with_fresh_retry(shard, |state| {
            let row = state.conversation(conversation).ok_or_else(no_such_conversation)?;
            if before > row.last_seq.next() || before == SeqId(0) {
                return Err(RequestError::new(
                    Code::BadRange,
                    format!("the trim point is out of range: the newest record is {}", row.last_seq),
                ));
            }
            Ok(row.floor())
        });
        let floor = floor.await?;
        if before <= floor.before.max(SeqId(1)) {
            return Ok(TrimDone { before: floor.before, messages: 0 });
        }
        let (ordinal, time) = last_trimmed_ordinal_and_time(&shard, conversation, before).await?;
        match self.core.execute(shard, Command::Trim { conversation, before, ordinal, time }).await? {
            Outcome::Done => Ok(TrimDone { before, messages: ordinal.0.saturating_sub(floor.ordinal.0) }),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Sets a conversation's retention. `None` selects the configured default.
    pub async fn retain(&self, conversation: ConversationId, retention: Option<Retention>) -> Result<(), RequestError> {
        parse_conversation_id(conversation)?;
        let retain = Command::Retain { conversation, retention };
        self.core.execute(self.core.shard_of(conversation), retain).await.map(drop)
    }

    /// Reads a record, and fails unless it is a message (a record that counts as unread).
    async fn read_message_record(&self, conversation: ConversationId, seq: SeqId) -> Result<Record, RequestError> {
        let record = read_record(&self.core.shard_of(conversation), conversation, seq).await?;
        if record.head.kind.is_countable() {
            return Ok(record);
        }
        Err(RequestError::new(Code::NotAllowed, "that record is not a message"))
    }
}

/// Takes the result of looking up a message that the user is not allowed to see. Returns the message if the user sent
/// it, and otherwise reports it as not found.
fn not_found_unless_sender(found: Result<Record, RequestError>, user: UserId) -> Result<Record, RequestError> {
    match found {
        Ok(record) if record.head.sender == user => Ok(record),
        Err(fault) if !matches!(fault.code, Code::BadRange | Code::NotAllowed) => Err(fault),
        _ => Err(no_such_conversation()),
    }
}

async fn read_record(
    shard: &impl RecordSource,
    conversation: ConversationId,
    seq: SeqId,
) -> Result<Record, RequestError> {
    let found = shard.records(conversation, seq, seq, 1, usize::MAX).await?;
    found.into_iter().next().ok_or_else(|| RequestError::new(Code::BadRange, format!("there is no record {seq}")))
}

/// Returns the ordinal (running message count) and timestamp of the last record that a trim at `before` removes.
pub(in crate::service) async fn last_trimmed_ordinal_and_time(
    shard: &impl RecordSource,
    conversation: ConversationId,
    before: SeqId,
) -> Result<(Ordinal, TimeMs), RequestError> {
    let last = read_record(shard, conversation, SeqId(before.0 - 1)).await?;
    Ok((last.head.ordinal, last.head.time))
}
