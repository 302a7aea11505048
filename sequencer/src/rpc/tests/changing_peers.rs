//! Peer lists that change, new addresses and joins of a running cluster, over real sockets.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use logstore::id::{HistoryId, NodeId};
use skein_test_support::{Authority, wait_for};
use tokio::net::TcpListener;

use super::issue_tls;
use crate::raft::transport::Transport;
use crate::rpc::{
    Admission, ClusterIdentity, ClusterNode, JoinCall, JoinError, JoinRequest, Joined, NodeIdAllocator, NodeLevel,
    PeerDirectory, PeerList, PeerTls, Peering, Replicas, RequestHandler, RpcClient, RpcServer, request_join,
};
use crate::{Error, Level, SystemClock};

/// A node that is not started yet, with its entry in peer lists.
struct Planned {
    entry: ClusterNode,
    listener: TcpListener,
}

struct TestNode {
    us: Arc<ClusterIdentity>,
    client: Arc<RpcClient>,
    handlers: RequestHandler,
    replicas: Replicas,
    server: RpcServer,
}

async fn plan(node: u64) -> Planned {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("localhost:{}", listener.local_addr().unwrap().port());
    Planned { entry: ClusterNode { node: NodeId(node), address, key: u128::from(node) }, listener }
}

fn list(version: u64, nodes: &[&Planned]) -> PeerList {
    PeerList::new(version, nodes.iter().map(|planned| planned.entry.clone()).collect(), Vec::new())
}

impl Planned {
    /// Starts the node with a peer list. It announces its address if the list has another one.
    fn start(self, peers: &PeerList, tls: Option<PeerTls>) -> TestNode {
        let Planned { entry, listener } = self;
        let new_address = Some(entry.address).filter(|address| *address != peers.node(entry.node).unwrap().address);
        let peering = Peering { cluster: HistoryId(7), node: entry.node, nodes: peers.nodes.clone(), tls };
        let directory = PeerDirectory::new(peers.clone(), Box::new(|_| Ok(())));
        let level = NodeLevel::new(Level::FIFTH, |_| Ok(()));
        let us = Arc::new(ClusterIdentity::for_member(peering, level, directory, new_address));
        let (handlers, replicas) = (RequestHandler::default(), Replicas::default());
        handlers.set_handler(Box::new(|question| async { Ok(question) }.boxed()));
        let places = NodeIdAllocator::for_complete_cluster(us.peering(), 4);
        let server =
            RpcServer::start(listener, us.clone(), replicas.clone(), handlers.clone(), places, Arc::new(SystemClock));
        TestNode { client: Arc::new(RpcClient::new(&us).unwrap()), us, handlers, replicas, server }
    }
}

impl TestNode {
    async fn call(&self, node: u64) -> Result<(), String> {
        let answer = self.client.send_request(NodeId(node), Bytes::new()).await;
        answer.map(drop).map_err(|status| status.message().to_string())
    }
}

#[tokio::test]
async fn a_node_that_was_away_learns_of_a_new_node_from_any_peer() {
    let (one, two, four) = (plan(1).await, plan(2).await, plan(4).await);
    let (before, after) = (list(3, &[&one, &two]), list(8, &[&one, &two, &four]));
    let (away, _informed, new) = (one.start(&before, None), two.start(&after, None), four.start(&after, None));
    assert_eq!(new.call(1).await.unwrap_err(), "node 1 has not yet learned that node 4 has joined");

    away.client.check_accepted_by_peers().await.unwrap();
    assert_eq!(*away.us.peers().current(), after);
    assert_eq!((new.call(1).await, away.call(4).await), (Ok(()), Ok(())));
}

#[tokio::test]
async fn a_node_whose_peers_have_all_left_accepts_a_list_that_has_its_key() {
    let (one, four, five) = (plan(1).await, plan(4).await, plan(5).await);
    let (before, after, mut foreign) = (list(3, &[&one]), list(8, &[&one, &four]), list(9, &[&one, &five]));
    foreign.nodes[0].key = 11;
    let (away, new, stranger) = (one.start(&before, None), four.start(&after, None), five.start(&foreign, None));
    stranger.client.check_accepted_by_peers().await.expect("the refusal is not final");
    assert_eq!(*away.us.peers().current(), before);

    new.client.check_accepted_by_peers().await.unwrap();
    assert_eq!(*away.us.peers().current(), after);
}

#[tokio::test]
async fn a_removed_node_is_told_so_and_a_replaced_data_directory_is_refused() {
    let (one, two, three) = (plan(1).await, plan(2).await, plan(3).await);
    let before = list(3, &[&one, &two, &three]);
    let mut after = PeerList { removed: vec![NodeId(2)], ..list(8, &[&one, &three]) };
    after.nodes[1].key = 33;
    let (_one, removed, replaced) = (one.start(&after, None), two.start(&before, None), three.start(&before, None));

    assert!(matches!(removed.client.check_accepted_by_peers().await, Err(Error::Removed { node: NodeId(2) })));
    assert_eq!(removed.us.peers().until_removed(NodeId(2)).now_or_never(), Some(()));
    let refused = replaced.client.check_accepted_by_peers().await.unwrap_err().to_string();
    assert!(refused.contains("a different data directory"), "{refused}");
}

#[tokio::test]
async fn a_tunnel_ends_when_its_follower_is_removed_or_its_server_stops() {
    let [one, two, three] = [plan(1).await, plan(2).await, plan(3).await];
    let (before, after) = (list(1, &[&one, &two, &three]), list(2, &[&one, &three]));
    let leader = one.start(&before, None);
    let [to_two, to_three] = [2, 3].map(|node| leader.client.ways.get(&NodeId(node)).unwrap().bulk.clone());
    let mut tunnels = [&to_two, &to_three].map(|line| line.offer_tunnel().unwrap());
    let mut have_ended = || tunnels.each_mut().map(|tunnel| tunnel.outgoing.next().now_or_never().is_some());
    leader.us.peers().adopt(after).await;
    assert_eq!(have_ended(), [true, false]);
    assert!(to_two.offer_tunnel().is_none());
    leader.server.stop().await;
    assert_eq!(have_ended(), [true, true]);
}

#[tokio::test]
async fn a_new_address_is_used_at_once_unless_the_node_still_runs_at_the_old_one() {
    let (one, two) = (plan(1).await, plan(2).await);
    let peers = list(3, &[&one, &two]);
    let (one, original, moved) = (one.start(&peers, None), two.start(&peers, None), plan(2).await.start(&peers, None));
    assert!(matches!(moved.client.check_accepted_by_peers().await, Err(Error::Twin { .. })));
    assert_eq!(one.us.nodes(), peers.nodes);

    original.server.stop().await;
    assert!(one.call(2).await.is_err());
    moved.client.check_accepted_by_peers().await.unwrap();
    assert_eq!(Some(one.us.nodes()[1].address.as_str()), moved.us.new_address());
    assert_eq!(one.call(2).await, Ok(()));
}

#[tokio::test]
async fn peers_learn_that_a_node_avoids_leadership() {
    let (one, two) = (plan(1).await, plan(2).await);
    let peers = list(0, &[&one, &two]);
    let (one, two) = (one.start(&peers, None), two.start(&peers, None));
    for is_slow in [true, false] {
        two.replicas.avoid_leadership("slow disk", is_slow);
        one.client.check_accepted_by_peers().await.unwrap();
        assert_eq!(one.client.avoids_leadership(NodeId(2)), is_slow);
    }
}

#[tokio::test]
async fn a_node_avoids_leadership_while_its_peers_answer_and_do_not_call() {
    let (one, two, three) = (plan(1).await, plan(2).await, plan(3).await);
    let peers = list(0, &[&one, &two, &three]);
    let [one, two, _three] = [one, two, three].map(|node| node.start(&peers, None));
    one.client.start_peer_status_exchange(one.replicas.clone());
    wait_for("the veto", async || one.replicas.leadership_vetoes() == ["its peers cannot reach it"]).await;
    two.client.start_peer_status_exchange(two.replicas.clone());
    wait_for("the veto to end", async || one.replicas.leadership_vetoes().is_empty()).await;
}

#[tokio::test]
async fn a_join_reaches_the_handler_with_the_certified_node_and_a_founder_gets_the_bootstrap_answer() {
    let (authority, mut one) = (Authority::generate(), plan(1).await);
    one.entry.address = one.listener.local_addr().unwrap().to_string();
    let (address, peers) = (one.entry.address.clone(), list(0, &[&one]));
    let [ca, cert, key] = authority.issue_for(&[&PeerTls::name_of(NodeId(1)), "127.0.0.1"]);
    let node = one.start(&peers, Some(PeerTls::new(ca.as_bytes(), cert.as_bytes(), key.as_bytes()).unwrap()));
    let (tls, who) =
        (issue_tls(&authority, 12), |key| JoinRequest { key, address: address.clone(), common: "".into() });

    let early = request_join(&address, &who(9), None, Some(&tls)).await;
    assert_eq!(early, Err(JoinError::Unreachable("the node is starting".to_string())));
    assert!(matches!(request_join(&address, &who(1), None, Some(&tls)).await, Ok(Joined::Founding(_))));

    node.handlers.set_join_handler(Box::new(move |call: JoinCall| {
        let (cluster, node, peers) = (HistoryId(7), call.certified.unwrap(), peers.clone());
        let admission = Admission {
            cluster,
            history: cluster,
            node,
            generation: 1,
            shards: 4,
            splits: Vec::new(),
            level: Level::FIFTH,
            peers,
        };
        let answer = call.former_key.map_or(Ok(admission), |key| Err(JoinError::Refused(format!("unknown key {key}"))));
        async { answer }.boxed()
    }));
    let joined = request_join(&address, &who(9), None, Some(&tls)).await;
    assert!(matches!(joined, Ok(Joined::Running(Admission { node: NodeId(12), generation: 1, .. }))), "{joined:?}");
    let refused = request_join(&address, &who(9), Some(5), Some(&tls)).await;
    assert_eq!(refused, Err(JoinError::Refused("unknown key 5".to_string())));
}

#[tokio::test]
async fn a_moved_node_fails_on_a_tls_mismatch_where_its_peers_should_be() {
    let (authority, one, two, three) = (Authority::generate(), plan(1).await, plan(2).await, plan(3).await);
    let (peers, vacant) = (list(3, &[&one, &two, &three]), [three.entry.address.clone()]);
    // Node 3 has taken the address of node 1.
    let swapped = Planned { entry: ClusterNode { node: NodeId(3), ..one.entry }, listener: one.listener };
    let _swapped = swapped.start(&peers, Some(issue_tls(&authority, 3)));
    let check = async |tls, seeds| plan(2).await.start(&peers, tls).client.check_tls_after_move(seeds).await;
    let (own, foreign) = (Some(issue_tls(&authority, 2)), Some(issue_tls(&Authority::generate(), 2)));
    let (own, foreign, plain, elsewhere) =
        tokio::join!(check(own, &[][..]), check(foreign.clone(), &[]), check(None, &[]), check(foreign, &vacant));
    own.unwrap();
    assert!(foreign.unwrap_err().to_string().contains("certificate"));
    assert!(plain.unwrap_err().to_string().contains("the peer uses TLS"));
    elsewhere.expect("a stranger may have taken an address that is no longer configured");
}
