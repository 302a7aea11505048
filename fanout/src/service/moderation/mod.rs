//! Reports and moderation.
//!
//! ```text
//!   a user reports ──▶ `file`: a copy of the `content` joins the queue ──▶ webhook
//!                                                  │
//!   a moderator ──▶ `queue`: list, get, resolve ◀──┘      `removal`: takes content away from other users
//! ```
//!
//! `signals` removes the copies of a greeting or a group's name from users' system logs, and `copies` those in rows.
//! `banned` removes a banned user's recent activity, and `hold` keeps a report's copy when its author deletes their account.
//!
//! Invariants: everything here needs format level 8. A report's text and a moderator's note are shown only to
//! moderators, so the pre-send hook does not see them: it would refuse a report that quotes the abuse.

mod banned;
mod content;
mod context;
mod copies;
mod disclosure;
mod file;
mod hold;
mod queue;
mod removal;
mod signals;

use std::ops::ControlFlow;

use logstore::id::{ConversationId, SeqId};
use sequencer::state::ReportLog;
use sequencer::{BucketOwner, Command, Level, ModerationStep, Outcome, Record, Refusal};

use super::{ServiceContext, Services};
use crate::{Code, RequestError};

pub use banned::RemovedMessages;
pub use disclosure::DisclosedCopy;
pub(in crate::service) use hold::{drop_expired_copies, erase_held_copies};
pub use queue::{ReportDetails, ReportPage, ReportQuery};
pub use removal::ContentPlace;

/// How many of a conversation's newest records are searched for a report, and how many for a removal.
const SEARCH_RECORDS_MAX: u64 = 2048;
const REMOVAL_SEARCH_RECORDS_MAX: u64 = 65_536;
/// How many records a search reads at a time.
const SEARCH_RECORDS_PER_READ: u64 = 128;

/// The service for reports and moderators' removals. It works through the other services.
#[derive(Clone, Copy)]
pub struct Moderation<'a> {
    services: &'a Services,
    core: &'a ServiceContext,
}

impl Services {
    /// Returns the service for reports and moderators' removals. Fails below format level 8.
    #[doc(hidden)]
    pub async fn moderation(&self) -> Result<Moderation<'_>, RequestError> {
        let moderation = Moderation { services: self, core: self.removals.core() };
        let shard = moderation.queue_shard();
        let needs_upgrade = || RequestError::from(Refusal::NeedsUpgrade);
        let check = || async { (shard.level() >= Level::EIGHTH).then_some(()).ok_or_else(needs_upgrade) };
        moderation.core.check_locally_then_linearizably(shard, check).await?;
        Ok(moderation)
    }
}

impl<'a> Moderation<'a> {
    fn queue_shard(self) -> BucketOwner<'a> {
        self.core.shard_of(ReportLog::conversation())
    }

    async fn execute(self, step: ModerationStep) -> Result<Outcome, RequestError> {
        execute(self.core, step).await
    }

    /// Passes a conversation's newest `records_max` records to `visit`, newest first, until it breaks.
    async fn search_newest_records(
        self,
        conversation: ConversationId,
        records_max: u64,
        mut visit: impl FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), RequestError> {
        let shard = self.core.shard_of(conversation);
        let kept = shard
            .read_linearizable(|state| state.conversation(conversation).map(|row| (row.floor().before, row.last_seq)));
        let Some((SeqId(floor), SeqId(mut last))) = kept.await? else { return Ok(()) };
        let oldest = floor.max(last.saturating_sub(records_max) + 1);
        while last >= oldest {
            let first = oldest.max(last.saturating_sub(SEARCH_RECORDS_PER_READ) + 1);
            let count = SEARCH_RECORDS_PER_READ as usize;
            let records = shard.history(conversation, SeqId(first), SeqId(last), count, usize::MAX).await?;
            if records.iter().rev().try_for_each(&mut visit).is_break() {
                break;
            }
            last = first - 1;
        }
        Ok(())
    }
}

fn check_length(field: &str, text: &str, bytes_max: usize) -> Result<(), RequestError> {
    let too_long = || RequestError::new(Code::TooLong, format!("{field} is too long: at most {bytes_max} bytes"));
    (text.len() <= bytes_max).then_some(()).ok_or_else(too_long)
}

async fn execute(core: &ServiceContext, step: ModerationStep) -> Result<Outcome, RequestError> {
    core.execute(core.shard_of(step.place()), Command::Moderation(Box::new(step))).await
}
