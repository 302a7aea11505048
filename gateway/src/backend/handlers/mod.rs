//! Operation dispatch on the core node: maps an operation code to a service call, and encodes the result.
//!
//! The operation table names each operation's handler, and [`answer`] calls it. [`answer_now`] serves the requests that
//! need not wait. Every handler is an `async fn(&LocalCore, Caller, Bytes) -> Answer`; business rules live in the
//! services. `hello`, `ping` and `conversation.interest` are handled by the connection, and `message.send`, which is
//! most of the load, has its own path.

mod account;
mod admin;
mod bot;
mod call;
pub(crate) mod cluster;
mod concerned_nodes;
mod contact;
mod conversation;
mod group;
mod import;
mod keys;
mod media;
mod member;
mod message;
mod moderation;
mod operator;
mod paging;
mod presence;
mod push;
mod read_only;
mod service;
mod unopened;

use bytes::{Bytes, BytesMut};
use fanout::{Code, RequestError};
use futures::FutureExt;
use logstore::id::{ConversationId, UserId};

use super::caller::Caller;
use super::local::LocalCore;
use super::local::auditor::{AuditedAction, acting_in};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

pub(crate) use account::device::enforce_device_limits;
pub(crate) use member::receipt::{check_receipts, cursors_reply};
pub(crate) use presence::{
    ClusterPresence, maintain_watches, publish_presence_changes, save_last_seen_at_shutdown,
    save_last_seen_periodically,
};

type Answer = Result<BytesMut, RequestError>;

/// Waits until reads on this node include every acknowledged change to the user's account. Fails if the shard that stores
/// the account has no reachable leader.
async fn wait_for_account_read_barrier(core: &LocalCore, user: UserId) -> Result<(), RequestError> {
    Ok(core.sequencer().owner_of(ConversationId::system(user)).read_barrier().await?)
}

/// Answers a request synchronously if possible. This runs on the connection's task, so such requests are answered in
/// order.
///
/// Returns `None` if the request would have to wait, for example for data that is not in memory. The request is then
/// run again on its own task, so any work done here must be safe to repeat.
pub(crate) fn answer_now(core: &LocalCore, caller: Caller, operation: Operation, body: &Bytes) -> Option<Answer> {
    if let Err(fault) = read_only::refuse_writes(core, operation) {
        return Some(Err(fault));
    }
    let answer = match operation {
        Operation::ListSessions if acting_in(caller, operation, body).is_none() => {
            account::sessions(core, caller, body.clone()).now_or_never()
        }
        _ => None,
    };
    answer.map(|answer| answer.map_err(|fault| operation.told(fault)))
}

/// Answers a request asynchronously, waiting for I/O or replication if necessary.
pub(crate) async fn answer(core: &LocalCore, caller: Caller, operation: Operation, body: Bytes) -> Answer {
    read_only::refuse_writes(core, operation)?;
    let action = AuditedAction::begin(core, caller, operation, &body);
    let answer = read_only::report_not_found_as_damaged(core, dispatch(core, caller, operation, body).await);
    if let Some(action) = action {
        action.finish(&answer).await;
    }
    answer.map_err(|fault| operation.told(to_draining_error_if_stopping(core, fault)))
}

/// Converts an error to `draining` if this node is stopping, which makes gateways and clients retry on another node.
/// Without this, a stopping node fails requests as if its shards had no leader.
fn to_draining_error_if_stopping(core: &LocalCore, fault: RequestError) -> RequestError {
    if fault.code == Code::Unavailable && core.sequencer().handles().iter().any(|shard| shard.is_stopping()) {
        return RequestError::later(Code::Draining, "this node is stopping: reconnect", fault.retry_after);
    }
    fault
}

/// Generates `dispatch` from the `handler` column of the operation table. Each future is boxed, or every request would
/// allocate and move as many bytes as the largest handler needs.
macro_rules! dispatch {
    ($($operation:ident => $($handler:ident)::+;)*) => {
        async fn dispatch(core: &LocalCore, caller: Caller, operation: Operation, body: Bytes) -> Answer {
            if let Some(direct) = unopened::direct_to_check(operation, &body)
                && let Err(fault) = Box::pin(core.services().conversations.require_opened(caller.user, direct)).await
            {
                return unopened::answer(core, operation, body, fault);
            }
            match operation {
                $(Operation::$operation => Box::pin($($handler)::+(core, caller, body)).await,)*
                _ => Err(unknown_operation_error(operation)),
            }
        }
    };
}

skein_protocol::with_handlers!(dispatch);

fn unknown_operation_error(operation: Operation) -> RequestError {
    RequestError::new(Code::UnknownOperation, format!("{} cannot be sent as a request here", operation.name()))
}

/// Encodes the refused items of a batch request, each with its position.
fn refusals<'a>(
    operation: Operation,
    refused: impl IntoIterator<Item = (u32, &'a RequestError)>,
) -> Vec<proto::SendRefusal> {
    let refused = refused.into_iter().map(|(position, fault)| (position, operation.told(fault.clone())));
    refused.map(|(position, fault)| convert::refusal(position, &fault)).collect()
}
