//! Admin handlers that erase a user's messages, and report the progress of erasures.

use bytes::Bytes;
use fanout::service::PendingErasure;
use fanout::{Code, RequestError};
use logstore::id::{NodeId, UserId};
use sequencer::Level;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::conversation::no_such_user;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(crate) async fn erase_user(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::EraseUser = parse(body)?;
    let user = match (request.user, request.name.as_str()) {
        (0, "") => return Err(RequestError::new(Code::BadField, "either name or user is required")),
        (0, name) => core.services().accounts.named_exactly(name).await?.ok_or_else(|| no_such_user(name))?.user,
        (user, _) => UserId(user),
    };
    // Whether copies of the user's text are erased too depends on the cluster's format version. Read it before erasing,
    // because a concurrent upgrade may reach some shards only after the erasure.
    let erases_copies = erases_copies(core);
    let pending = core.services().removals.begin_erasure(user).await?;
    Ok(encode(&proto::Erasures { erases_copies, ..erasures_to_proto(core, &pending) }))
}

pub(crate) async fn list_erasures(core: &LocalCore, _: Caller, _: Bytes) -> Answer {
    core.services().catch_up().await;
    let pending = core.services().removals.pending_erasures().await?;
    Ok(encode(&erasures_to_proto(core, &pending)))
}

pub(in crate::backend::handlers) fn erasures_to_proto(core: &LocalCore, pending: &[PendingErasure]) -> proto::Erasures {
    let node = |(node, reason): &(NodeId, String)| proto::PendingNode { node: node.0, reason: reason.clone() };
    let erasure = |pending: &PendingErasure| proto::Erasure {
        pending_nodes: pending.nodes.iter().map(node).collect(),
        ..convert::erasure(&pending.status)
    };
    proto::Erasures { erasures: pending.iter().map(erasure).collect(), erases_copies: erases_copies(core) }
}

fn erases_copies(core: &LocalCore) -> bool {
    core.sequencer().level() >= Level::SECOND
}
