//! The floor on one node.
//!
//! Invariant: a round's messages are synced, as one block, before its acks and deliveries are written.

use crate::Result;
use crate::command::{Command, UNKNOWN};
use crate::connections::{ACK, Connections, Server};
use crate::journal::Journal;

pub struct Relay {
    journal: Journal,
}

impl Relay {
    pub fn new(journal: Journal) -> Relay {
        Relay { journal }
    }
}

impl Server for Relay {
    fn execute(&mut self, from: usize, command: Command<'_>, connections: &mut Connections) -> Result<()> {
        match command {
            Command::Store { message } => {
                self.journal.append(message);
                connections.queue(from, ACK)
            }
            Command::Publish { channel, message } => {
                connections.queue(connections.subscriber(channel).ok_or("a channel has no subscriber")?, message)
            }
            _ => Err(UNKNOWN.into()),
        }
    }

    fn finish_round(&mut self, _: &mut Connections) -> Result<()> {
        Ok(self.journal.sync()?)
    }
}
