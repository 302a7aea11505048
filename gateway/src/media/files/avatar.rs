//! Replaces a picture that is to become an avatar with a copy that does not say where it was taken.
//!
//! Invariants:
//!
//! - An upload never changes, because clients check its hash. The copy is a new upload of the same user, and the original
//!   is never referred to, so a sweep deletes it.
//! - An avatar that an earlier release set, or that was set before its upload finished, still refers to the original. So
//!   each avatar is also inspected before this process first serves it, and a copy is then served in its place. Nothing
//!   refers to that copy, so it is made again after a sweep has deleted it.

use bytes::Bytes;
use fanout::service::Download;
use fanout::{Code, RequestError};
use futures::{StreamExt, stream};
use logstore::id::{ClientMsgId, ConversationId, MediaId, UserId};
use ring::digest::{SHA256, digest};
use sequencer::MediaAbout;
use sequencer::state::MediaRow;
use skein_client::without_location;
use tokio::sync::Semaphore;

use super::Files;
use crate::media::call::{Action, FileCall, no_such_media};
use crate::media::node_store::run_blocking;

/// A picture is held in memory, so both its size and the number of pictures are bounded.
const AVATAR_BYTES_MAX: u64 = 32 << 20;
static PICTURES_IN_MEMORY: Semaphore = Semaphore::const_new(4);
/// The results of this many inspections take about 2 MiB. Beyond that, they are all forgotten.
const INSPECTED_MAX: usize = 50_000;

impl Files {
    /// Returns the text to store when `user` sets an avatar to `text`.
    pub(crate) async fn prepare_avatar(&self, user: UserId, text: String) -> Result<String, RequestError> {
        let Ok(media) = text.parse().map(MediaId) else { return Ok(text) };
        let is_new = |row: &MediaRow| row.is_there() && row.owner == user && row.avatars.is_empty();
        let Some(row) = self.row(media).await?.filter(is_new) else { return Ok(text) };
        check_size(&row)?;
        match self.service.get(user, media, None).await {
            // The upload is not complete, so there is no picture to read.
            Err(fault) if !fault.is_of_the_moment() => return Ok(text),
            found => found?,
        };
        let _permit = PICTURES_IN_MEMORY.acquire().await;
        Ok(self.copy_if_located(media, &row).await?.map_or(text, |copy| copy.0.to_string()))
    }

    /// Returns the download that replaces that of an avatar, or `None` if the avatar has no location.
    pub(crate) async fn download_without_location(&self, media: MediaId) -> Result<Option<Download>, RequestError> {
        self.download_copy(media).await.map_err(|fault| match fault.code.number() {
            // Such a refusal is about the uploader's file or quota, not about the reader's request.
            ..400 => RequestError::new(Code::NoSuchMedia, "the avatar cannot be shown until it is set again"),
            _ => fault,
        })
    }

    async fn download_copy(&self, media: MediaId) -> Result<Option<Download>, RequestError> {
        let row = self.live_row(media).await?;
        let copy = match self.known_copy(media).await? {
            Some(known) => known,
            None => self.inspect(media, &row).await?,
        };
        let Some(copy) = copy else { return Ok(None) };
        self.service.get(row.owner, copy, None).await.map(Some)
    }

    /// The result of an earlier inspection, unless its copy has been deleted.
    async fn known_copy(&self, media: MediaId) -> Result<Option<Option<MediaId>>, RequestError> {
        let known = self.inspected_avatars.lock().get(&media).copied();
        let Some(Some(copy)) = known else { return Ok(known) };
        Ok(self.row(copy).await?.filter(MediaRow::is_there).and(known))
    }

    async fn inspect(&self, media: MediaId, row: &MediaRow) -> Result<Option<MediaId>, RequestError> {
        check_size(row)?;
        let _permit = PICTURES_IN_MEMORY.acquire().await;
        // Many readers ask for the same avatar at once.
        if let Some(known) = self.known_copy(media).await? {
            return Ok(known);
        }
        let copy = self.copy_if_located(media, row).await?;
        let mut inspected = self.inspected_avatars.lock();
        if inspected.len() >= INSPECTED_MAX {
            inspected.clear();
        }
        inspected.insert(media, copy);
        Ok(copy)
    }

    /// Uploads a copy of a picture that has a location. The caller holds a permit of `PICTURES_IN_MEMORY`.
    async fn copy_if_located(&self, media: MediaId, row: &MediaRow) -> Result<Option<MediaId>, RequestError> {
        let picture = self.read_whole(media, row.about.size).await?;
        match run_blocking(move || Ok::<_, crate::media::directory::UploadError>(without_location(&picture))).await? {
            Some(copy) => self.upload_copy(media, row, copy.into()).await.map(Some),
            None => Ok(None),
        }
    }

    async fn read_whole(&self, media: MediaId, size: u64) -> Result<Vec<u8>, RequestError> {
        let mut content = Vec::with_capacity(size as usize);
        while (content.len() as u64) < size {
            let offset = content.len() as u64;
            let call = FileCall { offset, length: size - offset, ..FileCall::new(Action::Read, media) };
            let chunk = Some(self.read_anywhere(call).await?.bytes).filter(|chunk| !chunk.is_empty());
            content.extend_from_slice(&chunk.ok_or_else(no_such_media)?);
        }
        Ok(content)
    }

    async fn upload_copy(&self, original: MediaId, row: &MediaRow, copy: Bytes) -> Result<MediaId, RequestError> {
        let hash = digest(&SHA256, &copy).as_ref().try_into().expect("SHA-256 has 32 bytes");
        let (size, conversation) = (copy.len() as u64, ConversationId::default());
        let about = MediaAbout { size, hash, conversation, ..MediaAbout::clone(&row.about) };
        // A retry gets the same copy, unless that has been deleted since.
        let request =
            ClientMsgId(u128::from(original.0) >> 16 << 80 | 7 << 76 | 2 << 62 | u128::from(original.0 as u16));
        let upload = match self.service.create(row.owner, request, about.clone()).await {
            Err(fault) if fault.code == Code::NoSuchMedia => {
                self.service.create(row.owner, ClientMsgId(uuid::Uuid::now_v7().as_u128()), about).await?
            }
            created => created?,
        };
        if !self.live_row(upload.media).await?.is_uploaded {
            let content = stream::iter([Ok(copy)]).boxed();
            self.route_upload(FileCall::new(Action::Upload, upload.media), Some(content)).await?;
        }
        Ok(upload.media)
    }
}

fn check_size(row: &MediaRow) -> Result<(), RequestError> {
    if row.about.size > AVATAR_BYTES_MAX {
        let why = format!("avatar: the file is too large: at most {AVATAR_BYTES_MAX} bytes");
        return Err(RequestError::new(Code::TooLong, why));
    }
    Ok(())
}
