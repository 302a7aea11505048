//! Encoding of the commands that remove messages, and of the body of a recall record. See `docs/format.md` for the
//! layouts.

use bytes::{Bytes, BytesMut};
use logstore::id::{ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, TimeMs, UserId};

use super::Malformed;
use super::field::{Fields, Sink};
use crate::state::RecallBody;
use crate::{Command, Recall, Retention};

pub(super) fn put_trim(
    out: &mut impl Sink,
    conversation: ConversationId,
    before: SeqId,
    ordinal: Ordinal,
    time: TimeMs,
) {
    out.u128(conversation.0);
    out.u64(before.0);
    out.u64(ordinal.0);
    out.u64(time.0);
}

pub(super) fn read_trim(f: &mut Fields<'_>) -> Result<Command, Malformed> {
    Ok(Command::Trim {
        conversation: ConversationId(f.u128()?),
        before: SeqId(f.u64()?),
        ordinal: Ordinal(f.u64()?),
        time: TimeMs(f.u64()?),
    })
}

pub(super) fn put_recall(out: &mut impl Sink, recall: &Recall) {
    out.u128(recall.conversation.0);
    out.u64(recall.actor.0);
    out.u128(recall.request.0);
    out.u64(recall.checked_upto);
    out.u64(recall.seq.0);
    out.u64(recall.ordinal.0);
    out.u64(recall.sender.0);
    out.bool(recall.by_operator);
}

pub(super) fn read_recall(f: &mut Fields<'_>) -> Result<Recall, Malformed> {
    Ok(Recall {
        conversation: ConversationId(f.u128()?),
        actor: UserId(f.u64()?),
        request: ClientMsgId(f.u128()?),
        checked_upto: f.u64()?,
        seq: SeqId(f.u64()?),
        ordinal: Ordinal(f.u64()?),
        sender: UserId(f.u64()?),
        by_operator: f.bool()?,
    })
}

pub(super) fn put_erased(out: &mut impl Sink, user: UserId, upto: LogIndex) {
    out.u64(user.0);
    out.u64(upto.0);
}

pub(super) fn read_erased(f: &mut Fields<'_>) -> Result<Command, Malformed> {
    Ok(Command::Erased { user: UserId(f.u64()?), upto: LogIndex(f.u64()?) })
}

pub(super) fn put_retain(out: &mut impl Sink, conversation: ConversationId, retention: Option<&Retention>) {
    out.u128(conversation.0);
    out.option(retention, put_retention);
}

pub(super) fn read_retain(f: &mut Fields<'_>) -> Result<Command, Malformed> {
    Ok(Command::Retain { conversation: ConversationId(f.u128()?), retention: f.option(read_retention)? })
}

pub(super) fn put_retention<S: Sink>(out: &mut S, retention: &Retention) {
    out.u64(retention.age_ms);
    out.u64(retention.records);
}

pub(super) fn read_retention(f: &mut Fields<'_>) -> Result<Retention, Malformed> {
    Ok(Retention { age_ms: f.u64()?, records: f.u64()? })
}

/// The body of a recall record.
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

/// The inverse of [`put_recall_body`].
pub(crate) fn read_recall_body(bytes: &[u8]) -> Result<RecallBody, Malformed> {
    let mut f = Fields::new(bytes, 0);
    let [version, flags, r0, r1] = f.array("the body of a recall")?;
    if version != 1 || flags > 1 || (r0, r1) != (0, 0) {
        return Err(Malformed { offset: 0, what: "version 1, known flags" });
    }
    let (seq, ordinal, sender) = (SeqId(f.u64()?), Ordinal(f.u64()?), UserId(f.u64()?));
    f.finish()?;
    Ok(RecallBody { seq, ordinal, sender, by_operator: flags == 1 })
}
