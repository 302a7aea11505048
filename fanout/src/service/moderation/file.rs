//! Files a user's report.
//!
//! Invariants:
//!
//! - A user can report only what they can see. Anything else gets the error for something that does not exist.
//! - A user's reports of one thing count once while the first is open. After it is resolved, a user or a group can be
//!   reported again, and a message only if it has been edited since.
//! - A report that is a repeat or over the rate limit writes nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use logstore::id::{ConversationId, MediaId, SeqId, TimeMs, UserId};
use sequencer::state::{Report, ReportKey, ReportLog, ReportRow, ReportSubject, SYSTEM_USER, StateView};
use sequencer::{MessageName, ModerationStep, Outcome};
use skein_key_formats::SignedMessage;
use skein_model::{ReportKind, ReportReason, ReportStatus};

use super::{Moderation, check_length};
use crate::service::message::changes::no_such_message;
use crate::service::{group, is_user_id, no_such_conversation, no_such_user, parse_conversation_id};
use crate::{Code, RequestError};

/// A reporter's latest report of the same thing.
#[derive(Clone, Copy)]
struct Earlier {
    number: u64,
    filed: TimeMs,
    is_open: bool,
}

impl Moderation<'_> {
    /// Files a report. Returns `false` if the reporter had already reported the same thing. `subject.user` is needed
    /// only for a report of a user, and `signed` only for one of an encrypted message.
    pub async fn report(
        self,
        reporter: UserId,
        subject: ReportSubject,
        reason: ReportReason,
        text: String,
        signed: Option<SignedMessage>,
    ) -> Result<bool, RequestError> {
        check_length("text", &text, Report::TEXT_BYTES_MAX)?;
        if !is_user_id(reporter) {
            return Err(RequestError::new(Code::NotAllowed, "only a user can file a report"));
        }
        if subject.kind == ReportKind::User && !is_user_id(subject.user) {
            return Err(no_such_user());
        }
        let earlier = self.check_queue(reporter, subject).await?;
        if earlier.is_some_and(|earlier| earlier.is_open) {
            return Ok(false);
        }
        let subject = ReportSubject { user: self.check_visible(reporter, subject).await?, ..subject };
        let mut content = self.copy_content(reporter, subject).await?;
        if subject.kind == ReportKind::Message {
            let newest = content.last().ok_or_else(|| no_such_message(subject.seq))?;
            if earlier.is_some_and(|earlier| newest.written <= earlier.filed) {
                return Ok(false);
            }
            if let Some(signed) = signed {
                let message = self.services.messages.read_visible_message(reporter, subject.conversation, subject.seq);
                content = vec![self.disclose(&message.await?, newest.clone(), signed).await?];
            }
        }
        let (status, filed, resolved, note) = (ReportStatus::Open, TimeMs(0), TimeMs(0), String::new());
        let report = Report { reporter, subject, reason, text, filed, status, resolved, note, content };
        self.store(report, earlier.map_or(0, |earlier| earlier.number)).await
    }

    /// Returns the reporter's latest report of the subject. Unless that is still open, checks the rate limit, so that a
    /// user who is over it causes no further reads.
    async fn check_queue(self, reporter: UserId, subject: ReportSubject) -> Result<Option<Earlier>, RequestError> {
        let read = |state: &StateView<'_>| {
            let rate = state.report_row(ReportKey::Reporter(reporter)).and_then(ReportRow::as_rate);
            (earlier_report(state, subject.latest_key(reporter)), rate.unwrap_or_default())
        };
        let (earlier, rate) = self.queue_shard().read_linearizable(read).await?;
        if !earlier.is_some_and(|earlier| earlier.is_open) {
            let counted = rate.with_one_more(self.hourly_max(), self.queue_shard().now());
            counted.map_err(|wait_ms| self.too_many(Duration::from_millis(wait_ms.into())))?;
        }
        Ok(earlier)
    }

    /// Checks that the reporter can see the subject, and returns the user who is responsible for it.
    async fn check_visible(self, reporter: UserId, subject: ReportSubject) -> Result<UserId, RequestError> {
        let ReportSubject { kind, conversation, seq, .. } = subject;
        let user = match kind {
            ReportKind::Message => {
                self.services.messages.read_visible_message(reporter, conversation, seq).await?.head.sender
            }
            ReportKind::User => self.check_user_visible(reporter, subject).await.map(|()| subject.user)?,
            _ => return self.owner_of_visible_group(reporter, conversation).await,
        };
        let own = || RequestError::new(Code::NotAllowed, "you cannot report yourself or your own message");
        Some(user).filter(|user| *user != reporter).ok_or_else(own)
    }

    async fn check_user_visible(self, reporter: UserId, subject: ReportSubject) -> Result<(), RequestError> {
        let ReportSubject { user, conversation, seq, .. } = subject;
        if !self.core.account_exists(user).await? {
            return Err(no_such_user());
        }
        if seq != SeqId(0) {
            return self.services.messages.read_visible_message(reporter, conversation, seq).await.map(drop);
        }
        if conversation == ConversationId::default() {
            return Ok(());
        }
        parse_conversation_id(conversation)?;
        let shard = self.core.shard_of(conversation);
        let is_known = shard.read_linearizable(|state| is_or_was_member(state, conversation, reporter)).await?;
        is_known.then_some(()).ok_or_else(no_such_conversation)
    }

    /// A former member may report a group too, since its admins can remove whoever objects.
    async fn owner_of_visible_group(self, reporter: UserId, id: ConversationId) -> Result<UserId, RequestError> {
        let owner = |state: &StateView<'_>| {
            let reader = if is_or_was_member(state, id, reporter) { SYSTEM_USER } else { reporter };
            group::info(state, reader, id, state.time()).map(|info| info.owner)
        };
        self.core.shard_of(id).read_linearizable(owner).await?.ok_or_else(no_such_conversation)
    }

    /// Proposes the report. Its files are referred to first, so that a recall cannot delete them in between.
    async fn store(self, report: Report, follows: u64) -> Result<bool, RequestError> {
        let (request, media) = (self.core.new_request_id(), &self.services.media);
        let note = MessageName { conversation: ReportLog::conversation(), sender: SYSTEM_USER, id: request };
        let files: BTreeSet<MediaId> = report.content.iter().flat_map(|copy| &copy.media).copied().collect();
        let kept = media.begin_keeping_for_report(note, files).await?;
        let (kind, reason) = (report.subject.kind.name(), report.reason.name());
        let filed =
            self.execute(ModerationStep::File { request, follows, hourly_max: self.hourly_max(), report }).await;
        match filed {
            Ok(Outcome::Sent(stored)) => {
                metrics::counter!("skein_reports_total", "kind" => kind, "reason" => reason).increment(1);
                media.finish_keeping_for_report(note, stored.seq, kept).await;
                Ok(true)
            }
            // The media sweep settles the references of a report that was not stored, or whose outcome is unknown.
            Ok(_) => Ok(false),
            Err(fault) if fault.code == Code::SlowMode => Err(self.too_many(fault.retry_after)),
            Err(fault) => Err(fault),
        }
    }

    fn hourly_max(self) -> u32 {
        u32::try_from(self.core.limits.user_reports).unwrap_or(u32::MAX)
    }

    fn too_many(self, wait: Duration) -> RequestError {
        let message = format!("too many reports: a user can file at most {} an hour", self.hourly_max());
        RequestError::later(Code::RateLimited, message, wait)
    }
}

fn earlier_report(state: &StateView<'_>, key: ReportKey) -> Option<Earlier> {
    let latest = state.report_row(key)?.as_latest()?;
    let report = state.report_row(ReportKey::Report(latest.number))?.as_report()?;
    Some(Earlier { number: latest.number, filed: latest.filed, is_open: report.status == ReportStatus::Open })
}

/// A watcher counts as a member.
pub(super) fn is_or_was_member(state: &StateView<'_>, conversation: ConversationId, user: UserId) -> bool {
    user != SYSTEM_USER && state.viewer(conversation, user, state.time()).is_some()
}
