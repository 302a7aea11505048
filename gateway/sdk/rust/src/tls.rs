//! Client-side TLS, verified against given root certificates or the system's. The client port takes only version 1.3.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::WantsClientCert;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore, SupportedProtocolVersion, WantsVerifier};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{Error, TlsProblem};

/// Maximum size of a file of root certificates.
const CA_FILE_BYTES_MAX: u64 = 16 << 20;

/// The root certificates that the application has given in place of the system's.
static GIVEN_SYSTEM_ROOTS: Mutex<Option<RootCertStore>> = Mutex::new(None);

type Certificates = Vec<CertificateDer<'static>>;
type BuilderWithoutRoots = ConfigBuilder<ClientConfig, WantsVerifier>;
type BuilderWithRoots = ConfigBuilder<ClientConfig, WantsClientCert>;

/// A client's TLS configuration.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    /// The trusted certificates. Empty if the system's are trusted instead.
    roots: Arc<Certificates>,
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

    /// Trusts the system's root certificates. Apple systems and Windows verify certificates themselves. On other Unix
    /// systems, `SSL_CERT_FILE` and `SSL_CERT_DIR` override the usual places. Android needs [`Tls::set_system_roots`].
    pub fn with_system_roots() -> Result<Tls, String> {
        let builder = trust_system(config_builder(&[&rustls::version::TLS13])?, &[])?;
        Ok(Tls { config: Arc::new(builder.with_no_client_auth()), roots: Arc::default() })
    }

    /// Uses these DER-encoded certificates as the system's root certificates, in every TLS configuration and HTTP
    /// client that this crate creates from now on. Invalid certificates are skipped. Fails if none is left.
    ///
    /// On Android, pass the certificates of the key store `AndroidCAStore`. The system's own verifier is not used
    /// there, because it needs a Java component and a call through JNI.
    pub fn set_system_roots(certificates: Vec<Vec<u8>>) -> Result<(), String> {
        let mut roots = RootCertStore::empty();
        let (_, skipped) = roots.add_parsable_certificates(certificates.into_iter().map(CertificateDer::from));
        if roots.is_empty() {
            return Err(format!("none of the {skipped} given root certificates is a valid certificate in DER"));
        }
        *GIVEN_SYSTEM_ROOTS.lock() = Some(roots);
        Ok(())
    }

    pub(crate) fn with_roots(roots: Certificates) -> Result<Tls, String> {
        let builder = trust_only(config_builder(&[&rustls::version::TLS13])?, RootCertStore::empty(), &roots);
        Ok(Tls { config: Arc::new(builder.with_no_client_auth()), roots: Arc::new(roots) })
    }

    /// The certificates that are trusted instead of the system's, if any.
    pub(crate) fn roots(&self) -> &[CertificateDer<'static>] {
        &self.roots
    }

    /// A copy of the configuration, for an HTTP client or a load generator.
    #[doc(hidden)]
    pub fn client_config(&self) -> ClientConfig {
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
pub(crate) fn load_root_certificates(file: &Path) -> Result<Certificates, String> {
    let mut pem = Vec::new();
    let read = File::open(file).and_then(|opened| opened.take(CA_FILE_BYTES_MAX + 1).read_to_end(&mut pem));
    match read.map_err(|error| format!("cannot read certificates from {}: {error}", file.display()))? as u64 {
        0..=CA_FILE_BYTES_MAX => parse_root_certificates(&pem, &file.display()),
        _ => Err(format!("{} is larger than {CA_FILE_BYTES_MAX} bytes", file.display())),
    }
}

/// Parses the certificates in a PEM text, and checks that each can be a root. `source` names the text in errors.
pub(crate) fn parse_root_certificates(pem: &[u8], source: &dyn std::fmt::Display) -> Result<Certificates, String> {
    let describe = |error: &dyn std::fmt::Display| format!("cannot read certificates from {source}: {error}");
    let mut roots = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem)) {
        let certificate = certificate.map_err(|error| describe(&error))?;
        RootCertStore::empty().add(certificate.clone()).map_err(|error| describe(&error))?;
        roots.push(certificate);
    }
    if roots.is_empty() { Err(format!("{source} contains no certificate")) } else { Ok(roots) }
}

/// The configuration for media transfers, whose host may be another server. It trusts the system's root certificates
/// and `more`, and also takes TLS 1.2.
pub(crate) fn transfer_config(more: &[CertificateDer<'static>]) -> Result<ClientConfig, String> {
    let builder = config_builder(rustls::DEFAULT_VERSIONS)?;
    // Continue even if the system's root certificates cannot be loaded, because plain HTTP works without them.
    let trusting = trust_system(builder.clone(), more);
    Ok(trusting.unwrap_or_else(|_| trust_only(builder, RootCertStore::empty(), more)).with_no_client_auth())
}

fn config_builder(versions: &[&'static SupportedProtocolVersion]) -> Result<BuilderWithoutRoots, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    builder.with_protocol_versions(versions).map_err(|error| error.to_string())
}

fn trust_only(
    builder: BuilderWithoutRoots,
    mut roots: RootCertStore,
    more: &[CertificateDer<'static>],
) -> BuilderWithRoots {
    roots.add_parsable_certificates(more.iter().cloned());
    builder.with_root_certificates(roots)
}

fn trust_system(builder: BuilderWithoutRoots, more: &[CertificateDer<'static>]) -> Result<BuilderWithRoots, String> {
    let given = GIVEN_SYSTEM_ROOTS.lock().clone();
    match given {
        Some(roots) => Ok(trust_only(builder, roots, more)),
        None => trust_platform(builder, more),
    }
}

#[cfg(not(target_os = "android"))]
fn trust_platform(builder: BuilderWithoutRoots, more: &[CertificateDer<'static>]) -> Result<BuilderWithRoots, String> {
    use rustls_platform_verifier::Verifier;
    let provider = builder.crypto_provider().clone();
    let verifier = match more {
        [] => Verifier::new(provider),
        _ => Verifier::new_with_extra_roots(more.to_vec(), provider),
    };
    let verifier = verifier.map_err(|error| format!("cannot load the system's trusted certificates: {error}"))?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Android's verifier would panic in the handshake, unless the application had set it up through JNI.
#[cfg(target_os = "android")]
fn trust_platform(_: BuilderWithoutRoots, _: &[CertificateDer<'static>]) -> Result<BuilderWithRoots, String> {
    Err("on Android, pass the system's root certificates to Tls::set_system_roots first".into())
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

/// The algorithms of every TLS connection.
#[expect(deprecated, reason = "aws-lc, which has post-quantum algorithms, needs more build tools")]
fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[cfg(test)]
mod tests {
    use rustls::ServerConfig;
    use rustls_pki_types::PrivateKeyDer;
    use skein_test_support::Authority;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Whether a client with `config` trusts a server with the certificate and key that `Authority::issue` returned.
    async fn trusts(config: ClientConfig, [_, certificate, key]: &[String; 3]) -> bool {
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
        let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let server = builder.with_single_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap();
        let (near, far) = tokio::io::duplex(64 << 10);
        let connecting = TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("chat").unwrap(), near);
        let (connected, _) = tokio::join!(connecting, TlsAcceptor::from(Arc::new(server)).accept(far));
        connected.is_ok()
    }

    #[tokio::test]
    async fn transfers_add_roots_to_the_systems_and_an_application_can_replace_those() {
        let [private, public] = [(); 2].map(|()| Authority::generate().issue("chat"));
        let own = Tls::with_pem_roots(private[0].as_bytes()).unwrap();
        let transfers = || transfer_config(own.roots()).unwrap();
        assert!(trusts(transfers(), &private).await && !trusts(transfers(), &public).await);

        assert!(Tls::set_system_roots(vec![b"junk".to_vec()]).unwrap_err().contains("none of the 1"));
        let root = CertificateDer::from_pem_slice(public[0].as_bytes()).unwrap();
        Tls::set_system_roots(vec![b"junk".to_vec(), root.to_vec()]).unwrap();
        let system = Tls::with_system_roots().unwrap();
        assert!(trusts(system.client_config(), &public).await && !trusts(system.client_config(), &private).await);
        assert!(trusts(own.client_config(), &private).await && !trusts(own.client_config(), &public).await);
        assert!(trusts(transfers(), &public).await);
    }
}
