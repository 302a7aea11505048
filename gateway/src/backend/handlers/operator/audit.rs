//! Lists the audit log.

use bytes::Bytes;
use fanout::service::StoredAuditEntry;
use fanout::{Code, RequestError};
use prost::Message;

use super::page_limit;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::proto;

/// The number of audit log entries read per batch when a request has a filter.
const ENTRIES_PER_READ: usize = 1000;
/// Maximum number of audit log reads per request. This bounds the work for a filter that matches few entries.
const READS_MAX: usize = 20;

pub(crate) async fn list(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ListAuditEntries = parse(body)?;
    if let Some(name) = request.operations.iter().find(|name| Operation::from_name(name).is_none()) {
        return Err(RequestError::new(Code::BadField, format!("operations: no operation is named {name:.64}")));
    }
    let audit = &core.services().audit;
    let stale = !audit.catch_up().await;
    let (entries, next_before) = read_page(core, &request).await?;
    Ok(encode(&proto::AuditEntries { entries, next_before, needs_upgrade: audit.needs_upgrade(), stale }))
}

/// Returns the matching entries, newest first, and the cursor of the next page or 0.
async fn read_page(
    core: &LocalCore,
    request: &proto::ListAuditEntries,
) -> Result<(Vec<proto::AuditEntry>, u64), RequestError> {
    let limit = page_limit(request.limit);
    let has_filter = !request.operations.is_empty() || !request.actor.is_empty();
    let count = if has_filter { ENTRIES_PER_READ } else { limit + 1 };
    let (mut entries, mut before) = (Vec::new(), if request.before == 0 { u64::MAX } else { request.before });
    for _ in 0..READS_MAX {
        let batch = core.services().audit.entries_before(before, count).await?;
        if batch.is_empty() {
            return Ok((entries, 0));
        }
        for stored in batch {
            if stored.stored.0 < request.since_ms {
                return Ok((entries, 0));
            }
            if entries.len() == limit {
                return Ok((entries, before));
            }
            before = stored.number;
            entries.extend(Some(decode(stored)?).filter(|entry| matches_filter(request, entry)));
        }
    }
    Ok((entries, before))
}

fn decode(StoredAuditEntry { number, entry, .. }: StoredAuditEntry) -> Result<proto::AuditEntry, RequestError> {
    let malformed = |error| RequestError::new(Code::Damaged, format!("audit entry {number} is malformed: {error}"));
    Ok(proto::AuditEntry { number, ..proto::AuditEntry::decode(entry).map_err(malformed)? })
}

fn matches_filter(request: &proto::ListAuditEntries, entry: &proto::AuditEntry) -> bool {
    (request.operations.is_empty() || request.operations.contains(&entry.operation))
        && (request.actor.is_empty() || request.actor == entry.actor)
}
