//! A node's disk that can be full or lose power: XFS in an image file. For a power loss, it is shut down without writing
//! back unsynced data.
//!
//! It is always unmounted when dropped. Requires Linux, root and the XFS tools.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use rustix::fs::{FallocateFlags, fallocate};

use super::fault::FaultKind;

/// Size of the disk image, enough for one torture run. The image file is sparse.
const IMAGE_BYTES: u64 = 4 << 30;
/// The file that takes up the free space of a full disk.
const FILLER_FILE: &str = "filler";
/// The block size of the file system.
const BLOCK_BYTES: u64 = 4096;

/// A disk mounted at a node's data directory.
pub struct Disk {
    image: PathBuf,
    at: PathBuf,
}

impl Disk {
    /// Creates an empty disk and mounts it at `at`, creating that directory.
    pub fn create(at: &Path) -> anyhow::Result<Disk> {
        let image = at.with_extension("img");
        std::fs::create_dir_all(at)?;
        std::fs::File::create(&image)?.set_len(IMAGE_BYTES)?;
        run_tool("mkfs.xfs", &["-q".as_ref(), &image])?;
        let disk = Disk { image, at: at.to_owned() };
        disk.mount()?;
        Ok(disk)
    }

    /// Simulates a power loss, which discards all unsynced data. No file on the disk may be open.
    pub fn cut_power(&self) -> anyhow::Result<()> {
        run_tool("xfs_io", &["-x".as_ref(), "-c".as_ref(), "shutdown".as_ref(), &self.at])?;
        run_tool("umount", &[&self.at])
    }

    /// Fills all free space on the disk. Call this again to fill any space that the node has freed since.
    pub fn fill(&self) -> anyhow::Result<()> {
        let filler = std::fs::File::options().create(true).append(true).open(self.at.join(FILLER_FILE))?;
        let mut bytes = IMAGE_BYTES;
        while bytes >= BLOCK_BYTES {
            match fallocate(&filler, FallocateFlags::empty(), filler.metadata()?.len(), bytes) {
                Ok(()) => {}
                Err(rustix::io::Errno::NOSPC) => bytes /= 2,
                Err(error) => return Err(error).context("cannot fill the disk"),
            }
        }
        Ok(())
    }

    /// Frees the disk space that [`Disk::fill`] used up.
    pub fn free(&self) -> anyhow::Result<()> {
        Ok(std::fs::remove_file(self.at.join(FILLER_FILE))?)
    }

    /// Mounts the disk.
    pub fn mount(&self) -> anyhow::Result<()> {
        run_tool("mount", &["-o".as_ref(), "loop".as_ref(), &self.image, &self.at])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // This fails harmlessly if a simulated power loss has already unmounted the disk.
        let _ = run_tool("umount", &[&self.at]);
    }
}

/// Checks that this machine supports these faults. The error says what is missing.
pub fn check(kinds: &[FaultKind]) -> Result<(), &'static str> {
    if !cfg!(target_os = "linux") && kinds.iter().any(|kind| kind.needs_strace() || kind.needs_disk_images()) {
        return Err(
            "the faults power, power-all, sync-fails, sync-lies, slow-disk, hung-disk and full-disk need Linux",
        );
    }
    let finds = |tool: &str| Command::new(tool).arg("-V").output().is_ok();
    if kinds.iter().any(|kind| kind.needs_strace()) && !finds("strace") {
        return Err("the faults sync-fails, sync-lies, slow-disk and hung-disk need strace");
    }
    if !kinds.iter().any(|kind| kind.needs_disk_images()) {
        return Ok(());
    }
    if !rustix::process::geteuid().is_root() {
        return Err("only root can mount the disks that the faults power, power-all, sync-lies and full-disk need");
    }
    if !finds("mkfs.xfs") || !finds("xfs_io") {
        return Err("the faults power, power-all, sync-lies and full-disk need mkfs.xfs and xfs_io (package xfsprogs)");
    }
    Ok(())
}

fn run_tool(tool: &str, arguments: &[&Path]) -> anyhow::Result<()> {
    let output = Command::new(tool).args(arguments).output().with_context(|| format!("cannot run {tool}"))?;
    if !output.status.success() {
        bail!("{tool} exited with {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
