//! Tells the user what to try once the demo is running.
//!
//! Invariant: every command works as printed, from any directory and without `skein` on the path.

use std::net::SocketAddr;

use gateway::node::DEMO_ACCOUNTS;
use logstore::id::ConversationId;
use logstore::io::private::quote_for_shell;

use crate::harness::local::LocalNode;

/// Suggests commands. They name the server, because a saved profile may name another.
pub fn commands(node: &LocalNode) -> std::io::Result<String> {
    let [(name, password), (peer, _), ..] = DEMO_ACCOUNTS;
    let skein = format!("{} --server {}", quote_for_shell(&std::env::current_exe()?), node.listen);
    let lines = [
        "demo: verified. The node keeps running; Ctrl-C stops it. In another terminal:".to_owned(),
        format!("  echo {password} | {skein} login {name} --password-stdin"),
        format!("  {skein} send --to {peer} 'hello'"),
        format!("  {skein} history --with {peer}"),
        format!("  {skein} health --data-dir {}", quote_for_shell(&node.data_dir)),
    ];
    Ok(lines.join("\n"))
}

/// Explains how to sign in to the admin page.
pub fn admin_page(http: SocketAddr, key: &str) -> String {
    format!("demo: to see the admin page, open http://{http}/admin and sign in with this service key:\n  {key}")
}

/// Gives the address of a room's public page.
pub fn room_page(http: SocketAddr, room: ConversationId) -> String {
    format!("demo: anyone can watch a room without logging in, at http://{http}/#/room/{room}")
}

/// Explains how two people log in to the web client, and ends with its URL. The windows of one browser profile share a
/// login, so the second person needs a private window.
pub fn web_client(http: SocketAddr) -> String {
    let [(first, first_password), (second, second_password), ..] = DEMO_ACCOUNTS;
    [
        "demo: two people can talk in the web client. Open the URL below twice:".to_owned(),
        format!("  in a browser window, log in as {first} with the password {first_password}"),
        format!("  in a private window or another browser, log in as {second} with the password {second_password}"),
        format!("  http://{http}/"),
    ]
    .join("\n")
}
