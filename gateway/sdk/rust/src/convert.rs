//! Conversions of ids and lists between the generated messages and the client's types.
//!
//! Invariant, here and in every `TryFrom` of this crate: responses are validated, and a malformed body is an
//! [`Error::Protocol`].

use bytes::Bytes;
use skein_ids::{ClientMsgId, ConversationId, RecordKind, ShardId, UserId};
use skein_model::Extras;
use skein_protocol::proto;

use crate::{Error, Refusal};

pub(crate) fn conversation_id_to_wire(conversation: ConversationId) -> Bytes {
    Bytes::copy_from_slice(&conversation.to_bytes())
}

pub(crate) fn request_id_to_wire(request: ClientMsgId) -> Bytes {
    Bytes::copy_from_slice(&request.0.to_be_bytes())
}

/// Leaves out the stream state, which only the server sets, so that a received message's extras can be sent again.
pub(crate) fn extras_to_wire(extras: &Extras) -> Option<Extras> {
    (!extras.is_empty()).then(|| Extras { stream: 0, ..extras.clone() })
}

pub(crate) fn user_ids_to_wire(users: &[UserId]) -> Vec<u64> {
    users.iter().map(|user| user.0).collect()
}

pub(crate) fn decode_conversation_id(bytes: &[u8]) -> Result<ConversationId, Error> {
    let bytes = <[u8; 16]>::try_from(bytes)
        .map_err(|_| Error::Protocol(format!("invalid conversation id: {} bytes, expected 16", bytes.len())))?;
    Ok(ConversationId::from_bytes(bytes))
}

pub(crate) fn client_msg_id(bytes: &[u8]) -> Result<ClientMsgId, Error> {
    match <[u8; 16]>::try_from(bytes) {
        Ok(bytes) => Ok(ClientMsgId(u128::from_be_bytes(bytes))),
        // Records that the server generated, such as membership changes, may have no `client_msg_id`.
        Err(_) if bytes.is_empty() => Ok(ClientMsgId(0)),
        Err(_) => Err(Error::Protocol(format!("invalid client_msg_id: {} bytes, expected 16", bytes.len()))),
    }
}

pub(crate) fn decode_record_kind(kind: u32) -> Result<RecordKind, Error> {
    u8::try_from(kind).map(RecordKind).map_err(|_| Error::Protocol(format!("invalid record kind {kind}")))
}

pub(crate) fn shard_id(number: u32) -> Result<ShardId, Error> {
    u16::try_from(number).map(ShardId).map_err(|_| Error::Protocol(format!("invalid shard id {number}")))
}

pub(crate) fn user_ids_from_wire(ids: Vec<u64>) -> Vec<UserId> {
    ids.into_iter().map(UserId).collect()
}

/// Converts a list, or returns the error for its first invalid item.
pub(crate) fn try_convert_all<W, T>(items: Vec<W>) -> Result<Vec<T>, Error>
where
    T: TryFrom<W, Error = Error>,
{
    items.into_iter().map(T::try_from).collect()
}

/// Converts the failed items of a batch response into (position in the batch, refusal) pairs.
pub(crate) fn refusals_from_wire(refusals: Vec<proto::SendRefusal>) -> Vec<(usize, Refusal)> {
    refusals.into_iter().map(|r| (r.position as usize, Refusal::from(r.error.unwrap_or_default()))).collect()
}
