//! `skein media`: uploads and downloads attachments.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Subcommand;
use gateway::client::{Connection, DownloadError, MediaAbout, Transfers, open_for_upload, sha256_of};
use logstore::RecordKind;
use logstore::id::{ConversationId, MediaId};
use serde::Serialize;
use tokio::io::AsyncWriteExt;

use super::identity::{Authenticated, Identity};
use super::send::Recipient;
use super::target::{OptionalTarget, refuse_if_encrypted};
use crate::common::exit::Failure;
use crate::common::mime::guess_mime_type;
use crate::common::output::{GlobalOptions, Printer, Row};

/// Upload and download attachments
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:\n  \
    skein media put duck.png --to bob\n  \
    skein send --to bob --media 46179488366593 'look, a duck'\n  \
    skein media get 46179488366593 --out duck.png --profile bob")]
pub enum Command {
    /// Upload a file for a conversation and print its id, for use in a message
    Put {
        /// File to upload
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        to: Recipient,
        /// MIME type [default: guessed from the file name]
        #[arg(long = "type", value_name = "TYPE")]
        mime: Option<String>,
        /// Keep the metadata that says where a photo or video was taken
        #[arg(long)]
        keep_location: bool,
    },
    /// Download an attachment
    Get {
        /// The attachment's id
        #[arg(value_name = "ID")]
        media: u64,
        /// Output file, or `-` for standard output
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        #[command(flatten)]
        by: OptionalTarget,
    },
}

/// The command's output for an uploaded or downloaded file.
#[derive(Serialize)]
pub struct MediaRow {
    media: String,
    name: String,
    #[serde(rename = "type")]
    mime: String,
    bytes: u64,
}

impl Row for MediaRow {
    const COLUMNS: &'static [&'static str] = &["media", "name", "type", "bytes"];

    fn cells(&self) -> Vec<String> {
        vec![self.media.clone(), self.name.clone(), self.mime.clone(), self.bytes.to_string()]
    }
}

impl MediaRow {
    /// Builds the output row for an uploaded or downloaded file.
    pub fn of(media: MediaId, about: &MediaAbout) -> MediaRow {
        let MediaAbout { name, mime, size, .. } = about.clone();
        MediaRow { media: media.to_string(), name, mime, bytes: size }
    }
}

/// Runs `skein media`.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let (signed, transfers) = (identity.connect().await?, identity.transfers(globals)?);
    match command {
        Command::Put { file, to, mime, keep_location } => {
            let conversation = to.target().find(&signed).await?;
            refuse_if_encrypted(&signed.connection, conversation).await?;
            let (media, about) = upload(&signed, &transfers, &file, conversation, mime, keep_location).await?;
            printer.one(&MediaRow::of(media, &about))
        }
        Command::Get { media, out, by } => {
            let by = match by.one() {
                Some(target) => Some(target.find(&signed).await?),
                None => None,
            };
            download(&signed, &transfers, MediaId(media), by, &out, printer).await
        }
    }
}

/// Downloads a file to `out`, which is `-` for standard output.
pub async fn download(
    signed: &Authenticated,
    transfers: &Transfers,
    media: MediaId,
    by: Option<ConversationId>,
    out: &Path,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let download = signed.connection.get_media(media, by).await?;
    if out == Path::new("-") {
        let mut stdout = tokio::io::stdout();
        transfers.download(&download.request, &mut stdout).await?;
        return Ok(stdout.flush().await?);
    }
    transfers.download_to_file(&download, out, |_| {}).await.map_err(|error| match error {
        DownloadError::Transfer(error) => Failure::from(error),
        error => Failure::from(error),
    })?;
    printer.one(&MediaRow::of(media, &download.about))
}

/// Uploads a file for a conversation. Without `mime`, the type is guessed from the file name.
pub async fn upload(
    signed: &Authenticated,
    transfers: &Transfers,
    file: &Path,
    conversation: ConversationId,
    mime: Option<String>,
    keep_location: bool,
) -> Result<(MediaId, MediaAbout), Failure> {
    let mut content =
        open_for_upload(file.to_owned(), keep_location).await.with_context(|| file.display().to_string())?;
    let (size, hash) = sha256_of(&mut content).await.with_context(|| file.display().to_string())?;
    let name = file.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let mime = mime.unwrap_or_else(|| guess_mime_type(&name).to_owned());
    let about = MediaAbout { conversation, size, hash, mime, name };
    let upload = signed.connection.create_media(&about, signed.welcome.clock.id()).await?;
    transfers.upload(&upload.request, content).await?;
    Ok((upload.media, about))
}

/// Chooses the kind of a message with these attachments, from the MIME type of the first.
pub async fn kind_from_attachments(connection: &Connection, media: &[u64]) -> Result<RecordKind, Failure> {
    let Some(first) = media.first() else { return Ok(RecordKind::TEXT) };
    let about = connection.get_media(MediaId(*first), None).await?.about;
    Ok(match about.mime.split('/').next() {
        Some("image") => RecordKind::IMAGE,
        Some("audio") => RecordKind::VOICE,
        Some("video") => RecordKind::VIDEO,
        _ => RecordKind::FILE,
    })
}
