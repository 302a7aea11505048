//! Authentication between nodes, over real sockets.

use std::sync::Arc;

use logstore::id::{HistoryId, NodeId};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use skein_test_support::Authority;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use super::tls::server_name;
use super::{ClusterIdentity, ClusterNode, NodeIdAllocator, PeerTls, Peering, RequestHandler, RpcClient, RpcServer};
use crate::rpc::Replicas;
use crate::{Level, SystemClock};

mod changing_peers;

fn issue_tls(authority: &Authority, node: u64) -> PeerTls {
    let [ca, cert, key] = authority.issue(&PeerTls::name_of(NodeId(node)));
    PeerTls::new(ca.as_bytes(), cert.as_bytes(), key.as_bytes()).unwrap()
}

/// Node 1, listening at an address known to the others.
struct TestServer {
    address: String,
    us: Arc<ClusterIdentity>,
    _answering: RpcServer,
}

impl TestServer {
    async fn start_with_tls(tls: Option<PeerTls>) -> TestServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let us = Arc::new(identity_of(&address, 1, tls));
        let places = NodeIdAllocator::for_complete_cluster(us.peering(), 4);
        TestServer {
            address,
            us: us.clone(),
            _answering: RpcServer::start(
                listener,
                us,
                Replicas::default(),
                RequestHandler::default(),
                places,
                Arc::new(SystemClock),
            ),
        }
    }

    /// Sends `Hello` to this server from a caller that claims to be `node`, and returns the result as text.
    async fn send_hello_as(&self, node: u64, tls: Option<PeerTls>) -> String {
        let tonic = RpcClient::new(&Arc::new(identity_of(&self.address, node, tls))).unwrap();
        tonic.check_accepted_by_peers().await.map_or_else(|refused| refused.to_string(), |()| "taken".to_string())
    }
}

/// The cluster identity of `node` in a cluster of nodes 1 to 3, of which only node 1 is running.
fn identity_of(address: &str, node: u64, tls: Option<PeerTls>) -> ClusterIdentity {
    let address = |n: u64| if n == 1 { address.to_string() } else { "127.0.0.1:1".to_string() };
    let nodes = (1..4).map(|n| ClusterNode { node: NodeId(n), address: address(n), key: u128::from(n) });
    ClusterIdentity::new(Peering { cluster: HistoryId(7), node: NodeId(node), nodes: nodes.collect(), tls })
}

#[tokio::test]
async fn a_node_with_its_own_certificate_is_accepted() {
    let authority = Authority::generate();
    let called = TestServer::start_with_tls(Some(issue_tls(&authority, 1))).await;
    assert_eq!(called.send_hello_as(2, Some(issue_tls(&authority, 2))).await, "taken");
}

#[tokio::test]
async fn only_a_call_from_a_cluster_member_raises_the_format_level_of_the_called_node() {
    let called = TestServer::start_with_tls(None).await;
    for (node, is_taken, level) in [(9, false, Level::FIRST), (2, true, Level::SECOND)] {
        let caller = Arc::new(identity_of(&called.address, node, None));
        caller.level().raise(Level::SECOND).await.unwrap();
        assert_eq!(RpcClient::new(&caller).unwrap().check_accepted_by_peers().await.is_ok(), is_taken);
        assert_eq!(called.us.level().get(), level);
    }
    assert_eq!(called.send_hello_as(3, None).await, "taken", "its build knows the level");
}

#[tokio::test]
async fn a_wrong_or_missing_certificate_is_refused_with_a_reason() {
    let (authority, other) = (Authority::generate(), Authority::generate());
    let called = TestServer::start_with_tls(Some(issue_tls(&authority, 1))).await;
    let another_cluster = called.send_hello_as(2, Some(issue_tls(&other, 2))).await;
    assert!(another_cluster.contains("is not valid for node-1.skein"), "{another_cluster}");
    let another_node = called.send_hello_as(3, Some(issue_tls(&authority, 2))).await;
    assert!(another_node.contains("its certificate is not valid for node-3.skein"), "{another_node}");
    let plain = called.send_hello_as(2, None).await;
    assert!(plain.contains("the peer uses TLS, but this node does not"), "{plain}");
}

#[tokio::test]
async fn a_server_with_another_nodes_identity_is_refused() {
    let authority = Authority::generate();
    let called = TestServer::start_with_tls(Some(issue_tls(&authority, 3))).await;
    let refused = called.send_hello_as(2, Some(issue_tls(&authority, 2))).await;
    assert!(refused.contains("is not valid for node-1.skein"), "{refused}");
}

#[tokio::test]
async fn a_member_at_another_members_address_does_not_stop_a_start() {
    for authority in [Some(Authority::generate()), None] {
        let tls_of = |node| authority.as_ref().map(|authority| issue_tls(authority, node));
        let called = TestServer::start_with_tls(tls_of(1)).await;
        let mut outdated = identity_of("127.0.0.1:1", 2, tls_of(2)).peering().clone();
        outdated.nodes[2].address.clone_from(&called.address);
        let caller = RpcClient::new(&Arc::new(ClusterIdentity::new(outdated))).unwrap();
        caller.check_accepted_by_peers().await.unwrap();
    }
}

#[tokio::test]
async fn a_node_with_certificates_refuses_a_plaintext_peer() {
    let called = TestServer::start_with_tls(None).await;
    let refused = called.send_hello_as(2, Some(issue_tls(&Authority::generate(), 2))).await;
    assert!(refused.contains("the peer does not use TLS"), "{refused}");
}

/// The caller has only the CA certificate, which is public.
#[tokio::test]
async fn the_handshake_fails_without_a_client_certificate() {
    let authority = Authority::generate();
    let called = TestServer::start_with_tls(Some(issue_tls(&authority, 1))).await;
    let mut roots = RootCertStore::empty();
    let [ca, ..] = authority.issue("nobody");
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]).unwrap();
    let config = Arc::new(builder.with_root_certificates(roots).with_no_client_auth());
    let socket = TcpStream::connect(&called.address).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(config);
    let mut stream = connector.connect(server_name(NodeId(1)), socket).await.unwrap();
    let refused = stream.read_u8().await.unwrap_err().to_string();
    assert!(refused.contains("CertificateRequired"), "{refused}");
}
