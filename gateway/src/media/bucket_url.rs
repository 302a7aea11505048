//! The URL of an S3 bucket, in path style or virtual-hosted style.
//!
//! Invariant: the URL is normalized as HTTP clients normalize it, so the host that is signed is the host that is sent.

use reqwest::Url;

/// The placeholder for the bucket's name in the host of a virtual-hosted endpoint.
const BUCKET_PLACEHOLDER: &str = "{bucket}";

/// The base URL of the objects in an S3 bucket.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BucketUrl {
    /// `https://host:port`, with the host in lower-case ASCII and without a default port.
    pub(super) origin: String,
    /// The path prefix of all objects: `/bucket`, or empty if the host names the bucket.
    pub(super) path: String,
}

impl BucketUrl {
    /// Builds the S3 bucket's URL from the settings `media.s3.endpoint` and `media.s3.bucket`.
    pub(super) fn new(endpoint: &str, bucket: &str) -> Result<BucketUrl, String> {
        let url = Url::parse(&endpoint.replace(BUCKET_PLACEHOLDER, bucket));
        let url = url.map_err(|error| format!("media.s3.endpoint is not a URL: {error}"))?;
        if !url.username().is_empty() || url.password().is_some() || url.query().or(url.fragment()).is_some() {
            return Err("media.s3.endpoint must have only a scheme, a host and a port".into());
        }
        let path = if endpoint.contains(BUCKET_PLACEHOLDER) { String::new() } else { format!("/{bucket}") };
        Ok(BucketUrl { origin: url.origin().ascii_serialization(), path })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_is_normalized_and_may_name_the_bucket() {
        for (endpoint, origin, path) in [
            ("https://s3.example.org/", "https://s3.example.org", "/media"),
            ("https://S3.Example.ORG:443", "https://s3.example.org", "/media"),
            ("http://LOCALHOST:80", "http://localhost", "/media"),
            ("http://[0:0:0:0:0:0:0:1]:443", "http://[::1]:443", "/media"),
            ("https://b\u{fc}cher.example", "https://xn--bcher-kva.example", "/media"),
            ("https://{bucket}.s3.example.org", "https://media.s3.example.org", ""),
        ] {
            let expected = BucketUrl { origin: origin.into(), path: path.into() };
            assert_eq!(BucketUrl::new(endpoint, "media"), Ok(expected));
        }
    }

    #[test]
    fn an_endpoint_that_cannot_be_signed_is_refused() {
        for endpoint in ["https://", "https://a b", "https://s3:x", "https://me:hush@s3.example", "https://s3?x=1"] {
            let why = BucketUrl::new(endpoint, "media").unwrap_err();
            assert!(why.contains("media.s3.endpoint") && !why.contains("hush"), "{why}");
        }
    }
}
