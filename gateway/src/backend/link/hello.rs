//! The core node's side of the handshake.
//!
//! Invariant: a gateway that could not serve its clients through this node is refused here, with the reason, so that
//! its clients wait or go elsewhere instead of getting errors.

use std::sync::Arc;

use futures::future;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

use super::core_address::encode_cores;
use super::placement::Placement;
use super::proto;
use super::server::ServerState;
use super::shard_table::{encode_ranges, encode_splits};
use super::whole_node::serves_all_shards;
use crate::backend::settings::StoredSettings;
use crate::wire::convert;

/// The handler of the `Hello` call.
pub(super) struct HelloMethod(pub(super) Arc<ServerState>);

impl UnaryService<proto::Greeting> for HelloMethod {
    type Response = proto::Greeted;
    type Future = future::Ready<Result<Response<proto::Greeted>, Status>>;

    fn call(&mut self, greeting: Request<proto::Greeting>) -> Self::Future {
        future::ready(greet(&self.0, greeting.get_ref()).map(Response::new))
    }
}

fn greet(served: &ServerState, greeting: &proto::Greeting) -> Result<proto::Greeted, Status> {
    if !greeting.proves {
        return Err(Status::failed_precondition("this core node requires a newer gateway: upgrade the gateway"));
    }
    let sequencer = served.core.sequencer();
    let table = sequencer.shard_table();
    if !table.splits().is_empty() && !greeting.knows_splits {
        return Err(Status::failed_precondition(
            "this cluster has split a shard, and the gateway is too old to follow splits: upgrade the gateway",
        ));
    }
    let needs_sources = !serves_all_shards(sequencer, served.node);
    if needs_sources && !greeting.knows_sources {
        return Err(Status::failed_precondition(
            "this core node does not store every shard, and the gateway is too old to read from several nodes: \
             upgrade the gateway",
        ));
    }
    let (keys, settings) = (served.core.tokens().public_keys(), StoredSettings::seen_by(sequencer));
    let bytes = |keys: Vec<[u8; 32]>| keys.into_iter().map(|key| key.to_vec().into()).collect();
    Ok(proto::Greeted {
        node: served.node.0,
        history: convert::id_bytes(served.core.history().0),
        shards: (0..table.issued().into()).collect(),
        splits: encode_splits(table),
        token_keys: bytes(keys.token),
        admin_keys: bytes(keys.admin),
        leaving: served.is_leaving(),
        resumes: true,
        clock_checked: sequencer.clock_off_ms().is_some(),
        settings: settings.values.into_iter().collect(),
        settings_version: settings.version,
        ended_minters: settings.ended_minters,
        web_push: served.core.web_push(),
        now_ms: served.core.now().0,
        unwell: served.core.ailment().is_some(),
        cores: encode_cores(sequencer),
        place_index: sequencer.uses_place_index(),
        ranges: encode_ranges(table),
        placement: needs_sources.then(|| Placement::of(sequencer, None).encode()),
    })
}
