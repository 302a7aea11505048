//! The types that requests, server pushes and sessions share, each with its conversion from the generated protobuf
//! message. They use newtypes in place of bare numbers. A type that only one feature's requests use is defined beside
//! those requests.

mod account;
mod call;
mod change;
mod conversation;
mod cursor;
mod interest;
mod member;
mod message;
mod record;
mod redacted;
mod signal;
mod stream;
mod thread;
mod unreadable;

pub(crate) use account::read_claims;
pub use account::{Tokens, User};
pub use call::{Call, CallAccess, CallId, CallPush, CallSignal, CallState, CallSummary, IceServer, LiveKitAccess};
pub use conversation::Conversation;
pub use cursor::Step;
pub use interest::{Head, Interest};
pub use member::Receipt;
pub use message::{Outgoing, SendOutcome, Stored};
pub use record::{HistoryPage, HistoryQuery, Membership, MessageChange, Recalled, Record};
pub use redacted::Redacted;
pub use signal::{Signal, SignalKind};
pub use stream::{StreamPiece, StreamSnapshot, StreamState};
pub(crate) use thread::ThreadedHistoryReply;
pub use thread::{ThreadPage, ThreadRoots, ThreadSummary, ThreadedPage};
pub use unreadable::Unreadable;
