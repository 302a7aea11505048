//! Live delivery where no node stores every shard. Clients of nodes and of a standalone gateway stay connected, and
//! receive every message once and in order, while replicas move and nodes stop. A split closes only the connections that
//! it concerns.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use fanout::Code;
use futures::future::join_all;
use gateway::cluster_file::ClusterFile;
use gateway::config::{Config, Size, Span};
use gateway::node::{Node, create_dev_keys};
use gateway::wire::operation::Operation;
use gateway::wire::{convert, proto};
use logstore::id::{ConversationId, NodeId, ShardId, UserId};
use prost::Message;
use sequencer::cluster::FoundingPlacement;
use sequencer::cluster::growth::SplitRequest;
use sequencer::state::PlaceIndexStage;
use skein_test_support::{reserve_port, wait_for};
use tokio::net::TcpStream;

use crate::raw::link::{ScriptedGateway, greet_as_older_gateway};
use crate::raw::{Raw, create_group, hello, open, register, text_message};
use crate::standalone_gateway::{any, gateway_of};
use crate::token_renewal::admin_token;

const SHARDS: u16 = 4;

/// Starts a cluster in this process. Also returns its peer addresses.
pub async fn start_cluster(dir: &Path, nodes: usize, replicas: Option<u8>) -> (Vec<Node>, Vec<SocketAddr>) {
    let ports: Vec<_> = (0..nodes).map(|_| reserve_port()).collect();
    let addresses: Vec<_> = ports.iter().map(ToString::to_string).collect();
    let cluster = ClusterFile::plan(SHARDS, &addresses);
    let zones: Vec<_> = cluster.nodes.iter().map(|one| (one.node, format!("zone-{}", one.node))).collect();
    let placement = replicas.map(|count| FoundingPlacement::new(count, zones.clone()).unwrap());
    let keys = Config { data_dir: dir.join("node-1"), ..Config::dev() };
    create_dev_keys(&keys.data_dir).unwrap();
    let mut starts = Vec::new();
    for ((node, zone), address) in zones.into_iter().zip(addresses) {
        let data_dir = dir.join(format!("node-{node}"));
        match &placement {
            Some(placement) => cluster.found_placed(&data_dir, node, placement, true, "now").unwrap(),
            None => cluster.found(&data_dir, node, true, "now").unwrap(),
        }
        let mut config = Config { data_dir, listen: any(), http: any(), shards: SHARDS, ..Config::dev() };
        (config.cluster.listen, config.cluster.zone) = (address.parse().unwrap(), zone);
        (config.auth.token_key_file, config.auth.admin_key_file) = (keys.token_key_file(), keys.admin_key_file());
        (config.journal.file_bytes, config.drain_timeout) = (Size(4 << 20), Span(Duration::from_secs(2)));
        config.core.listen = Some(any());
        starts.push(Node::start(config));
    }
    (join_all(starts).await.into_iter().map(Result::unwrap).collect(), ports)
}

/// Ann, who writes in one group on each shard, and Ben, who reads them with one device at each of several servers.
struct Chat {
    ann: Raw,
    ann_token: String,
    ben: proto::Tokens,
    groups: Vec<Bytes>,
    readers: Vec<Reader>,
    /// The seq_id of the last message in each group.
    heads: Vec<u64>,
}

struct Reader {
    raw: Raw,
    /// The seq_id of the last record received in each group.
    heads: Vec<u64>,
}

impl Chat {
    async fn begin(node: &Node, servers: &[SocketAddr]) -> Chat {
        let (ann, ben) = (register(node, "ann").await, register(node, "ben").await);
        let ann_token = ann.access_token;
        let (mut ann, _) = Raw::attached(node, &ann_token, None).await;
        let direct = open(&mut ann, "ben").await;
        Raw::signed_in(node, &ben.access_token).await.send_texts(&direct, &["now you may watch my presence"]).await;
        let mut groups = vec![Bytes::new(); SHARDS.into()];
        while groups.iter().any(Bytes::is_empty) {
            let group = create_group(&mut ann, "club", &[ben.user]).await;
            let shard = node.sequencer().handle_of(convert::conversation_id(&group).unwrap()).id();
            groups[usize::from(shard.0)] = group;
        }
        let mut chat = Chat { ann, ann_token, ben, heads: vec![0; groups.len()], groups, readers: Vec::new() };
        chat.connect_readers(servers).await;
        chat
    }

    async fn connect_readers(&mut self, servers: &[SocketAddr]) {
        for server in servers {
            let hello = proto::Hello {
                attach: true,
                bodies: true,
                device: server.to_string(),
                ..hello(&self.ben.access_token)
            };
            let (raw, told) = Raw::over(TcpStream::connect(server).await.unwrap()).attach_as(hello).await;
            let head = |group: &Bytes| {
                told.records.iter().filter(|one| one.conversation == *group).map(|one| one.seq_id).max()
            };
            let heads = self.groups.iter().map(|group| head(group).unwrap_or(0)).collect();
            self.readers.push(Reader { raw, heads });
        }
    }

    /// Sends one message to each group, and checks that every reader receives them without a gap or a repeat.
    async fn exchange(&mut self) {
        for (group, head) in self.groups.iter().zip(&mut self.heads) {
            let send = proto::Send { messages: vec![text_message(group, "hello")], ..Default::default() };
            wait_for("the message to be stored", async || {
                *head =
                    self.ann.call::<proto::SendReply>(Operation::Send, &send).await.map_or(0, |sent| sent.seq_ids[0]);
                *head != 0
            })
            .await;
        }
        for reader in &mut self.readers {
            while reader.heads != self.heads {
                for record in reader.raw.deliver().await.records {
                    let Some(at) = self.groups.iter().position(|group| *group == record.conversation) else { continue };
                    assert_eq!(record.seq_id, reader.heads[at] + 1, "a gap or a repeat on shard {at}");
                    reader.heads[at] = record.seq_id;
                }
            }
        }
    }

    /// Keeps exchanging messages until `node` reports that no replica is moving.
    async fn exchange_while_moving(&mut self, node: &Node) {
        wait_for("the replicas to have moved", async || {
            self.exchange().await;
            node.sequencer().placement_progress().await.is_ok_and(|progress| progress.is_done())
        })
        .await;
        self.exchange().await;
    }

    /// Waits until each of Ben's connections finds exactly the connected devices.
    async fn expect_all_devices(&mut self) {
        let connected = self.readers.len();
        for reader in &mut self.readers {
            wait_for("each device to be listed once", async || {
                let list =
                    reader.raw.call::<proto::DeviceList>(Operation::ListDevices, &proto::ListDevices::default()).await;
                list.is_ok_and(|list| list.devices.len() == connected)
            })
            .await;
        }
    }

    async fn watch_ben(&mut self) {
        let ben = proto::AskPresence { users: vec![self.ben.user] };
        self.ann.call::<proto::Presences>(Operation::WatchPresence, &ben).await.unwrap();
    }

    /// Sends all of Ben's devices to the background, and waits until Ann's watch reports that.
    async fn expect_watch_to_work(&mut self) {
        for reader in &mut self.readers {
            let background = proto::SetPresence { background: true };
            reader.raw.call::<proto::SetPresenceReply>(Operation::SetPresence, &background).await.unwrap();
        }
        loop {
            let push = self.ann.push().await;
            if push.header.operation == Operation::PresenceHint.number()
                && proto::Presences::decode(push.body).unwrap().presences[0].standing == 1
            {
                return;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_miss_nothing_while_their_sources_move_and_a_node_stops() {
    let dir = tempfile::tempdir().unwrap();
    let (mut nodes, _ports) = start_cluster(dir.path(), 4, Some(3)).await;
    let gateway = gateway_of(vec![nodes[0].gateways_addr().unwrap()]).await;
    let servers: Vec<_> = nodes[..3].iter().map(Node::client_addr).chain([gateway.client_addr()]).collect();
    let mut chat = Chat::begin(&nodes[0], &servers).await;
    chat.watch_ben().await;
    chat.exchange().await;

    // Move each shard away from its preferred leader, which is the source of the gateways without a replica.
    for shard in (0..SHARDS).map(ShardId) {
        let holders = nodes[0].sequencer().handle(shard).unwrap().nodes();
        let free = (1..=4).map(NodeId).find(|node| !holders.contains(node)).unwrap();
        let start = async || nodes[0].sequencer().move_replica(shard, holders[0], free, false).await.is_ok();
        wait_for("the move to have begun", start).await;
    }
    chat.exchange_while_moving(&nodes[0]).await;
    chat.expect_all_devices().await;

    let (stopping, exchanging) = (nodes.pop().unwrap().drain(), chat.exchange());
    tokio::join!(stopping, exchanging);
    chat.exchange().await;
    chat.expect_all_devices().await;
    chat.expect_watch_to_work().await;
    drop(chat.readers.pop());
    drop(chat.readers.remove(0));
    chat.expect_all_devices().await;
    gateway.drain().await;
    join_all(nodes.into_iter().map(Node::drain)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_stay_connected_when_the_replica_count_is_lowered_and_older_gateways_prevent_it() {
    let dir = tempfile::tempdir().unwrap();
    let (nodes, _ports) = start_cluster(dir.path(), 3, None).await;
    let core = nodes[1].gateways_addr().unwrap();
    let gateway = gateway_of(vec![core]).await;
    let servers: Vec<_> = nodes.iter().map(Node::client_addr).chain([gateway.client_addr()]).collect();
    let mut chat = Chat::begin(&nodes[0], &servers).await;
    chat.watch_ben().await;
    chat.exchange().await;

    let mut admin = Raw::signed_in(&nodes[0], &admin_token(&nodes[0])).await;
    let mut set_replicas = async |replicas, dry_run| {
        admin.call::<proto::ShardPlacement>(Operation::SetReplicas, &proto::SetReplicas { replicas, dry_run }).await
    };
    greet_as_older_gateway(core).await.unwrap();
    let older = ScriptedGateway::follow_as_older_gateway(core, "127.0.0.1:7").await;
    wait_for("the older gateway to prevent the change", async || {
        let refusal = set_replicas(1, true).await.err().unwrap_or_default();
        Code::from_number(refusal.code) == Some(Code::NotAllowed) && refusal.message.contains("127.0.0.1:7")
    })
    .await;
    let refusal = set_replicas(3, true).await.err().unwrap_or_default();
    assert!(refusal.message.contains("127.0.0.1:7"), "as many replicas as nodes: {}", refusal.message);
    let grow = proto::SplitShards { grow: true, grow_to: 2 * u32::from(SHARDS), ..Default::default() };
    let mut other_admin = Raw::signed_in(&nodes[0], &admin_token(&nodes[0])).await;
    let refusal =
        other_admin.call::<proto::ShardPlacement>(Operation::SplitShards, &grow).await.err().unwrap_or_default();
    assert!(refusal.message.contains("cannot follow a split: 127.0.0.1:7"), "{}", refusal.message);
    drop(older);
    wait_for("the change to have begun", async || set_replicas(1, false).await.is_ok()).await;
    chat.exchange_while_moving(&nodes[0]).await;
    for node in &nodes {
        wait_for("the node to have dropped shards", async || {
            node.sequencer().local_replicas().len() < usize::from(SHARDS)
        })
        .await;
    }
    chat.exchange().await;
    chat.expect_all_devices().await;
    chat.expect_watch_to_work().await;
    let refusal = greet_as_older_gateway(core).await.unwrap_err();
    assert!(refusal.message().contains("upgrade the gateway"), "{refusal}");
    gateway.drain().await;
    join_all(nodes.into_iter().map(Node::drain)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_on_another_node_drains_only_its_followers_and_shuts_out_older_gateways() {
    let dir = tempfile::tempdir().unwrap();
    let (nodes, _ports) = start_cluster(dir.path(), 2, Some(1)).await;
    let (sequencer, core) = (nodes[0].sequencer(), nodes[0].gateways_addr().unwrap());
    let gateway = gateway_of(vec![core]).await;
    let servers = [nodes[0].client_addr(), gateway.client_addr()];
    let mut chat = Chat::begin(&nodes[0], &servers).await;
    let cat = register(&nodes[0], "cat").await;
    let home = sequencer.handle_of(ConversationId::system(UserId(cat.user)));
    let is_indexed =
        async || home.look(|state| state.place_index()).await.is_ok_and(|stage| stage == PlaceIndexStage::InUse);
    wait_for("the place index", is_indexed).await;
    let (mut bystander, _) = Raw::attached(&nodes[0], &cat.access_token, None).await;

    let parent =
        sequencer.handles().iter().find(|shard| shard.local().is_none() && shard.id() != home.id()).unwrap().id();
    let begin = async || sequencer.split_shards(SplitRequest::Shards(vec![parent]), false).await.is_ok();
    wait_for("the split to have begun", begin).await;
    for mut reader in chat.readers.drain(..) {
        expect_drain_for_split(&mut reader.raw).await;
    }
    chat.ann = Raw::attached(&nodes[0], &chat.ann_token, None).await.0;
    chat.connect_readers(&servers).await;
    chat.watch_ben().await;
    chat.exchange().await;
    chat.expect_all_devices().await;
    chat.expect_watch_to_work().await;

    bystander.call::<proto::DeviceList>(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
    let is_on_child = |group: &Bytes| sequencer.handle_of(convert::conversation_id(group).unwrap()).id().0 >= SHARDS;
    while !is_on_child(&create_group(&mut chat.ann, "club", &[cat.user]).await) {}
    expect_drain_for_split(&mut bystander).await;

    ScriptedGateway::follow_without_splits(core).await.sent_away().await;
    let refusal = greet_as_older_gateway(core).await.unwrap_err();
    assert!(refusal.message().contains("too old to follow splits"), "{refusal}");
    gateway.drain().await;
    join_all(nodes.into_iter().map(Node::drain)).await;
}

async fn expect_drain_for_split(raw: &mut Raw) {
    let mut push = raw.push().await;
    while push.header.operation != Operation::Drain.number() {
        push = raw.push().await;
    }
    assert_eq!(proto::Drain::decode(push.body).unwrap().reason, "a shard was split");
    while raw.frame().await.is_some() {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_port_refuses_a_gateway_link_from_a_caller_that_is_not_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let (nodes, ports) = start_cluster(dir.path(), 1, None).await;
    let refusal = greet_as_older_gateway(ports[0]).await.unwrap_err();
    assert!(refusal.message().contains("is missing"), "{refusal}");
    join_all(nodes.into_iter().map(Node::drain)).await;
}
