//! Baselines of the machine itself (fsync and loopback latency), measured alongside a run to put its results in
//! context.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::load::latency::Latency;

/// Size of the scratch file that the fsync measurement overwrites repeatedly.
const SCRATCH_FILE_BYTES: u64 = 64 << 20;
/// The fsync measurement writes whole pages of this size, as the journal does.
const PAGE_BYTES: usize = 4096;
/// Duration of each baseline measurement.
const MEASURE_DURATION: Duration = Duration::from_millis(700);

/// Results of the baseline measurement: a plain loop that writes and syncs fixed-size blocks in a prewritten file.
#[derive(Clone, Debug, Serialize)]
pub struct SyncBaseline {
    /// Size of each block.
    pub block_bytes: usize,
    /// Blocks written and synced per second.
    pub blocks_per_s: f64,
    /// The median time to write and sync one block, in microseconds.
    pub p50_us: f64,
    /// The 99th percentile of the time to write and sync one block, in microseconds.
    pub p99_us: f64,
}

/// A prewritten file for sync measurements, removed when dropped.
pub struct BaselineFile {
    file: File,
    path: PathBuf,
}

impl BaselineFile {
    /// Creates the file for the baseline disk measurement in `dir`. Call this well before measuring, because creating
    /// the file keeps the disk and the scheduler busy for a while.
    pub fn create(dir: &Path) -> std::io::Result<BaselineFile> {
        let path = dir.join(format!("skein-bench-floor-{}", std::process::id()));
        let file = OpenOptions::new().write(true).create(true).truncate(true).open(&path)?;
        let mut floor = BaselineFile { file, path };
        let zeros = vec![0; 1 << 20];
        for _ in 0..SCRATCH_FILE_BYTES >> 20 {
            floor.file.write_all(&zeros)?;
        }
        floor.file.sync_all()?;
        Ok(floor)
    }

    /// Measures the latency of writing and syncing blocks of `block_bytes`, rounded up to whole pages.
    pub fn measure(&self, block_bytes: usize) -> std::io::Result<SyncBaseline> {
        write_and_sync(&self.file, block_bytes.max(1).next_multiple_of(PAGE_BYTES).min(SCRATCH_FILE_BYTES as usize))
    }
}

impl Drop for BaselineFile {
    fn drop(&mut self) {
        // Best effort: a leftover file only takes space.
        let _ = std::fs::remove_file(&self.path);
    }
}

fn write_and_sync(mut file: &File, block_bytes: usize) -> std::io::Result<SyncBaseline> {
    let mut block = vec![0xa5; block_bytes];
    let mut latency = Latency::new();
    let (begun, mut at, mut blocks) = (Instant::now(), 0u64, 0u64);
    while begun.elapsed() < MEASURE_DURATION {
        if at + block_bytes as u64 > SCRATCH_FILE_BYTES {
            at = 0;
        }
        block[..8].copy_from_slice(&blocks.to_le_bytes());
        let before = Instant::now();
        file.seek(SeekFrom::Start(at))?;
        file.write_all(&block)?;
        file.sync_data()?;
        latency.record(before.elapsed().as_nanos() as u64);
        at += block_bytes as u64;
        blocks += 1;
    }
    let p = latency.percentiles();
    let blocks_per_s = blocks as f64 / begun.elapsed().as_secs_f64();
    Ok(SyncBaseline { block_bytes, blocks_per_s, p50_us: p.p50 * 1e3, p99_us: p.p99 * 1e3 })
}

/// Returns the median round trip of a small frame to another thread over loopback TCP, in µs.
pub fn loopback_round_trip_us() -> std::io::Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (mut far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let echo = std::thread::spawn(move || {
        let mut bytes = [0; 64];
        while far.read_exact(&mut bytes).is_ok() && far.write_all(&bytes).is_ok() {}
    });
    let (mut latency, mut bytes, begun) = (Latency::new(), [7; 64], Instant::now());
    while begun.elapsed() < MEASURE_DURATION / 2 {
        let before = Instant::now();
        near.write_all(&bytes)?;
        near.read_exact(&mut bytes)?;
        latency.record(before.elapsed().as_nanos() as u64);
    }
    drop(near);
    // Wait for the echo thread, which exits when the connection closes.
    let _ = echo.join();
    Ok(latency.percentiles().p50 * 1e3)
}
