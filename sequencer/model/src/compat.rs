//! Former names of items in the crate root. They keep compiling, but are hidden from the documentation.

pub use crate::PresenceStatus as Standing;
pub use crate::RequestError as Fault;
