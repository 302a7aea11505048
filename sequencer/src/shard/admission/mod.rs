//! Applies a node's [`FairAdmission`] to the proposals of the shards that it leads, whichever node or gateway they
//! come from.
//!
//! Invariant: while messages are not throttled, a proposal costs one atomic load, and reads no clock.

pub(crate) mod fair;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use logstore::id::UserId;
use parking_lot::Mutex;

use crate::runtime::Instant;
use crate::{Command, encoded_len};
use fair::FairAdmission;

/// A message counts once more for each multiple of this size, because it fills queues and buffers until it is sealed.
const LARGE_MESSAGE_BYTES: usize = 2048;

/// One proposer's access to the node's throttle.
#[derive(Default)]
pub(crate) struct AdmissionGate {
    is_throttled: AtomicBool,
    throttle: OnceLock<Arc<Throttle>>,
}

/// The admission state that all shards of a node share.
pub(crate) struct Throttle {
    created_at: Instant,
    admission: Mutex<Option<FairAdmission>>,
    has_refused: AtomicBool,
}

impl AdmissionGate {
    /// Whether the memory budget admits these commands. Their messages must all be from one user.
    #[inline]
    pub(crate) fn admits(&self, commands: &[Command]) -> bool {
        !self.is_throttled.load(Ordering::Relaxed) || self.throttle.get().is_none_or(|shared| shared.admits(commands))
    }

    /// Starts or stops consulting the throttle.
    pub(crate) fn set(&self, throttle: &Arc<Throttle>, is_throttled: bool) {
        self.throttle.get_or_init(|| throttle.clone());
        self.is_throttled.store(is_throttled, Ordering::Relaxed);
    }
}

impl Throttle {
    pub(crate) fn new(now: Instant) -> Throttle {
        Throttle { created_at: now, admission: Mutex::new(None), has_refused: AtomicBool::new(false) }
    }

    /// Sets the messages to admit per second. `None` admits all.
    pub(crate) fn set_rate(&self, rate: Option<f64>, now: Instant) {
        let now = now - self.created_at;
        match (&mut *self.admission.lock(), rate) {
            (Some(admission), Some(rate)) => admission.set_rate(rate, now),
            (admission, rate) => *admission = rate.map(|rate| FairAdmission::new(rate, now)),
        }
    }

    /// Whether a message was refused since the last call.
    pub(crate) fn take_has_refused(&self) -> bool {
        self.has_refused.swap(false, Ordering::Relaxed)
    }

    #[cold]
    fn admits(&self, commands: &[Command]) -> bool {
        let Some(user) = commands.iter().find_map(user_to_charge) else { return true };
        let cost = commands.iter().map(|command| 1 + encoded_len(command) / LARGE_MESSAGE_BYTES).sum();
        let now = Instant::runtime_now() - self.created_at;
        let is_admitted = self.admission.lock().as_mut().is_none_or(|admission| admission.admit(user, cost, now));
        if !is_admitted {
            self.has_refused.store(true, Ordering::Relaxed);
            metrics::counter!("skein_memory_refused_total").increment(commands.len() as u64);
        }
        is_admitted
    }
}

/// The author of a command that adds a message. All imports count as one user. Sign-ins, receipts and commands that
/// free memory are not throttled.
fn user_to_charge(command: &Command) -> Option<UserId> {
    match command {
        Command::Send(send) => Some(send.sender),
        Command::Edit(edit) => Some(edit.actor),
        Command::React(react) => Some(react.actor),
        Command::Import(_) => Some(UserId(0)),
        _ => None,
    }
}
