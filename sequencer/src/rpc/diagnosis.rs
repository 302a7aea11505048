//! Diagnoses a failed peer connection. Opens a separate connection, because the HTTP/2 error hides the cause.
//!
//! Invariant: only permanent causes are reported. A peer that is down or silent may still come up.

use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{CONNECT_TIMEOUT, PeerTls};

/// The HTTP/2 connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a TLS alert. It distinguishes an alert from an HTTP/2 frame, which starts with its length and so,
/// for the frames expected here, with a 0 byte.
const TLS_ALERT: u8 = 0x15;

/// Diagnoses why this node cannot connect to the peer at `address`. Returns a reason only if the problem is permanent.
pub(super) async fn diagnose_refusal(
    address: &str,
    name: ServerName<'static>,
    tls: Option<&PeerTls>,
) -> Option<String> {
    let knocked = async {
        let socket = TcpStream::connect(address).await.ok()?;
        match tls {
            Some(tls) => diagnose_tls(socket, name, tls).await,
            None => diagnose_plaintext(socket).await,
        }
    };
    timeout(CONNECT_TIMEOUT * 2, knocked).await.ok().flatten()
}

/// Diagnoses a TLS connection. With TLS 1.3, a client learns that its certificate was rejected only when it reads.
async fn diagnose_tls(socket: TcpStream, name: ServerName<'static>, tls: &PeerTls) -> Option<String> {
    let mut stream = match TlsConnector::from(tls.client()).connect(name.clone(), socket).await {
        Ok(stream) => stream,
        Err(error) => return describe_tls_error(&name, &error),
    };
    match stream.read(&mut [0]).await {
        Ok(_) => None,
        Err(error) => describe_tls_error(&name, &error),
    }
}

fn describe_tls_error(name: &ServerName<'_>, error: &std::io::Error) -> Option<String> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::AlertReceived(alert) => Some(format!("the peer rejected this node's certificate ({alert:?})")),
        rustls::Error::InvalidCertificate(why) => {
            Some(format!("the peer's certificate is not valid for {} in this cluster: {why}", name.to_str()))
        }
        rustls::Error::InvalidMessage(_) => Some("the peer does not use TLS, but this node does".to_string()),
        _ => None,
    }
}

async fn diagnose_plaintext(mut socket: TcpStream) -> Option<String> {
    socket.write_all(PREFACE).await.ok()?;
    match socket.read_u8().await {
        Ok(TLS_ALERT) => Some(
            "the peer uses TLS, but this node does not: set cluster.tls.ca, cluster.tls.cert and cluster.tls.key"
                .to_string(),
        ),
        _ => None,
    }
}
