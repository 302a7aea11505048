//! The limit on wrong service keys from one IP address.
//!
//! Invariants: only wrong keys count against the limit. While an address is over it, its keys are refused without
//! asking a core node.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use fanout::{Code, RequestError};

use super::limiter::Limiter;
use crate::backend::Answer;

impl Limiter {
    /// Runs `check`, which verifies a service key from `ip`, unless that address has sent too many wrong keys.
    pub(crate) async fn limit_service_key_check(&self, ip: IpAddr, check: impl Future<Output = Answer>) -> Answer {
        let (rate, now) = (self.config.address_service_key_failures, Instant::now());
        let address = self.address(ip, now);
        let wait = address.usage.lock().service_key_failures.wait(rate, now);
        if let Some(wait) = wait {
            self.report_refusal(&address, "address_service_key_failures", now);
            let seconds = wait.as_secs() + 1;
            let message = format!("too many wrong service keys from this address; retry in {seconds} s");
            return Err(RequestError::later(Code::RateLimited, message, Duration::from_secs(seconds)));
        }
        let answer = check.await;
        if !address.is_shared && answer.as_ref().is_err_and(|error| error.code == Code::Unauthenticated) {
            address.usage.lock().service_key_failures.charge_unless_empty(rate, 1, Instant::now());
        }
        answer
    }
}
