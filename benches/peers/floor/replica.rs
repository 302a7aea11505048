//! The floor on one of three nodes. Each node leads one log for good, and has a replica of all three.
//!
//! A node gives its clients' messages to the logs in turn, so it forwards two in three. The leader replicates a message
//! while it syncs it, and tells the followers when it is committed.
//!
//! Invariant: a message is acknowledged and delivered only once two nodes have synced it.

use std::collections::VecDeque;
use std::mem;
use std::sync::mpsc::Sender;

use crate::Result;
use crate::command::{Command, Entry, PeerCommand, UNKNOWN};
use crate::connections::{ACK, Connections, Server};
use crate::journal::Block;

pub const NODES: usize = 3;

pub struct Replica {
    node: usize,
    /// The connection to each other node.
    peers: [Option<usize>; NODES],
    /// By the node that leads it.
    logs: [Log; NODES],
    /// How many entries of this node's log each node has synced.
    synced: [usize; NODES],
    next_log: usize,
    /// The messages of this round.
    block: Vec<u8>,
    journal: Sender<Block>,
}

#[derive(Default)]
struct Log {
    committed: usize,
    uncommitted: VecDeque<Effects>,
    has_grown: bool,
}

/// The ack and the delivery that this node's clients get when an entry is committed.
struct Effects {
    sender: Option<usize>,
    delivery: Option<(usize, Vec<u8>)>,
}

impl Replica {
    pub fn new(node: usize, journal: Sender<Block>) -> Replica {
        let (peers, logs, synced) = Default::default();
        Replica { node, peers, logs, synced, next_log: 0, block: Vec::new(), journal }
    }

    /// Introduces this node on a connection that it has opened.
    pub fn greet(&mut self, node: usize, connection: usize, connections: &mut Connections) -> Result<()> {
        self.execute_for_peer(connection, PeerCommand::Hello { node }, connections)?;
        self.send(node, PeerCommand::Hello { node: self.node }, connections)
    }

    fn execute_for_peer(&mut self, from: usize, command: PeerCommand<'_>, connections: &mut Connections) -> Result<()> {
        match command {
            PeerCommand::Hello { node } => {
                self.peers[node] = Some(from);
                connections.set_nonblocking(from)?;
            }
            PeerCommand::Forward { log, entry } if log == self.node => {
                self.append(log, entry, connections);
                self.send_to_followers(PeerCommand::Append { log, entry }, connections)?;
            }
            PeerCommand::Synced { log, node, length } if log == self.node => self.synced[node] = length,
            PeerCommand::Forward { log, .. } | PeerCommand::Synced { log, .. } => {
                self.send(log, command, connections)?
            }
            PeerCommand::Append { log, entry } => self.append(log, entry, connections),
            PeerCommand::Commit { log, length } => self.logs[log].commit(length, connections)?,
        }
        Ok(())
    }

    fn append(&mut self, log: usize, entry: Entry<'_>, connections: &Connections) {
        let sender = (entry.origin % NODES == self.node).then_some(entry.origin / NODES);
        let delivery = connections.subscriber(entry.channel).map(|subscriber| (subscriber, entry.message.to_vec()));
        self.logs[log].uncommitted.push_back(Effects { sender, delivery });
        self.logs[log].has_grown = true;
        self.block.extend_from_slice(entry.message);
    }

    fn submit_block(&mut self) -> Result<()> {
        let mut notice = Vec::new();
        for (leader, log) in self.logs.iter_mut().enumerate() {
            if mem::take(&mut log.has_grown) {
                let length = log.committed + log.uncommitted.len();
                PeerCommand::Synced { log: leader, node: self.node, length }.put(&mut notice)?;
            }
        }
        if !notice.is_empty() {
            self.journal.send(Block { messages: mem::take(&mut self.block), notice })?;
        }
        Ok(())
    }

    fn send_to_followers(&self, command: PeerCommand<'_>, connections: &mut Connections) -> Result<()> {
        (0..NODES).filter(|node| *node != self.node).try_for_each(|node| self.send(node, command, connections))
    }

    fn send(&self, node: usize, command: PeerCommand<'_>, connections: &mut Connections) -> Result<()> {
        command.put(connections.output(self.peers[node].ok_or("a replica has not connected")?))
    }
}

impl Server for Replica {
    fn execute(&mut self, from: usize, command: Command<'_>, connections: &mut Connections) -> Result<()> {
        match command {
            // The `PUBLISH` that follows has the same message, and also its receiver.
            Command::Store { .. } => Ok(()),
            Command::Publish { channel, message } => {
                self.next_log = (self.next_log + 1) % NODES;
                let entry = Entry { origin: from * NODES + self.node, channel, message };
                self.execute_for_peer(from, PeerCommand::Forward { log: self.next_log, entry }, connections)
            }
            Command::Peer(command) => self.execute_for_peer(from, command, connections),
            _ => Err(UNKNOWN.into()),
        }
    }

    fn finish_round(&mut self, connections: &mut Connections) -> Result<()> {
        self.submit_block()?;
        let mut synced = self.synced;
        synced.sort_unstable();
        let (log, length) = (self.node, synced[NODES / 2]);
        if length > self.logs[log].committed {
            self.send_to_followers(PeerCommand::Commit { log, length }, connections)?;
            self.logs[log].commit(length, connections)?;
        }
        Ok(())
    }
}

impl Log {
    fn commit(&mut self, length: usize, connections: &mut Connections) -> Result<()> {
        let count = length - mem::replace(&mut self.committed, length);
        for Effects { sender, delivery } in self.uncommitted.drain(..count) {
            sender.map_or(Ok(()), |sender| connections.queue(sender, ACK))?;
            delivery.map_or(Ok(()), |(subscriber, message)| connections.queue(subscriber, &message))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;
    use std::sync::mpsc::{Receiver, channel};

    use super::*;

    /// A replica with one client, whose journal syncs only on request.
    struct Node {
        replica: Replica,
        connections: Connections,
        blocks: Receiver<Block>,
        client: UnixStream,
    }

    impl Node {
        fn join(earlier: &mut [Node]) -> Result<Node> {
            let ((journal, blocks), (client, socket)) = (channel(), pair()?);
            let (mut replica, mut connections) = (Replica::new(earlier.len(), journal), Connections::new());
            connections.add(socket);
            for (node, peer) in earlier.iter_mut().enumerate() {
                let (near, far) = pair()?;
                peer.connections.add(far);
                replica.greet(node, connections.add(near), &mut connections)?;
            }
            Ok(Node { replica, connections, blocks, client })
        }

        fn run_round(&mut self) -> Result<()> {
            (0..NODES).try_for_each(|index| self.connections.read(index, &mut self.replica))?;
            self.replica.finish_round(&mut self.connections)?;
            assert!(self.connections.flush());
            Ok(())
        }

        fn sync(&mut self) -> Result<()> {
            let block = self.blocks.try_recv()?;
            assert_eq!(block.messages, b"abc");
            Ok(self.client.write_all(&block.notice)?)
        }

        fn output(&mut self) -> String {
            let mut buffer = [0; 100];
            let length = self.client.read(&mut buffer).unwrap_or(0);
            String::from_utf8_lossy(&buffer[..length]).into()
        }
    }

    fn pair() -> Result<(UnixStream, UnixStream)> {
        let (near, far) = UnixStream::pair()?;
        near.set_nonblocking(true)?;
        far.set_nonblocking(true)?;
        Ok((near, far))
    }

    /// Runs more rounds than a message has hops, and returns what each client got.
    fn settle(nodes: &mut [Node]) -> Result<Vec<String>> {
        (0..5).try_for_each(|_| nodes.iter_mut().try_for_each(Node::run_round))?;
        Ok(nodes.iter_mut().map(Node::output).collect())
    }

    #[test]
    fn a_message_is_acknowledged_and_delivered_once_any_two_nodes_have_synced_it() -> Result<()> {
        for first in 0..NODES {
            let mut nodes = Vec::new();
            for _ in 0..NODES {
                let node = Node::join(&mut nodes)?;
                nodes.push(node);
            }
            nodes[2].client.write_all(b"SUBSCRIBE to\r\n")?;
            settle(&mut nodes)?;
            nodes[0].client.write_all(b"XADD c * m abc\r\nPUBLISH to abc\r\n")?;
            assert_eq!(settle(&mut nodes)?, [""; NODES]);
            for (node, outputs) in (first..).zip([[""; NODES], ["$3\r\n1-1\r\n", "", "$3\r\nabc\r\n"], [""; NODES]]) {
                nodes[node % NODES].sync()?;
                assert_eq!(settle(&mut nodes)?, outputs);
            }
        }
        Ok(())
    }
}
