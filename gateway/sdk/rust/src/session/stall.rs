//! Stall detection: tracks how long the server has accepted no messages, and decides when to report that or give up.
//!
//! Invariants: a stall ends when any message gets a final outcome, whether stored or refused. A refusal caused only by
//! an earlier message's failure never replaces the recorded cause of the stall.

use std::time::Duration;

use skein_model::Code;
use tokio::time::Instant;

use crate::{Refusal, SendOutcome};

/// A stall is reported only after it has lasted this long. Shorter stalls are normal for a busy server.
const STALL_REPORT_DELAY: Duration = Duration::from_secs(1);

/// Tracks whether sends are making progress.
#[derive(Default)]
pub(super) struct StallDetector {
    since: Option<Instant>,
    cause: Option<Refusal>,
    reported: bool,
}

impl StallDetector {
    /// Updates the stall detector with the outcomes of a batch of sent messages. Any outcome other than a temporary
    /// refusal ends the stall.
    pub(super) fn record_outcomes(&mut self, outcomes: &[SendOutcome], now: Instant) {
        let is_temporary = |outcome: &SendOutcome| matches!(outcome, Err(refusal) if refusal.is_of_the_moment());
        match outcomes.iter().all(is_temporary) {
            false => *self = StallDetector::default(),
            true => outcomes.iter().for_each(|outcome| self.record_refusal(outcome.as_ref().err(), now)),
        }
    }

    /// Handles a temporary refusal of a whole batch.
    pub(super) fn record_batch_refusal(&mut self, refusal: &Refusal, now: Instant) {
        self.record_refusal(Some(refusal), now);
    }

    /// Resets the stall detector when the connection closes. A disconnection is not a stall: it is reported and timed
    /// out separately.
    pub(super) fn reset(&mut self) {
        *self = StallDetector::default();
    }

    /// Returns the refusal that is stalling the session, once the stall has lasted long enough to report. Returns it
    /// only once per stall.
    pub(super) fn take_report(&mut self, now: Instant) -> Option<Refusal> {
        if self.reported || !self.has_stalled_for(STALL_REPORT_DELAY, now) {
            return None;
        }
        self.reported = true;
        self.cause.clone()
    }

    /// Returns the reason why the server is accepting no messages, if that stall has lasted for at least `limit`.
    pub(super) fn cause_if_timed_out(&self, limit: Option<Duration>, now: Instant) -> Option<Refusal> {
        self.cause.clone().filter(|_| limit.is_some_and(|limit| self.has_stalled_for(limit, now)))
    }

    fn has_stalled_for(&self, time: Duration, now: Instant) -> bool {
        self.since.is_some_and(|since| now.duration_since(since) >= time)
    }

    fn record_refusal(&mut self, cause: Option<&Refusal>, now: Instant) {
        self.since.get_or_insert(now);
        let is_cause = |refusal: &&Refusal| refusal.code() != Some(Code::PredecessorFailed) || self.cause.is_none();
        if let Some(refusal) = cause.filter(is_cause) {
            self.cause = Some(refusal.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Stored;
    use skein_ids::{SeqId, ServerMsgId, TimeMs};

    fn refused_outcome(code: Code) -> SendOutcome {
        Err(Refusal { number: code.number(), message: "no".into(), retry_after: Duration::from_millis(50) })
    }

    fn stored_outcome() -> SendOutcome {
        Ok(Stored { seq_id: SeqId(1), server_msg_id: ServerMsgId(1), time: TimeMs(1), duplicate: false })
    }

    fn code(refusal: Option<Refusal>) -> Option<Code> {
        refusal.and_then(|refusal| refusal.code())
    }

    #[test]
    fn a_stall_is_reported_once_and_times_out_with_its_original_cause() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let limit = Some(Duration::from_secs(30));
        let mut stall = StallDetector::default();
        stall.record_outcomes(&[refused_outcome(Code::NoSpace), refused_outcome(Code::PredecessorFailed)], at(0));
        assert_eq!((code(stall.take_report(at(0))), code(stall.cause_if_timed_out(limit, at(29)))), (None, None));
        stall.record_outcomes(&[refused_outcome(Code::PredecessorFailed)], at(1));
        assert_eq!((code(stall.take_report(at(1))), code(stall.take_report(at(20)))), (Some(Code::NoSpace), None));
        assert_eq!(
            (code(stall.cause_if_timed_out(limit, at(30))), code(stall.cause_if_timed_out(None, at(90)))),
            (Some(Code::NoSpace), None)
        );
    }

    #[test]
    fn any_settled_message_ends_a_stall() {
        let start = Instant::now();
        let later = start + Duration::from_secs(100);
        let limit = Some(Duration::from_secs(30));
        let mut stall = StallDetector::default();
        stall.record_outcomes(&[refused_outcome(Code::Busy)], start);
        stall.record_outcomes(&[stored_outcome(), refused_outcome(Code::Busy)], start);
        assert_eq!((code(stall.take_report(later)), code(stall.cause_if_timed_out(limit, later))), (None, None));
        // A permanent refusal is also a final outcome, so it ends the stall.
        stall.record_outcomes(&[refused_outcome(Code::Busy)], start);
        stall.record_outcomes(
            &[Err(Refusal { retry_after: Duration::ZERO, ..refused_outcome(Code::TooLong).unwrap_err() })],
            start,
        );
        assert_eq!(code(stall.cause_if_timed_out(limit, later)), None);
        stall.record_batch_refusal(&refused_outcome(Code::Draining).unwrap_err(), start);
        stall.reset();
        assert_eq!(code(stall.cause_if_timed_out(limit, later)), None);
    }
}
