//! Reading and raising the format level of shards. The rules are in `level.rs`.

use futures::future::join_all;

use super::{Sequencer, Shard};
use crate::{Command, Error, Level, Outcome, Result};

impl Shard {
    /// The format level that this replica has applied. It never decreases. If this replica lags, the shard's level may
    /// be higher.
    pub fn level(&self) -> Level {
        self.core.level()
    }

    /// Raises the shard's format level one level at a time. Returns when this replica has applied `level`.
    pub(super) async fn raise_format_level(&self, level: Level) -> Result<()> {
        let shard = self.id();
        for step in self.level().steps_to(level) {
            match self.execute(Command::Level(step)).await {
                Ok(Outcome::Done) => {}
                Ok(other) => {
                    return Err(Error::Raft {
                        shard,
                        what: format!("the command that raises the format level to {step} returned {other:?}"),
                    });
                }
                Err(why) => return Err(Error::Refused { shard, why }),
            }
        }
        Ok(())
    }
}

impl Sequencer {
    /// The lowest storage format level (version) among the shard replicas on this node.
    pub fn level(&self) -> Level {
        self.shards.iter().map(|shard| shard.level()).min().unwrap_or_default()
    }

    /// Upgrades every shard whose format level (version of the stored formats) is below `level`. After an error, only
    /// some shards may have been upgraded, so call it again.
    ///
    /// The caller must first make sure that no older release can run on these shards any more.
    pub async fn upgrade_shard_formats(&self, level: Level) -> Result<()> {
        if !level.is_known() {
            return Err(Error::UnknownLevel(level));
        }
        join_all(self.shards.iter().map(|shard| shard.raise_format_level(level))).await.into_iter().collect()
    }
}
