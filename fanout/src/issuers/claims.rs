//! Checks the claims of a token whose signature holds, and reads the user from them.

use logstore::id::TimeMs;
use serde_json::{Map, Value};

use super::refusal::{Cause, excerpt};
use super::{Identity, IssuerOptions, purpose};

/// Allowed clock skew between the issuer and this server.
const LEEWAY_SECONDS: f64 = 30.0;
/// Where a name is looked for if `name_claim` has none.
const OTHER_NAME_CLAIMS: [&str; 5] = ["preferred_username", "nickname", "username", "name", "email"];

pub(super) type Claims = Map<String, Value>;

pub(super) fn identity_in(claims: &Claims, options: &IssuerOptions, now: TimeMs) -> Result<Identity, Cause> {
    check_audience(claims, options)?;
    if purpose::azp_client_if_not_allowed(claims, options).is_some() {
        return Err(Cause::Party(excerpt(claims.get("azp"))));
    }
    check_validity_period(claims, now)?;
    check_is_signed_in(claims, options)?;
    let subject = claims.get("sub").and_then(Value::as_str).filter(|subject| !subject.is_empty());
    Ok(Identity {
        issuer: options.issuer.clone(),
        subject: subject.ok_or(Cause::Claim("sub", "text"))?.into(),
        name: name_in(claims, &options.name_claim).unwrap_or_default(),
        may_be_new: options.create_users,
    })
}

/// Without a configured audience, a token must have none either, and name one of the authorized parties.
fn check_audience(claims: &Claims, options: &IssuerOptions) -> Result<(), Cause> {
    let is_accepted = |one: &Value| options.audience.iter().any(|accepted| one == accepted);
    match claims.get("aud") {
        None if options.audience.is_empty() => match claims.get("azp") {
            Some(party) if options.authorized_parties.iter().any(|listed| party == listed) => Ok(()),
            party => Err(Cause::Party(excerpt(party))),
        },
        Some(Value::Array(several)) if several.iter().any(is_accepted) => Ok(()),
        Some(one) if is_accepted(one) => Ok(()),
        other => Err(Cause::Audience(excerpt(other))),
    }
}

/// The time claims are in seconds, possibly fractional.
fn check_validity_period(claims: &Claims, now: TimeMs) -> Result<(), Cause> {
    let ahead = |claim| {
        Ok(claims.get(claim).and_then(Value::as_f64).ok_or(Cause::Claim(claim, "number"))? - now.0 as f64 / 1000.0)
    };
    for claim in ["iat", "nbf"].into_iter().filter(|claim| claims.contains_key(*claim)) {
        if ahead(claim)? > LEEWAY_SECONDS {
            return Err(Cause::NotYetValid(ahead(claim)?));
        }
    }
    let left = ahead("exp")?;
    if left > -LEEWAY_SECONDS { Ok(()) } else { Err(Cause::Expired(-left)) }
}

/// Some providers issue ordinary tokens to people who have not signed in: Clerk to one who still owes a step, and
/// Supabase and Firebase to anonymous visitors.
fn check_is_signed_in(claims: &Claims, options: &IssuerOptions) -> Result<(), Cause> {
    let has = |claim, value: Value| find(claims, claim) == Some(&value);
    if has("sts", "pending".into()) {
        return Err(Cause::Pending);
    }
    let is_anonymous = has("is_anonymous", true.into()) || has("firebase.sign_in_provider", "anonymous".into());
    if is_anonymous && !options.allow_anonymous { Err(Cause::Anonymous) } else { Ok(()) }
}

/// Other users see the name, so an email address is used whole only if `name_claim` is `email`.
fn name_in(claims: &Claims, name_claim: &str) -> Option<String> {
    let text = |claim: &str| match find(claims, claim)? {
        Value::String(text) if !text.trim().is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    if let Some(address) = text(name_claim).filter(|_| name_claim == "email") {
        return Some(address);
    }
    let name = [name_claim].into_iter().chain(OTHER_NAME_CLAIMS).find_map(text)?;
    Some(without_domain(&name).to_owned())
}

/// Microsoft Entra writes the guest `ann@example.org` as `ann_example.org#EXT#@TENANT`.
fn without_domain(name: &str) -> &str {
    if let Some((guest, _)) = name.split_once("#EXT#") {
        return guest.rsplit_once('_').map_or(guest, |(local_part, _)| local_part);
    }
    name.split('@').find(|part| !part.is_empty()).unwrap_or_default()
}

/// A claim's name may contain dots, like a URL. Otherwise they lead into objects.
fn find<'a>(claims: &'a Claims, path: &str) -> Option<&'a Value> {
    claims
        .get(path)
        .or_else(|| path.split_once('.').and_then(|(outer, rest)| find(claims.get(outer)?.as_object()?, rest)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_email_address_becomes_a_name_only_if_the_operator_asks_for_that() {
        for (claim, name_claim, value, name) in [
            ("preferred_username", "preferred_username", "ann@example.org", "ann"),
            ("name", "name", "ann@example.org", "ann"),
            ("upn", "upn", "ann_li_example.org#EXT#@corp.example", "ann_li"),
            ("email", "nickname", "ann@example.org", "ann"),
            ("name", "email", "ann@example.org", "ann"),
            ("nickname", "nickname", "@ann", "ann"),
            ("email", "email", "ann@example.org", "ann@example.org"),
        ] {
            let claims = json!({ claim: value });
            assert_eq!(name_in(claims.as_object().unwrap(), name_claim).as_deref(), Some(name), "{claims}");
        }
    }
}
