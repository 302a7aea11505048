//! The records of streamed messages, as readers see them.
//!
//! Invariant: a message is read back as open only while its reader can still get the record that ends it. That is not so
//! for a former member, or after the message was exported in mid-stream and imported.

use logstore::id::SeqId;
use logstore::{RecordHead, RecordKind};
use prost::Message;
use sequencer::state::{EditBody, MemberRow, StateView};
use sequencer::{MessageName, Record};
use skein_model::CallInfo;

use crate::{Extras, ThreadedExtras, extras};

/// The content of a streamed message that has no stored text. Clients that do not know streams show it.
pub(crate) const PLACEHOLDER: &str = "…";

/// The name under which a shard lists a message's stream.
pub(crate) fn name_of(Record { head, .. }: &Record) -> MessageName {
    MessageName { conversation: head.conversation, sender: head.sender, id: head.client_msg_id }
}

/// Whether a record is the message that opened a stream, without any edit applied.
pub(crate) fn is_placeholder(Record { head, body }: &Record) -> bool {
    head.kind.has_extras() && Extras::stream_of(head.kind, body) == Extras::STREAM_OPEN
}

/// Returns the seq_ids of the placeholders among `records` whose streams have ended for `reader`.
pub(super) fn ended_streams(state: &StateView<'_>, reader: Option<&MemberRow>, records: &[Record]) -> Vec<SeqId> {
    let is_open =
        |record: &Record| reader.is_some_and(MemberRow::is_active) && state.open_streams().contains(name_of(record));
    records.iter().filter(|record| is_placeholder(record) && !is_open(record)).map(|record| record.head.seq).collect()
}

/// Marks a placeholder as interrupted.
pub(super) fn mark_interrupted(Record { head, body }: &mut Record) {
    let mut marked = ThreadedExtras::of(head.kind, body);
    marked.extras.stream = Extras::STREAM_INTERRUPTED;
    *body = extras::join(&marked.encode_to_vec(), extras::split(head.kind, body).1);
}

/// Returns the message that a record completes, if any. A streamed message is completed by the edit that ends its
/// stream, a call by the edit that says it was missed, and any other message by its own record. A stream that ends without
/// text completes nothing.
pub(crate) fn completed_message(record: Record) -> Option<Record> {
    if record.head.kind != RecordKind::EDIT {
        let is_pending = is_placeholder(&record) || CallInfo::of(record.head.kind, &record.body).is_some();
        return (record.head.kind.is_countable() && !is_pending).then_some(record);
    }
    let EditBody { seq, kind, content } = EditBody::decode(&record.body)?;
    let ends_stream = Extras::stream_of(kind, content) != 0 && extras::split(kind, content).1 != PLACEHOLDER.as_bytes();
    let is_missed_call = CallInfo::of(kind, content).is_some_and(|call| call.state == CallInfo::MISSED);
    (ends_stream || is_missed_call)
        .then(|| Record { head: RecordHead { seq, kind, ..record.head }, body: record.body.slice_ref(content) })
}

/// Marks the text of an interrupted stream, for a copy that has no [`Extras::stream`].
pub(crate) fn mark_if_interrupted(kind: RecordKind, body: &[u8], text: &[u8]) -> Option<String> {
    let is_interrupted = Extras::stream_of(kind, body) == Extras::STREAM_INTERRUPTED;
    is_interrupted.then(|| format!("(Interrupted) {}", String::from_utf8_lossy(text)))
}
