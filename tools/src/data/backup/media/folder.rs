//! The folder beside a JSON Lines export that has the bytes of its files, laid out as in a backup directory.

use std::path::{Path, PathBuf};

use hashbrown::HashSet;
use logstore::id::MediaId;

use super::MediaStats;
use super::content::{CONTENT_DIR, Content};
use super::fetch::{Fetched, NOT_IN_DIRECTORY, Source, count_missing};
use crate::common::admin::AdminArgs;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::common::progress::Progress;
use crate::data::backup::store::Store;

/// The folder of one export. It exists only once it has had a file.
pub struct ExportFolder(pub Store);

impl ExportFolder {
    /// The folder of `all.jsonl` is `all.jsonl.files`, also after the export has been compressed to `all.jsonl.gz`.
    pub fn beside(export: &Path) -> ExportFolder {
        ExportFolder(Store::at(&uncompressed(export).with_added_extension("files")))
    }

    /// Fails if the compressed or uncompressed twin of `export` has files, which a new export would remove.
    pub fn check_is_not_shared(export: &Path) -> anyhow::Result<()> {
        let plain = uncompressed(export);
        let twin = if plain == export { export.with_added_extension("gz") } else { plain.clone() };
        let folder = plain.with_added_extension("files");
        anyhow::ensure!(
            !twin.exists() || !folder.exists(),
            "{} has the files of {}: move both, or export to another path",
            folder.display(),
            twin.display()
        );
        Ok(())
    }

    /// Fetches those of `files` that the folder lacks. Returns how many the cluster could not deliver.
    pub fn fetch(
        &self,
        files: &[(MediaId, Content)],
        admin: &AdminArgs,
        globals: &GlobalOptions,
    ) -> Result<u64, Failure> {
        let (mut source, mut stats) = (Source::new(admin, globals)?, MediaStats::default());
        let progress = Progress::begin("media files", files.len() as u64);
        for (media, content) in files {
            if content.is_intact(&self.0, true)? != Some(true) {
                match source.fetch_file(&self.0, *media, content)? {
                    Fetched::Stored { .. } => {}
                    Fetched::NotInDirectory => count_missing(&mut stats, *media, NOT_IN_DIRECTORY),
                    Fetched::Missing(why) => count_missing(&mut stats, *media, &why),
                }
            }
            progress.add(1);
        }
        Ok(stats.missing_media_files)
    }

    /// Removes the files that only an earlier export had, such as those of a user who has been erased since.
    pub fn keep_only(&self, files: &[(MediaId, Content)]) -> anyhow::Result<()> {
        let needed: HashSet<String> = files.iter().map(|(_, content)| content.path()).collect();
        for dir in self.0.disk().list_dirs(CONTENT_DIR)?.iter().map(|name| format!("{CONTENT_DIR}/{name}")) {
            let paths = self.0.files(&dir)?.into_iter().map(|(name, _)| format!("{dir}/{name}"));
            paths.filter(|path| !needed.contains(path)).try_for_each(|path| self.0.remove(&path))?;
        }
        Ok(())
    }
}

fn uncompressed(export: &Path) -> PathBuf {
    let is_compressed = export.extension().is_some_and(|extension| extension == "gz");
    if is_compressed { export.with_extension("") } else { export.to_owned() }
}
