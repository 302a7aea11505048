//! Handlers for uploads and downloads. They return a signed HTTP request for the client to make.

use bytes::Bytes;
use fanout::media_store::SignedRequest;
use fanout::service::{Download, Upload};
use fanout::{Code, RequestError};
use logstore::id::{ConversationId, MediaId};
use sequencer::MediaAbout;

use super::Answer;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(super) async fn create(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::CreateMedia { conversation, r#type, size, sha256, name, request_id } = parse(body)?;
    let hash =
        <[u8; 32]>::try_from(&sha256[..]).map_err(|_| RequestError::new(Code::BadField, "sha256: must be 32 bytes"))?;
    let conversation = optional_conversation(&conversation)?.unwrap_or_default();
    let request = convert::request_id(&request_id)?;
    let about = MediaAbout { conversation, size, hash, mime: r#type, name };
    let Upload { media, request } = core.services().media.create(caller.user, request, about).await?;
    Ok(encode(&proto::MediaUpload { media: media.0, request: Some(signed_request_to_proto(request)) }))
}

pub(super) async fn get(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::GetMedia { media, conversation } = parse(body)?;
    let by = optional_conversation(&conversation)?;
    let download = core.services().media.get(caller.user, MediaId(media), by).await?;
    Ok(encode(&download_to_proto(MediaId(media), download)))
}

pub(super) fn download_to_proto(media: MediaId, Download { about, request }: Download) -> proto::Media {
    proto::Media {
        media: media.0,
        r#type: about.mime.clone(),
        size: about.size,
        sha256: Bytes::copy_from_slice(&about.hash),
        name: about.name.clone(),
        request: Some(signed_request_to_proto(request)),
    }
}

pub(super) fn optional_conversation(bytes: &Bytes) -> Result<Option<ConversationId>, RequestError> {
    if bytes.is_empty() { Ok(None) } else { convert::conversation_id(bytes).map(Some) }
}

fn signed_request_to_proto(request: SignedRequest) -> proto::SignedRequest {
    let SignedRequest { method, url, headers, expires } = request;
    let headers = headers.into_iter().map(|(name, value)| proto::Header { name, value }).collect();
    proto::SignedRequest { method: method.into(), url, headers, expires_ms: expires.0 }
}
