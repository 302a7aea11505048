//! Counts the administrative requests that are refused for lack of a key or a scope.
//!
//! These requests are counted rather than audited, because anyone could fill the audit log with them.

use fanout::{Code, RequestError};

use crate::auth::Purpose;

/// Counts a refused administrative request, if the reason is its credential.
pub(crate) fn count_admin_refusal(fault: &RequestError) {
    if matches!(fault.code, Code::Unauthenticated | Code::Forbidden | Code::ScopeMissing) {
        metrics::counter!("skein_admin_requests_refused_total", "reason" => fault.code.name()).increment(1);
    }
}

/// Whether a token claims to be an administrator's. A token of any other type is never verified with the admin key.
pub(crate) fn is_admin_token(token: &str) -> bool {
    jsonwebtoken::decode_header(token).is_ok_and(|header| header.typ.as_deref() == Some(Purpose::Admin.typ()))
}
