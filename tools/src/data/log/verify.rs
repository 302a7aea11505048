//! `skein log verify`: checks a data directory for corruption.
//!
//! Nothing is changed. Remains of a crash (a torn block at the end of the journal, files that no manifest lists) are
//! reported as harmless. Any other problem is reported with its file and offset, and everything that does not depend on
//! the affected data is still verified.

use std::sync::Arc;

use clap::Args as ClapArgs;
use logstore::id::{LogIndex, ShardId};
use logstore::segment::{Segment, SegmentInfo, shard_dir};
use logstore::{Error, JournalFileRole, Manifest, SegmentSet, ShardLog};
use sequencer::state::Rebuild;
use sequencer::store::staging::Staging;
use serde::Serialize;

mod store;

use super::conversations;
use super::offline::{DataArgs, OfflineDataDir};
use crate::common::exit::Failure;
use crate::common::output::{Printer, Row};
use crate::common::progress::Progress;

/// Arguments of `verify`.
#[derive(ClapArgs)]
pub struct Args {
    /// Also rebuild each shard's state and compare it with the segments' conversation indexes
    ///
    /// The state is built from the state rows in the segments, so this needs as much memory as a node.
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    data: DataArgs,
}

/// The verification result for one file.
#[derive(Serialize)]
struct Finding {
    /// One of "sound" (intact), "torn", "leftover" or "unused", which are all harmless, or "rot" (corrupt).
    verdict: &'static str,
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    words: String,
}

impl Row for Finding {
    const COLUMNS: &'static [&'static str] = &["verdict", "file", "offset", "what"];

    fn cells(&self) -> Vec<String> {
        let offset = self.offset.map(|offset| offset.to_string()).unwrap_or_default();
        vec![self.verdict.to_owned(), self.path.clone(), offset, self.words.clone()]
    }
}

/// Verifies all files of the data directory and prints the findings. Fails if any file is corrupt.
pub fn run(args: Args, printer: &mut Printer) -> Result<(), Failure> {
    let offline = OfflineDataDir::open(&args.data)?;
    let mut check = DataDirVerifier { offline: &offline, findings: Vec::new(), deep: args.deep };
    let mut sealed = Vec::new();
    for shard in offline.shards()? {
        sealed.push((shard, check.verify_shard(shard)?));
    }
    for child in Staging::all_on(&offline.disk)? {
        check.report_ok(VERDICT_UNUSED, shard_dir(child), "copies for a split that has not finished".into());
        sealed.push((child, None));
    }
    check.report_orphaned_stores(&sealed)?;
    check.verify_journal(&sealed)?;
    printer.list(&check.findings)?;
    match check.findings.iter().filter(|finding| finding.verdict == VERDICT_CORRUPT).count() {
        0 => Ok(()),
        bad => Err(Failure::Mismatch(format!(
            "{bad} of {} checks found corruption; nothing was changed",
            check.findings.len()
        ))),
    }
}

const VERDICT_INTACT: &str = "sound";
const VERDICT_TORN_WRITE: &str = "torn";
const VERDICT_LEFTOVER: &str = "leftover";
const VERDICT_UNUSED: &str = "unused";
const VERDICT_CORRUPT: &str = "rot";

struct DataDirVerifier<'a> {
    offline: &'a OfflineDataDir,
    findings: Vec<Finding>,
    deep: bool,
}

impl DataDirVerifier<'_> {
    /// Verifies a shard's manifest, segments and state store. Returns the index of the last log entry in the segments,
    /// if known.
    fn verify_shard(&mut self, shard: ShardId) -> Result<Option<LogIndex>, Failure> {
        let manifest = match Manifest::load(&*self.offline.disk, shard) {
            Ok(manifest) => manifest,
            Err(error) => {
                self.report_error(&error);
                return Ok(None);
            }
        };
        let listed = manifest.as_ref().map_or(&[][..], Manifest::segments);
        let progress = Progress::begin("segments", listed.iter().map(|info| info.file_bytes).sum());
        let mut is_whole = true;
        for info in listed {
            is_whole &= self.verify_segment(info);
            progress.add(info.file_bytes);
        }
        self.report_leftover_files(shard, listed)?;
        let set = if is_whole { self.verify_segment_chain(shard) } else { None };
        if let Some(manifest) = &manifest {
            self.verify_state_store(manifest, set.as_ref());
        }
        let seal = manifest.as_ref().map(|manifest| manifest.checkpoint().map(|checkpoint| checkpoint.seal.index));
        Ok(Some(seal.flatten().unwrap_or_default()))
    }

    /// Verifies every byte of one segment.
    fn verify_segment(&mut self, info: &SegmentInfo) -> bool {
        let OfflineDataDir { disk, cache, .. } = self.offline;
        let verified = SegmentSet::open_listed(disk, info, cache).map(Arc::new).and_then(|segment| segment.verify());
        match &verified {
            Ok(()) => {
                let words = format!("{} records, {} rows", info.counts.records, info.counts.delta_rows);
                self.report_ok(VERDICT_INTACT, info.path(), words);
            }
            Err(error) => self.report_error(error),
        }
        verified.is_ok()
    }

    /// Verifies that each of a shard's segments continues the previous one. Returns the segments if they form one
    /// contiguous log.
    fn verify_segment_chain(&mut self, shard: ShardId) -> Option<SegmentSet> {
        let verified = SegmentSet::open(&self.offline.disk, shard, &self.offline.cache).and_then(|set| {
            set.segments().iter().try_for_each(|segment: &Arc<Segment>| set.verify_links(segment))?;
            Ok(set)
        });
        match &verified {
            Err(error) => self.report_error(error),
            Ok(set) if self.deep && !set.segments().is_empty() => self.verify_shard_state(set),
            Ok(set) => {
                let words = format!("{} segments, contiguous", set.segments().len());
                self.report_ok(VERDICT_INTACT, Manifest::path(shard), words);
            }
        }
        verified.ok()
    }

    /// Verifies that the state rows in the segments form a valid state, whose conversations match the segments'
    /// conversation indexes.
    fn verify_shard_state(&mut self, set: &SegmentSet) {
        let path = Manifest::path(set.manifest().shard());
        match compare_state_with_segments(set) {
            Ok(conversations) => {
                let words = format!(
                    "{} segments, contiguous and consistent with the state of {conversations} conversations",
                    set.segments().len()
                );
                self.report_ok(VERDICT_INTACT, path, words);
            }
            Err(Failure::Failed(error)) => match error.downcast_ref::<Error>() {
                Some(error) => self.report_error(error),
                None => self.report_corruption(path, None, format!("{error:#}")),
            },
            Err(other) => self.report_corruption(path, None, format!("{other:?}")),
        }
    }

    fn report_leftover_files(&mut self, shard: ShardId, listed: &[SegmentInfo]) -> Result<(), Failure> {
        let dir = shard_dir(shard);
        let listed: Vec<_> = listed.iter().map(SegmentInfo::path).chain([Manifest::path(shard)]).collect();
        for name in self.offline.disk.list(&dir)? {
            let path = format!("{dir}/{name}");
            if !listed.contains(&path) {
                self.report_ok(
                    VERDICT_LEFTOVER,
                    path,
                    "not in the manifest: left by a crash (removed at the next start), or not a Skein file".into(),
                );
            }
        }
        Ok(())
    }

    /// Verifies the journal, and checks that each shard's log continues there from the end of its segment files without
    /// a gap.
    fn verify_journal(&mut self, sealed: &[(ShardId, Option<LogIndex>)]) -> Result<(), Failure> {
        let journal = self.offline.journal()?;
        journal.damaged().iter().for_each(|error| self.report_error(error));
        let leftover =
            |role| matches!(role, JournalFileRole::Preparing | JournalFileRole::SetAside | JournalFileRole::Foreign);
        for file in journal.files().iter().filter(|file| leftover(file.role)) {
            self.report_ok(VERDICT_LEFTOVER, file.path.clone(), format!("{:?}", file.role).to_lowercase());
        }
        if !journal.damaged().is_empty() {
            // Stop here: if one journal file is unreadable, it is impossible to check that the others form a continuous
            // log.
            return Ok(());
        }
        let used = || journal.files().iter().filter(|file| file.role == JournalFileRole::Used);
        let progress = Progress::begin("journal", used().map(|file| file.bytes).sum());
        let replayed = journal.replay(&mut |block| progress.add(u64::from(block.bytes())));
        drop(progress);
        match replayed {
            Err(error) => self.report_error(&error),
            Ok(replay) => {
                let torn = replay.torn.as_ref().map(|torn| &torn.path);
                used()
                    .filter(|file| Some(&file.path) != torn)
                    .for_each(|file| self.report_ok(VERDICT_INTACT, file.path.clone(), String::new()));
                if let Some(torn) = &replay.torn {
                    let words = format!("a torn write of {} bytes; it was never acknowledged", torn.bytes);
                    let verdict = VERDICT_TORN_WRITE;
                    self.findings.push(Finding { verdict, path: torn.path.clone(), offset: Some(torn.offset), words });
                }
                for (shard, upto) in sealed {
                    self.check_journal_continuity(*shard, *upto, replay.shards.get(shard));
                }
                let unsealed = replay.shards.keys().filter(|shard| sealed.iter().all(|(known, _)| known != *shard));
                unsealed.for_each(|shard| {
                    self.check_journal_continuity(*shard, Some(LogIndex(0)), replay.shards.get(shard))
                });
            }
        }
        Ok(())
    }

    /// Checks that the journal continues from the shard's last `Seal` entry (the command that moves entries to a
    /// segment). This holds in intact data: a `Seal` is synced to the journal before its segment is written, and the
    /// journal discards only entries that are in segments.
    fn check_journal_continuity(&mut self, shard: ShardId, sealed: Option<LogIndex>, log: Option<&ShardLog>) {
        let Some(sealed) = sealed else { return };
        let purged = log.and_then(|log| log.purged).map_or(LogIndex(0), |id| id.index);
        let last = log.and_then(|log| log.last).map_or(purged, |id| id.index);
        if !(purged <= sealed && sealed <= last) {
            let words = format!(
                "the segments end at entry {sealed}, but the journal holds entries after {purged} up to {last}"
            );
            self.report_corruption(Manifest::path(shard), None, words);
        }
    }

    fn report_ok(&mut self, verdict: &'static str, path: String, words: String) {
        self.findings.push(Finding { verdict, path, offset: None, words });
    }

    fn report_error(&mut self, error: &Error) {
        let (path, offset) = error_location(error);
        self.report_corruption(path, offset, error.to_string());
    }

    fn report_corruption(&mut self, path: String, offset: Option<u64>, words: String) {
        self.findings.push(Finding { verdict: VERDICT_CORRUPT, path, offset, words });
    }
}

/// Rebuilds the shard's state from the state rows in its segments, and compares each conversation's latest seq_id with
/// the stored records. Returns the number of conversations with records.
fn compare_state_with_segments(set: &SegmentSet) -> Result<u64, Failure> {
    let mut rebuild = Rebuild::new(set.manifest().shard());
    for segment in set.segments().iter().rev() {
        for row in segment.delta_rows() {
            let row = row?;
            rebuild.add(&row.key, row.value.as_deref())?;
        }
    }
    let state = rebuild.finish()?;
    let (mut conversations, mut countable, mut differing) = (0_u64, 0_u64, None);
    conversations::visit(set, |sealed| {
        conversations += 1;
        countable = countable.saturating_add(sealed.ordinal.0);
        let known = state.conversation(sealed.conversation).map(|row| row.last_seq);
        if known != Some(sealed.last) {
            differing.get_or_insert((sealed, known));
        }
    })?;
    match differing {
        // Comparing the total message counts detects a conversation that is in the state but missing from the segments.
        None if countable != state.stored() => {
            let stored = state.stored();
            Err(anyhow::anyhow!("the shard state counts {stored} messages, but the segments hold {countable}").into())
        }
        None => Ok(conversations),
        Some((sealed, known)) => {
            let (id, last) = (sealed.conversation, sealed.last);
            Err(anyhow::anyhow!(
                "conversation {id} ends at seq {last} in the segments, but at {known:?} in the state rebuilt \
                     from them"
            )
            .into())
        }
    }
}

fn error_location(error: &Error) -> (String, Option<u64>) {
    match error {
        Error::Rot { path, offset, .. } | Error::SegmentRot { path, offset, .. } => (path.clone(), Some(*offset)),
        Error::Io { path, .. }
        | Error::NewerFormat { path, .. }
        | Error::NotOurs { path, .. }
        | Error::MissingSegment { path, .. }
        | Error::MissingManifest { path, .. }
        | Error::ManifestRot { path, .. }
        | Error::Misplaced { path, .. } => (path.clone(), None),
        _ => (String::new(), None),
    }
}
