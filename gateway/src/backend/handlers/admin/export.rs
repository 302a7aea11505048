//! Admin handlers for exports: a consistent snapshot of all shards, whose files are read in chunks.

use std::sync::Arc;

use bytes::Bytes;
use fanout::{Code, RequestError};
use logstore::id::{LogIndex, ShardId};
use logstore::{Entry, EntryKind};
use skein_protocol::limits::ANSWER_BYTES_MAX;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::paging::page_size;
use crate::backend::local::LocalCore;
use crate::backend::local::exports::{Content, log_time};
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

/// Maximum bytes of a file per response.
const CHUNK_BYTES_MAX: usize = ANSWER_BYTES_MAX / 2;
/// Maximum number of files listed per response, at about 100 bytes each.
const FILES_PER_RESPONSE_MAX: usize = 4096;

/// Takes a snapshot of all shards. Responds once every shard has logged the `Seal` command that moves its entries to
/// segment files, before those files are written.
pub(crate) async fn open(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::OpenExport { every_shard } = parse(body)?;
    let exports = core.exports().clone();
    let export = exports.begin()?;
    match core.sequencer().cut(every_shard).await {
        Ok(cut) => {
            tokio::spawn(async move { exports.fill(export, cut).await });
            Ok(encode(&proto::OpenedExport { export }))
        }
        Err(error) => {
            exports.close(export);
            Err(error.into())
        }
    }
}

/// Lists an export's contents, once its segment files are written.
pub(crate) async fn list(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ListExport = parse(body)?;
    let Some(content) = core.exports().content(request.export)? else {
        return Ok(encode(&proto::ExportList::default()));
    };
    let files = content.files().iter().skip(request.skip as usize).take(FILES_PER_RESPONSE_MAX);
    let files = files.map(|file| proto::ExportFile { path: file.path.clone(), bytes: file.bytes });
    Ok(encode(&proto::ExportList {
        ready: true,
        history: convert::id_bytes(core.history().0),
        dev: core.is_dev(),
        shards: export_shards_to_proto(&content),
        files_total: content.files().len() as u32,
        files: files.collect(),
    }))
}

fn export_shards_to_proto(content: &Content) -> Vec<proto::ExportShard> {
    let of = |set: &Arc<logstore::SegmentSet>| proto::ExportShard {
        shard: convert::slot(set.manifest().shard()),
        upto_index: set.manifest().checkpoint().map_or(0, |checkpoint| checkpoint.seal.index.0),
        log_time_ms: log_time(set).0,
    };
    content.sets.iter().map(of).collect()
}

/// Reads a chunk of a file.
pub(crate) async fn read(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ReadExport = parse(body)?;
    let content = core.exports().content(request.export)?;
    let content =
        content.ok_or_else(|| RequestError::new(Code::BadState, "the export's segments are not ready yet"))?;
    let bytes = response_byte_limit(request.bytes);
    let read = tokio::task::spawn_blocking(move || content.read(&request.path, request.offset, bytes)).await;
    let bytes = read.map_err(|_| RequestError::new(Code::Internal, "the node is stopping"))??;
    Ok(encode(&proto::ExportPiece { bytes: bytes.into() }))
}

/// Reads entries of a shard's log, if the journal still has them.
pub(crate) async fn entries(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ReadEntries = parse(body)?;
    let id = u16::try_from(request.shard).ok().map(ShardId);
    let shard = id.and_then(|id| core.sequencer().shard(id));
    let shard =
        shard.ok_or_else(|| RequestError::new(Code::BadField, format!("there is no shard {}", request.shard)))?;
    let after = LogIndex(request.after_index);
    let upto = if request.upto_index == 0 { shard.applied() } else { LogIndex(request.upto_index) };
    if after.0 == u64::MAX || upto > shard.applied() {
        return Err(RequestError::new(Code::BadField, format!("shard {} has no entry {upto} yet", shard.id())));
    }
    let entries = shard.entries(after, upto, response_byte_limit(request.bytes)).await?;
    Ok(encode(&proto::LogEntries { entries: entries.into_iter().map(log_entry_to_proto).collect() }))
}

/// Returns the maximum number of bytes to put in one response. That is the number the client asked for, or the largest
/// allowed number if the client asked for 0.
fn response_byte_limit(asked: u32) -> usize {
    page_size(asked, CHUNK_BYTES_MAX, CHUNK_BYTES_MAX as u64)
}

fn log_entry_to_proto(entry: Entry) -> proto::LogEntry {
    let kind = match entry.kind {
        EntryKind::Blank => 0,
        EntryKind::Normal => 1,
        EntryKind::Membership => 2,
    };
    proto::LogEntry { term: entry.id.term.0, kind, payload: entry.payload }
}

/// Releases an export.
pub(crate) async fn close(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::CloseExport = parse(body)?;
    core.exports().close(request.export);
    Ok(encode(&proto::ClosedExport {}))
}
