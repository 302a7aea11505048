//! A user's file, transferred with plain HTTP requests to whichever process a test chooses, as a balancer would.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use logstore::id::MediaId;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

/// More than two of the chunks in which files are relayed.
pub const SIZE: usize = 700_000;

pub struct Reply {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

pub struct File {
    pub content: Vec<u8>,
    pub media: MediaId,
    pub upload_path: String,
    token: String,
    declaration: Value,
}

impl File {
    /// Declares a file with random content at the HTTP address `at`.
    pub fn create(at: &str, token: &str) -> File {
        let mut content = vec![0; SIZE];
        rand::fill(&mut content[..]);
        let (sha256, request_id) = (BASE64_STANDARD.encode(digest(&SHA256, &content)), uuid::Uuid::now_v7().simple());
        let declaration = json!({"size": SIZE, "type": "a/b", "sha256": sha256, "request_id": request_id.to_string()});
        let created = call(at, token, "media.create", &declaration);
        let media = MediaId(created["media"].as_str().unwrap_or_else(|| panic!("{created}")).parse().unwrap());
        let upload_path = split_url(created["request"]["url"].as_str().unwrap()).1;
        File { content, media, upload_path, token: token.into(), declaration }
    }

    pub fn upload(at: &str, token: &str) -> File {
        let file = File::create(at, token);
        assert_eq!(file.put(at, 0), 201);
        file
    }

    pub fn create_again(&self, at: &str) {
        assert_eq!(call(at, &self.token, "media.create", &self.declaration)["media"], self.media.0.to_string());
    }

    /// Uploads the content from this offset, and returns the status.
    pub fn put(&self, at: &str, from: usize) -> u16 {
        read_reply(self.begin_put(at, from, SIZE)).status
    }

    /// Begins an upload, and breaks it off after `bytes`.
    pub fn put_part(&self, at: &str, bytes: usize) {
        let mut stream = self.begin_put(at, 0, bytes);
        stream.shutdown(Shutdown::Write).unwrap();
        let _ = stream.read_to_end(&mut Vec::new());
    }

    fn begin_put(&self, at: &str, from: usize, to: usize) -> TcpStream {
        let (length, last) = (SIZE - from, SIZE - 1);
        let headers =
            format!("Content-Type: a/b\r\nContent-Length: {length}\r\nContent-Range: bytes {from}-{last}/{SIZE}\r\n");
        send(at, &format!("PUT {}", self.upload_path), &headers, &self.content[from..to])
    }

    pub fn offset(&self, at: &str) -> Option<usize> {
        let head = request(at, &format!("HEAD {}", self.upload_path), "").head;
        head.lines().find_map(|line| line.strip_prefix("upload-offset: "))?.parse().ok()
    }

    /// The address and the path of the download URL that `at` signs, if it signs one.
    pub fn download_url(&self, at: &str) -> Option<(String, String)> {
        let got = call(at, &self.token, "media.get", &json!({"media": self.media.0.to_string()}));
        got["request"]["url"].as_str().map(split_url)
    }

    /// Whether the URL that `at` signs delivers the content.
    pub fn is_readable_at(&self, at: &str) -> bool {
        self.download_url(at).is_some_and(|(to, path)| request(&to, &format!("GET {path}"), "").body == self.content)
    }

    pub fn path_in(&self, data_dir: &Path) -> PathBuf {
        data_dir.join("media").join(gateway::media_file_path(self.media))
    }
}

pub fn request(at: &str, line: &str, headers: &str) -> Reply {
    read_reply(send(at, line, headers, b""))
}

fn call(at: &str, token: &str, operation: &str, body: &Value) -> Value {
    let body = body.to_string();
    let headers = format!("Authorization: Bearer {token}\r\nContent-Length: {}\r\n", body.len());
    serde_json::from_slice(&read_reply(send(at, &format!("POST /v1/{operation}"), &headers, body.as_bytes())).body)
        .unwrap()
}

fn send(at: &str, line: &str, headers: &str, body: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(at).unwrap();
    let head = format!("{line} HTTP/1.1\r\nHost: {at}\r\nConnection: close\r\n{headers}\r\n");
    // The server may refuse the request before it has read everything.
    let _ = stream.write_all(&[head.as_bytes(), body].concat());
    stream
}

fn read_reply(mut stream: TcpStream) -> Reply {
    let mut reply = Vec::new();
    let _ = stream.read_to_end(&mut reply);
    let end = reply.windows(4).position(|four| four == b"\r\n\r\n").expect("there is no reply");
    let head = String::from_utf8_lossy(&reply[..end]).to_ascii_lowercase();
    Reply { status: head[9..12].parse().unwrap(), head, body: reply.split_off(end + 4) }
}

fn split_url(url: &str) -> (String, String) {
    let (address, path) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    (address.into(), format!("/{path}"))
}
