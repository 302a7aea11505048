//! A node's format level (the version of the stored formats), and the RPC headers in which nodes exchange their levels.
//!
//! Invariants:
//!
//! - A node stores its format level durably before it sends anything at that level. The level never decreases.
//! - A call is accepted only if each side supports the other's format level. If the caller's level is higher, the
//!   called node first raises its own. So no replica receives an entry or a segment in a format above its node's level.
//! - A stream only carries data at the format level at which it was opened. An older release rejects any stream whose
//!   `skein-version` header is not 1, so it never accepts appends in a newer leader's format.

use std::sync::Arc;
use std::{fmt, io};

use futures::{Stream, StreamExt, future};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::{Level, runtime};

/// The header with the sender's format level. The first Skein release treats it as the protocol version, and accepts
/// only 1.
pub(super) const LEVEL_HEADER: &str = "skein-version";
/// The header with the highest format level that the sender's build supports. The first Skein release does not send it.
pub(super) const SUPPORTED_LEVEL_HEADER: &str = "skein-known-level";
/// The phrase that every release includes when it rejects an unknown format level. Callers match on it, so it must not
/// change.
const UNKNOWN_LEVEL_PHRASE: &str = "of the protocol between nodes is not spoken here";

type PersistFormatLevelFn = dyn FnMut(Level) -> io::Result<()> + Send;

/// The format level of a node's data directory. A build that does not support this level may not open the directory or
/// run in the same cluster. Cheap to clone.
#[derive(Clone)]
pub struct NodeLevel(Arc<NodeLevelState>);

struct NodeLevelState {
    level: watch::Sender<Level>,
    store: Mutex<Box<PersistFormatLevelFn>>,
}

impl NodeLevel {
    /// Creates the holder of this node's data format version (level), starting at `level`. `store` is called to persist
    /// a higher level, and may block.
    pub fn new(level: Level, store: impl FnMut(Level) -> io::Result<()> + Send + 'static) -> NodeLevel {
        NodeLevel(Arc::new(NodeLevelState { level: watch::Sender::new(level), store: Mutex::new(Box::new(store)) }))
    }

    /// Creates a `NodeLevel` (the node's storage format version) that starts at level 1 and is never written to disk.
    pub(crate) fn in_memory() -> NodeLevel {
        NodeLevel::new(Level::FIRST, |_| Ok(()))
    }

    /// The node's current storage format level (version).
    pub fn get(&self) -> Level {
        *self.0.level.borrow()
    }

    /// Durably raises the node's format level, unless it is already at `level` or above. This is irreversible.
    pub async fn raise(&self, level: Level) -> io::Result<()> {
        if level <= self.get() {
            return Ok(());
        }
        if !level.is_known() {
            return Err(io::Error::other(crate::Error::UnknownLevel(level)));
        }
        let node = self.clone();
        runtime::blocking(move || node.persist_level(level)).await?
    }

    fn persist_level(&self, level: Level) -> io::Result<()> {
        let mut store = self.0.store.lock();
        if level > self.get() {
            store(level)?;
            self.0.level.send_replace(level);
            tracing::info!(%level, "raised the data directory's format level; older builds can no longer open it");
        }
        Ok(())
    }

    /// Forwards `items` while the node's format level is at most `level`. Items produced after the level is raised are
    /// never forwarded.
    pub(super) fn forward_until_level_exceeds<S: Stream>(
        &self,
        level: Level,
        items: S,
    ) -> impl Stream<Item = S::Item> + use<S> {
        let (node, mut levels) = (self.clone(), self.0.level.subscribe());
        let raised = async move { drop(levels.wait_for(|now| *now > level).await) };
        items.take_until(raised).take_while(move |_| future::ready(node.get() <= level))
    }
}

impl fmt::Debug for NodeLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeLevel").field(&self.get()).finish()
    }
}

/// The format levels in the headers of an RPC request or response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FormatLevelHeaders {
    /// The data format version (level) that the sending node currently uses.
    pub(super) level: Level,
    /// The highest format level that the sender's build supports.
    pub(super) known: Level,
}

impl FormatLevelHeaders {
    /// Writes the storage format version `level`, and the highest version that this build supports, into the headers.
    pub(super) fn write(level: Level, metadata: &mut MetadataMap) {
        metadata.insert(LEVEL_HEADER, MetadataValue::from(level.0));
        metadata.insert(SUPPORTED_LEVEL_HEADER, MetadataValue::from(Level::NEWEST.0));
    }

    /// Reads the storage format level from the caller's request headers, and checks that the caller and this node
    /// support each other's level. `own` is this node's level.
    pub(super) fn read_and_validate(own: Level, metadata: &MetadataMap) -> Result<FormatLevelHeaders, Status> {
        let level = parse_level_header(metadata, LEVEL_HEADER)?.ok_or_else(|| invalid_header_status(LEVEL_HEADER))?;
        let known = parse_level_header(metadata, SUPPORTED_LEVEL_HEADER)?.unwrap_or_default();
        if !level.is_known() {
            let what =
                format!("version {level} {UNKNOWN_LEVEL_PHRASE}: this build knows levels up to {}", Level::NEWEST);
            return Err(Status::failed_precondition(what));
        }
        if known < own {
            let what =
                format!("the cluster is at format level {own}, but the calling node supports only level {known}");
            return Err(Status::failed_precondition(format!("{what}: install a newer skein on that node")));
        }
        Ok(FormatLevelHeaders { level, known })
    }

    /// Reads the format level from the headers of a response. The first Skein release does not send this header in
    /// responses.
    pub(super) fn read_response_level(metadata: &MetadataMap) -> Result<Level, Status> {
        Ok(parse_level_header(metadata, LEVEL_HEADER)?.unwrap_or_default())
    }
}

/// Whether a node refused a call because its software is too old to support the caller's storage format level.
pub(super) fn is_from_older_build(refusal: &Status) -> bool {
    refusal.message().contains(UNKNOWN_LEVEL_PHRASE)
}

fn parse_level_header(metadata: &MetadataMap, name: &'static str) -> Result<Option<Level>, Status> {
    let Some(value) = metadata.get(name) else { return Ok(None) };
    let number = value.to_str().ok().and_then(|text| text.parse().ok()).filter(|number| *number > 0);
    number.map(|number| Some(Level(number))).ok_or_else(|| invalid_header_status(name))
}

fn invalid_header_status(name: &'static str) -> Status {
    Status::invalid_argument(format!("the format level header {name} is missing or not a number"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn first_release_headers() -> MetadataMap {
        let mut metadata = MetadataMap::new();
        metadata.insert(LEVEL_HEADER, MetadataValue::from(1u64));
        metadata
    }

    #[test]
    fn a_caller_on_the_first_release_is_accepted_until_the_format_level_is_raised() {
        let accepted = FormatLevelHeaders::read_and_validate(Level::FIRST, &first_release_headers()).unwrap();
        assert_eq!(accepted, FormatLevelHeaders { level: Level::FIRST, known: Level::FIRST });
        let refused = FormatLevelHeaders::read_and_validate(Level::SECOND, &first_release_headers()).unwrap_err();
        assert!(refused.message().contains("install a newer skein") && !is_from_older_build(&refused), "{refused}");
    }

    #[test]
    fn a_node_at_a_lower_level_is_accepted_if_its_build_supports_the_cluster_level() {
        let mut metadata = MetadataMap::new();
        FormatLevelHeaders::write(Level::FIRST, &mut metadata);
        assert_eq!(metadata.get(LEVEL_HEADER), first_release_headers().get(LEVEL_HEADER));
        assert_eq!(FormatLevelHeaders::read_and_validate(Level::NEWEST, &metadata).unwrap().known, Level::NEWEST);
    }

    #[test]
    fn a_refusal_by_an_older_build_is_recognized() {
        let mut metadata = MetadataMap::new();
        FormatLevelHeaders::write(Level(Level::NEWEST.0 + 1), &mut metadata);
        assert!(is_from_older_build(&FormatLevelHeaders::read_and_validate(Level::FIRST, &metadata).unwrap_err()));
        let of_first_release = "version 2 of the protocol between nodes is not spoken here, only 1 is";
        assert!(is_from_older_build(&Status::failed_precondition(of_first_release)));
    }

    #[tokio::test]
    async fn a_level_that_cannot_be_stored_is_refused() {
        let node = NodeLevel::new(Level::FIRST, |_| Err(io::ErrorKind::StorageFull.into()));
        assert!(node.raise(Level::SECOND).await.is_err());
        assert_eq!(node.get(), Level::FIRST);
    }

    #[tokio::test]
    async fn raising_the_format_level_ends_streams_opened_at_a_lower_level() {
        let node = NodeLevel::in_memory();
        let mut busy = node.forward_until_level_exceeds(Level::FIRST, futures::stream::repeat(7)).boxed();
        let mut idle = node.forward_until_level_exceeds(Level::FIRST, futures::stream::pending::<u8>()).boxed();
        assert_eq!((busy.next().await, idle.next().now_or_never()), (Some(7), None));
        node.raise(Level::SECOND).await.unwrap();
        assert_eq!((busy.next().await, idle.next().await), (None, None));
    }
}
