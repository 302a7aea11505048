//! Tests the `admin_listen` setting, which moves metrics, status and admin operations to a separate address.

use gateway::auth::AdminKey;
use gateway::config::{Config, RoleName};
use gateway::node::GatewayNode;
use sequencer::{Clock, SystemClock};

use super::*;
use crate::standalone_gateway::any;

async fn assert_administration_has_moved(public: SocketAddr, admin: SocketAddr, admin_token: &str, user_token: &str) {
    let (as_admin, as_user) =
        (format!("Authorization: Bearer {admin_token}\r\n"), format!("Authorization: Bearer {user_token}\r\n"));
    for (line, headers, statuses) in [
        ("GET /healthz", "", [200, 200]),
        ("GET /metrics", "", [404, 200]),
        ("GET /status", "", [404, 200]),
        ("GET /v1/ws", "", [426, 405]),
        ("POST /v1/admin.list_shards", as_admin.as_str(), [403, 200]),
        ("POST /v1/admin.list_shards", as_user.as_str(), [403, 403]),
        ("POST /v1/admin.list_shards", "", [403, 401]),
        ("POST /v1/user.find", as_admin.as_str(), [403, 200]),
        ("POST /v1/user.find", as_user.as_str(), [200, 200]),
        ("POST /v1/user.list", "", [401, 401]),
    ] {
        let answers = [request(public, line, headers, "").await, request(admin, line, headers, "").await];
        assert_eq!([answers[0].status, answers[1].status], statuses, "{line}");
        assert!(statuses[0] != 403 || answers[0].json.to_string().contains("admin_listen"), "{line}");
    }
    for listener in [public, admin] {
        assert!(request(listener, "GET /readyz", "", "").await.json["ready"].is_boolean());
    }
    let admin_hello = format!(r#"{{"version": 1, "token": "{admin_token}"}}"#);
    assert_eq!(request(public, "POST /v1/hello", "", &admin_hello).await.status, 401);
    assert_eq!(request(admin, "POST /v1/hello", "", &admin_hello).await.status, 200);
    let mut raw = WebSocketClient::connect(public, "").await.into_raw();
    let refused = raw.call::<proto::HelloReply>(Operation::Hello, &hello(admin_token)).await.unwrap_err();
    assert!(refused.code == Code::Unauthenticated.number() && refused.message.contains("admin_listen"), "{refused:?}");
    raw.hello(hello(user_token)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_status_and_admin_operations_move_to_the_admin_listener() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| (config.admin_listen, config.core.listen) = (Some(any()), Some(any())));
    let node = node.await;
    let admin = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
    let user = register(&node, "ada").await.access_token;
    assert_administration_has_moved(node.http_addr(), node.admin_addr().unwrap(), &admin, &user).await;
    Raw::signed_in(&node, &admin).await;

    let (roles, admin_listen) = (vec![RoleName::Gateway], Some(any()));
    let mut config = Config { listen: any(), http: any(), admin_listen, roles, ..Config::dev() };
    config.gateway.cores = vec![node.gateways_addr().unwrap()];
    let gateway = GatewayNode::start(config).await.unwrap();
    assert_administration_has_moved(gateway.http_addr(), gateway.admin_addr().unwrap(), &admin, &user).await;
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_listener_serves_only_metrics_and_health_checks() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.metrics_listen = Some(any())).await;
    let ask = async |line| request(node.metrics_addr().unwrap(), line, "", "").await;
    assert_eq!((ask("GET /metrics").await.status, ask("GET /healthz").await.status), (200, 200));
    assert!(ask("GET /readyz").await.json["ready"].is_boolean());
    for line in ["GET /status", "GET /v1/ws", "GET /v1/ipconf", "POST /v1/ping", "POST /v1/admin.list_shards"] {
        assert_eq!(ask(line).await.status, 404, "{line}");
    }
    node.drain().await;
}
