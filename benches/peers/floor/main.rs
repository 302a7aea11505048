//! The floor: the least work that a durable relay can do, as a reference for the race. It answers the Redis load.
//!
//! One thread works in rounds. It reads the sockets that have input, and then writes once to each that has output. It
//! runs as a [`Relay`] on its own, or as a [`Replica`] among three. It checks nothing, and cannot read a message back.
//!
//! This program uses only the standard library, and is not a Cargo package: `rustc -O --edition 2024 main.rs`.

#![deny(unsafe_code)]

mod command;
mod connections;
#[allow(unsafe_code)]
#[path = "../load/epoll.rs"]
mod epoll;
mod journal;
mod relay;
mod replica;

use std::net::{Ipv4Addr, TcpListener, TcpStream};

use connections::{Connections, Server};
use epoll::Epoll;
use journal::Journal;
use relay::Relay;
use replica::{NODES, Replica};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str = "usage: floor PORT NEW_FILE [--replica [PORT_OF_AN_EARLIER_REPLICA]...]";
const NO_TIMEOUT: i32 = -1;
const WRITE_RETRY_MS: i32 = 1;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [port, file, rest @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.parse()?))?;
    match rest {
        [] => serve(&listener, Connections::new(), Relay::new(Journal::create(file)?)),
        [flag, earlier @ ..] if flag == "--replica" && earlier.len() < NODES => {
            serve_as_replica(&listener, Journal::create(file)?, earlier)
        }
        _ => Err(USAGE.into()),
    }
}

fn serve_as_replica(listener: &TcpListener, journal: Journal, earlier_ports: &[String]) -> Result<()> {
    let (blocks, notices) = journal.sync_in_background()?;
    let (mut connections, mut replica) = (Connections::new(), Replica::new(earlier_ports.len(), blocks));
    connections.add(notices);
    for (node, port) in earlier_ports.iter().enumerate() {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port.parse()?))?;
        socket.set_nodelay(true)?;
        replica.greet(node, connections.add(socket), &mut connections)?;
    }
    serve(listener, connections, replica)
}

/// In the epoll set, the listener has index 0 and the connections follow it.
fn serve(listener: &TcpListener, mut connections: Connections, mut server: impl Server) -> Result<()> {
    let mut epoll = Epoll::watch([listener])?;
    connections.sockets().try_for_each(|socket| epoll.add(socket))?;
    println!("floor is ready");
    loop {
        let mut accepted = None;
        for index in epoll.wait(if connections.flush() { NO_TIMEOUT } else { WRITE_RETRY_MS })? {
            match index.checked_sub(1) {
                Some(connection) => connections.read(connection, &mut server)?,
                None => accepted = Some(listener.accept()?.0),
            }
        }
        server.finish_round(&mut connections)?;
        if let Some(socket) = accepted {
            socket.set_nodelay(true)?;
            epoll.add(&socket)?;
            connections.add(socket);
        }
    }
}
