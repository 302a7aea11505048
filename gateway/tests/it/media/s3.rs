//! Media in a real S3-compatible store, MinIO, which verifies signatures and checksums.
//!
//! The environment variable `MINIO` gives the MinIO executable, as in `.ci/run`. If it is unset, `PATH` is searched,
//! and the tests are skipped if MinIO is not found.

use std::io::Cursor;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use fanout::Code;
use gateway::client::Transfers;
use gateway::config::{MediaStoreName, S3Config};
use gateway::node::Node;
use logstore::id::{ConversationId, SeqId};
use skein_test_support::{has_programs, reserve_port, wait_for};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{media_message, new_client_msg_id, signed_in, transfer_ordinary_files, upload_metadata};
use crate::raw::start_with;

const MINIO_USER_AND_PASSWORD: &str = "skein-test";
/// The S3 host name is `bucket.domain`. These two values make it `127.0.0.1`, which needs no name resolution.
const LOOPBACK_HOST_BUCKET: &str = "127";
const VIRTUAL_HOST_DOMAIN: &str = "0.0.1";

/// A running MinIO with one bucket.
struct MinioServer {
    process: Child,
    port: u16,
    bucket: &'static str,
    dir: TempDir,
}

impl MinioServer {
    /// Starts a MinIO (S3) server. If `domain` is given, the server expects the bucket name as a subdomain of it
    /// (virtual-hosted style). Returns `None` if the test must be skipped.
    async fn start(bucket: &'static str, domain: Option<&str>) -> Option<MinioServer> {
        let minio = std::env::var("MINIO").unwrap_or_else(|_| "minio".into());
        if !has_programs(&[&minio]) {
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("store").join(bucket)).unwrap();
        let port = reserve_port().port();
        let mut command = Command::new(minio);
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")]).arg(dir.path().join("store"));
        command
            .env("HOME", dir.path())
            .env("MINIO_ROOT_USER", MINIO_USER_AND_PASSWORD)
            .env("MINIO_ROOT_PASSWORD", MINIO_USER_AND_PASSWORD);
        // Disable MinIO's update check and web console, and make it reserve little memory.
        command.env("MINIO_UPDATE", "off").env("MINIO_BROWSER", "off").env("MINIO_CI_CD", "1");
        command.envs(domain.map(|domain| ("MINIO_DOMAIN", domain))).stdout(Stdio::null());
        let mut store = MinioServer { process: command.spawn().expect("cannot start MinIO"), port, bucket, dir };
        wait_for("MinIO to be ready", async || {
            assert!(store.process.try_wait().unwrap().is_none(), "MinIO has exited");
            store.is_ready().await.unwrap_or(false)
        })
        .await;
        Some(store)
    }

    async fn is_ready(&self) -> std::io::Result<bool> {
        let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", self.port)).await?, String::new());
        stream.write_all(b"GET /minio/health/cluster HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
        stream.read_to_string(&mut answer).await?;
        Ok(answer.starts_with("HTTP/1.1 200"))
    }

    /// Starts a node that connects to this S3 store under the host name `host`.
    async fn start_node(&self, host: &str, relays: bool) -> Node {
        let secret = self.dir.path().join("secret");
        std::fs::write(&secret, format!("{MINIO_USER_AND_PASSWORD}\n")).unwrap();
        std::fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).unwrap();
        let s3 = S3Config {
            endpoint: format!("http://{host}:{}", self.port),
            bucket: self.bucket.into(),
            region: "us-east-1".into(),
            key_id: MINIO_USER_AND_PASSWORD.into(),
            secret_key_file: secret,
        };
        let data = self.dir.path().join("node");
        start_with(&data, |config| {
            (config.media.store, config.media.s3, config.media.relay_s3) = (MediaStoreName::S3, s3, relays)
        })
        .await
    }
}

impl Drop for MinioServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_s3_store_accepts_the_declared_upload_and_serves_it_to_readers() {
    let Some(store) = MinioServer::start("media", None).await else { return };
    // Clients send the host in lower case, so that is what must be signed.
    let node = store.start_node("LOCALHOST", false).await;
    send_and_recall(&node).await;
    transfer_ordinary_files(&node).await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_s3_store_is_reached_in_virtual_hosted_style() {
    let Some(store) = MinioServer::start(LOOPBACK_HOST_BUCKET, Some(VIRTUAL_HOST_DOMAIN)).await else { return };
    let node = store.start_node(&format!("{{bucket}}.{VIRTUAL_HOST_DOMAIN}"), false).await;
    let url = send_and_recall(&node).await;
    assert_eq!(url.split('?').next().unwrap().matches('/').count(), 3, "the path has no bucket: {url}");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_files_are_relayed_to_and_from_an_s3_store() {
    let Some(store) = MinioServer::start("media", None).await else { return };
    let node = store.start_node("127.0.0.1", true).await;
    transfer_ordinary_files(&node).await;
    assert_eq!(store.dir.path().join("store/media").read_dir().unwrap().count(), 5);
    node.drain().await;
}

/// Uploads a file, sends it in a message and recalls the message, which deletes the file. Returns the file's download
/// URL.
async fn send_and_recall(node: &Node) -> String {
    let ((ada, ada_id), (ben, ben_id)) = (signed_in(node, "ada").await, signed_in(node, "ben").await);
    let (direct, transfers) = (ConversationId::direct(ada_id, ben_id), Transfers::new(None).unwrap());
    let upload = ada.create_media(&upload_metadata(direct, b"a duck").await, new_client_msg_id()).await.unwrap();
    let refused = ada.send(1, &[media_message(direct, upload.media)]).await.unwrap().remove(0).unwrap_err();
    assert_eq!(refused.code(), Some(Code::NotUploaded));

    let mut other = upload.request.clone();
    for (name, value) in &mut other.headers {
        if name == "content-type" {
            *value = "text/html".into();
        }
    }
    let refused = transfers.upload(&other, Cursor::new(b"a duck")).await.unwrap_err();
    assert!(refused.to_string().contains("SignatureDoesNotMatch"), "{refused}");
    let refused = transfers.upload(&upload.request, Cursor::new(b"a swan")).await.unwrap_err();
    assert!(refused.to_string().contains("ChecksumMismatch"), "{refused}");
    assert_eq!(ada.get_media(upload.media, None).await.unwrap_err().code(), Some(Code::NotUploaded));
    transfers.upload(&upload.request, Cursor::new(b"a duck")).await.unwrap();
    ada.send(1, &[media_message(direct, upload.media)]).await.unwrap().remove(0).unwrap();

    let got = ben.get_media(upload.media, None).await.unwrap();
    let mut bytes = Vec::new();
    transfers.download(&got.request, &mut bytes).await.unwrap();
    assert_eq!(bytes, b"a duck");
    ada.recall(direct, SeqId(1), new_client_msg_id()).await.unwrap();
    assert_eq!(ben.get_media(upload.media, None).await.unwrap_err().code(), Some(Code::NoSuchMedia));
    wait_for("the object to be deleted", async || transfers.download(&got.request, &mut Vec::new()).await.is_err())
        .await;
    got.request.url
}
