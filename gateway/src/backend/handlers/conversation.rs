//! Handlers for conversations: opening a 1:1 conversation, the conversation list, history and retention.

use std::collections::BTreeSet;

use bytes::Bytes;
use fanout::service::HistoryQuery;
use fanout::{Code, RequestError};
use logstore::id::{SeqId, ShardId, UserId};
use sequencer::{Retention, ShardTable};

use super::Answer;
use super::paging::{DEFAULT_HISTORY_PAGE_SIZE, encode_page, encode_thread_page, page_size};
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// Default number of conversations per page: a screen or two.
const DEFAULT_CONVERSATIONS_PER_PAGE: usize = 50;
/// The field number of `ConversationList.conversations`.
const CONVERSATIONS_FIELD_NUMBER: u32 = 1;

pub(super) async fn open_direct(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::OpenDirect = parse(body)?;
    let peer = resolve_other_user(core, caller, request).await?;
    let mut summary = core.services().conversations.open_direct(caller.user, peer).await?;
    if caller.role.check(Operation::History).is_err() {
        // A caller who may send messages but not read the history must not see the conversation's last record.
        summary.last = None;
    }
    Ok(convert::encode_conversation(&summary))
}

async fn resolve_other_user(
    core: &LocalCore,
    caller: Caller,
    request: proto::OpenDirect,
) -> Result<UserId, RequestError> {
    match (request.user, request.name.is_empty()) {
        (0, true) => Err(RequestError::new(Code::BadField, "either user or name is required")),
        (0, false) => {
            let found = super::account::users_named(core, caller, std::slice::from_ref(&request.name)).await?;
            found.first().copied().ok_or_else(|| no_such_user(&request.name))
        }
        (user, _) => Ok(UserId(user)),
    }
}

pub(super) fn no_such_user(name: &str) -> RequestError {
    RequestError::new(Code::NoSuchUser, format!("no user is named {name:?}"))
}

pub(super) async fn list(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListConversations = parse(body)?;
    let limit = page_size(request.limit, DEFAULT_CONVERSATIONS_PER_PAGE, core.limits().list_conversations);
    let conversations = &core.services().conversations;
    let page = conversations.list(caller.user, limit, &request.after, request.with_left).await?;
    let mut out = encode(&proto::ConversationList {
        conversations: Vec::new(),
        next_after: page.next_after.unwrap_or_default().into(),
        missing_slots: missing_slots(core.sequencer().shard_table(), &page.missing),
    });
    for item in &page.items {
        prost::encoding::bytes::encode(
            CONVERSATIONS_FIELD_NUMBER,
            &convert::encode_conversation(item).freeze(),
            &mut out,
        );
    }
    Ok(out)
}

/// Includes the ancestors of each shard, because a client may have stored a conversation's slot before a split.
pub(super) fn missing_slots(table: &ShardTable, missing: &BTreeSet<ShardId>) -> Vec<u32> {
    let shards: BTreeSet<_> = missing.iter().flat_map(|shard| table.ancestors(*shard).chain([*shard])).collect();
    shards.into_iter().map(convert::slot).collect()
}

pub(super) async fn trim(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::Trim = parse(body)?;
    let conversation = convert::conversation_id(&request.conversation)?;
    let done = core.services().removals.trim(conversation, SeqId(request.before_seq)).await?;
    Ok(encode(&proto::TrimReply { before_seq: done.before.0, messages: done.messages }))
}

pub(super) async fn retain(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::Retain = parse(body)?;
    let conversation = convert::conversation_id(&request.conversation)?;
    let retention = Retention { age_ms: request.age_ms, records: request.records };
    core.services().removals.retain(conversation, (!request.by_default).then_some(retention)).await?;
    Ok(encode(&proto::RetainReply {}))
}

pub(super) async fn history(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::History = parse(body)?;
    let query = HistoryQuery {
        conversation: convert::conversation_id(&request.conversation)?,
        from: SeqId(request.from_seq),
        to: SeqId(request.to_seq),
        limit: page_size(request.limit, DEFAULT_HISTORY_PAGE_SIZE, core.limits().history_records),
        newest_first: request.newest_first,
    };
    let messages = &core.services().messages;
    Ok(match request.thread {
        0 => encode_page(&messages.history(caller.user, query).await?),
        root => encode_thread_page(&Box::pin(messages.thread(caller.user, SeqId(root), query)).await?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_slots_name_each_ancestor_once_and_no_sibling() {
        let table = ShardTable::from_splits(2, &[ShardId(0), ShardId(3)]).unwrap();
        assert_eq!(missing_slots(&table, &[ShardId(2), ShardId(5)].into()), [0, 2, 3, 5]);
    }
}
