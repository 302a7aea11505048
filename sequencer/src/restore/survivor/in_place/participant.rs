//! A node's side of a recovery.
//!
//! Invariants: the disk changes only while a plan is stored. Requests that may change it run one at a time, so a new
//! coordinator waits for the work that an interrupted one has left running.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::NodeId;
use logstore::io::Disk;
use parking_lot::Mutex;

use super::messages::{Description, Network, Progress, Remote, Request, Stage};
use super::plan::Plan;
use crate::Result;
use crate::restore::bootstrap::Planted;
use crate::restore::survivor::files;
use crate::restore::survivor::local::LocalSite;
use crate::restore::survivor::step::{Site, Step, decode, encode, failure};

/// The parts of a data directory that are not segments. Every change is durable on return, and can be repeated.
pub trait Host: Send + Sync {
    /// Describes the node.
    fn describe(&self) -> Result<Description>;
    /// Stores the recovery's progress. The node must not serve until it is released.
    fn store(&self, progress: &[u8]) -> Result<()>;
    /// Replaces the journal and the identity, which makes the directory that of `node` in the new cluster.
    fn install(&self, plan: &Plan, node: NodeId, shards: &[Planted]) -> Result<()>;
    /// Removes the stored progress, and lets the node start.
    fn release(&self) -> Result<()>;
}

/// A node that waits for the requests of a recovery.
pub struct Participant {
    host: Box<dyn Host>,
    network: Arc<dyn Network>,
    disk: Arc<dyn Disk>,
    site: LocalSite,
    progress: Mutex<Option<Arc<Progress>>>,
    session: Mutex<Option<Session>>,
}

struct Session {
    number: u64,
    /// `None` once the session has stored a plan.
    rehearsal: Option<LocalSite>,
}

impl Participant {
    /// `stored` is what [`Host::store`] was last given, if a recovery was interrupted.
    pub fn new(
        disk: Arc<dyn Disk>,
        host: Box<dyn Host>,
        network: Arc<dyn Network>,
        stored: Option<&[u8]>,
    ) -> Result<Participant> {
        let progress = Mutex::new(stored.map(decode).transpose()?.map(Arc::new));
        Ok(Participant { host, network, site: LocalSite::new(disk.clone()), disk, progress, session: Mutex::default() })
    }

    /// Answers one request. Blocks on files and on other nodes.
    pub fn answer(&self, request: &[u8]) -> Result<Bytes> {
        let (number, request): (u64, Request) = decode(request)?;
        let done = |()| Bytes::new();
        match request {
            Request::Describe => Ok(encode(&(self.host.describe()?, self.progress.lock().as_deref().cloned()))),
            Request::Claim => {
                *self.session.lock() = Some(Session { number, rehearsal: Some(LocalSite::rehearsing(&self.disk)) });
                Ok(Bytes::new())
            }
            // These do not wait for their turn, because two nodes may be copying from each other.
            Request::Run(step @ (Step::Manifest(_) | Step::Read { .. })) => {
                self.reached(Stage::Switched).and_then(|_| self.site.run(step))
            }
            Request::Run(step) => {
                self.in_session(number, |session| session.rehearsal.as_ref().unwrap_or(&self.site).run(step))
            }
            Request::Store(progress) => self.in_session(number, |session| self.store(session, progress)).map(done),
            Request::Copy => self.in_session(number, |_| self.copy(number)).map(done),
            Request::Install => self.in_session(number, |_| self.install()).map(done),
            Request::Release => self.in_session(number, |_| self.release()).map(done),
        }
    }

    fn in_session<T>(&self, number: u64, work: impl FnOnce(&mut Session) -> Result<T>) -> Result<T> {
        match &mut *self.session.lock() {
            Some(session) if session.number == number => work(session),
            Some(_) => Err(failure("another `skein cluster recover` has taken over")),
            None => Err(failure("the node has restarted")),
        }
    }

    fn reached(&self, stage: Stage) -> Result<Arc<Progress>> {
        let progress = self.progress.lock().clone().filter(|progress| progress.stage >= stage);
        progress.ok_or_else(|| failure(format!("the node has not reached the stage {stage:?} of a recovery")))
    }

    fn store(&self, session: &mut Session, progress: Progress) -> Result<()> {
        let is_rival = |old: &Plan| old.attempt == progress.plan.attempt && *old != progress.plan;
        if self.progress.lock().as_ref().is_some_and(|old| old.rank() > progress.rank() || is_rival(&old.plan)) {
            return Err(failure("another `skein cluster recover` has changed the node"));
        }
        self.site.close();
        self.host.store(&encode(&progress))?;
        session.rehearsal = None;
        tracing::info!(stage = ?progress.stage, "recovering");
        *self.progress.lock() = Some(Arc::new(progress));
        Ok(())
    }

    fn copy(&self, session: u64) -> Result<()> {
        let Progress { node, plan, .. } = &*self.reached(Stage::Switched)?;
        let share: Vec<_> = plan.share_of(*node).map(|source| source.shard).collect();
        // A split shard stays until its descendants have arrived, in case their source is lost meanwhile.
        files::keep_only(&self.disk, &[&share[..], plan.table.splits()].concat())?;
        for source in plan.share_of(*node).filter(|source| source.node != *node) {
            tracing::info!(shard = source.shard.0, from = source.node.0, "copying the segments that this node lacks");
            let address = plan.member(source.node)?.address.clone();
            let link = self.network.link(&address, Some(source.node))?;
            files::copy_shard(&Remote { address, link, session }, &self.disk, source.shard)?;
        }
        files::keep_only(&self.disk, &share)
    }

    fn install(&self) -> Result<()> {
        let Progress { node, plan, .. } = &*self.reached(Stage::Switched)?;
        let shards = plan.share_of(*node).map(|source| files::end_of_segments(&self.disk, source.shard));
        self.site.close();
        self.host.install(plan, *node, &shards.collect::<Result<Vec<_>>>()?)
    }

    fn release(&self) -> Result<()> {
        let mut progress = self.progress.lock();
        if progress.as_ref().is_some_and(|progress| progress.stage < Stage::Installed) {
            return Err(failure("the node has not finished the recovery"));
        }
        self.host.release().map(|()| *progress = None)
    }
}
