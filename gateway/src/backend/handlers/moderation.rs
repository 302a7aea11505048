//! Handlers for reports and for moderators' removals.

use bytes::{Bytes, BytesMut};
use fanout::Extras;
use fanout::service::DisclosedCopy;
use fanout::service::{ContentField, ContentPlace, ReportDetails, ReportKind, ReportQuery, ReportReason, ReportStatus};
use fanout::{ForwardedMessage, RequestError};
use logstore::id::{ConversationId, SeqId, UserId};
use prost::Message;
use sequencer::state::{ReportSubject, ReportedContent};
use skein_key_formats::SignedMessage;

use super::Answer;
use super::media::{download_to_proto, optional_conversation};
use super::operator::page_limit;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(super) async fn report_message(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ReportMessage { conversation, seq_id, reason, text, signed_message } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    let subject = ReportSubject { kind: ReportKind::Message, user: UserId(0), conversation, seq: SeqId(seq_id) };
    let signed = (!signed_message.is_empty()).then(|| SignedMessage::decode(&signed_message)).transpose();
    file(core, caller, subject, (&reason, text), signed.map_err(super::keys::malformed("signed_message"))?).await
}

pub(super) async fn report_user(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ReportUser { user, reason, text, conversation, seq_id } = parse(body)?;
    let conversation = conversation_or_zero(&conversation)?;
    let subject = ReportSubject { kind: ReportKind::User, user: UserId(user), conversation, seq: SeqId(seq_id) };
    file(core, caller, subject, (&reason, text), None).await
}

pub(super) async fn report_group(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ReportGroup { conversation, reason, text } = parse(body)?;
    let conversation = convert::conversation_id(&conversation)?;
    let subject = ReportSubject { kind: ReportKind::Group, user: UserId(0), conversation, seq: SeqId(0) };
    file(core, caller, subject, (&reason, text), None).await
}

async fn file(
    core: &LocalCore,
    caller: Caller,
    subject: ReportSubject,
    (reason, text): (&str, String),
    signed: Option<SignedMessage>,
) -> Answer {
    let reason = ReportReason::parse("reason", reason)?;
    let is_new = core.services().moderation().await?.report(caller.user, subject, reason, text, signed).await?;
    Ok(encode(&proto::ReportReply { duplicate: !is_new }))
}

pub(super) async fn list(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::ListReports { status, after, limit, newest_first } = parse(body)?;
    let status = (!status.is_empty()).then(|| ReportStatus::parse("status", &status)).transpose()?;
    let query = ReportQuery { status, after, newest_first, limit: page_limit(limit) };
    let page = core.services().moderation().await?.list(query).await?;
    let reports = page.reports.into_iter().map(|(number, report)| convert::report(number, report)).collect();
    Ok(encode(&proto::ReportList { reports, next_after: page.next_after, open: page.open }))
}

pub(super) async fn get(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::GetReport { report: number } = parse(body)?;
    let ReportDetails { report, current, files, conversation_name, context } =
        core.services().moderation().await?.get(number).await?;
    Ok(encode(&proto::ReportDetails {
        reported: report.content.iter().map(item_to_proto).collect(),
        current: current.iter().map(item_to_proto).collect(),
        files: files.into_iter().map(|(media, download)| download_to_proto(media, download)).collect(),
        report: Some(convert::report(number, report)),
        conversation_name,
        context: context
            .into_iter()
            .map(|(seq, copy)| proto::NearbyMessage { seq_id: seq.0, message: Some(copy) })
            .collect(),
    }))
}

pub(super) async fn resolve(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::ResolveReport { report: number, status, note, drop_content } = parse(body)?;
    let status = ReportStatus::parse("status", &status)?;
    let report = core.services().moderation().await?.resolve(number, status, note, drop_content).await?;
    Ok(encode(&convert::report(number, report)))
}

pub(super) async fn remove(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let (field, place) = parse_removal(body)?;
    core.services().moderation().await?.remove(field, place).await?;
    Ok(BytesMut::new())
}

pub(super) async fn remove_as_admin(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    caller.role.check(crate::wire::operation::Operation::Recall)?;
    let (field, place) = parse_removal(body)?;
    core.services().moderation().await?.remove_as_admin(caller.user, field, place).await?;
    Ok(BytesMut::new())
}

fn parse_removal(body: Bytes) -> Result<(ContentField, ContentPlace), RequestError> {
    let proto::RemoveContent { field, conversation, seq_id, user, recipient, reaction } = parse(body)?;
    let (field, conversation) = (ContentField::parse("field", &field)?, conversation_or_zero(&conversation)?);
    let (seq, user, recipient) = (SeqId(seq_id), UserId(user), UserId(recipient));
    Ok((field, ContentPlace { conversation, seq, user, recipient, reaction }))
}

fn conversation_or_zero(bytes: &Bytes) -> Result<ConversationId, RequestError> {
    Ok(optional_conversation(bytes)?.unwrap_or_default())
}

fn item_to_proto(content: &ReportedContent) -> proto::ReportedItem {
    let (text, mut message) = match content.field {
        ContentField::Message => (String::new(), ForwardedMessage::decode(content.body.clone()).ok()),
        _ => (String::from_utf8_lossy(&content.body).into_owned(), None),
    };
    let media = content.media.iter().map(|media| media.0).collect();
    let decrypted = message.as_mut().and_then(|message| unpack_payload(message, &content.body));
    proto::ReportedItem { field: content.field.name().into(), text, message, media, decrypted }
}

/// Replaces a message with its payload, if the reporter has decrypted it. One that cannot be decoded stays as it is.
fn unpack_payload(message: &mut ForwardedMessage, copy: &[u8]) -> Option<proto::Decrypted> {
    let verified = DisclosedCopy::decode(copy).ok()?.is_verified?;
    let Ok(proto::Payload { kind, content, extras, files, .. }) = proto::Payload::decode(message.content.clone())
    else {
        return Some(proto::Decrypted { verified, files: Vec::new() });
    };
    let Extras { preview, extra, .. } = extras.unwrap_or_default();
    (message.kind, message.content, message.preview, message.extra) = (kind, content, preview, extra);
    Some(proto::Decrypted { verified, files })
}
