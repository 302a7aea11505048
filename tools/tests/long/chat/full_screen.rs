//! The full-screen mode: chatting, working offline, and what survives a kill.

use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;
use skein_test_support::has_programs;

use super::terminal::TestTerminal;
use super::{send_to_alice, start_node};
use crate::support::test_node::TestNode;

/// Opens the chat of `user`, and in it their 1:1 with `peer`.
fn open_chat(node: &TestNode, user: &str, peer: &str) -> TestTerminal {
    let mut terminal = TestTerminal::run(node, &format!("chat --profile {user}"));
    terminal.wait_for(&["● online", "welcome"]);
    terminal.press(&format!("/open {peer}\r"));
    terminal.wait_for(&[&format!("▌{peer}")]);
    terminal
}

#[test]
fn two_users_chat_and_see_receipts_replies_edits_reactions_and_recalls() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    node.run(&["friend", "request", "bob", "--profile", "alice"]).done();
    node.run(&["friend", "accept", "alice", "--profile", "bob"]).done();
    let (mut alice, mut bob) = (open_chat(&node, "alice", "bob"), open_chat(&node, "bob", "alice"));
    alice.press("你世界 🦆\x01\x1b[C好\r");
    bob.wait_for(&["│   你好世界 🦆"]);
    alice.wait_for(&["你好世界 🦆 ✓ read"]);
    alice.press("\x13e\x7fagain\r");
    bob.wait_for(&["你好世界 again (edited)"]);
    bob.press("\x13+\r");
    alice.wait_for(&["👍 1"]);
    bob.press("\x13ran answer\r");
    alice.wait_for(&["┌ alice: 你好世界 again", "an answer"]);
    alice.press("\x13\x1b[Ady");
    for terminal in [&mut alice, &mut bob] {
        terminal.wait_until_gone("你好世界");
        terminal.wait_for(&["(removed)"]);
    }
    alice.press("last words\r/quit\r");
    alice.wait_for_clean_exit();
    bob.wait_for(&["last words"]);
    bob.signal(Signal::TERM);
    bob.wait_for_clean_exit();
}

#[test]
fn the_chat_starts_offline_and_a_queued_message_survives_a_kill_and_is_sent_once() {
    if !has_programs(&["script"]) {
        return;
    }
    let mut node = start_node();
    send_to_alice(&node, "我们明天去北京开会");
    let mut alice = open_chat(&node, "alice", "bob");
    alice.wait_for(&["│   我们明天去北京开会"]);
    node.kill();
    alice.wait_for(&["○ offline"]);
    alice.press("first\r");
    alice.wait_for(&["first (queued)"]);
    alice.signal(Signal::KILL);
    alice.wait_for(&["exit 137"]);

    let mut alice = TestTerminal::run(&node, "chat --profile alice");
    alice.wait_for(&["○ offline · 1 queued", "▌bob", "│   我们明天去北京开会", "first (queued)"]);
    alice.press("\x06北京");
    alice.wait_for(&["1/1", "bob: 我们明天去北京开会"]);
    alice.press("\r\x1b[B/open carol\r");
    alice.wait_for(&["not connected to the server"]);
    alice.press("\t/open bob\rsecond\r/quit\r");
    alice.wait_for_clean_exit();
    alice.wait_for(&["queued messages: 2"]);

    let mut alice = TestTerminal::run(&node, "chat --profile alice");
    alice.wait_for(&["○ offline · 2 queued"]);
    node.start();
    alice.wait_for(&["● online", "second ✓ sent"]);
    assert_eq!(node.texts(), ["我们明天去北京开会", "first", "second"]);
}

#[test]
fn scrolling_up_reads_older_history_from_the_server_at_any_size() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    let lines: String = (1..=450).map(|number| format!("number {number}.\n")).collect();
    node.run_with_input(&["chat", "--with", "alice", "--profile", "bob"], lines.as_bytes()).done();
    let mut alice = open_chat(&node, "alice", "bob");
    alice.wait_for(&["│   number 450."]);
    alice.resize(40, 60);
    alice.wait_for(&["number 400.", "number 450."]);
    assert!(!alice.screen().contains("welcome"), "a narrow screen has no list");
    while !alice.screen().contains("number 1.") {
        let top_number = |screen: &str| screen.lines().find(|row| row.contains("number")).map(str::to_owned);
        let before = top_number(&alice.screen());
        alice.press("\x1b[5~");
        alice.wait_until("an older page", |screen| top_number(screen) != before);
    }
}

#[test]
fn a_group_is_created_and_a_mention_is_counted() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    let (mut alice, mut bob) = (open_chat(&node, "alice", "bob"), open_chat(&node, "bob", "alice"));
    alice.press("/group 周末爬山\r");
    alice.wait_for(&["▌周末爬山", "1 member"]);
    alice.press("/invite nobody\r");
    alice.wait_for(&["there is no account named"]);
    alice.press("/invite bob\r");
    alice.wait_for(&["bob joined", "2 members"]);
    alice.press("@bob, coming?\r/pin\r/mute\r");
    alice.wait_for(&["↑ 周末爬山", "muted"]);
    bob.wait_for(&["周末爬山", "@(1)"]);
    bob.press("\x14爬山\r");
    bob.wait_for(&["│   @bob, coming?"]);
    alice.wait_for(&["✓ read by 1"]);
    bob.press("/members\r");
    bob.wait_for(&["Members: 2 of 2", "alice (owner)"]);
    bob.press("q/leave\r");
    alice.wait_for(&["bob left"]);
}

#[test]
fn a_refused_message_is_kept_until_it_is_retried_or_discarded() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    let mut alice = open_chat(&node, "alice", "bob");
    alice.press(&format!("\x1b[200~{}\x1b[201~\r", "x".repeat(20_000)));
    alice.wait_for(&["not sent: too_long", "1 not sent"]);
    alice.press("/discard\r");
    alice.wait_until_gone("not sent");
    node.run(&["friend", "block", "alice", "--profile", "bob"]).done();
    alice.press("let me in\r");
    alice.wait_for(&["1 not sent"]);
    node.run(&["friend", "unblock", "alice", "--profile", "bob"]).done();
    alice.press("/retry\r");
    alice.wait_for(&["let me in ✓ sent"]);
    assert_eq!(node.texts(), ["let me in"]);
    node.run(&["friend", "block", "alice", "--profile", "bob"]).done();
    alice.press("again\r");
    alice.wait_for(&["1 not sent"]);
    alice.press("/unsend\r");
    alice.wait_for(&["> again"]);
    alice.wait_until_gone("not sent");
}

#[test]
fn a_friend_request_appears_under_notifications() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    node.run_with_input(&["register", "zoe", "--password-stdin"], b"correct-horse\n").done();
    let mut alice = open_chat(&node, "alice", "bob");
    node.run(&["friend", "request", "alice", "--profile", "zoe"]).done();
    alice.wait_for(&["Notifications"]);
    alice.press("\x14notif\rhello\r");
    alice.wait_for(&["• zoe sent you a friend request", "notifications cannot be answered here", "> hello"]);
}

#[test]
fn a_message_cannot_control_the_terminal() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    let mut alice = open_chat(&node, "alice", "bob");
    send_to_alice(&node, "\x1b]0;title\x07\u{9b}2J\u{202e}end");
    alice.wait_for(&["\\u{1b}]0;title\\u{7}\\u{9b}2J\\u{202e}end"]);
    for control in ["\x1b]", "\x07", "\u{9b}", "\u{202e}"] {
        assert!(!alice.has_received(control), "{control:?}");
    }
}

#[test]
fn the_local_database_has_owner_only_permissions_and_is_deleted_on_logout() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    let store = node.path("config/skein/alice.sqlite");
    let leave_chat = |mut terminal: TestTerminal| {
        terminal.press("\x04");
        terminal.wait_for_clean_exit();
    };
    leave_chat(open_chat(&node, "alice", "bob"));
    node.sign_in("alice");
    assert_eq!(store.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    node.run_with_input(&["login", "bob", "--password-stdin", "--profile", "alice"], b"bob-demo\n").done();
    assert!(!store.exists(), "another user has signed in to the profile");
    leave_chat(open_chat(&node, "bob", "alice"));
    node.run(&["logout", "--profile", "bob"]).done();
    assert!(!node.path("config/skein/bob.sqlite").exists());
}

#[test]
fn a_chat_whose_session_is_ended_elsewhere_exits_and_leaves_no_messages() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    node.run_with_input(&["login", "alice", "--password-stdin", "--profile", "phone"], b"alice-demo\n").done();
    send_to_alice(&node, "marzipan");
    let mut alice = open_chat(&node, "alice", "bob");
    alice.wait_for(&["│   marzipan"]);
    node.run(&["session", "end", "--others", "--profile", "phone"]).done();
    alice.wait_for(&["session_over", "settings restored"]);
    for file in ["alice.sqlite", "alice.sqlite-wal"] {
        let bytes = std::fs::read(node.path(&format!("config/skein/{file}"))).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains("marzipan"), "{file}");
    }
}

#[test]
fn without_a_terminal_or_with_a_damaged_store_the_error_says_so() {
    if !has_programs(&["script"]) {
        return;
    }
    let node = start_node();
    assert!(node.run(&["chat"]).ended_with(2).stderr_text().contains("needs a terminal"));
    std::fs::write(node.path("config/skein/alice.sqlite"), "not a database, but long enough to have a header").unwrap();
    let mut alice = TestTerminal::run(&node, "chat --profile alice");
    alice.wait_for(&["cannot open the store", "exit 1, settings restored"]);
}
