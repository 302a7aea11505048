//! Conversions between the generated messages and the value types of `skein-ids` and `skein-model`.
//!
//! Clients and servers share these conversions, so each encoder is next to its decoder. This module converts ids and
//! errors, and each submodule converts the types of one feature.

pub mod contact;
pub mod group;
pub mod member;
pub mod message;
pub mod presence;

use std::time::Duration;

use bytes::Bytes;
use skein_ids::{ClientMsgId, ConversationId, UserId};
use skein_model::{Code, Level, RequestError};

use crate::proto;

/// Decodes a 16-byte id.
#[inline]
pub fn id16(bytes: &[u8], field: &str) -> Result<u128, RequestError> {
    let bytes = <[u8; 16]>::try_from(bytes).map_err(|_| {
        RequestError::new(Code::BadField, format!("{field} is {} bytes long; expected 16", bytes.len()))
    })?;
    Ok(u128::from_be_bytes(bytes))
}

/// Decodes a request's conversation id.
#[inline]
pub fn conversation_id(bytes: &Bytes) -> Result<ConversationId, RequestError> {
    id16(bytes, "conversation").map(ConversationId)
}

/// Decodes a request id, which makes retries idempotent.
#[inline]
pub fn request_id(bytes: &Bytes) -> Result<ClientMsgId, RequestError> {
    id16(bytes, "request_id").map(ClientMsgId)
}

/// Encodes a 128-bit id as the bytes that the protocol sends.
#[inline]
pub fn id_bytes(id: u128) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

/// Decodes a request's user ids.
pub fn users(ids: Vec<u64>) -> Vec<UserId> {
    ids.into_iter().map(UserId).collect()
}

/// Encodes a request error as the body of an error response.
pub fn error(fault: &RequestError) -> proto::Error {
    proto::Error {
        code: fault.code.number(),
        message: fault.message.clone(),
        retry_after_ms: fault.retry_after.as_millis() as u64,
        ..proto::Error::default()
    }
}

/// Decodes an error response. An unknown code from a newer node becomes `Timeout` if it has a retry delay, and
/// `Internal` otherwise.
pub fn fault(error: proto::Error) -> RequestError {
    let retry_after = Duration::from_millis(error.retry_after_ms);
    let unknown = if retry_after.is_zero() { Code::Internal } else { Code::Timeout };
    RequestError { code: Code::from_number(error.code).unwrap_or(unknown), message: error.message, retry_after }
}

/// Encodes the refusal of the item at `position` in a batch.
pub fn refusal(position: u32, fault: &RequestError) -> proto::SendRefusal {
    proto::SendRefusal { position, error: Some(error(fault)) }
}

/// Decodes the format level that a node or gateway reports. The first release reports none, which means level 1.
pub fn level(number: u32) -> Level {
    Level(u16::try_from(number).unwrap_or(u16::MAX)).max(Level::FIRST)
}
