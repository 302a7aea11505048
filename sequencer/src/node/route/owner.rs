//! Reaches whichever shard owns a bucket, so that an operation of several steps continues at the child after a split.
//!
//! Invariant: a child starts with everything that its parent has applied. Reads through a [`BucketOwner`] are therefore
//! monotonic, and a repeated command is recognized, as they are after a change of leader.

use std::sync::Arc;
use std::time::Duration;

use logstore::id::{Bucket, ConversationId, MediaId, SeqId, ShardId, TimeMs, UserId};

use super::ShardHandle;
use super::retry::SplitError;
use crate::node::Sequencer;
use crate::shard::Record;
use crate::state::StateView;
use crate::{Command, Level, MessageName, Outcome, ProposalError, Result};

/// The shard that owns one bucket, now and after any split. Its methods are those of [`ShardHandle`]. A read or a command
/// may rely only on rows of that bucket, because the rest of the shard may go to the other child.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct BucketOwner<'a> {
    sequencer: &'a Sequencer,
    bucket: Bucket,
}

impl Sequencer {
    /// The shard that stores a conversation.
    #[doc(hidden)]
    #[inline]
    pub fn owner_of(&self, conversation: ConversationId) -> BucketOwner<'_> {
        self.owner_of_bucket(conversation.bucket())
    }

    /// The shard that stores a media file's metadata.
    #[doc(hidden)]
    pub fn owner_of_media(&self, media: MediaId) -> BucketOwner<'_> {
        self.owner_of_bucket(media.home())
    }

    #[inline]
    pub(crate) fn owner_of_bucket(&self, bucket: Bucket) -> BucketOwner<'_> {
        BucketOwner { sequencer: self, bucket }
    }
}

impl<'a> BucketOwner<'a> {
    /// The handle of the present owner.
    pub fn handle(self) -> &'a Arc<ShardHandle> {
        self.sequencer.router.handle_of_bucket(self.bucket)
    }

    pub fn id(self) -> ShardId {
        self.handle().id()
    }

    pub fn level(self) -> Level {
        self.handle().level()
    }

    pub fn now(self) -> TimeMs {
        self.handle().now()
    }

    pub async fn execute(self, command: Command) -> std::result::Result<Outcome, ProposalError> {
        self.sequencer.across_splits(|| self.handle().execute(command.clone())).await
    }

    pub async fn read_barrier(self) -> Result<()> {
        self.sequencer.across_splits(|| self.handle().read_barrier()).await
    }

    pub async fn look<T>(self, mut look: impl FnMut(&StateView<'_>) -> T) -> Result<T> {
        loop {
            let epoch = self.sequencer.shard_table().epoch();
            let error = match self.handle().look(&mut look).await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            if !self.sequencer.has_table_after(epoch, error.is_retired()).await {
                return Err(error);
            }
        }
    }

    pub async fn read_linearizable<T>(self, mut look: impl FnMut(&StateView<'_>) -> T) -> Result<T> {
        loop {
            let epoch = self.sequencer.shard_table().epoch();
            let error = match self.handle().read_linearizable(&mut look).await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            if !self.sequencer.has_table_after(epoch, error.is_retired()).await {
                return Err(error);
            }
        }
    }

    pub fn look_in_memory<T>(self, look: impl FnOnce(&StateView<'_>) -> T) -> Option<T> {
        self.handle().look_in_memory(look)
    }

    /// A split starts the time limit again.
    pub async fn wait_for<T>(
        self,
        limit: Duration,
        mut look: impl FnMut(&StateView<'_>) -> Option<T> + Send,
    ) -> Option<T> {
        loop {
            let epoch = self.sequencer.shard_table().epoch();
            if let Ok(found) = self.handle().wait_unless_retired(limit, &mut look).await {
                return found;
            }
            if !self.sequencer.has_table_after(epoch, true).await {
                return None;
            }
        }
    }

    pub async fn history(
        self,
        conversation: ConversationId,
        from: SeqId,
        to: SeqId,
        records_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>> {
        self.sequencer.across_splits(|| self.handle().history(conversation, from, to, records_max, bytes_max)).await
    }

    pub async fn own_or_removed(
        self,
        conversation: ConversationId,
        range: (SeqId, SeqId),
        reader: UserId,
    ) -> Result<u64> {
        self.sequencer.across_splits(|| self.handle().own_or_removed(conversation, range, reader)).await
    }

    pub async fn place_of(self, message: MessageName) -> Result<Option<SeqId>> {
        self.sequencer.across_splits(|| self.handle().place_of(message)).await
    }
}
