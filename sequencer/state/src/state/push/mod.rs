//! Push notifications: the tokens of users' devices, and the positions of the log followers that send notifications and
//! webhooks.

pub(super) mod follower;
pub(super) mod token;
