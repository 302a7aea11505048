//! Requests for media uploads and downloads. The bytes travel separately, through [`Transfers`](crate::Transfers).

use std::sync::Arc;

use bytes::Bytes;
use skein_ids::{ClientMsgId, ConversationId, MediaId, TimeMs, UserId};
use skein_model::{Download, MediaAbout, SignedRequest, Upload};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{conversation_id_to_wire, request_id_to_wire};
use crate::{Connection, Error};

impl Connection {
    /// Requests an upload. A retry with the same `request` id returns the same media id. For an avatar, leave the
    /// conversation at its default.
    pub async fn create_media(&self, about: &MediaAbout, request: ClientMsgId) -> Result<Upload, Error> {
        if !about.name.is_empty() || !about.mime.is_empty() {
            self.check_takes_plaintext(about.conversation)?;
        }
        let reply: proto::MediaUpload = self.call(Operation::CreateMedia, &declaration(about, request)).await?;
        Ok(Upload { media: MediaId(reply.media), request: signed_request_from_wire(reply.request)? })
    }

    /// Requests the upload of an imported file, as an administrator.
    #[doc(hidden)]
    pub async fn import_media(&self, owner: UserId, about: &MediaAbout, request: ClientMsgId) -> Result<Upload, Error> {
        let body = proto::ImportMedia { owner: owner.0, file: Some(declaration(about, request)) };
        let reply: proto::MediaUpload = self.call(Operation::ImportMedia, &body).await?;
        Ok(Upload { media: MediaId(reply.media), request: signed_request_from_wire(reply.request)? })
    }

    /// Requests a download. The user needs access to a message that refers to the file. That message must be in the
    /// conversation given as `by`, or in any conversation if `by` is `None`. An avatar needs no conversation.
    pub async fn get_media(&self, media: MediaId, by: Option<ConversationId>) -> Result<Download, Error> {
        let conversation = by.map_or_else(Bytes::new, conversation_id_to_wire);
        let reply: proto::Media =
            self.call(Operation::GetMedia, &proto::GetMedia { media: media.0, conversation }).await?;
        let hash = <[u8; 32]>::try_from(&reply.sha256[..]);
        let about = MediaAbout {
            conversation: by.unwrap_or_default(),
            size: reply.size,
            hash: hash.map_err(|_| Error::Protocol("invalid SHA-256 hash".into()))?,
            mime: reply.r#type,
            name: reply.name,
        };
        Ok(Download { about: Arc::new(about), request: signed_request_from_wire(reply.request)? })
    }
}

fn declaration(about: &MediaAbout, request: ClientMsgId) -> proto::CreateMedia {
    let conversation = Some(about.conversation).filter(|id| *id != ConversationId::default());
    proto::CreateMedia {
        conversation: conversation.map_or_else(Bytes::new, conversation_id_to_wire),
        r#type: about.mime.clone(),
        size: about.size,
        sha256: Bytes::copy_from_slice(&about.hash),
        name: about.name.clone(),
        request_id: request_id_to_wire(request),
    }
}

fn signed_request_from_wire(request: Option<proto::SignedRequest>) -> Result<SignedRequest, Error> {
    let request = request
        .ok_or_else(|| Error::Protocol("the response has no signed HTTP request for the file transfer".into()))?;
    let method = match &request.method[..] {
        "PUT" => "PUT",
        "GET" => "GET",
        other => return Err(Error::Protocol(format!("unsupported transfer method {other}"))),
    };
    let headers = request.headers.into_iter().map(|header| (header.name, header.value)).collect();
    Ok(SignedRequest { method, url: request.url, headers, expires: TimeMs(request.expires_ms) })
}
