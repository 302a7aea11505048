//! Reports the server's state to systemd, for units with `Type=notify`. Does nothing without `NOTIFY_SOCKET`.

use sd_notify::NotifyState;
use tokio::time::{MissedTickBehavior, interval};

/// Number of keep-alive messages sent per watchdog period. Several are sent, so that one late message does not make
/// systemd kill the process.
const KEEP_ALIVES_PER_PERIOD: u32 = 3;

/// Reports to systemd that the process accepts clients, and starts sending keep-alive messages to the unit's watchdog,
/// if it has one.
///
/// The keep-alive messages come from the runtime that serves clients, so they stop if it hangs. They do not depend on
/// the health of the shards, because restarting this process cannot bring back a missing majority.
pub fn report_ready() {
    notify(NotifyState::Ready);
    let Some(period) = sd_notify::watchdog_enabled().filter(|period| !period.is_zero()) else { return };
    tokio::spawn(async move {
        let mut ticks = interval(period / KEEP_ALIVES_PER_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            notify(NotifyState::Watchdog);
        }
    });
}

/// Sets the status line of `systemctl status` to what the process is waiting for, or clears it.
pub fn report_waiting(what: Option<&str>) {
    // A line break would begin another assignment.
    let status = what.map(|what| format!("waiting for {}", what.replace(char::is_control, " ")));
    notify(NotifyState::Status(&status.unwrap_or_default()));
}

/// Reports that a graceful shutdown has begun.
pub fn report_stopping() {
    notify(NotifyState::Stopping);
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd through NOTIFY_SOCKET");
    }
}
