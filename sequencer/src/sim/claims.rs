//! A workload that registers user names. Each name is claimed on one shard and becomes an account on another, so
//! cross-shard messages (effects) flow both ways.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ClientMsgId, UserId};

use super::clients::execute_with_retries;
use super::cluster::RunningNodes;
use crate::node::Sequencer;
use crate::runtime::Simulation;
use crate::state::name_home;
use crate::{AccountSeed, Command, Outcome};

/// Registers one user name after another until the deadline, and returns the ids of the new users.
pub(crate) async fn register_users_until(open: Arc<RunningNodes>, until: Duration) -> Vec<UserId> {
    let mut claimed = Vec::new();
    while Simulation::elapsed() < until {
        let number = claimed.len();
        let seed = AccountSeed { password_phc: "secret".to_string() };
        let (name, request) = (format!("user {number}"), ClientMsgId(number as u128 + 1));
        let home = name_home(&name);
        let command = Command::ClaimName { name, looks: Vec::new(), seed, request };
        match execute_with_retries(&open, |sequencer: &Sequencer| sequencer.handle_of(home).clone(), command).await {
            Outcome::Claimed { user, .. } => claimed.push(user),
            other => panic!("a name claim returned an unexpected result: {other:?}"),
        }
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 500)).await;
    }
    claimed
}
