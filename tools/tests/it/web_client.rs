//! The web client's files, as the binary serves them.

use std::io::Read;
use std::path::Path;

use crate::support::http::{Response, get, request};
use crate::support::ports::free_addresses;
use crate::support::test_node::TestNode;

const POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; \
    img-src 'self' blob:; media-src 'self' blob:; connect-src 'self'; worker-src 'self'; manifest-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

#[test]
fn every_built_file_is_served_with_its_type_and_the_security_headers() {
    let node = TestNode::new();
    let dist = Path::new(env!("CARGO_MANIFEST_DIR")).join("web/dist");
    for entry in std::fs::read_dir(&dist).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let content_type = match name.rsplit_once('.').unwrap().1 {
            "html" => "text/html; charset=utf-8",
            "js" => "text/javascript; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "svg" => "image/svg+xml",
            "png" => "image/png",
            "wasm" => "application/wasm",
            "webmanifest" => "application/manifest+json",
            other => panic!("no content type is expected for .{other}"),
        };
        let response = get(&node.http, &format!("/{name}"));
        assert_eq!(response.status, 200, "{name}");
        assert!(response.bytes == std::fs::read(dist.join(&name)).unwrap(), "{name} differs");
        assert_eq!(response.headers["content-type"], content_type);
        assert_eq!(response.headers["content-security-policy"], POLICY);
        assert_eq!(response.headers["x-content-type-options"], "nosniff");
    }
    assert_eq!(get(&node.http, "/?from=link").body, get(&node.http, "/index.html").body);
    assert_eq!(get(&node.http, "/missing.js").status, 404);
    assert_eq!(request(&node.http, "POST /", "", "").status, 405);
}

#[test]
fn the_admin_page_is_served_only_by_the_admin_listener_if_there_is_one() {
    let [admin] = free_addresses();
    let node = start_with_setting(&format!("admin_listen={admin}"));
    let dist = Path::new(env!("CARGO_MANIFEST_DIR")).join("web/dist-admin");
    for entry in std::fs::read_dir(&dist).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let path = format!("/admin/{name}");
        let response = get(&admin, &path);
        assert!(response.body == std::fs::read_to_string(dist.join(&name)).unwrap(), "{name} differs");
        let policy = &response.headers["content-security-policy"];
        assert!(
            policy.starts_with("default-src 'none'; script-src 'self';") && policy.ends_with("trusted-types 'none'")
        );
        assert_eq!(get(&node.http, &path).status, 404);
    }
    assert_eq!([get(&admin, "/admin").status, get(&node.http, "/admin").status], [200, 404]);
}

#[test]
fn a_browser_revalidates_a_cached_file_by_its_entity_tag() {
    let node = TestNode::new();
    let script = request(&node.http, "HEAD /app.js", "", "");
    assert_eq!((script.status, script.headers["cache-control"].as_str(), script.body.as_str()), (200, "no-cache", ""));
    let condition = format!("If-None-Match: {}\r\n", script.headers["etag"]);
    let unchanged = request(&node.http, "GET /app.js", &condition, "");
    assert_eq!((unchanged.status, unchanged.body.as_str()), (304, ""));
    assert_eq!(unchanged.headers["etag"], script.headers["etag"]);
    assert_eq!(request(&node.http, "GET /app.css", &condition, "").status, 200);
}

#[test]
fn a_script_is_compressed_for_a_client_that_accepts_gzip() {
    let node = TestNode::new();
    let accepting = |line: &str, codings: &str, more: &str| {
        request(&node.http, line, &format!("Accept-Encoding: {codings}\r\n{more}"), "")
    };
    let plain = get(&node.http, "/app.js");
    let gzipped = accepting("GET /app.js", "br, GZIP;q=0.5", "");
    assert_eq!(gzipped.headers["content-encoding"], "gzip");
    assert!([&plain, &gzipped].iter().all(|response| response.headers["vary"].contains("accept-encoding")));
    assert!(gzipped.bytes.len() < plain.bytes.len() / 2);
    let mut unpacked = Vec::new();
    flate2::read::GzDecoder::new(&gzipped.bytes[..]).read_to_end(&mut unpacked).unwrap();
    assert!(unpacked == plain.bytes, "the compressed script differs");

    let condition = |cached: &Response| format!("If-None-Match: {}\r\n", cached.headers["etag"]);
    assert_eq!(accepting("GET /app.js", "gzip", &condition(&gzipped)).status, 304);
    assert_eq!(accepting("GET /app.js", "gzip", &condition(&plain)).status, 200);
    for (line, codings) in [("GET /app.js", "gzip; q=0"), ("GET /app.js", "br"), ("GET /icon-192.png", "gzip")] {
        let response = accepting(line, codings, "");
        assert_eq!((response.status, response.headers.get("content-encoding")), (200, None), "{line}, {codings}");
    }
}

#[test]
fn web_false_turns_off_only_the_web_client() {
    let node = start_with_setting("web=false");
    assert_eq!(["/", "/app.js", "/openapi.json"].map(|path| get(&node.http, path).status), [404, 404, 200]);
}

#[test]
fn the_content_security_policy_allows_connecting_to_the_media_store() {
    let node = start_with_setting("media.url=https://media.example/skein");
    let expected = POLICY.replace("connect-src 'self'", "connect-src 'self' https://media.example");
    assert_eq!(get(&node.http, "/").headers["content-security-policy"], expected);
}

fn start_with_setting(setting: &str) -> TestNode {
    TestNode::with(tempfile::tempdir().unwrap(), vec!["--set".into(), setting.into()])
}
