//! Users' reports, and what moderators do about them.

use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::{ContentField, ReportReason, ReportStatus};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
pub use skein_protocol::proto::{Report, ReportDetails, ReportList, ReportedItem};

use crate::convert::conversation_id_to_wire;
use crate::{Connection, Error};

/// Selects a page of reports. The default is the first page of all reports, oldest first.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReportQuery {
    /// Only reports with this status.
    pub status: Option<ReportStatus>,
    /// `next_after` of the previous page.
    pub after: u64,
    /// The page size, or 0 for the server's default.
    pub limit: u32,
    /// Whether to start with the newest report.
    pub newest_first: bool,
}

/// Says where the content is that a moderator removes. Set the fields that its [`ContentField`] needs.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ContentPlace {
    /// The conversation of a message or reaction, or the group.
    pub conversation: Option<ConversationId>,
    /// The message.
    pub seq: SeqId,
    /// The user whose profile, nickname, greeting or reaction it is. For a reaction, 0 means everyone.
    pub user: UserId,
    /// The user to whom a greeting was sent.
    pub recipient: UserId,
    /// The reaction.
    pub reaction: String,
}

impl Connection {
    /// Reports a message to the moderators. Returns `false` if this user had already reported it.
    pub async fn report_message(
        &self,
        conversation: ConversationId,
        seq: SeqId,
        reason: ReportReason,
        text: &str,
    ) -> Result<bool, Error> {
        self.report_signed_message((conversation, seq), reason, text, Vec::new()).await
    }

    pub(crate) async fn report_signed_message(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        reason: ReportReason,
        text: &str,
        signed: Vec<u8>,
    ) -> Result<bool, Error> {
        let (conversation, reason, text) = (conversation_id_to_wire(conversation), reason.name().into(), text.into());
        let body = proto::ReportMessage { conversation, seq_id: seq.0, reason, text, signed_message: signed.into() };
        Ok(!self.call::<proto::ReportReply>(Operation::ReportMessage, &body).await?.duplicate)
    }

    /// Reports a user to the moderators. Returns `false` if this user had already reported them.
    ///
    /// `seen_at` adds the user's nickname in that conversation to the report and, unless its seq_id is 0, their
    /// reactions to that message.
    pub async fn report_user(
        &self,
        user: UserId,
        seen_at: Option<(ConversationId, SeqId)>,
        reason: ReportReason,
        text: &str,
    ) -> Result<bool, Error> {
        let (conversation, seq_id) = seen_at.map(|(id, seq)| (conversation_id_to_wire(id), seq.0)).unwrap_or_default();
        let body =
            proto::ReportUser { user: user.0, reason: reason.name().into(), text: text.into(), conversation, seq_id };
        Ok(!self.call::<proto::ReportReply>(Operation::ReportUser, &body).await?.duplicate)
    }

    /// Reports a group to the moderators. Returns `false` if this user had already reported it.
    pub async fn report_group(&self, group: ConversationId, reason: ReportReason, text: &str) -> Result<bool, Error> {
        let (conversation, reason, text) = (conversation_id_to_wire(group), reason.name().into(), text.into());
        let body = proto::ReportGroup { conversation, reason, text };
        Ok(!self.call::<proto::ReportReply>(Operation::ReportGroup, &body).await?.duplicate)
    }

    /// Lists a page of reports, for an administrator.
    pub async fn reports(&self, query: ReportQuery) -> Result<ReportList, Error> {
        let ReportQuery { status, after, limit, newest_first } = query;
        let status = status.map_or("", ReportStatus::name).into();
        self.call(Operation::ListReports, &proto::ListReports { status, after, limit, newest_first }).await
    }

    /// Returns a report, what was reported, and what its subject shows now, for an administrator.
    pub async fn report_details(&self, report: u64) -> Result<ReportDetails, Error> {
        self.call(Operation::GetReport, &proto::GetReport { report }).await
    }

    /// Sets a report's status, and its note unless that is empty. `drop_content` discards its copy of what was reported.
    pub async fn resolve_report(
        &self,
        report: u64,
        status: ReportStatus,
        note: &str,
        drop_content: bool,
    ) -> Result<Report, Error> {
        let body = proto::ResolveReport { report, status: status.name().into(), note: note.into(), drop_content };
        self.call(Operation::ResolveReport, &body).await
    }

    /// Removes something that a user has shown to others, for an administrator.
    pub async fn remove_content(&self, field: ContentField, place: ContentPlace) -> Result<(), Error> {
        self.request_removal(Operation::RemoveContent, field, place).await
    }

    /// Removes a message, a reaction, a nickname or another text of a group, for its owner or an admin.
    pub async fn remove_group_content(&self, field: ContentField, place: ContentPlace) -> Result<(), Error> {
        self.request_removal(Operation::RemoveGroupContent, field, place).await
    }

    async fn request_removal(
        &self,
        operation: Operation,
        field: ContentField,
        place: ContentPlace,
    ) -> Result<(), Error> {
        let body = proto::RemoveContent {
            field: field.name().into(),
            conversation: place.conversation.map(conversation_id_to_wire).unwrap_or_default(),
            seq_id: place.seq.0,
            user: place.user.0,
            recipient: place.recipient.0,
            reaction: place.reaction,
        };
        self.call::<proto::RemovedContent>(operation, &body).await.map(drop)
    }
}
