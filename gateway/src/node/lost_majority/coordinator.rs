//! `skein cluster recover --nodes`: directs the nodes that wait for a recovery. It uses a node's configuration for its
//! keys and certificates only.

use logstore::id::NodeId;
use sequencer::Error;
use sequencer::cluster::PLACED_NODES_MAX;
use sequencer::restore::access::KeptAccess;
use sequencer::restore::survivor::in_place::{Plan, Proposal, Recovery};
use tokio::runtime::{Builder, Runtime};

use super::peers::{is_listening, recovery_port};
use crate::config::Config;
use crate::node::cluster_file::NODES_MAX;
use crate::node::data_dir::{is_trial, new_history, new_restored_history};
use crate::node::error::StartError;

const UNCHANGED: &str = "nothing was changed";

/// A recovery from a lost majority that leaves the shards on their nodes. All methods block.
#[doc(hidden)]
pub struct ClusterRecovery {
    recovery: Recovery,
    /// Drives the connections.
    _runtime: Runtime,
}

impl ClusterRecovery {
    /// Connects to the nodes of the new cluster. With `start_over`, ignores an interrupted recovery. Changes nothing.
    pub fn connect(config: &Config, addresses: &[String], start_over: bool) -> Result<ClusterRecovery, StartError> {
        if addresses.len() > PLACED_NODES_MAX {
            return Err(StartError::new(format!("a cluster has at most {PLACED_NODES_MAX} nodes"), UNCHANGED));
        }
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| StartError::new(format!("cannot start a thread: {error}"), UNCHANGED))?;
        let connect = if start_over { Recovery::start_over } else { Recovery::connect };
        let recovery = connect(&recovery_port(config, runtime.handle().clone())?, addresses);
        let remedy = "--nodes must list the cluster address of each node, and each must run `skein server --recover`";
        Ok(ClusterRecovery {
            recovery: recovery.map_err(|error| StartError::new(error.to_string(), remedy))?,
            _runtime: runtime,
        })
    }

    /// The plan of the recovery that the nodes have begun, if any.
    pub fn interrupted(&self) -> Option<&Plan> {
        self.recovery.interrupted()
    }

    /// Plans the recovery, and finds out what may be lost. Changes nothing.
    pub fn propose(&self, kept: KeptAccess) -> Result<Proposal, StartError> {
        let mut proposal = self.recovery.propose(new_history()).map_err(|error| match error {
            Error::NoSurvivingReplica { first, count } => StartError::new(
                format!("none of these nodes has a replica of shard {first} ({count} shards are missing in all)"),
                format!("{UNCHANGED}: add other surviving nodes to --nodes, or restore a backup"),
            ),
            error => StartError::new(error.to_string(), UNCHANGED),
        })?;
        let former = proposal.plan.former_history;
        proposal.plan.history = new_restored_history(former, kept, is_trial(former));
        if proposal.plan.replicas.is_none() && proposal.plan.members.len() > NODES_MAX {
            let what = format!("a cluster without a replica count has at most {NODES_MAX} nodes");
            return Err(StartError::new(what, UNCHANGED));
        }
        Ok(proposal)
    }

    /// The nodes that take no part, but whose addresses still accept connections. They may be running.
    pub fn listening_peers(proposal: &Proposal) -> impl Iterator<Item = (&NodeId, &String)> {
        let is_reused = |address: &String| proposal.plan.members.iter().any(|member| member.address == *address);
        proposal.absent.iter().filter(move |(_, address)| !is_reused(address) && is_listening(address))
    }

    /// Carries out the proposed or the interrupted plan, after which the nodes start. `announce` is told of each stage.
    pub fn carry_out(&self, plan: &Plan, announce: &dyn Fn(&str)) -> Result<(), StartError> {
        self.recovery.carry_out(plan, fanout::service::name_keys, announce).map_err(|error| {
            let remedy = "start any stopped node with --recover, and run this command again";
            StartError::new(format!("the recovery was interrupted: {error}"), remedy)
        })
    }
}
