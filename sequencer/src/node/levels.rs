//! Reading and raising the format level of all shards.

use futures::future::join_all;

use super::Sequencer;
use crate::shard::levels::raise_step_by_step;
use crate::{Command, Error, Level, Result};

impl Sequencer {
    /// The lowest storage format level (version) of any data shard, as far as this node knows.
    pub fn level(&self) -> Level {
        self.handles().iter().map(|handle| handle.level()).min().unwrap_or_default().max(self.vouched_level())
    }

    /// A level that all data shards have reached. A node assumes level 6 of a shard that it neither stores nor has
    /// read, and learns of later levels from the meta shard, which is raised last.
    fn vouched_level(&self) -> Level {
        let meta = self.membership.as_ref().and_then(|membership| membership.meta_shard());
        meta.map(|meta| meta.level()).filter(|level| *level > Level::SIXTH).unwrap_or_default()
    }

    /// Upgrades every shard whose format level (version of the stored formats) is below `level`. After an error, only
    /// some shards may have been upgraded, so call it again.
    ///
    /// The caller must first make sure that no older release can run on these shards any more.
    pub async fn upgrade_shard_formats(&self, level: Level) -> Result<()> {
        if !level.is_known() {
            return Err(Error::UnknownLevel(level));
        }
        let raised = self.handles().iter().map(|handle| {
            let from = handle.level().max(self.vouched_level());
            raise_step_by_step(handle.id(), from, level, |step| handle.execute(Command::Level(step)))
        });
        join_all(raised).await.into_iter().collect::<Result<()>>()?;
        // The meta shard comes last, so that its level vouches for all data shards.
        match self.membership.as_ref().and_then(|membership| membership.meta_shard()) {
            Some(meta) => meta.raise_format_level(level).await,
            None => Ok(()),
        }
    }
}
