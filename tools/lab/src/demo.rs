//! `skein demo`: an end-to-end demonstration in one command.
//!
//! Starts a dev node as a child process, replays a sample of invented chat, verifies the result and leaves the node
//! running.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args as ClapArgs;
use gateway::node::DEMO_ACCOUNTS;

use crate::common::admin::AdminArgs;
use crate::common::exit::Outcome;
use crate::common::output::GlobalOptions;
use crate::harness::local::LocalNode;
use crate::load::chat::Chat;
use crate::platform::require_linux;
use crate::replay;

/// About 500 invented messages in many languages and scripts.
const SAMPLE_CHAT: &[u8] = include_bytes!("../../sample/sample.jsonl");
/// Default client and HTTP ports. Free ports are used instead if these are taken.
const DEFAULT_PORTS: (u16, u16) = (7400, 7401);

/// Arguments of `skein demo`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "Examples:\n  \
    skein demo\n  \
    skein demo --file chat.jsonl.gz --data-dir ./skein-data\n  \
    skein demo --exit")]
pub struct Args {
    /// Chat file to replay instead of the invented sample: JSON lines, plain or gzip
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The node's data directory [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Stop the node at the end instead of leaving it running
    #[arg(long)]
    exit: bool,
}

/// Runs the command.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    require_linux("demo", "epoll")?;
    let chat = match &args.file {
        Some(file) => Chat::open(file).with_context(|| file.display().to_string())?,
        None => Chat::read(SAMPLE_CHAT).context("cannot parse the built-in sample chat")?,
    };
    let node = LocalNode::start(args.data_dir.as_deref(), Some(DEFAULT_PORTS.0), Some(DEFAULT_PORTS.1))?;
    eprintln!("demo: a dev node is running, clients {}, http http://{}", node.listen, node.http);
    eprintln!("demo: the node's data is in {}; every acknowledged message is fsynced", node.data_dir.display());
    if (node.listen.port(), node.http.port()) != DEFAULT_PORTS {
        eprintln!(
            "demo: ports {} and {} were not both free, so the node uses others",
            DEFAULT_PORTS.0, DEFAULT_PORTS.1
        );
    }
    eprintln!(
        "demo: replaying {} messages of {} conversations as their {} senders",
        chat.messages.len(),
        chat.conversations.len(),
        chat.users.len()
    );
    let admin = AdminArgs { data_dir: Some(node.data_dir.clone()), admin_key: None };
    let report = replay::replay(chat, &admin, &globals.with_local_server(node.listen), None, None)?;
    replay::print(&report, globals.output)?;
    replay::verdict(&report)?;
    if args.exit {
        node.drain()?;
        eprintln!("demo: the replayed chat was verified; the node is stopped");
        return Ok(());
    }
    eprintln!(
        "{}",
        suggested_commands(&node.listen.to_string(), node.listen.port() == DEFAULT_PORTS.0, &node.data_dir)
    );
    eprintln!("{}", web_client_login_instructions(node.http));
    Ok(node.wait()?)
}

/// Explains how two people log in to the web client, and ends with its URL. The windows of one browser profile share a
/// login, so the second person needs a private window.
fn web_client_login_instructions(http: SocketAddr) -> String {
    let [(first, first_password), (second, second_password), ..] = DEMO_ACCOUNTS;
    [
        "demo: two people can talk in the web client. Open the URL below twice:".to_owned(),
        format!("  in a browser window, log in as {first} with the password {first_password}"),
        format!("  in a private window or another browser, log in as {second} with the password {second_password}"),
        format!("  http://{http}/"),
    ]
    .join("\n")
}

/// Returns suggested commands to try next.
fn suggested_commands(server: &str, usual: bool, data_dir: &Path) -> String {
    let ((name, password), (peer, _)) = (DEMO_ACCOUNTS[0], DEMO_ACCOUNTS[1]);
    let server = if usual { String::new() } else { format!(" --server {server}") };
    [
        "demo: verified. The node keeps running; Ctrl-C stops it. In another terminal:".to_owned(),
        format!("  echo {password} | skein{server} login {name} --password-stdin"),
        format!("  skein{server} send --to {peer} 'hello'"),
        format!("  skein{server} history --with {peer}"),
        format!("  skein{server} health --data-dir {}", data_dir.display()),
    ]
    .join("\n")
}
