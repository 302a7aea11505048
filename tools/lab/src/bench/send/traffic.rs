//! Coordinates the senders in this process with the receivers in the helper process.

use std::time::Duration;

use anyhow::bail;

use super::plan::{MessageTexts, ReceiverCommand, ReceiverPlan, Window};
use super::receiver::{ReceiverMessage, ReceiverReport};
use super::sender::{LoadParameters, Senders};
use super::setup::Participants;
use super::{Args, setup};
use crate::bench::helper::HelperProcess;
use crate::bench::target::Target;
use crate::common::exit::Failure;
use crate::load::endpoint::Endpoint;

/// Timeout for the receivers to connect and catch up, and at the end of the run to receive the messages still in
/// flight.
const RECEIVERS_TIMEOUT: Duration = Duration::from_secs(120);

/// The simulated senders and receivers that generate a benchmark's load.
pub struct SendersAndReceivers {
    /// The simulated clients that send the messages. They run in this process.
    pub senders: Senders,
    other: HelperProcess<ReceiverMessage>,
}

impl SendersAndReceivers {
    /// Connects all senders and receivers, without sending yet.
    pub fn open(
        args: &Args,
        load: LoadParameters,
        participants: &Participants,
        servers: &[Endpoint],
    ) -> anyhow::Result<SendersAndReceivers> {
        let plan = ReceiverPlan {
            servers: servers.to_vec(),
            receivers: participants.receivers.clone(),
            pairs: participants.pairs.clone(),
            texts: args.texts.clone(),
            receipts_ms: args.receipts_ms,
            websocket: load.websocket,
        };
        let other = HelperProcess::start("receive", &plan)?;
        let ReceiverMessage::Ready = other.receive(RECEIVERS_TIMEOUT)? else {
            bail!("the receiving process exited before the run began")
        };
        let texts = MessageTexts::open(args.texts.as_deref())?;
        let senders = Senders::connect(servers, &participants.senders, participants.pairs.clone(), texts, load)?;
        Ok(SendersAndReceivers { senders, other })
    }

    /// Like `open`, but first creates its own accounts and conversations, so that this traffic can run alongside
    /// another workload.
    pub fn beside(args: &Args, target: &Target, servers: &[Endpoint]) -> Result<SendersAndReceivers, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let participants =
            runtime.block_on(setup::prepare(&target.admin, &target.globals, args.connections, args.conversations))?;
        Ok(SendersAndReceivers::open(args, args.load_parameters()?, &participants, servers)?)
    }

    /// Returns the receiver's process id.
    pub fn receiver(&self) -> u32 {
        self.other.pid()
    }

    /// Asks the receiver process to include the latency of every message in its report.
    pub fn record_every_latency(&mut self) -> anyhow::Result<()> {
        self.other.send(&ReceiverCommand::KeepEach)
    }

    /// Sends from now until the measurement window ends, and waits until every message is received.
    pub fn run(&mut self, window: Window, at_edges: impl FnMut()) -> anyhow::Result<ReceiverReport> {
        self.other.send(&ReceiverCommand::Begin(window))?;
        self.senders.run(window, at_edges, None)?;
        self.other.send(&ReceiverCommand::Finish(self.senders.acked().to_vec()))?;
        match self.other.receive(RECEIVERS_TIMEOUT)? {
            ReceiverMessage::Report(report) => Ok(report),
            ReceiverMessage::Ready => bail!("the receiving process reported ready twice"),
        }
    }
}
