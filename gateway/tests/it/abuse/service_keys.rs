//! The limit on wrong service keys.

use gateway::auth::AdminKey;
use sequencer::{Clock, SystemClock};

use super::*;

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

/// Starts a node that allows an address two wrong keys.
async fn strict_node() -> Server {
    Server::node_with_config(|config| config.abuse.address_service_key_failures = "2/1h".parse().unwrap()).await
}

fn admin(server: &Server) -> String {
    bearer(&AdminKey::load(&server.node.admin_key_file()).unwrap().token(SystemClock.now()))
}

async fn create_key(server: &Server, name: &str) -> String {
    let request = json!({"name": name, "scopes": ["users"]});
    let (_, created) = server.post(1, "service_key.create", &admin(server), request).await;
    created["key"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_address_that_sends_wrong_service_keys_is_limited() {
    let server = strict_node().await;
    let (used, unused) = (create_key(&server, "used").await, create_key(&server, "unused").await);
    let [first, second, third] = [1, 2, 3].map(|guess| format!("{used}{guess}"));
    let status = async |host: u8, key: &str| server.post(host, "user.list", &bearer(key), json!({})).await.0;

    for (key, expected) in [(&used, 200), (&first, 401), (&second, 401), (&third, 429), (&unused, 429), (&used, 200)] {
        assert_eq!(status(2, key).await, expected);
    }
    assert_eq!(status(3, &unused).await, 200);
    for _ in 0..3 {
        assert_eq!(status(1, &first).await, 401, "a shared address is exempt");
    }
    assert!(server.metric("skein_rate_limited_total{limit=\"address_service_key_failures\"}").await >= 2);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_service_key_does_not_lock_out_its_replacement() {
    let server = strict_node().await;
    let (old, new) = (create_key(&server, "old").await, create_key(&server, "new").await);
    let status = async |key: &str| server.post(2, "user.list", &bearer(key), json!({})).await.0;
    assert_eq!(status(&old).await, 200);
    assert_eq!(server.post(1, "service_key.revoke", &admin(&server), json!({"name": "old"})).await.0, 200);

    for (key, expected) in [(&old, 401), (&old, 401), (&old, 429), (&new, 200), (&old, 429), (&new, 200)] {
        assert_eq!(status(key).await, expected);
    }
    server.stop().await;
}
