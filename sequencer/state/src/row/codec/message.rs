//! Encoding of the rows that hold edits, reactions and requests without a record, and of the bodies of edit, reaction,
//! recall and system notification (signal) records.

use bytes::{Bytes, BytesMut};
use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, Ordinal, SeqId, UserId};

use super::StateRow;
use crate::codec::{Field, Fields, Format, ListItem, Malformed, Sink, layout};
use crate::row::{
    Changed, ChangesRow, EditBody, News, Reacted, ReactedBody, Reaction, Reactor, ReactorsRow, RecallBody, RequestsRow,
    SignalBody,
};

impl StateRow for ChangesRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(&self.messages);
    }

    fn read(f: &mut Fields<'_>) -> Result<ChangesRow, Malformed> {
        let row = ChangesRow { messages: f.field()? };
        if row.is_sound() {
            Ok(row)
        } else {
            f.expected("edited or reacted-to messages that belong to one page of seq_ids, in ascending order")
        }
    }
}

impl StateRow for ReactorsRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(&self.reactors);
    }

    fn read(f: &mut Fields<'_>) -> Result<ReactorsRow, Malformed> {
        let reactors: Vec<Reactor> = f.field()?;
        let ascends = reactors.windows(2).all(|pair| pair[0].user < pair[1].user);
        if ascends { Ok(ReactorsRow { reactors }) } else { f.expected("users in ascending order") }
    }
}

layout!(Changed { seq, edits, reactions, is_untold, recalled_at });

impl ListItem for Changed {
    const LEN_MIN: usize = 25;
}

layout!(Reaction { text, count });

impl ListItem for Reaction {
    const LEN_MIN: usize = 8;
}

impl Field for Reactor {
    fn write_to(&self, out: &mut impl Sink) {
        out.u64(self.user.0);
        out.u32(self.reactions);
        let recent = self.recent.iter().take_while(|id| **id != 0).count();
        out.u8(recent as u8);
        self.recent[..recent].iter().for_each(|id| out.u64(*id));
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Reactor, Malformed> {
        let mut reactor = Reactor { user: UserId(f.u64()?), reactions: f.u32()?, ..Reactor::default() };
        let recent = usize::from(f.u8()?);
        if recent > reactor.recent.len() {
            return f.expected("at most three recent request ids");
        }
        for id in &mut reactor.recent[..recent] {
            *id = f.u64()?;
            if *id == 0 {
                return f.expected("a nonzero request id");
            }
        }
        Ok(reactor)
    }
}

impl ListItem for Reactor {
    const LEN_MIN: usize = 13;
}

impl StateRow for RequestsRow {
    fn put(&self, out: &mut BytesMut) {
        out.list(&self.requests, |out, (id, asked)| {
            out.u64(*id);
            out.u64(asked.0);
        });
    }

    fn read(f: &mut Fields<'_>) -> Result<RequestsRow, Malformed> {
        let requests = f.list(16, |f| Ok((f.u64()?, BodyHash(f.u64()?))))?;
        if requests.len() > RequestsRow::REQUESTS_MAX {
            return f.expected("a bounded list of requests");
        }
        Ok(RequestsRow { requests })
    }
}

/// Encodes the body of an edit record.
///
/// ```text
/// 0        1        2              4                12
/// +--------+--------+--------------+----------------+-----------------------------
/// | version| kind   | reserved 0   | seq            | body, as a message of this kind has it
/// +--------+--------+--------------+----------------+-----------------------------
/// ```
pub(crate) fn put_edit_body(body: &EditBody<'_>) -> Bytes {
    let mut out = BytesMut::with_capacity(EditBody::HEAD_LEN + body.content.len());
    EditBodyPrefix.write(&body.kind, &mut out);
    out.u64(body.seq.0);
    out.put(body.content);
    out.freeze()
}

/// Decodes the body of an edit record, as encoded by [`put_edit_body`].
pub(crate) fn read_edit_body(bytes: &[u8]) -> Result<EditBody<'_>, Malformed> {
    let mut f = Fields::new(bytes, 0);
    Ok(EditBody { kind: EditBodyPrefix.read(&mut f)?, seq: SeqId(f.u64()?), content: f.rest() })
}

/// Encodes the body of a reaction record.
///
/// ```text
/// 0        1        2              4                12
/// +--------+--------+--------------+----------------+-------------------------------+------------------------------
/// | version| flags  | reserved 0   | seq            | with flag 1: text             | list of: text, count u32
/// +--------+--------+--------------+----------------+-------------------------------+------------------------------
///   flags: 1 the record includes its sender's reaction, 2 that reaction was removed
/// ```
pub(crate) fn put_reaction_record_body(body: &ReactedBody) -> Bytes {
    let mut out = BytesMut::new();
    let flags = body.change.as_ref().map_or(0, |change| if change.is_added { 1 } else { 3 });
    out.put(&[1, flags, 0, 0]);
    out.u64(body.seq.0);
    if let Some(change) = &body.change {
        out.text(&change.text);
    }
    out.field(&body.counts);
    out.freeze()
}

/// The inverse of [`put_reaction_record_body`].
pub(crate) fn read_reaction_record_body(bytes: &[u8]) -> Result<ReactedBody, Malformed> {
    let mut f = Fields::new(bytes, 0);
    let [1, flags @ (0 | 1 | 3), 0, 0] = f.array("the body of a reaction record")? else {
        return f.expected("version 1");
    };
    let seq = SeqId(f.u64()?);
    let change = if flags == 0 { None } else { Some(Reacted { text: f.text()?, is_added: flags == 1 }) };
    let counts = f.field()?;
    f.finish()?;
    Ok(ReactedBody { seq, change, counts })
}

/// Encodes the body of a recall record.
///
/// ```text
/// 0        1        2              4                12               20               28
/// +--------+--------+--------------+----------------+----------------+----------------+
/// | version| flags  | reserved 0   | seq            | ordinal        | sender         |      flags: 1 by an operator
/// +--------+--------+--------------+----------------+----------------+----------------+
/// ```
pub(crate) fn put_recall_body(body: &RecallBody) -> Bytes {
    let mut out = BytesMut::with_capacity(28);
    out.put(&[1, u8::from(body.by_operator), 0, 0]);
    out.u64(body.seq.0);
    out.u64(body.ordinal.0);
    out.u64(body.sender.0);
    out.freeze()
}

/// Decodes the body of a recall record, as encoded by [`put_recall_body`].
pub(crate) fn read_recall_body(bytes: &[u8]) -> Result<RecallBody, Malformed> {
    let mut f = Fields::new(bytes, 0);
    let [version, flags, r0, r1] = f.array("the body of a recall record")?;
    if version != 1 || flags > 1 || (r0, r1) != (0, 0) {
        return Err(Malformed { offset: 0, what: "a recall record body of version 1 with only known flags" });
    }
    let (seq, ordinal, sender) = (SeqId(f.u64()?), Ordinal(f.u64()?), UserId(f.u64()?));
    f.finish()?;
    Ok(RecallBody { seq, ordinal, sender, by_operator: flags == 1 })
}

/// Encodes the body of a notification record in a user's system log.
///
/// ```text
/// 0        1        2              4                12                28               36
/// +--------+--------+--------------+----------------+-----------------+----------------+-------------+-----------
/// | version| news   | reserved 0   | from           | id u128         | about          | text        | content
/// +--------+--------+--------------+----------------+-----------------+----------------+-------------+-----------
/// ```
pub(crate) fn encode_signal_body(body: &SignalBody) -> Bytes {
    let mut out = BytesMut::with_capacity(40 + body.text.len() + body.content.len());
    out.put(&[1, body.news.number(), 0, 0]);
    out.u64(body.from.0);
    out.u128(body.id.0);
    out.u64(body.about.0);
    out.text(&body.text);
    out.put(&body.content);
    out.freeze()
}

/// Decodes the body of a notification record, as encoded by [`encode_signal_body`].
pub(crate) fn read_signal(bytes: &[u8]) -> Result<SignalBody, Malformed> {
    let mut f = Fields::new(bytes, 0);
    let version = f.u8()?;
    let news: News = f.field()?;
    if version != 1 || f.u16()? != 0 {
        return Err(Malformed { offset: 0, what: "a system notification body of version 1 with no flags set" });
    }
    Ok(SignalBody {
        news,
        from: UserId(f.u64()?),
        id: ClientMsgId(f.u128()?),
        about: UserId(f.u64()?),
        text: f.text()?,
        content: Bytes::copy_from_slice(f.rest()),
    })
}

impl Field for News {
    fn write_to(&self, out: &mut impl Sink) {
        out.u8(self.number());
    }

    fn read_from(f: &mut Fields<'_>) -> Result<News, Malformed> {
        News::from_number(f.u8()?).map_or_else(|| f.expected("a known kind of system notification"), Ok)
    }
}

/// The first four bytes of an edit record's body: version 1, the message's kind, and two reserved bytes.
pub(crate) struct EditBodyPrefix;

impl Format<RecordKind> for EditBodyPrefix {
    fn write(self, kind: &RecordKind, out: &mut impl Sink) {
        out.put(&[1, kind.0, 0, 0]);
    }

    fn read(self, f: &mut Fields<'_>) -> Result<RecordKind, Malformed> {
        let [1, kind, 0, 0] = f.array("the body of an edit record")? else { return f.expected("version 1") };
        Ok(RecordKind(kind))
    }
}
