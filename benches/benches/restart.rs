//! Startup time on a large data set, memory per conversation, and latency of the first message in a cold conversation:
//! `cargo bench --bench restart`.
//!
//! The setup writes small messages, spread evenly over 1:1 conversations, to a node's shards, seals them into segment
//! files and compacts those. Each of the following cases then runs in a separate process, so that the cases do not
//! affect each other:
//!
//! - `start`: opens the shards with all data in segment files (target for 50 million messages: 3 s), and reports memory
//!   growth.
//! - `sends`: sends one message to each of some random conversations, after evicting the segment files and the state
//!   store from the page cache. Compares the latency of this cold send with that of a second (hot) send right after,
//!   and with a random disk read of 64 KiB (target: cold p99 <= hot p99 + one such read).
//! - `replay`: opens the shards with journal entries that are not yet in segment files and must be replayed. The result
//!   is the CPU time in excess of the `start` case (target 500 MB/s per CPU core).
//! - `idle`: like the `start` case, but after all message ids have expired from the dedup window, so that memory growth
//!   is due to conversations alone (target 96 B per conversation).
//!
//! Variables: `SKEIN_MESSAGES` (default 1,000,000), `SKEIN_CONVERSATIONS` (default 100,000), `SKEIN_BODY` (bytes,
//! default 8), `SKEIN_UNSEALED_MB` (default 64), `SKEIN_SENDS` (default 500), `SKEIN_SEAL_MB` (default 64) and
//! `SKEIN_DIR` (default: under cargo's target directory).

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::sync::Arc;
use std::time::{Duration, Instant};

use benches::{Load, ScaledClock, Shards, ShardsOptions, Texts, cpu_time, env_number};
use sequencer::{Clock, Command, Outcome};

/// The same allocator as the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MB: f64 = 1e6;
/// Body size in bytes of the messages that stay only in the journal. Published journal results are for 200-byte
/// messages.
const UNSEALED_BODY_BYTES: usize = 200;
const RANDOM_READ_BYTES: usize = 64 << 10;

fn main() {
    match std::env::var("SKEIN_RESTART_PART").as_deref() {
        Ok("fill") => write_data_set(&data_dir_from_env()),
        Ok("start") => drop(measure_startup(&data_dir_from_env(), "start")),
        Ok("sends") => measure_cold_sends(&data_dir_from_env()),
        Ok("append") => append_unsealed_messages(&data_dir_from_env()),
        Ok("replay") => measure_journal_replay(&data_dir_from_env()),
        Ok("pass") => advance_past_dedup_window(&data_dir_from_env()),
        Ok("idle") => drop(measure_startup(&data_dir_from_env(), "idle")),
        _ => run_all_cases(),
    }
}

fn run_all_cases() {
    let root = match std::env::var_os("SKEIN_DIR") {
        Some(dir) => tempfile::tempdir_in(dir),
        None => tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")),
    };
    let root = root.expect("cannot create the data directory");
    for part in ["fill", "start", "start", "sends", "append", "replay", "replay", "pass", "idle", "idle"] {
        let program = std::env::current_exe().expect("a program");
        let ended =
            Process::new(program).env("SKEIN_RESTART_PART", part).env("SKEIN_RESTART_DIR", root.path()).status();
        assert!(ended.expect("cannot run the child process").success(), "{part} failed");
    }
}

fn data_dir_from_env() -> PathBuf {
    std::env::var_os("SKEIN_RESTART_DIR").expect("SKEIN_RESTART_DIR must be set by the parent process").into()
}

fn message_generator(body: usize) -> Load {
    Load::new(env_number("SKEIN_CONVERSATIONS", 100_000), Texts::single_of_size(body))
}

fn message_count() -> u64 {
    env_number("SKEIN_MESSAGES", 1_000_000)
}

fn shard_options() -> ShardsOptions {
    ShardsOptions {
        shards: 4,
        file_bytes: 64 << 20,
        seal_bytes: env_number("SKEIN_SEAL_MB", 64) << 20,
        merge_inputs: 16,
    }
}

fn new_clock() -> Arc<ScaledClock> {
    ScaledClock::new(10)
}

fn write_data_set(dir: &Path) {
    let (began, load) = (Instant::now(), message_generator(env_number("SKEIN_BODY", 8) as usize));
    let shards = Shards::open(dir, &shard_options(), &new_clock());
    shards.open_conversations(&load);
    let opened = began.elapsed();
    shards.send(&load, 0, message_count());
    shards.seal();
    let sent = began.elapsed() - opened;
    shards.settle();
    println!(
        "setup: {} conversations opened in {:.1} s, {} messages sent and sealed in {:.1} s, merged {:.1} s \
             later; {:.0} MB written",
        load.conversations(),
        opened.as_secs_f64(),
        message_count(),
        sent.as_secs_f64(),
        (began.elapsed() - opened - sent).as_secs_f64(),
        shards.written.total() as f64 / MB,
    );
    shards.close();
}

/// Opens the shards, and prints the wall-clock time, CPU time and memory needed to open them.
fn measure_startup(dir: &Path, name: &str) -> Shards {
    let memory = memory_bytes();
    let (began, cpu) = (Instant::now(), cpu_time());
    let shards = Shards::open(dir, &shard_options(), &new_clock());
    let (wall, cpu) = (began.elapsed(), cpu_time() - cpu);
    let now = memory_bytes();
    let grew = now.saturating_sub(memory);
    println!(
        "{name}: ready in {:.0} ms, {:.0} ms of CPU; memory grew by {:.1} MB, {:.0} B for each of {} conversations",
        wall.as_secs_f64() * 1e3,
        cpu.as_secs_f64() * 1e3,
        grew as f64 / MB,
        grew as f64 / message_generator(0).conversations() as f64,
        message_generator(0).conversations(),
    );
    shards
}

fn measure_cold_sends(dir: &Path) {
    let (clock, load) = (new_clock(), message_generator(8));
    let shards = Shards::open(dir, &shard_options(), &clock);
    let files = open_data_files(dir);
    let largest = files.iter().max_by_key(|file| file.metadata().map_or(0, |data| data.len())).expect("segments");
    let largest_bytes = largest.metadata().expect("a length").len();
    let [mut cold, mut hot, mut reads] = [Vec::new(), Vec::new(), Vec::new()];
    for n in 0..env_number("SKEIN_SENDS", 500) {
        let send = |which: u64| {
            // Use message numbers that the setup has not used. Both sends, the first with cold caches and the second
            // with warm ones, go to the same conversation.
            let mut send = load.message((1 << 40) + n, clock.now());
            send.client_msg_id.0 ^= u128::from(which) << 60;
            timed(|| execute(&shards, Command::Send(send)))
        };
        files.iter().for_each(benches::drop_cached);
        cold.push(send(0));
        hot.push(send(1));
        files.iter().for_each(benches::drop_cached);
        let at = n.wrapping_mul(0x9E37_79B9_7F4A_7C15) % largest_bytes.saturating_sub(RANDOM_READ_BYTES as u64).max(1);
        let mut bytes = vec![0; RANDOM_READ_BYTES];
        reads.push(timed(|| largest.read_exact_at(&mut bytes, at).expect("a read")));
    }
    let [cold, hot, read] = [cold, hot, reads].map(percentiles);
    println!(
        "sends: cold p50 {:.2} p99 {:.2} ms, hot p50 {:.2} p99 {:.2} ms, a read of 64 KiB p50 {:.2} p99 \
             {:.2} ms: cold p99 / (hot p99 + read p99) = {:.2} (target 1)",
        cold[0],
        cold[1],
        hot[0],
        hot[1],
        read[0],
        read[1],
        cold[1] / (hot[1] + read[1]),
    );
    shards.seal();
    shards.close();
}

/// Appends messages that stay only in the journal and are not sealed into segment files.
fn append_unsealed_messages(dir: &Path) {
    let (shards, load) = (Shards::open(dir, &shard_options(), &new_clock()), message_generator(UNSEALED_BODY_BYTES));
    let count = env_number("SKEIN_UNSEALED_MB", 64) * 1_000_000 / (UNSEALED_BODY_BYTES as u64 + 72);
    shards.send(&load, 1 << 41, (1 << 41) + count);
    // Close without sealing the journal entries into segment files, as after a crash.
    shards.close();
}

fn measure_journal_replay(dir: &Path) {
    let shards = measure_startup(dir, "replay");
    let records: u64 = shards.sequencer().shards().iter().map(|shard| shard.status().unsealed_records).sum();
    let bytes = records * (UNSEALED_BODY_BYTES as u64 + 72);
    println!(
        "replay: {records} messages, {:.1} MB of unsealed journal data; subtract the CPU time of the start case",
        bytes as f64 / MB
    );
    // Leave the data unchanged for the next run.
    shards.close();
}

/// Advances time past the deduplication window and writes all remaining entries to segment files. Afterwards, memory
/// holds only conversations and no message ids.
fn advance_past_dedup_window(dir: &Path) {
    let (clock, load) = (new_clock(), message_generator(8));
    let shards = Shards::open(dir, &shard_options(), &clock);
    for round in 0..2 {
        clock.skip(Duration::from_secs(600));
        for n in 0..1_000 {
            execute(&shards, Command::Send(load.message((1 << 42) + round * 1_000 + n, clock.now())));
        }
        shards.seal();
    }
    shards.settle();
    shards.close();
}

fn execute(shards: &Shards, command: Command) {
    let Command::Send(send) = &command else { unreachable!("only Send commands are executed here") };
    let shard = shards.sequencer().shard_of(send.conversation).clone();
    match shards.runtime().block_on(shard.execute(command)) {
        Ok(Outcome::Sent(_)) => {}
        other => panic!("{other:?}"),
    }
}

/// Opens the data files from which uncached state rows and records are read.
fn open_data_files(dir: &Path) -> Vec<File> {
    let mut files = Vec::new();
    let mut dirs = vec![dir.join("segments"), dir.join("store")];
    while let Some(next) = dirs.pop() {
        for entry in std::fs::read_dir(next).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => dirs.push(entry.path()),
                _ => files.extend(File::open(entry.path())),
            }
        }
    }
    files
}

fn timed(work: impl FnOnce()) -> Duration {
    let began = Instant::now();
    work();
    began.elapsed()
}

/// p50 and p99 in ms.
fn percentiles(mut times: Vec<Duration>) -> [f64; 2] {
    times.sort();
    [50, 99].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1e3)
}

/// Returns this process's private resident memory, excluding mapped files.
fn memory_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let mut pages = pages.split(' ').skip(1).map(|pages| pages.parse::<u64>().unwrap_or(0) * 4096);
    let [resident, shared] = [(); 2].map(|()| pages.next().unwrap_or(0));
    resident.saturating_sub(shared)
}
