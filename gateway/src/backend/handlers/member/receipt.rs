//! Handlers for delivery and read receipts (cursors). Cursor updates are batched with other updates, and answered once
//! they are stored.

use bytes::Bytes;
use fanout::service::{CheckedRequest, CursorKind, ReadersQuery};
use fanout::{Code, RequestError};
use logstore::id::{ConversationId, SeqId, UserId};

use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::handlers::{Answer, refusals};
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto, receipt};

pub(crate) async fn delivered(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (receipts, moves) = (&core.services().receipts, parse_cursor_moves(core, body)?);
    let mut refused = receipts.delivered(caller.user, &moves).await;
    refused.extend(receipts.check_positions(caller.user, &moves).await);
    Ok(encode(&cursors_reply(Operation::Delivered, refused)))
}

pub(crate) async fn read(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (receipts, moves) = (&core.services().receipts, parse_cursor_moves(core, body)?);
    let mut refused = receipts.read(caller.user, &moves).await;
    refused.extend(receipts.check_positions(caller.user, &moves).await);
    Ok(encode(&cursors_reply(Operation::Read, refused)))
}

/// See [`crate::backend::Core::check_receipts`]. Every refusal, and every request that may be audited, is left to the
/// handlers above.
pub(crate) fn check_receipts<'a>(
    core: &'a LocalCore,
    caller: Caller,
    operation: Operation,
    body: &Bytes,
) -> Option<CheckedRequest<'a>> {
    if core.sequencer().is_read_only() || matches!(caller.role, Role::Admin | Role::Service(_) | Role::ActAs(_)) {
        return None;
    }
    let which = if operation == Operation::Read { CursorKind::Read } else { CursorKind::Delivered };
    let moves = receipt::decode_usual(body).filter(|moves| moves.len() as u64 <= core.limits().cursor_moves)?;
    core.services().receipts.check_in_memory(caller.user, &moves, which)
}

pub(crate) async fn readers(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListReaders = parse(body)?;
    let query = ReadersQuery {
        conversation: convert::conversation_id(&request.conversation)?,
        seq: SeqId(request.seq_id),
        without: request.without,
        after: UserId(request.after),
        limit: request.limit as usize,
    };
    Ok(encode(&convert::readers(core.services().receipts.readers(caller.user, query).await?)))
}

fn parse_cursor_moves(core: &LocalCore, body: Bytes) -> Result<Vec<(ConversationId, SeqId)>, RequestError> {
    let cursors: proto::Cursors = parse(body)?;
    let (moves, most) = (cursors.moves.len(), core.limits().cursor_moves as usize);
    if moves > most {
        return Err(RequestError::new(
            Code::TooMany,
            format!("too many cursors: {moves} in one request, at most {most}"),
        ));
    }
    convert::cursor_moves(&cursors)
}

/// The response to a receipt request. Of several refusals at one position, the first counts.
pub(crate) fn cursors_reply(operation: Operation, mut refused: Vec<(u32, RequestError)>) -> proto::CursorsReply {
    refused.sort_by_key(|(position, _)| *position);
    refused.dedup_by_key(|(position, _)| *position);
    let refused = refused.iter().map(|(position, fault)| (*position, fault));
    proto::CursorsReply { refusals: refusals(operation, refused) }
}
