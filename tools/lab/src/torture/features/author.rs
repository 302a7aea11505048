//! The user who writes the features' texts. Every request gets a new connection to a random node or gateway.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use gateway::client::{Connection, Greeting, HistoryQuery, MessageClock, Options, Outgoing, Record};
use logstore::id::{ConversationId, SeqId};
use rand::seq::IndexedRandom;

use super::{Context, Written};
use crate::common::admin::AdminArgs;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::harness::setup;
use crate::load::accounts::prepare;

const NAME: &str = "torture-author";
/// Enough for most shards of a small run to have one.
const GROUPS: usize = 16;
/// How long a connection and one request may take, so that a paused process costs little.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A word of every text that is not streamed.
pub(super) const COMMON_WORD: &str = "ledger";

pub(super) struct Author {
    pub(super) token: String,
    pub(super) entries: Vec<SocketAddr>,
    pub(super) groups: Vec<ConversationId>,
    pub(super) clock: MessageClock,
}

/// Creates the author unless they exist, and returns a token for them. The keys are in `dir`.
pub(super) async fn token_at(server: SocketAddr, dir: &Path) -> Result<String, Failure> {
    let admin = AdminArgs { data_dir: Some(dir.to_owned()), admin_key: None };
    let (_, mut accounts) =
        prepare(&admin, &GlobalOptions::default().with_local_server(server), &[NAME.into()]).await?;
    Ok(accounts.remove(0).token)
}

pub(super) async fn connect(server: SocketAddr, token: &str) -> anyhow::Result<(Connection, MessageClock)> {
    let (connection, _) = Connection::connect(&server.to_string(), Options::default()).await?;
    let welcome =
        connection.hello(Greeting { token: token.into(), device: NAME.into(), ..Greeting::default() }).await?;
    Ok((connection, welcome.clock))
}

/// Fails unless the server's history has each of these texts in its place.
pub(super) async fn check_stored(connection: &Connection, written: &[Written]) -> anyhow::Result<()> {
    let mut stored = BTreeMap::new();
    for Written { conversation, seq, text } in written {
        if !stored.contains_key(&(*conversation, *seq)) {
            let page = read_from(connection, *conversation, *seq).await?;
            stored.extend(page.into_iter().map(|record| ((*conversation, record.seq_id), record.content)));
        }
        let found = stored.get(&(*conversation, *seq));
        anyhow::ensure!(
            found.is_some_and(|found| found == text),
            "{conversation}: seq {seq} is {found:?}, not {text:?}"
        );
    }
    Ok(())
}

async fn read_from(connection: &Connection, conversation: ConversationId, from: SeqId) -> anyhow::Result<Vec<Record>> {
    let query = HistoryQuery { conversation, from, to: SeqId(0), limit: 500, newest_first: false };
    Ok(connection.history(query).await?.records)
}

impl Author {
    pub(super) async fn create(entries: Vec<SocketAddr>, dir: &Path) -> Result<Author, Failure> {
        let token = token_at(entries[0], dir).await?;
        let (connection, clock) = connect(entries[0], &token).await?;
        let mut groups = Vec::new();
        for _ in 0..GROUPS {
            groups.push(setup::create_group(&connection, "features", &[], clock.id()).await?.conversation);
        }
        Ok(Author { token, entries, groups, clock })
    }

    /// Makes one attempt at a request, with the token of the author or of their bot.
    pub(super) async fn ask<T, E: Into<anyhow::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        token: &str,
        request: impl FnOnce(Connection) -> F,
    ) -> anyhow::Result<T> {
        let server = *self.entries.choose(&mut rand::rng()).context("the cluster has no nodes")?;
        let asked = async { request(connect(server, token).await?.0).await.map_err(Into::into) };
        tokio::time::timeout(REQUEST_TIMEOUT, asked).await.with_context(|| format!("{server} does not answer"))?
    }

    /// Sends the text with this number, and retries until it is acknowledged.
    pub(super) async fn send(&self, number: usize, context: &Context) -> anyhow::Result<Written> {
        let (conversation, text) = (self.groups[number % self.groups.len()], format!("{COMMON_WORD} text{number}z"));
        let message = &[Outgoing::text(conversation, &text, self.clock)];
        let send = |connection: Connection| async move { anyhow::Ok(connection.send(1, message).await?.remove(0)?) };
        let sent = context.persist(|| self.ask(&self.token, send)).await?;
        Ok(Written { conversation, seq: sent.seq_id, text })
    }
}
