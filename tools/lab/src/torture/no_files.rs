//! Makes a node that can open no file need one, by filling its journal with messages that are outside the history.
//!
//! The node must name the cause and give up its leaderships. That is not checked while faults overlap, nor of another
//! release.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use gateway::client::{Connection, Greeting, Options, Outgoing};
use logstore::RecordKind;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::history::Replica;
use super::inject::{Injector, with_cluster};
use crate::common::admin::{AdminArgs, connect};
use crate::common::output::GlobalOptions;

/// A demo account, which takes no part in the run.
const WRITER: &str = "alice";
const TOKEN_LIFETIME: Duration = Duration::from_secs(600);
/// One round of filler is 1 MiB, a quarter of a journal file.
const REQUESTS_PER_ROUND: u32 = 32;
const MESSAGES_PER_REQUEST: usize = 4;
const MESSAGE_BYTES: usize = 8 << 10;

impl Injector {
    /// Returns once `lasts` has passed, and the node has reacted to the lack of a new journal file.
    pub(super) async fn use_up_journal_file(&self, replica: Replica, lasts: Duration) -> anyhow::Result<()> {
        let (end, reacted) = (Instant::now() + lasts, self.retry(|| self.check_reaction_or_write(replica)));
        if self.may_overlap || self.with_node(replica, |node| Ok(node.binary.is_some())).await? {
            drop(timeout_at(end, reacted).await);
        } else {
            reacted.await?;
        }
        sleep_until(end).await;
        Ok(())
    }

    /// Works through another node, because the faulty one accepts no connection.
    async fn check_reaction_or_write(&self, replica: Replica) -> anyhow::Result<()> {
        let id = self.with_node(replica, |node| Ok(node.id())).await?;
        let (mut servers, dir) =
            with_cluster(&self.cluster, |cluster| Ok((cluster.listen(), cluster.data_dir()))).await?;
        servers.remove(usize::from(replica.0) - 1);
        let server = *servers.choose(&mut rand::rng()).context("the cluster has no other node")?;
        let (admin, globals) =
            (AdminArgs { data_dir: Some(dir), admin_key: None }, GlobalOptions::default().with_local_server(server));
        let (connection, server) = connect(&admin, &globals).await.map_err(|why| anyhow!("cannot connect: {why:?}"))?;
        let nodes = connection.cluster_overview().await?.nodes;
        let report = nodes.iter().find(|report| report.node == id).context("the node is not in the cluster")?;
        if !report.health.problems.iter().any(|problem| problem.contains("file descriptor")) {
            write_filler(&connection, &server).await.context("cannot fill the journal")?;
            bail!("the node does not report that it lacks file descriptors: {report:?}");
        }
        ensure!(report.shards.iter().all(|shard| !shard.leading), "the node still leads a shard");
        Ok(())
    }
}

/// Writes to a new group each time, because the faulty node may not store every shard.
async fn write_filler(admin: &Connection, server: &str) -> anyhow::Result<()> {
    let token = admin.mint_tokens(&[WRITER.to_owned()], TOKEN_LIFETIME).await?.remove(0).access_token;
    let (connection, _) = Connection::connect(server, Options::default()).await?;
    let clock = connection.hello(Greeting { token, ..Greeting::default() }).await?.clock;
    let conversation = connection.create_group("filler", &[], clock.id()).await?.conversation;
    let message = |()| Outgoing {
        conversation,
        client_msg_id: clock.id(),
        kind: RecordKind::TEXT,
        content: vec![b'x'; MESSAGE_BYTES].into(),
        extras: Default::default(),
    };
    for epoch in 0..REQUESTS_PER_ROUND {
        connection.send(epoch, &[(); MESSAGES_PER_REQUEST].map(message)).await?;
    }
    Ok(())
}
