//! The command line.

use std::str::FromStr;

use crate::Result;

pub const USAGE: &str = "\
usage: load redis|nats --ports PORT[,PORT..] [--connections N] [--conversations N] [--batch N] [--rate N|max]
            [--seconds S] [--warmup S]";

#[derive(Clone, Copy)]
pub enum PeerKind {
    Redis,
    Nats,
}

/// The options have the meanings and defaults of those of `skein bench send`.
pub struct Options {
    pub peer: PeerKind,
    /// The client port of each node, on 127.0.0.1.
    pub ports: Vec<u16>,
    /// Half of the connections send, and half receive.
    pub connections: usize,
    pub conversations: usize,
    /// Messages that are written together in a closed loop.
    pub batch: u64,
    /// Messages per second in an open loop, or `None` for a closed loop.
    pub rate: Option<u64>,
    pub seconds: f64,
    pub warmup: f64,
}

impl Options {
    pub fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options> {
        let peer = match arguments.next().as_deref() {
            Some("redis") => PeerKind::Redis,
            Some("nats") => PeerKind::Nats,
            _ => return Err("the first argument must be redis or nats".into()),
        };
        let mut options = Options::defaults(peer);
        while let Some(name) = arguments.next() {
            let value = arguments.next().ok_or_else(|| format!("{name} needs a value"))?;
            options.set(&name, &value)?;
        }
        options.check()?;
        Ok(options)
    }

    /// The number of senders. Each has one receiver.
    pub fn senders(&self) -> usize {
        self.connections / 2
    }

    /// The port of node number `node`, counting in a circle.
    pub fn port(&self, node: usize) -> u16 {
        self.ports[node % self.ports.len()]
    }

    fn defaults(peer: PeerKind) -> Options {
        let ports = Vec::new();
        Options { peer, ports, connections: 16, conversations: 1000, batch: 64, rate: None, seconds: 5.0, warmup: 1.0 }
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        match name {
            "--ports" => self.ports = value.split(',').map(|port| number(name, port)).collect::<Result<_>>()?,
            "--connections" => self.connections = number(name, value)?,
            "--conversations" => self.conversations = number(name, value)?,
            "--batch" => self.batch = number(name, value)?,
            "--rate" if value == "max" => self.rate = None,
            "--rate" => self.rate = Some(number(name, value)?),
            "--seconds" => self.seconds = number(name, value)?,
            "--warmup" => self.warmup = number(name, value)?,
            _ => return Err(format!("unknown option {name}").into()),
        }
        Ok(())
    }

    fn check(&self) -> Result<()> {
        let rules = [
            (!self.ports.is_empty(), "--ports is required"),
            (self.senders() > 0, "--connections must be at least 2"),
            (self.conversations >= self.senders(), "--conversations must be at least half of --connections"),
            (self.batch > 0 && self.rate != Some(0), "--batch and --rate must be at least 1"),
            (self.rate.is_none() || self.batch == 1, "an open loop needs --batch 1"),
            (self.seconds.is_finite() && self.seconds > 0.0, "--seconds must be above 0"),
            (self.warmup.is_finite() && self.warmup >= 0.0, "--warmup must not be negative"),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, rule)| Err(rule.into()))
    }
}

fn number<T: FromStr>(name: &str, value: &str) -> Result<T> {
    value.parse().map_err(|_| format!("invalid value for {name}: {value}").into())
}
