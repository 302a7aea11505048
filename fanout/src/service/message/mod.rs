//! Sending and reading messages.

mod bots;
pub(super) mod changes;
mod envelope;
pub(super) mod forward;
mod reaction_batch;
pub(super) mod send;
#[cfg(feature = "plants")]
mod stale_read;
pub(super) mod thread;
pub(super) mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::RecordKind;
use logstore::id::{ConnectionId, ConversationId, ConversationName, SeqId, UserId};
use sequencer::state::{StateView, Upkeep, Viewer};
use sequencer::{BucketOwner, Record, Stored};

use super::conversation::direct::OpenDirectCache;
use super::media::Media;
use super::{ServiceContext, is_uuid_v7, no_such_conversation, not_member_error, parse_conversation_id};
pub(super) use crate::outgoing::Outgoing;
use crate::read::changes::{ChangeSet, strip_changes_to_hidden_messages};
use crate::read::hidden::HiddenNearby;
use crate::read::lasting_changes::{LastingChangeSearch, PageCandidates};
use crate::read::pages::{ReadBudget, read_newest_records, read_oldest_first};
use crate::read::quotes::fill_quotes;
use crate::read::threads::{self, ThreadSummary};
use crate::read::visibility::VisibleRecords;
use crate::{Changes, Code, Limits, RequestError, extras};
use reaction_batch::ReactionBatcher;
use send::Sender;

/// The outcome of sending one message.
pub type SendOutcome = Result<Stored, RequestError>;

/// A history query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The conversation.
    pub conversation: ConversationId,
    /// The seq_id to start at. With `read_newest_records`, it is the highest seq_id to return, and 0 means the latest.
    pub from: SeqId,
    /// The seq_id to end at, inclusive. 0 means no limit.
    pub to: SeqId,
    /// Maximum number of records. 0 selects the default, about a screenful.
    pub limit: usize,
    /// Whether to return records in descending order.
    pub newest_first: bool,
}

/// A page of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryPage {
    /// The records, in the requested order.
    pub records: Vec<Record>,
    /// The seq_id of the newest record in the conversation that the reader may see.
    pub head: SeqId,
    /// The start of the next page, or `None` if this is the last.
    pub next_from: Option<SeqId>,
    /// The edits and reactions of each message that has any, by the message's seq_id.
    pub changes: BTreeMap<SeqId, Changes>,
    /// The summary of each thread in which the reader sees a reply, by its root's seq_id.
    #[doc(hidden)]
    pub threads: BTreeMap<SeqId, ThreadSummary>,
}

/// Default number of records per page.
const PAGE_RECORDS_DEFAULT: usize = 50;

/// The target size of a history page. It is a quarter of the largest frame that a client accepts, because the page's
/// last record may take it over the target and must still fit in the frame.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// The message service.
pub struct Messages {
    pub(super) core: Arc<ServiceContext>,
    pub(super) sender: Arc<Sender>,
    pub(super) reaction_batcher: Arc<ReactionBatcher>,
}

impl Messages {
    pub(super) fn new(core: Arc<ServiceContext>, opens: Arc<OpenDirectCache>, media: Arc<Media>) -> Messages {
        let sender = Arc::new(Sender::new(Arc::clone(&core), opens, media));
        let reaction_batcher = Arc::new(ReactionBatcher::new(Arc::clone(&core)));
        Messages { core, sender, reaction_batcher }
    }

    /// Sends each message of one request to its shard. The messages of a conversation keep their order, even if some
    /// are refused. Every message must have passed [`check_message`].
    ///
    /// `done` is called once, when every message is durable or refused, with one outcome per message in order. It runs
    /// on a sequencer worker, so it must not block. Nothing is allocated per message beyond what the request already
    /// holds.
    ///
    /// The first message of a 1:1 conversation must first create ("open") that conversation. Later sends from the same
    /// connection wait until it is open.
    pub fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: send::Done) {
        // The limit on a text may have been lowered since the caller checked it.
        debug_assert!(
            messages
                .iter()
                .all(|m| check_message(&self.core.limits, sender, m).is_none_or(|why| why.code == Code::TooLong)),
            "the caller must validate messages before calling `send`"
        );
        self.sender.send((sender, origin), messages, false, done);
    }

    /// Like `send`, for a sender who is known to be a bot.
    #[doc(hidden)]
    pub fn send_as_bot(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: send::Done) {
        let is_checked = self.sender.may_be_from_watcher(sender, &messages);
        self.sender.send((sender, origin), messages, is_checked, done);
    }

    /// Returns a page of history, limited to the records that the reader may see.
    pub async fn history(&self, reader: UserId, query: HistoryQuery) -> Result<HistoryPage, RequestError> {
        history(&self.core, reader, query).await
    }
}

/// See [`Messages::history`].
pub(super) async fn history(
    core: &ServiceContext,
    reader: UserId,
    query: HistoryQuery,
) -> Result<HistoryPage, RequestError> {
    let (mut page, upkeep) = read_unedited(core, reader, query).await?;
    let shard = core.shard_of(query.conversation);
    let seqs: Vec<SeqId> = page.records.iter().map(|record| record.head.seq).collect();
    page.changes = apply_edits_to_history_page(shard, query.conversation, reader, &mut page.records).await?;
    if let Some(&left) = seqs.get(page.records.len()) {
        page.next_from = Some(left);
    }
    let may_be_root = |seq: &SeqId| upkeep.as_ref().is_some_and(|upkeep| upkeep.may_have_replies(*seq));
    let roots: Vec<SeqId> = page.records.iter().map(|record| record.head.seq).filter(may_be_root).collect();
    if !roots.is_empty() {
        page.threads = Box::pin(threads::summaries(shard, (query.conversation, reader), &roots)).await?;
    }
    Ok(page)
}

/// Like `history`, but returns messages in their original form, without edits, reactions or summaries of threads.
pub(super) async fn unedited_history(
    core: &ServiceContext,
    reader: UserId,
    query: HistoryQuery,
) -> Result<HistoryPage, RequestError> {
    Ok(read_unedited(core, reader, query).await?.0)
}

/// The records of a conversation that are visible to one reader.
struct View {
    head: SeqId,
    visible: VisibleRecords,
    upkeep: Option<Arc<Upkeep>>,
    has_paged_hidden: bool,
    is_watcher: bool,
}

impl View {
    /// A bot sees only what it has seen as a member.
    async fn read(core: &ServiceContext, id: ConversationId, reader: UserId) -> Result<View, RequestError> {
        let shard = core.shard_of(id);
        let now = shard.now();
        let view = shard.read_linearizable(|state| View::of(state, id, &state.viewer(id, reader, now)?)).await?;
        let view = view.ok_or_else(no_such_conversation)?;
        if !view.is_watcher || !core.is_bot(reader).await? {
            return Ok(view);
        }
        let as_member = shard.look(|state| View::of(state, id, &Viewer::of_member(state.member(id, reader)?)));
        Box::pin(as_member).await?.ok_or_else(no_such_conversation)
    }

    fn of(state: &StateView<'_>, id: ConversationId, viewer: &Viewer<'_>) -> Option<View> {
        let row = state.conversation(id)?;
        Some(View {
            head: VisibleRecords::newest_known_seq(viewer, row.last_seq),
            visible: VisibleRecords::of(viewer, row.last_seq).from(row.floor().before).without(viewer.hidden()),
            upkeep: row.upkeep.clone(),
            has_paged_hidden: viewer.paged_hidden().is_some(),
            is_watcher: viewer.watched_from().is_some(),
        })
    }
}

/// Also returns the conversation's optional state.
async fn read_unedited(
    core: &ServiceContext,
    reader: UserId,
    query: HistoryQuery,
) -> Result<(HistoryPage, Option<Arc<Upkeep>>), RequestError> {
    parse_conversation_id(query.conversation)?;
    let shard = core.shard_of(query.conversation);
    let View { head, visible, upkeep, has_paged_hidden, .. } = View::read(core, query.conversation, reader).await?;
    #[cfg(feature = "plants")]
    let (head, visible) = stale_read::stale_snapshot(reader, query.conversation, (head, visible));
    let wanted = visible_query_range(&query, &visible, core.limits.history_span)?;
    let upkeep_with_lifetimes = upkeep.as_deref().filter(|upkeep| !upkeep.lifetimes.is_empty());
    let PageCandidates { records: wanted, next_from: unsearched } = match upkeep_with_lifetimes {
        None => PageCandidates { records: wanted, next_from: None },
        Some(upkeep) => {
            let HistoryQuery { conversation, newest_first, .. } = query;
            let search = LastingChangeSearch { source: &shard, conversation, upkeep, newest_first };
            Box::pin(search.run(wanted, &visible)).await?
        }
    };
    let (records, next_from) = if has_paged_hidden {
        Box::pin(read_page_without_paged_hidden(core, reader, &query, &wanted, &visible)).await?
    } else {
        let records = read_page(core, &query, &wanted, &visible).await?;
        let next_from = next_page_start(&records, &wanted, query.newest_first);
        (records, next_from)
    };
    let (changes, threads) = Default::default();
    Ok((HistoryPage { records, head, next_from: next_from.or(unsearched), changes, threads }, upkeep))
}

/// Reads a page of the records `wanted`, for a reader who can see the records `visible`.
async fn read_page(
    core: &ServiceContext,
    query: &HistoryQuery,
    wanted: &VisibleRecords,
    visible: &VisibleRecords,
) -> Result<Vec<Record>, RequestError> {
    let shard = core.shard_of(query.conversation);
    let mut budget = ReadBudget { records: page_record_limit(&core.limits, query.limit), bytes: PAGE_BYTES };
    let mut records = if query.newest_first {
        read_newest_records(&shard, query.conversation, wanted, &mut budget).await?
    } else {
        read_oldest_first(&shard, query.conversation, wanted, &mut budget).await?
    };
    strip_changes_to_hidden_messages(&mut records, visible);
    Ok(records)
}

/// Like `read_page`, for a reader who has hidden more records than their row holds. Also returns the start of the next
/// page.
async fn read_page_without_paged_hidden(
    core: &ServiceContext,
    reader: UserId,
    query: &HistoryQuery,
    wanted: &VisibleRecords,
    visible: &VisibleRecords,
) -> Result<(Vec<Record>, Option<SeqId>), RequestError> {
    let HistoryQuery { conversation, newest_first, .. } = *query;
    let hidden = HiddenNearby::read(core.shard_of(conversation), (conversation, reader), wanted, newest_first).await?;
    let (wanted, (first, last)) = (wanted.without(&hidden.seqs), hidden.reach);
    let records = read_page(core, query, &wanted.within(first, last), &visible.without(&hidden.seqs)).await?;
    let next_from = if records.is_empty() {
        hidden.next_beyond_reach(&wanted, newest_first)
    } else {
        next_page_start(&records, &wanted, newest_first)
    };
    Ok((records, next_from))
}

fn page_record_limit(limits: &Limits, asked: usize) -> usize {
    let most = limits.history_records as usize;
    if asked == 0 { PAGE_RECORDS_DEFAULT.min(most) } else { asked.min(most) }
}

/// Applies edits to a page's messages, and builds their quotes. Records that no longer fit are left for the next page.
pub(super) async fn apply_edits_to_history_page(
    shard: BucketOwner<'_>,
    conversation: ConversationId,
    reader: UserId,
    records: &mut Vec<Record>,
) -> Result<BTreeMap<SeqId, Changes>, RequestError> {
    if records.is_empty() {
        return Ok(BTreeMap::new());
    }
    let page: &[Record] = records;
    let now = shard.now();
    let known = shard.look(|state| ChangeSet::look(state, (conversation, reader), page, now)).await?;
    let changes = known.fold(&shard, conversation, records, PAGE_BYTES).await?;
    fill_quotes(&shard, reader, records).await?;
    Ok(changes)
}

/// Validates a message without consulting any state. Call it before assigning the message its position `n` in the
/// connection's send pipeline: a message refused here gets no position, so it does not block later messages.
#[inline(always)]
pub fn check_message(limits: &Limits, sender: UserId, message: &Outgoing) -> Option<RequestError> {
    if !(RecordKind::TEXT..=RecordKind::FORWARD).contains(&message.kind.plain()) {
        std::hint::cold_path();
        return check_other_kind(limits, sender, message);
    }
    check_server_built_message(limits, sender, message)
}

#[inline(never)]
fn check_other_kind(limits: &Limits, sender: UserId, message: &Outgoing) -> Option<RequestError> {
    if message.kind.plain() != RecordKind::ENCRYPTED {
        return Some(RequestError::new(
            Code::BadField,
            "kind: must be from 1 (text) to 9 (forward), or 11 (encrypted)",
        ));
    }
    envelope::check(limits, message.kind, &message.body).or_else(|| check_ids(sender, message))
}

/// Validates a message that the server builds on the sender's behalf. Unlike `check_message`, it allows any record
/// kind.
#[inline(always)]
pub(super) fn check_server_built_message(limits: &Limits, sender: UserId, message: &Outgoing) -> Option<RequestError> {
    match check_body(limits, message.kind, &message.body) {
        None => check_ids(sender, message),
        fault => fault,
    }
}

#[inline(always)]
fn check_ids(sender: UserId, message: &Outgoing) -> Option<RequestError> {
    if !is_uuid_v7(message.client_msg_id) {
        return Some(RequestError::new(Code::BadField, "client_msg_id: not a UUIDv7"));
    }
    check_destination_conversation(sender, message.conversation)
}

/// Validates a message's content and extras.
#[inline(always)]
pub(super) fn check_body(limits: &Limits, kind: RecordKind, body: &[u8]) -> Option<RequestError> {
    let (limit, (extras, content)) = (limits.text_bytes, extras::split(kind, body));
    match () {
        () if content.len() as u64 > limit => {
            Some(RequestError::new(Code::TooLong, format!("the message is too long: at most {limit} bytes")))
        }
        () if kind.plain() == RecordKind::TEXT && !is_utf8(content) => {
            Some(RequestError::new(Code::NotUtf8, "a text message must be valid UTF-8"))
        }
        () if kind.has_extras() => extras::validate_extras(extras),
        () => None,
    }
}

#[inline(always)]
fn is_utf8(text: &[u8]) -> bool {
    let is_ascii = is_ascii_by_blocks::<64>(text).or_else(|| is_ascii_by_blocks::<16>(text));
    is_ascii == Some(true) || std::str::from_utf8(text).is_ok()
}

/// Checks `N` bytes in each step, without an early exit. The last block overlaps its predecessor. Returns `None` if the
/// text is shorter than a block.
#[inline(always)]
fn is_ascii_by_blocks<const N: usize>(text: &[u8]) -> Option<bool> {
    let add = |bits: u64, block: &[u8; N]| {
        block.as_chunks::<8>().0.iter().fold(bits, |bits, word| bits | u64::from_ne_bytes(*word))
    };
    let bits = text.as_chunks::<N>().0.iter().fold(add(0, text.last_chunk()?), add);
    Some(bits & u64::from_ne_bytes([0x80; 8]) == 0)
}

/// Checks the number of messages in a send request against the limit. Call it before the messages are assigned their
/// positions in the connection's send order.
pub fn check_count(limits: &Limits, messages: usize) -> Option<RequestError> {
    let most = limits.batch_messages;
    match messages as u64 {
        0 => Some(RequestError::new(Code::BadField, "the request contains no messages")),
        n if n > most => {
            Some(RequestError::new(Code::TooMany, format!("too many messages: at most {most} per request")))
        }
        _ => None,
    }
}

/// Rejects destinations that the sender can never write to, regardless of state.
#[inline(always)]
pub(super) fn check_destination_conversation(sender: UserId, conversation: ConversationId) -> Option<RequestError> {
    match conversation.name() {
        None => Some(no_such_conversation()),
        Some(ConversationName::Direct(low, high)) if sender != low && sender != high => Some(not_member_error()),
        Some(ConversationName::System(_)) => {
            Some(RequestError::new(Code::NotAllowed, "messages cannot be sent to a system notification log"))
        }
        Some(_) => None,
    }
}

/// Returns the part of the query's range that the reader may see.
fn visible_query_range(
    query: &HistoryQuery,
    visible: &VisibleRecords,
    span_max: u64,
) -> Result<VisibleRecords, RequestError> {
    let (low, high) = if query.newest_first { (query.to, query.from) } else { (query.from, query.to) };
    let high_or_head = if high == SeqId(0) { visible.head().max(low) } else { high };
    let bad = |what: &str| Err(RequestError::new(Code::BadRange, what));
    match () {
        () if low > high_or_head => bad("the history range is reversed: its start is past its end"),
        // The limit on the number of seq_ids in a requested range does not apply if the range is open-ended, because
        // reading such a range costs no more than one page.
        () if query.to != SeqId(0) && high != SeqId(0) && high.0 - low.0 > span_max => {
            bad("the history range is too wide")
        }
        () => Ok(visible.within(low, high_or_head)),
    }
}

fn next_page_start(page: &[Record], wanted: &VisibleRecords, newest_first: bool) -> Option<SeqId> {
    let last = page.last()?.head.seq;
    if newest_first { wanted.before(last) } else { wanted.after(last) }
}

#[cfg(test)]
mod tests {
    use logstore::id::ClientMsgId;

    use super::*;
    use crate::read::visibility::tests::member;

    fn query(from: u64, to: u64, newest_first: bool) -> HistoryQuery {
        HistoryQuery {
            conversation: ConversationId::group(1),
            from: SeqId(from),
            to: SeqId(to),
            limit: 0,
            newest_first,
        }
    }

    fn ends(query: &HistoryQuery) -> Result<(u64, u64), Code> {
        let visible = VisibleRecords::of(&member(&[(1, None)], 0), SeqId(10));
        let wanted = visible_query_range(query, &visible, 1000).map_err(|fault| fault.code)?;
        Ok(wanted.spans().first().map_or((0, 0), |s| (s.first.0, s.last.0)))
    }

    #[test]
    fn an_open_ended_range_extends_to_the_available_records() {
        assert_eq!(ends(&query(0, 0, false)), Ok((1, 10)));
        assert_eq!(ends(&query(4, 0, false)), Ok((4, 10)));
        assert_eq!(ends(&query(0, 0, true)), Ok((1, 10)));
        assert_eq!(ends(&query(7, 0, true)), Ok((1, 7)));
        assert_eq!(ends(&query(0, 5, true)), Ok((5, 10)));
    }

    #[test]
    fn a_range_beyond_the_head_is_empty_and_not_an_error() {
        assert_eq!(ends(&query(11, 0, false)), Ok((0, 0)));
        assert_eq!(ends(&query(11, 20, false)), Ok((0, 0)));
        assert_eq!(ends(&query(0, 12, true)), Ok((0, 0)));
    }

    #[test]
    fn reversed_and_absurd_ranges_are_refused() {
        assert_eq!(ends(&query(5, 4, false)), Err(Code::BadRange));
        assert_eq!(ends(&query(4, 5, true)), Err(Code::BadRange));
        assert_eq!(ends(&query(1, u64::MAX, false)), Err(Code::BadRange));
        assert_eq!(ends(&query(u64::MAX, 1, true)), Err(Code::BadRange));
        assert_eq!(ends(&query(1, 1002, false)), Err(Code::BadRange));
        assert_eq!(ends(&query(1, 1001, false)), Ok((1, 10)));
    }

    #[test]
    fn a_message_id_must_be_a_uuid_v7() {
        assert!(is_uuid_v7(ClientMsgId(0x018f3a5e_8c1d_7e52_a6c3_0d2b4f6a8c9e)));
        assert!(!is_uuid_v7(ClientMsgId(0x018f3a5e_8c1d_4e52_a6c3_0d2b4f6a8c9e)));
        assert!(!is_uuid_v7(ClientMsgId(0x018f3a5e_8c1d_7e52_e6c3_0d2b4f6a8c9e)));
        assert!(!is_uuid_v7(ClientMsgId(0)));
    }

    #[test]
    fn only_its_two_users_can_write_to_a_direct_conversation() {
        let (ann, ben, eve) = (UserId(1), UserId(2), UserId(3));
        let direct = ConversationId::direct(ann, ben);
        assert_eq!(check_destination_conversation(ann, direct), None);
        assert_eq!(check_destination_conversation(eve, direct).map(|f| f.code), Some(Code::NotMember));
        assert_eq!(
            check_destination_conversation(ann, ConversationId::system(ann)).map(|f| f.code),
            Some(Code::NotAllowed)
        );
        assert_eq!(
            check_destination_conversation(ann, ConversationId(7)).map(|f| f.code),
            Some(Code::NoSuchConversation)
        );
    }

    #[test]
    fn an_invalid_byte_is_found_at_every_position() {
        for (length, position) in (1..200).flat_map(|length| (0..length).map(move |position| (length, position))) {
            let mut text = vec![b'a'; length];
            assert!(is_utf8(&text));
            text[position] = 0x80;
            assert!(!is_utf8(&text), "byte {position} of {length}");
        }
    }
}
