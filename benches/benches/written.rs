//! Write amplification by component: `cargo bench --bench written`.
//!
//! Messages with chat texts, spread evenly over conversations, are written to a node's shards on a real disk, then
//! sealed into segment files and compacted. The file layer counts every byte written. A message's raw size is its
//! 72-byte header plus its body. The target is to write at most 2.4 times the raw size with level 1 compaction, and 2.9
//! times with level 2.
//!
//! All sizes are a sixteenth of a real server's, with the same proportions: a journal file holds one seal's worth of
//! entries for every shard, and one compaction merges 16 segments. The byte counts depend neither on the machine nor on
//! its other load. Zero-filling new journal files is only a startup cost, since files are recycled afterwards, so the
//! printed table lists those bytes separately.
//!
//! Variables: `SKEIN_RAW_MB` (default 1,024), `SKEIN_CONVERSATIONS` (default 20,000), `SKEIN_CHAT` (a chat file) and
//! `SKEIN_MERGE_INPUTS` (default 16).

use std::path::Path;

use benches::{Load, ScaledClock, Shards, ShardsOptions, Texts, env_number};
use logstore::io::Part;

const MB: u64 = 1_000_000;
const WRITE_AMPLIFICATION_TARGET: f64 = 2.4;
const LEVEL_2_WRITE_AMPLIFICATION_TARGET: f64 = 2.9;

fn main() {
    let root =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("cannot create a temporary directory under target/");
    let raw_bytes = env_number("SKEIN_RAW_MB", 1024) * MB;
    let load = Load::new(env_number("SKEIN_CONVERSATIONS", 20_000), Texts::load_chat_sample());
    let merge_inputs = env_number("SKEIN_MERGE_INPUTS", 16) as usize;
    let options = ShardsOptions { shards: 4, file_bytes: 4 << 20, seal_bytes: 4 << 20, merge_inputs };
    measure_write_amplification(root.path(), &options, &load, raw_bytes);
}

fn measure_write_amplification(root: &Path, options: &ShardsOptions, load: &Load, raw_bytes: u64) {
    let clock = ScaledClock::new(100);
    let shards = Shards::open(root, options, &clock);
    shards.open_conversations(load);
    shards.seal();
    let before = Part::ALL.map(|part| shards.written.bytes(part));
    let (mut sent, mut raw) = (0, 0);
    while raw < raw_bytes {
        raw += shards.send(load, sent, sent + 100_000);
        sent += 100_000;
        // Without this pause, compactions would not start until the load ends, and would be fewer and larger than on a
        // real server.
        shards.wait_for_background_work();
    }
    shards.seal();
    shards.advance_past_dedup_window();
    shards.settle();
    let after = Part::ALL.map(|part| shards.written.bytes(part));
    print_results(load, sent, raw, &before, &after);
    let seals: u64 =
        shards.sequencer().shards().iter().map(|shard| shard.read(|state, _| state.generation() - 1)).sum();
    println!("{seals} segments sealed in {} shards", options.shards);
    shards.close();
}

type BytesWrittenByComponent = [u64; Part::ALL.len()];

fn print_results(load: &Load, sent: u64, raw: u64, before: &BytesWrittenByComponent, after: &BytesWrittenByComponent) {
    println!(
        "{sent} messages of {:.0} B raw in {} conversations: {:.0} MB raw",
        raw as f64 / sent as f64,
        load.conversations(),
        raw as f64 / MB as f64
    );
    let ratio = |bytes: u64| bytes as f64 / raw as f64;
    let mut total = 0;
    for (place, part) in Part::ALL.into_iter().enumerate() {
        let bytes = after[place] - before[place];
        total += bytes;
        println!("{:<20} {:>10.1} MB {:>7.3} x raw", part.name(), bytes as f64 / MB as f64, ratio(bytes));
    }
    let of = |part: Part| after[part as usize] - before[part as usize];
    let gate = if of(Part::MergesL2) > 0 { LEVEL_2_WRITE_AMPLIFICATION_TARGET } else { WRITE_AMPLIFICATION_TARGET };
    let verdict = if ratio(total) <= gate { "met" } else { "MISSED" };
    println!(
        "{:<20} {:>10.1} MB {:>7.3} x raw (target {gate}: {verdict})",
        "all",
        total as f64 / MB as f64,
        ratio(total)
    );
    println!("{:<20} {:>10} {:>10.3} x raw", "all but zeros", "", ratio(total - of(Part::JournalZeros)));
}
