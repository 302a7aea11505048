//! The messages of calls, as readers see them.
//!
//! Invariant: a message is read back as an open call only while its conversation has that call. That is not so after it
//! was exported in mid-call and imported.

use sequencer::Record;
use sequencer::state::Upkeep;
use skein_model::CallInfo;

/// The final state of an open call whose end was not recorded.
pub(crate) fn closed(info: CallInfo) -> CallInfo {
    match info.state {
        CallInfo::RINGING => CallInfo::new(CallInfo::MISSED, info.video, 0),
        CallInfo::ANSWERED => CallInfo::new(CallInfo::ENDED, info.video, 0),
        _ => info,
    }
}

/// Closes the call of a message whose edits have been applied, unless the conversation has it.
pub(super) fn close_unless_open(Record { head, body }: &mut Record, upkeep: Option<&Upkeep>) {
    let Some(info) = CallInfo::of(head.kind, body).filter(CallInfo::is_open) else { return };
    if upkeep.and_then(|upkeep| upkeep.call.as_deref()).is_none_or(|call| call.seq != head.seq) {
        *body = closed(info).to_body();
    }
}
