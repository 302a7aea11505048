//! Push notifications for users who are not connected, and the HTTP client for calling other servers.
//!
//! [`Providers::open`] sets up the configured providers, each of which implements [`Provider`]. [`start`] then follows
//! the log of every shard that this node leads, and notifies each message's recipients at least once.

pub use crate::outbound::http::client::{Bounds, Caller, Http};
pub use crate::outbound::http::outcome::{AttemptResult, Pushed};
pub use crate::outbound::http::signed as webhook;
#[doc(hidden)]
pub use crate::outbound::livekit::LiveKit;
/// The former name of [`Notification`].
#[doc(hidden)]
pub use crate::outbound::push::Notification as Notice;
pub use crate::outbound::push::{InLog, Notification, Provider, ProviderOptions, Providers, PushTarget, options};
#[doc(hidden)]
pub use crate::outbound::push::{Retraction, RetractionCause, Ring, generate_web_push_key};
pub use crate::outbound::settings::{Secret, SetupError, read_secret};
pub use crate::service::push::worker::{PushOptions, WhoIsThere, start};
