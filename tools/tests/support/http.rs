//! Makes one HTTP request on a new connection.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

pub struct Response {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: String,
    pub bytes: Vec<u8>,
}

pub fn get_json(http: &str, path: &str) -> Value {
    serde_json::from_str(&get_text(http, path)).unwrap()
}

pub fn get_text(http: &str, path: &str) -> String {
    get(http, path).body
}

pub fn get(http: &str, path: &str) -> Response {
    request(http, &format!("GET {path}"), "", "")
}

/// Makes an HTTP request. Each line of `headers` must end in CRLF.
pub fn request(http: &str, method_and_path: &str, headers: &str, body: &str) -> Response {
    let mut stream = TcpStream::connect(http).unwrap();
    let common = format!("Host: {http}\r\nConnection: close\r\nContent-Length: {}\r\n", body.len());
    stream.write_all(format!("{method_and_path} HTTP/1.1\r\n{common}{headers}\r\n{body}").as_bytes()).unwrap();
    let mut received = Vec::new();
    stream.read_to_end(&mut received).unwrap();
    let text = String::from_utf8_lossy(&received);
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let mut headers = BTreeMap::<String, String>::new();
    for (name, value) in head.lines().filter_map(|line| line.split_once(": ")) {
        headers
            .entry(name.to_lowercase())
            .and_modify(|list| list.extend([", ", value]))
            .or_insert_with(|| value.into());
    }
    Response {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        headers,
        body: body.to_owned(),
        bytes: received[head.len() + "\r\n\r\n".len()..].to_vec(),
    }
}
