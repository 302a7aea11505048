//! Opens the shards of a cluster node. If the node's replicas are lost, it obtains new ones from its peers.

use std::sync::Arc;

use logstore::Journal;
use logstore::io::{Part, Written};
use sequencer::{MemberOptions, PeerList, Peering, Sequencer, SequencerOptions, Startup};

use super::rejoin::ReplicaLossCause;
use super::removal::leave_during_start;
use super::{CachedPeers, ClusterMemberSetup};
use crate::config::Size;
use crate::node::bootstrap::{is_founding, remove_bootstrap_files};
use crate::node::checks::{inconsistent_cluster_files_error, require_matching_segments};
use crate::node::error::{self, StartError};
use crate::node::port::BoundPort;
use crate::node::{PreparedNode, keys, peer_address, recover_journal, sequencer_options};

/// Why a cluster node could not open its shards.
enum OpenError {
    /// This node's replicas are unusable, but its peers may supply new ones.
    Lost(ReplicaLossCause, StartError),
    Other(StartError),
}

impl From<StartError> for OpenError {
    fn from(error: StartError) -> OpenError {
        OpenError::Other(error)
    }
}

impl PreparedNode {
    /// Opens the journal and the shards of a cluster node. `written` counts the bytes written to its data files.
    pub(in crate::node) async fn open_member(
        &mut self,
        mut member: ClusterMemberSetup,
        written: &Arc<Written>,
    ) -> Result<(Journal, Arc<Sequencer>), StartError> {
        if let Some(rejoined) = self.resume_rejoin(&member).await? {
            member = rejoined;
        }
        let rejoined = match self.open_replicas(&member, written).await {
            Ok(opened) => return Ok(opened),
            Err(OpenError::Lost(loss, error)) => self.rejoin(&member, loss, error).await?,
            Err(OpenError::Other(error)) => return Err(error),
        };
        let opened = self.open_replicas(&rejoined, written).await;
        opened.map_err(|(OpenError::Lost(_, error) | OpenError::Other(error))| error)
    }

    async fn open_replicas(
        &self,
        member: &ClusterMemberSetup,
        written: &Arc<Written>,
    ) -> Result<(Journal, Arc<Sequencer>), OpenError> {
        let (config, dir) = (&self.config, &self.config.data_dir);
        let port = BoundPort::bind(config.cluster.listen, "cluster.listen")?;
        let peering =
            member.file.peering(&self.identity).map_err(|why| inconsistent_cluster_files_error(config, &why))?;
        let peering = Peering { tls: self.certificates.peer_tls_config(), ..peering };
        let cached = CachedPeers::read(dir, member.file.cluster)?;
        // Skip this check on a node that joined a running cluster. If that cluster was restored from a backup, the
        // segments that the node copied carry the backup's history id, which the node never learns.
        if !cached.as_ref().is_some_and(|cached| cached.has_joined) {
            require_matching_segments(config, &self.identity).await?;
        }
        let member_options = self.member_options(member, cached)?;
        self.http_server.readiness.wait_for("the journal to be recovered");
        let journal = recover_journal(config, written.clone()).await?.map_err(|failure| match failure {
            logstore::Error::Rot { .. } => {
                OpenError::Lost(ReplicaLossCause::Corrupt, error::from_logstore(failure, dir))
            }
            _ => OpenError::Other(error::from_logstore(failure, dir)),
        })?;
        // A node that is its cluster's only initial node has no peer to tell it that the cluster already exists. If it
        // started with an empty journal, it would create a second cluster.
        if member.file.nodes.len() == 1 && member.joined.is_none() && journal.shards().is_empty() && !is_founding(dir) {
            close_journal_after_failure(journal).await;
            return Err(OpenError::Lost(ReplicaLossCause::Missing, self.founder_without_journal_error()));
        }
        self.report_progress(member, member_options.startup.clone(), written.clone());
        // No other node can serve before that election either, and a client that is refused backs off for seconds.
        if let Some(clients) = &self.client_port {
            member_options.startup.on_first_election(Box::new(clients.queue_opener()));
        }
        let options = SequencerOptions { shards: member.file.shards, ..sequencer_options(config, &self.identity) };
        let listener = port.listen()?;
        peer_address::report(config);
        match Sequencer::open_member(options, peering, listener, journal.clone(), self.clock.clone(), member_options)
            .await
        {
            Ok(sequencer) => {
                remove_bootstrap_files(dir)?;
                Ok((journal, sequencer))
            }
            Err(failure @ sequencer::Error::Removed { .. }) => {
                close_journal_after_failure(journal).await;
                leave_during_start(dir, self.identity.node)?;
                Err(error::from_sequencer(failure, dir).into())
            }
            Err(failure @ (sequencer::Error::NoReplicas { .. } | sequencer::Error::ReplicaLost { .. })) => {
                close_journal_after_failure(journal).await;
                Err(OpenError::Lost(ReplicaLossCause::Missing, error::from_sequencer(failure, dir)))
            }
            Err(failure) => Err(error::from_sequencer(failure, dir).into()),
        }
    }

    fn founder_without_journal_error(&self) -> StartError {
        let (node, dir) = (self.identity.node, self.config.data_dir.display());
        StartError::new(
            format!("node {node} has founded a cluster, but its journal in {dir} is empty"),
            "if the cluster has other nodes, start this node with --join and the address of one; otherwise restore a \
             backup",
        )
    }

    fn member_options(
        &self,
        member: &ClusterMemberSetup,
        cached: Option<CachedPeers>,
    ) -> Result<MemberOptions, StartError> {
        let (dir, cluster) = (self.config.data_dir.clone(), member.file.cluster);
        let has_joined = cached.as_ref().is_some_and(|cached| cached.has_joined);
        let mut options = MemberOptions::new(self.level.clone());
        options.peers = cached.map(|cached| cached.list);
        options.store_peers =
            Box::new(move |list: &PeerList| CachedPeers { list: list.clone(), has_joined }.write(&dir, cluster));
        options.joined = member.joined;
        options.new_address = peer_address::new_address(&self.config);
        options.seeds = self.config.cluster.join.clone();
        options.common = keys::shared_keys_fingerprint(&self.config)?;
        options.move_bytes_per_second = self.config.cluster.move_bytes_per_second.0;
        options.zone = self.config.cluster.zone.clone();
        options.founding = member.file.founding_placement(&self.config.data_dir)?;
        options.table = Some(member.file.table(&self.config.data_dir)?);
        let (plan, identity) = (self.plan.clone(), self.identity.clone());
        options.options_for_count =
            Some(Box::new(move |shards| sequencer_options(&plan.after_splits(shards).effective(), &identity)));
        options.rebuild_after = self.config.cluster.rebuild_after.0;
        Ok(options)
    }

    /// Reports startup progress in the log and in `/readyz`: what the shards are waiting for, and how much data a
    /// joining node has copied.
    fn report_progress(&self, member: &ClusterMemberSetup, startup: Startup, written: Arc<Written>) {
        let (node, readiness) = (self.identity.node.0, &self.http_server.readiness);
        if member.joined.is_none() {
            tracing::info!(node, "waiting for a majority of the cluster's nodes");
            return readiness.set_wait_reason_source(move || startup.waiting_for());
        }
        tracing::info!(node, "admitted to the running cluster; copying the shards");
        readiness.set_wait_reason_source(move || {
            let parts = Part::ALL.into_iter().filter(|part| *part != Part::JournalZeros);
            let mebibytes = parts.map(|part| written.bytes(part)).sum::<u64>() >> 20;
            Some(format!("{} (joining; {} written so far)", startup.waiting_for()?, Size(mebibytes << 20)))
        });
    }
}

/// Closes the journal after the node has failed to start. An error while closing is not reported, because the startup
/// error is the one that matters.
async fn close_journal_after_failure(journal: Journal) {
    let _ = tokio::task::spawn_blocking(move || journal.close()).await;
}
