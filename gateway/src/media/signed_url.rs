//! Signed media URLs, which state the permitted transfer and an expiry time.
//!
//! ```text
//!  https://im.example.org/media/000a5f0102030405?until=…&size=…&hash=…&type=…&sig=HMAC-SHA256(key, "PUT /media/…until the &sig=")
//! ```
//!
//! Invariants: the signature covers the URL's bytes exactly as sent, so there is no parsing ambiguity. The URL key
//! signs nothing else.

use std::fmt::Write;
use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::extract::Query;
use axum::http::Uri;
use base16ct::lower::encode_string as hex;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use fanout::{Code, RequestError};
use logstore::id::{MediaId, TimeMs};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use sequencer::MediaAbout;
use serde::Deserialize;

use super::call::no_such_media;
use crate::auth::derived_key;

/// The URL signing key, shared by all nodes of a cluster.
#[derive(Clone)]
pub(crate) struct UrlKey(Arc<ArcSwap<hmac::Key>>);

/// The query parameters of a signed URL.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct SignedUrlParams {
    /// Expiry time, in Unix milliseconds.
    pub(crate) until: u64,
    /// The upload's size in bytes.
    #[serde(default)]
    pub(crate) size: u64,
    /// The upload's SHA-256, in hexadecimal.
    #[serde(default)]
    pub(crate) hash: String,
    /// A download's SHA-256, in hexadecimal. Empty if a release before 0.5.0 has signed the URL.
    #[serde(default)]
    pub(crate) digest: String,
    /// MIME type.
    #[serde(rename = "type")]
    pub(crate) mime: String,
    /// The file name.
    #[serde(default)]
    pub(crate) name: String,
}

impl SignedUrlParams {
    /// Parses the path and query of a media URL, without verifying them.
    pub(crate) fn parse(url: &str) -> Result<(MediaId, SignedUrlParams), RequestError> {
        let uri: Uri = url.parse().map_err(|_| BadUrl::Forged)?;
        let is_id = |id: &&str| id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        let id = uri.path().strip_prefix("/media/").filter(is_id).and_then(|id| u64::from_str_radix(id, 16).ok());
        let media = id.map(MediaId).ok_or_else(no_such_media)?;
        let Query(params) = Query::try_from_uri(&uri).map_err(|_| BadUrl::Forged)?;
        Ok((media, params))
    }

    /// Whether this is an upload URL. Only upload URLs carry a hash.
    pub(crate) fn is_upload(&self) -> bool {
        !self.hash.is_empty()
    }
}

/// The reason a URL is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadUrl {
    /// The signature is wrong: the URL was not signed with this key, or was modified.
    Forged,
    /// The URL has expired.
    Over,
}

impl From<BadUrl> for RequestError {
    fn from(why: BadUrl) -> RequestError {
        match why {
            BadUrl::Forged => RequestError::new(Code::Forbidden, "the URL's signature is invalid"),
            BadUrl::Over => RequestError::new(Code::Forbidden, "the URL has expired"),
        }
    }
}

impl UrlKey {
    /// Derives the URL signing key from another secret.
    pub(crate) fn derive_from_secret(secret: &[u8]) -> UrlKey {
        UrlKey(Arc::new(ArcSwap::from_pointee(derived_key(secret, b"skein media url 1"))))
    }

    /// Replaces this key with `other`. All clones of this key see the change.
    pub(crate) fn replace_with(&self, other: &UrlKey) {
        self.0.store(other.0.load_full());
    }

    /// Returns the signed path and query for an upload.
    pub(crate) fn upload(&self, media: MediaId, about: &MediaAbout, until: TimeMs) -> String {
        let mut url = unsigned_url_prefix(media, about, until);
        let _ = write!(url, "&size={}&hash={}", about.size, hex(&about.hash));
        self.sign("PUT", url)
    }

    /// Returns the signed path and query for a download.
    pub(crate) fn download(&self, media: MediaId, about: &MediaAbout, until: TimeMs) -> String {
        let mut url = unsigned_url_prefix(media, about, until);
        let _ = write!(url, "&name={}&digest={}", percent_encode(&about.name), hex(&about.hash));
        self.sign("GET", url)
    }

    fn sign(&self, method: &str, mut url: String) -> String {
        let tag = hmac::sign(&self.0.load(), format!("{method} {url}").as_bytes());
        url.push_str("&sig=");
        BASE64_URL_SAFE_NO_PAD.encode_string(tag, &mut url);
        url
    }

    /// Returns the file that `url` (path and query) gives access to with this method.
    pub(crate) fn verify(&self, method: &str, url: &str, now: TimeMs) -> Result<MediaId, RequestError> {
        let (media, params) = SignedUrlParams::parse(url)?;
        self.check(method, url, params.until, now)?;
        Ok(media)
    }

    /// Checks that `url` (path and query) was signed for this method and has not expired.
    pub(crate) fn check(&self, method: &str, url: &str, until: u64, now: TimeMs) -> Result<(), BadUrl> {
        let (signed, tag) = url.rsplit_once("&sig=").ok_or(BadUrl::Forged)?;
        let tag = BASE64_URL_SAFE_NO_PAD.decode(tag).map_err(|_| BadUrl::Forged)?;
        let is_ours = hmac::verify(&self.0.load(), format!("{method} {signed}").as_bytes(), &tag);
        is_ours.map_err(|_| BadUrl::Forged)?;
        if now.0 < until { Ok(()) } else { Err(BadUrl::Over) }
    }
}

fn unsigned_url_prefix(media: MediaId, about: &MediaAbout, until: TimeMs) -> String {
    format!("/media/{:016x}?until={}&type={}", media.0, until.0, percent_encode(&about.mime))
}

/// The `Content-Disposition` of a download, as in RFC 6266.
pub(crate) fn content_disposition(name: &str) -> String {
    if name.is_empty() { "attachment".into() } else { format!("attachment; filename*=UTF-8''{}", percent_encode(name)) }
}

/// Percent-encodes text for a URL or header, as in RFC 3986. Only letters, digits and `-._~` are left as they are.
pub(super) fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_metadata() -> MediaAbout {
        MediaAbout { size: 6, mime: "image/svg+xml".into(), name: "a \u{fc} & b?.svg".into(), ..MediaAbout::default() }
    }

    #[test]
    fn a_url_is_valid_for_its_transfer_until_it_expires() {
        let key = UrlKey::derive_from_secret(b"secret");
        let url = key.upload(MediaId(0xa5), &sample_metadata(), TimeMs(100));
        assert!(url.starts_with("/media/00000000000000a5?until=100&type=image%2Fsvg%2Bxml&size=6&hash=0000"), "{url}");
        assert_eq!(key.check("PUT", &url, 100, TimeMs(99)), Ok(()));
        assert_eq!(key.check("PUT", &url, 100, TimeMs(100)), Err(BadUrl::Over));
        assert_eq!(key.check("GET", &url, 100, TimeMs(99)), Err(BadUrl::Forged));
        assert_eq!(UrlKey::derive_from_secret(b"other").check("PUT", &url, 100, TimeMs(99)), Err(BadUrl::Forged));
    }

    #[test]
    fn any_change_invalidates_a_url() {
        let key = UrlKey::derive_from_secret(b"secret");
        let url = key.download(MediaId(0xa5), &sample_metadata(), TimeMs(100));
        for place in 0..url.len() {
            let mut other = url.clone().into_bytes();
            other[place] = if other[place] == b'7' { b'8' } else { b'7' };
            let other = String::from_utf8(other).unwrap();
            // The signature's last character has unused bits, so changing it may leave the URL valid.
            assert!(key.check("GET", &other, 100, TimeMs(0)).is_err() || place + 1 == url.len(), "{other}");
        }
        for other in ["", "&sig=", "/media/1?until=1", &url.replace("&sig=", "&x=1&sig=")] {
            assert_eq!(key.check("GET", other, 100, TimeMs(0)), Err(BadUrl::Forged), "{other}");
        }
    }
}
