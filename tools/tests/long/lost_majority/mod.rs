//! Recoveries from a lost majority, with real processes.

use crate::support::manual::Operator;

mod in_place;
mod one_node;

fn assert_fails(operator: &mut Operator, commands: &str, cause: &str) {
    let (has_succeeded, output) = operator.try_run(commands);
    assert!(!has_succeeded && output.contains(cause), "{commands}\n{output}");
}
