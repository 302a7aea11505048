//! Handles an operator's request to explain what happened to a message. The service layer reads the stored facts, and
//! this handler adds what only other nodes know: the users' presence and the progress of the replicas.

use bytes::Bytes;
use fanout::service::{Explanation, ExplanationScope, Finding, Recipient};
use logstore::id::{SeqId, UserId};

use super::page_limit;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::cluster::collect_node_reports;
use crate::backend::handlers::presence::merged_presence;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(crate) async fn explain(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ExplainMessage = parse(body)?;
    let conversation = convert::conversation_id(&request.conversation)?;
    let users = match request.user {
        0 => ExplanationScope::Members { after: UserId(request.after), limit: page_limit(request.limit) },
        user => ExplanationScope::One(UserId(user)),
    };
    let explanation = core.services().explain(conversation, SeqId(request.seq_id), users).await?;
    let users = explanation.users();
    let ((presences, _), mut nodes) = tokio::join!(merged_presence(core, &users), collect_node_reports(core));
    if core.sequencer.replica_count().is_some() {
        let holders = core.sequencer.handle_of(conversation).nodes();
        nodes.retain(|report| holders.iter().any(|holder| holder.0 == report.node));
    }
    let head = explanation.head;
    Ok(encode(&proto::MessageExplanation {
        conversation: request.conversation,
        seq_id: explanation.seq.0,
        head_seq: explanation.newest.0,
        state: explanation.state.name().into(),
        kind: head.map_or(0, |head| head.kind.plain().0.into()),
        sender: head.map_or(0, |head| head.sender.0),
        time_ms: head.map_or(0, |head| head.time.0),
        expires_ms: head.map_or(0, |head| head.expires.0),
        shard: convert::slot(explanation.shard),
        log_index: head.map_or(0, |head| head.index.0),
        replicas: nodes.into_iter().map(|node| replica(&explanation, node)).collect(),
        recipients: explanation.recipients(&presences).into_iter().map(recipient).collect(),
        next_after: explanation.next_after.map_or(0, |user| user.0),
        stale: explanation.is_stale,
        sender_name: explanation.sender_name,
        segment: explanation.segment.unwrap_or_default(),
    }))
}

fn replica(explanation: &Explanation, node: proto::NodeReport) -> proto::MessageReplica {
    let shard = node.shards.iter().find(|shard| shard.shard == convert::slot(explanation.shard));
    proto::MessageReplica {
        node: node.node,
        leading: shard.is_some_and(|shard| shard.leading),
        has_message: shard.zip(explanation.head).is_some_and(|(shard, head)| shard.applied_index >= head.index.0),
        unreachable: node.unreachable,
    }
}

fn recipient(recipient: Recipient) -> proto::MessageRecipient {
    let finding = |Finding { code, text, .. }: Finding| proto::Finding { code: code.into(), text };
    proto::MessageRecipient {
        user: recipient.user.0,
        name: recipient.name,
        may_see: recipient.may_see,
        delivered: recipient.is_delivered,
        read: recipient.is_read,
        pushed: recipient.is_pushed,
        findings: recipient.findings.into_iter().map(finding).collect(),
    }
}
