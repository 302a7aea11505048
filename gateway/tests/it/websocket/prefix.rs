//! The setting `http_path_prefix`.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn routes_are_served_with_and_without_the_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.http_path_prefix = "/health/".into()).await;
    let ask = async |line| request(node.http_addr(), line, "", "").await;
    for (line, status) in [
        ("POST /health/v1/ping", 200),
        ("GET /health/status?unknown=1", 400),
        ("GET /healthz", 200),
        ("GET /health/health/healthz", 404),
    ] {
        assert_eq!(ask(line).await.status, status, "{line}");
    }
    assert!(ask("GET /health").await.head.contains("location: /health/\r\n"));
    assert_eq!(ask("GET /health/openapi.json").await.json["servers"], json!([{"url": "."}]));
    node.drain().await;
}
