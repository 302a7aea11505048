//! Limits the memory for parsing JSON requests, whose parsed form can take hundreds of times as much as their text.
//!
//! Invariants: the cost is estimated before anything is allocated. An ordinary request never waits. A request that
//! needs more than the limit is parsed alone.

use std::time::Duration;

use fanout::{Code, RequestError};
use skein_protocol::limits::JSON_CONTAINERS_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};

/// An object takes one B-tree node as a JSON value, and another as a protobuf message.
const CONTAINER_BYTES: usize = 1400;
/// An item takes a slot in both forms, in vectors that may be half empty.
const ITEM_BYTES: usize = 200;
/// Each worker thread parses one request at a time, so requests below this cost need no permit.
const FREE_BYTES: usize = 512 << 10;

/// The memory that a gateway has for parsing. A permit must not be held across an `await`.
pub(crate) struct JsonMemory {
    free: Semaphore,
    bytes_max: usize,
}

impl JsonMemory {
    pub(crate) fn new(bytes_max: usize) -> JsonMemory {
        let bytes_max = bytes_max.min(Semaphore::MAX_PERMITS);
        JsonMemory { free: Semaphore::new(bytes_max), bytes_max }
    }

    /// Waits until there is memory to parse `text`.
    pub(crate) async fn reserve(&self, text: &[u8]) -> Result<Option<SemaphorePermit<'_>>, RequestError> {
        let Some(bytes) = self.cost_of(text)? else { return Ok(None) };
        Ok(self.free.acquire_many(bytes).await.ok())
    }

    /// Like `reserve`, but fails instead of waiting.
    pub(crate) fn try_reserve(&self, text: &[u8]) -> Result<Option<SemaphorePermit<'_>>, RequestError> {
        let busy = |_| RequestError::later(Code::Busy, "too many large JSON requests at once", Duration::from_secs(1));
        self.cost_of(text)?.map(|bytes| self.free.try_acquire_many(bytes).map_err(busy)).transpose()
    }

    fn cost_of(&self, text: &[u8]) -> Result<Option<u32>, RequestError> {
        let (containers, commas) = count_containers_and_commas(text);
        if containers > JSON_CONTAINERS_MAX {
            let message =
                format!("the JSON has {containers} objects and lists, but the limit is {JSON_CONTAINERS_MAX}");
            return Err(RequestError::new(Code::TooLong, message));
        }
        let bytes = containers * CONTAINER_BYTES + commas * ITEM_BYTES + 2 * text.len();
        Ok((bytes > FREE_BYTES).then_some(bytes.min(self.bytes_max) as u32))
    }
}

fn count_containers_and_commas(text: &[u8]) -> (usize, usize) {
    let (mut containers, mut commas) = (0, 0);
    for (_, byte) in bytes_outside_strings(text) {
        match byte {
            b'{' | b'[' => containers += 1,
            b',' => commas += 1,
            _ => {}
        }
    }
    (containers, commas)
}

/// Returns the bytes of a JSON text that are not part of a string, with their offsets. The text need not be valid.
pub(crate) fn bytes_outside_strings(text: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let (mut bytes, mut is_in_string) = (text.iter().copied().enumerate(), false);
    std::iter::from_fn(move || {
        loop {
            match (bytes.next()?, is_in_string) {
                ((_, b'"'), _) => is_in_string = !is_in_string,
                ((_, b'\\'), true) => _ = bytes.next(),
                (_, true) => {}
                (outside, false) => return Some(outside),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn punctuation_in_strings_is_not_counted() {
        assert_eq!(count_containers_and_commas(br#"{"a": "{[,\"{", "b\\": [{}, 1]}"#), (3, 2));
    }

    #[test]
    fn costly_requests_take_turns_and_ordinary_ones_do_not_wait() {
        let (memory, costly) = (JsonMemory::new(1 << 20), "0,".repeat(100_000).into_bytes());
        let first = memory.try_reserve(&costly).unwrap();
        assert_eq!(memory.try_reserve(&costly).unwrap_err().code, Code::Busy);
        assert!(memory.reserve(&costly).now_or_never().is_none());
        assert!(memory.try_reserve(b"{}").is_ok());
        drop(first);
        assert!(memory.reserve(&costly).now_or_never().unwrap().is_ok());
    }
}
