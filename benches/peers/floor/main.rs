//! The floor: the least work that a durable relay can do, as a reference for the race. It answers the Redis load.
//!
//! One thread works in rounds. It reads the sockets that have input, writes and syncs their messages as one block, and
//! only then writes the acks and deliveries. It checks nothing, and cannot read a message back.
//!
//! This program uses only the standard library, and is not a Cargo package: `rustc -O --edition 2024 main.rs`.

#![deny(unsafe_code)]

mod command;
#[allow(unsafe_code)]
#[path = "../load/epoll.rs"]
mod epoll;
mod journal;
mod relay;

use std::net::{Ipv4Addr, TcpListener};

use epoll::Epoll;
use journal::Journal;
use relay::Relay;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const NO_TIMEOUT: i32 = -1;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [port, file] = &arguments[..] else { return Err("usage: floor PORT NEW_FILE".into()) };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.parse()?))?;
    let relay = Relay::new(Journal::create(file)?);
    println!("floor is ready");
    serve(&listener, relay)
}

/// In the epoll set, the listener has index 0 and the connections follow it.
fn serve(listener: &TcpListener, mut relay: Relay) -> Result<()> {
    let mut epoll = Epoll::watch([listener])?;
    loop {
        let mut accepted = None;
        for index in epoll.wait(NO_TIMEOUT)? {
            match index.checked_sub(1) {
                Some(connection) => relay.read(connection)?,
                None => accepted = Some(listener.accept()?.0),
            }
        }
        relay.finish_round()?;
        if let Some(socket) = accepted {
            socket.set_nodelay(true)?;
            epoll.add(&socket)?;
            relay.add(socket);
        }
    }
}
