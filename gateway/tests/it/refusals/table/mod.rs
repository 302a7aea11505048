//! Lists, in operation order, requests that each operation must refuse: at least one for each error code in its row of
//! the operation table. `tested_elsewhere` lists the error codes that a simple request cannot cause.

mod groups_and_contacts;
mod messages;
mod others;
mod tested_elsewhere;

use fanout::Code;

pub use tested_elsewhere::ELSEWHERE;

/// The name of the test user who sends a request. Ada owns the test's groups, Cam is an admin of `$group`, and Ben is a
/// member. Eve has blocked Ada, has left the group `$left`, and is a stranger to the other groups and users. Fay has
/// asked to join `$asking` and withdrawn the request. The group `$full` has invited Fay, and Eve has asked to join it.
/// Hal's account is disabled, and Ida's is deleted. `boss` is an administrator. Ada owns `$bot`, and `$sender` is that
/// bot's API key with the `send` scope. `shop` is a service key with the `act-as` scope, and `shop as ben` is
/// that key acting as Ben.
pub type By = &'static str;

/// An operation and the requests that it must refuse. Each request is (caller, body, expected error code). Words that
/// start with `$` are placeholders for objects that the test has created.
pub type Refusals = (&'static str, &'static [(By, &'static str, Code)]);

/// Returns all refusal cases, in operation order.
pub fn table() -> impl Iterator<Item = &'static Refusals> {
    [messages::TABLE, groups_and_contacts::TABLE, others::TABLE].into_iter().flatten()
}
