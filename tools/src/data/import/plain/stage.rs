//! Loads the input into a temporary SQLite database, which sorts and joins it in bounded memory.
//!
//! Invariants: SQLite unlinks its temporary files as it creates them, so a killed import leaves none. A row with a
//! problem is never replaced by defaults that a later run could not correct.

use std::collections::BTreeMap;
use std::collections::hash_map::{self, HashMap};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use anyhow::Context;
use gateway::config::Config;
use logstore::id::TimeMs;
use rusqlite::{Connection, Statement, ToSql, params};

use super::attachments::Attachments;
use super::entry::{Entry, Message, Parser};
use super::fields::{Fields, excerpt};
use super::inputs::{Input, Inputs};
use super::read::{Cells, Dialect, read_rows};
use super::time::{Moment, NumericTimes};
use crate::common::time::now_ms;
use crate::data::import::merge::model::Attachment;

/// Maximum number of ignored fields that are named for one file.
const IGNORED_FIELDS_MAX: usize = 200;

/// Creates an empty staging database.
pub fn create() -> rusqlite::Result<Connection> {
    let db = Connection::open("")?;
    db.execute_batch(include_str!("schema.sql"))?;
    Ok(db)
}

/// How the input is read.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    pub config: &'a Config,
    pub skips_invalid: bool,
    pub dialect: Option<Dialect>,
    pub numeric_times: Option<NumericTimes>,
}

/// Loads every file, and returns the number of rows. Fails if a file cannot be read to its end.
pub fn load(db: &Connection, inputs: &Inputs, options: Options<'_>) -> anyhow::Result<u64> {
    inputs.iter().map(|input| load_file(db, &input, options).with_context(|| input.name())).sum()
}

fn load_file(db: &Connection, input: &Input<'_>, options: Options<'_>) -> anyhow::Result<u64> {
    let mut loader = Loader::new(db, input.files_dir(), options);
    let (file, progress) = input.open()?;
    let skipped =
        read_rows(&file, &progress, options.dialect, &mut |line, cells| loader.add_row(input.position(line), cells))?;
    Ok(loader.finish(input.position(1), skipped)?)
}

/// A loader of one file.
pub struct Loader<'a> {
    tables: Tables<'a>,
    options: Options<'a>,
    attachments: Attachments<'a>,
    rows: u64,
    /// The first line and the number of lines of each ignored field.
    ignored: BTreeMap<String, (u64, u64)>,
    /// The first line for which each assumption was made.
    assumptions: BTreeMap<&'static str, u64>,
}

impl<'a> Loader<'a> {
    pub fn new(db: &'a Connection, files_dir: &'a Path, options: Options<'a>) -> Loader<'a> {
        let (tables, attachments) =
            (Tables { db, inserts: HashMap::new() }, Attachments::new(files_dir, options.config));
        Loader { tables, options, attachments, rows: 0, ignored: BTreeMap::new(), assumptions: BTreeMap::new() }
    }

    pub fn add_row(&mut self, line: u64, cells: Cells) -> anyhow::Result<()> {
        self.rows += 1;
        let mut fields = match cells {
            Ok(cells) if self.rows == 1 && matches!(&cells[..], [(name, _)] if name == "export") => {
                anyhow::bail!("this is the output of `skein export`; import it without --from plain")
            }
            Ok(cells) => Fields::new(cells, TimeMs(now_ms()), self.options.numeric_times),
            Err(cause) => return Ok(self.tables.insert("problems", params![line, cause])?),
        };
        let parser =
            Parser { fields: &mut fields, limits: &self.options.config.limits, attachments: &self.attachments };
        let (entry, mut cause) = (parser.parse(), fields.problems.join("; "));
        if entry.is_some() {
            self.note_warnings(line, fields);
        }
        match entry {
            Some(entry) if cause.is_empty() => return Ok(self.tables.add(line, entry)?),
            Some(entry) if self.options.skips_invalid => self.tables.add_skipped(line, entry, &mut cause)?,
            _ => {}
        }
        Ok(self.tables.insert("problems", params![line, cause])?)
    }

    /// Says that a group has no members except those with a line, who may be none.
    pub fn mark_as_listed(&mut self, conversation: &str) -> rusqlite::Result<()> {
        self.tables.insert("listed", params![conversation])
    }

    /// Has a warning given once, for the first line that it applies to.
    pub fn warn_once(&mut self, line: u64, warning: &'static str) {
        self.assumptions.entry(warning).or_insert(line);
    }

    fn note_warnings(&mut self, line: u64, fields: Fields) {
        fields.assumptions.iter().for_each(|assumption| self.warn_once(line, assumption));
        for name in fields.ignored().map(|name| excerpt(&name)) {
            if self.ignored.len() < IGNORED_FIELDS_MAX || self.ignored.contains_key(&name) {
                self.ignored.entry(name).or_insert((line, 0)).1 += 1;
            }
        }
    }

    /// Records the warnings about the whole file, and returns its number of rows.
    pub fn finish(mut self, first_line: u64, skipped_lines: usize) -> rusqlite::Result<u64> {
        let mut warn = |line: u64, cause: &str| self.tables.insert("warnings", params![line, cause]);
        if self.rows == 0 {
            warn(first_line, "the file has no rows")?;
        }
        if skipped_lines > 0 {
            warn(first_line, "the text above the header row is ignored")?;
        }
        for (assumption, line) in self.assumptions {
            warn(line, assumption)?;
        }
        for (name, (line, count)) in self.ignored {
            warn(line, &format!("the field {name} is not imported (rows that have it: {count})"))?;
        }
        Ok(self.rows)
    }
}

/// The tables of `schema.sql`, each with its prepared `INSERT`.
struct Tables<'a> {
    db: &'a Connection,
    inserts: HashMap<&'static str, Statement<'a>>,
}

impl Tables<'_> {
    fn add(&mut self, line: u64, entry: Entry) -> rusqlite::Result<()> {
        match entry {
            Entry::Message(message) => self.add_message(line, &message),
            Entry::User { id, name, hash, nickname, external_id, issuer, subject, is_disabled } => {
                self.insert("users", params![line, id, name, hash, nickname, external_id, issuer, subject, is_disabled])
            }
            Entry::Conversation { id, title, is_direct, created, is_archived } => {
                self.insert("conversations", params![line, id, title, is_direct, created, is_archived])
            }
            Entry::Member { conversation, user, role, joined, left } => {
                self.insert("members", params![line, conversation, user, role, joined, left])
            }
            Entry::Contact { user, peer, is_block } => self.insert("contacts", params![line, user, peer, is_block]),
            Entry::Reaction { conversation, message, user, reaction } => {
                self.insert("reactions", params![line, conversation, message, user, reaction])
            }
            Entry::Read { conversation, message, user, time } => {
                self.insert("reads", params![line, conversation, message, user, time])
            }
            Entry::Files { conversation, message, files } => {
                self.add_files(line, conversation.as_ref(), &message, None, &files)
            }
        }
    }

    /// Records the consequences of skipping an invalid line.
    fn add_skipped(&mut self, line: u64, entry: Entry, cause: &mut String) -> rusqlite::Result<()> {
        match &entry {
            // The account needs its name now, and a later run can set its other fields.
            Entry::User { id, .. } if !id.is_empty() => {
                cause.push_str("; the user's other fields are imported");
                self.add(line, entry)
            }
            Entry::Conversation { id, .. } | Entry::Member { conversation: id, role: "owner", .. } => {
                self.insert("impossible", params![id, format!("the line of {id:?}, or of its owner, is invalid")])
            }
            Entry::Member { conversation, .. } => {
                ["listed", "partly_listed"].into_iter().try_for_each(|table| self.insert(table, params![conversation]))
            }
            Entry::Message(Message { conversation, id: Some(id), .. }) => {
                self.insert("incomplete", params![conversation, id])
            }
            Entry::Files { conversation, message, .. } => self.insert("incomplete", params![conversation, message]),
            _ => Ok(()),
        }
    }

    fn add_message(&mut self, line: u64, message: &Message) -> rusqlite::Result<()> {
        let Message { conversation, id, sender, recipient, time, index, text, reply_to, thread, files, is_deleted } =
            message;
        let (time, exact) = (time.map(Moment::ms), time.map(|time| time.nanos));
        let tiebreak = time.and(index.or_else(|| id.as_ref()?.parse().ok()));
        let (has_id, id) = (id.is_some(), id.clone().unwrap_or_else(|| super::key::id_from_content(message)));
        let row = params![
            line,
            conversation,
            id,
            has_id,
            sender,
            recipient,
            time,
            reply_to,
            text,
            index,
            exact,
            tiebreak,
            is_deleted,
            thread
        ];
        self.insert("unsorted", row)?;
        self.add_files(line, Some(conversation), &id, Some(self.db.last_insert_rowid()), files)
    }

    fn add_files(
        &mut self,
        line: u64,
        conversation: Option<&String>,
        message: &str,
        owner: Option<i64>,
        files: &[Attachment],
    ) -> rusqlite::Result<()> {
        files.iter().try_for_each(|Attachment { path, name, mime }| {
            self.insert(
                "files",
                params![line, conversation, message, path.as_os_str().as_bytes(), name, mime, owner, 0],
            )
        })
    }

    fn insert(&mut self, table: &'static str, values: &[&dyn ToSql]) -> rusqlite::Result<()> {
        let statement = match self.inserts.entry(table) {
            hash_map::Entry::Occupied(known) => known.into_mut(),
            hash_map::Entry::Vacant(free) => {
                let placeholders = vec!["?"; values.len()].join(", ");
                free.insert(self.db.prepare(&format!("INSERT INTO {table} VALUES ({placeholders})"))?)
            }
        };
        statement.execute(values).map(drop)
    }
}
