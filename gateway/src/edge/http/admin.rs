//! Keeps administrators off the public HTTP listener when `admin_listen` gives them a listener of their own.
//!
//! Invariant: if `admin_listen` is set, the public listener refuses admin operations. It also refuses every other
//! request that carries an administrator's token, because that token can act on every account.

use axum::extract::{Path, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use fanout::service::is_service_key;
use fanout::{Code, RequestError};

use super::api::bearer_token;
use super::media::json_error_response;
use crate::edge::session::{count_admin_refusal, is_admin_token};
use crate::wire::operation::{Operation, Who};

/// The request extension that marks a request as having arrived on a listener that does not serve administrators. The
/// handler needs it to check a `hello` request, whose token is in the body.
#[derive(Clone, Copy)]
pub(super) struct NonAdminListenerMarker;

/// Refuses an administrator's request if administrators have a separate listener (`is_moved` is true).
pub(super) async fn refuse_if_separate_admin_listener(
    State(is_moved): State<bool>,
    Path(name): Path<String>,
    mut request: Request,
    next: Next,
) -> Response {
    if is_moved && (is_admin_operation(&name) || is_admin_token(bearer_token(request.headers()))) {
        let message =
            "this server accepts admin operations and administrators' tokens only at its admin_listen address";
        let fault = RequestError::new(Code::Forbidden, message);
        count_admin_refusal(&fault);
        return json_error_response(&fault);
    }
    if is_moved {
        request.extensions_mut().insert(NonAdminListenerMarker);
    }
    next.run(request).await
}

/// Whether a request is for an admin operation, or carries a service key or an administrator's token.
pub(super) fn is_admin_operation_or_credential(name: &str, bearer: &str) -> bool {
    let needs_admin = Operation::from_name(name).is_some_and(|operation| operation.about().who == Who::Admin);
    needs_admin || is_service_key(bearer) || is_admin_token(bearer)
}

/// Whether only administrators may request an operation. The operations of the backend API stay on the public listener.
fn is_admin_operation(name: &str) -> bool {
    Operation::from_name(name)
        .is_some_and(|operation| operation.about().who == Who::Admin && operation.service_scope().is_none())
}
