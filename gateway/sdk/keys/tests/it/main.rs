//! The tests of `skein-keys`.
#![allow(clippy::unwrap_used)]

mod conflicts;
mod damage;
mod dishonest_member;
mod dishonest_server;
mod files;
mod large_group;
mod model;
mod published;
mod recovery_key;
mod rollback;
mod support;
