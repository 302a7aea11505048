//! Files in messages, and the progress of their transfers.

use skein_client::store::{Attachment, DescribedFile, QueuedFile, Thumbnail, described_files};
use skein_client::{Extras, TransferProgress};

use super::{signed, signed_count};

/// A file to send. The client copies it, so the application may delete it once the message is queued.
#[derive(Clone, Debug, uniffi::Record)]
pub struct OutgoingFile {
    pub path: String,
    /// The MIME type.
    pub content_type: String,
    /// The name that readers see. The default is the last part of `path`. A voice message has an empty name.
    #[uniffi(default = None)]
    pub name: Option<String>,
    /// Add one to a video, and to a picture of more than 40,000 bytes.
    #[uniffi(default = None)]
    pub thumbnail: Option<OutgoingThumbnail>,
    /// The length of a voice message or a video.
    #[uniffi(default = None)]
    pub duration_ms: Option<i64>,
    /// Whether a photo or video keeps the metadata that says where it was taken.
    #[uniffi(default = false)]
    pub keep_location: bool,
}

/// The thumbnail of a picture or video to send.
#[derive(Clone, Debug, uniffi::Record)]
pub struct OutgoingThumbnail {
    /// The whole picture, upright and without metadata, in at most 640 pixels a side and 40,000 bytes.
    pub jpeg: Vec<u8>,
    /// The width of the upright original, in pixels.
    pub width: i32,
    /// The height of the upright original, in pixels.
    pub height: i32,
}

/// A file of a message that is still in the send queue.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct PendingFile {
    /// The client's copy, which the application may read until the message leaves the queue.
    pub path: String,
    pub name: String,
    pub content_type: String,
    pub size: i64,
    /// The client's copy of the thumbnail.
    pub thumbnail_path: Option<String>,
}

/// A file of a message in the history.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct FileAttachment {
    /// The id for `download`.
    pub media: String,
    pub name: String,
    pub content_type: String,
    pub size: i64,
    pub thumbnail: Option<FileThumbnail>,
    /// The length of a voice message or a video, if its sender has stated it.
    #[uniffi(default = None)]
    pub duration_ms: Option<i64>,
    /// The width of a picture or a video in pixels, if it is known.
    #[uniffi(default = None)]
    pub width: Option<i32>,
    #[uniffi(default = None)]
    pub height: Option<i32>,
}

/// The JPEG to show until the user opens a file.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct FileThumbnail {
    /// The id for `download`.
    pub media: String,
    /// The width of the upright original, in pixels.
    pub width: i32,
    /// The height of the upright original, in pixels.
    pub height: i32,
}

/// The progress of an upload or a download, in bytes. It goes back if bytes must be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, uniffi::Record)]
pub struct FileProgress {
    pub transferred: i64,
    pub total: i64,
}

impl PendingFile {
    /// Joins each of a queued message's files with the thumbnail that follows it.
    pub(crate) fn pair(queued: Vec<QueuedFile>) -> Vec<PendingFile> {
        let mut files: Vec<PendingFile> = Vec::new();
        for QueuedFile { path, name, content_type, size, is_thumbnail, .. } in queued {
            let path = path.to_string_lossy().into_owned();
            if is_thumbnail && let Some(file) = files.last_mut() {
                file.thumbnail_path = Some(path);
            } else {
                files.push(PendingFile { path, name, content_type, size: signed(size), thumbnail_path: None });
            }
        }
        files
    }
}

impl FileAttachment {
    /// Joins what the server knows of a file with what only its sender's description has.
    pub(crate) fn new(
        Attachment { media, about, thumbnail, .. }: Attachment,
        described: &[FileAttachment],
    ) -> FileAttachment {
        let (media, thumbnail) = (media.to_string(), thumbnail.map(FileThumbnail::from));
        let described = described.iter().find(|file| file.media == media);
        FileAttachment {
            name: about.name,
            content_type: about.mime,
            size: signed(about.size),
            duration_ms: described.and_then(|file| file.duration_ms),
            width: thumbnail.as_ref().map(|thumbnail| thumbnail.width).or(described.and_then(|file| file.width)),
            height: thumbnail.as_ref().map(|thumbnail| thumbnail.height).or(described.and_then(|file| file.height)),
            media,
            thumbnail,
        }
    }

    /// Reads the description in a message's `extra`. Returns `None` if that is the application's own.
    pub(crate) fn described_in(extras: &Extras) -> Option<Vec<FileAttachment>> {
        Some(described_files(extras)?.into_iter().map(FileAttachment::from).collect())
    }
}

impl From<DescribedFile> for FileAttachment {
    fn from(file: DescribedFile) -> FileAttachment {
        let pixels = file.pixels.map(|(width, height)| (signed_count(width), signed_count(height)));
        let thumbnail = file.thumbnail.zip(pixels);
        FileAttachment {
            media: file.media.to_string(),
            name: file.name,
            content_type: file.content_type,
            size: signed(file.size),
            thumbnail: thumbnail.map(|(media, (width, height))| FileThumbnail {
                media: media.to_string(),
                width,
                height,
            }),
            duration_ms: file.duration.and_then(|duration| duration.as_millis().try_into().ok()),
            width: pixels.map(|(width, _)| width),
            height: pixels.map(|(_, height)| height),
        }
    }
}

impl From<Thumbnail> for FileThumbnail {
    fn from(Thumbnail { media, width, height, .. }: Thumbnail) -> FileThumbnail {
        FileThumbnail { media: media.to_string(), width: signed_count(width), height: signed_count(height) }
    }
}

impl From<TransferProgress> for FileProgress {
    fn from(progress: TransferProgress) -> FileProgress {
        FileProgress { transferred: signed(progress.transferred), total: signed(progress.total) }
    }
}
