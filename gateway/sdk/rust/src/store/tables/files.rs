//! The table `files`: the files of queued messages, and the state of their uploads.
//!
//! Invariants:
//!
//! - A message and its files enter and leave the queue in one transaction.
//! - An upload's request id is stored before the upload begins, so a later run continues that upload.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use rusqlite::{Row, TransactionBehavior, params};
use skein_ids::{ClientMsgId, ConversationId, MediaId};
use skein_model::MediaAbout;

use super::{QueueId, Store, StoreError, Tables};
use crate::store::NewFile;
use crate::store::description::write_description;
use crate::store::file_directory::{DirectoryLock, FileCopy};
use crate::transfer::source::open_for_copy;
use crate::{Outgoing, Refusal};

/// Maximum total size of the files in the send queue, including those of refused messages.
pub const QUEUED_FILE_BYTES_MAX: u64 = 256 << 20;

/// A file of a [`QueuedMessage`](super::QueuedMessage).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueuedFile {
    /// The store's copy, which the application may read until the message leaves the queue.
    pub path: PathBuf,
    /// The name that readers see.
    pub name: String,
    /// The MIME type.
    pub content_type: String,
    /// The size in bytes.
    pub size: u64,
    /// Whether this is the thumbnail of the file before it.
    pub is_thumbnail: bool,
    /// The file's id, once it is uploaded.
    pub media: Option<MediaId>,
}

/// A file that is ready to be queued.
pub(in crate::store) struct StagedFile {
    copy: FileCopy,
    name: String,
    content_type: String,
    duration: Option<Duration>,
    is_thumbnail: bool,
}

/// A queued file that has not been uploaded.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::store) struct PendingUpload {
    pub message: QueueId,
    pub path: PathBuf,
    pub about: MediaAbout,
    /// The size of the message's earlier files.
    pub bytes_before: u64,
    /// The size of all of the message's files.
    pub bytes_total: u64,
    copy: String,
    is_thumbnail: bool,
}

impl Store {
    /// Copies files and their thumbnails into the file directory. The database is free meanwhile.
    pub(in crate::store) fn stage_files(&self, files: Vec<NewFile>) -> Result<Vec<StagedFile>, StoreError> {
        let mut room = self.read(|tables| tables.room_for_files())?;
        let mut staged = Vec::new();
        for NewFile { path, content_type, name, thumbnail, duration, keep_location } in files {
            let cannot_copy = |error: io::Error| StoreError::of_file(&path, &error);
            let source = File::open(&path).map_err(cannot_copy)?;
            subtract_from_room(room, source.metadata().map_err(cannot_copy)?.len())?;
            let source = open_for_copy(source, keep_location).map_err(cannot_copy)?;
            // A pipe, or a file that is still growing, is longer than it says.
            let copy = self.open.files.copy(source.take(room + 1)).map_err(cannot_copy)?;
            room = subtract_from_room(room, copy.size)?;
            staged.push(StagedFile { copy, name, content_type, duration, is_thumbnail: false });
            if let Some(thumbnail) = thumbnail {
                let copy = self.open.files.copy(&thumbnail.jpeg[..]).map_err(cannot_copy)?;
                room = subtract_from_room(room, copy.size)?;
                let content_type = thumbnail.content_type;
                staged.push(StagedFile { copy, name: String::new(), content_type, duration: None, is_thumbnail: true });
            }
        }
        Ok(staged)
    }

    /// Returns the oldest file that waits for its upload.
    pub(in crate::store) fn next_upload(&self) -> Result<Option<PendingUpload>, StoreError> {
        let sql = "SELECT files.*, conversation, \
                       (SELECT ifnull(sum(size), 0) FROM files AS other \
                        WHERE other.queue_id = files.queue_id AND other.id < files.id) AS bytes_before, \
                       (SELECT sum(size) FROM files AS other WHERE other.queue_id = files.queue_id) AS bytes_total \
                   FROM files CROSS JOIN queue ON queue.id = queue_id \
                   WHERE media IS NULL AND refusal IS NULL ORDER BY queue_id, files.id LIMIT 1";
        self.read(|tables| tables.query_first(sql, [], |row| tables.decode_upload(row)))
    }

    /// Returns `None` while another client uploads this store's files.
    pub(in crate::store) fn try_lock_uploads(&self) -> Option<DirectoryLock> {
        self.open.files.try_lock_uploads()
    }

    /// Returns the request id of an upload, and whether an earlier attempt has used it.
    pub(in crate::store) fn begin_upload(&self, upload: &PendingUpload) -> Result<(ClientMsgId, bool), StoreError> {
        self.write(|tables| {
            let sql = "SELECT request_id FROM files WHERE copy = ?1 AND request_id IS NOT NULL";
            if let Some(request) = tables.query_first(sql, (&upload.copy,), |row| row.get::<_, [u8; 16]>(0))? {
                return Ok((ClientMsgId(u128::from_be_bytes(request)), true));
            }
            let request = tables.new_message_id()?;
            tables
                .execute("UPDATE files SET request_id = ?2 WHERE copy = ?1", (&upload.copy, request.0.to_be_bytes()))?;
            Ok((request, false))
        })
    }

    /// Makes the next attempt a new upload, because the server has deleted the one that was begun.
    pub(in crate::store) fn restart_upload(&self, upload: &PendingUpload) -> Result<(), StoreError> {
        self.write(|tables| tables.execute("UPDATE files SET request_id = NULL WHERE copy = ?1", (&upload.copy,)))
    }

    pub(in crate::store) fn finish_upload(&self, upload: &PendingUpload, media: MediaId) -> Result<(), StoreError> {
        self.write(|tables| tables.set_media(upload, media))
    }

    /// Stores a file's refusal as that of its message, but only leaves out a refused thumbnail. Returns whether the
    /// message is now refused.
    pub(in crate::store) fn refuse_upload(&self, upload: &PendingUpload, refusal: Refusal) -> Result<bool, StoreError> {
        self.write(|tables| {
            if upload.is_thumbnail {
                return tables.set_media(upload, MediaId(0)).map(|()| false);
            }
            Ok(tables.awaits_upload(upload.message)? && tables.save_outcome(upload.message, &Err(refusal))?)
        })
    }

    /// Deletes the copies whose messages have left the queue, and those that a crash has left behind.
    pub(super) fn delete_unused_files(&self) -> Result<(), StoreError> {
        if !self.open.files.path().exists() {
            return Ok(());
        }
        self.run_transaction(TransactionBehavior::Immediate, |tables| {
            let used = tables.query_all("SELECT copy FROM files", [], |row| row.get::<_, String>(0))?;
            tables.files.sweep(&BTreeSet::from_iter(used));
            Ok(())
        })
    }
}

impl Tables<'_> {
    /// Adds files to the message `id`, which this transaction has queued.
    pub(super) fn attach_files(&self, id: QueueId, files: Vec<StagedFile>) -> Result<(), StoreError> {
        if files.is_empty() {
            return Ok(());
        }
        subtract_from_room(self.room_for_files()?, files.iter().map(|file| file.copy.size).sum())?;
        for StagedFile { copy, name, content_type, is_thumbnail, .. } in files {
            let (size, hash) = (copy.size, copy.hash);
            let copy = self.files.keep(copy).map_err(|error| StoreError::of_file(self.files.path(), &error))?;
            self.execute(
                "INSERT INTO files (queue_id, copy, name, type, size, sha256, is_thumbnail) \
                 VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
                params![i64::from(id), copy, name, content_type, size, hash, is_thumbnail],
            )?;
        }
        Ok(())
    }

    /// Gives one message's files to another. They are uploaded again, because the server deletes unused files.
    pub(super) fn move_files(&self, from: QueueId, to: QueueId) -> Result<(), StoreError> {
        let sql = "UPDATE files SET queue_id = ?2, request_id = NULL, media = NULL WHERE queue_id = ?1";
        self.execute(sql, (i64::from(from), i64::from(to)))
    }

    /// Lists a message's files, without refused thumbnails.
    pub(super) fn files_of(&self, id: QueueId) -> Result<Vec<QueuedFile>, StoreError> {
        self.query_all(
            "SELECT * FROM files WHERE queue_id = ?1 AND media IS NOT 0 ORDER BY id",
            (i64::from(id),),
            |row| {
                Ok(QueuedFile {
                    path: self.files.path().join(row.get::<_, String>("copy")?),
                    name: row.get("name")?,
                    content_type: row.get("type")?,
                    size: row.get("size")?,
                    is_thumbnail: row.get("is_thumbnail")?,
                    media: row.get::<_, Option<i64>>("media")?.map(|media| MediaId(media.cast_unsigned())),
                })
            },
        )
    }

    /// Whether a message has a file that is not uploaded. Such a message has never been sent.
    pub(super) fn awaits_upload(&self, id: QueueId) -> Result<bool, StoreError> {
        let sql = "SELECT 1 FROM files WHERE queue_id = ?1 AND media IS NULL";
        Ok(self.query_first(sql, (i64::from(id),), |_| Ok(()))?.is_some())
    }

    /// The first result of an upload stands, because another process may have sent the message with it.
    fn set_media(&self, upload: &PendingUpload, media: MediaId) -> Result<(), StoreError> {
        self.changed().timelines.insert(upload.about.conversation);
        let sql = "UPDATE files SET media = ?3 WHERE copy = ?1 AND queue_id = ?2 AND media IS NULL";
        self.execute(sql, (&upload.copy, i64::from(upload.message), media.0.cast_signed()))
    }

    fn room_for_files(&self) -> Result<u64, StoreError> {
        let queued: u64 = self.database.query_row("SELECT ifnull(sum(size), 0) FROM files", [], |row| row.get(0))?;
        Ok(QUEUED_FILE_BYTES_MAX.saturating_sub(queued))
    }

    fn decode_upload(&self, row: &Row<'_>) -> rusqlite::Result<PendingUpload> {
        let copy: String = row.get("copy")?;
        let about = MediaAbout {
            conversation: ConversationId::from_bytes(row.get("conversation")?),
            size: row.get("size")?,
            hash: row.get("sha256")?,
            mime: row.get("type")?,
            name: row.get("name")?,
        };
        Ok(PendingUpload {
            message: QueueId::from(row.get::<_, i64>("queue_id")?),
            path: self.files.path().join(&copy),
            about,
            bytes_before: row.get("bytes_before")?,
            bytes_total: row.get("bytes_total")?,
            copy,
            is_thumbnail: row.get("is_thumbnail")?,
        })
    }
}

/// Describes a message's files in its `extra`, unless the application uses that or has attached other files.
pub(super) fn with_description(mut message: Outgoing, files: &[StagedFile]) -> Outgoing {
    if !files.is_empty() && message.extras.extra.is_empty() && message.extras.media.is_empty() {
        let about = |file: &StagedFile| MediaAbout {
            size: file.copy.size,
            mime: file.content_type.clone(),
            name: file.name.clone(),
            ..MediaAbout::default()
        };
        message.extras.extra = write_description(files.iter().map(|file| (about(file), file.duration)).collect());
    }
    message
}

/// Returns a message as it is sent, with the ids of its uploaded files after those that it had.
pub(super) fn with_media(mut message: Outgoing, files: &[QueuedFile]) -> Outgoing {
    message.extras.media.extend(files.iter().filter_map(|file| file.media).map(|media| media.0));
    message
}

/// Returns the room that is left for queued files after `bytes` more.
fn subtract_from_room(room: u64, bytes: u64) -> Result<u64, StoreError> {
    room.checked_sub(bytes).ok_or(StoreError::QueuedFilesFull { limit: QUEUED_FILE_BYTES_MAX })
}
