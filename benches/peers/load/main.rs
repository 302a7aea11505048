//! Load generator for Redis and NATS. It sends the load of `skein bench send`: 200-byte messages, each of which is
//! stored, acknowledged, and delivered to another connection.
//!
//! As in `skein bench send`, one thread serves all sending connections and another serves all receiving ones. The
//! result is one JSON object on stdout, with the field names of `skein bench send` where they apply.
//!
//! This program uses only the standard library, and is not a Cargo package: `rustc -O --edition 2024 main.rs`.

#![deny(unsafe_code)]

mod connection;
#[allow(unsafe_code)]
mod epoll;
mod message;
mod nats;
mod options;
mod peer;
mod receivers;
mod redis;
mod schedule;
mod senders;
mod steal;

use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use nats::Nats;
use options::{Options, PeerKind, USAGE};
use peer::Peer;
use receivers::{Deliveries, Receivers};
use redis::Redis;
use schedule::Schedule;
use senders::{Counts, Senders};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Time for the nodes of a cluster to learn of each other's subscriptions.
const SUBSCRIPTION_DELAY: Duration = Duration::from_millis(200);

fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let report = match options.peer {
        PeerKind::Redis => run(Redis, &options),
        PeerKind::Nats => run(Nats, &options),
    };
    println!("{}", report.unwrap_or_else(fail));
    ExitCode::SUCCESS
}

fn run<P: Peer>(peer: P, options: &Options) -> Result<String> {
    peer.prepare(&options.ports)?;
    let receivers = Receivers::connect(peer, options)?;
    let senders = Senders::connect(peer, options)?;
    thread::sleep(SUBSCRIPTION_DELAY);

    let schedule = Schedule::starting_now(options);
    let acked = Arc::new(OnceLock::new());
    let expected = Arc::clone(&acked);
    let receiving = thread::spawn(move || receivers.run(schedule, &expected).unwrap_or_else(fail));
    let Options { warmup, seconds, .. } = *options;
    let watching = thread::spawn(move || steal::share_after(warmup, seconds));
    let counts = senders.run(schedule)?;
    acked.get_or_init(|| counts.acked);
    let deliveries = receiving.join().map_err(|_| "the receiving thread panicked")?;
    let stolen = watching.join().map_err(|_| "the thread that reads the steal time panicked")??;
    Ok(to_json(&counts, deliveries, seconds, stolen))
}

/// Ends the program from either thread, because the other one's figures would be meaningless.
fn fail<T>(error: Box<dyn std::error::Error + Send + Sync>) -> T {
    eprintln!("{error}");
    std::process::exit(1)
}

fn to_json(counts: &Counts, mut deliveries: Deliveries, seconds: f64, stolen: f64) -> String {
    let latency = deliveries.percentile_ms(0.5).zip(deliveries.percentile_ms(0.99));
    let fields = [
        ("sends_per_s", (counts.acked_in_window as f64 / seconds).to_string()),
        ("deliveries_per_s", (deliveries.received_in_window as f64 / seconds).to_string()),
        ("send_to_receive_ms", latency.map_or("null".into(), |(p50, p99)| format!(r#"{{"p50":{p50},"p99":{p99}}}"#))),
        ("cpu", format!(r#"{{"stolen":{stolen}}}"#)),
        ("refused", counts.refused.to_string()),
        ("unsent", counts.unsent.to_string()),
    ];
    format!("{{{}}}", fields.map(|(name, value)| format!(r#""{name}":{value}"#)).join(","))
}
