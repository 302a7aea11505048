//! Parsing of an issuer's published keys, a JSON Web Key Set (RFC 7517).
//!
//! Invariants: a key is used only with the algorithm that it names, or with those of its type if it names none. A shared
//! secret is taken only from the operator's own file. All other entries in the key set are ignored.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use serde::Deserialize;
use serde_json::Value;

/// Maximum number of keys used from one JSON Web Key Set. An issuer usually has two or three.
const KEYS_MAX: usize = 32;
/// RSA keys below 2048 bits are no longer secure.
const RSA_BYTES_MIN: usize = 256;
/// A secret must be as long as the digest of HS256 (RFC 7518, 3.2).
const SECRET_BYTES_MIN: usize = 32;
pub(super) const NO_USABLE_KEY: &str =
    "no RSA key of at least 2048 bits, and no P-256, P-384 or Ed25519 key, for signatures";

/// Where a key set comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    File,
    Server,
}

/// A signature verification key.
pub(super) struct Key {
    pub id: String,
    pub algorithms: Vec<Algorithm>,
    pub key: DecodingKey,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

/// One JSON Web Key, as the issuer publishes it. Its fields depend on the key type.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PublishedKey {
    kty: String,
    kid: String,
    #[serde(rename = "use")]
    purpose: String,
    alg: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
    k: String,
}

/// Parses a JSON Web Key Set from a file and returns its usable keys. Fails if it has none.
pub(super) fn parse_nonempty_key_set(text: &[u8]) -> Result<Vec<Key>, String> {
    let keys = parse_key_set(text, Origin::File)?;
    if keys.is_empty() { Err(format!("the key set has {NO_USABLE_KEY}")) } else { Ok(keys) }
}

/// Parses a JSON Web Key Set and returns its usable keys. Succeeds even if it has none.
pub(super) fn parse_key_set(text: &[u8], origin: Origin) -> Result<Vec<Key>, String> {
    let text = skein_input::without_bom(text);
    let set: KeySet = serde_json::from_slice(text).map_err(|error| format!("not a JSON Web Key Set: {error}"))?;
    let published = set.keys.into_iter().filter_map(|key| serde_json::from_value::<PublishedKey>(key).ok());
    Ok(published.filter_map(|key| key.into_verification_key(origin)).take(KEYS_MAX).collect())
}

impl PublishedKey {
    fn into_verification_key(self, origin: Origin) -> Option<Key> {
        use Algorithm::*;
        let (of_type, key, bytes): (&[_], _, _) = match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => {
                let key = DecodingKey::from_rsa_components(&self.n, &self.e);
                (&[RS256, RS384, RS512, PS256, PS384, PS512], key, RSA_BYTES_MIN..=usize::MAX)
            }
            ("EC", "P-256") => (&[ES256], DecodingKey::from_ec_components(&self.x, &self.y), 65..=65),
            ("EC", "P-384") => (&[ES384], DecodingKey::from_ec_components(&self.x, &self.y), 97..=97),
            ("OKP", "Ed25519") => (&[EdDSA], DecodingKey::from_ed_components(&self.x), 32..=32),
            ("oct", _) if origin == Origin::File && !self.alg.is_empty() => {
                let secret = URL_SAFE_NO_PAD.decode(self.k.trim_end_matches('=')).ok()?;
                (&[HS256, HS384, HS512], DecodingKey::from_secret(&secret), SECRET_BYTES_MIN..=usize::MAX)
            }
            _ => return None,
        };
        // The JWT library assumes a valid length without checking it.
        let key = key.ok().filter(|key| bytes.contains(&length_of(key)))?;
        let is_named = |algorithm: &Algorithm| self.alg.is_empty() || self.alg.parse().ok() == Some(*algorithm);
        let algorithms = Vec::from_iter(of_type.iter().copied().filter(is_named));
        let is_usable = ["", "sig"].contains(&self.purpose.as_str()) && !algorithms.is_empty();
        is_usable.then_some(Key { id: self.kid, algorithms, key })
    }
}

fn length_of(key: &DecodingKey) -> usize {
    match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, .. } => n.len(),
        DecodingKeyKind::SecretOrDer(bytes) => bytes.len(),
    }
}
