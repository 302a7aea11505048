//! Request handling in read-only recovery mode. The node serves intact data, and never reports as missing something
//! that may have been lost to corruption.

use fanout::{Code, RequestError};

use super::Answer;
use crate::backend::local::LocalCore;
use crate::wire::operation::{Effect, Operation};

/// Refuses `operation` if it is a write and the node is read-only. The check runs before the operation has any effect.
pub(super) fn refuse_writes(core: &LocalCore, operation: Operation) -> Result<(), RequestError> {
    if core.sequencer().is_read_only() && operation.about().effect != Effect::Reads {
        let what =
            format!("{} is refused: this node is read-only because part of its log is damaged", operation.name());
        return Err(RequestError::new(Code::ReadOnly, what));
    }
    Ok(())
}

/// If the log is corrupt, turns "not found" errors into `Damaged`, because the user, conversation or membership may be
/// in the corrupt part.
pub(super) fn report_not_found_as_damaged(core: &LocalCore, answer: Answer) -> Answer {
    let is_not_there = |code| matches!(code, Code::NoSuchUser | Code::NoSuchConversation | Code::NotMember);
    match answer {
        Err(fault) if is_not_there(fault.code) && is_damaged(core) => {
            let what = format!("{}; it may be in the part of the log that is damaged", fault.message);
            Err(RequestError::new(Code::Damaged, what))
        }
        answer => answer,
    }
}

fn is_damaged(core: &LocalCore) -> bool {
    core.sequencer().is_read_only() && core.sequencer().local_replicas().iter().any(|shard| shard.is_damaged())
}
