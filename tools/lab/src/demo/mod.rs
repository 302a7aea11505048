//! `skein demo`: an end-to-end demonstration in one command.
//!
//! Starts a dev node as a child process, replays a sample of invented chat and verifies the result. It then gives the
//! demo accounts some conversations (`script`, `seed`), prints `instructions` and leaves the node running.
//!
//! Invariant: a data directory gets the built-in content once, however often the demo is run or killed.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args as ClapArgs;
use gateway::wire::operation::Operation;
use gateway::wire::proto;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::common::runtime::block_on;
use crate::harness::child::Setting;
use crate::harness::local::LocalNode;
use crate::load::chat::Chat;
use crate::platform::require_linux;
use crate::replay;
use script::Script;

mod instructions;
mod script;
mod seed;

/// About 500 invented messages in many languages and scripts.
const SAMPLE_CHAT: &[u8] = include_bytes!("../../../sample/sample.jsonl");
/// The sample's first sender up to release 0.2.0, which named its users and groups by UUIDs.
const OLD_SAMPLE_SENDER: &str = "44b28d4f-812d-5bdf-b213-ddca6b00c635";
/// Marks a data directory whose demo accounts have their conversations. What a user then edits or deletes stays so.
const SEEDED_MARKER_FILE: &str = "demo.seeded";
/// The name of the service key for the admin page.
const OPERATOR_KEY_NAME: &str = "skein-demo";
/// The node has guests, search and Web Push. As a dev node, it creates the provider's key itself.
const SETTINGS: [Setting; 4] = [
    ("abuse.guests", "true"),
    ("search.enabled", "true"),
    ("push.providers.web.kind", "webpush"),
    ("push.providers.web.subject", "mailto:demo@example.org"),
];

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
    /// The node's client port; a free one is used if it is taken or 0
    #[arg(long, value_name = "PORT", default_value_t = 7400)]
    port: u16,
    /// The node's HTTP port; a free one is used if it is taken or 0
    #[arg(long, value_name = "PORT", default_value_t = 7401)]
    http_port: u16,
}

/// Runs the command.
pub fn run(args: Args, globals: &GlobalOptions) -> Outcome {
    require_linux("demo", "epoll")?;
    let chat = match &args.file {
        Some(file) => Chat::open(file).with_context(|| file.display().to_string())?,
        None => Chat::read(SAMPLE_CHAT).context("cannot parse the built-in sample chat")?,
    };
    let demo = Demo::new(start_node(&args)?, globals);
    match args.file {
        Some(_) => demo.replay(chat, replay::unique_group_prefix())?,
        None => demo.replay_sample(chat)?,
    }
    demo.seed_demo_accounts()?;
    if args.exit {
        demo.node.drain()?;
        eprintln!("demo: the replayed chat was verified; the node is stopped");
        return Ok(());
    }
    demo.print_instructions()?;
    Ok(demo.node.wait()?)
}

fn start_node(args: &Args) -> anyhow::Result<LocalNode> {
    let http_port = Some(args.http_port).filter(|&port| port != args.port);
    let node = LocalNode::start_with(args.data_dir.as_deref(), Some(args.port), http_port, &SETTINGS, &[])?;
    eprintln!("demo: a dev node is running, clients {}, http http://{}", node.listen, node.http);
    eprintln!("demo: the node's data is in {}; every acknowledged message is fsynced", node.data_dir.display());
    for (wanted, used) in [(args.port, node.listen.port()), (args.http_port, node.http.port())] {
        if wanted != 0 && wanted != used {
            eprintln!("demo: port {wanted} is taken, so the node uses {used}");
        }
    }
    Ok(node)
}

/// A running node, and the options that connect to it.
struct Demo {
    node: LocalNode,
    admin: AdminArgs,
    globals: GlobalOptions,
}

impl Demo {
    fn new(node: LocalNode, globals: &GlobalOptions) -> Demo {
        let admin = AdminArgs { data_dir: Some(node.data_dir.clone()), admin_key: None };
        Demo { admin, globals: globals.with_local_server(node.listen), node }
    }

    /// Replays the sample. A replay needs new groups, so it uses a temporary node if this one has the sample already.
    fn replay_sample(&self, chat: Chat) -> Outcome {
        if self.has_account(&chat.users[0])? {
            // The earlier replay may have been interrupted.
            self.seed(&Script::of_chat(&chat))?;
        } else if !self.has_account(OLD_SAMPLE_SENDER)? {
            return self.replay(chat, String::new());
        }
        eprintln!("demo: this node has the sample already, so the replay uses a temporary node");
        Demo::new(LocalNode::start(None, None, None)?, &self.globals).replay(chat, String::new())
    }

    fn replay(&self, chat: Chat, group_prefix: String) -> Outcome {
        eprintln!(
            "demo: replaying {} messages of {} conversations as their {} senders",
            chat.messages.len(),
            chat.conversations.len(),
            chat.users.len()
        );
        let report = replay::replay(chat, group_prefix, &self.admin, &self.globals, None, None)?;
        replay::print(&report, self.globals.output)?;
        replay::verdict(&report)
    }

    fn has_account(&self, name: &str) -> Result<bool, Failure> {
        block_on(async {
            let (connection, _) = connect(&self.admin, &self.globals).await?;
            let request = proto::FindUsers { names: vec![name.to_owned()], ..Default::default() };
            Ok(!connection.call::<proto::FoundUsers>(Operation::AdminFindUsers, &request).await?.users.is_empty())
        })
    }

    fn seed_demo_accounts(&self) -> Outcome {
        let marker = self.node.data_dir.join(SEEDED_MARKER_FILE);
        if !marker.exists() && self.seed(&Script::of_demo_accounts()?)? {
            logstore::io::private::create(&marker).with_context(|| format!("cannot write {}", marker.display()))?;
        }
        Ok(())
    }

    fn seed(&self, scripts: &[Script]) -> Result<bool, Failure> {
        block_on(seed::seed(scripts, &self.admin, &self.globals))
    }

    fn print_instructions(&self) -> Outcome {
        let admin_page = match block_on(self.replace_operator_key()) {
            // Data at an old format level has no service keys, but the rest of the demo works.
            Err(Failure::Refused(error)) => format!("demo: warning: cannot create a key for the admin page: {error:#}"),
            key => instructions::admin_page(self.node.http, &key?),
        };
        let (commands, web_client) = (instructions::commands(&self.node)?, instructions::web_client(self.node.http));
        let room_page = match block_on(seed::find_room(&Script::of_demo_accounts()?, &self.admin, &self.globals)) {
            // On a used node, the room's owner may have left it or been disabled.
            Ok(None) | Err(Failure::Refused(_)) => String::new(),
            Ok(Some(room)) => instructions::room_page(self.node.http, room) + "\n\n",
            Err(failure) => return Err(failure),
        };
        eprintln!("\n{commands}\n\n{admin_page}\n\n{room_page}{web_client}");
        Ok(())
    }

    /// Creates the key for the admin page. That of an earlier run cannot be shown again, so it is revoked.
    async fn replace_operator_key(&self) -> Result<String, Failure> {
        let (connection, _) = connect(&self.admin, &self.globals).await?;
        let list: proto::ServiceKeyList =
            connection.call(Operation::ListServiceKeys, &proto::ListServiceKeys {}).await?;
        if list.keys.iter().any(|key| key.name == OPERATOR_KEY_NAME) {
            let request = proto::RevokeServiceKey { name: OPERATOR_KEY_NAME.into(), ..Default::default() };
            connection.call::<proto::RevokedServiceKey>(Operation::RevokeServiceKey, &request).await?;
        }
        let scopes = vec!["operator".into(), "reports".into()];
        let mut request = proto::CreateServiceKey { name: OPERATOR_KEY_NAME.into(), scopes };
        if let Ok(created) = connection.call::<proto::NewServiceKey>(Operation::CreateServiceKey, &request).await {
            return Ok(created.key);
        }
        // Data below format level 8 has no scope `reports`.
        request.scopes.truncate(1);
        Ok(connection.call::<proto::NewServiceKey>(Operation::CreateServiceKey, &request).await?.key)
    }
}
