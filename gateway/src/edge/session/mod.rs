//! All of a gateway's connections, and the work that involves several connections, such as message delivery.
//!
//! | File | Contents |
//! |---|---|
//! | `gateway`, `registry` | [`Gateway`], and its table of connections |
//! | `authentication`, `revocation` | token and session checks, and closing the connections of a revoked key |
//! | `catch_up` | subscribing an attached connection, and sending it what it missed |
//! | `core_handle` | the calls that a core makes to its gateway |
//! | `deliver`, `scheduler`, `wake` | live delivery: queueing records, ordering recipients, waking drivers |
//! | `rooms` | following rooms for their viewers |
//! | `metrics`, `admin_refusals` | the gateway's counters and latency histograms |

mod admin_refusals;
mod authentication;
pub(crate) mod catch_up;
mod core_handle;
mod deliver;
mod gateway;
mod listing;
mod metrics;
mod registry;
mod revocation;
mod rooms;
mod scheduler;
mod wake;

pub(crate) use admin_refusals::{count_admin_refusal, is_admin_token, register_admin_refusals};
pub(crate) use gateway::ConnectionGuard;
pub use gateway::Gateway;
pub(crate) use rooms::PendingWatch;
