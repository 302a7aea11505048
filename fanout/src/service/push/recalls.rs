//! Finds the users whose notification shows a message that was recalled.
//!
//! Invariant: a recall waits until the notifications that were in flight are recorded in the members' rows, and the
//! worker's log position does not pass it until then.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use logstore::RecordKind;
use logstore::id::{ConversationId, ConversationName, LogIndex, SeqId, UserId};
use sequencer::state::{RecallBody, StateView};
use sequencer::{Record, Shard};
use tokio::time::Instant;

use super::audience::MEMBERS_PER_READ;
use super::retraction::Retractions;
use crate::RequestError;

/// How long a recall waits for the notifications that are in flight.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

/// The recalls that a shard's worker has read, and not yet acted on.
#[derive(Default)]
pub(super) struct Recalls(VecDeque<Recall>);

struct Recall {
    due: Instant,
    index: LogIndex,
    conversation: ConversationId,
    body: RecallBody,
}

impl Recalls {
    pub fn add_from(&mut self, records: &[Record]) {
        let due = Instant::now() + IN_FLIGHT_TIME;
        for Record { head, body } in records.iter().filter(|record| record.head.kind == RecordKind::RECALL) {
            let recall = |body| Recall { due, index: head.index, conversation: head.conversation, body };
            self.0.extend(RecallBody::decode(body).map(recall));
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The log index up to which no recall waits. `read` is the index up to which the log has been read.
    pub fn finished_log_index(&self, read: LogIndex) -> LogIndex {
        self.0.iter().map(|recall| LogIndex(recall.index.0.saturating_sub(1))).fold(read, LogIndex::min)
    }

    /// Queues the retractions for the recalls that are due. It reads each conversation's members once.
    pub async fn retract_due(&mut self, shard: &Shard, retractions: &Retractions) -> Result<(), RequestError> {
        let now = Instant::now();
        let mut senders: BTreeMap<ConversationId, BTreeMap<SeqId, UserId>> = BTreeMap::new();
        for recall in self.0.drain(..self.0.partition_point(|recall| recall.due <= now)) {
            senders.entry(recall.conversation).or_default().insert(recall.body.seq, recall.body.sender);
        }
        for (conversation, recalled) in senders {
            for (notified_at, users) in unread_notifications(shard, conversation).await? {
                let Some(seq) = shown_message(shard, conversation, notified_at, &recalled).await? else { continue };
                users.into_iter().for_each(|user| retractions.recalled(user, conversation, seq));
            }
        }
        Ok(())
    }
}

/// The members who have not read the last record of which they were notified, by that record.
async fn unread_notifications(
    shard: &Shard,
    conversation: ConversationId,
) -> Result<BTreeMap<SeqId, Vec<UserId>>, RequestError> {
    let (mut found, mut after) = (BTreeMap::<SeqId, Vec<UserId>>::new(), Some(UserId(0)));
    while let Some(from) = after {
        let (page, next) = shard.look(|state, _| notified_members(state, conversation, from)).await?;
        page.into_iter().for_each(|(seq, user)| found.entry(seq).or_default().push(user));
        after = next;
    }
    Ok(found)
}

/// One page of [`unread_notifications`], and the user after whom the next begins.
fn notified_members(
    state: &StateView<'_>,
    conversation: ConversationId,
    after: UserId,
) -> (Vec<(SeqId, UserId)>, Option<UserId>) {
    let (users, next) = match conversation.name() {
        Some(ConversationName::Direct(low, high)) => (vec![low, high], None),
        _ => {
            let members = state.members_after(conversation, after, MEMBERS_PER_READ);
            (members.users, members.next_after)
        }
    };
    let notified =
        |user| state.member(conversation, user).filter(|row| row.woken > row.read).map(|row| (row.woken, user));
    (users.into_iter().filter_map(notified).collect(), next)
}

/// Returns the recalled message that the notification for the record `notified_at` shows, if any. A streamed message
/// notifies at the edit that ends it.
async fn shown_message(
    shard: &Shard,
    conversation: ConversationId,
    notified_at: SeqId,
    recalled: &BTreeMap<SeqId, UserId>,
) -> Result<Option<SeqId>, RequestError> {
    let Some((&seq, &sender)) = recalled.range(..=notified_at).next_back() else { return Ok(None) };
    if seq == notified_at {
        return Ok(Some(seq));
    }
    let records = shard.history(conversation, notified_at, notified_at, 1, usize::MAX).await?;
    let ends_stream = |record: &Record| record.head.kind == RecordKind::EDIT && record.head.sender == sender;
    Ok(records.iter().any(ends_stream).then_some(seq))
}
