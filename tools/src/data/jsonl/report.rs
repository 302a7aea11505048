//! Converts reports between JSON lines and state rows. The queue's other rows are derived from the reports.

use logstore::id::{ConversationId, MediaId, SeqId, TimeMs, UserId};
use sequencer::state::{Report, ReportSubject, ReportedContent};
use serde::{Deserialize, Serialize};
use skein_model::{ContentField, ReportKind, ReportReason, ReportStatus, RequestError};

use super::value::{Base64, HexId, Number};

/// A report. Its number is its position among the export's reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportLine {
    reporter: Number,
    kind: String,
    user: Number,
    conversation: HexId,
    seq: u64,
    reason: String,
    text: String,
    /// When the report was filed.
    pub filed_ms: u64,
    status: String,
    resolved_ms: u64,
    note: String,
    content: Vec<ContentLine>,
}

/// A copy of something that was reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ContentLine {
    field: String,
    authors: Vec<Number>,
    written_ms: u64,
    media: Vec<Number>,
    body: Base64,
}

impl ReportLine {
    /// Builds the export line of a report.
    pub fn of(report: Report) -> ReportLine {
        let Report { reporter, subject, reason, text, filed, status, resolved, note, content } = report;
        ReportLine {
            reporter: Number(reporter.0),
            kind: subject.kind.name().into(),
            user: Number(subject.user.0),
            conversation: HexId(subject.conversation.0),
            seq: subject.seq.0,
            reason: reason.name().into(),
            text,
            filed_ms: filed.0,
            status: status.name().into(),
            resolved_ms: resolved.0,
            note,
            content: content.into_iter().map(ContentLine::of).collect(),
        }
    }

    /// Converts the line to a report, or says what is wrong with it.
    pub fn report(self) -> Result<Report, String> {
        let ids = [self.reporter, self.user].map(|id| id.0);
        let report = self.parse_names().map_err(|fault| fault.message)?;
        let is_valid = report.is_sound() && ids.iter().all(|id| *id < ConversationId::ID_LIMIT);
        is_valid.then_some(report).ok_or_else(|| "the report is too long, or has an invalid user id".into())
    }

    fn parse_names(self) -> Result<Report, RequestError> {
        let (user, conversation, seq) = (UserId(self.user.0), ConversationId(self.conversation.0), SeqId(self.seq));
        Ok(Report {
            reporter: UserId(self.reporter.0),
            subject: ReportSubject { kind: ReportKind::parse("kind", &self.kind)?, user, conversation, seq },
            reason: ReportReason::parse("reason", &self.reason)?,
            text: self.text,
            filed: TimeMs(self.filed_ms),
            status: ReportStatus::parse("status", &self.status)?,
            resolved: TimeMs(self.resolved_ms),
            note: self.note,
            content: self.content.into_iter().map(ContentLine::content).collect::<Result<_, _>>()?,
        })
    }
}

impl ContentLine {
    fn of(content: ReportedContent) -> ContentLine {
        ContentLine {
            field: content.field.name().into(),
            authors: content.authors.iter().map(|user| Number(user.0)).collect(),
            written_ms: content.written.0,
            media: content.media.iter().map(|media| Number(media.0)).collect(),
            body: Base64(content.body),
        }
    }

    fn content(self) -> Result<ReportedContent, RequestError> {
        Ok(ReportedContent {
            field: ContentField::parse("field", &self.field)?,
            authors: self.authors.iter().map(|user| UserId(user.0)).collect(),
            written: TimeMs(self.written_ms),
            media: self.media.iter().map(|media| MediaId(media.0)).collect(),
            body: self.body.0,
        })
    }
}
