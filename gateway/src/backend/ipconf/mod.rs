//! IPConf: the list of gateways that a client may connect to, best first.
//!
//! Every process keeps a [`GatewayDirectory`] in memory, and answers from it alone. Nothing goes through the log, so
//! no quorum is needed. The directories are refreshed every [`REFRESH_INTERVAL`]:
//!
//! ```text
//!   gateway ──its own listing──▶ core node ◀──first-hand listings──▶ other nodes
//!           ◀──all listings─────
//! ```
//!
//! | File | Contents |
//! |---|---|
//! | `listing` | what a gateway reports about itself |
//! | `directory` | the listings that a process knows, and their expiry |
//! | `ranking` | the order of the gateways for one client: a pure function |
//! | `peers` | the exchange between nodes. The exchange with a standalone gateway is in `link` and `remote` |
//!
//! Invariants:
//!
//! - A listing keeps its age when it is passed on, so a silent gateway leaves all directories at the same time.
//! - A node passes only first-hand listings to other nodes, so no listing travels in a circle.
//! - A process of an older release refuses the exchange as unknown. Its gateways are then not listed.

mod directory;
mod listing;
mod peers;
mod ranking;
#[cfg(test)]
mod simulation;

use std::time::Duration;

pub(crate) use directory::{ClientLocation, GatewayDirectory, ListingSource};
pub(crate) use listing::{GrowthMeter, Health, Listing};
pub(crate) use peers::{LISTINGS_REQUEST, fetch_listings_from_peers, listings_for_peer};

/// How often a process fetches the gateway listings, and how often a standalone gateway sends its own listing.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one exchange of gateway listings (addresses, health and load) with another process.
pub(crate) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// The age at which a listing (a gateway's report of its addresses and load) expires.
const LISTING_LIFETIME: Duration = Duration::from_millis(4500);

// A listing (a gateway's report of its addresses and load) passes through two core nodes on its way to another gateway.
// It waits for up to one refresh interval at each of those three processes, and must not expire before the next listing
// arrives.
const _: () = assert!(LISTING_LIFETIME.as_millis() > 4 * REFRESH_INTERVAL.as_millis());
