//! The directory of the gateways that one process knows of. Each gateway is described by a listing.
//!
//! Invariants:
//!
//! - A listing is replaced only by a newer one, and is never used once it is [`LISTING_LIFETIME`] old.
//! - The directory holds at most [`GATEWAYS_MAX`] listings.
//! - This module never reads the clock. Callers pass in the current time.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::LISTING_LIFETIME;
use super::listing::{Health, Listing};
use super::ranking::{GatewayCandidate, Proximity, rank_candidates};
use crate::backend::link::proto;
use crate::config::Network;

/// Maximum number of other gateways in a directory.
const GATEWAYS_MAX: usize = 256;
/// Maximum number of gateways in the list for one client.
const LISTED_MAX: usize = 16;

/// Returns the current listing of this process's gateway. The argument is the host name by which a client reached this
/// process, if the listing is for a client.
type OwnListingFn = Box<dyn Fn(Option<&str>) -> Option<Listing> + Send + Sync>;

/// The gateway listings (each gateway's addresses, health and load) that this process knows.
#[derive(Default)]
pub(crate) struct GatewayDirectory {
    own: OnceLock<OwnListingFn>,
    /// The other gateways, by id.
    others: Mutex<BTreeMap<u64, DirectoryEntry>>,
}

struct DirectoryEntry {
    listing: Arc<Listing>,
    source: ListingSource,
    expires: Instant,
}

/// How this process received a gateway's listing (its report of its addresses, health and load).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListingSource {
    /// The gateway's listing (its report of its addresses, health and load) came directly from that gateway.
    FirstHand,
    /// The gateway's listing was forwarded by a core node, not received from the gateway itself.
    Relayed,
}

/// What is known about the location of a client that asks for the list of gateways.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientLocation<'a> {
    pub(crate) address: IpAddr,
    /// The zone that the client prefers. Empty if it has named none.
    pub(crate) zone: &'a str,
    /// The host name by which the client reached this process.
    pub(crate) requested_host: Option<&'a str>,
}

impl GatewayDirectory {
    /// Adds this process's own gateway to the gateway directory. Called at most once.
    pub(crate) fn set_own_listing_source(
        &self,
        listing: impl Fn(Option<&str>) -> Option<Listing> + Send + Sync + 'static,
    ) {
        let _ = self.own.set(Box::new(listing));
    }

    /// Stores gateway listings received from `source`. The age in each listing must have been measured no earlier than
    /// `now`.
    pub(crate) fn record(&self, messages: Vec<proto::Listing>, source: ListingSource, now: Instant) {
        let mut others = self.others.lock();
        others.retain(|_, entry| entry.expires > now);
        for message in messages.into_iter().take(GATEWAYS_MAX + 1) {
            let Some(remaining) = LISTING_LIFETIME.checked_sub(Duration::from_millis(message.age_ms)) else { continue };
            let Some(listing) = Listing::decode(message) else { continue };
            let (id, expires) = (listing.id.0, now + remaining);
            if others.get(&id).map_or(others.len() < GATEWAYS_MAX, |known| known.expires <= expires) {
                others.insert(id, DirectoryEntry { listing: Arc::new(listing), source, expires });
            }
        }
    }

    /// The current listing (addresses and load) of this process's gateway, as a protobuf message.
    pub(crate) fn local_gateway_listing(&self) -> Option<proto::Listing> {
        Some(self.own.get()?(None)?.encode(Duration::ZERO))
    }

    /// Builds a message with this process's own gateway listing and the listings received from any of `sources`.
    pub(crate) fn own_and_received_listings(&self, sources: &[ListingSource], now: Instant) -> proto::Listings {
        let mut listings = Vec::from_iter(self.local_gateway_listing());
        let others = self.others.lock();
        for entry in others.values().filter(|entry| entry.expires > now && sources.contains(&entry.source)) {
            listings.push(entry.listing.encode(LISTING_LIFETIME.saturating_sub(entry.expires - now)));
        }
        proto::Listings { listings }
    }

    /// The gateways for a client, best first. Gateways that share their addresses, as they do behind a load balancer,
    /// appear once. `chance` returns random numbers in [0, 1).
    pub(crate) fn rank_gateways_for_client(
        &self,
        client: ClientLocation<'_>,
        now: Instant,
        chance: impl FnMut() -> f64,
    ) -> Vec<Arc<Listing>> {
        let listings = self.gateways_accepting_clients(client.requested_host, now);
        let candidates: Vec<GatewayCandidate> =
            listings.iter().map(|listing| gateway_candidate_for_client(client, listing)).collect();
        let ranked = rank_candidates(&candidates, chance).into_iter().map(|index| &listings[index]);
        let mut addresses = HashSet::new();
        let distinct = ranked.filter(|listing| addresses.insert((listing.tcp.clone(), listing.websocket.clone())));
        distinct.take(LISTED_MAX).cloned().collect()
    }

    fn gateways_accepting_clients(&self, requested_host: Option<&str>, now: Instant) -> Vec<Arc<Listing>> {
        let own = self.own.get().and_then(|listing| listing(requested_host)).map(Arc::new);
        // Skip this gateway's own entry among the relayed listings. A core node sends each gateway's listing back to
        // it, and that copy may be outdated.
        let own_id = own.as_ref().map(|own| own.id);
        let others = self.others.lock();
        let current = others.values().filter(|entry| entry.expires > now && Some(entry.listing.id) != own_id);
        current.map(|entry| entry.listing.clone()).chain(own).filter(|listing| listing.accepts_new_clients()).collect()
    }
}

fn gateway_candidate_for_client(client: ClientLocation<'_>, listing: &Listing) -> GatewayCandidate {
    let proximity = if Network::any_contains(&listing.networks, client.address) {
        Proximity::SameNetwork
    } else if !client.zone.is_empty() && client.zone == listing.zone {
        Proximity::SameZone
    } else {
        Proximity::Elsewhere
    };
    let is_healthy = listing.health == Health::Healthy;
    let Listing { connections, growth, weight, .. } = *listing;
    GatewayCandidate { is_healthy, proximity, connections, growth, weight }
}

#[cfg(test)]
mod tests {
    use fanout::tail::GatewayId;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn listing(id: u64) -> Listing {
        Listing {
            id: GatewayId(id),
            tcp: format!("gw{id}:7400"),
            websocket: String::new(),
            zone: String::new(),
            networks: Vec::new(),
            weight: 100,
            connections: 0,
            growth: 0,
            health: Health::Healthy,
        }
    }

    fn record(directory: &GatewayDirectory, listing: Listing, age: Duration, now: Instant) {
        directory.record(vec![listing.encode(age)], ListingSource::FirstHand, now);
    }

    fn listed_ids(directory: &GatewayDirectory, now: Instant) -> Vec<u64> {
        let client = ClientLocation { address: [192, 0, 2, 1].into(), zone: "", requested_host: None };
        directory.rank_gateways_for_client(client, now, || 0.5).iter().map(|listing| listing.id.0).collect()
    }

    #[test]
    fn a_silent_gateway_leaves_every_directory_within_five_seconds() {
        let ([core, peer, gateway], start) = (<[GatewayDirectory; 3]>::default(), Instant::now());
        record(&core, listing(1), Duration::ZERO, start);
        for now in (1..=4).map(|seconds| start + seconds * SECOND) {
            peer.record(
                core.own_and_received_listings(&[ListingSource::FirstHand], now).listings,
                ListingSource::Relayed,
                now,
            );
            gateway.record(
                peer.own_and_received_listings(&[ListingSource::Relayed], now).listings,
                ListingSource::Relayed,
                now,
            );
            assert_eq!(peer.own_and_received_listings(&[ListingSource::FirstHand], now).listings, []);
            assert_eq!(listed_ids(&gateway, now), [1]);
        }
        for directory in [core, peer, gateway] {
            assert!(listed_ids(&directory, start + 5 * SECOND).is_empty());
        }
    }

    #[test]
    fn an_older_listing_does_not_bring_a_draining_gateway_back() {
        let (directory, now) = (GatewayDirectory::default(), Instant::now());
        record(&directory, listing(1), 2 * SECOND, now);
        record(&directory, Listing { health: Health::Draining, ..listing(1) }, Duration::ZERO, now);
        record(&directory, listing(1), SECOND, now);
        assert!(listed_ids(&directory, now).is_empty());
    }

    #[test]
    fn a_gateway_is_listed_once_and_only_with_an_address_and_a_weight() {
        let (directory, now) = (GatewayDirectory::default(), Instant::now());
        directory.set_own_listing_source(|_| Some(Listing { weight: 0, ..listing(1) }));
        let without_address = Listing { tcp: String::new(), ..listing(2) };
        for other in [listing(1), without_address, listing(3), Listing { id: GatewayId(4), ..listing(3) }] {
            record(&directory, other, Duration::ZERO, now);
        }
        assert_eq!(listed_ids(&directory, now), [3]);
    }

    #[test]
    fn the_directory_and_the_list_are_bounded_and_invalid_listings_are_ignored() {
        let (directory, now) = (GatewayDirectory::default(), Instant::now());
        let valid = listing(1).encode(Duration::ZERO);
        let invalid = vec![
            proto::Listing { tcp: "a".repeat(1000), ..valid.clone() },
            proto::Listing { networks: vec!["everywhere".into()], ..valid.clone() },
            proto::Listing { age_ms: u64::MAX, ..valid },
        ];
        directory.record(invalid, ListingSource::Relayed, now);
        assert!(directory.others.lock().is_empty());
        (0..1000).for_each(|id| record(&directory, listing(id), Duration::ZERO, now));
        assert_eq!(directory.others.lock().len(), GATEWAYS_MAX);
        assert_eq!(listed_ids(&directory, now).len(), LISTED_MAX);
        record(&directory, listing(1000), Duration::ZERO, now + 5 * SECOND);
        assert_eq!(listed_ids(&directory, now + 5 * SECOND), [1000]);
    }
}
