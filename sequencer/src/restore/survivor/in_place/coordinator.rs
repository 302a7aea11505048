//! Directs the nodes of a recovery. The coordinator stores nothing, so any machine can continue its work.

use std::collections::BTreeMap;
use std::time::Duration;

use logstore::id::{HistoryId, NodeId};

use super::messages::{Description, Network, Progress, Remote, Request, Stage};
use super::plan::{self, Member, Plan};
use crate::restore::survivor::names;
use crate::restore::survivor::report::{self, SurvivorReport};
use crate::restore::survivor::shards::Shards;
use crate::restore::survivor::step::{Site, Sites, Step, decode, failure, in_parallel};
use crate::restore::survivor::survey::Remains;
use crate::rpc::recovery::NODE_IS_RUNNING;
use crate::{JoinError, Result};

/// A node that was started just before the coordinator gets this many chances to answer.
const GREETINGS_MAX: u32 = 40;
const GREETING_INTERVAL: Duration = Duration::from_millis(250);
const START_OVER: &str = "(to go on with other nodes, add --start-over)";

/// The nodes that wait for a recovery.
pub struct Recovery {
    nodes: BTreeMap<NodeId, WaitingNode>,
    interrupted: Option<Progress>,
    /// The interrupted plan that a new one is to replace.
    abandoned: Option<Plan>,
}

/// The result of a dry run.
pub struct Proposal {
    /// What the recovery would do.
    pub plan: Plan,
    /// What may be lost.
    pub report: SurvivorReport,
    /// The nodes of the former cluster that take no part, with their addresses.
    pub absent: BTreeMap<NodeId, String>,
    /// False if the survivors have a majority of every shard, including the meta shard.
    pub is_needed: bool,
}

struct WaitingNode {
    remote: Remote,
    about: Description,
    progress: Option<Progress>,
}

impl Recovery {
    /// Asks the nodes at `addresses` who they are. Changes nothing.
    pub fn connect(network: &dyn Network, addresses: &[String]) -> Result<Recovery> {
        let answers = greet_all(network, addresses)?;
        let interrupted = furthest(answers.iter().flatten());
        // Nodes that were released before the interruption are running, and refuse.
        let is_installed = interrupted.as_ref().is_some_and(|Progress { stage, plan, .. }| {
            *stage == Stage::Installed && plan.members.len() == addresses.len()
        });
        let nodes: Vec<_> = answers.into_iter().filter(|node| node.is_ok() || !is_installed).collect::<Result<_>>()?;
        require_distinct_addresses(&nodes)?;
        let ids = match &interrupted {
            Some(progress) => nodes.iter().map(|node| node.id_in(progress)).collect::<Result<_>>()?,
            None => new_ids(&nodes, None)?,
        };
        let recovery = Recovery { nodes: ids.into_iter().zip(nodes).collect(), interrupted, abandoned: None };
        if !is_installed {
            recovery.require_all_members()?;
        }
        Ok(recovery)
    }

    /// Like [`Recovery::connect`], but does not continue an interrupted recovery. The next plan replaces it.
    pub fn start_over(network: &dyn Network, addresses: &[String]) -> Result<Recovery> {
        let mut nodes: Vec<WaitingNode> = greet_all(network, addresses)?.into_iter().collect::<Result<_>>()?;
        require_distinct_addresses(&nodes)?;
        let abandoned = furthest(nodes.iter()).map(|progress| progress.plan);
        if let Some(plan) = &abandoned {
            nodes.iter_mut().for_each(|node| node.count_as_survivor_of(plan));
        }
        let ids = new_ids(&nodes, abandoned.as_ref())?;
        Ok(Recovery { nodes: ids.into_iter().zip(nodes).collect(), interrupted: None, abandoned })
    }

    /// The plan of the recovery that these nodes have begun, if any.
    pub fn interrupted(&self) -> Option<&Plan> {
        self.interrupted.as_ref().map(|progress| &progress.plan)
    }

    /// Plans a new cluster with the id `history`, and rehearses the recovery in the nodes' memory.
    pub fn propose(&self, history: HistoryId) -> Result<Proposal> {
        let former_history = self.former_history()?;
        self.call_all(|| Request::Claim)?;
        let mut sites = self.sites();
        sites.retain(|node, _| self.nodes[node].about.history.is_some());
        let surveys = report::survey(&sites)?;
        let remains = Remains::new(&surveys, None)?;
        let plan = self.plan(former_history, history, &remains)?;
        self.require_space(&plan, &remains)?;
        let mut report = report::rehearse(sites, &remains, None)?;
        // The abandoned plan may have replaced the voters.
        report.logs.iter_mut().for_each(|log| log.has_majority &= self.abandoned.is_none());
        let has_survived = |node: &NodeId| surveys.contains_key(node);
        let is_majority = |nodes: &[NodeId]| nodes.iter().filter(|node| has_survived(node)).count() * 2 > nodes.len();
        let is_needed = report.logs.iter().any(|log| !log.has_majority)
            || remains.map().is_some_and(|map| !is_majority(&map.meta_voters));
        let peers = self.nodes.values().flat_map(|node| &node.about.peers);
        let absent = peers.filter(|(node, _)| !has_survived(node)).cloned().collect();
        Ok(Proposal { plan, report, absent, is_needed })
    }

    /// Carries out the proposed or the interrupted plan. `keys_of` returns the keys under which an account's name is
    /// looked up, and `announce` is told what happens next.
    pub fn carry_out(&self, plan: &Plan, keys_of: fn(&str) -> Vec<String>, announce: &dyn Fn(&str)) -> Result<()> {
        let mut stage = Stage::Planned;
        if let Some(progress) = &self.interrupted {
            self.call_all(|| Request::Claim)?;
            stage = progress.stage;
        }
        let shards = Shards { sites: self.sites(), table: &plan.table, sources: &plan.sources, is_dry_run: false };
        loop {
            self.store(plan, stage)?;
            stage = match stage {
                Stage::Planned => {
                    announce("writing the newest logs to segments");
                    shards.seal().and_then(|()| shards.finish_splits()).map(|_| Stage::Sealed)?
                }
                Stage::Sealed => {
                    announce("starting the new history, and making the shards agree");
                    shards.repeat_erasures()?;
                    begin_history(&shards, plan)?;
                    shards.repair_inboxes()?;
                    names::reconcile(&shards, keys_of, plan.time).map(|()| Stage::Switched)?
                }
                Stage::Switched => {
                    announce("copying the missing replicas");
                    self.call_all(|| Request::Copy)?;
                    self.call_all(|| Request::Install).map(|()| Stage::Installed)?
                }
                Stage::Installed => return self.call_all(|| Request::Release),
            };
        }
    }

    /// Goes in order of node id, so that of two rival plans only one is ever stored.
    fn store(&self, plan: &Plan, stage: Stage) -> Result<()> {
        self.nodes.iter().try_for_each(|(node, waiting)| {
            waiting.remote.call(Request::Store(Progress { node: *node, stage, plan: plan.clone() })).map(drop)
        })
    }

    fn plan(&self, former_history: HistoryId, history: HistoryId, remains: &Remains<'_>) -> Result<Plan> {
        let members: Vec<Member> = self.nodes.iter().map(|(id, node)| node.as_member(*id)).collect();
        let founding_replicas = self.nodes.values().find_map(|node| node.about.founding_replicas);
        let replicas = remains.map().and_then(|map| map.replica_count).or(founding_replicas);
        let sources = remains.sources()?;
        let newest = || sources.iter().map(|source| remains.replica(source));
        Ok(Plan {
            former_history,
            history,
            level: self.nodes.values().map(|node| node.about.level).max().unwrap_or_default(),
            table: remains.table.clone(),
            replicas,
            voters: plan::place(&members, replicas, &sources, remains)?,
            members,
            attempt: self.abandoned.as_ref().map_or(0, |plan| plan.attempt + 1),
            incarnation: newest().map(|replica| replica.incarnation).max().unwrap_or(0) + 1,
            time: newest().map(|replica| replica.time).max().unwrap_or_default(),
            sources,
        })
    }

    fn former_history(&self) -> Result<HistoryId> {
        let mut survivors = self.nodes.values().filter_map(|node| Some((&node.remote.address, node.about.history?)));
        let (first, history) =
            survivors.next().ok_or_else(|| failure("the data directories of all nodes are empty"))?;
        match survivors.find(|(_, other)| *other != history) {
            Some((other, _)) => Err(failure(format!("{first} and {other} belong to different clusters"))),
            None => Ok(history),
        }
    }

    fn require_all_members(&self) -> Result<()> {
        let mut members = self.interrupted().into_iter().flat_map(|plan| &plan.members);
        members.find(|member| !self.nodes.contains_key(&member.node)).map_or(
            Ok(()),
            |Member { node, address, .. }| {
                Err(failure(format!("the interrupted recovery also needs node {node} at {address} {START_OVER}")))
            },
        )
    }

    fn require_space(&self, plan: &Plan, remains: &Remains<'_>) -> Result<()> {
        self.nodes.iter().try_for_each(|(id, WaitingNode { remote, about, .. })| {
            match plan.growth_bytes(*id, remains) {
                needed if needed <= about.free_bytes => Ok(()),
                needed => Err(failure(format!(
                    "{} needs {} MiB more disk space for its shards: free that space, or add nodes",
                    remote.address,
                    (needed - about.free_bytes).div_ceil(1 << 20)
                ))),
            }
        })
    }

    fn sites(&self) -> Sites<'_> {
        self.nodes.iter().map(|(id, node)| (*id, &node.remote as &dyn Site)).collect()
    }

    fn call_all(&self, request: fn() -> Request) -> Result<()> {
        in_parallel(self.nodes.values(), |node| node.remote.call(request())).map(drop)
    }
}

impl WaitingNode {
    /// The inner error says that the node is running.
    fn greet(remote: Remote) -> Result<Result<WaitingNode>> {
        let mut answer = remote.try_call(Request::Describe);
        for _ in 1..GREETINGS_MAX {
            let Err(JoinError::Unreachable(_)) = answer else { break };
            std::thread::sleep(GREETING_INTERVAL);
            answer = remote.try_call(Request::Describe);
        }
        match answer {
            Ok(answer) => decode(&answer).map(|(about, progress)| Ok(WaitingNode { remote, about, progress })),
            Err(error) if error == JoinError::Refused(NODE_IS_RUNNING.into()) => Ok(Err(remote.blame(error))),
            Err(error) => Err(remote.blame(error)),
        }
    }

    /// A node that has taken part in an `abandoned` plan may have replicas, whatever its identity file says by now.
    fn count_as_survivor_of(&mut self, abandoned: &Plan) {
        let about = &mut self.about;
        if let Some(Progress { node, plan, .. }) = &self.progress {
            (about.node, about.history) = (Some(*node), Some(plan.former_history));
            (about.level, about.founding_replicas) = (plan.level, plan.replicas);
        } else if about.history == Some(abandoned.history) {
            about.history = Some(abandoned.former_history);
        }
    }

    fn as_member(&self, node: NodeId) -> Member {
        let Description { address, zone, history, .. } = self.about.clone();
        Member { node, address, zone, key: rand::random(), is_survivor: history.is_some() }
    }

    /// This node's id in an interrupted recovery. An empty node can take the place of one that is no shard's source.
    fn id_in(&self, Progress { plan, stage, .. }: &Progress) -> Result<NodeId> {
        let refusal = |why| failure(format!("{} {why} {START_OVER}", self.remote.address));
        let member = plan.members.iter().find(|member| member.address == self.about.address);
        let member = member.filter(|member| self.about.node.is_none_or(|node| node == member.node));
        let node = member.ok_or_else(|| refusal("is not a node of the interrupted recovery"))?.node;
        let fits = match (&self.progress, self.about.history) {
            (Some(own), _) if own.plan.attempt < plan.attempt => *stage == Stage::Planned && own.node == node,
            (Some(own), _) => own.plan == *plan && own.node == node,
            (None, history) if *stage == Stage::Installed => history == Some(plan.history),
            (None, Some(history)) => history == plan.former_history && *stage == Stage::Planned,
            (None, None) => plan.sources.iter().all(|source| source.node != node),
        };
        fits.then_some(node).ok_or_else(|| refusal("no longer has the data directory with which the recovery began"))
    }
}

fn begin_history(shards: &Shards<'_>, plan: &Plan) -> Result<()> {
    let Plan { history, incarnation, .. } = *plan;
    let switched = shards.for_each(|site, source| {
        let (shard, voters) = (source.shard, plan.voters_of(source.shard).to_vec());
        site.run(Step::Switch { shard, history, incarnation, voters, media_nodes: plan.survivors() })
    });
    switched.map(drop)
}

fn greet_all(network: &dyn Network, addresses: &[String]) -> Result<Vec<Result<WaitingNode>>> {
    let session = rand::random();
    in_parallel(addresses, |address| {
        WaitingNode::greet(Remote { address: address.clone(), link: network.link(address, None)?, session })
    })
}

fn furthest<'a>(nodes: impl Iterator<Item = &'a WaitingNode>) -> Option<Progress> {
    nodes.filter_map(|node| node.progress.as_ref()).max_by_key(|progress| progress.rank()).cloned()
}

fn new_ids(nodes: &[WaitingNode], abandoned: Option<&Plan>) -> Result<Vec<NodeId>> {
    let known = nodes.iter().flat_map(|node| &node.about.peers).map(|(node, _)| *node);
    let known = known.chain(abandoned.into_iter().flat_map(|plan| &plan.members).map(|member| member.node));
    let wanted: Vec<_> = nodes.iter().map(|node| (node.about.node, node.remote.address.as_str())).collect();
    plan::assign_ids(&wanted, known.max().unwrap_or_default())
}

fn require_distinct_addresses(nodes: &[WaitingNode]) -> Result<()> {
    let mut seen = std::collections::BTreeSet::new();
    match nodes.iter().find(|node| !seen.insert(&node.about.address)) {
        Some(node) => Err(failure(format!("the node with the address {} is named twice", node.about.address))),
        None => Ok(()),
    }
}
