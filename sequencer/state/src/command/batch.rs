//! Encoding of a log entry's payload: a timestamp and a batch of commands.
//!
//! ```text
//! 0        1                         4                         12               16
//! +--------+-------------------------+-------------------------+----------------+----------
//! | version| idle, s; 0 in version 1 | time, ms                | count          | commands
//! +--------+-------------------------+-------------------------+----------------+----------
//!
//! command:  0        1        2                4                8
//!           +--------+--------+----------------+----------------+---------------------------
//!           | kind   | sub    | reserved 0     | len            | len bytes of fields
//!           +--------+--------+----------------+----------------+---------------------------
//! ```
//!
//! Invariants: decoding never panics on any input, checks each length before allocating, and accepts only what the
//! encoder could have written. A `Send` command is read without copying: the state machine reads its first 72 bytes and,
//! only if the message has extras, the thread in them.
//!
//! `Send` is the only command with a hand-written encoding. Sends are most of the load, so each is written in one piece
//! and read without being decoded or copied. A send also uses the `sub` byte of the command header, which the
//! macro-generated encoders cannot do.

use bytes::{Bytes, BytesMut};
use logstore::id::{BodyHash, ClientMsgId, ConnectionId, ConversationId, SeqId, TimeMs, UserId};
use logstore::{BodyPlace, RecordKind};
use skein_model::ThreadedExtras;

use super::{Command, Edit, ImportedRecord, PlainRecord, Send};
use crate::codec::{ByteCounter, Fields, Format, Malformed, Sink, Tagged};

/// The version of the batch encoding without an idle time.
const BATCH_FORMAT_VERSION: u8 = 1;
/// The version that also states the time since the previous entry. It needs format level 7.
const VERSION_WITH_IDLE_TIME: u8 = 2;
/// The longest idle time that the header's three bytes hold: 194 days.
const IDLE_SECONDS_MAX: u64 = (1 << 24) - 1;
/// The size of the batch header, which precedes the first command.
const BATCH_HEADER_LEN: usize = 16;
/// The size of the header that precedes each command's fields.
const COMMAND_HEADER_LEN: usize = 8;
/// The number of bytes before a send's body, including the command header.
#[doc(hidden)]
pub const SEND_HEADER_LEN: usize = COMMAND_HEADER_LEN + 64;
/// The number of bytes before an edit's record body, including the command header.
#[doc(hidden)]
pub const EDIT_HEADER_LEN: usize = COMMAND_HEADER_LEN + 56;
/// The number of bytes before an imported record's body, including the command header.
#[doc(hidden)]
pub const IMPORTED_RECORD_HEADER_LEN: usize = COMMAND_HEADER_LEN + 98;
/// The number of bytes before the body of a message of a plain import, including the command header.
#[doc(hidden)]
pub const PLAIN_MESSAGE_HEADER_LEN: usize = COMMAND_HEADER_LEN + 58;

/// Kind bytes of the commands that are looked up by their offset in an entry. They match the tags in the layouts of
/// [`Command`].
const SEND_COMMAND_KIND: u8 = 1;
const EDIT_COMMAND_KIND: u8 = 61;

/// The decoded payload of one log entry: a timestamp and the commands that share it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The wall-clock time on the node that proposed the entry. The state machine derives log time from it.
    pub time: TimeMs,
    /// The commands, in the order they are applied.
    pub commands: Vec<Command>,
}

/// Builds entry payloads one after another, reusing one buffer.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    bytes: BytesMut,
    count: u32,
}

impl BatchBuilder {
    /// The buffer is freed if a large command has grown it beyond this size. Typical entries are smaller.
    const BUFFER_BYTES_MAX: usize = 256 * 1024;

    /// Creates an empty builder.
    pub fn new() -> BatchBuilder {
        BatchBuilder::default()
    }

    /// Creates a builder for commands whose [`encoded_len`]s add up to `command_bytes`. If they do, the payload is never
    /// copied.
    #[doc(hidden)]
    pub fn with_capacity(command_bytes: usize) -> BatchBuilder {
        BatchBuilder { bytes: BytesMut::with_capacity(BATCH_HEADER_LEN + command_bytes), count: 0 }
    }

    /// Adds a command and returns the entry's length so far. A send's body is copied once, here.
    pub fn add(&mut self, command: &Command) -> usize {
        self.reserve_batch_header();
        put_command(&mut self.bytes, command);
        self.count += 1;
        self.bytes.len()
    }

    /// The size in bytes of the log entry built so far, or 0 if no command has been added.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The number of commands added so far.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Whether the batch contains no commands.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Timestamps the entry, returns its payload and resets the builder.
    ///
    /// The payload gets an allocation of exactly its size. Payloads stay in caches, so a slice of a larger buffer would
    /// keep that whole buffer alive.
    pub fn finish(&mut self, time: TimeMs) -> Bytes {
        self.finish_after(time, None)
    }

    /// Like [`BatchBuilder::finish`], and also states the time since the previous entry, rounded down to seconds.
    #[doc(hidden)]
    pub fn finish_after(&mut self, time: TimeMs, idle_ms: Option<u64>) -> Bytes {
        self.reserve_batch_header();
        self.bytes[0] = if idle_ms.is_some() { VERSION_WITH_IDLE_TIME } else { BATCH_FORMAT_VERSION };
        let idle_seconds = (idle_ms.unwrap_or(0) / 1000).min(IDLE_SECONDS_MAX);
        self.bytes[1..4].copy_from_slice(&idle_seconds.to_le_bytes()[..3]);
        self.bytes[4..12].copy_from_slice(&time.0.to_le_bytes());
        self.bytes[12..16].copy_from_slice(&self.count.to_le_bytes());
        if self.bytes.len() == self.bytes.capacity() {
            return std::mem::take(self).bytes.freeze();
        }
        let payload = Bytes::copy_from_slice(&self.bytes);
        self.count = 0;
        self.bytes.clear();
        if self.bytes.capacity() > Self::BUFFER_BYTES_MAX {
            self.bytes = BytesMut::new();
        }
        payload
    }

    /// Reserves room for the batch header at the start of the buffer, if no command has been added yet.
    fn reserve_batch_header(&mut self) {
        if self.bytes.is_empty() {
            self.bytes.extend_from_slice(&[0; BATCH_HEADER_LEN]);
        }
    }
}

/// How many bytes a command adds to an entry.
pub fn encoded_len(command: &Command) -> usize {
    match command {
        Command::Send(send) => SEND_HEADER_LEN + send.body.len(),
        other => {
            let mut length = ByteCounter::default();
            other.write_layout(&mut length);
            COMMAND_HEADER_LEN + length.0
        }
    }
}

impl Batch {
    /// Encodes the whole batch in one call, using a [`BatchBuilder`].
    pub fn encode(&self) -> Bytes {
        self.encode_after(None)
    }

    /// Like [`Batch::encode`], and also states the time since the previous entry.
    #[doc(hidden)]
    pub fn encode_after(&self, idle_ms: Option<u64>) -> Bytes {
        let mut builder = BatchBuilder::new();
        for command in &self.commands {
            builder.add(command);
        }
        builder.finish_after(self.time, idle_ms)
    }

    /// Decodes a log entry's payload. Message bodies are not copied: they are slices of `payload`.
    pub fn decode(payload: &Bytes) -> Result<Batch, Malformed> {
        let checked = check(payload)?;
        let time = checked.time;
        let commands = checked.map(|(_, view)| match view {
            CommandView::Send(send) => Command::Send(send.to_owned(payload)),
            CommandView::Other(command) => command,
        });
        Ok(Batch { time, commands: commands.collect() })
    }
}

/// Decodes the send command at `offset` in an entry's payload. History reads use this to find a message body.
pub fn send_at(payload: &Bytes, offset: u32) -> Result<Send, Malformed> {
    let (head, _) = CommandHeader::read(payload, offset as usize)?;
    match head.kind {
        SEND_COMMAND_KIND => Ok(SendView::read(payload, &head)?.to_owned(payload)),
        _ => Err(Malformed { offset: head.offset, what: "a send" }),
    }
}

/// Decodes the edit at `offset` in an entry's payload, and returns it with its record body. `None` if the command there
/// is not an edit.
#[doc(hidden)]
pub fn decode_edit_at(payload: &Bytes, offset: u32) -> Result<Option<(Edit, Bytes)>, Malformed> {
    let (head, end) = CommandHeader::read(payload, offset as usize)?;
    if head.kind != EDIT_COMMAND_KIND {
        return Ok(None);
    }
    let edit = head.fields(&payload[..end]).field()?;
    Ok(Some((edit, payload.slice(head.offset + EDIT_HEADER_LEN..end))))
}

/// Decodes the imported record at `offset` in an entry's payload. `None` if the command there is of another kind.
#[doc(hidden)]
pub fn decode_imported_record_at(payload: &Bytes, offset: u32) -> Result<Option<ImportedRecord>, Malformed> {
    let (head, end) = CommandHeader::read(payload, offset as usize)?;
    let mut fields = head.fields(&payload[..end]);
    let Some(record) = ImportedRecord::read_layout(head.kind, &mut fields)? else { return Ok(None) };
    fields.finish()?;
    let begin = head.offset + IMPORTED_RECORD_HEADER_LEN;
    let body = record.body.is_some().then(|| payload.slice(begin..end));
    Ok(Some(ImportedRecord { body, ..record }))
}

/// Decodes the record of a plain import at `offset` in an entry's payload. `None` if the command is of another kind.
#[doc(hidden)]
pub fn decode_plain_record_at(payload: &[u8], offset: u32) -> Result<Option<PlainRecord>, Malformed> {
    let (head, end) = CommandHeader::read(payload, offset as usize)?;
    PlainRecord::read_layout(head.kind, &mut head.fields(&payload[..end]))
}

/// Validates a whole entry payload before any of its commands is applied. `Send` commands are only checked for length;
/// other commands are decoded.
#[doc(hidden)]
pub fn check(payload: &[u8]) -> Result<ValidatedBatch<'_>, Malformed> {
    let mut fields = Fields::new(payload, 0);
    let header: [u8; 4] = fields.array("a batch")?;
    let idle_ms = idle_ms_of(&header);
    if idle_ms.is_none() && header != [BATCH_FORMAT_VERSION, 0, 0, 0] {
        return Err(Malformed { offset: 0, what: "batch format version 1 with no flags set, or version 2" });
    }
    let time = TimeMs(fields.u64()?);
    let count = fields.u32()?;
    let mut at = fields.at();
    let mut others = Vec::new();
    let mut send_count = 0;
    for _ in 0..count {
        let (head, end) = CommandHeader::read(payload, at)?;
        // Prefetch the end of the `Send` command's header into the CPU cache. The command is later read directly from
        // the payload, and its header ends on a different cache line than it starts on.
        payload.get(at + SEND_HEADER_LEN - 1).into_iter().for_each(crate::table::prefetch_line);
        match head.kind {
            SEND_COMMAND_KIND if head.len >= SEND_HEADER_LEN - COMMAND_HEADER_LEN => send_count += 1,
            SEND_COMMAND_KIND => return Err(Malformed { offset: at, what: "a send header of 64 bytes" }),
            _ => others.push(head.decode(&payload[..end])?),
        }
        at = end;
    }
    Fields::new(payload, at).finish()?;
    Ok(ValidatedBatch { time, idle_ms, count, send_count, payload, at: BATCH_HEADER_LEN, others: others.into_iter() })
}

/// The time since the previous entry, if the payload's header states it.
#[doc(hidden)]
pub fn idle_ms_of(payload: &[u8]) -> Option<u64> {
    let &[VERSION_WITH_IDLE_TIME, low, middle, high, ..] = payload else { return None };
    Some(u64::from(u32::from_le_bytes([low, middle, high, 0])) * 1000)
}

/// A validated payload. Yields its commands in order, each with its offset.
#[doc(hidden)]
pub struct ValidatedBatch<'a> {
    /// The entry's timestamp, from the clock of the node that proposed it.
    pub time: TimeMs,
    /// The time since the previous entry, by that node's monotonic clock.
    pub idle_ms: Option<u64>,
    /// The number of commands that have not been read yet.
    pub count: u32,
    /// The total number of sends in the payload.
    pub send_count: usize,
    payload: &'a [u8],
    at: usize,
    others: std::vec::IntoIter<Command>,
}

impl<'a> ValidatedBatch<'a> {
    /// Iterates over the `Send` commands that have not been yielded yet.
    pub fn sends(&self) -> impl Iterator<Item = SendView<'a>> + use<'a> {
        let (payload, mut at) = (self.payload, self.at);
        let commands = (0..self.count).map_while(move |_| {
            let (head, end) = CommandHeader::read(payload, at).ok()?;
            at = end;
            Some(head)
        });
        let sends = commands.filter(|head| head.kind == SEND_COMMAND_KIND);
        sends.filter_map(move |head| SendView::read(payload, &head).ok())
    }
}

/// A command as passed to the state machine: either a zero-copy view of a `Send`, or a decoded command.
#[doc(hidden)]
pub enum CommandView<'a> {
    /// A send command, which is read in place from the log entry's payload, without copying.
    Send(SendView<'a>),
    /// A command that has no variant of its own here, fully decoded.
    Other(Command),
}

impl<'a> Iterator for ValidatedBatch<'a> {
    type Item = (u32, CommandView<'a>);

    fn next(&mut self) -> Option<(u32, CommandView<'a>)> {
        self.count = self.count.checked_sub(1)?;
        let (head, end) = CommandHeader::read(self.payload, self.at).ok()?;
        self.at = end;
        let view = match head.kind {
            SEND_COMMAND_KIND => CommandView::Send(SendView::read(self.payload, &head).ok()?),
            _ => CommandView::Other(self.others.next()?),
        };
        Some((head.offset as u32, view))
    }
}

/// The 8-byte header that precedes each command's fields in a log entry.
struct CommandHeader {
    kind: u8,
    sub: u8,
    len: usize,
    /// The byte offset at which the command starts in the log entry's payload.
    offset: usize,
}

impl CommandHeader {
    /// Reads the header at `offset`. Also returns the command's end offset, which is within `payload`.
    fn read(payload: &[u8], offset: usize) -> Result<(CommandHeader, usize), Malformed> {
        let mut fields = Fields::new(payload, offset);
        let [kind, sub, r0, r1, l0, l1, l2, l3] = fields.array("a command")?;
        if (r0, r1) != (0, 0) || (sub != 0 && kind != SEND_COMMAND_KIND) {
            return Err(Malformed { offset, what: "reserved bytes that are all zero" });
        }
        let len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        fields.take(len, "a command as long as its header states")?;
        Ok((CommandHeader { kind, sub, len, offset }, fields.at()))
    }

    /// Decodes any command other than `Send`. `payload` must end where the command ends.
    fn decode(&self, payload: &[u8]) -> Result<Command, Malformed> {
        let mut fields = self.fields(payload);
        let unknown = Malformed { offset: self.offset, what: "a known command kind" };
        let command = Command::read_layout(self.kind, &mut fields)?.ok_or(unknown)?;
        fields.finish()?;
        Ok(command)
    }

    fn fields<'a>(&self, payload: &'a [u8]) -> Fields<'a> {
        Fields::new(payload, self.offset + COMMAND_HEADER_LEN)
    }
}

/// A zero-copy view of a send command in an entry's payload.
///
/// ```text
/// 0        1        2           4          8                24         32         40
/// +--------+--------+-----------+----------+----------------+----------+----------+-----
/// | kind 1 | record | reserved  | 64 + body| conversation   | sender   | origin   | ...
/// |        | kind   | 0         | length   | u128           |          |          |
/// +--------+--------+-----------+----------+----------------+----------+----------+-----
///      40                56           64              72
///      +-----------------+------------+---------------+--------
///  ... | client_msg_id   | body hash  | checked_upto  | body
///      | u128            |            |               |
///      +-----------------+------------+---------------+--------
/// ```
#[doc(hidden)]
pub struct SendView<'a> {
    fields: &'a [u8; 64],
    kind: u8,
    body_offset: usize,
    body: &'a [u8],
}

impl<'a> SendView<'a> {
    fn read(payload: &'a [u8], head: &CommandHeader) -> Result<SendView<'a>, Malformed> {
        let begin = head.offset + COMMAND_HEADER_LEN;
        let fields = payload.get(begin..begin + head.len).and_then(|fields| fields.split_first_chunk());
        let Some((fields, body)) = fields else {
            return Err(Malformed { offset: begin, what: "a send header of 64 bytes" });
        };
        Ok(SendView { fields, kind: head.sub, body_offset: begin + fields.len(), body })
    }

    fn u64<const AT: usize>(&self) -> u64 {
        u64::from_le_bytes(self.fields[AT..AT + 8].try_into().expect("the slice is 8 bytes long"))
    }
    fn u128<const AT: usize>(&self) -> u128 {
        u128::from_le_bytes(self.fields[AT..AT + 16].try_into().expect("the slice is 16 bytes long"))
    }

    pub fn kind(&self) -> RecordKind {
        RecordKind(self.kind)
    }
    pub fn conversation(&self) -> ConversationId {
        ConversationId(self.u128::<0>())
    }
    pub fn sender(&self) -> UserId {
        UserId(self.u64::<16>())
    }
    pub fn origin(&self) -> ConnectionId {
        ConnectionId(self.u64::<24>())
    }
    pub fn client_msg_id(&self) -> ClientMsgId {
        ClientMsgId(self.u128::<32>())
    }
    pub fn body_hash(&self) -> BodyHash {
        BodyHash(self.u64::<48>())
    }
    pub fn checked_upto(&self) -> u64 {
        self.u64::<56>()
    }
    pub fn body_len(&self) -> usize {
        self.body.len()
    }

    /// The message's body.
    pub(crate) fn content(&self) -> &'a [u8] {
        self.body
    }

    /// The root of the thread in which the message is a reply.
    pub(crate) fn thread(&self) -> Option<SeqId> {
        ThreadedExtras::root_of(self.kind(), self.body)
    }

    /// The location of the message body in the payload. The casts are safe because payloads are far below 4 GiB: a
    /// command's length is 32 bits, and entry size is limited.
    pub fn body(&self) -> BodyPlace {
        BodyPlace::InEntry { offset: self.body_offset as u32, len: self.body.len() as u32 }
    }

    fn to_owned(&self, payload: &Bytes) -> Send {
        Send {
            conversation: self.conversation(),
            sender: self.sender(),
            origin: self.origin(),
            client_msg_id: self.client_msg_id(),
            kind: self.kind(),
            body_hash: self.body_hash(),
            checked_upto: self.checked_upto(),
            body: payload.slice(self.body_offset..self.body_offset + self.body.len()),
        }
    }
}

fn put_command(bytes: &mut BytesMut, command: &Command) {
    if let Command::Send(send) = command {
        return put_send(bytes, send);
    }
    let start = bytes.len();
    bytes.extend_from_slice(&[command.tag(), 0, 0, 0, 0, 0, 0, 0]);
    command.write_layout(bytes);
    let len =
        u32::try_from(bytes.len() - start - COMMAND_HEADER_LEN).expect("an encoded command is far smaller than 4 GiB");
    bytes[start + 4..start + COMMAND_HEADER_LEN].copy_from_slice(&len.to_le_bytes());
}

fn put_send(bytes: &mut BytesMut, send: &Send) {
    let len = u32::try_from(SEND_HEADER_LEN - COMMAND_HEADER_LEN + send.body.len())
        .expect("a message body is far smaller than 4 GiB");
    let mut head = [0; SEND_HEADER_LEN];
    head[0] = SEND_COMMAND_KIND;
    head[1] = send.kind.0;
    head[4..8].copy_from_slice(&len.to_le_bytes());
    head[8..24].copy_from_slice(&send.conversation.0.to_le_bytes());
    head[24..32].copy_from_slice(&send.sender.0.to_le_bytes());
    head[32..40].copy_from_slice(&send.origin.0.to_le_bytes());
    head[40..56].copy_from_slice(&send.client_msg_id.0.to_le_bytes());
    head[56..64].copy_from_slice(&send.body_hash.0.to_le_bytes());
    head[64..72].copy_from_slice(&send.checked_upto.to_le_bytes());
    bytes.reserve(SEND_HEADER_LEN + send.body.len());
    bytes.put(&head);
    bytes.put(&send.body);
}

/// A placeholder for the format of `Send` commands in the declaration of the [`Command`] encoding. It is never invoked,
/// because this module has its own code to encode and decode `Send` commands.
pub(super) struct SendFormatPlaceholder;

impl Format<Send> for SendFormatPlaceholder {
    fn write(self, _send: &Send, _out: &mut impl Sink) {
        unreachable!("a Send command is encoded by put_send, never through its layout")
    }

    fn read(self, _f: &mut Fields<'_>) -> Result<Send, Malformed> {
        unreachable!("a Send command is read through SendView, never through its layout")
    }
}
