//! A node's connections and their shared state.

mod admitting;
pub(crate) mod deliver;
mod figures;
mod gateway;
mod handout;
mod registry;
mod tokens;
mod wake;

pub(crate) use gateway::Entered;
pub use gateway::Gateway;
pub(crate) use registry::{PLACES_MAX, place_of};
pub use tokens::{Claims, Issued, Role, Tokens, Verifier};
