//! Checks that a token was issued for signing in to this server.
//!
//! A token issuer uses the same key to sign tokens for other purposes, such as logout. Those tokens may also name this
//! server in their `aud` claim (RFC 8725, 2.8).
//!
//! Invariant: a token is refused only if it is recognizably meant for another purpose. An allowlist is not possible,
//! because issuers differ too much in their token types and claims.

use serde_json::{Map, Value};

use super::IssuerOptions;

/// Values of the JWT `typ` header that identify a notification about a user or a token. Such a JWT is not a credential.
const NOTIFICATION_TOKEN_TYPES: [&str; 3] = ["logout+jwt", "secevent+jwt", "token-introspection+jwt"];

/// Whether a JWT is a logout token or another notification from the issuer. Notifications may omit the `typ` header,
/// but a security event always has an `events` object whose keys are URIs (RFC 8417, 2.2).
pub(super) fn is_logout_or_security_event(typ: Option<&str>, claims: &Map<String, Value>) -> bool {
    // Media types ignore case, and may omit `application/` (RFC 7515, 4.1.9).
    let typ = typ.unwrap_or_default().to_ascii_lowercase();
    let is_uri = |name: &String| name.contains("://") || name.starts_with("urn:");
    let events = claims.get("events").and_then(Value::as_object);
    NOTIFICATION_TOKEN_TYPES.contains(&typ.trim_start_matches("application/"))
        || events.is_some_and(|events| events.keys().any(is_uri))
}

/// The client that a token was issued to (`azp`), if that client may not sign users in.
///
/// `azp` is the client that the token was issued to, and `aud` lists the token's intended recipients. If the client is
/// itself in `aud`, it obtained the token for its own use, so it must be a client configured for this server (OpenID
/// Connect Core 1.0, 3.1.3.7). Otherwise it requested the token in order to call this server, as native apps do. It is
/// then trusted, unless `authorized_parties` is set and does not list it.
pub(super) fn azp_client_if_not_allowed<'a>(
    claims: &'a Map<String, Value>,
    options: &IssuerOptions,
) -> Option<&'a str> {
    let party = claims.get("azp")?.as_str().filter(|party| !party.is_empty())?;
    let is_listed = options.audience.iter().chain(&options.authorized_parties).any(|known| known == party);
    let audiences = claims.get("aud").and_then(Value::as_array);
    let is_audience = audiences.is_some_and(|audiences| audiences.iter().any(|one| one.as_str() == Some(party)));
    let must_be_listed = is_audience || !options.authorized_parties.is_empty();
    (must_be_listed && !is_listed).then_some(party)
}
