//! The line mode: line editing and `/help` on a terminal, and neither from a pipe.

use skein_test_support::has_programs;

use super::terminal::TestTerminal;
use super::{send_to_alice, start_node};

#[test]
fn arrow_keys_edit_the_line_and_help_is_not_sent() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    let mut alice = TestTerminal::run(&node, "chat --with bob --profile alice");
    alice.wait_for(&["signed in as alice", "\n>"]);
    alice.press("你世界🦆\x1b[D\x1b[D\x1b[D好\r");
    alice.press("\x1b[A\x7f!\r/help\r");
    alice.wait_for(&["> 你好世界🦆", "> 你好世界!", "/quit, Ctrl-D", "Recall what you have sent"]);
    alice.press("\x1b[200~two\rlines\x1b[201~\r//help\r\x04");
    alice.wait_for_clean_exit();
    assert_eq!(node.texts(), ["你好世界🦆", "你好世界!", "two\nlines", "/help"]);
}

#[test]
fn an_incoming_message_is_printed_above_the_line_that_is_being_typed() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    let mut alice = TestTerminal::run(&node, "chat --with bob --profile alice");
    alice.wait_for(&["\n>"]);
    alice.press(&format!("{}unfinished", "#".repeat(100)));
    alice.wait_for(&["unfinished"]);
    send_to_alice(&node, "interruption\x1b]0;title\x07");
    alice.wait_until("the message and then the line", |screen| {
        screen.split_once("bob: interruption\\u{1b}]0;title").is_some_and(|(_, below)| below.contains("unfinished"))
    });
    assert_eq!(alice.screen().matches('#').count(), 100, "{}", alice.screen());
    assert!(!alice.has_received("\x1b]0;"));
    alice.press("\x03");
    alice.wait_for_clean_exit();
}

#[test]
fn a_pipe_sends_its_lines_unchanged() {
    let node = start_node();
    let args = ["chat", "--with", "bob", "--profile", "alice"];
    let output = node.run_with_input(&args, b"/help\na\x1b[Db\n/quit\nnot sent\n").done();
    assert_eq!(node.texts(), ["/help", "a\x1b[Db"]);
    assert!(!output.to_string().contains('\x1b'), "{output}");
}
