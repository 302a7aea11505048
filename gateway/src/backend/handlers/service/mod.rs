//! Handlers for the backend API: service keys, the user directory, the control of accounts and system messages.

pub(crate) mod account;
pub(crate) mod key;
pub(crate) mod system;
pub(crate) mod user;
