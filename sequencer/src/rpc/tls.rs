//! Mutual TLS between nodes.
//!
//! Invariant: both ends present a certificate from the cluster's CA, and the name in each identifies the expected node.

use std::io;
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use logstore::id::NodeId;
use parking_lot::RwLock;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::{Certificate, ClientTlsConfig, Identity, ServerTlsConfig};

use super::CONNECT_TIMEOUT;
use crate::{Error, Result};

/// Maximum handshakes in progress on one port. Each ends within [`CONNECT_TIMEOUT`].
const HANDSHAKES_MAX: usize = 1024;
/// The highest node id that a certificate may name if its node is to join a running cluster.
const CERTIFIED_NODE_MAX: u64 = 9_999;

/// A node's certificate and key, and the CA that it trusts. Clones share them, so replacing the certificates affects
/// every clone.
#[derive(Clone)]
pub struct PeerTls(Arc<RwLock<Arc<TlsSettings>>>);

struct TlsSettings {
    ca: Certificate,
    identity: Identity,
    certificates: Vec<CertificateDer<'static>>,
    authorities: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    callers: Arc<dyn ClientCertVerifier>,
    /// The TLS settings are kept as rustls configs, because tonic's own TLS configs cannot be changed once a listener
    /// or channel exists.
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl TlsSettings {
    fn new(ca: &[u8], cert: &[u8], key: &[u8]) -> Result<TlsSettings> {
        let (mut roots, authorities) = (RootCertStore::empty(), parse_certificates("the CA certificate", ca)?);
        for root in &authorities {
            roots.add(root.clone()).map_err(|error| unusable_certificate_error(&error))?;
        }
        let (roots, certificates) = (Arc::new(roots), parse_certificates("the node's certificate", cert)?);
        let private = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| certificate_error("the node's key is not a PEM-encoded private key"))?;
        let provider = Arc::new(crypto_provider());
        let callers = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider).build();
        let callers = callers.map_err(|error| certificate_error(error.to_string()))?;
        let client = client_config(roots.clone(), certificates.clone(), private.clone_key());
        let server = server_config(callers.clone(), certificates.clone(), private);
        Ok(TlsSettings {
            ca: Certificate::from_pem(ca),
            identity: Identity::from_pem(cert, key),
            certificates,
            authorities,
            roots,
            callers,
            client: Arc::new(client.map_err(|error| unusable_certificate_error(&error))?),
            server: Arc::new(server.map_err(|error| unusable_certificate_error(&error))?),
        })
    }

    /// The node's own certificate, and the intermediate certificates between it and the CA.
    fn leaf_and_intermediates(&self) -> Result<(&CertificateDer<'static>, &[CertificateDer<'static>])> {
        self.certificates.split_first().ok_or_else(|| certificate_error("the node's certificate chain is empty"))
    }
}

impl PeerTls {
    /// Builds the settings from the CA certificate, the node's certificate and its key, all in PEM.
    pub fn new(ca: &[u8], cert: &[u8], key: &[u8]) -> Result<PeerTls> {
        Ok(PeerTls(Arc::new(RwLock::new(Arc::new(TlsSettings::new(ca, cert, key)?)))))
    }

    /// Uses the certificates of `other` for every later connection. Open connections are left alone.
    pub fn replace_with(&self, other: &PeerTls) {
        let settings = other.current_settings();
        *self.0.write() = settings;
    }

    /// The certificate chain that this node presents.
    pub fn certificates(&self) -> Vec<CertificateDer<'static>> {
        self.current_settings().certificates.clone()
    }

    /// The CA certificates that this node trusts.
    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.current_settings().authorities.clone()
    }

    /// The name in the certificate of a standalone gateway. It does not authenticate its holder as a node.
    pub const GATEWAY_NAME: &str = "gateway.skein";

    /// The name that identifies a node in its certificate, in addition to its host names.
    pub fn name_of(node: NodeId) -> String {
        format!("node-{node}.skein")
    }

    /// Checks that peers will accept this certificate as that of `node`.
    pub fn check_own(&self, node: NodeId) -> Result<()> {
        self.check_own_name(&PeerTls::name_of(node))
    }

    /// The node that this certificate was issued to, if it names one.
    #[doc(hidden)]
    pub fn certified_node(&self) -> Option<NodeId> {
        node_of_certificate(self.current_settings().leaf_and_intermediates().ok()?.0)
    }

    /// Checks that peers will accept this certificate for `name`.
    pub fn check_own_name(&self, name: &str) -> Result<()> {
        let is_no_name = |error| certificate_error(format!("{name}: {error}"));
        let server_name = ServerName::try_from(name.to_owned()).map_err(|error| is_no_name(error.to_string()))?;
        let provider = Arc::new(crypto_provider());
        let settings = self.current_settings();
        let verifier = WebPkiServerVerifier::builder_with_provider(settings.roots.clone(), provider).build();
        let verifier = verifier.map_err(|error| certificate_error(error.to_string()))?;
        let (own, between) = settings.leaf_and_intermediates()?;
        let verified = verifier.verify_server_cert(own, between, &server_name, &[], UnixTime::now());
        verified
            .map(drop)
            .map_err(|error| certificate_error(format!("the certificate is not valid for {name}: {error}")))
    }

    /// Checks that servers that trust the same CA will accept this certificate as a client certificate.
    pub fn check_as_caller(&self) -> Result<()> {
        let settings = self.current_settings();
        let (own, between) = settings.leaf_and_intermediates()?;
        settings
            .callers
            .verify_client_cert(own, between, UnixTime::now())
            .map(drop)
            .map_err(|error| unusable_certificate_error(&error))
    }

    /// Checks that a peer that trusts the same CA would accept this certificate as a server certificate for the names
    /// that it lists.
    pub fn check_as_called(&self) -> Result<()> {
        let settings = self.current_settings();
        let (own, between) = settings.leaf_and_intermediates()?;
        let own = ParsedCertificate::try_from(own).map_err(|error| unusable_certificate_error(&error))?;
        let algorithms = crypto_provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&own, &settings.roots, between, UnixTime::now(), algorithms)
            .map_err(|error| unusable_certificate_error(&error))
    }

    /// Returns client TLS settings that verify the server's certificate against the host name `name` instead of a node
    /// id. The returned settings keep the current certificates, even if those are replaced later.
    pub fn calling_name(&self, name: &str) -> ClientTlsConfig {
        let settings = self.current_settings();
        let config = ClientTlsConfig::new().ca_certificate(settings.ca.clone()).identity(settings.identity.clone());
        config.domain_name(name).timeout(CONNECT_TIMEOUT)
    }

    /// Returns the server TLS settings for the current certificates. If the certificates are replaced later, the
    /// returned settings keep the old ones, whereas [`PeerTls::accept`] uses the new ones.
    pub fn called(&self) -> ServerTlsConfig {
        let settings = self.current_settings();
        let config = ServerTlsConfig::new().identity(settings.identity.clone()).client_ca_root(settings.ca.clone());
        config.timeout(CONNECT_TIMEOUT)
    }

    /// Performs the TLS handshake on each incoming socket, using the certificates that are current when it arrives.
    /// Skips sockets whose handshake fails.
    pub fn accept<S>(
        self,
        sockets: impl Stream<Item = io::Result<S>> + Send + 'static,
    ) -> BoxStream<'static, io::Result<TlsStream<S>>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let handshakes = sockets.map(move |socket| accept_tls(self.current_settings().server.clone(), socket));
        handshakes.buffer_unordered(HANDSHAKES_MAX).filter_map(std::future::ready).boxed()
    }

    /// The TLS client configuration, for connections that do not go through the tonic gRPC library.
    pub(super) fn client(&self) -> Arc<ClientConfig> {
        self.current_settings().client.clone()
    }

    fn current_settings(&self) -> Arc<TlsSettings> {
        self.0.read().clone()
    }
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTls").finish_non_exhaustive()
    }
}

/// Whether `certificate` was issued to `node`. The TLS handshake has already verified its signature.
pub(super) fn is_certificate_of(certificate: &CertificateDer<'_>, node: NodeId) -> bool {
    let parsed = ParsedCertificate::try_from(certificate);
    parsed.is_ok_and(|parsed| verify_server_name(&parsed, &server_name(node)).is_ok())
}

/// The node that `certificate` was issued to. rustls can check a name but not list the names, so each id is tried.
pub(super) fn node_of_certificate(certificate: &CertificateDer<'_>) -> Option<NodeId> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    (1..=CERTIFIED_NODE_MAX).map(NodeId).find(|node| verify_server_name(&parsed, &server_name(*node)).is_ok())
}

/// The server name for which a node's certificate must be valid.
pub(super) fn server_name(node: NodeId) -> ServerName<'static> {
    ServerName::try_from(PeerTls::name_of(node)).expect("a node name is a valid DNS name")
}

async fn accept_tls<S>(config: Arc<ServerConfig>, socket: io::Result<S>) -> Option<io::Result<TlsStream<S>>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let accepting = match socket {
        Ok(socket) => TlsAcceptor::from(config).accept(socket),
        Err(error) => return Some(Err(error)),
    };
    let accepted = tokio::time::timeout(CONNECT_TIMEOUT, accepting).await.ok()?;
    accepted.inspect_err(|error| tracing::debug!(%error, "TLS handshake with a peer failed")).ok().map(Ok)
}

fn client_config(
    roots: Arc<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> std::result::Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config = builder.with_root_certificates(roots).with_client_auth_cert(certificates, key)?;
    config.alpn_protocols.push(b"h2".to_vec());
    Ok(config)
}

fn server_config(
    callers: Arc<dyn ClientCertVerifier>,
    certificates: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> std::result::Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config = builder.with_client_cert_verifier(callers).with_single_cert(certificates, key)?;
    config.alpn_protocols.push(b"h2".to_vec());
    Ok(config)
}

fn parse_certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let certificates = CertificateDer::pem_slice_iter(pem).collect::<std::result::Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| certificate_error(format!("{what}: {error}")))?;
    if certificates.is_empty() {
        Err(certificate_error(format!("{what}: the file contains no certificate")))
    } else {
        Ok(certificates)
    }
}

fn unusable_certificate_error(error: &rustls::Error) -> Error {
    certificate_error(error.to_string())
}

fn certificate_error(what: impl Into<String>) -> Error {
    Error::Certificate { what: what.into() }
}

/// The algorithms of every TLS connection.
#[doc(hidden)]
#[expect(deprecated, reason = "aws-lc, which has post-quantum algorithms, needs more build tools")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
