//! A certificate authority for tests, generated on each use.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// A certificate authority. Nodes that have its certificate trust what it signs.
pub struct Authority {
    cert: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Generates an authority with a new key.
    pub fn generate() -> Authority {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "an authority of tests");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let cert = params.self_signed(&key).unwrap().pem();
        Authority { cert, issuer: Issuer::new(params, key) }
    }

    /// Returns the CA certificate, a certificate for `name`, and that certificate's key.
    pub fn issue(&self, name: &str) -> [String; 3] {
        self.issue_for(&[name])
    }

    /// Like `issue`, for a certificate with several names.
    pub fn issue_for(&self, names: &[&str]) -> [String; 3] {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        let cert = params.signed_by(&key, &self.issuer).unwrap().pem();
        [self.cert.clone(), cert, key.serialize_pem()]
    }
}
