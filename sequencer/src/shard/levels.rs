//! Reading and raising the format level of a shard. The rules are in `level.rs`.

use logstore::id::ShardId;

use super::Shard;
use crate::{Command, Error, Level, Outcome, ProposalError, Result};

impl Shard {
    /// The format level that this replica has applied. It never decreases. If this replica lags, the shard's level may
    /// be higher.
    pub fn level(&self) -> Level {
        self.core.level()
    }

    /// Raises the shard's format level one level at a time. Returns when this replica has applied `level`.
    pub(crate) async fn raise_format_level(&self, level: Level) -> Result<()> {
        raise_step_by_step(self.id(), self.level(), level, |step| self.execute(Command::Level(step))).await
    }
}

/// Commits each level above `from` up to `to` with `execute`, in order.
pub(crate) async fn raise_step_by_step<F>(
    shard: ShardId,
    from: Level,
    to: Level,
    execute: impl Fn(Level) -> F,
) -> Result<()>
where
    F: Future<Output = std::result::Result<Outcome, ProposalError>>,
{
    for step in from.steps_to(to) {
        match execute(step).await.map_err(|why| Error::Refused { shard, why })? {
            Outcome::Done => {}
            other => {
                let what = format!("the command that raises the format level to {step} returned {other:?}");
                return Err(Error::Raft { shard, what });
            }
        }
    }
    Ok(())
}
