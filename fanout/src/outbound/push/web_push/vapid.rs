//! Identifies this server to push services (RFC 8292). A subscription accepts only messages that are signed with the
//! key for which it was made.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use logstore::id::TimeMs;
use p256::SecretKey;
use p256::elliptic_curve::sec1::ToSec1Point;
use p256::pkcs8::{DecodePrivateKey, EncodePrivateKey, LineEnding};
use parking_lot::Mutex;
use reqwest::Url;
use reqwest::header::HeaderValue;
use serde_json::json;

use super::subscription::decode_base64;
use crate::outbound::push::options::WebPushOptions;
use crate::outbound::settings::{SettingsReader, SetupError};

/// A token may last 24 hours. Half of that is accepted even if the service's clock is behind.
const TOKEN_LIFETIME_SECS: u64 = 12 * 3600;
/// Apple asks for at most one new token an hour.
const TOKEN_REUSE_MS: u64 = 2 * 3600 * 1000;

/// The newest token for one push service, and when it was signed.
pub(super) type CachedToken = Mutex<Option<(TimeMs, HeaderValue)>>;

/// Signs tokens with the operator's key.
pub(super) struct Signer {
    key: EncodingKey,
    public_key: Bytes,
    subject: String,
}

/// Returns a new key for a provider with `kind = "webpush"`, in PEM.
#[doc(hidden)]
pub fn generate_web_push_key() -> String {
    let key = std::iter::repeat_with(rand::random::<[u8; 32]>).find_map(|bytes| SecretKey::from_slice(&bytes).ok());
    key.and_then(|key| key.to_pkcs8_pem(LineEnding::LF).ok()).expect("a valid key has an encoding").to_string()
}

impl Signer {
    pub fn open(at: &SettingsReader, options: &WebPushOptions) -> Result<Signer, SetupError> {
        let not_a_key = "must be a P-256 private key, in PEM or in base64url: \
                         create one with `openssl ecparam -name prime256v1 -genkey -noout`";
        let key = parse_key(at.secret("key_file", &options.key_file)?.reveal());
        let key = key.ok_or_else(|| at.invalid_key_error("key_file", not_a_key))?;
        let der = key.to_pkcs8_der().map_err(|error| at.invalid_key_error("key_file", error))?;
        let subject = at.text("subject", &options.subject)?;
        if !is_contact(subject) {
            return Err(at.invalid_key_error("subject", "must be a contact: mailto:NAME@HOST, or an https:// URL"));
        }
        Ok(Signer {
            key: EncodingKey::from_ec_der(der.as_bytes()),
            public_key: Bytes::copy_from_slice(key.public_key().to_sec1_point(false).as_bytes()),
            subject: subject.into(),
        })
    }

    /// The key with which clients subscribe, as an uncompressed point.
    pub fn public_key(&self) -> Bytes {
        self.public_key.clone()
    }

    /// Returns the `Authorization` header for the push service at the origin `audience`.
    pub fn authorize(&self, audience: &str, cached: &CachedToken, now: TimeMs) -> HeaderValue {
        let mut cached = cached.lock();
        cached.take_if(|(signed_at, _)| signed_at.0.abs_diff(now.0) >= TOKEN_REUSE_MS);
        cached.get_or_insert_with(|| (now, self.sign(audience, now))).1.clone()
    }

    fn sign(&self, audience: &str, now: TimeMs) -> HeaderValue {
        let claims = json!({ "aud": audience, "exp": now.0 / 1000 + TOKEN_LIFETIME_SECS, "sub": self.subject });
        let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &self.key).expect("the key is valid");
        let text = format!("vapid t={token}, k={}", URL_SAFE_NO_PAD.encode(&self.public_key));
        let mut header = HeaderValue::try_from(text).expect("base64 is a valid header value");
        header.set_sensitive(true);
        header
    }
}

/// Reads a key as OpenSSL writes it, or as the `web-push` libraries print it.
fn parse_key(text: &str) -> Option<SecretKey> {
    let from_pem = |pem: &String| SecretKey::from_pkcs8_pem(pem).ok().or_else(|| SecretKey::from_sec1_pem(pem).ok());
    let from_base64 = || SecretKey::from_slice(&decode_base64::<32>(text)?).ok();
    skein_input::pem::blocks(text).iter().find_map(from_pem).or_else(from_base64)
}

/// Apple refuses every token whose subject has a space or angle brackets.
fn is_contact(subject: &str) -> bool {
    let is_plain = !subject.contains(|letter: char| letter.is_whitespace() || "<>".contains(letter));
    let is_address = subject.starts_with("mailto:") && subject.contains('@');
    is_plain && (is_address || (subject.starts_with("https://") && Url::parse(subject).is_ok()))
}
