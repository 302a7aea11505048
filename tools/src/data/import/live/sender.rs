//! Sends the steps of an import (`Import` commands) in order, batching as many as fit in a request.
//!
//! Invariants: only one request is in flight. The import ends as soon as the server refuses a command.

use gateway::client::{Connection, IMPORT_BYTES_MAX};
use sequencer::{Command, Import, encoded_len};

use crate::common::exit::Failure;

/// Buffers import commands and sends them in batches.
pub struct Sender<'a> {
    connection: &'a Connection,
    steps: Vec<Import>,
    bytes: usize,
}

/// Returns the encoded size of an import command.
pub fn encoded_import_len(step: &Import) -> usize {
    encoded_len(&Command::Import(Box::new(step.clone())))
}

impl<'a> Sender<'a> {
    /// Creates a sender with an empty buffer.
    pub fn new(connection: &'a Connection) -> Sender<'a> {
        Sender { connection, steps: Vec::new(), bytes: 0 }
    }

    /// Buffers an import command, first flushing the buffer if the command does not fit.
    pub async fn add(&mut self, step: Import) -> Result<(), Failure> {
        let bytes = encoded_import_len(&step);
        if self.bytes + bytes > IMPORT_BYTES_MAX {
            self.flush().await?;
        }
        self.steps.push(step);
        self.bytes += bytes;
        Ok(())
    }

    /// Sends the buffered import commands and waits until they are in the cluster's log.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        let steps = std::mem::take(&mut self.steps);
        self.bytes = 0;
        if steps.is_empty() {
            return Ok(());
        }
        let named: Vec<String> = steps.iter().map(describe_step).collect();
        let refused = self.connection.import(steps).await?;
        match refused.into_iter().next() {
            None => Ok(()),
            Some((position, refusal)) => {
                let step = named.get(position).map_or("a step", String::as_str);
                Err(Failure::Refused(anyhow::anyhow!(
                    "{step}: {refusal}; the data imported so far is hidden: run the same command to resume, or add \
                     --abort to discard it"
                )))
            }
        }
    }
}

fn describe_step(step: &Import) -> String {
    match step {
        Import::Ids { .. } => "the highest ids used in the input".to_owned(),
        Import::Account { user, row } => format!("account {user} ({})", row.name),
        Import::ExternalId { user, .. } => format!("the external id of account {user}"),
        Import::Name { name, row } => format!("name {name} of account {}", row.user),
        Import::Relation { user, peer, .. } => format!("relation of {user} to {peer}"),
        Import::Contact { user, peer, .. } => format!("contact {peer} of account {user}"),
        Import::Plain(step) => format!("a step for {}", step.place()),
        Import::Begin { conversation, .. } => format!("conversation {conversation}"),
        Import::Members { conversation, .. } => format!("members of conversation {conversation}"),
        Import::Changes { conversation, .. } => format!("edits and reactions of conversation {conversation}"),
        Import::Ban { conversation, user, .. } => format!("the ban of {user} from conversation {conversation}"),
        Import::Paged { conversation, .. } => format!("recalled or hidden records of conversation {conversation}"),
        Import::Record(record) => format!("record {} of conversation {}", record.seq, record.conversation),
        Import::End { conversation, .. } => format!("the end of conversation {conversation}"),
        Import::Report(report) => format!("a report by account {}", report.reporter),
        Import::GiveUp { conversation, .. } => format!("aborting conversation {conversation}"),
    }
}
