//! Client-side TLS: version 1.3 only, verified against given root certificates or the system's.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustls::{CertificateError, ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{Error, TlsProblem};

/// The files in which Linux distributions keep the system's root certificates, most common first.
const SYSTEM_CA_BUNDLE_PATHS: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Maximum size of a file of root certificates.
const CA_FILE_BYTES_MAX: u64 = 16 << 20;

/// A client's TLS configuration.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

impl Tls {
    /// Trusts the certificates in a PEM file.
    pub fn with_roots_in(file: &Path) -> Result<Tls, String> {
        Tls::with_roots(load_root_certificates(file)?)
    }

    /// Creates a TLS configuration that trusts the root certificates in `pem`.
    pub fn with_pem_roots(pem: &[u8]) -> Result<Tls, String> {
        Tls::with_roots(parse_root_certificates(pem, &"the PEM text")?)
    }

    /// Trusts the system's root certificates.
    pub fn with_system_roots() -> Result<Tls, String> {
        Tls::with_roots(system_roots()?)
    }

    pub(crate) fn with_roots(roots: RootCertStore) -> Result<Tls, String> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Tls { config: Arc::new(config) })
    }

    /// A copy of the configuration, for an HTTP client.
    pub(crate) fn client_config(&self) -> ClientConfig {
        ClientConfig::clone(&self.config)
    }

    pub(crate) async fn handshake(&self, stream: TcpStream, server: &str) -> Result<TlsStream<TcpStream>, Error> {
        let host = server.rsplit_once(':').map_or(server, |(host, _)| host).trim_matches(['[', ']']);
        let problem = |why| Error::Tls { server: server.to_owned(), why };
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| problem(TlsProblem::Failed(format!("{host}: {error}"))))?;
        TlsConnector::from(self.config.clone()).connect(name, stream).await.map_err(|error| {
            match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
                Some(error) => problem(classify_tls_error(error)),
                // The error is a network failure rather than a TLS failure, so a retry may succeed.
                None => Error::Unreachable { server: server.to_owned(), reason: error.to_string() },
            }
        })
    }
}

/// Loads the certificates in a PEM file.
pub(crate) fn load_root_certificates(file: &Path) -> Result<RootCertStore, String> {
    let mut pem = Vec::new();
    let read = File::open(file).and_then(|opened| opened.take(CA_FILE_BYTES_MAX + 1).read_to_end(&mut pem));
    match read.map_err(|error| format!("cannot read certificates from {}: {error}", file.display()))? as u64 {
        0..=CA_FILE_BYTES_MAX => parse_root_certificates(&pem, &file.display()),
        _ => Err(format!("{} is larger than {CA_FILE_BYTES_MAX} bytes", file.display())),
    }
}

/// Parses the certificates in a PEM text. `source` names the text in error messages.
pub(crate) fn parse_root_certificates(pem: &[u8], source: &dyn std::fmt::Display) -> Result<RootCertStore, String> {
    let describe = |error: &dyn std::fmt::Display| format!("cannot read certificates from {source}: {error}");
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem)) {
        roots.add(certificate.map_err(|error| describe(&error))?).map_err(|error| describe(&error))?;
    }
    if roots.is_empty() { Err(format!("{source} contains no certificate")) } else { Ok(roots) }
}

/// Loads the system's root certificates.
pub(crate) fn system_roots() -> Result<RootCertStore, String> {
    let file = SYSTEM_CA_BUNDLE_PATHS.iter().map(Path::new).find(|file| file.exists());
    load_root_certificates(file.ok_or("no system list of trusted certificates was found; specify a CA file")?)
}

/// Translates a handshake error into terms useful to the user.
fn classify_tls_error(error: &rustls::Error) -> TlsProblem {
    match error {
        rustls::Error::InvalidMessage(_) => TlsProblem::NotSpoken,
        rustls::Error::InvalidCertificate(why) => TlsProblem::NotTrusted(describe_certificate_error(why)),
        other => TlsProblem::Failed(other.to_string()),
    }
}

fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => "the certificate is not signed by a trusted authority".into(),
        CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
            "the server sent a CA certificate (CA:TRUE), not a server certificate".into()
        }
        other => other.to_string(),
    }
}
