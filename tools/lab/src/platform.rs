//! Refuses Linux-only commands on other operating systems, before those commands start any process.

use crate::common::exit::{Failure, Outcome};

/// Fails on any system but Linux. `needs` names the Linux facilities that `command` uses.
pub fn require_linux(command: &str, needs: &str) -> Outcome {
    if cfg!(target_os = "linux") {
        return Ok(());
    }
    let system = std::env::consts::OS;
    Err(Failure::Failed(anyhow::anyhow!("`skein {command}` needs Linux ({needs}) and cannot run on {system}")))
}
