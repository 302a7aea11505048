//! Handlers for uploads and downloads. They return a signed HTTP request for the client to make.

use bytes::Bytes;
use fanout::media_store::SignedRequest;
use fanout::service::{Download, Upload};
use fanout::{Code, RequestError};
use logstore::id::{ClientMsgId, ConversationId, MediaId, UserId};
use sequencer::MediaAbout;

use super::Answer;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(super) async fn create(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (request, about) = declared_upload(parse(body)?)?;
    Ok(encode(&upload_to_proto(core.services().media.create(caller.user, request, about).await?)))
}

pub(super) async fn import(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::ImportMedia { owner, file } = parse(body)?;
    let (request, about) = declared_upload(file.unwrap_or_default())?;
    Ok(encode(&upload_to_proto(core.services().media.import(UserId(owner), request, about).await?)))
}

fn declared_upload(file: proto::CreateMedia) -> Result<(ClientMsgId, MediaAbout), RequestError> {
    let proto::CreateMedia { conversation, r#type, size, sha256, name, request_id } = file;
    let hash =
        <[u8; 32]>::try_from(&sha256[..]).map_err(|_| RequestError::new(Code::BadField, "sha256: must be 32 bytes"))?;
    let conversation = optional_conversation(&conversation)?.unwrap_or_default();
    Ok((convert::request_id(&request_id)?, MediaAbout { conversation, size, hash, mime: r#type, name }))
}

fn upload_to_proto(Upload { media, request }: Upload) -> proto::MediaUpload {
    proto::MediaUpload { media: media.0, request: Some(signed_request_to_proto(request)) }
}

pub(super) async fn get(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::GetMedia { media, conversation } = parse(body)?;
    let by = optional_conversation(&conversation)?;
    let (download, is_only_avatar) = core.services().media.authorize_download(caller.user, MediaId(media), by).await?;
    let download = match core.files.as_ref().filter(|_| is_only_avatar) {
        Some(files) => files.download_without_location(MediaId(media)).await?.unwrap_or(download),
        None => download,
    };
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
