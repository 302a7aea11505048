//! The queries behind the methods of a [`ShardHandle`]. They share one query kind.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use logstore::id::{ClientMsgId, ConversationId, MediaId, NodeId, SeqId, UserId};
use skein_model::{Code, RequestError};

use super::ShardHandle;
use crate::codec::{Field, Fields, Malformed};
use crate::shard::{Record, Shard};
use crate::state::ExcerptRequest;
use crate::{Error, Freshness, MessageName, Result};

/// The query kind of all built-in queries.
pub(super) const BUILTIN_KIND: u8 = 0;
/// The most records, and about the most bytes of bodies, in one page of history. Such a page fits in one response.
const PAGE_RECORDS_MAX: u64 = 8192;
const PAGE_BYTES_MAX: u64 = 2 << 20;

/// A call of a method of [`Shard`] on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum BuiltinQuery {
    /// Asks only for the replica's state, which comes with every answer.
    Nothing,
    Excerpt(ExcerptRequest),
    /// `limits` holds the most records and the most bytes.
    History {
        conversation: ConversationId,
        range: (SeqId, SeqId),
        limits: (u64, u64),
    },
    WithoutRemoved(Vec<Record>),
    OwnOrRemoved {
        conversation: ConversationId,
        range: (SeqId, SeqId),
        reader: UserId,
    },
    AccountsAfter {
        after: UserId,
        count: u64,
    },
    GroupsAfter {
        after: ConversationId,
        count: u64,
    },
    SealedMedia {
        after: MediaId,
        count: u64,
    },
    PlaceOf {
        conversation: ConversationId,
        sender: UserId,
        id: ClientMsgId,
    },
    Status,
    Seal,
    Probe,
    HandOver(NodeId),
    /// Asks for the number of the last seal that the replica has copied for its children.
    CopiedUpto,
}

/// The response to [`BuiltinQuery::History`].
pub(super) struct HistoryPage {
    pub(super) records: Vec<Record>,
    /// Whether the size of a page, rather than the caller's limits, may have ended the page.
    pub(super) may_have_more: bool,
}

impl ShardHandle {
    /// Sends a built-in query and decodes its response. The future is boxed, so that it does not enlarge the futures of
    /// local reads.
    pub(super) fn ask<T: Field + Send + 'static>(
        &self,
        freshness: Freshness,
        query: BuiltinQuery,
    ) -> BoxFuture<'_, Result<T>> {
        let response = self.ask_encoded(freshness, &query);
        Box::pin(async move { decode(&response.await?).map_err(|wrong| self.malformed_response(wrong)) })
    }

    pub(super) fn ask_encoded<'a>(
        &'a self,
        freshness: Freshness,
        query: &BuiltinQuery,
    ) -> BoxFuture<'a, Result<Bytes>> {
        self.query_with(freshness, BUILTIN_KIND, encode(query))
    }

    /// The number of the last seal that the replica on `node` has copied for its children. `None` unless it serves.
    pub(crate) async fn copied_upto_on(&self, node: NodeId) -> Option<u64> {
        decode(&self.query_on(node, BUILTIN_KIND, encode(&BuiltinQuery::CopiedUpto)).await.ok()?).ok()
    }

    /// Whether a replica serves on `node`.
    pub(crate) async fn serves_on(&self, node: NodeId) -> bool {
        self.query_on(node, BUILTIN_KIND, encode(&BuiltinQuery::Nothing)).await.is_ok()
    }

    pub(super) fn malformed_response(&self, wrong: Malformed) -> Error {
        let why = format!("a response is malformed at byte {}: expected {}", wrong.offset, wrong.what);
        Error::Unreachable { shard: self.id(), why }
    }
}

/// Answers a built-in query from a local replica.
pub(super) async fn answer(shard: Arc<Shard>, request: Bytes) -> std::result::Result<Bytes, RequestError> {
    let query = decode::<BuiltinQuery>(&request).map_err(|wrong| {
        let message = format!("a query to shard {} is malformed: expected {}", shard.id(), wrong.what);
        RequestError::new(Code::Internal, message)
    })?;
    Ok(query.run(&shard).await?)
}

impl BuiltinQuery {
    async fn run(self, shard: &Shard) -> Result<Bytes> {
        Ok(match self {
            BuiltinQuery::Nothing => Bytes::new(),
            BuiltinQuery::Excerpt(wanted) => {
                let mut out = BytesMut::new();
                shard.look(|state, _| wanted.read(state)).await?.write_to(&mut out);
                out.freeze()
            }
            BuiltinQuery::History { conversation, range, limits } => {
                encode(&read_history_page(shard, conversation, range, limits).await?)
            }
            BuiltinQuery::WithoutRemoved(records) => encode(&shard.without_removed(&records).await?),
            BuiltinQuery::OwnOrRemoved { conversation, range, reader } => {
                encode(&shard.own_or_removed(conversation, range, reader).await?)
            }
            BuiltinQuery::AccountsAfter { after, count } => encode(&shard.accounts_after(after, count as usize).await?),
            BuiltinQuery::GroupsAfter { after, count } => encode(&shard.groups_after(after, count as usize).await?),
            BuiltinQuery::SealedMedia { after, count } => encode(&shard.sealed_media(after, count as usize).await?),
            BuiltinQuery::PlaceOf { conversation, sender, id } => {
                encode(&shard.place_of(MessageName { conversation, sender, id }).await?)
            }
            BuiltinQuery::CopiedUpto => encode(&shard.core.sealing().copied_upto.load(Ordering::Acquire)),
            BuiltinQuery::Status => encode(&shard.status()),
            BuiltinQuery::Seal => encode(&shard.seal().await?),
            BuiltinQuery::Probe => encode(&(shard.probe().await?.as_micros() as u64)),
            BuiltinQuery::HandOver(to) => match shard.hand_over(to).await {
                Err(Error::NotHandedOver { what, .. }) => encode(&(0u64, Some(what))),
                took => encode(&(took?.as_micros() as u64, None::<String>)),
            },
        })
    }
}

async fn read_history_page(
    shard: &Shard,
    conversation: ConversationId,
    (from, to): (SeqId, SeqId),
    (records_max, bytes_max): (u64, u64),
) -> Result<HistoryPage> {
    let (page_records, page_bytes) = (records_max.min(PAGE_RECORDS_MAX), bytes_max.min(PAGE_BYTES_MAX));
    let records = shard.history(conversation, from, to, page_records as usize, page_bytes as usize).await?;
    let is_limited = page_records < records_max || page_bytes < bytes_max;
    Ok(HistoryPage { may_have_more: is_limited && !records.is_empty(), records })
}

pub(super) fn encode(value: &impl Field) -> Bytes {
    let mut out = BytesMut::new();
    value.write_to(&mut out);
    out.freeze()
}

fn decode<T: Field>(bytes: &[u8]) -> std::result::Result<T, Malformed> {
    let mut fields = Fields::new(bytes, 0);
    let value = fields.field()?;
    fields.finish().map(|()| value)
}
