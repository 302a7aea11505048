//! Keeps the files of open reports, so that a moderator can see them after a recall or a change of avatar.
//!
//! Invariants:
//!
//! - A report refers to a file as a message does, through its note in the [`ReportLog`]. The sweep drops the reference
//!   once the report is resolved or has lost its copy.
//! - A file that only reports keep is gone for every user. Its uploader could otherwise tell that it was reported.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join_all;
use logstore::id::{MediaId, SeqId};
use sequencer::state::{ReportKey, ReportLog, ReportRow, StateView};
use sequencer::{MediaStep, MessageName, Record};
use skein_model::Download;

use super::{Media, stored_media_row};
use crate::{Code, RequestError};

/// The number of reports that keep one file. Further reports of it rely on these, so that a flood of reports neither
/// grows the file's row nor uses up the messages that may refer to it.
const REPORTS_PER_FILE_MAX: usize = 16;

impl Media {
    /// Adds references to the files of a report that is about to be proposed. Returns those that it will keep.
    pub(in crate::service) async fn begin_keeping_for_report(
        &self,
        note: MessageName,
        files: BTreeSet<MediaId>,
    ) -> Result<Vec<MediaId>, RequestError> {
        let kept = try_join_all(files.into_iter().map(|media| self.refer_report(note, media))).await?;
        Ok(kept.into_iter().flatten().collect())
    }

    /// Records that the report's note was stored at `seq`.
    pub(in crate::service) async fn finish_keeping_for_report(
        self: &Arc<Self>,
        note: MessageName,
        seq: SeqId,
        kept: Vec<MediaId>,
    ) {
        Arc::clone(self).record_send_outcomes(vec![(note, seq, kept)]).await;
    }

    /// Allows a moderator to download a file of a report. Returns `None` if the file is gone.
    pub(in crate::service) async fn get_reported(&self, media: MediaId) -> Result<Option<Download>, RequestError> {
        let (Some(policy), Some(row)) = (self.policy.get(), stored_media_row(&self.core, media).await?) else {
            return Ok(None);
        };
        let place = match self.locate(media, &row).await {
            Err(fault) if matches!(fault.code, Code::NotUploaded | Code::NoSuchMedia) => return Ok(None),
            place => place?,
        };
        let request = policy.store.download(place, media, &row.about, self.signed_url_expiry(policy))?;
        Ok(Some(Download { about: row.about, request }))
    }

    /// Whether the report of this note still keeps the file.
    pub(super) async fn is_kept_by_report(&self, note: &Record, media: MediaId) -> Result<bool, RequestError> {
        let Some((number, _)) = ReportLog::decode_note(&note.body) else { return Ok(false) };
        let keeps = |state: &StateView<'_>| {
            let report = state.report_row(ReportKey::Report(number)).and_then(ReportRow::as_report);
            report.is_some_and(|report| report.keeps(media))
        };
        Ok(self.core.shard_of(ReportLog::conversation()).read_linearizable(keeps).await?)
    }

    async fn refer_report(&self, message: MessageName, media: MediaId) -> Result<Option<MediaId>, RequestError> {
        let row = stored_media_row(&self.core, media).await?.filter(|row| row.report_count() < REPORTS_PER_FILE_MAX);
        let Some(row) = row else { return Ok(None) };
        let refer = async {
            // An avatar that went straight to S3 is not recorded as uploaded until somebody looks for it.
            if !row.is_uploaded && self.policy.get().is_some() {
                self.locate(media, &row).await?;
            }
            let owner = row.owner;
            self.execute_media_command(MediaStep::Refer { media, owner, message, messages_max: u32::MAX }).await
        };
        match refer.await {
            Err(fault) if matches!(fault.code, Code::NotUploaded | Code::NoSuchMedia) => Ok(None),
            referred => referred.map(|()| Some(media)),
        }
    }
}
