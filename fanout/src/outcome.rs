//! Turns the result of a proposal into the result of a request.

use sequencer::{Outcome, ProposalError};

use crate::RequestError;

/// Returns a refusal by the state machine as an error.
pub(crate) fn accepted(result: Result<Outcome, ProposalError>) -> Result<Outcome, RequestError> {
    match result? {
        Outcome::Refused(refusal) => Err(refusal.into()),
        outcome => Ok(outcome),
    }
}
