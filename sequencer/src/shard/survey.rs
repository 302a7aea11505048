//! Everybody who has a row in a conversation of a shard, a few at a time.
//!
//! What always holds: who had one when the survey began is found, whatever is sealed and let go of meanwhile: memory is looked at first, and
//! a row leaves it only when it is in a segment.

use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{ConversationId, UserId};

use super::Shard;
use super::core::ShardCore;
use crate::state::Key;
use crate::{Error, Result, runtime};

/// About so many users are found in one step.
const USERS_AT_ONCE: usize = 1024;
/// And no more classes are looked for: each is picked out of some hundred users, however few it has.
const CLASSES_AT_ONCE: usize = 32;

/// One under way.
pub struct Survey {
    core: Arc<ShardCore>,
    next: Step,
}

enum Step {
    /// This class of the users in memory.
    Memory(usize),
    /// Sealed rows above this key.
    Sealed(Option<Bytes>),
    Done,
}

impl Shard {
    /// Begins one.
    pub fn survey(&self) -> Survey {
        Survey { core: self.core.clone(), next: Step::Memory(0) }
    }
}

impl Survey {
    /// Some more, of whom some may have been found before; `None` when that was all. Fails if sealed rows cannot be read.
    pub async fn next(&mut self) -> Result<Option<Vec<UserId>>> {
        let (users, next) = match &self.next {
            Step::Memory(class) => self.in_memory(*class),
            Step::Sealed(after) => self.sealed(after.clone()).await?,
            Step::Done => return Ok(None),
        };
        self.next = next;
        Ok(Some(users))
    }

    fn in_memory(&self, first: usize) -> (Vec<UserId>, Step) {
        let (state, mut users, mut class) = (&self.core.read().0, Vec::new(), first);
        while users.len() < USERS_AT_ONCE && class < first + CLASSES_AT_ONCE {
            match state.placed_in(class) {
                Some(found) => users.extend(found),
                None => return (users, if state.is_whole() { Step::Done } else { Step::Sealed(None) }),
            }
            class += 1;
        }
        (users, Step::Memory(class))
    }

    async fn sealed(&self, after: Option<Bytes>) -> Result<(Vec<UserId>, Step)> {
        let (shard, source) = (self.core.shard(), self.core.staging().source().clone());
        let any = Key::Place(UserId(0), ConversationId(0)).encode();
        let prefix = any.len() - size_of::<UserId>() - size_of::<ConversationId>();
        let read = runtime::blocking(move || source.scan(&any[..prefix], after.as_deref(), USERS_AT_ONCE)).await;
        let read = read.and_then(|read| read).map_err(|source| Error::SealedState { shard, source })?;
        let users = read.rows.into_iter().filter_map(|(key, _)| match key {
            Key::Place(user, _) => Some(user),
            _ => None,
        });
        Ok((users.collect(), read.next_after.map_or(Step::Done, |after| Step::Sealed(Some(after)))))
    }
}
