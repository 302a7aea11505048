//! The gateway's end of the stream of live updates from a core node.
//!
//! Invariant: a shard's watermark advances only after the update that justifies it has been passed to the gateway.

use std::sync::{Arc, Weak};

use futures::StreamExt;
use logstore::id::{LogIndex, ShardId};
use sequencer::state::LogPosition;
use tokio_util::sync::DropGuard;
use tonic::Streaming;

use super::client::CoreLink;
use super::convert::{self, MalformedMessage};
use super::core_address::decode_cores;
use super::entry;
use super::leaders::BucketRangeLeaders;
use super::placement::Placement;
use super::proto::{self, news};
use super::subscribers::SubscriberDecoder;
use super::watermarks::Watermark;
use crate::backend::GatewayHandle;

/// The core's stream of live updates. It stays open until this is dropped.
pub(crate) struct LiveStream {
    pub(super) told: Streaming<proto::Told>,
    pub(super) crowds: SubscriberDecoder,
    /// Closes the gateway's half of the stream on drop, which signals to the core node that the gateway has stopped
    /// listening.
    pub(super) _following: DropGuard,
}

/// The reason why the stream of live deliveries from a core node ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StreamEnd {
    /// The core node is stopping or drained. It still answers requests that were already sent.
    Leaves,
    /// The core node is gone, or violated the protocol.
    Broken(String),
}

impl CoreLink {
    /// Calls `handle` with each live update until the stream ends, or until `handle` returns `false`.
    pub(super) async fn receive_updates<G: GatewayHandle>(
        &self,
        mut live: LiveStream,
        gateway: &Weak<G>,
        mut handle: impl FnMut(proto::News, &G) -> Result<bool, MalformedMessage>,
    ) -> StreamEnd {
        loop {
            let news = match self.next_updates(&mut live).await {
                Ok(news) => news,
                Err(over) => return over,
            };
            let Some(gateway) = gateway.upgrade() else { return StreamEnd::Broken("the gateway has stopped".into()) };
            for mut news in news {
                // Expand the subscriber lists even of an entry that `handle` drops, because later entries build on
                // them.
                let expanded = match &mut news.what {
                    Some(news::What::Entry(entry)) => live.crowds.expand_deltas(entry),
                    _ => Ok(()),
                };
                match expanded.and_then(|()| handle(news, &gateway)) {
                    Ok(true) => {}
                    Ok(false) => return StreamEnd::Leaves,
                    Err(MalformedMessage(what)) => {
                        return StreamEnd::Broken(format!("malformed message from the core node: {what}"));
                    }
                }
            }
        }
    }

    /// Waits until a send-only link stops accepting sends, and returns the reason.
    pub(crate) async fn wait_until_closed(&self, live: &mut LiveStream) -> StreamEnd {
        loop {
            match self.next_updates(live).await {
                Ok(news) if news.iter().any(|news| matches!(news.what, Some(news::What::Leaving(_)))) => {
                    return StreamEnd::Leaves;
                }
                Ok(_) => {}
                Err(over) => return over,
            }
        }
    }

    async fn next_updates(&self, live: &mut LiveStream) -> Result<Vec<proto::News>, StreamEnd> {
        let told = tokio::select! {
            told = live.told.next() => told,
            () = self.broken.cancelled() => return Err(StreamEnd::Broken("one of the gRPC streams to the core node has ended".into())),
        };
        match told {
            Some(Ok(told)) => Ok(told.news),
            Some(Err(status)) => Err(StreamEnd::Broken(status.message().into())),
            None => Err(StreamEnd::Broken("the core node closed the stream".into())),
        }
    }

    /// Handles one live update from the core node. Returns `false` if that node is shutting down.
    pub(super) fn handle_update(
        &self,
        news: proto::News,
        gateway: &impl GatewayHandle,
        watermark: &mut Watermark,
    ) -> Result<bool, MalformedMessage> {
        match news.what {
            Some(news::What::Entry(entry)) => {
                let entry = entry::decode_entry(entry)?;
                gateway.deliver_encoded(entry.shard, entry.index, entry.encoded());
                gateway.add_places(&entry.places);
                // The entry's receipts come in a later update, so the entry is not completely delivered yet.
                let index = LogIndex(entry.index.0.saturating_sub(1));
                watermark.advance_to(LogPosition { index, term: entry.term });
            }
            Some(news::What::Reset(reset)) => {
                let (shard, floor) = (convert::decode_shard_id(reset.shard)?, LogIndex(reset.floor));
                gateway.reset(shard, floor);
                watermark.advance(floor);
            }
            Some(news::What::Receipts(receipts)) => {
                let (moved, connections) = convert::decode_receipts(receipts)?;
                gateway.receipts(ShardId(0), moved, connections);
            }
            Some(news::What::Passed(position)) => watermark.advance_to(convert::decode_cursor(position)?.1),
            Some(news::What::Resumed(position)) => watermark.confirm_resume(convert::decode_cursor(position)?.1),
            Some(news::What::Ailment(reason)) => *self.ailment.lock() = reason,
            Some(news::What::Leads(leads)) => *self.leads.lock() = Some(Arc::new(BucketRangeLeaders::decode(&leads)?)),
            Some(news::What::Cores(list)) => *self.cores.lock() = decode_cores(list.cores),
            Some(news::What::Placement(table)) => {
                self.placement.send_replace(Some(Arc::new(Placement::decode(table)?)));
            }
            Some(news::What::Unhealthy(sources)) => *self.unhealthy.lock() = sources,
            Some(news::What::Hint(hint)) => {
                // A core node of a newer release may send an operation that this build does not know. Its client may.
                let operation = u16::try_from(hint.operation).map_err(|_| MalformedMessage("a hint's operation"))?;
                gateway.push_hint(operation, &hint.body, &convert::decode_connection_ids(hint.connections));
            }
            Some(news::What::Close(close)) => {
                let why = convert::fault(close.why.unwrap_or_default());
                gateway.close(&convert::decode_connection_ids(close.connections), &why);
            }
            Some(news::What::Leaving(_)) => return Ok(false),
            // Ignore an unknown update type, which comes from a newer version of the core node.
            None => {}
        }
        Ok(true)
    }
}
