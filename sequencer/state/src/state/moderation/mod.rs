//! Reports, and moderators' removals.

mod removal;
mod report;

use skein_model::ReportStatus;

use super::ShardState;
use crate::{Applied, ModerationStep, Outcome, Redacted, Refusal};

impl ShardState {
    pub(super) fn apply_moderation_command(
        &mut self,
        step: ModerationStep,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(step.place())?;
        match step {
            ModerationStep::File { request, follows, hourly_max, report } => {
                self.file_report(request, follows, hourly_max, report, out)
            }
            ModerationStep::Resolve { number, status, drops_content, note } => {
                self.resolve_report(number, status, drops_content, note)?;
                if status == ReportStatus::Open { Ok(Outcome::Done) } else { self.drop_held_copies(number, out.index) }
            }
            ModerationStep::HoldCopies { number, user } => self.hold_copies(number, user, None),
            ModerationStep::HoldCopiesOfBot { number, bot, owner } => self.hold_copies(number, bot, Some(owner)),
            ModerationStep::DropHeldCopies { number } => self.drop_held_copies(number, out.index),
            ModerationStep::RemoveReaction { conversation, seq, user, text } => {
                self.remove_reaction(conversation, seq, user, &text)
            }
            ModerationStep::ClearProfile { user, field } => self.clear_profile_field(user, field, out),
            ModerationStep::ClearGreeting { to, from } => self.clear_greeting(to, from, out),
            ModerationStep::HideRecords { conversation, seqs } => self
                .hide_records(conversation, &seqs, out.index)
                .inspect(|_| out.redacted.extend(seqs.iter().map(|seq| Redacted::Record(conversation, *seq)))),
        }
    }
}
