//! Describes a test cluster, and founds it with the lab's harness, as `skein dev cluster` does.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use sequencer::Level;
use skein_lab::harness::nodes::{ClusterSpec, PeerAddress, enable_cluster_tls, prepare_with};

use super::{Machine, TestCluster};
use crate::support::ports::free_addresses;
use crate::support::test_node::TestNode;

/// By default three nodes with two shards, at the newest level, which accept no gateways.
pub struct Builder {
    spec: ClusterSpec,
    peer_address: Box<PeerAddress<'static>>,
    options: NodeOptions,
    has_gateway: bool,
}

/// The options for every start of a node.
pub(super) struct NodeOptions {
    pub accepts_gateways: fn(u64) -> bool,
    pub zone_count: Option<u64>,
    pub has_tls: bool,
    pub args: Vec<String>,
}

impl Builder {
    pub(super) fn new() -> Builder {
        Builder {
            spec: ClusterSpec { shards: 2, ..ClusterSpec::dev(3) },
            peer_address: Box::new(|_, _, address| Ok(address)),
            options: NodeOptions { accepts_gateways: |_| false, zone_count: None, has_tls: false, args: Vec::new() },
            has_gateway: false,
        }
    }

    pub fn shards(mut self, shards: u16) -> Builder {
        self.spec.shards = shards;
        self
    }

    /// Places each shard on this many nodes, and the machines in as many zones.
    pub fn replicas(mut self, count: u8) -> Builder {
        self.spec.replicas = Some(count);
        self.options.zone_count = Some(count.into());
        self
    }

    pub fn level(mut self, level: Level) -> Builder {
        self.spec.level = level;
        self
    }

    /// Puts machines 1 and 4 in one zone, 2 and 5 in a second, and 3 and 6 in a third.
    pub fn zones(mut self) -> Builder {
        self.options.zone_count = Some(3);
        self
    }

    /// Makes the founders and the gateway use TLS between them.
    pub fn tls(mut self) -> Builder {
        self.options.has_tls = true;
        self
    }

    /// Sets more arguments for every node.
    pub fn server_args(mut self, args: Vec<String>) -> Builder {
        self.options.args = args;
        self
    }

    /// Chooses the nodes that accept standalone gateways.
    pub fn cores(mut self, accepts_gateways: fn(u64) -> bool) -> Builder {
        self.options.accepts_gateways = accepts_gateways;
        self
    }

    /// Adds the gateway of [`TestCluster::start_gateway`], which all nodes accept.
    pub fn gateway(mut self) -> Builder {
        self.has_gateway = true;
        self.cores(|_| true)
    }

    /// Sets the address at which one founder reaches another, given both numbers and the other's listen address.
    pub fn proxied_peers(mut self, proxy: impl Fn(u64, u64, SocketAddr) -> SocketAddr + 'static) -> Builder {
        self.peer_address = Box::new(move |from, to, address| Ok(proxy(from, to, address)));
        self
    }

    /// Founds the cluster, starts its processes, and waits until they are ready.
    pub fn start(self) -> TestCluster {
        let has_gateway = self.has_gateway;
        let mut cluster = self.create();
        cluster.start_nodes(1..=3);
        if has_gateway {
            cluster.start_gateway();
        }
        cluster
    }

    /// Creates the founders' data directories, and starts nothing.
    pub fn create(self) -> TestCluster {
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let mut founders = prepare_with(&env.data(), self.spec, &self.peer_address).unwrap();
        if self.options.has_tls {
            enable_cluster_tls(&env.data(), &mut founders, &mut []).unwrap();
        }
        let mut cluster = self.without_founders(env);
        for founder in founders {
            let [clients, http, peers] = [founder.listen, founder.http, founder.peers].map(|at| at.to_string());
            let [gateways] = free_addresses();
            cluster.machines.insert(founder.node.0, Machine { clients, http, peers, gateways });
            cluster.copy_keys_to(&founder.data_dir);
        }
        cluster
    }

    /// Creates only the shared keys in the data directory of `env`. The test founds the cluster.
    pub fn without_founders(self, env: TestNode) -> TestCluster {
        let (dir, machines, running) = (env.data(), BTreeMap::new(), BTreeMap::new());
        gateway::node::create_dev_keys(&dir).unwrap();
        TestCluster { machines, running, gateway: None, options: self.options, dir, env }
    }
}
