//! Integration tests: nodes and gateways in this process over real sockets, the client library, and the tables of
//! operations, errors and limits.
//!
//! All these tests share one binary, because each additional test binary would be compiled and linked with the whole
//! server, which takes longer than running its tests.

#![allow(clippy::unwrap_used)]

mod abuse;
mod audit;
mod backend_api;
mod backend_users;
mod bad_input;
mod before_send;
mod bot;
mod client;
mod contact;
mod device_list;
mod encryption;
mod end_to_end;
mod entries_per_frame;
mod explain;
mod external_login;
mod group_calls;
mod http;
mod ipconf;
mod limits;
mod link_authentication;
mod media;
mod moderation;
mod node;
mod old_disk;
mod omitted_bounds;
mod place_index;
mod placed_presence;
mod placement;
mod plain_hooks;
mod presence;
mod protocol_page;
mod raw;
mod refusals;
mod remote_snapshot;
mod rooms;
mod rounds;
mod sign_out;
mod slow_link;
mod slow_reader;
mod sources;
mod standalone_gateway;
mod stopped_node;
mod token_renewal;
mod unopened;
mod websocket;
mod wire;

/// The allocator of the `skein` binary. Some versions of glibc do not reuse the aligned 19 MiB of a password hash.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
