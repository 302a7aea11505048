//! The benchmark's test data: a user with thousands of conversations, and the users who write to that user.

use super::send::plan::{MessageTexts, Pair, Window};
use super::send::sender::{LoadParameters, Senders};
use super::send::setup::open_pairs;
use super::target::Target;
use crate::common::exit::Failure;
use crate::load::accounts::{self, Account};
use crate::load::endpoint::Endpoint;

/// Number of writers, with one connection each.
const WRITERS: usize = 20;

/// The user whose catch-up is measured (the reader), and their conversations.
pub struct Reader {
    /// The server's address.
    pub server: Endpoint,
    /// The reader's account.
    pub account: Account,
    /// The reader's conversations: a 1:1 with each writer, plus groups of two.
    pub pairs: Vec<Pair>,
    writers: Vec<Account>,
}

impl Reader {
    /// Creates the account of the benchmark user who will catch up (the reader), and that user's empty conversations.
    pub async fn create(target: &Target, conversations: usize) -> Result<Reader, Failure> {
        let names = (1..=WRITERS).map(|n| format!("bench-writer-{n}")).chain(["bench-reader".into()]);
        let (server, mut writers) =
            accounts::prepare(&target.admin, &target.globals, &names.collect::<Vec<_>>()).await?;
        let account = writers.split_off(WRITERS).remove(0);
        let pairs = open_pairs(&server, &writers, std::slice::from_ref(&account), conversations.max(WRITERS)).await?;
        Ok(Reader { server, account, pairs, writers })
    }

    /// Sends about `messages` messages, skewed towards the busiest conversations. Returns each conversation's count and
    /// last seq_id.
    pub fn write(&self, target: &Target, messages: u64, rate: f64) -> Result<Vec<(u64, u64)>, Failure> {
        let (servers, texts) = (target.servers(&self.server), MessageTexts::open(None)?);
        let load =
            LoadParameters { batch: 16, rate: Some(rate), window_frames: 1024, websocket: false, even_spread: false };
        let mut senders = Senders::connect(&servers, &self.writers, self.pairs.clone(), texts, load)?;
        senders.run(Window::after(0.0, messages as f64 / rate), || (), None)?;
        Ok(senders.acked().to_vec())
    }
}
