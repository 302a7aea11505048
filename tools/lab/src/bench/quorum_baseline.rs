//! Baseline for replication: three minimal processes. The first echoes each message back once it and one other process
//! have synced the message to disk.
//!
//! The three processes do no ordering, keep no state and notify no clients. A real cluster cannot be faster, so its
//! results are compared with this baseline.
//!
//! ```text
//!   this process --messages--> first --the same bytes--> second, third
//!   this process <--echo------ first <--bytes synced----
//! ```
//!
//! Invariants: nothing is echoed before two processes have synced it. Data that arrives during an fsync is written with
//! the next fsync, as in the server's journal.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args as ClapArgs;

use super::cpu::StealTime;
use crate::harness::disk_syncs::{self, SyncBucket};
use crate::load::latency::{Latency, Percentiles};
use crate::load::poll::monotonic_ns;

/// The size of a benchmark message in the log. Each message starts with its scheduled send time.
const MESSAGE_BYTES: usize = 256;
/// Maximum bytes per write and sync.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// Size of the file that each echo process overwrites repeatedly to measure disk syncs.
const FILE_BYTES: u64 = 64 << 20;
/// Interval between sends. All messages scheduled within one interval are sent together, as in the real benchmark.
const SEND_INTERVAL: Duration = Duration::from_micros(100);
/// How long to wait for an echo process to respond.
const ECHO_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of one of the three echo processes.
#[derive(ClapArgs, Clone, Debug)]
pub struct Args {
    /// File to write to
    #[arg(long)]
    file: PathBuf,
    /// Addresses of the two follower processes; given only to the leader process
    #[arg(long)]
    peer: Vec<SocketAddr>,
}

/// The results of the baseline measurement that the replication benchmark is compared with.
pub struct QuorumBaseline {
    /// Latency from each message's scheduled send time to its echo.
    pub ms: Percentiles,
    /// Sync durations of all three processes.
    pub syncs: Vec<SyncBucket>,
    /// Share of CPU time that the hypervisor stole during the run.
    pub stolen: f64,
}

/// Measures the baseline latency by sending `rate` messages per second for `seconds` through three echo processes,
/// which write their files in `dir`.
pub fn measure(dir: &Path, rate: f64, seconds: f64) -> anyhow::Result<QuorumBaseline> {
    let others = [EchoProcess::start(dir, 2, &[])?, EchoProcess::start(dir, 3, &[])?];
    let first = EchoProcess::start(dir, 1, &[others[0].address, others[1].address])?;
    let before = StealTime::now();
    let ms = measure_echo_latency(first.address, rate, seconds)?;
    let stolen = StealTime::now().share_since(before);
    // The benchmark has closed its connection, which makes the echo processes exit one after another. Collect their
    // sync durations.
    let mut times = Vec::new();
    for process in [first].into_iter().chain(others) {
        times.extend(process.read_sync_durations()?);
    }
    Ok(QuorumBaseline { ms, syncs: disk_syncs::from_sync_times(&times), stolen })
}

fn measure_echo_latency(first: SocketAddr, rate: f64, seconds: f64) -> anyhow::Result<Percentiles> {
    let stream = TcpStream::connect(first)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(ECHO_TIMEOUT))?;
    let count = (rate * seconds) as u64;
    let echoes = stream.try_clone()?;
    let hearing = std::thread::spawn(move || read_echoes(echoes, count));
    send_at_rate(stream, rate, count)?;
    hearing.join().map_err(|_| anyhow::anyhow!("the thread that reads echoed messages panicked"))?
}

fn send_at_rate(mut stream: TcpStream, rate: f64, count: u64) -> io::Result<()> {
    let (begin, mut sent, mut bytes) = (monotonic_ns(), 0, Vec::new());
    while sent < count {
        let due_by_now = ((monotonic_ns() - begin) as f64 * rate / 1e9) as u64;
        bytes.clear();
        for number in sent..due_by_now.min(count) {
            let due_ns = begin + (number as f64 * 1e9 / rate) as u64;
            bytes.extend_from_slice(&due_ns.to_le_bytes());
            bytes.resize(bytes.len() + MESSAGE_BYTES - 8, b'x');
        }
        stream.write_all(&bytes)?;
        sent = sent.max(due_by_now.min(count));
        std::thread::sleep(SEND_INTERVAL);
    }
    Ok(())
}

fn read_echoes(stream: TcpStream, count: u64) -> anyhow::Result<Percentiles> {
    let (mut stream, mut message, mut latency) = (BufReader::new(stream), [0; MESSAGE_BYTES], Latency::new());
    for _ in 0..count {
        stream.read_exact(&mut message).context("a message was not echoed back by the baseline process")?;
        let due_ns = u64::from_le_bytes(message[..8].try_into()?);
        latency.record(monotonic_ns().saturating_sub(due_ns));
    }
    Ok(latency.percentiles())
}

/// Handle to one of the three echo processes.
struct EchoProcess {
    child: Child,
    address: SocketAddr,
    said: BufReader<ChildStdout>,
}

impl EchoProcess {
    fn start(dir: &Path, number: u32, peers: &[SocketAddr]) -> anyhow::Result<EchoProcess> {
        let file = dir.join(format!("skein-bench-echo-{}-{number}", std::process::id()));
        let mut child = Command::new(std::env::current_exe()?)
            .args(["bench", "echo", "--file"])
            .arg(file)
            .args(peers.iter().flat_map(|peer| ["--peer".to_owned(), peer.to_string()]))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start an echo process")?;
        let mut line = String::new();
        let mut said = BufReader::new(child.stdout.take().context("the echo process has no stdout")?);
        match said.read_line(&mut line).map(|_| line.trim().parse()) {
            Ok(Ok(address)) => Ok(EchoProcess { child, address, said }),
            _ => {
                let _ = child.kill();
                bail!("an echo process did not report its address");
            }
        }
    }

    /// Returns the echo process's fsync durations as (ns, count) pairs. The process prints them when its connection
    /// closes.
    fn read_sync_durations(mut self) -> anyhow::Result<Vec<(u64, u64)>> {
        let mut line = String::new();
        self.said.read_line(&mut line)?;
        serde_json::from_str(&line).context("an echo process did not report its sync times")
    }
}

impl Drop for EchoProcess {
    fn drop(&mut self) {
        // Ignore errors: the process has either exited or is no longer needed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs one echo process of the baseline benchmark. It prints its listen address, unlinks its data file, serves one
/// connection, and prints its fsync durations. It exits when stdin closes.
pub fn run(args: &Args) -> anyhow::Result<()> {
    let file = PrewrittenFile::create(&args.file)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    println!("{}", listener.local_addr()?);
    let path = args.file.clone();
    std::thread::spawn(move || {
        // Stdin closes when the parent exits or wants this process to stop.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = std::fs::remove_file(path);
        std::process::exit(0);
    });
    let (stream, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    // Unlink the open file, so that nothing is left behind however the process ends.
    std::fs::remove_file(&args.file)?;
    let synced = if args.peer.is_empty() { run_follower(stream, file)? } else { run_leader(stream, file, &args.peer)? };
    println!("{}", serde_json::to_string(&synced.counts())?);
    Ok(())
}

/// Runs a follower: writes and syncs incoming data, then acknowledges the number of bytes.
fn run_follower(mut stream: TcpStream, mut file: PrewrittenFile) -> anyhow::Result<Latency> {
    let mut block = vec![0; WRITE_BYTES_MAX];
    loop {
        // The leader process may exit without reading all acks. That can cause a read error here, which is treated as
        // end of stream.
        let len = stream.read(&mut block).unwrap_or(0);
        if len == 0 {
            return Ok(file.synced);
        }
        file.write_and_sync(&block[..len])?;
        if stream.write_all(&(len as u64).to_le_bytes()).is_err() {
            return Ok(file.synced);
        }
    }
}

/// Runs the leader: forwards incoming data to the followers, syncs it, and echoes it once one follower has synced it
/// too.
fn run_leader(mut stream: TcpStream, mut file: PrewrittenFile, peers: &[SocketAddr]) -> anyhow::Result<Latency> {
    let mut peers = peers.iter().map(|peer| FollowerConnection::connect(*peer)).collect::<io::Result<Vec<_>>>()?;
    let (mut block, mut total) = (vec![0; WRITE_BYTES_MAX], 0);
    loop {
        let len = stream.read(&mut block)?;
        if len == 0 {
            return Ok(file.synced);
        }
        peers.iter_mut().try_for_each(|peer| peer.stream.write_all(&block[..len]))?;
        file.write_and_sync(&block[..len])?;
        total += len as u64;
        let begun = Instant::now();
        while !peers.iter().any(|peer| peer.synced >= total) {
            peers.iter_mut().try_for_each(FollowerConnection::read_acks)?;
            if begun.elapsed() > ECHO_TIMEOUT {
                bail!("no follower process synced the data in time");
            }
        }
        stream.write_all(&block[..len])?;
    }
}

/// The leader process's connection to one follower process.
struct FollowerConnection {
    stream: TcpStream,
    synced: u64,
    heard: Vec<u8>,
}

impl FollowerConnection {
    fn connect(address: SocketAddr) -> io::Result<FollowerConnection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        // Use a short timeout, so that the leader can poll both followers in turn and never waits for the slower one.
        stream.set_read_timeout(Some(SEND_INTERVAL))?;
        Ok(FollowerConnection { stream, synced: 0, heard: Vec::new() })
    }

    /// Reads any pending acks.
    fn read_acks(&mut self) -> io::Result<()> {
        let mut bytes = [0; 512];
        match self.stream.read(&mut bytes) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(len) => self.heard.extend_from_slice(&bytes[..len]),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {}
            Err(error) => return Err(error),
        }
        let whole = self.heard.len() / 8 * 8;
        let counts = self.heard.drain(..whole).collect::<Vec<u8>>();
        self.synced += counts.as_chunks().0.iter().copied().map(u64::from_le_bytes).sum::<u64>();
        Ok(())
    }
}

/// A file that is filled in advance and then overwritten, like a recycled journal file.
struct PrewrittenFile {
    file: File,
    at: u64,
    /// Duration of each sync, including its write.
    synced: Latency,
}

impl PrewrittenFile {
    fn create(path: &Path) -> io::Result<PrewrittenFile> {
        let mut file = File::create(path)?;
        let zeros = vec![0; 1 << 20];
        for _ in 0..FILE_BYTES >> 20 {
            file.write_all(&zeros)?;
        }
        file.sync_all()?;
        Ok(PrewrittenFile { file, at: 0, synced: Latency::new() })
    }

    /// Writes `bytes` at the file's next page boundary, and syncs the file.
    fn write_and_sync(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.at + WRITE_BYTES_MAX as u64 > FILE_BYTES {
            self.at = 0;
        }
        let begun = Instant::now();
        self.file.write_all_at(bytes, self.at)?;
        self.at += (bytes.len() as u64).next_multiple_of(4096);
        self.file.sync_data()?;
        self.synced.record(begun.elapsed().as_nanos() as u64);
        Ok(())
    }
}
