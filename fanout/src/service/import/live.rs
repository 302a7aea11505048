//! Imports data into a running cluster: proposes the import commands, and checks beforehand which accounts and
//! conversations already exist.
//!
//! Invariants: the import steps for a shard are proposed in order, and a retry resumes at the first step that was not
//! accepted, at the children if the shard has been split. Import steps are idempotent.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use logstore::id::{ConversationId, SeqId, ShardId, UserId};
use sequencer::state::{Importing, StateView, name_home};
use sequencer::{Command, Import, Proposal, ProposalError, ProposalResult, ShardHandle, ShardTable, SplitError};
use skein_input::foreign_hash::is_foreign_hash;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Imports;
use crate::RequestError;
use crate::outcome::accepted;
use crate::scheduling::concurrent::run_concurrently;
use crate::service::account::password::check_imported_hash;

/// How long to keep retrying while a queue is full. Well below the request timeout.
const QUEUE_WAIT: Duration = Duration::from_secs(10);

/// The accounts, names and conversations of an import that already exist in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The existing accounts that were looked up by id.
    pub users: Vec<(UserId, String)>,
    /// The names that are already taken, including those reserved for an account that is still being created.
    pub names: Vec<(UserId, String)>,
    /// The conversations that already exist.
    pub conversations: Vec<FoundConversation>,
}

/// The state of a conversation that already exists in the cluster that is being imported into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundConversation {
    /// The conversation's id.
    pub conversation: ConversationId,
    /// The seq_id of the newest record, or 0 if there is none.
    pub last_seq: SeqId,
    /// Whether the conversation has never had records and no import into it is in progress.
    pub is_empty: bool,
    /// The import job that is writing or has written this conversation, if any.
    pub import: Option<Importing>,
}

impl Imports {
    /// Applies import steps, in order within each shard. Returns one result per step.
    pub async fn take(&self, mut steps: Vec<Import>) -> Vec<Result<(), RequestError>> {
        if let Err(fault) = steps.iter().try_for_each(|step| self.check_password_hash(step)) {
            // Later steps refer to the account, so none is applied.
            return vec![Err(fault); steps.len()];
        }
        let (mut answers, mut references) = (vec![Ok(()); steps.len()], Vec::new());
        let mut preparing = Vec::new();
        for (position, step) in steps.iter_mut().enumerate() {
            if let Import::Plain(step) = step {
                preparing.push(async move { (position, self.prepare(step).await.map_err(as_bad_step)) });
            }
        }
        for (position, prepared) in run_concurrently(preparing).await {
            answers[position] = prepared.map(|pending| references.extend(pending));
        }
        let valid = steps.into_iter().enumerate().filter(|(position, _)| answers[*position].is_ok()).collect();
        self.propose_across_splits(valid, &mut answers).await;
        run_concurrently(references.into_iter().map(|pending| self.settle(pending)).collect()).await;
        answers
    }

    /// Proposes numbered steps, and stores the error of each that fails in `answers`.
    async fn propose_across_splits(&self, mut left: Vec<(usize, Import)>, answers: &mut [Result<(), RequestError>]) {
        let sequencer = &self.core.sequencer;
        loop {
            let table = sequencer.shard_table();
            for (position, fault) in self.propose_steps(table, &left).await {
                answers[position] = Err(fault);
            }
            left.retain(|(position, _)| answers[*position].as_ref().is_err_and(SplitError::is_retired));
            if left.is_empty() || !sequencer.has_table_after(table.epoch(), true).await {
                return;
            }
            left.iter().for_each(|(position, _)| answers[*position] = Ok(()));
        }
    }

    /// Proposes numbered steps to their shards in `table`. Returns the steps that failed on any shard.
    async fn propose_steps(&self, table: &ShardTable, steps: &[(usize, Import)]) -> Vec<(usize, RequestError)> {
        let mut by_shard = BTreeMap::<ShardId, Vec<(usize, Import)>>::new();
        for (position, step) in steps {
            let mut add_to = |shard| by_shard.entry(shard).or_default().push((*position, step.clone()));
            match step.place() {
                Some(place) => add_to(table.owner(place.bucket())),
                None => table.live().for_each(add_to),
            }
        }
        let deadline = Instant::now() + QUEUE_WAIT;
        let runs: Vec<_> = by_shard
            .into_iter()
            .map(|(shard, steps)| propose_steps_with_retry(self.core.shard(shard), steps, deadline))
            .collect();
        join_all(runs)
            .await
            .into_iter()
            .flatten()
            .filter_map(|(position, answer)| Some((position, answer.err()?)))
            .collect()
    }

    /// Checks a bcrypt or PBKDF2 hash. Other hashes come from a Skein cluster, and are imported as it stored them.
    fn check_password_hash(&self, step: &Import) -> Result<(), RequestError> {
        match step {
            Import::Account { user, row } if is_foreign_hash(&row.password_phc) => {
                check_imported_hash(&row.password_phc, self.core.sequencer.level())
                    .map_err(|fault| RequestError::new(fault.code, format!("account {user}: {}", fault.message)))
            }
            _ => Ok(()),
        }
    }

    /// Checks which of these accounts, names and conversations exist.
    pub async fn look(
        &self,
        users: &[UserId],
        names: &[String],
        conversations: &[ConversationId],
    ) -> Result<Found, RequestError> {
        let core = &self.core;
        let account = |state: &StateView<'_>, user: &UserId| Some((*user, state.user(*user)?.name.clone()));
        let users = core.map_on_shards(users, |user| ConversationId::system(*user), account).await?;
        let holder = |state: &StateView<'_>, name: &String| Some((state.name(name)?.user, name.clone()));
        let names = core.map_on_shards(names, |name| name_home(name), holder).await?;
        let conversations =
            core.map_on_shards(conversations, |id| *id, |state, id| find_conversation(state, *id)).await?;
        Ok(Found {
            users: users.into_iter().flatten().collect(),
            // The key of an external id that was freed names user 0.
            names: names.into_iter().flatten().filter(|(user, _)| *user != UserId(0)).collect(),
            conversations: conversations.into_iter().flatten().collect(),
        })
    }
}

/// Gives all permanent errors in a step's content one code. The message names the cause.
fn as_bad_step(fault: RequestError) -> RequestError {
    if fault.is_of_the_moment() { fault } else { RequestError::new(crate::Code::BadField, fault.message) }
}

fn find_conversation(state: &StateView<'_>, conversation: ConversationId) -> Option<FoundConversation> {
    let row = state.any_conversation(conversation)?;
    Some(FoundConversation {
        conversation,
        last_seq: row.last_seq,
        is_empty: row.last_seq == SeqId(0) && row.group.is_none() && !row.is_importing(),
        import: row.import(),
    })
}

/// Proposes the import commands for one shard, retrying until each is accepted or refused, or the deadline passes.
async fn propose_steps_with_retry(
    shard: &ShardHandle,
    mut steps: Vec<(usize, Import)>,
    deadline: Instant,
) -> Vec<(usize, Result<(), RequestError>)> {
    let mut answers = Vec::with_capacity(steps.len());
    loop {
        let commands = steps.iter().map(|(_, step)| Command::Import(Box::new(step.clone()))).collect();
        let results = propose_commands(shard, commands).await;
        let taken = results.iter().take(steps.len()).take_while(|result| result.is_ok()).count();
        for ((position, _), result) in steps.drain(..taken).zip(&results) {
            answers.push((position, accepted(result.clone()).map(drop)));
        }
        if steps.is_empty() {
            return answers;
        }
        let why =
            results.get(taken).and_then(|result| result.as_ref().err()).copied().unwrap_or(ProposalError::NotLeading);
        if why != ProposalError::QueueFull || Instant::now() >= deadline {
            answers.extend(steps.into_iter().map(|(position, _)| (position, Err(why.into()))));
            return answers;
        }
        tokio::time::sleep(why.retry_after()).await;
    }
}

async fn propose_commands(shard: &ShardHandle, commands: Vec<Command>) -> ProposalResult {
    let (done, reply) = oneshot::channel();
    // Ignore a send error, which only means that the caller has stopped waiting.
    let reply_to = move |results| drop(done.send(results));
    shard.propose(Proposal { commands, pipeline: Vec::new(), reply: Box::new(reply_to) });
    reply.await.unwrap_or_default()
}
