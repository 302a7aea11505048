//! The state that all stages of a merge share.

use super::cluster::Cluster;
use super::scratch::Scratch;
use super::summary::{Locate, Tally};

pub struct Context {
    pub cluster: Cluster,
    pub scratch: Scratch,
    pub tally: Tally,
}

impl Context {
    pub fn new(cluster: Cluster, locate: Locate) -> anyhow::Result<Context> {
        Ok(Context { cluster, scratch: Scratch::create()?, tally: Tally::new(locate) })
    }
}
