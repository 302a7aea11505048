//! A webhook: every record arrives at least once, and none before its conversation's earlier ones.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Json};
use axum::routing::post;
use logstore::id::{ConversationId, SeqId};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::task::JoinSet;

use super::{Context, Feature};
use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::harness::child::free_port;
use crate::torture::network::Location;

/// Serves until it is dropped.
pub struct Receiver {
    arrived: Arc<Mutex<Arrived>>,
    _servers: JoinSet<std::io::Result<()>>,
}

#[derive(Default)]
struct Arrived {
    /// For each conversation, the newest seq_id.
    heads: BTreeMap<String, u64>,
    first_gap: Option<String>,
}

#[derive(Deserialize)]
struct Body {
    events: Vec<Event>,
}

#[derive(Deserialize)]
struct Event {
    record: Place,
}

#[derive(Deserialize)]
struct Place {
    conversation: String,
    seq_id: u64,
}

impl Receiver {
    /// Listens on the same loopback port at each of the nodes' `locations`, and subscribes to all later records.
    pub async fn subscribe(locations: &[Location], server: SocketAddr, dir: &Path) -> Result<Receiver, Failure> {
        let (address, arrived) = (SocketAddr::from((Ipv4Addr::LOCALHOST, free_port(None)?.port())), Arc::default());
        let mut servers = JoinSet::new();
        for location in locations {
            let listener = location.inside(|| TcpListener::bind(address).context("cannot listen for the webhook"))?;
            listener.set_nonblocking(true)?;
            servers.spawn(axum::serve(tokio::net::TcpListener::from_std(listener)?, router(&arrived)).into_future());
        }
        let admin = AdminArgs { data_dir: Some(dir.to_owned()), admin_key: None };
        let (connection, _) = connect(&admin, &GlobalOptions::default().with_local_server(server)).await?;
        let (url, secret) = (format!("http://{address}/"), fanout::hook::new_secret());
        connection.set_webhook("torture", &url, &secret, Some([true, true, false, false])).await?;
        Ok(Receiver { arrived, _servers: servers })
    }

    /// Waits for these records, and with them for all earlier ones.
    pub(super) async fn check(&self, context: &Context, expected: Vec<(ConversationId, SeqId)>) {
        let has_all = || async {
            let heads = &self.arrived.lock().heads;
            expected.iter().try_for_each(|(conversation, seq)| {
                let head = heads.get(&conversation.to_string()).copied().unwrap_or(0);
                ensure!(head >= seq.0, "{conversation}: the webhook got the records up to seq {head}, but not {seq}");
                Ok(())
            })
        };
        context.record(Feature::Webhook, context.persist(has_all).await);
        context.record(Feature::Webhook, self.arrived.lock().first_gap.take().map_or(Ok(()), |gap| Err(anyhow!(gap))));
    }
}

fn router(arrived: &Arc<Mutex<Arrived>>) -> Router {
    let arrived = arrived.clone();
    let receive = move |Json(body): Json<Body>| {
        let mut arrived = arrived.lock();
        body.events.into_iter().for_each(|event| arrived.add(event.record));
        std::future::ready(())
    };
    Router::new().route("/", post(receive)).layer(DefaultBodyLimit::disable())
}

impl Arrived {
    fn add(&mut self, Place { conversation, seq_id }: Place) {
        let head = self.heads.entry(conversation.clone()).or_default();
        if seq_id > *head + 1 {
            self.first_gap.get_or_insert_with(|| format!("{conversation}: the webhook got seq {seq_id} after {head}"));
        }
        *head = seq_id.max(*head);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_record_is_allowed_and_a_skipped_one_is_not() {
        let gap_in = |seqs: &[u64]| {
            let mut arrived = Arrived::default();
            seqs.iter().for_each(|&seq_id| arrived.add(Place { conversation: "c".into(), seq_id }));
            arrived.first_gap
        };
        assert_eq!(gap_in(&[1, 2, 1, 2, 3]), None);
        assert_eq!(gap_in(&[1, 3, 2]).unwrap(), "c: the webhook got seq 3 after 1");
    }
}
