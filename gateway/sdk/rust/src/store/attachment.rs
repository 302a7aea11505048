//! Files in messages, and their thumbnails in the form that `docs/protocol/media.md` gives. No I/O.
//!
//! A thumbnail is a small JPEG that directly follows its file in a message's `media`. Its type has the size of the
//! original, as in `image/jpeg;thumbnail=3024x4032`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use skein_ids::{ConversationId, MediaId, RecordKind};
use skein_model::MediaAbout;
use skein_model::extras::PREVIEW_BYTES_MAX;

use super::StoreError;
use crate::{MessageClock, Outgoing, without_location};

/// Maximum size of a thumbnail. A picture of at most this size needs none.
pub const THUMBNAIL_BYTES_MAX: usize = 40_000;
/// The widths and heights, in pixels, that all clients accept in a thumbnail's type.
const SIDE_PIXELS: RangeInclusive<u32> = 1..=999_999;
/// The first bytes of every JPEG.
const JPEG_SIGNATURE: [u8; 3] = [0xff, 0xd8, 0xff];

/// A file to send.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewFile {
    /// The file to copy into the send queue.
    pub path: PathBuf,
    /// The MIME type.
    pub content_type: String,
    /// The name that readers see. Empty for a voice message.
    pub name: String,
    /// The thumbnail of a picture or a video. If the server refuses it, the message is sent without it.
    pub thumbnail: Option<NewThumbnail>,
    /// The length of a voice message or a video, for the message's [description](super::described_files).
    pub duration: Option<Duration>,
    /// Whether a photo or video keeps the metadata that says where it was taken. The default is to remove it.
    pub keep_location: bool,
}

/// A thumbnail to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewThumbnail {
    pub(super) jpeg: Bytes,
    pub(super) content_type: String,
}

/// A file of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attachment {
    /// The file's id.
    pub media: MediaId,
    /// The file's name, type and size.
    pub about: MediaAbout,
    /// The picture to show until the user opens the file.
    pub thumbnail: Option<Thumbnail>,
}

/// The thumbnail of an [`Attachment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Thumbnail {
    /// The JPEG's id.
    pub media: MediaId,
    /// The width of the upright original, in pixels.
    pub width: u32,
    /// The height of the upright original, in pixels.
    pub height: u32,
}

impl NewFile {
    /// Describes a file that has the name of its path, and no thumbnail.
    pub fn new(path: impl Into<PathBuf>, content_type: impl Into<String>) -> NewFile {
        let path: PathBuf = path.into();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        NewFile { path, content_type: content_type.into(), name, thumbnail: None, duration: None, keep_location: false }
    }

    /// Creates the message for this file. Its kind follows from the file's type. Its preview is the caption or, if
    /// there is none and the file is no picture, the file's name. Add a reply or mentions, and pass it to
    /// [`Client::send_with_files`](super::Client::send_with_files).
    pub fn message(&self, conversation: ConversationId, caption: &str, clock: MessageClock) -> Outgoing {
        let kind = match self.content_type.to_ascii_lowercase().split('/').next() {
            Some("image") => RecordKind::IMAGE,
            Some("audio") => RecordKind::VOICE,
            Some("video") => RecordKind::VIDEO,
            _ => RecordKind::FILE,
        };
        let preview = if caption.is_empty() && kind != RecordKind::IMAGE { self.name.as_str() } else { caption };
        let mut message = Outgoing { kind, ..Outgoing::text(conversation, caption, clock) };
        message.extras.preview = preview[..preview.floor_char_boundary(PREVIEW_BYTES_MAX)].into();
        message
    }
}

impl NewThumbnail {
    /// Checks a thumbnail. `jpeg` shows the whole picture upright, on white and without metadata, in at most 640 pixels
    /// a side and [`THUMBNAIL_BYTES_MAX`]. `width` and `height` are those of the upright original.
    pub fn new(jpeg: impl Into<Bytes>, width: u32, height: u32) -> Result<NewThumbnail, StoreError> {
        let jpeg: Bytes = jpeg.into();
        let reason = if !jpeg.starts_with(&JPEG_SIGNATURE) {
            "it is not a JPEG".to_owned()
        } else if jpeg.len() > THUMBNAIL_BYTES_MAX {
            format!("it has {} bytes, and the limit is {THUMBNAIL_BYTES_MAX}", jpeg.len())
        } else if !SIDE_PIXELS.contains(&width) || !SIDE_PIXELS.contains(&height) {
            format!("its original has {width}x{height} pixels, but a side must have 1 to {}", SIDE_PIXELS.end())
        } else {
            let jpeg = without_location(&jpeg).map_or(jpeg, Bytes::from);
            return Ok(NewThumbnail { jpeg, content_type: format!("image/jpeg;thumbnail={width}x{height}") });
        };
        Err(StoreError::BadThumbnail(reason))
    }
}

/// Joins each of a message's files with its thumbnail. `files` has the message's `media` in order, each with the answer
/// of [`Connection::get_media`](crate::Connection::get_media). A thumbnail that follows no file counts as a file.
pub fn pair_thumbnails(files: impl IntoIterator<Item = (MediaId, MediaAbout)>) -> Vec<Attachment> {
    let (mut attachments, mut follows_file) = (Vec::<Attachment>::new(), false);
    for (media, about) in files {
        let thumbnail = parse_thumbnail_type(&about.mime).map(|(width, height)| Thumbnail { media, width, height });
        if follows_file
            && thumbnail.is_some()
            && let Some(file) = attachments.last_mut()
        {
            file.thumbnail = thumbnail;
        } else {
            attachments.push(Attachment { media, about, thumbnail: None });
        }
        follows_file = thumbnail.is_none();
    }
    attachments
}

/// Returns the original's width and height, if `mime` is the type of a thumbnail.
fn parse_thumbnail_type(mime: &str) -> Option<(u32, u32)> {
    let mime = mime.to_ascii_lowercase();
    let (_, parameters) = mime.split_once(';').filter(|(essence, _)| essence.trim() == "image/jpeg")?;
    let size = parameters.split(';').find_map(|parameter| parameter.trim().strip_prefix("thumbnail="))?;
    let (width, height) = size.split_once('x')?;
    let parse_side = |digits: &str| digits.parse::<u32>().ok().filter(|side| SIDE_PIXELS.contains(side));
    Some((parse_side(width)?, parse_side(height)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thumbnail_belongs_to_the_file_before_it_unless_that_is_a_thumbnail_too() {
        let (small, sizeless) = ("image/jpeg; q=1; Thumbnail=30x40", "image/jpeg;thumbnail=0x40");
        let types = [small, small, "video/mp4", small, small, "image/png", sizeless, "text/plain;thumbnail=1x1"];
        let about = |mime: &str| MediaAbout { mime: mime.into(), ..MediaAbout::default() };
        let paired = pair_thumbnails((0..).map(MediaId).zip(types.map(about)));
        let found: Vec<_> = paired.iter().map(|file| (file.media.0, file.thumbnail)).collect();
        let thumbnail = Some(Thumbnail { media: MediaId(3), width: 30, height: 40 });
        assert_eq!(found, [(0, None), (1, None), (2, thumbnail), (4, None), (5, None), (6, None), (7, None)]);
    }

    #[test]
    fn a_thumbnail_that_other_clients_would_not_accept_is_refused() {
        let large = [JPEG_SIGNATURE.to_vec(), vec![0; THUMBNAIL_BYTES_MAX]].concat();
        let cases =
            [(b"GIF89a".to_vec(), 1, "not a JPEG"), (large, 1, "40003 bytes"), (JPEG_SIGNATURE.to_vec(), 0, "0x1")];
        for (jpeg, width, reason) in cases {
            let error = NewThumbnail::new(jpeg, width, 1).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
