//! Answers the snapshot requests of other nodes, and keeps the segments of their snapshots from being deleted.
//!
//! Invariants:
//!
//! - A shard has at most [`PINS_PER_SHARD_MAX`] pins.
//! - A pin ends when it is released, when it was not used for [`PIN_LEASE`], or when its replica stops. So neither a
//!   node that dies during its snapshot nor a replica that moves away leaves files behind.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use logstore::id::ShardId;
use parking_lot::Mutex;
use skein_model::{Code, RequestError};

use super::local::{self, PendingSegments};
use super::messages::{AttemptId, Description, Step, decode_request};
use super::upload::{Uploader, Verification};
use crate::runtime::{self, Instant};
use crate::shard::Shard;

/// How long a pin lasts after its last use.
pub(super) const PIN_LEASE: Duration = Duration::from_secs(60);
const PINS_PER_SHARD_MAX: usize = 32;
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request for a description waits for the segments, before the answer tells the caller to ask again.
const DESCRIBE_WAIT: Duration = Duration::from_secs(2);
/// Maximum bytes of a file in one answer.
const READ_BYTES_MAX: u32 = 1 << 20;
const RETRY_AFTER: Duration = Duration::from_secs(1);

type PinKey = (ShardId, AttemptId);

/// The segments that this node keeps for the snapshots of other nodes.
#[derive(Default)]
pub(super) struct Pins(Mutex<BTreeMap<PinKey, Pin>>);

struct Pin {
    segments: PendingSegments,
    verification: Arc<Verification>,
    used: Instant,
}

impl Pins {
    /// Answers a request for the local replica `shard`.
    pub(super) async fn answer(
        self: Arc<Self>,
        uploader: Arc<Uploader>,
        shard: Arc<Shard>,
        request: Bytes,
    ) -> Result<Bytes, RequestError> {
        let malformed = |why| RequestError::new(Code::Internal, format!("cannot decode a snapshot request: {why:?}"));
        let (attempt, step) = decode_request(&request).map_err(malformed)?;
        let key = (shard.id(), attempt);
        match step {
            Step::CatchUp => shard.read_barrier().await?,
            Step::Seal { in_any_case } => {
                self.insert(key, local::seal(&shard, in_any_case).await?)?;
                drop(runtime::spawn(self.expire(key, Arc::downgrade(&shard))));
            }
            Step::Describe => return Ok(describe(self.renew(key)?).await?.encode()),
            Step::Read { position, offset, bytes } => {
                let set = self.renew(key)?.await.ok_or_else(|| no_pin_error(key))?;
                let bytes = bytes.min(READ_BYTES_MAX) as usize;
                return Ok(local::read_segment(&set, position as usize, offset, bytes).await?);
            }
            Step::Upload { position, part } => {
                let set = self.renew(key)?.await.ok_or_else(|| no_pin_error(key))?;
                let verification = self.0.lock().get(&key).ok_or_else(|| no_pin_error(key))?.verification.clone();
                let tag = uploader.upload_segment(&set, &verification, position as usize, &part).await?;
                return Ok(tag.unwrap_or_default().into());
            }
            Step::Renew => drop(self.renew(key)?),
            Step::Release => self.release(key),
        }
        Ok(Bytes::new())
    }

    fn insert(&self, key: PinKey, segments: PendingSegments) -> Result<(), RequestError> {
        let mut pins = self.0.lock();
        if pins.keys().filter(|other| other.0 == key.0 && **other != key).count() >= PINS_PER_SHARD_MAX {
            let what = format!("{PINS_PER_SHARD_MAX} exports of shard {} are already open: close one", key.0);
            return Err(RequestError::later(Code::Busy, what, PIN_LEASE));
        }
        runtime::drop_in_background(
            pins.insert(key, Pin { segments, verification: Arc::default(), used: Instant::runtime_now() }),
        );
        Ok(())
    }

    fn renew(&self, key: PinKey) -> Result<PendingSegments, RequestError> {
        let mut pins = self.0.lock();
        let pin = pins.get_mut(&key).ok_or_else(|| no_pin_error(key))?;
        pin.used = Instant::runtime_now();
        Ok(pin.segments.clone())
    }

    fn release(&self, key: PinKey) {
        let pin = self.0.lock().remove(&key);
        // Dropping the segments may delete files.
        runtime::drop_in_background(pin);
    }

    /// Releases a pin once its lease has run out or its replica has stopped.
    async fn expire(self: Arc<Self>, key: PinKey, shard: Weak<Shard>) {
        let is_wanted = || {
            let is_leased = self.0.lock().get(&key).is_some_and(|pin| Instant::runtime_now() - pin.used < PIN_LEASE);
            is_leased && shard.upgrade().is_some_and(|shard| !shard.is_stopped())
        };
        while is_wanted() {
            runtime::sleep(EXPIRY_CHECK_INTERVAL).await;
        }
        self.release(key);
    }
}

async fn describe(segments: PendingSegments) -> crate::Result<Description> {
    Ok(match runtime::within(DESCRIBE_WAIT, segments).await {
        None => Description::BeingWritten,
        Some(None) => Description::Abandoned,
        Some(Some(set)) => {
            let manifest = Box::new(set.manifest().clone());
            Description::Written(manifest, local::read_mailboxes(set).await?)
        }
    })
}

fn no_pin_error((shard, _): PinKey) -> RequestError {
    let what =
        format!("the snapshot of shard {shard} is gone, because its replica has restarted or moved: start again");
    RequestError::later(Code::Unavailable, what, RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use logstore::id::NodeId;

    use super::*;
    use crate::runtime::Simulation;

    #[test]
    fn the_pins_of_a_shard_are_limited_and_a_pin_ends_with_its_replica() {
        Simulation::new(1).run(async {
            let pins = Arc::new(Pins::default());
            let key = |shard, number| (ShardId(shard), AttemptId { node: NodeId(1), number });
            let pin = |key| pins.insert(key, std::future::ready(None).boxed().shared());
            (0..PINS_PER_SHARD_MAX as u64).for_each(|number| pin(key(0, number)).unwrap());
            assert_eq!(pin(key(0, 99)).unwrap_err().code, Code::Busy);
            assert_eq!((pin(key(0, 3)), pin(key(1, 99))), (Ok(()), Ok(())), "a repeated request, and another shard");
            pins.clone().expire(key(0, 3), Weak::new()).await;
            assert_eq!(pins.renew(key(0, 3)).err().map(|error| error.code), Some(Code::Unavailable));
            assert_eq!(pin(key(0, 99)), Ok(()));
        });
    }
}
