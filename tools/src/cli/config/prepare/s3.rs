//! The flags of `skein config prepare` that keep a deployment's media files in S3.

use std::fs::File;
use std::path::PathBuf;

use anyhow::Context;
use clap::Args as ClapArgs;
use clap::builder::NonEmptyStringValueParser;

use super::{parse_http_url, toml_string};
use crate::common::exit::Failure;

/// The file in each node's directory that holds the secret access key.
pub(super) const SECRET_FILE: &str = "s3.key";
const SECRET_VARIABLE: &str = "AWS_SECRET_ACCESS_KEY";

#[derive(ClapArgs)]
pub(super) struct S3Args {
    /// URL at which the nodes reach an S3-compatible store for media files. Without one, the nodes keep the files
    #[arg(long, value_name = "URL", value_parser = parse_endpoint, requires_all = ["s3_bucket", "s3_key_id"])]
    s3_endpoint: Option<String>,
    /// Name of an existing bucket
    #[arg(long, value_name = "NAME", requires = "s3_endpoint", value_parser = NonEmptyStringValueParser::new())]
    s3_bucket: Option<String>,
    /// The bucket's region [default: us-east-1]
    #[arg(long, value_name = "REGION", requires = "s3_endpoint", value_parser = NonEmptyStringValueParser::new())]
    s3_region: Option<String>,
    /// Access key id
    #[arg(long, value_name = "ID", requires = "s3_endpoint", value_parser = NonEmptyStringValueParser::new())]
    s3_key_id: Option<String>,
    /// File with the secret access key [default: the value of AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE", requires = "s3_endpoint")]
    s3_secret_key_file: Option<PathBuf>,
    /// Let clients reach the S3 store directly, instead of through the nodes; the bucket then needs a CORS rule
    #[arg(long, requires = "s3_endpoint")]
    s3_direct: bool,
}

impl S3Args {
    /// Reads the secret access key. `None` if no store is named.
    pub(super) fn secret(&self) -> Result<Option<String>, Failure> {
        let secret = match &self.s3_secret_key_file {
            _ if self.s3_endpoint.is_none() => return Ok(None),
            Some(path) => {
                let cannot_read = || format!("cannot read {}", path.display());
                skein_input::read_text(File::open(path).with_context(cannot_read)?, 4096).with_context(cannot_read)?
            }
            None => std::env::var(SECRET_VARIABLE).unwrap_or_default(),
        };
        match secret.trim() {
            "" => Err(Failure::Usage(format!("give the S3 secret key in --s3-secret-key-file or {SECRET_VARIABLE}"))),
            secret => Ok(Some(secret.to_owned())),
        }
    }

    /// The end of a node's `[media]` section. `secret_file` is a TOML string.
    pub(super) fn node_settings(&self, secret_file: &str) -> String {
        if self.s3_endpoint.is_none() {
            return String::new();
        }
        let (relay, access) = (!self.s3_direct, settings([("region", &self.s3_region), ("key_id", &self.s3_key_id)]));
        format!("store = \"s3\"\nrelay_s3 = {relay}\n{}{access}secret_key_file = {secret_file}\n", self.location())
    }

    /// A gateway needs only to let its web client connect to a store that clients reach directly.
    pub(super) fn gateway_settings(&self) -> String {
        if self.s3_direct { self.location() } else { String::new() }
    }

    fn location(&self) -> String {
        format!("\n[media.s3]\n{}", settings([("endpoint", &self.s3_endpoint), ("bucket", &self.s3_bucket)]))
    }
}

fn settings(pairs: [(&str, &Option<String>); 2]) -> String {
    pairs.iter().filter_map(|(key, value)| Some(format!("{key} = {}\n", toml_string(value.as_ref()?)))).collect()
}

fn parse_endpoint(text: &str) -> Result<String, String> {
    match parse_http_url(&text.replace("{bucket}", "bucket"))?.path() {
        "/" => Ok(text.to_owned()),
        _ => Err("expected a URL without a path; name the bucket with --s3-bucket".into()),
    }
}
