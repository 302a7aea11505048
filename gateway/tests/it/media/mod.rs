//! Media end to end, from declaring an upload to downloading its bytes, with valid and invalid requests.

mod s3;

use std::io::Cursor;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use fanout::{Code, Extras};
use gateway::client::{Connection, MediaAbout, Options, Outgoing, SignedRequest, Transfers, sha256_of};
use gateway::config::Span;
use gateway::node::Node;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, MediaId, UserId};
use sequencer::{Clock, SystemClock};
use serde_json::json;
use skein_test_support::{wait_for, within_timeout};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::audit::wait_for_entries;
use crate::backend_api::{Api, text};
use crate::raw::{register, start, start_with};

/// Returns the bytes of a fake picture that is too large for a single write.
fn picture_bytes() -> Vec<u8> {
    (0..700_000u32).map(|n| (n.wrapping_mul(n) >> 7) as u8).collect()
}

async fn signed_in(node: &Node, name: &str) -> (Connection, UserId) {
    let token = register(node, name).await.access_token;
    let (connection, _) = Connection::connect(&node.client_addr().to_string(), Options::default()).await.unwrap();
    let welcome = connection.hello(gateway::client::Greeting { token, ..Default::default() }).await.unwrap();
    (connection, welcome.user.id)
}

fn new_client_msg_id() -> ClientMsgId {
    ClientMsgId(uuid::Uuid::now_v7().as_u128())
}

async fn upload_metadata(conversation: ConversationId, bytes: &[u8]) -> MediaAbout {
    let (size, hash) = sha256_of(bytes).await.unwrap();
    MediaAbout { conversation, size, hash, mime: "image/png".into(), name: "an \u{fc} & a duck.png".into() }
}

fn media_message(conversation: ConversationId, media: MediaId) -> Outgoing {
    let extras = Extras { media: vec![media.0], ..Extras::default() };
    Outgoing {
        conversation,
        client_msg_id: new_client_msg_id(),
        kind: RecordKind::IMAGE,
        content: Bytes::new(),
        extras,
    }
}

/// Sends a raw HTTP request, exactly as given.
async fn raw_request(node: &Node, line: &str, headers: &str, body: &[u8]) -> (u16, String, Vec<u8>) {
    let mut stream = TcpStream::connect(node.http_addr()).await.unwrap();
    let head = format!("{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    // The server may have closed the connection before reading everything.
    let _ = stream.write_all(body).await;
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n").unwrap_or_else(|| panic!("{line}: {answer:?}"));
    let head = String::from_utf8(answer[..end].to_vec()).unwrap().to_ascii_lowercase();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), head, answer[end + 4..].to_vec())
}

fn path(request: &SignedRequest) -> &str {
    &request.url[request.url.find("/media/").unwrap()..]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_avatar_that_was_stored_with_its_location_is_served_without_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ((ada, ada_id), (ben, _)) = (signed_in(&node, "ada").await, signed_in(&node, "ben").await);
    let (xmp, transfers) = (b"<rdf:RDF exif:GPSLatitude='48,51.4N'></rdf:RDF>", Transfers::new(None).unwrap());
    let photo = |xmp: &[u8]| [b"\xff\xd8", xmp, b"\xff\xdapixels"].concat();
    let about = upload_metadata(ConversationId::default(), &photo(xmp)).await;
    let upload = ada.create_media(&about, new_client_msg_id()).await.unwrap();
    // In this order the profile refers to the original, as it does if an earlier release set the avatar.
    ada.set_avatar(ada_id, Some(upload.media)).await.unwrap();
    transfers.upload(&upload.request, Cursor::new(photo(xmp))).await.unwrap();
    let blanked = xmp.map(|_| b' ');
    for (reader, expected) in [(&ben, photo(&blanked)), (&ben, photo(&blanked)), (&ada, photo(xmp))] {
        let (got, mut bytes) = (reader.get_media(upload.media, None).await.unwrap(), Vec::new());
        transfers.download(&got.request, &mut bytes).await.unwrap();
        assert_eq!((got.about.size, got.about.hash), sha256_of(&bytes[..]).await.unwrap());
        assert_eq!(bytes, expected);
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_picture_reaches_its_recipient_and_nobody_else() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ((ada, _), (ben, ben_id), (eve, _)) =
        (signed_in(&node, "ada").await, signed_in(&node, "ben").await, signed_in(&node, "eve").await);
    let direct = ada.open_direct(ben_id).await.unwrap().conversation;
    let (picture, transfers) = (picture_bytes(), Transfers::new(None).unwrap());
    let about = upload_metadata(direct, &picture).await;
    let upload = ada.create_media(&about, new_client_msg_id()).await.unwrap();
    let refused = ada.send(1, &[media_message(direct, upload.media)]).await.unwrap().remove(0).unwrap_err();
    assert_eq!(refused.code(), Some(Code::NotUploaded));
    transfers.upload(&upload.request, Cursor::new(picture.clone())).await.unwrap();
    ada.send(1, &[media_message(direct, upload.media)]).await.unwrap().remove(0).unwrap();

    let got = ben.get_media(upload.media, None).await.unwrap();
    let mut bytes = Vec::new();
    transfers.download(&got.request, &mut bytes).await.unwrap();
    assert_eq!((&bytes, got.about.hash, &got.about.name), (&picture, about.hash, &about.name));
    for (connection, by) in [(&eve, None), (&ben, Some(ConversationId::group(7)))] {
        let refused = connection.get_media(upload.media, by).await.unwrap_err();
        assert_eq!(refused.code(), Some(Code::NoSuchMedia));
    }

    // A range request, as a video player makes when it seeks.
    let (status, head, part) =
        raw_request(&node, &format!("GET {}", path(&got.request)), "Range: bytes=300000-599999\r\n", b"").await;
    assert_eq!((status, &part[..]), (206, &picture[300_000..600_000]));
    assert!(head.contains("content-range: bytes 300000-599999/700000") && head.contains("image/png"), "{head}");
    assert!(head.contains("filename*=utf-8''an%20%c3%bc%20%26%20a%20duck.png") && head.contains("nosniff"), "{head}");
    let (status, head, body) = raw_request(&node, &format!("HEAD {}", path(&got.request)), "", b"").await;
    assert!(status == 200 && body.is_empty() && head.contains("content-length: 700000"), "{head}");
    let (status, ..) =
        raw_request(&node, &format!("GET {}", path(&got.request)), "Range: bytes=700000-\r\n", b"").await;
    assert_eq!(status, 416);

    // Recalling the message revokes access, including through URLs that were already issued.
    ada.recall(direct, logstore::id::SeqId(1), new_client_msg_id()).await.unwrap();
    assert_eq!(ben.get_media(upload.media, None).await.unwrap_err().code(), Some(Code::NoSuchMedia));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moderator_sees_a_messages_file_and_first_text_until_it_is_recalled_and_is_audited() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let moderator = admin.create_key("mod", &["moderation"]).await;
    let backend = admin.create_key("shop", &["act-as", "groups"]).await;
    let ((ada, _), (_, ben_id)) = (signed_in(&node, "ada").await, signed_in(&node, "ben").await);
    let (direct, transfers) = (ada.open_direct(ben_id).await.unwrap().conversation, Transfers::new(None).unwrap());
    let upload = ada.create_media(&upload_metadata(direct, b"a duck").await, new_client_msg_id()).await.unwrap();
    transfers.upload(&upload.request, Cursor::new(b"a duck".to_vec())).await.unwrap();
    let file = json!({"media": upload.media.0.to_string()});
    let message = json!({"conversation": direct.to_string(), "seq_id": 1});
    assert!(moderator.refusal("media.get", file.clone()).await.starts_with("404 no_such_media"), "it was not sent");

    let insult =
        Outgoing { kind: RecordKind::TEXT, content: "an insult".into(), ..media_message(direct, upload.media) };
    ada.send(1, &[insult]).await.unwrap().remove(0).unwrap();
    let edit = json!({"conversation": direct.to_string(), "seq_id": 1, "content": "kind words"});
    backend.acting_as("ada").ok("message.edit", edit).await;
    let versions = moderator.ok("message.versions", message.clone()).await;
    let texts: Vec<String> = versions["records"].as_array().unwrap().iter().map(|one| text(&one["content"])).collect();
    assert_eq!(texts, ["an insult", "kind words"]);
    let url = text(&moderator.ok("media.get", file.clone()).await["request"]["url"]);
    let (status, _, bytes) =
        raw_request(&node, &format!("GET {}", &url[url.find("/media/").unwrap()..]), "", b"").await;
    assert_eq!((status, &bytes[..]), (200, &b"a duck"[..]));

    moderator.ok("message.recall", message.clone()).await;
    for (operation, request, gone) in [("media.get", file, "no_such_media"), ("message.versions", message, "bad_range")]
    {
        assert!(backend.refusal(operation, request.clone()).await.starts_with("403 scope_missing"), "{operation}");
        assert!(moderator.refusal(operation, request).await.contains(gone), "{operation}");
    }
    let entries = wait_for_entries(&admin, 9).await;
    assert!(entries.contains(&format!("key:mod media.get ok media={}", upload.media.0)), "{entries:?}");
    assert!(entries.contains(&format!("key:mod message.versions ok conversation={direct} seq_id=1")), "{entries:?}");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_must_match_its_declaration() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ada_id) = signed_in(&node, "ada").await;
    let notes = ConversationId::direct(ada_id, ada_id);
    let upload = ada.create_media(&upload_metadata(notes, b"a duck").await, new_client_msg_id()).await.unwrap();
    let (put, kind) = (format!("PUT {}", path(&upload.request)), "Content-Type: image/png\r\n");
    let chunked = format!("{kind}Transfer-Encoding: chunked\r\n");
    let length = |bytes| format!("{kind}Content-Length: {bytes}\r\n");
    let later = path(&upload.request).replace("until=1", "until=2");
    for (what, line, headers, body, expected) in [
        ("another hash", &put, length(6), &b"a swan"[..], (400, "bad_body")),
        ("more than was said", &put, length(7), b"a ducks", (413, "too_long")),
        ("more than was said, in pieces", &put, chunked.clone(), b"7\r\na ducks\r\n0\r\n\r\n", (413, "too_long")),
        ("less than was said", &put, length(3), b"a d", (400, "bad_body")),
        ("less, in pieces", &put, chunked.clone(), b"3\r\na d\r\n0\r\n\r\n", (400, "bad_body")),
        (
            "another type",
            &put,
            "Content-Type: text/html\r\nContent-Length: 6\r\n".into(),
            b"a duck",
            (400, "bad_field"),
        ),
        ("no type", &put, "Content-Length: 6\r\n".into(), b"a duck", (400, "bad_field")),
        ("a later end", &format!("PUT {later}"), length(6), b"a duck", (403, "forbidden")),
        ("no signature", &put.split("&sig").next().unwrap().to_string(), length(6), b"a duck", (403, "forbidden")),
        ("a download", &put.replace("PUT", "GET"), String::new(), b"", (403, "forbidden")),
    ] {
        let (status, head, body) = raw_request(&node, line, &headers, body).await;
        assert!(head.contains("content-type: application/json") && !head.contains("text/plain"), "{what}: {head}");
        let body = String::from_utf8(body).unwrap();
        assert!(status == expected.0 && body.contains(expected.1), "{what}: {status} {body}");
    }
    for name in ["..%2f..%2fnode.toml", "%2e%2e", "0123", "../keys/token.pem", "zzzzzzzzzzzzzzzz", ""] {
        let (status, ..) = raw_request(&node, &format!("GET /media/{name}?until=9&type=x&sig=x"), "", b"").await;
        assert_eq!(status, 404, "{name}");
    }
    assert_eq!(ada.get_media(upload.media, None).await.unwrap_err().code(), Some(Code::NotUploaded));
    let files = |name: &str| std::fs::read_dir(dir.path().join("media").join(name)).unwrap().count();
    assert_eq!((files("kept"), files("incoming")), (0, 0));
    assert_eq!(
        raw_request(&node, &put, &length(6), b"a duck").await.0,
        201,
        "all the same it is taken as it was announced"
    );
    assert_eq!(raw_request(&node, &put, &length(6), b"a duck").await.0, 201, "and again");
    ada.get_media(upload.media, None).await.unwrap();
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_is_valid_until_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.media.url_lifetime = Span(Duration::from_secs(1))).await;
    let (ada, ada_id) = signed_in(&node, "ada").await;
    let about = upload_metadata(ConversationId::direct(ada_id, ada_id), b"a duck").await;
    let upload = ada.create_media(&about, new_client_msg_id()).await.unwrap();
    wait_for("the URL to expire", async || SystemClock.now() > upload.request.expires).await;
    let refused = Transfers::new(None).unwrap().upload(&upload.request, Cursor::new(b"a duck")).await.unwrap_err();
    assert!(refused.code() == Some(Code::Forbidden) && refused.to_string().contains("expired"), "{refused}");
    node.drain().await;
}

/// Uploads and downloads files of common real-world types through the node's media store.
async fn transfer_ordinary_files(node: &Node) {
    let ((cam, cam_id), transfers) = (signed_in(node, "cam").await, Transfers::new(None).unwrap());
    let longest = "\u{20bb7}".repeat(255);
    for (name, mime, content) in [
        ("__init__.py", "text/plain", &b""[..]),
        ("\u{200f}\u{5de}\u{5e1}\u{5de}\u{5da}.pdf", "application/pdf", b"x"),
        (longest.as_str(), "text/plain; charset=UTF-8", b"x"),
        ("voice.webm", "audio/webm;codecs=opus", b"x"),
        ("", "video/mp4;  codecs=\"avc1.42E01E, mp4a.40.2\"", b"x"),
    ] {
        let declared = upload_metadata(ConversationId::direct(cam_id, cam_id), content).await;
        let about = MediaAbout { name: name.into(), mime: mime.into(), ..declared };
        let upload = cam.create_media(&about, new_client_msg_id()).await.unwrap();
        assert_eq!(cam.get_media(upload.media, None).await.unwrap_err().code(), Some(Code::NotUploaded));
        transfers.upload(&upload.request, Cursor::new(content)).await.unwrap();
        let (got, mut bytes) = (cam.get_media(upload.media, None).await.unwrap(), Vec::new());
        transfers.download(&got.request, &mut bytes).await.unwrap();
        assert_eq!((&got.about.name[..], &got.about.mime[..], &bytes[..]), (name, mime, content));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_files_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    transfer_ordinary_files(&node).await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_upload_is_reported_as_complete_only_once_it_has_arrived() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, _) = signed_in(&node, "ada").await;
    let request = ada
        .create_media(&upload_metadata(ConversationId::default(), b"").await, new_client_msg_id())
        .await
        .unwrap()
        .request;
    let (status, head, _) = raw_request(&node, &format!("HEAD {}", path(&request)), "", b"").await;
    assert!(status == 200 && !head.contains("upload-offset:"), "{head}");
    // Some HTTP libraries add a charset to every type.
    let headers = "Content-Type: image/png; charset=utf-8\r\nContent-Length: 0\r\n";
    assert_eq!(raw_request(&node, &format!("PUT {}", path(&request)), headers, b"").await.0, 201);
    assert_eq!(received_bytes(&node, &request).await, 0);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_honours_conditions_on_its_entity_tag() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, _) = signed_in(&node, "ada").await;
    let upload = ada
        .create_media(&upload_metadata(ConversationId::default(), b"a duck").await, new_client_msg_id())
        .await
        .unwrap();
    Transfers::new(None).unwrap().upload(&upload.request, Cursor::new(b"a duck")).await.unwrap();
    let get = format!("GET {}", path(&ada.get_media(upload.media, None).await.unwrap().request));
    let (_, head, _) = raw_request(&node, &get, "", b"").await;
    let etag = head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    for (condition, expected, content) in [
        (format!("If-Range: {etag}"), 206, &b"duck"[..]),
        ("If-Range: \"other\"".into(), 200, b"a duck"),
        (format!("If-None-Match: {etag}"), 304, b""),
        ("If-Match: \"other\"".into(), 412, b""),
    ] {
        let (status, head, body) = raw_request(&node, &get, &format!("Range: bytes=2-\r\n{condition}\r\n"), b"").await;
        assert_eq!((status, &body[..]), (expected, content), "{condition}");
        assert!(status == 412 || head.contains(etag), "{head}");
    }
    node.drain().await;
}

/// The number of bytes of an upload that the node reports as received.
async fn received_bytes(node: &Node, request: &SignedRequest) -> usize {
    let (status, head, _) = raw_request(node, &format!("HEAD {}", path(request)), "", b"").await;
    assert_eq!(status, 200, "{head}");
    head.lines().find_map(|line| line.strip_prefix("upload-offset: ")).unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_upload_resumes_even_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ada_id) = signed_in(&node, "ada").await;
    let picture = picture_bytes();
    let (size, notes) = (picture.len(), ConversationId::direct(ada_id, ada_id));
    let request = ada.create_media(&upload_metadata(notes, &picture).await, new_client_msg_id()).await.unwrap();
    let (media, request) = (request.media, request.request);
    let kind = "Content-Type: image/png\r\n";
    let put = format!("PUT {}", path(&request));
    assert_eq!(received_bytes(&node, &request).await, 0);
    let begin = async |from: usize, to: usize| {
        let mut stream = TcpStream::connect(node.http_addr()).await.unwrap();
        let range = format!("Content-Length: {}\r\nContent-Range: bytes {from}-{}/{size}\r\n", size - from, size - 1);
        let head = format!("{put} HTTP/1.1\r\nHost: x\r\n{kind}{range}\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&picture[from..to]).await.unwrap();
        stream
    };
    let mut cut = begin(0, 300_000).await;
    cut.shutdown().await.unwrap();
    let _ = cut.read_to_end(&mut Vec::new()).await;
    let first = received_bytes(&node, &request).await;
    assert!((262_144..=300_000).contains(&first), "{first}");
    // Start an upload and abandon it, as if its connection had died without the node noticing. Querying the upload's
    // progress makes the node abort it.
    let mut forgotten = begin(first, 600_000).await;
    let ended = async {
        while timeout(Duration::from_millis(100), forgotten.read(&mut [0; 100])).await.is_err() {
            received_bytes(&node, &request).await;
        }
    };
    within_timeout("the abandoned upload to end", ended).await;
    let second = received_bytes(&node, &request).await;
    assert!((first..=600_000).contains(&second), "{second}");
    let beyond = format!("{kind}Content-Range: bytes {}-{}/{size}\r\n", size - 1, size - 1);
    let (status, _, why) = raw_request(&node, &put, &format!("{beyond}Content-Length: 1\r\n"), b"x").await;
    assert!(status == 422 && String::from_utf8(why).unwrap().contains("bad_range"));
    node.drain().await;

    let node = start(dir.path()).await;
    assert_eq!(received_bytes(&node, &request).await, second);
    let rest = format!("Content-Length: {}\r\nContent-Range: bytes {second}-{}/{size}\r\n", size - second, size - 1);
    assert_eq!(raw_request(&node, &put, &format!("{kind}{rest}"), &picture[second..]).await.0, 201);
    assert_eq!(received_bytes(&node, &request).await, size);
    let kept = dir.path().join(format!("media/kept/{:02x}/{:016x}", media.0 as u8, media.0));
    assert_eq!(std::fs::read(kept).unwrap(), picture);
    node.drain().await;
}

/// Starts a proxy to a node that cuts its first connection after forwarding `after` bytes.
async fn interrupting_proxy(node: &Node, after: u64) -> SocketAddr {
    let (listener, to) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), node.http_addr());
    let here = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let mut next = after;
        while let Ok((mut client, _)) = listener.accept().await {
            let (mut server, most) = (TcpStream::connect(to).await.unwrap(), std::mem::replace(&mut next, u64::MAX));
            tokio::spawn(async move {
                let ((from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
                let mut some = from_client.take(most);
                tokio::select! {
                    _ = tokio::io::copy(&mut some, &mut to_server) => {}
                    _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
                }
            });
        }
    });
    here
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_library_resumes_interrupted_transfers() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ada_id) = signed_in(&node, "ada").await;
    let (picture, transfers) = (picture_bytes(), Transfers::new(None).unwrap());
    let about = upload_metadata(ConversationId::direct(ada_id, ada_id), &picture).await;
    let upload = ada.create_media(&about, new_client_msg_id()).await.unwrap();
    let through = interrupting_proxy(&node, 400_000).await;
    let url = upload.request.url.replace(&node.http_addr().to_string(), &through.to_string());
    let request = SignedRequest { url, ..upload.request };
    transfers.upload(&request, Cursor::new(picture.clone())).await.unwrap();
    let (mut bytes, got) = (Vec::new(), ada.get_media(upload.media, None).await.unwrap());
    transfers.download(&got.request, &mut bytes).await.unwrap();
    assert_eq!(bytes, picture);
    node.drain().await;
}
