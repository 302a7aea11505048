//! Reads accounts from JSON, given either as a sequence of objects or as an array of objects.
//!
//! Invariant: an error or warning about an account cites the line on which its JSON object begins.

use anyhow::anyhow;
use gateway::wire::proto::ImportUser;
use serde::Deserialize;
use skein_input::table::{JsonRows, Layout};

use super::entry::{AccountEntry, push};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonAccount {
    name: String,
    password_phc: Option<String>,
    /// Together with `subject`, lets the user also sign in with this issuer's tokens.
    issuer: Option<String>,
    subject: Option<String>,
    external_id: Option<String>,
}

/// Reads every object.
pub(super) fn read(rows: JsonRows<'_, impl Layout>) -> anyhow::Result<Vec<AccountEntry>> {
    let mut entries = Vec::new();
    rows.read(&mut |line, object| {
        let object: JsonAccount = object.map_err(|cause| anyhow!("line {line}: {cause}"))?;
        let account = ImportUser {
            name: object.name,
            password_phc: object.password_phc.unwrap_or_default(),
            issuer: object.issuer.unwrap_or_default(),
            subject: object.subject.unwrap_or_default(),
            external_id: object.external_id.unwrap_or_default(),
        };
        push(&mut entries, line, account)
    })?;
    Ok(entries)
}
