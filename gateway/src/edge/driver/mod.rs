//! Serves one client connection. A state machine makes the decisions, and a task does the I/O.
//!
//! | File | Contents |
//! |---|---|
//! | `task`, `read_buffers` | the event loop that reads frames and writes queued output |
//! | `pacing` | keeps a catch-up out of the kernel's send buffer |
//! | `state_machine` | phases and timeouts, without I/O |
//! | `freeze` | whether the process has just resumed from a freeze |
//! | `before_hello` | frame sizes for clients that have not authenticated |
//! | `hello`, `renewal`, `request` | the handshake, token renewal, and the dispatch of all other requests |
//! | `send_round`, `send`, `pipeline`, `resend` | the send path: batching, message numbering, and resending after a failover |
//! | `single_request` | a connection without a socket, for the HTTP API |

mod before_hello;
mod freeze;
mod hello;
mod pacing;
mod pipeline;
mod read_buffers;
mod renewal;
mod request;
mod resend;
mod send;
mod send_round;
mod single_request;
mod state_machine;
mod task;
mod write_coalescing;

pub(crate) use before_hello::{LargeFrameBuffering, SMALL_FRAME_BYTES};
pub(crate) use pacing::ClientStream;
pub(crate) use single_request::SingleRequest;
pub(crate) use state_machine::draining_error;
pub(crate) use task::run_connection_until_closed;
