//! The answer to an announcement: a fence at one applied index, and what changed below it.
//!
//! What always holds: the rows, the audience and `as_of` are taken at one point of applied state, under the shard's read
//! lock; everything that is read afterwards lies below that point and never changes.

use std::cmp::Reverse;
use std::hint::black_box;
use std::sync::Arc;

use logstore::id::{Bucket, ConversationId, ConversationName, LogIndex, SeqId, ShardId};
use logstore::{Records, SegmentSet};
use parking_lot::Mutex;
use sequencer::state::{ConversationRow, Look, MemberRow, Upkeep};
use sequencer::{Record, Shard};

use super::hub::{Generation, Hub};
use super::{Announcement, Attachment};
use crate::changes::veil;
use crate::pages::{Budget, RecordSource, newest_first};
use crate::quotes::unquote;
use crate::row::{self, Row};
use crate::service::ConversationSummary;
use crate::unread::{Unread, UnreadSpan};
use crate::visible::Visible;
use crate::{Fault, give_way};

/// Missed bodies sent with the answers of all shards together: four full frames of a client. Beyond it rows come without records, and the
/// client reads what it wants to show. Each shard has as much of that as it has of all buckets.
const BACKLOG_BYTES_MAX: usize = 4 << 20;
/// Rows and records that are read before others have a turn: a tenth of a millisecond. What is in memory is read without any other pause.
const READ_IN_A_TURN: usize = 64;
/// Conversations that are looked at ahead of a fence in as long.
const WARMED_IN_A_TURN: usize = 32;

/// What was true when the announcement took effect.
pub(super) struct Fence {
    announcement: Announcement,
    shard: ShardId,
    as_of: LogIndex,
    /// Newest first; their unread counts are still to be made.
    rows: Vec<ConversationSummary>,
    /// What each of them takes for that, and what of it is unsealed and was missed, if the device wants that.
    rest: Vec<(Visible, UnreadSpan, Option<Missed>)>,
    sealed: Arc<SegmentSet>,
    /// Newest records of a conversation to send.
    backlog_records: u64,
    /// Bytes of all of them.
    backlog_bytes: usize,
    /// What ends this announcement.
    pub generation: Generation,
}

impl Fence {
    /// Puts the connection into the audience and notes what changed after its cursor; `None`, and nothing is done, if the look is not
    /// complete.
    pub fn set(
        shard: ShardId,
        state: &Look<'_>,
        held: &Records,
        hub: &Mutex<Hub>,
        announcement: Announcement,
        backlog_records: u64,
    ) -> Option<Fence> {
        let Announcement { user, cursor, .. } = announcement;
        let members = state.conversations_of(user);
        let changed = newest_changed(state, &members, cursor);
        let (mut rows, mut rest) = (Vec::with_capacity(changed.len()), Vec::with_capacity(changed.len()));
        for (id, member) in changed {
            let Some(Row { summary, visible, unread, .. }) = row::look(shard, state, id, user, member) else {
                continue;
            };
            rows.push(summary);
            rest.push((visible, unread, announcement.bodies.then(|| Missed::of(state, held, id, cursor))));
        }
        if !state.is_complete() {
            return None;
        }
        let seats = members.iter().filter_map(|(id, member)| seat_in(*id, member));
        let generation = hub.lock().announce(announcement.listener(), user, seats);
        let (as_of, sealed) = (state.applied(), held.sealed().clone());
        let backlog_bytes = BACKLOG_BYTES_MAX / Bucket::COUNT * state.buckets_owned() as usize;
        Some(Fence { announcement, shard, as_of, rows, rest, sealed, backlog_records, backlog_bytes, generation })
    }

    /// Reads the missed records and makes the unread counts. A conversation that rot has reached comes without records: whoever
    /// reads its history is told.
    pub async fn read(self, source: &impl RecordSource) -> Result<Attachment, Fault> {
        let mut attachment = Attachment { shard: self.shard, as_of: self.as_of, rows: self.rows, records: Vec::new() };
        let Announcement { user, cursor, .. } = self.announcement;
        let mut budget = Budget { records: usize::MAX, bytes: self.backlog_bytes };
        let mut in_this_turn = attachment.rows.len();
        for (summary, (visible, unread, missed)) in attachment.rows.iter_mut().zip(self.rest) {
            if in_this_turn >= READ_IN_A_TURN {
                in_this_turn = 0;
                give_way().await;
            }
            let (id, below) = (summary.conversation, (&*self.sealed, cursor, self.backlog_records));
            let read = backlog(source, (id, &visible), missed, below, &mut budget).await;
            let mut records = match read {
                Err(error) if error.is_damage() => {
                    tracing::error!(%error, "an attach goes without a conversation's records");
                    Vec::new()
                }
                read => read?,
            };
            Unread { messages: summary.unread, mentions: summary.mentions } = match unread.count_in(user, &records) {
                Some(unread) => unread,
                None => unread.count(user, id, source).await,
            };
            in_this_turn += 1 + records.len();
            records.retain(|record| record.head.index > cursor);
            attachment.records.extend(records);
        }
        Ok(attachment)
    }
}

/// Looks in turns at what a fence is about to look at in one go, while the shard applies nothing: most of that time would be waits for memory.
pub(super) async fn warm_up(shard: &Shard, Announcement { user, cursor, bodies, .. }: Announcement) {
    let places = shard.look_in_memory(|state, _| state.places_of(user)).unwrap_or_default();
    for some in places.chunks_exact(WARMED_IN_A_TURN) {
        shard.look_in_memory(|state, held| {
            for &id in some {
                let news = state.member(id, user).and_then(|member| changed(state, id, member, cursor));
                black_box(news.filter(|_| bodies).map(|_| held.first_above(id, cursor)));
            }
        });
        give_way().await;
    }
}

/// Those in which something has changed after the cursor, newest first. Sorted before rows are made of them, which are large.
fn newest_changed<'a>(
    state: &Look<'_>,
    members: &[(ConversationId, &'a MemberRow)],
    cursor: LogIndex,
) -> Vec<(ConversationId, &'a MemberRow)> {
    let time = |&(id, member): &(ConversationId, &'a MemberRow)| {
        let conversation = changed(state, id, member, cursor)?;
        Some((row::seen_time(conversation, member), id, member))
    };
    let mut newest: Vec<_> = members.iter().filter_map(time).collect();
    newest.sort_unstable_by_key(|&(time, id, _)| Reverse((time, id)));
    newest.into_iter().map(|(_, id, member)| (id, member)).collect()
}

/// A conversation, if something of it has changed after the cursor that the member may know of.
pub(super) fn changed<'a>(
    state: &Look<'a>,
    id: ConversationId,
    member: &MemberRow,
    cursor: LogIndex,
) -> Option<&'a ConversationRow> {
    state.conversation(id).filter(|conversation| row::changed_after(conversation, member, cursor))
}

/// Since which record the user of this row is a member, if it is of a group and he is one now.
pub(super) fn seat_in(id: ConversationId, member: &MemberRow) -> Option<(ConversationId, SeqId)> {
    let current = member.intervals.last().filter(|i| i.end.is_none() && is_group(id))?;
    Some((id, current.join.max(member.visible_from)))
}

/// Only groups have seats.
pub(super) fn is_group(id: ConversationId) -> bool {
    matches!(id.name(), Some(ConversationName::Group(_)))
}

/// What of a conversation is unsealed and above a cursor.
struct Missed {
    first: Option<SeqId>,
    /// Whether older records, which are sealed, may be above it too.
    also_sealed: bool,
    /// What of the conversation is gone.
    upkeep: Option<Arc<Upkeep>>,
}

impl Missed {
    fn of(state: &Look<'_>, held: &Records, conversation: ConversationId, cursor: LogIndex) -> Missed {
        let first = held.first_above(conversation, cursor);
        let oldest = held.bounds(conversation).map(|(oldest, _)| oldest);
        let upkeep = state.conversation(conversation).and_then(|row| row.upkeep.clone());
        Missed { first, also_sealed: first == oldest && oldest != Some(SeqId(1)), upkeep }
    }

    /// What of it a member may see. Of what is sealed it may begin a little too early: who reads it compares indexes.
    fn visible(
        &self,
        (conversation, visible): (ConversationId, &Visible),
        sealed: &SegmentSet,
        cursor: LogIndex,
    ) -> sequencer::Result<Visible> {
        let in_segments = if self.also_sealed { sealed.first_above(conversation, cursor) } else { Ok(None) };
        let unreadable = |error| sequencer::Error::from(error).of_read(sealed.manifest().shard(), conversation);
        let first = in_segments.map_err(unreadable)?.or(self.first);
        Ok(first.map_or_else(Visible::default, |first| visible.within(first, SeqId(u64::MAX))))
    }
}

/// The newest of what a conversation's member missed, ascending.
async fn backlog(
    source: &impl RecordSource,
    of: (ConversationId, &Visible),
    missed: Option<Missed>,
    (sealed, cursor, most): (&SegmentSet, LogIndex, u64),
    budget: &mut Budget,
) -> sequencer::Result<Vec<Record>> {
    let Some(missed) = missed else { return Ok(Vec::new()) };
    let backlog = missed.visible(of, sealed, cursor)?.newest(most);
    let mut records = newest_first(source, of.0, &backlog, budget).await?;
    records.reverse();
    veil(&mut records, of.1);
    unquote(&mut records, missed.upkeep.as_deref(), || source.now());
    Ok(records)
}
