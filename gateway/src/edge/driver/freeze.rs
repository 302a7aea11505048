//! Notices that the process was frozen, as by SIGSTOP or a paused VM.
//!
//! Clients give up on a frozen process and repeat their requests elsewhere, but the first attempts stay in its sockets.
//! Running them later could store a message that its sender has since seen refused, or undo a newer change.
//!
//! A thread of its own keeps the time, so a busy runtime is not mistaken for a freeze.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_secs(1);
/// A gap of this length between two ticks is a freeze.
const FREEZE_MS: u64 = 3000;
/// The time that a resumed process may need to read all its sockets.
const BACKLOG_MS: u64 = 5000;

/// The origin of the two times below.
static STARTED: LazyLock<Instant> = LazyLock::new(|| {
    if let Err(error) = std::thread::Builder::new().name("skein-freeze".into()).spawn(tick) {
        tracing::warn!(%error, "cannot start the thread that detects freezes");
    }
    Instant::now()
});
static LAST_TICK_MS: AtomicU64 = AtomicU64::new(0);
static BACKLOG_UNTIL_MS: AtomicU64 = AtomicU64::new(0);

/// Whether bytes that are read now may have arrived while the process was frozen. The first call starts the detection.
pub(super) fn is_recent() -> bool {
    let now = now_ms();
    is_tick_overdue(now) || now < BACKLOG_UNTIL_MS.load(Ordering::Relaxed)
}

fn tick() {
    loop {
        std::thread::sleep(TICK);
        let now = now_ms();
        if is_tick_overdue(now) {
            BACKLOG_UNTIL_MS.store(now + BACKLOG_MS, Ordering::Relaxed);
        }
        LAST_TICK_MS.store(now, Ordering::Release);
    }
}

fn is_tick_overdue(now: u64) -> bool {
    now >= LAST_TICK_MS.load(Ordering::Acquire) + FREEZE_MS
}

fn now_ms() -> u64 {
    STARTED.elapsed().as_millis() as u64
}
