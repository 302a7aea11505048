//! Fetches the media files that a backup store lacks. Their nodes send them to a bucket, or else one node relays them.
//!
//! Invariant: a file that the cluster cannot deliver does not prevent the backup of everything else. It is counted and
//! reported, and the next backup tries again.

use fanout::Code;
use gateway::client::{Connection, Error};
use gateway::wire::operation::Operation;
use gateway::wire::proto::{MediaPiece, ReadMedia, UploadBackupPart};
use logstore::id::MediaId;
use tokio::runtime::Runtime;

use super::MediaStats;
use super::content::{CONTENT_DIR, Content, Draft};
use super::list::ListWriter;
use super::rows::visit_uploads;
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, escape_controls};
use crate::common::progress::Progress;
use crate::data::backup::direct::DirectUploads;
use crate::data::backup::erased::KnownErasures;
use crate::data::backup::fetch::{FetchStats, warn_about_damage};
use crate::data::backup::metadata::Save;
use crate::data::backup::sample::Sample;
use crate::data::backup::store::Store;
use crate::data::backup::{Purpose, SaveOptions};

/// The number of missing files that are named one by one.
const WARNINGS_MAX: u64 = 10;

pub(super) const NOT_IN_DIRECTORY: &str = "it is in S3, or the server no longer has it";

pub(super) enum Fetched {
    Stored { is_new: bool },
    NotInDirectory,
    Missing(String),
}

/// The node through which files are read.
pub(super) struct Source<'a> {
    admin: &'a AdminArgs,
    globals: &'a GlobalOptions,
    connection: Option<Connection>,
    direct: DirectUploads,
    runtime: Runtime,
}

/// Adds the media files of `save`, whose segments are in the store already, and their list. Reads a sample of the
/// files that the store has, and adds what that finds to `checked`.
pub(in crate::data::backup) fn fetch(
    store: &Store,
    save: &Save,
    admin: &AdminArgs,
    globals: &GlobalOptions,
    options: &SaveOptions,
    checked: &mut FetchStats,
) -> Result<MediaStats, Failure> {
    let (sets, erased) = (store.sets(save)?, KnownErasures::of_backup(store, save)?.by_user());
    // A backup leaves an S3 store to its own tools. An export stands alone.
    let needs_all = options.purpose == Purpose::Export;
    let (mut count, mut bytes) = (0, 0);
    visit_uploads(&sets, &erased, needs_all, |_, content| {
        (count, bytes) = (count + 1, bytes + content.size);
        anyhow::Ok(())
    })?;
    if count == 0 {
        return Ok(MediaStats::default());
    }
    let mut source = Source::new(admin, globals)?;
    let (mut list, mut stats) = (ListWriter::create(store, save.save)?, MediaStats::default());
    let (progress, sample) = (Progress::begin("media files", count), Sample::new(save.save, bytes, options.verify));
    visit_uploads::<Failure>(&sets, &erased, needs_all, |media, content| {
        let fetched = match can_reuse(store, &content, sample, checked)? {
            true => Fetched::Stored { is_new: false },
            false => source.fetch_file(store, media, &content)?,
        };
        match fetched {
            Fetched::Stored { is_new } => list.add(&content).map(|()| stats.add(&content, is_new))?,
            Fetched::NotInDirectory if needs_all => count_missing(&mut stats, media, NOT_IN_DIRECTORY),
            Fetched::NotInDirectory => {}
            Fetched::Missing(why) => count_missing(&mut stats, media, &why),
        }
        progress.add(1);
        Ok(())
    })?;
    list.finish(store, stats)?;
    Ok(stats)
}

/// Whether the store has an intact copy of a file, as far as this backup checks it.
fn can_reuse(store: &Store, content: &Content, sample: Sample, checked: &mut FetchStats) -> anyhow::Result<bool> {
    let (path, is_sampled) = (content.path(), sample.includes(&content.path()));
    let is_intact = content.is_intact(store, is_sampled)?;
    match is_intact {
        Some(true) if is_sampled => checked.verified_bytes += content.size,
        Some(false) => {
            checked.damaged += 1;
            warn_about_damage(store, &path);
            // If its node cannot send the file now, the next backup must not take it for intact. A key that may not
            // delete can still replace it.
            let _ = store.remove(&path);
        }
        _ => {}
    }
    Ok(is_intact == Some(true))
}

pub(super) fn count_missing(stats: &mut MediaStats, media: MediaId, why: &str) {
    stats.missing_media_files += 1;
    if stats.missing_media_files <= WARNINGS_MAX {
        eprintln!("skein: warning: cannot fetch media file {:016x}: {}", media.0, escape_controls(why));
    }
}

impl<'a> Source<'a> {
    pub(super) fn new(admin: &'a AdminArgs, globals: &'a GlobalOptions) -> Result<Source<'a>, Failure> {
        let runtime = crate::data::export::runtime()?;
        Ok(Source { admin, globals, connection: None, direct: DirectUploads::default(), runtime })
    }

    pub(super) fn fetch_file(&mut self, store: &Store, media: MediaId, content: &Content) -> Result<Fetched, Failure> {
        if self.send_directly(store, media, content)? {
            return Ok(Fetched::Stored { is_new: true });
        }
        let mut draft = Draft::create(&store.staging_dir().join(CONTENT_DIR))?;
        while draft.size() < content.size {
            match self.read(ReadMedia { media: media.0, offset: draft.size() })? {
                piece if piece.not_in_directory => return Ok(Fetched::NotInDirectory),
                piece if !piece.failure.is_empty() => return Ok(Fetched::Missing(piece.failure)),
                piece if piece.bytes.is_empty() => break,
                piece => draft.append(&piece.bytes)?,
            }
        }
        if !draft.finish(content, &store.staging_dir().join(content.path()))? {
            return Ok(Fetched::Missing("it is damaged on its node".into()));
        }
        store.publish(&content.path())?;
        self.direct.note_relayed();
        Ok(Fetched::Stored { is_new: true })
    }

    fn send_directly(&mut self, store: &Store, media: MediaId, content: &Content) -> Result<bool, Failure> {
        let connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => self.runtime.block_on(connect(self.admin, self.globals))?.0,
        };
        let link = (&*self.connection.insert(connection), self.runtime.handle());
        let file = UploadBackupPart { media: media.0, ..UploadBackupPart::default() };
        Ok(self.direct.send(link, &file, store, &content.path(), content.size) && content.check(store, false).is_ok())
    }

    /// Reads a chunk. Connects again if the connection has ended.
    fn read(&mut self, request: ReadMedia) -> Result<MediaPiece, Failure> {
        if let Some(connection) = &self.connection
            && let Ok(piece) = self.runtime.block_on(read_piece(connection, request))
        {
            return Ok(piece);
        }
        let connection = self.connection.insert(self.runtime.block_on(connect(self.admin, self.globals))?.0);
        Ok(self.runtime.block_on(read_piece(connection, request))?)
    }
}

async fn read_piece(connection: &Connection, request: ReadMedia) -> Result<MediaPiece, Error> {
    match connection.call(Operation::ReadMedia, &request).await {
        Err(error) if error.code() == Some(Code::UnknownOperation) => {
            Ok(MediaPiece { failure: "the server's release cannot send media files".into(), ..MediaPiece::default() })
        }
        answer => answer,
    }
}
