//! Groups. Every change to a group is appended to its conversation as a record, and is authorized by the acting user's
//! role at the time it is applied.
//!
//! `membership` creates groups and changes their members, and `succession` finds the next owner. `edit` applies all
//! other changes, with the rules of `pins`, `slow_mode` and `announcement`. `signals` notifies non-members who are
//! affected by a change. `former_members` hides later changes from users who have left. `ban` keeps users out.
//! `room` opens a group to watchers.

mod announcement;
mod ban;
mod edit;
mod former_members;
pub(super) mod membership;
pub(super) mod pins;
mod room;
mod signals;
pub(super) mod slow_mode;
pub(super) mod succession;
