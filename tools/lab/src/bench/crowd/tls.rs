//! Connects a simulated client over TLS and lets it catch up on missed messages, using blocking I/O. Then discards the
//! TLS keys. The connection stays open as long as its socket does.
//!
//! Decrypting all received data would make the load generator as expensive as the server. An idle connection needs no
//! decryption, but a connection opened this way cannot receive anything afterwards.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::BytesMut;
use gateway::wire::frame;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use prost::Message;
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// Longest wait for the server's next bytes.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds a client configuration that trusts the certificates in a PEM file. Resumption is off, so every handshake is a
/// full one.
pub fn client_config(file: &Path) -> anyhow::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(skein_input::pem::read_file(file)?.as_bytes()) {
        roots.add(certificate?)?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Sends hello on a connected or connecting socket, and waits until the connection is caught up.
pub fn attach(
    socket: &TcpStream,
    server: IpAddr,
    config: &Arc<ClientConfig>,
    hello: &proto::Hello,
) -> anyhow::Result<()> {
    let name = ServerName::from(server);
    let mut stream = StreamOwned::new(ClientConnection::new(config.clone(), name)?, socket);
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut bytes = BytesMut::new();
    frame::encode(&mut bytes, 0, Operation::Hello.number(), 1, hello);
    stream.write_all(&bytes)?;
    bytes.clear();
    let mut some = [0; 4096];
    loop {
        let count = stream.read(&mut some).context("cannot read from the server on a TLS connection")?;
        bytes.extend_from_slice(&some[..count]);
        while let Some(frame) = frame::decode(&mut bytes, frame::SERVER_FRAME_BYTES_MAX)? {
            match Operation::from_number(frame.header.operation) {
                Some(Operation::CaughtUp) if proto::CaughtUp::decode(frame.body.clone())?.all => return Ok(()),
                Some(Operation::Closing) => bail!("closed: {}", proto::Error::decode(frame.body)?.message),
                _ => {}
            }
        }
        if count == 0 {
            bail!("the server closed a TLS connection");
        }
    }
}
