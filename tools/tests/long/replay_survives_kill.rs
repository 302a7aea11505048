//! Tests durability. The real server is killed with SIGKILL three times while a replay is 20 to 80 % done, and must end
//! up storing the input byte for byte.
//!
//! `TEST_SEED` repeats a run. `TEST_CHAT` names another input file, which is replayed at full speed.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::support::process::KillOnDrop;
use crate::support::test_node::TestNode;

/// How many times the server is killed, each time at a different stage of the replay.
const KILL_COUNT: usize = 3;
/// Number of copies of the sample chat to replay, each as separate conversations between the same users.
const SAMPLE_CHAT_COPIES: usize = 10;
/// Replay rate in messages per second, slow enough that all three kills happen during the replay.
const REPLAY_MESSAGES_PER_SECOND: &str = "1500";

#[test]
fn a_replay_verifies_though_the_server_is_killed_three_times() {
    let seed = std::env::var("TEST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20_261_123);
    let mut rng = SmallRng::seed_from_u64(seed);
    // Seal every second, so that restarts load segments and kills interrupt seals.
    let mut server =
        TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&["--set=sequencer.seal_age=1s"]);
    server.start();
    let mut replay = start_replay(&server);

    let mut points: Vec<u32> = (0..KILL_COUNT as u32).map(|kill| 20 + kill * 20 + rng.random_range(0..19)).collect();
    points.reverse();
    eprintln!("seed {seed}: killing at {points:?} % (from the last)");
    for line in BufReader::new(replay.0.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        let Some(percent) = parse_progress_percent(&line) else {
            eprintln!("{line}");
            continue;
        };
        if points.last().is_some_and(|&point| percent >= point) && percent <= 80 {
            points.pop();
            // Kill the server at a random time after the replay prints its progress line.
            std::thread::sleep(Duration::from_millis(rng.random_range(0..60)));
            server.kill();
            std::thread::sleep(Duration::from_millis(rng.random_range(0..300)));
            server.start();
        }
    }
    let status = replay.0.wait().unwrap();
    let mut figures = String::new();
    replay.0.stdout.take().unwrap().read_to_string(&mut figures).unwrap();
    eprintln!("{figures}");
    assert!(points.is_empty(), "the replay was over before the last kill");
    assert!(status.success(), "{status}");
    let figures: serde_json::Value = serde_json::from_str(&figures).unwrap();
    assert_eq!((&figures["mismatches"], &figures["verified"]), (&0.into(), &figures["messages"]));
    assert!(figures["connections_lost"].as_u64().unwrap() > 0, "nobody noticed the kills");
}

fn start_replay(server: &TestNode) -> KillOnDrop {
    let mut command = server.skein(&["replay", "-o", "json"]);
    match std::env::var_os("TEST_CHAT") {
        Some(file) => command.arg(file),
        None => command.arg(write_sample_copies(server.dir.path())).args(["--rate", REPLAY_MESSAGES_PER_SECOND]),
    };
    command.arg("--data-dir").arg(server.data());
    KillOnDrop(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

/// Writes a chat file with `SAMPLE_CHAT_COPIES` interleaved copies of the sample, each with its own conversations.
fn write_sample_copies(dir: &Path) -> PathBuf {
    let sample = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/sample/sample.jsonl")).unwrap();
    let path = dir.join("chat.jsonl");
    let mut file = std::io::BufWriter::new(std::fs::File::create(&path).unwrap());
    for line in sample.lines() {
        for copy in 0..SAMPLE_CHAT_COPIES {
            let copied = line.replacen("\"conversation\": \"", &format!("\"conversation\": \"{copy}-"), 1);
            writeln!(file, "{copied}").unwrap();
        }
    }
    file.flush().unwrap();
    path
}

fn parse_progress_percent(line: &str) -> Option<u32> {
    line.strip_prefix("replay: ")?.strip_suffix(" %")?.parse().ok()
}
