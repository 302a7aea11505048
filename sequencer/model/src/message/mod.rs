//! The parts of a message besides its content: the extras that its sender adds, its later edits and reactions, and the
//! messages that it forwards.

mod call;
mod changes;
pub mod extras;
mod forwarded;
mod thread;

pub use call::CallInfo;
pub use changes::{Changes, ReactionCount};
pub use forwarded::{Forwarded, ForwardedMessage};
pub use thread::ThreadedExtras;
