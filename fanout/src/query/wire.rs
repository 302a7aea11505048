//! The protobuf forms of the values that queries send between nodes. They are never stored.
//!
//! Invariant: converting a value to its message and back gives the same value.

use std::time::Duration;

use logstore::id::ConversationId;
use prost::Message;

use crate::{Code, RequestError};

/// A 128-bit id.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Id128 {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

impl Id128 {
    pub fn new(id: u128) -> Id128 {
        Id128 { high: (id >> 64) as u64, low: id as u64 }
    }

    pub fn get(self) -> u128 {
        u128::from(self.high) << 64 | u128::from(self.low)
    }

    pub fn conversation(self) -> ConversationId {
        ConversationId(self.get())
    }
}

/// A [`RequestError`] that concerns one item of a query.
#[derive(Clone, Message)]
pub(crate) struct WireError {
    #[prost(uint32, tag = "1")]
    code: u32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(uint64, tag = "3")]
    retry_after_ms: u64,
}

impl From<RequestError> for WireError {
    fn from(RequestError { code, message, retry_after }: RequestError) -> WireError {
        WireError { code: code.number(), message, retry_after_ms: retry_after.as_millis() as u64 }
    }
}

impl From<WireError> for RequestError {
    fn from(WireError { code, message, retry_after_ms }: WireError) -> RequestError {
        let code = Code::from_number(code).unwrap_or(Code::Internal);
        RequestError::later(code, message, Duration::from_millis(retry_after_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_code_message_and_retry_delay() {
        let error = RequestError::later(Code::Busy, "a reason", Duration::from_millis(50));
        let bytes = WireError::from(error.clone()).encode_to_vec();
        assert_eq!(RequestError::from(WireError::decode(&bytes[..]).unwrap()), error);
    }
}
