//! The gateway's side of the handshake, in which a core node describes itself and its cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use logstore::id::{HistoryId, NodeId, TimeMs};
use sequencer::{PeerTls, ShardTable};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::client::{CoreLink, ready_grpc_client, with_timeout};
use super::clock::ClockReading;
use super::codec::ProstCodec;
use super::convert::{self, MalformedMessage};
use super::core_address::{CoreAddress, decode_cores};
use super::placement::Placement;
use super::shard_table::decode_table;
use super::{HELLO_METHOD_PATH, proto, transport};
use crate::auth::PublicKeys;
use crate::backend::settings::StoredSettings;
use crate::wire::proto::WebPush;

/// A core's handshake response.
#[derive(Clone, Debug)]
pub(crate) struct Handshake {
    /// The address at which the core answered.
    pub(crate) address: SocketAddr,
    /// The core's node id.
    pub(crate) node: NodeId,
    /// The cluster's history id, which identifies the timeline of its data. A restore from backup starts a new one.
    pub(crate) history: HistoryId,
    /// The shard table, as far as the core node knows it.
    pub(crate) table: Arc<ShardTable>,
    /// The keys that verify tokens.
    pub(crate) keys: PublicKeys,
    /// Whether the core node is a bad place for clients, so that any other is better.
    pub(crate) is_unwell: bool,
    /// Whether the cluster builds the place index, which lists the shards on which each user has conversations.
    pub(crate) has_place_index: bool,
    /// Whether the core node can be the source of single shards.
    pub(crate) has_sources: bool,
    /// Whether the core node is stopping or drained, so that the gateway must switch to another core node.
    pub(crate) is_leaving: bool,
    /// The cluster's core nodes. Empty if the core is standalone or does not report them.
    pub(crate) cores: Vec<CoreAddress>,
    /// The nodes of each shard. `None` if the core stores every shard.
    pub(crate) placement: Option<Placement>,
    /// The cluster's time. `None` from a release that does not tell it.
    pub(crate) clock: Option<ClockReading>,
    /// The settings that the cluster stores.
    pub(crate) settings: StoredSettings,
    /// The Web Push parameters for clients.
    pub(crate) web_push: Option<WebPush>,
}

/// Connects to a core and performs the handshake. Tries each address that the core's host name resolves to.
pub(crate) async fn handshake(core: &CoreAddress, tls: Option<&PeerTls>) -> Result<(Channel, Handshake), Status> {
    let mut error = Status::failed_precondition("the address is not a loopback address, and cluster.tls is not set");
    for address in with_timeout(core.resolve(tls.is_some())).await? {
        match handshake_at(address, &core.certificate_name(), tls).await {
            Ok(connected) => return Ok(connected),
            Err(status) => error = status,
        }
    }
    Err(error)
}

async fn handshake_at(address: SocketAddr, name: &str, tls: Option<&PeerTls>) -> Result<(Channel, Handshake), Status> {
    let channel =
        transport::channel_to(address, name, tls).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let (greeted, clock) = greet(&channel).await?;
    let greeted =
        Handshake::decode(address, greeted, clock).map_err(|MalformedMessage(what)| Status::data_loss(what))?;
    Ok((channel, greeted))
}

async fn greet(channel: &Channel) -> Result<(proto::Greeted, Option<ClockReading>), Status> {
    with_timeout(async {
        let mut grpc = ready_grpc_client(channel).await?;
        let (path, asked) = (PathAndQuery::from_static(HELLO_METHOD_PATH), Instant::now());
        let greeting = Request::new(proto::Greeting { proves: true, knows_sources: true, knows_splits: true });
        let greeted = grpc.unary(greeting, path, ProstCodec::<_, proto::Greeted>::default()).await?.into_inner();
        let reading = ClockReading {
            time: TimeMs(greeted.now_ms),
            is_checked: greeted.clock_checked,
            asked,
            answered: Instant::now(),
        };
        Ok((greeted, Some(reading).filter(|reading| reading.time.0 > 0)))
    })
    .await
}

impl CoreLink {
    /// Asks the core node for the cluster's time, settings and Web Push key.
    pub(crate) async fn poll(&self) -> Option<(Option<ClockReading>, StoredSettings, Option<WebPush>)> {
        let (greeted, clock) = greet(self.channel()).await.ok()?;
        Some((clock, decode_settings(&greeted), greeted.web_push))
    }
}

fn decode_settings(greeted: &proto::Greeted) -> StoredSettings {
    StoredSettings {
        values: greeted.settings.clone().into_iter().collect(),
        ended_minters: greeted.ended_minters.clone(),
        version: greeted.settings_version,
    }
}

impl Handshake {
    fn decode(
        address: SocketAddr,
        greeted: proto::Greeted,
        clock: Option<ClockReading>,
    ) -> Result<Handshake, MalformedMessage> {
        if !greeted.shards.iter().zip(0..).all(|(id, position)| *id == position) {
            return Err(MalformedMessage("shards"));
        }
        let (token, admin) =
            (convert::decode_public_keys(&greeted.token_keys)?, convert::decode_public_keys(&greeted.admin_keys)?);
        let settings = decode_settings(&greeted);
        let (node, history) = (NodeId(greeted.node), convert::decode_history_id(&greeted.history)?);
        let (keys, cores) = (PublicKeys { token, admin }, decode_cores(greeted.cores));
        Ok(Handshake {
            address,
            node,
            history,
            table: decode_table(greeted.shards.len(), &greeted.splits)?,
            keys,
            is_unwell: greeted.unwell,
            has_place_index: greeted.place_index,
            // The ranges and the sources came with the same release.
            has_sources: !greeted.ranges.is_empty(),
            is_leaving: greeted.leaving,
            cores,
            clock,
            settings,
            web_push: greeted.web_push,
            placement: greeted.placement.map(Placement::decode).transpose()?,
        })
    }
}
