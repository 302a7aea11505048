//! Why a token is refused. The operator's log gets the cause, and the client only learns of the refusal.
//!
//! Invariants: a log line holds no token and no subject, and only a bounded excerpt of other claims. Each kind of cause is
//! logged at most once a second.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};

use logstore::id::TimeMs;
use parking_lot::Mutex;
use serde_json::Value;

use super::TOKEN_BYTES_MAX;

const LOG_INTERVAL_MS: u64 = 1000;
const EXCERPT_CHARS_MAX: usize = 200;

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Cause {
    #[error("it has {0} bytes, more than {TOKEN_BYTES_MAX}; have the issuer leave out large claims, such as groups")]
    TooLong(usize),
    #[error("it is not a signed JWT with an iss claim; an opaque or encrypted access token cannot be used")]
    NotAJwt,
    #[error("its header is malformed, has critical extensions, or names an algorithm that is not supported")]
    Header,
    #[error("its iss is {0}, and no entry of auth.issuers has exactly that issuer")]
    UnknownIssuer(String),
    #[error("the issuer's key set has no single key for its kid {kid} and alg {alg}")]
    UnknownKey { kid: String, alg: String },
    #[error("its signature does not match the issuer's key")]
    Signature,
    #[error("the issuer's keys have not been fetched")]
    NoKeys,
    #[error("its aud is {0}, which is not in audience")]
    Audience(String),
    #[error("it was issued to the app {0} (azp); if the app is yours, add it to authorized_parties")]
    Party(String),
    #[error("its claim {0} is missing or is not a {1}")]
    Claim(&'static str, &'static str),
    #[error("it expired {0:.0} s ago; if it is new, check the clocks")]
    Expired(f64),
    #[error("it is valid only in {0:.0} s; check the clocks")]
    NotYetValid(f64),
    #[error("it is a logout token or a security event")]
    Purpose,
    #[error("its session is pending (sts): the user still owes the issuer a step, such as a second factor")]
    Pending,
    #[error("its user is anonymous; to admit anyone who asks, set allow_anonymous")]
    Anonymous,
}

/// When each kind of cause was last logged.
#[derive(Default)]
pub(super) struct RefusalLog(Mutex<HashMap<Discriminant<Cause>, TimeMs>>);

impl RefusalLog {
    /// `issuer` is the name of the entry in the configuration, if the token belongs to one.
    pub(super) fn record(&self, issuer: Option<&str>, cause: &Cause, now: TimeMs) {
        let mut logged = self.0.lock();
        if logged.get(&discriminant(cause)).is_none_or(|last| last.0.abs_diff(now.0) >= LOG_INTERVAL_MS) {
            logged.insert(discriminant(cause), now);
            tracing::warn!(issuer, "refused a single sign-on token: {cause}");
        }
    }
}

/// A claim as JSON in ASCII, which keeps it on one line of a log or a terminal.
pub(super) fn excerpt(claim: Option<&Value>) -> String {
    let Some(claim) = claim else { return "absent".into() };
    let escape = |c: char| if c == ' ' || c.is_ascii_graphic() { c.into() } else { c.escape_unicode().to_string() };
    claim.to_string().chars().take(EXCERPT_CHARS_MAX).map(escape).collect()
}
