//! The state machine's handling of conversations. The `direct` module opens a 1:1 conversation, which involves several
//! shards. `direct_edit` applies changes to a 1:1, and `expiry` handles disappearing messages.

pub(super) mod direct;
mod direct_edit;
mod expiry;
mod strangers;
