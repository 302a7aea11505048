//! The connections and credentials for the media store's bucket.
//!
//! Invariant: a cloud's services are asked for credentials only if `media.s3_role` is set.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use fanout::push::read_secret;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential, AwsCredentialProvider, Checksum};
use object_store::{BackoffConfig, ClientOptions, RetryConfig, StaticCredentialProvider};
use skein_client::Transfers;

use super::bucket_url::BucketUrl;
use super::sigv4::Signer;
use crate::config::{MediaConfig, S3Config};
use crate::object_stores::read_certificates;

pub(super) const CA_SETTING: &str = "media.s3_ca_file";
/// Connect and response timeouts. They are short because the node makes only small requests, and a message's sender may
/// be waiting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum total time spent retrying one S3 request. After that the request fails, and the caller must try again later.
const RETRY_TIME_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct S3Client {
    pub(super) store: AmazonS3,
    pub(super) signer: Signer,
    pub(super) transfers: Transfers,
    /// The latest credentials, since signing a URL cannot wait. `None` until those of a role have arrived.
    credentials: ArcSwapOption<AwsCredential>,
}

impl S3Client {
    /// Reads the configured files, without contacting the store.
    pub(super) fn open(config: &MediaConfig) -> io::Result<S3Client> {
        let key = (!config.s3_role).then(|| read_key(&config.s3)).transpose()?;
        let BucketUrl { origin, path } =
            BucketUrl::new(&config.s3.endpoint, &config.s3.bucket).map_err(io::Error::other)?;
        let signer = Signer { region: config.s3.region.clone(), endpoint: origin, path };
        // The HTTP client below uses the process's default crypto provider, and fails if none has been installed.
        let _ = sequencer::crypto_provider().install_default();
        let ca_file = Some(config.s3_ca_file.as_path()).filter(|file| !file.as_os_str().is_empty());
        let roots = ca_file.map(read_certificates).transpose()?.into_iter().flatten();
        let options = ClientOptions::new().with_connect_timeout(CONNECT_TIMEOUT).with_timeout(RESPONSE_TIMEOUT);
        let retry = RetryConfig { backoff: BackoffConfig::default(), max_retries: 2, retry_timeout: RETRY_TIME_LIMIT };
        let options = roots.fold(options, ClientOptions::with_root_certificate);
        let in_bucket = |builder: AmazonS3Builder| {
            let builder = builder.with_client_options(options.clone()).with_retry(retry.clone());
            builder.with_region(&signer.region).with_bucket_name(&config.s3.bucket)
        };
        let provider: AwsCredentialProvider = match &key {
            Some(key) => Arc::new(StaticCredentialProvider::new(copy_of(key))),
            None => in_bucket(AmazonS3Builder::from_env()).build()?.credentials().clone(),
        };
        let store = in_bucket(AmazonS3Builder::new())
            .with_endpoint(&signer.endpoint)
            .with_virtual_hosted_style_request(signer.path.is_empty())
            // Every S3-compatible store supports `DELETE`, but some lack the bulk `POST ?delete`.
            .with_disable_bulk_delete(true)
            .with_checksum_algorithm(Checksum::SHA256)
            .with_allow_http(signer.endpoint.starts_with("http://"))
            .with_credentials(provider)
            .build()?;
        let transfers = Transfers::new(ca_file).map_err(io::Error::other)?;
        Ok(S3Client { store, signer, transfers, credentials: ArcSwapOption::from_pointee(key) })
    }

    pub(super) fn credentials(&self) -> Option<Arc<AwsCredential>> {
        self.credentials.load_full()
    }

    /// The library caches a role's credentials, and fetches new ones shortly before they end.
    pub(super) async fn renew_credentials(&self) -> object_store::Result<()> {
        self.credentials.store(Some(self.store.credentials().get_credential().await?));
        Ok(())
    }

    /// Lets this client sign URLs until it has fetched credentials itself.
    pub(super) fn keep_role_credentials_of(&self, earlier: &S3Client) {
        self.credentials.store(self.credentials().or(earlier.credentials()));
    }
}

fn read_key(config: &S3Config) -> io::Result<AwsCredential> {
    let file = &config.secret_key_file;
    let secret = read_secret(file).map_err(|why| io::Error::other(format!("{}: {why}", file.display())))?;
    Ok(AwsCredential { key_id: config.key_id.clone(), secret_key: secret.reveal().to_owned(), token: None })
}

fn copy_of(AwsCredential { key_id, secret_key, token }: &AwsCredential) -> AwsCredential {
    AwsCredential { key_id: key_id.clone(), secret_key: secret_key.clone(), token: token.clone() }
}
