//! `skein shard`: lists a node's shards, and seals them (moves their journal entries into segment files).

use std::time::Duration;

use clap::Args;
use gateway::client::{Options, SealedShard, Shard};
use logstore::id::ShardId;
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect, connect_with};
use crate::common::connect::connect_options;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};

/// Arguments of `list`.
#[derive(Args)]
pub struct ListArgs {
    /// Include a digest of each shard's state; scans every row, which delays messages
    #[arg(long)]
    digest: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Arguments of `seal`.
#[derive(Args)]
pub struct SealArgs {
    /// Shard whose journal entries to move into a segment file; may be repeated
    #[arg(long = "shard", value_name = "N", required_unless_present = "all", conflicts_with = "all")]
    shards: Vec<u16>,
    /// Move the journal entries of all shards into segment files
    #[arg(long)]
    all: bool,
    /// Maximum time to wait for the segment files to be written
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::common::args::duration)]
    timeout: Duration,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Serialize)]
struct ShardRow {
    shard: u16,
    leading: bool,
    term: u64,
    last_index: u64,
    applied_index: u64,
    unsealed_records: u64,
    conversations: u64,
    buckets: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    digest: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    troubles: Vec<String>,
}

impl Row for ShardRow {
    const COLUMNS: &'static [&'static str] =
        &["shard", "leading", "term", "last", "applied", "unsealed", "conversations", "buckets", "digest", "trouble"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.shard.to_string(),
            if self.leading { "yes" } else { "no" }.into(),
            self.term.to_string(),
            self.last_index.to_string(),
            self.applied_index.to_string(),
            self.unsealed_records.to_string(),
            self.conversations.to_string(),
            self.buckets.to_string(),
            self.digest.clone(),
            self.troubles.join("; "),
        ]
    }
}

/// Output row for a shard whose journal entries were just moved into a segment file (sealed).
#[derive(Serialize)]
struct SealedShardRow {
    shard: u16,
    seals: u64,
    upto_index: u64,
    segments: u64,
    records: u64,
    file_bytes: u64,
    took_ms: u64,
}

impl Row for SealedShardRow {
    const COLUMNS: &'static [&'static str] =
        &["shard", "seals", "up to", "segments", "records", "file bytes", "took ms"];
    const HAS_SPEEDS: bool = true;

    fn cells(&self) -> Vec<String> {
        let numbers = [self.seals, self.upto_index, self.segments, self.records, self.file_bytes, self.took_ms];
        [self.shard.to_string()].into_iter().chain(numbers.map(|number| number.to_string())).collect()
    }
}

/// Lists the shards.
pub async fn list(args: ListArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, _) = connect(&args.admin, globals).await?;
    let shards = connection.list_shards(args.digest).await?;
    printer.list(&shards.into_iter().map(shard_row).collect::<Vec<_>>())
}

/// Moves the shards' journal entries into segment files, and prints a summary of each shard's segments.
pub async fn seal(args: SealArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let options = Options { request_timeout: args.timeout, ..connect_options(globals, None)? };
    let (connection, _) = connect_with(&args.admin, globals, options).await?;
    let shards: Vec<_> = args.shards.iter().copied().map(ShardId).collect();
    let sealed = connection.seal_shards(&shards).await?;
    printer.list(&sealed.into_iter().map(sealed_shard_row).collect::<Vec<_>>())
}

fn sealed_shard_row(sealed: SealedShard) -> SealedShardRow {
    SealedShardRow {
        shard: sealed.shard.0,
        seals: sealed.seals,
        upto_index: sealed.upto_index,
        segments: sealed.segments,
        records: sealed.records,
        file_bytes: sealed.file_bytes,
        took_ms: sealed.took.as_millis() as u64,
    }
}

fn shard_row(shard: Shard) -> ShardRow {
    ShardRow {
        shard: shard.shard.0,
        leading: shard.leading,
        term: shard.term,
        last_index: shard.last_index,
        applied_index: shard.applied_index,
        unsealed_records: shard.unsealed_records,
        conversations: shard.conversations,
        buckets: shard.buckets,
        digest: base16ct::lower::encode_string(&shard.digest),
        troubles: shard.troubles,
    }
}
