//! Handlers for groups: `membership` creates groups and changes their members, `ban` keeps users out, `room` serves
//! watchers, and `settings` does everything else.

pub(crate) mod ban;
pub(crate) mod membership;
pub(crate) mod room;
pub(crate) mod settings;
