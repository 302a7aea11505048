//! The parts of `docs/protocol/encryption.md` that the server checks: credentials, the headers of entries, and signatures.
//!
//! The crate decrypts nothing, so the server links no MLS library. Clients use it through `skein-keys`, which also has
//! its tests.

mod authorization;
mod credential;
mod device_id;
mod error;
#[doc(hidden)]
pub mod file;
mod header;
mod message;
#[doc(hidden)]
pub mod primitives;

pub use authorization::Authorization;
pub use credential::{Credential, Identity};
pub use device_id::DeviceId;
pub use error::Error;
#[doc(hidden)]
pub use error::require;
pub use header::{Header, KeyId};
pub use message::{ENVELOPE_OVERHEAD_BYTES, Origin, SignedMessage};
