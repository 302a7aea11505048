//! The `Listings` call: a gateway sends its own listing (its addresses, health and load), and receives all listings
//! that its core node knows.

use std::sync::Arc;
use std::time::Instant;

use futures::future;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

use super::client::{CoreLink, ready_grpc_client};
use super::codec::ProstCodec;
use super::{LISTINGS_METHOD_PATH, proto};
use crate::backend::ipconf::{GatewayDirectory, ListingSource};

impl CoreLink {
    /// Exchanges gateway listings (the entries of the gateway directory) with the core node. A node of an older release
    /// refuses the call as unimplemented.
    pub(crate) async fn exchange_listings(&self, directory: &GatewayDirectory) -> Result<(), Status> {
        let mut grpc = ready_grpc_client(self.channel()).await?;
        let Some(own) = directory.local_gateway_listing() else { return Ok(()) };
        // Measure the listings' ages from the start of the call, so that a delayed reply cannot extend their lifetime.
        let (began, path) = (Instant::now(), PathAndQuery::from_static(LISTINGS_METHOD_PATH));
        let reply = grpc.unary(Request::new(own), path, ProstCodec::<_, proto::Listings>::default()).await?;
        directory.record(reply.into_inner().listings, ListingSource::Relayed, began);
        Ok(())
    }
}

/// The core node's handler for the `Listings` call. In that call, a gateway sends its own listing (a report of its
/// addresses and load) and receives the listings of all known gateways.
pub(super) struct ListingsMethod(pub(super) Arc<GatewayDirectory>);

impl UnaryService<proto::Listing> for ListingsMethod {
    type Response = proto::Listings;
    type Future = future::Ready<Result<Response<proto::Listings>, Status>>;

    fn call(&mut self, request: Request<proto::Listing>) -> Self::Future {
        let now = Instant::now();
        self.0.record(vec![request.into_inner()], ListingSource::FirstHand, now);
        future::ready(Ok(Response::new(
            self.0.own_and_received_listings(&[ListingSource::FirstHand, ListingSource::Relayed], now),
        )))
    }
}
