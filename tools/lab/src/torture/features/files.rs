//! Files: one whose upload was acknowledged can be downloaded, intact, after the last fault.
//!
//! A user of their own uploads small files through random processes, and sends each to themselves.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use gateway::client::{Connection, MediaAbout, MessageClock, Outgoing, sha256_of};
use logstore::id::{ClientMsgId, ConversationId, MediaId, UserId};
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::author::{REQUEST_TIMEOUT, connect};
use super::{Ledger, RECOVERY_TIMEOUT, RETRY_DELAY};
use crate::common::admin::AdminArgs;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::harness::child::{HttpResponse, get, put};
use crate::load::accounts::prepare;
use crate::torture::cluster::Cluster;
use crate::torture::finding::Finding;
use crate::torture::inject::with_cluster;

const NAME: &str = "torture-uploader";
/// The pause after each of the first uploads. It grows, so that a long run has few files too.
const PACE: Duration = Duration::from_millis(500);
const FILES_PER_PACE: u32 = 32;
/// Every eighth file is larger than the chunks in which nodes copy it.
const LARGE_BYTES: usize = 300_000;
const SMALL_BYTES: usize = 2_000;

/// The uploads of a run.
pub struct Files {
    uploader: Arc<Uploader>,
    uploads: JoinSet<Vec<(u32, MediaId)>>,
}

struct Uploader {
    cluster: Arc<Mutex<Cluster>>,
    entries: Vec<SocketAddr>,
    token: String,
    notes: ConversationId,
    clock: MessageClock,
    is_over: AtomicBool,
}

impl Files {
    /// Uploads a first file, and goes on in the background.
    pub async fn start(cluster: &Arc<Mutex<Cluster>>, entries: Vec<SocketAddr>) -> Result<Files, Failure> {
        let admin = AdminArgs { data_dir: Some(cluster.lock().data_dir()), admin_key: None };
        let globals = GlobalOptions::default().with_local_server(entries[0]);
        let account = prepare(&admin, &globals, &[NAME.into()]).await?.1.remove(0);
        let (_, clock) = connect(entries[0], &account.token).await?;
        let (cluster, notes) = (cluster.clone(), ConversationId::direct(UserId(account.user), UserId(account.user)));
        let is_over = AtomicBool::new(false);
        let uploader = Arc::new(Uploader { cluster, entries, token: account.token, notes, clock, is_over });
        let (request, deadline) = (clock.id(), Instant::now() + RECOVERY_TIMEOUT);
        let first = persist(deadline, || uploader.upload(0, request)).await.context("cannot upload a file")?;
        let mut uploads = JoinSet::new();
        uploads.spawn(uploader.clone().upload_until_over(first));
        Ok(Files { uploader, uploads })
    }

    /// Ends the uploads, and downloads every file that was acknowledged.
    pub async fn finish(mut self, ledger: &mut Ledger) -> anyhow::Result<()> {
        self.uploader.is_over.store(true, Ordering::Relaxed);
        let uploaded = self.uploads.join_next().await.context("the uploads have not begun")??;
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        for &(number, media) in &uploaded {
            let why = match persist(deadline, || self.uploader.download(media)).await {
                Ok(content) if content == content_of(number) => continue,
                Ok(_) => "has other content".to_owned(),
                Err(why) => format!("cannot be downloaded: {why:#}"),
            };
            ledger.findings.push(Finding::LostFile { media, why });
        }
        ledger.checks.insert("files", uploaded.len() as u64);
        Ok(())
    }
}

impl Uploader {
    /// Returns the number and the id of each file that was acknowledged.
    async fn upload_until_over(self: Arc<Self>, first: MediaId) -> Vec<(u32, MediaId)> {
        let (mut uploaded, mut request, mut due) = (vec![(0, first)], self.clock.id(), Instant::now());
        while !self.is_over.load(Ordering::Relaxed) {
            let number = uploaded.len() as u32;
            if Instant::now() >= due
                && let Ok(media) = self.upload(number, request).await
            {
                uploaded.push((number, media));
                (request, due) = (self.clock.id(), Instant::now() + PACE * (1 + number / FILES_PER_PACE));
            }
            sleep(RETRY_DELAY).await;
        }
        uploaded
    }

    /// Makes one attempt to upload a file and to send it, which keeps it from being swept.
    async fn upload(&self, number: u32, request: ClientMsgId) -> anyhow::Result<MediaId> {
        let content = content_of(number);
        let (size, hash) = sha256_of(content.as_bytes()).await?;
        let about = MediaAbout { conversation: self.notes, size, hash, mime: "text/plain".into(), name: String::new() };
        let connection = self.connect().await?;
        let upload = timeout(REQUEST_TIMEOUT, connection.create_media(&about, request)).await??;
        self.transfer(&upload.request.url, move |http, path| put(http, path, &content)).await?;
        let mut message = Outgoing { client_msg_id: request, ..Outgoing::text(self.notes, "a file", self.clock) };
        message.extras.media.push(upload.media.0);
        // The upload counts even if this fails, since no run lasts as long as an unused file is kept.
        let _ = timeout(REQUEST_TIMEOUT, connection.send(1, &[message])).await;
        Ok(upload.media)
    }

    async fn download(&self, media: MediaId) -> anyhow::Result<String> {
        let connection = self.connect().await?;
        let download = timeout(REQUEST_TIMEOUT, connection.get_media(media, None)).await??;
        self.transfer(&download.request.url, get).await
    }

    async fn connect(&self) -> anyhow::Result<Connection> {
        let server = *self.entries.choose(&mut rand::rng()).context("the cluster has no nodes")?;
        Ok(timeout(REQUEST_TIMEOUT, connect(server, &self.token)).await??.0)
    }

    /// Makes a request for a signed URL to a random process, and returns the body of the response.
    async fn transfer(
        &self,
        url: &str,
        request: impl FnOnce(SocketAddr, &str) -> anyhow::Result<HttpResponse> + Send + 'static,
    ) -> anyhow::Result<String> {
        let path = url[url.find("/media/").context("the URL is not one of a node")?..].to_owned();
        let ports = with_cluster(&self.cluster, |cluster| Ok(cluster.http_ports())).await?;
        let (location, http) = ports.choose(&mut rand::rng()).context("the cluster has no nodes")?.clone();
        let response = tokio::task::spawn_blocking(move || location.inside(|| request(http, &path))).await??;
        ensure!((200..300).contains(&response.status), "status {}: {}", response.status, response.body);
        Ok(response.body)
    }
}

fn content_of(number: u32) -> String {
    let bytes = if number % 8 == 7 { LARGE_BYTES } else { SMALL_BYTES };
    (0..bytes / 16).map(|line| format!("{number:07} {line:07}\n")).collect()
}

async fn persist<T, F>(deadline: Instant, attempt: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
            outcome => return outcome,
        }
    }
}
