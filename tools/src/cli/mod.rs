//! Commands that run, use and administer a server.
//!
//! [`server`], [`config`], [`diagnostics`] and [`push`] read a node's configuration. [`user`] has the commands of a signed-in user,
//! [`admin`] those that need the admin key, and [`cluster`] those that act on a whole cluster.
//! [`help`] lists all commands in groups, and [`documentation`] generates completions and manual pages.

pub mod admin;
pub mod cluster;
pub mod config;
pub mod diagnostics;
pub mod documentation;
pub mod help;
pub mod push;
pub mod server;
pub mod user;
