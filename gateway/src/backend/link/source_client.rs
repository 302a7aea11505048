//! The gateway's end of a link that carries the sources of single shards.

use std::sync::Weak;

use fanout::tail::SourceHealth;
use logstore::id::LogIndex;

use super::client::CoreLink;
use super::live_stream::{LiveStream, StreamEnd};
use super::proto::{self, answer, question};
use super::source_gate::{SourceGate, SourceId};
use super::watermarks::Watermark;
use crate::backend::GatewayHandle;

impl CoreLink {
    /// Asks the core node to make its replica a source. With `up_to`, the replica must also be in contact with its
    /// leader and have applied the log up to that index. Returns the index after which the source delivers entries, or
    /// `None` if the node refused or did not answer. In both cases the caller must close the source later.
    pub(crate) async fn open_source(&self, source: SourceId, up_to: Option<LogIndex>) -> Option<LogIndex> {
        let open = proto::OpenSource { source: source.0, up_to: up_to.map(|index| index.0) };
        match self.reads.request(question::What::OpenSource(open)).await {
            Ok(answer::What::SourceOpened(dispatched)) => Some(LogIndex(dispatched)),
            _ => None,
        }
    }

    /// Ends a source, with all its subscriptions and devices.
    pub(crate) fn close_source(&self, source: SourceId) {
        self.reads.notify(question::What::CloseSource(source.0));
    }

    /// A source's health, as the core node last reported it. The sources of a broken link are closed.
    pub(crate) fn source_health(&self, source: SourceId) -> SourceHealth {
        let unhealthy = self.unhealthy.lock();
        if !self.reads.is_open() || unhealthy.closed.contains(&source.0) {
            SourceHealth::Closed
        } else if unhealthy.stalled.contains(&source.0) {
            SourceHealth::Stalled
        } else {
            SourceHealth::Current
        }
    }

    /// Passes the updates of the shards' current sources to the gateway, until the stream ends.
    pub(crate) async fn receive_from_sources(
        &self,
        live: LiveStream,
        gateway: &Weak<impl GatewayHandle>,
        gate: &SourceGate,
    ) -> StreamEnd {
        self.receive_updates(live, gateway, |news, gateway| match SourceId(news.source) {
            SourceId::NONE => self.handle_update(news, gateway, &mut Watermark::default()),
            source => gate.pass(source, |watermark| self.handle_update(news, gateway, watermark)).unwrap_or(Ok(true)),
        })
        .await
    }
}
