//! TLS 1.3 for the client port, using rustls with ring. Also loads the certificates for TLS between nodes.
//!
//! Invariants: older TLS versions are rejected, except by [`with_tls12`]. Early data is rejected, because it can be
//! replayed.

mod replaceable;
mod tickets;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use sequencer::PeerTls;

pub(crate) use self::replaceable::ReplaceableCertificate;
use self::tickets::TicketCipher;
use crate::config::ClusterTlsConfig;

/// A failure to load the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file cannot be read, or is not PEM of the right kind.
    #[error("cannot read {what} from {path}: {why}")]
    Unreadable {
        /// What the file should contain: "a certificate chain" or "a private key".
        what: &'static str,
        /// The path of the file that cannot be read.
        path: PathBuf,
        /// Why the file cannot be read.
        why: String,
    },
    /// The certificate and key do not match.
    #[error("certificate {cert} and key {key} cannot be used: {why}")]
    Unusable {
        /// The path of the certificate file.
        cert: PathBuf,
        /// The path of the private key file.
        key: PathBuf,
        /// Why the certificate and key cannot be used.
        why: String,
    },
}

/// Builds the server's TLS configuration from PEM files with a certificate chain and its key. Also returns the chain.
pub fn server_config_and_chain(
    cert: &Path,
    key: &Path,
) -> Result<(Arc<ServerConfig>, Vec<CertificateDer<'static>>), TlsError> {
    let unusable = |why: String| TlsError::Unusable { cert: cert.into(), key: key.into(), why };
    let chain = read_chain(cert)?;
    let private = PrivateKeyDer::from_pem_slice(&read_pem("a private key", key)?);
    let private = private.map_err(|error| unreadable_pem_error("a private key", key, &error))?;
    let provider = Arc::new(sequencer::crypto_provider());
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13]);
    let builder = builder.map_err(|error| unusable(error.to_string()))?.with_no_client_auth();
    let ticketer = Arc::new(TicketCipher::from_private_key(&private));
    let mut config = builder.with_single_cert(chain.clone(), private).map_err(|error| unusable(error.to_string()))?;
    config.ticketer = ticketer;
    Ok((Arc::new(config), chain))
}

/// Returns a configuration with the same certificate that accepts TLS 1.2 too. It resumes sessions only from memory:
/// a TLS 1.2 ticket holds the session's keys, and must not be readable with the certificate's key.
pub(crate) fn with_tls12(config: &ServerConfig) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(config.crypto_provider().clone());
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12]);
    let builder = builder.expect("ring has cipher suites for both versions").with_no_client_auth();
    Arc::new(builder.with_cert_resolver(config.cert_resolver.clone()))
}

/// Loads the client and server configuration for TLS between nodes, if it is enabled.
pub fn peer_tls(config: &ClusterTlsConfig) -> Result<Option<PeerTls>, TlsError> {
    if config.ca.as_os_str().is_empty() {
        return Ok(None);
    }
    let (ca, cert) = (read_pem("a certificate", &config.ca)?, read_pem("a certificate", &config.cert)?);
    let made = PeerTls::new(&ca, &cert, &read_pem("a private key", &config.key)?);
    let unusable = |error: sequencer::Error| TlsError::Unusable {
        cert: config.cert.clone(),
        key: config.key.clone(),
        why: error.to_string(),
    };
    made.map(Some).map_err(unusable)
}

pub(crate) fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let what = "a certificate chain";
    let pem = read_pem(what, path)?;
    let certificates = CertificateDer::pem_slice_iter(&pem);
    let chain: Vec<_> =
        certificates.collect::<Result<_, _>>().map_err(|error| unreadable_pem_error(what, path, &error))?;
    if chain.is_empty() {
        return Err(TlsError::Unreadable { what, path: path.into(), why: "the file contains no certificate".into() });
    }
    Ok(chain)
}

fn read_pem(what: &'static str, path: &Path) -> Result<Vec<u8>, TlsError> {
    let pem = skein_input::pem::read_file(path).map(String::into_bytes);
    pem.map_err(|error| TlsError::Unreadable { what, path: path.into(), why: error.to_string() })
}

fn unreadable_pem_error(what: &'static str, path: &Path, error: &rustls_pki_types::pem::Error) -> TlsError {
    let why = match error {
        rustls_pki_types::pem::Error::Io(error) => error.to_string(),
        other => other.to_string(),
    };
    TlsError::Unreadable { what, path: path.into(), why }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, HandshakeKind, RootCertStore, SupportedProtocolVersion};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    struct CertificateFiles {
        _dir: tempfile::TempDir,
        cert: PathBuf,
        key: PathBuf,
        der: CertificateDer<'static>,
    }

    fn server_config(cert: &Path, key: &Path) -> Result<Arc<ServerConfig>, TlsError> {
        server_config_and_chain(cert, key).map(|(config, _)| ReplaceableCertificate::new(config).server_config())
    }

    fn self_signed() -> CertificateFiles {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
        std::fs::write(&cert, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        CertificateFiles { _dir: dir, cert, key, der: made.cert.der().clone() }
    }

    fn client(files: &CertificateFiles, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(files.der.clone()).unwrap();
        let provider = Arc::new(sequencer::crypto_provider());
        let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
        Arc::new(config.with_root_certificates(roots).with_no_client_auth())
    }

    /// Starts a TLS echo server and sends it "hello". Returns the reply, and whether the handshake was full or resumed.
    async fn tls_echo_round_trip(
        files: &CertificateFiles,
        client: &Arc<ClientConfig>,
    ) -> std::io::Result<(Vec<u8>, HandshakeKind)> {
        let acceptor = tokio_rustls::TlsAcceptor::from(server_config(&files.cert, &files.key).unwrap());
        let (client_side, server_side) = tokio::io::duplex(16 << 10);
        let server = tokio::spawn(async move {
            let mut stream = acceptor.accept(server_side).await?;
            let mut bytes = [0; 5];
            stream.read_exact(&mut bytes).await?;
            stream.write_all(&bytes).await?;
            stream.shutdown().await
        });
        let connector = tokio_rustls::TlsConnector::from(client.clone());
        let mut stream = connector.connect("localhost".try_into().unwrap(), client_side).await?;
        stream.write_all(b"hello").await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        server.await.unwrap()?;
        Ok((answer, stream.get_ref().1.handshake_kind().unwrap()))
    }

    #[tokio::test]
    async fn a_client_that_trusts_the_certificate_talks_tls_1_3() {
        let files = self_signed();
        let client = client(&files, &rustls::version::TLS13);
        assert_eq!(tls_echo_round_trip(&files, &client).await.unwrap(), (b"hello".to_vec(), HandshakeKind::Full));
    }

    #[tokio::test]
    async fn a_ticket_resumes_at_any_server_with_the_same_certificate() {
        let files = self_signed();
        let client = client(&files, &rustls::version::TLS13);
        let mut kinds = Vec::new();
        for _ in 0..3 {
            kinds.push(tls_echo_round_trip(&files, &client).await.unwrap().1);
        }
        assert_eq!(kinds, [HandshakeKind::Full, HandshakeKind::Resumed, HandshakeKind::Resumed]);
    }

    #[tokio::test]
    async fn tls_1_2_is_refused() {
        let files = self_signed();
        assert!(tls_echo_round_trip(&files, &client(&files, &rustls::version::TLS12)).await.is_err());
    }

    #[test]
    fn early_data_is_off() {
        let files = self_signed();
        assert_eq!(server_config(&files.cert, &files.key).unwrap().max_early_data_size, 0);
    }

    #[test]
    fn errors_for_missing_swapped_or_mismatched_pem_files_name_the_file() {
        let (files, other) = (self_signed(), self_signed());
        let missing = files.cert.with_file_name("none.pem");
        for (cert, key, named) in [
            (&missing, &files.key, "none.pem"),
            (&files.cert, &missing, "none.pem"),
            (&files.key, &files.cert, "key.pem"),
            (&files.cert, &other.key, "cert.pem"),
        ] {
            let refused = server_config(cert, key).unwrap_err().to_string();
            assert!(refused.contains(named), "{refused}");
        }
    }
}
