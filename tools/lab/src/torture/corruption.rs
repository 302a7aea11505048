//! The faults that overwrite bytes in a node's files. The node must then repair itself from its peers, without any
//! operator command.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::history::Replica;
use super::inject::Injector;
use super::node::Node;

/// The number of consecutive bytes that are inverted.
const CORRUPT_BYTES: usize = 16;
/// The file offset to corrupt, which lies within the header of a journal file's first block. The header is chosen
/// because the block's body may be only padding.
const JOURNAL_BLOCK_OFFSET: u64 = 4096 + 16;

/// A file that was corrupted. It stays open, so that no other file can get its inode number.
struct CorruptFile {
    path: PathBuf,
    file: File,
}

impl Injector {
    /// Corrupts a random segment file of a node, and waits until the corrupt file is gone. With a probability of one
    /// half, the node is down while the file is corrupted.
    pub(super) async fn corrupt_segment(&self, replica: Replica, chance: &mut SmallRng) -> anyhow::Result<()> {
        let (draw, is_down) = (chance.random::<u64>(), chance.random_bool(0.5));
        let corrupt = move |node: &mut Node| {
            let segments = segment_files(node.data_dir())?;
            let path = segments.get(draw as usize % segments.len().max(1)).context("the node has no segment yet")?;
            let file = File::options().read(true).write(true).open(path)?;
            let offset = (draw >> 32) % (file.metadata()?.len() - CORRUPT_BYTES as u64);
            if is_down {
                node.kill();
            }
            invert_bytes(&file, offset).map(|()| CorruptFile { path: path.clone(), file })
        };
        let corrupted = &self.retry(|| self.with_node(replica, corrupt)).await?;
        if is_down {
            self.with_node(replica, Node::spawn).await?;
            self.wait_until_node_ready(replica).await?;
        }
        self.retry(|| async move { corrupted.ensure_replaced_or_merged_away() }).await?;
        self.retry(|| self.with_node(replica, |node| node.ensure_gauge("skein_corrupt_segments", 0.0))).await
    }

    /// Kills a node and corrupts each of its journal files. Then waits until the node has replaced its damaged replicas
    /// with new ones.
    pub(super) async fn corrupt_journal(&self, replica: Replica, chance: &mut SmallRng) -> anyhow::Result<()> {
        let before = self.retry(|| self.query_node_membership_state(replica)).await?;
        let corrupt = |node: &mut Node| {
            node.kill();
            for path in files_in(&node.data_dir().join("journal"))? {
                let file = File::options().read(true).write(true).open(path)?;
                if file.metadata()?.len() > JOURNAL_BLOCK_OFFSET + CORRUPT_BYTES as u64 {
                    invert_bytes(&file, JOURNAL_BLOCK_OFFSET)?;
                }
            }
            node.spawn()
        };
        self.with_node(replica, corrupt).await?;
        self.wait_until_rejoined(replica, before.generation, chance).await
    }
}

impl CorruptFile {
    /// Fails if the corrupted file is still in place, that is, it has been neither replaced nor removed by a merge.
    fn ensure_replaced_or_merged_away(&self) -> anyhow::Result<()> {
        let inode = self.file.metadata()?.ino();
        let is_there = std::fs::metadata(&self.path).is_ok_and(|found| found.ino() == inode);
        ensure!(!is_there, "the node has not replaced the corrupt file {}", self.path.display());
        Ok(())
    }
}

fn invert_bytes(file: &File, offset: u64) -> anyhow::Result<()> {
    let mut bytes = [0; CORRUPT_BYTES];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(file.write_all_at(&bytes.map(|byte| !byte), offset)?)
}

fn segment_files(data_dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut segments = Vec::new();
    for shard in files_in(&data_dir.join("segments"))?.iter().filter(|path| path.is_dir()) {
        segments.extend(files_in(shard)?.into_iter().filter(|path| path.extension() == Some("segment".as_ref())));
    }
    Ok(segments)
}

fn files_in(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    entries.map(|entry| Ok(entry?.path())).collect()
}
