//! Admin handlers that free storage now: retention sweeps and compaction.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::replica_queries;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

/// Time limit of a retention sweep, so that the handler responds before the request times out.
const SWEEP_TIME_LIMIT: Duration = Duration::from_secs(8);

pub(crate) async fn sweep(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::Sweep = parse(body)?;
    let within = match request.within_ms {
        0 => SWEEP_TIME_LIMIT,
        ms => Duration::from_millis(ms).min(SWEEP_TIME_LIMIT),
    };
    let swept = core.services().removals.sweep(request.force, Instant::now() + within).await?;
    Ok(encode(&proto::SweptShards { shards: swept.iter().map(convert::swept).collect() }))
}

pub(crate) async fn compact(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let (request, sequencer): (proto::Compact, _) = (parse(body)?, core.sequencer());
    let answers = replica_queries::COMPACT.ask_all(sequencer, request).await?;
    Ok(encode(&proto::CompactPlans { plans: answers.into_iter().flat_map(|answer| answer.plans).collect() }))
}
