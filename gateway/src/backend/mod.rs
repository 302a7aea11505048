//! The core role, and a gateway's interface to it. A core stores, orders and delivers messages.
//!
//! ```text
//!   edge ──Core──▶ combined ───────────────────────────────┬─▶ handlers ──▶ local ──▶ fanout, sequencer
//!              └─▶ remote ──▶ link ~ network ~ link server ─┘
//! ```
//!
//! | Module | Contents |
//! |---|---|
//! | `core`, `caller`, `missed` | the [`Core`] trait, through which a gateway makes every request |
//! | `handles`, `entry_encoder` | the other direction: what a core needs from a gateway and its connections |
//! | `local` | this process's services, shards and metadata |
//! | `handlers` | one function per operation, grouped by feature |
//! | `combined`, `remote` | [`Core`] on a node, and in a standalone gateway |
//! | `in_process` | the calls into this process's core, from `combined` and from the link server |
//! | `source` | the replica that each shard's live deliveries come from |
//! | `per_shard` | state for each shard, which grows when shards split |
//! | `ipconf` | the list of gateways that clients may connect to |
//! | `link` | the protocol between a gateway process and a core process |
//! | `request_id`, `trace_context` | what connects a request's log events and spans in both processes |
//!
//! Invariant: nothing here imports `edge`. Handlers see a [`Caller`], never a connection or a session.

mod caller;
pub(crate) mod combined;
mod core;
mod entry_encoder;
pub(crate) mod handlers;
mod handles;
mod in_process;
pub(crate) mod ipconf;
pub(crate) mod link;
pub(crate) mod local;
mod missed;
mod per_shard;
pub(crate) mod remote;
mod request_id;
mod session_check;
pub(crate) mod settings;
mod source;
mod trace_context;

pub(crate) use self::core::{
    Answer, Core, Cursors, SubscribeError, is_presence_request, merge_refusals, runs_where_device_is, unknown_operation,
};
pub(crate) use caller::Caller;
pub(crate) use entry_encoder::{EncodedEntry, EntryEncoder, RecordSpan};
pub(crate) use handlers::cursors_reply;
pub(crate) use handles::{ConnectionHandle, GatewayHandle, Resuming};
pub(crate) use missed::{Missed, MissedPart};
pub(crate) use per_shard::PerShard;
pub(crate) use request_id::RequestId;
pub(crate) use session_check::SessionCheckBody;

/// Lists what needs an operator soon in this process, as text.
pub(crate) type Warnings = std::sync::Arc<dyn Fn() -> Vec<String> + Send + Sync>;
