//! `skein chat`, and the other commands that show messages, in a pseudo-terminal, against a real node.

mod full_screen;
mod line_mode;
mod search;
mod streams;
mod terminal;

use crate::support::test_node::TestNode;

/// Starts a node at which Alice and Bob each have a profile.
fn start_node() -> TestNode {
    let node = TestNode::new();
    node.sign_in("alice");
    node.sign_in("bob");
    node
}

/// Sends a text from Bob to Alice.
fn send_to_alice(node: &TestNode, text: &str) {
    node.run(&["send", "--to", "alice", text, "--profile", "bob"]).done();
}
