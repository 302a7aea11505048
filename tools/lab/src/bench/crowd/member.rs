//! One simulated client of a benchmark: its connection and its session cursor (its sync position).

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::Bytes;
use gateway::wire::operation::Operation;
use gateway::wire::proto;

use crate::load::accounts::client_name;
use crate::load::endpoint::Endpoint;
use crate::load::link::Link;

/// Connections per source address. Each address has about 28,000 ephemeral ports.
const CONNECTIONS_PER_ADDRESS: usize = 1000;

/// The connection state of a simulated client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConnectionState {
    /// Not connected.
    #[default]
    Away,
    /// The member is connecting or catching up. The value is the time, in nanoseconds, at which it was scheduled to
    /// connect.
    Coming(u64),
    /// The simulated member is connected and has caught up on missed records.
    Here,
}

/// One simulated client of a benchmark.
#[derive(Default)]
pub struct Member {
    /// The member's connection, if it is open.
    pub link: Option<Link>,
    /// The member's connection state.
    pub place: ConnectionState,
    /// Whether the socket is being polled for writability. That is the case while output is waiting to be written.
    pub watching_writes: bool,
    /// Whether this simulated client is reconnecting, and so has a sync cursor from an earlier connection.
    pub returns: bool,
    /// The session cursor: the client's sync position in each shard, as (shard slot, position).
    steps: Vec<(u32, u64)>,
}

impl Member {
    /// Starts connecting. `hello` is buffered until the connection is established.
    pub fn begin(
        &mut self,
        server: &Endpoint,
        number: usize,
        far: bool,
        hello: &proto::Hello,
    ) -> io::Result<&mut Link> {
        let mut link = Link::begin(server, source_address(server.address, number), far)?;
        link.outbox.put(Operation::Hello, 1, hello);
        self.watching_writes = true;
        Ok(self.link.insert(link))
    }

    /// Advances the client's sync position for one shard to `value`. `slot` is the number that identifies the shard in
    /// the client's cursor.
    pub fn advance_cursor(&mut self, (slot, value): (u32, u64)) {
        match self.steps.iter_mut().find(|(known, _)| *known == slot) {
            Some(step) => step.1 = value,
            None => self.steps.push((slot, value)),
        }
    }

    /// Closes the connection.
    pub fn leave(&mut self) {
        self.link = None;
        self.place = ConnectionState::Away;
        self.returns = !self.steps.is_empty();
    }

    /// Builds the member's hello request.
    pub fn hello(&self, token: &str, history: &Bytes) -> proto::Hello {
        let steps = self.steps.iter().map(|&(slot, value)| proto::CursorStep { slot, value }).collect();
        proto::Hello {
            version: 1,
            token: token.into(),
            device: "bench-crowd".into(),
            client: client_name(),
            cursor: self.returns.then(|| proto::Cursor { history: history.clone(), steps }),
            attach: true,
            // Request message bodies only on a reconnect. On the first connect, the history of a large group would be a
            // lot of data.
            bodies: self.returns,
            ..proto::Hello::default()
        }
    }
}

/// Returns the source address for connection `number`: one of many loopback addresses, if the server is local.
fn source_address(server: SocketAddr, number: usize) -> Option<IpAddr> {
    let address = (number / CONNECTIONS_PER_ADDRESS) as u32 + 1;
    let ours = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 1, 0, 0)) + address);
    (server.is_ipv4() && server.ip().is_loopback()).then_some(ours.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_members_connect_from_many_source_addresses() {
        let here = "127.0.0.1:7400".parse().unwrap();
        let from = |number| source_address(here, number).unwrap().to_string();
        assert_eq!(
            [from(0), from(999), from(1000), from(300_000)],
            ["127.1.0.1", "127.1.0.1", "127.1.0.2", "127.1.1.45"]
        );
        assert_eq!(source_address("10.0.0.5:7400".parse().unwrap(), 5), None);
    }

    #[test]
    fn a_reconnecting_member_sends_its_cursor() {
        let mut member = Member::default();
        assert_eq!(member.hello("t", &Bytes::new()).cursor, None);
        [(2, 5), (0, 1), (2, 9)].into_iter().for_each(|step| member.advance_cursor(step));
        member.leave();
        let cursor = member.hello("t", &Bytes::from_static(b"h")).cursor.unwrap();
        let steps: Vec<_> = cursor.steps.iter().map(|step| (step.slot, step.value)).collect();
        assert_eq!((&cursor.history[..], steps), (&b"h"[..], vec![(2, 9), (0, 1)]));
    }
}
