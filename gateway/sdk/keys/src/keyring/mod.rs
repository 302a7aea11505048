//! A device's whole part in encryption, for an SDK that lends it a connection and a store.
//!
//! | Module | Job |
//! |---|---|
//! | `account` | Enrolls the device, binds it to each session, and recovers the user's history |
//! | `starting` | Turns encryption on, and again after a restore has undone it |
//! | `history` | Makes a server's start from an old disk count as a restore |
//! | `sync` | Reads a conversation's key log, and stores its keys |
//! | `sending_key`, `sealing` | Choose or make a key, and encrypt messages and edits |
//! | `opening` | Decrypts messages, and refuses those that a server has forged, moved or repeated |
//! | `sharing` | Asks for a key whose entry did not open, and answers such asks |
//! | `pins` | Pins identities, and keeps the notices for the user |
//! | `files`, `signals` | Encrypt files, and the signals of calls |
//! | `rows`, `transaction`, `requests` | The stored rows, their atomic changes, and the server's operations |
//!
//! Invariants:
//!
//! - Any call can be dropped or its process killed at any point, and then be repeated.
//! - Several keyrings can share a store, as a browser's tabs do. A write fails if a row that it has read has changed.
//! - The store holds keys and ids, but no message. It holds a file's name only between its upload and its message.

/// Repeats a step until its transaction meets no conflict.
macro_rules! without_conflict {
    ($step:expr) => {{
        let mut attempts = 0;
        loop {
            attempts += 1;
            match $step.await {
                Err(Failure::Conflict) if attempts < super::ATTEMPTS_MAX => {}
                Err(Failure::Conflict) => break Err(super::busy("the store of keys keeps changing")),
                result => break result,
            }
        }
    }};
}

mod account;
mod files;
mod history;
mod opening;
mod pins;
mod requests;
mod rows;
mod sealing;
mod sending_key;
mod sharing;
mod signals;
mod starting;
mod sync;
mod transaction;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::lock::{Mutex as AsyncMutex, OwnedMutexGuard};
use parking_lot::Mutex;
use skein_ids::{ConversationId, UserId};
use skein_model::{Code, RequestError};
use skein_protocol::operation::Operation;

pub use account::{EnrolledDevice, State, Status};
pub use opening::{Incoming, Opened, Place, Provenance, Unreadable, payload_of};
pub use pins::{Notice, NoticeKind, SafetyNumber};
pub use sealing::{Edit, Sealed};

use crate::{Error, Key, KeyId};

/// The most attempts at a step after another device or keyring has won a race.
const ATTEMPTS_MAX: usize = 16;
/// The number of decoded keys that stay in memory. One of the largest takes 450 KB.
const CACHED_KEYS_MAX: usize = 64;

/// The name of a stored row, and its value unless it is absent.
pub type Row = (String, Option<Vec<u8>>);

/// The connection and the store that an SDK lends a [`Keyring`].
pub trait Host {
    /// Sends a request, and returns the reply's body. It should repeat a request that fails for the moment, for some
    /// seconds. A lost connection is an error with a `retry_after`.
    fn request(&self, operation: Operation, body: Vec<u8>) -> impl Future<Output = Result<Bytes, RequestError>>;

    /// Returns the values of these rows, in order, as they were at one moment.
    fn read(&self, names: Vec<String>) -> impl Future<Output = Result<Vec<Option<Vec<u8>>>, String>>;

    /// Makes all `changes` durable in one transaction, if every row of `expected` still has that value. Returns whether it
    /// has done so.
    fn write(&self, expected: Vec<Row>, changes: Vec<Row>) -> impl Future<Output = Result<bool, String>>;

    /// Says that [`Keyring::state`] has changed.
    fn state_changed(&self);
}

/// The error of a [`Keyring`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The server or the keyring has refused it, for the moment or for good.
    #[error(transparent)]
    Refused(#[from] RequestError),
    /// The store has failed.
    #[error("cannot read or write the keys: {0}")]
    Store(String),
    /// Another keyring has changed a row. No public call returns this.
    #[doc(hidden)]
    #[error("another keyring has changed the store")]
    Conflict,
}

/// One user's keys on one device.
pub struct Keyring<H> {
    host: H,
    user: UserId,
    decoded: Mutex<HashMap<KeyId, Arc<Key>>>,
    /// Lets the calls about one conversation take turns, so that they read its key log once.
    turns: Mutex<HashMap<ConversationId, Weak<AsyncMutex<()>>>>,
    /// The conversations that the server has called unencrypted on this connection.
    plain: Mutex<HashSet<ConversationId>>,
    /// The server's history, until every conversation that is encrypted here has been found encrypted in it.
    new_history: Mutex<Option<Vec<u8>>>,
}

impl<H: Host> Keyring<H> {
    /// Opens the keys of the user who owns the host's store and session.
    pub fn new(host: H, user: UserId) -> Keyring<H> {
        let (decoded, turns, plain, new_history) = Default::default();
        Keyring { host, user, decoded, turns, plain, new_history }
    }

    /// The keyring's user.
    pub fn user(&self) -> UserId {
        self.user
    }

    async fn take_turn(&self, conversation: ConversationId) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(&conversation).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(conversation, Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }

    /// Returns the key of a row, unless that is locked or damaged.
    fn key_of(&self, id: KeyId, row: &rows::KeyRow) -> Option<Arc<Key>> {
        let mut decoded = self.decoded.lock();
        if let Some(key) = decoded.get(&id).filter(|_| !row.key.is_empty()) {
            return Some(key.clone());
        }
        if decoded.len() >= CACHED_KEYS_MAX {
            decoded.clear();
        }
        let key = Arc::new(Key::decode(&row.key).ok()?);
        decoded.insert(id, key.clone());
        Some(key)
    }
}

impl Failure {
    /// The error code, if this is a refusal.
    pub fn code(&self) -> Option<Code> {
        if let Failure::Refused(refusal) = self { Some(refusal.code) } else { None }
    }

    /// Whether a repetition would be refused again.
    pub fn is_final(&self) -> bool {
        let is_about_session = matches!(self.code(), Some(Code::Unauthenticated | Code::SessionOver));
        matches!(self, Failure::Refused(refusal) if !refusal.is_of_the_moment() && !is_about_session)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        refusal(Code::NotAllowed, format!("cannot encrypt or decrypt: {error}"))
    }
}

fn refusal(code: Code, why: impl Into<String>) -> Failure {
    RequestError::new(code, why).into()
}

fn busy(why: &str) -> Failure {
    RequestError::later(Code::Busy, why, Duration::from_millis(500)).into()
}

/// Goes on after a refusal that a repetition would not change.
fn ignore_final<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.is_final() => Ok(None),
        result => result.map(Some),
    }
}
