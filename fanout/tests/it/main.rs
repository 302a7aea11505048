//! Integration tests of the services and of live delivery, on real shards with a real journal, called the way a gateway
//! calls them.
#![allow(clippy::unwrap_used)]

mod accounts;
mod attach;
mod bans;
mod before_send;
mod bots;
mod calls;
mod changes;
mod conversations;
mod deletion;
mod edits;
mod few_shards;
mod forwards;
mod group_edits;
mod groups;
mod hooks;
mod key_uploads;
mod lifetimes;
mod limits;
mod lists;
mod media;
mod mentions;
mod messages;
mod moderation;
mod node;
mod paged;
mod pending;
mod people;
mod place_index;
mod placement;
mod privacy;
mod pushes;
mod quotes;
mod rates;
mod receipts;
mod removals;
mod rooms;
mod sim;
mod sources;
mod succession;
mod text;
mod threads;
mod unread;
mod world;

/// The allocator of the `skein` binary. Some versions of glibc do not reuse the aligned 19 MiB of a password hash.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
