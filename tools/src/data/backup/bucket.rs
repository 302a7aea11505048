//! A prefix in an S3 bucket that holds backups: uploads files to it, and reads it as a read-only [`Disk`].
//!
//! Invariants: an object appears complete or not at all. Credentials come only from environment variables, never from
//! a cloud's metadata service. Memory use does not depend on the number or size of the files. Calls block: do not make
//! them on async worker threads.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use logstore::io::{DataFile, Disk};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as ObjectPath;
use object_store::signer::{Method, SignedUrlOptions, Signer};
use object_store::{ListResult, MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, PutPayload, RetryConfig};
use parking_lot::Mutex;
use sequencer::UploadPart;
use tempfile::TempDir;
use tokio::runtime::Runtime;

const URL_SCHEME: &str = "s3://";
/// A file larger than this is uploaded in parts of this size. S3 allows 10,000 parts, so the largest file is 78 GiB.
const PART_BYTES: u64 = 8 << 20;
/// The size of a read request. It starts at the minimum, and doubles while a file is read sequentially.
const CHUNK_BYTES_MIN: u64 = 64 << 10;
const CHUNK_BYTES_MAX: u64 = 8 << 20;
/// The number of recently read chunks that are kept, for all files together.
const CACHED_CHUNKS_MAX: usize = 8;
/// The lifetime of a presigned URL: the clock skew that S3 tolerates in other requests.
const URL_LIFETIME: Duration = Duration::from_secs(15 * 60);
const RETRIES_MAX: usize = 5;
const RETRY_TIME_LIMIT: Duration = Duration::from_secs(60);

/// A client for one prefix of a bucket. Cloning is cheap.
#[derive(Clone)]
pub struct Bucket(Arc<Client>);

struct Client {
    url: String,
    prefix: ObjectPath,
    store: AmazonS3,
    /// The most recently read chunks (byte ranges of S3 objects), newest first.
    chunks: Mutex<VecDeque<Chunk>>,
    staging: TempDir,
    runtime: Runtime,
}

/// A range of an object's bytes.
#[derive(Clone)]
struct Chunk {
    object: ObjectPath,
    start: u64,
    bytes: Bytes,
}

struct BucketFile {
    client: Arc<Client>,
    object: ObjectPath,
    bytes: u64,
}

/// Returns a command-line argument as text, if it is an S3 URL.
pub fn as_url(location: &Path) -> Option<&str> {
    location.to_str().filter(|text| text.starts_with(URL_SCHEME))
}

impl Bucket {
    /// Creates a client for `s3://BUCKET/PREFIX` from the `AWS_*` environment variables, without contacting the store.
    pub fn open(url: &str) -> anyhow::Result<Bucket> {
        let (name, prefix) = parse_url(url)?;
        let store = configure(name).with_context(|| format!("cannot use {url}"))?;
        let staging = tempfile::Builder::new().prefix("skein-backup-").tempdir();
        let staging = staging.context("cannot create a temporary directory; set TMPDIR")?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let url = url.trim_end_matches('/').to_owned();
        Ok(Bucket(Arc::new(Client { url, prefix, store, chunks: Mutex::default(), staging, runtime })))
    }

    /// Returns the S3 URL of the location (bucket and prefix) that holds the backups.
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// Returns a local directory for files that are about to be uploaded. The directory is removed when the last clone
    /// of this value is dropped.
    pub fn staging_dir(&self) -> &Path {
        self.0.staging.path()
    }

    /// Creates an empty object. Fails with [`io::ErrorKind::AlreadyExists`] if there is one.
    pub fn create_empty(&self, path: &str) -> io::Result<()> {
        let object = self.0.object_path(path);
        self.0.run(self.0.store.put_opts(&object, PutPayload::new(), PutMode::Create.into())).map(drop)
    }

    /// Uploads a local file, replacing any object at `path`.
    pub fn upload(&self, path: &str, local: &Path) -> io::Result<()> {
        let (client, object, mut file) = (&self.0, self.0.object_path(path), File::open(local)?);
        client.chunks.lock().retain(|chunk| chunk.object != object);
        if file.metadata()?.len() <= PART_BYTES {
            return client.run(client.store.put(&object, read_multipart_upload_part(&mut file)?.into())).map(drop);
        }
        let mut upload = client.run(client.store.put_multipart(&object))?;
        let uploaded = client.upload_parts(&mut *upload, &mut file);
        if uploaded.is_err() {
            // Ignore a failure to abort the upload, because the original error is the one to report. If the abort
            // fails, the store keeps the uploaded parts, which are not visible as objects.
            let _ = client.run(upload.abort());
        }
        uploaded
    }

    /// Creates an object of `size` bytes that another process has. `send` gets each part with a presigned URL, and returns
    /// the part's entity tag, or `None` to be called again.
    pub fn receive(
        &self,
        path: &str,
        size: u64,
        mut send: impl FnMut(UploadPart) -> anyhow::Result<Option<String>>,
    ) -> anyhow::Result<()> {
        let (client, object) = (&self.0, self.0.object_path(path));
        client.chunks.lock().retain(|chunk| chunk.object != object);
        let mut send_part = |offset: u64, options: SignedUrlOptions| loop {
            let url = client.run(client.store.signed_url_opts(Method::PUT, &object, URL_LIFETIME, &options))?.into();
            if let Some(content_id) = send(UploadPart { offset, bytes: PART_BYTES.min(size - offset) as u32, url })? {
                return anyhow::Ok(PartId { content_id });
            }
        };
        if size <= PART_BYTES {
            return send_part(0, SignedUrlOptions::new()).map(drop);
        }
        let id = client.run(client.store.create_multipart(&object))?;
        let parts = (0..size.div_ceil(PART_BYTES)).map(|index| {
            let query = [("partNumber", (index + 1).to_string()), ("uploadId", id.clone())];
            send_part(index * PART_BYTES, SignedUrlOptions::new().with_query(query))
        });
        let parts = parts.collect::<anyhow::Result<Vec<_>>>();
        let completed = parts.and_then(|parts| Ok(client.run(client.store.complete_multipart(&object, &id, parts))?));
        // As in `upload`, the original error is the one to report.
        completed.map(drop).inspect_err(|_| drop(client.run(client.store.abort_multipart(&object, &id))))
    }
}

impl Client {
    fn object_path(&self, path: &str) -> ObjectPath {
        let relative = ObjectPath::from(path);
        self.prefix.parts().chain(relative.parts()).collect()
    }

    fn run<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        self.runtime.block_on(request).map_err(|error| {
            let kind = match error {
                object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
                object_store::Error::AlreadyExists { .. } => io::ErrorKind::AlreadyExists,
                _ => io::ErrorKind::Other,
            };
            // Keep only the error's text. It already includes the causes, so keeping the source chain would print them
            // twice.
            io::Error::new(kind, error.to_string())
        })
    }

    fn list(&self, dir: &str) -> io::Result<ListResult> {
        self.run(self.store.list_with_delimiter(Some(&self.object_path(dir))))
    }

    fn upload_parts(&self, upload: &mut dyn MultipartUpload, file: &mut File) -> io::Result<()> {
        loop {
            let part = read_multipart_upload_part(file)?;
            if part.is_empty() {
                return self.run(upload.complete()).map(drop);
            }
            self.run(upload.put_part(part.into()))?;
        }
    }
}

impl BucketFile {
    /// Returns a chunk that contains `offset`, from the cache or else from the store.
    fn chunk_at(&self, offset: u64, wanted: u64) -> io::Result<Chunk> {
        let mut chunks = self.client.chunks.lock();
        let mut own = chunks.iter().filter(|chunk| chunk.object == self.object);
        if let Some(chunk) = own.clone().find(|chunk| (chunk.start..chunk.end()).contains(&offset)) {
            return Ok(chunk.clone());
        }
        let read_ahead = own.find(|chunk| chunk.end() == offset).map_or(0, |chunk| 2 * chunk.bytes.len() as u64);
        let end = self.bytes.min(offset + wanted.max(read_ahead).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX));
        // Near the end of a file, extend the chunk backwards, because opening a segment reads the sections at its end.
        let start = offset.min(end.saturating_sub(CHUNK_BYTES_MIN));
        let bytes = self.client.run(self.client.store.get_range(&self.object, start..end))?;
        let chunk = Chunk { object: self.object.clone(), start, bytes };
        chunks.truncate(CACHED_CHUNKS_MAX - 1);
        chunks.push_front(chunk.clone());
        Ok(chunk)
    }
}

impl Chunk {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl Disk for Bucket {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(sorted_names(self.0.list(dir)?.objects.iter().map(|object| &object.location)))
    }

    fn list_dirs(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(sorted_names(self.0.list(dir)?.common_prefixes.iter()))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DataFile>> {
        let object = self.0.object_path(path);
        let bytes = self.0.run(self.0.store.head(&object))?.size;
        Ok(Arc::new(BucketFile { client: self.0.clone(), object, bytes }))
    }

    fn create_dir(&self, _dir: &str) -> io::Result<()> {
        read_only_error()
    }

    fn create(&self, _path: &str) -> io::Result<Arc<dyn DataFile>> {
        read_only_error()
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        read_only_error()
    }

    fn remove(&self, _path: &str) -> io::Result<()> {
        read_only_error()
    }

    fn sync_dir(&self, _dir: &str) -> io::Result<()> {
        read_only_error()
    }
}

impl DataFile for BucketFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if buffer.is_empty() || offset >= self.bytes {
            return Ok(0);
        }
        let chunk = self.chunk_at(offset, buffer.len() as u64)?;
        let mut rest = chunk.bytes.get((offset - chunk.start) as usize..).unwrap_or_default();
        rest.read(buffer)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        read_only_error()
    }

    fn sync_data(&self) -> io::Result<Duration> {
        read_only_error()
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        read_only_error()
    }

    fn allocate(&self, _len: u64) -> io::Result<()> {
        read_only_error()
    }
}

/// Splits an S3 URL into the bucket's name and the prefix.
fn parse_url(url: &str) -> anyhow::Result<(&str, ObjectPath)> {
    let rest = url.strip_prefix(URL_SCHEME).unwrap_or(url);
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
        bail!("{url} has no valid bucket name; write s3://BUCKET/PREFIX");
    }
    Ok((name, ObjectPath::parse(prefix).with_context(|| format!("{url} has an invalid prefix"))?))
}

fn configure(bucket: &str) -> anyhow::Result<AmazonS3> {
    let builder = AmazonS3Builder::from_env();
    let setting = |key: AmazonS3ConfigKey| builder.get_config_value(&key).filter(|value| !value.is_empty());
    // Require explicit credentials. Without them, the S3 library would query a cloud's metadata service, which takes a
    // long time to fail outside that cloud.
    if setting(AmazonS3ConfigKey::AccessKeyId).is_none() || setting(AmazonS3ConfigKey::SecretAccessKey).is_none() {
        bail!("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    }
    let endpoint = setting(AmazonS3ConfigKey::S3Endpoint).or_else(|| setting(AmazonS3ConfigKey::Endpoint));
    let scheme = endpoint.as_deref().map(|url| url.split_once("://").map_or("", |(scheme, _)| scheme));
    if !matches!(scheme, None | Some("http" | "https")) {
        bail!("AWS_ENDPOINT_URL must start with https:// or http://");
    }
    let retry = RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_TIME_LIMIT, ..RetryConfig::default() };
    Ok(builder.with_bucket_name(bucket).with_allow_http(scheme == Some("http")).with_retry(retry).build()?)
}

fn read_multipart_upload_part(file: &mut File) -> io::Result<Vec<u8>> {
    let mut part = Vec::new();
    file.take(PART_BYTES).read_to_end(&mut part)?;
    Ok(part)
}

fn sorted_names<'a>(paths: impl Iterator<Item = &'a ObjectPath>) -> Vec<String> {
    let mut names: Vec<String> = paths.filter_map(|path| path.filename().map(str::to_owned)).collect();
    names.sort_unstable();
    names
}

fn read_only_error<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "the objects of a backup cannot be changed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_bucket_and_an_optional_prefix() {
        let parsed = |url| parse_url(url).ok().map(|(name, prefix)| format!("{name} {prefix}"));
        assert_eq!(parsed("s3://backups/eu/skein/").as_deref(), Some("backups eu/skein"));
        assert_eq!(parsed("s3://backups").as_deref(), Some("backups "));
        for url in ["s3://", "s3:///skein", "s3://key@backups/skein", "s3://backups/a//b", "s3://backups/../b"] {
            assert_eq!(parsed(url), None, "{url}");
        }
    }
}
