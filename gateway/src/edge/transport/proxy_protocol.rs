//! Reads the PROXY protocol header, version 1 or 2, that a load balancer sends before the client's first byte.
//!
//! Invariant: nothing beyond the header is consumed, so TLS or the first frame can follow in the same packet.

use std::io;
use std::net::IpAddr;

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Maximum size of a PROXY protocol header. Version 2 can carry extensions, which take a few hundred bytes in practice.
const HEADER_BYTES_MAX: usize = 4096;
/// The signature of version 2, and the command with which a balancer speaks for itself.
const V2_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20";

/// Reads the PROXY header and returns the client's address, or `None` if the load balancer opened the connection on its
/// own behalf, as in a health check.
pub(crate) async fn read_client_address(stream: &mut TcpStream) -> io::Result<Option<IpAddr>> {
    let (mut bytes, mut consumed) = (vec![0; HEADER_BYTES_MAX], 0);
    while consumed < HEADER_BYTES_MAX {
        let arrived = consumed + stream.peek(&mut bytes[consumed..]).await?;
        if arrived == consumed {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let parsed = parse_proxy_header(&bytes[..arrived])?;
        let end = parsed.map_or(arrived, |(_, length)| length.max(consumed));
        stream.read_exact(&mut bytes[consumed..end]).await?;
        if let Some((source, _)) = parsed {
            return Ok(source);
        }
        consumed = end;
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the PROXY protocol header exceeds {HEADER_BYTES_MAX} bytes"),
    ))
}

/// Returns the source address and the header's length, or `None` if the header is incomplete.
fn parse_proxy_header(bytes: &[u8]) -> io::Result<Option<(Option<IpAddr>, usize)>> {
    // The specification ignores the family of a LOCAL header, but the library expects that family's addresses.
    if let Some([_family, high, low, rest @ ..]) = bytes.strip_prefix(V2_LOCAL) {
        let beyond = rest.len().checked_sub(u16::from_be_bytes([*high, *low]).into());
        return Ok(beyond.map(|beyond| (None, bytes.len() - beyond)));
    }
    match ProxyHeader::parse(bytes, ParseConfig { include_tlvs: false, ..ParseConfig::default() }) {
        Ok((header, length)) => Ok(Some((header.proxied_address().map(|proxied| proxied.source.ip()), length))),
        Err(Error::BufferTooShort) => Ok(None),
        Err(_) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the connection does not begin with a valid PROXY protocol header",
        )),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    /// Sends bytes in pieces of `piece` bytes. Returns the source that was read, and the bytes left in the stream.
    async fn read(bytes: &[u8], piece: usize) -> io::Result<(Option<String>, Vec<u8>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut balancer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        balancer.set_nodelay(true).unwrap();
        let mut stream = listener.accept().await.unwrap().0;
        let write = async move {
            for piece in bytes.chunks(piece) {
                balancer.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let source = tokio::join!(write, read_client_address(&mut stream)).1?;
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await?;
        Ok((source.map(|ip| ip.to_string()), rest))
    }

    #[tokio::test]
    async fn v1_and_v2_headers_are_parsed_even_if_fragmented_without_consuming_later_bytes() {
        let headers: [(&[u8], Option<&str>); 7] = [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 5000 7400\r\n", Some("192.0.2.7")),
            (b"PROXY TCP6 2001:db8::7 2001:db8::1 5000 7400\r\n", Some("2001:db8::7")),
            (b"PROXY UNKNOWN\r\n", None),
            (
                b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xc0\0\x02\x07\x0a\0\0\x01\x13\x88\x1c\xe8\x04\0\x01\0",
                Some("192.0.2.7"),
            ),
            (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", None),
            (b"\r\n\r\n\0\r\nQUIT\n\x20\x11\0\0", None),
            (b"\r\n\r\n\0\r\nQUIT\n\x20\x21\0\x02ab", None),
        ];
        for (header, source) in headers {
            for piece in [1, 7, 1000] {
                let found = read(&[header, &b"frame"[..]].concat(), piece).await.unwrap();
                assert_eq!(found, (source.map(str::to_owned), b"frame".to_vec()));
            }
        }
    }

    #[tokio::test]
    async fn a_missing_truncated_or_oversized_header_is_an_error() {
        let oversized = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\xff\xff"[..], &[0; 5000][..]].concat();
        for bytes in [&b"\x08\0\0\0\x01\0\x02\0\x01\0\0\0"[..], &b"PROXY TCP4 192.0"[..], &oversized[..]] {
            assert!(read(bytes, 10_000).await.is_err());
        }
    }
}
