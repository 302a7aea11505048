//! The limit on wrong service keys.

use gateway::auth::AdminKey;
use sequencer::{Clock, SystemClock};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_address_that_sends_wrong_service_keys_is_limited() {
    let server =
        Server::node_with_config(|config| config.abuse.address_service_key_failures = "2/1h".parse().unwrap()).await;
    let bearer = |token: &str| format!("Authorization: Bearer {token}\r\n");
    let admin = AdminKey::load(&server.node.admin_key_file()).unwrap().token(SystemClock.now());
    let request = json!({"name": "app", "scopes": ["users"]});
    let (_, created) = server.post(1, "service_key.create", &bearer(&admin), request).await;
    let right = created["key"].as_str().unwrap();
    let wrong: &str = &format!("{right}0");
    let status = async |host: u8, key: &str| server.post(host, "user.list", &bearer(key), json!({})).await.0;

    for (key, expected) in [(right, 200), (right, 200), (wrong, 401), (wrong, 401), (wrong, 429), (right, 429)] {
        assert_eq!(status(2, key).await, expected);
    }
    assert_eq!(status(3, right).await, 200);
    for _ in 0..3 {
        assert_eq!(status(1, wrong).await, 401, "a shared address is exempt");
    }
    assert!(server.metric("skein_rate_limited_total{limit=\"address_service_key_failures\"}").await >= 2);
    server.stop().await;
}
