//! Makes one HTTP request on a new connection, and reads requests for mock servers.

use std::collections::BTreeMap;
use std::io::{BufRead, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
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

/// Reads the head and the body of a request. `None` once the connection has ended.
pub fn read_http_request(stream: &mut impl BufRead) -> Option<(String, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).ok().filter(|bytes| *bytes > 0)?;
    }
    let mut body = vec![0; header(&head, "content-length").parse().unwrap_or(0)];
    stream.read_exact(&mut body).ok()?;
    Some((head, body))
}

pub fn header(head: &str, name: &str) -> String {
    let mut fields = head.lines().filter_map(|line| line.split_once(": "));
    fields.find(|(field, _)| field.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_owned()).unwrap_or_default()
}

/// The TLS settings of a server on 127.0.0.1. Writes the certificate that its clients must trust to `ca_file`.
pub fn self_signed_server(ca_file: &Path) -> Arc<ServerConfig> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(ca_file, made.cert.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let tls = ServerConfig::builder_with_provider(Arc::new(sequencer::crypto_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    Arc::new(tls.with_single_cert(vec![made.cert.der().clone()], key).unwrap())
}
