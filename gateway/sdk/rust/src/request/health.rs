//! The health of a node's disk and files, and scrubs (checks of all stored files for corruption).

use skein_ids::NodeId;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::{Connection, Error};

/// The state of a node's disk and of the files on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeHealth {
    /// Descriptions of what is wrong with the node. Empty if it is healthy.
    pub problems: Vec<String>,
    /// The number of segments that are quarantined as corrupt.
    pub corrupt_segments: u32,
    /// The number of quarantined (corrupt) segments for which a repair attempt has failed.
    pub unrepaired_segments: u32,
    /// The number of corrupt or lost media files of which the last scrub has found no intact copy.
    pub unrepaired_media_files: u32,
    /// Whether a scrub (a check of all stored files) is running or has been requested.
    pub is_scrubbing: bool,
    /// The number of files that the current or most recent scrub (integrity check of stored files) has checked.
    pub scrubbed_files: u32,
    /// The number of corrupt or missing files that the current or last scrub has found.
    pub scrub_findings: u32,
    /// The problems that need an operator soon, such as a certificate that is about to expire.
    pub warnings: Vec<String>,
}

impl From<proto::NodeHealth> for NodeHealth {
    fn from(health: proto::NodeHealth) -> NodeHealth {
        NodeHealth {
            problems: health.problems,
            corrupt_segments: health.corrupt_segments,
            unrepaired_segments: health.unrepaired_segments,
            unrepaired_media_files: health.unrepaired_media_files,
            is_scrubbing: health.scrubbing,
            scrubbed_files: health.scrubbed_files,
            scrub_findings: health.scrub_findings,
            warnings: health.warnings,
        }
    }
}

impl Connection {
    /// Starts a scrub (a check of all stored files) on every node. Returns the nodes on which it could not be started,
    /// each with the reason. [`Connection::look_at_cluster`] reports the progress. `give_up_media` first accepts the
    /// loss of the media files that no node has.
    pub async fn start_scrub(&self, give_up_media: bool) -> Result<Vec<(NodeId, String)>, Error> {
        let request = proto::StartScrub { give_up_media };
        let started: proto::StartedScrub = self.call(Operation::StartScrub, &request).await?;
        let failed = started.nodes.into_iter().filter(|start| !start.failure.is_empty());
        Ok(failed.map(|start| (NodeId(start.node), start.failure)).collect())
    }
}
