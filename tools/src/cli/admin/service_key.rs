//! `skein service-key`: manages the keys with which an application's backend calls the HTTP API.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use fanout::Code;
use gateway::client::Error;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use gateway::wire::service_scope::ServiceScope;
use serde::Serialize;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer, Row};
use crate::common::time::time;

/// Arguments of `skein service-key`.
#[derive(Args)]
#[command(after_help = "Examples:\n  \
    skein service-key create shop --scope act-as,users,tokens --data-dir ./skein-data\n  \
    skein service-key list --data-dir ./skein-data\n  \
    skein service-key revoke shop --data-dir ./skein-data")]
pub struct ServiceKeyArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a key and print it, and nothing else; the key cannot be shown again
    #[command(after_help = "\
Scopes:
  act-as      run any user operation as the user named in the Skein-Act-As header
  users       create, list and search users
  tokens      mint users' access tokens
  accounts    suspend, delete and erase users, and set their passwords, external ids and identities
  groups      manage any group
  moderation  read any conversation, with files and edits, and recall its messages
  system      send system messages to a user, a group or everyone
  operator    sign in to the admin page

Examples:
  KEY=$(skein service-key create shop --scope act-as,users --data-dir ./skein-data)")]
    Create(CreateArgs),
    /// List the keys' names and scopes
    #[command(after_help = "Examples:\n  skein service-key list --data-dir ./skein-data -o json")]
    List(AdminArgs),
    /// Revoke a key; every node and gateway refuses it, and the tokens that it minted, from then on
    #[command(after_help = "Examples:\n  skein service-key revoke shop --data-dir ./skein-data\n  \
        skein service-key revoke shop --keep-tokens --data-dir ./skein-data")]
    Revoke {
        /// Name of the key
        name: String,
        /// Leave the key's minted tokens and push registrations valid, as for a rotation
        #[arg(long)]
        keep_tokens: bool,
        /// End them, which is the default
        #[arg(long, conflicts_with = "keep_tokens")]
        end_tokens: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

#[derive(Args)]
struct CreateArgs {
    /// Name of the key: lowercase letters, digits, hyphens and underscores
    name: String,
    /// What the key may do, separated by commas
    #[arg(long = "scope", value_name = "SCOPE", required = true, value_delimiter = ',', value_parser = scope_parser())]
    scopes: Vec<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

fn scope_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(ServiceScope::ALL.iter().map(|scope| scope.name()))
}

#[derive(Serialize)]
struct KeyRow {
    name: String,
    scopes: Vec<String>,
    created_at: String,
}

impl Row for KeyRow {
    const COLUMNS: &'static [&'static str] = &["name", "scopes", "created"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.scopes.join(","), self.created_at.clone()]
    }
}

/// Runs `skein service-key`.
pub async fn run(args: ServiceKeyArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    match args.command {
        Command::Create(args) => create_key(args, globals, printer).await,
        Command::List(admin) => list_keys(&admin, globals, printer).await,
        Command::Revoke { name, keep_tokens, end_tokens, admin } => {
            let (connection, _) = connect(&admin, globals).await?;
            let request = proto::RevokeServiceKey { name, keep_tokens, end_tokens: end_tokens || !keep_tokens };
            connection.call::<proto::RevokedServiceKey>(Operation::RevokeServiceKey, &request).await?;
            Ok(())
        }
    }
}

async fn create_key(args: CreateArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, _) = connect(&args.admin, globals).await?;
    let request = proto::CreateServiceKey { name: args.name, scopes: args.scopes };
    let created: proto::NewServiceKey =
        connection.call(Operation::CreateServiceKey, &request).await.map_err(explain_creation_error)?;
    match printer.format() {
        Format::Json => printer.line(&serde_json::json!({ "name": request.name, "key": created.key }).to_string())?,
        _ => printer.line(&created.key)?,
    }
    printer.flush()
}

/// Adds specific advice when a service key's name is already taken, because the general advice for `name_taken` is
/// about accounts.
fn explain_creation_error(error: Error) -> Failure {
    if matches!(&error, Error::Refused(refusal) if refusal.code() == Some(Code::NameTaken)) {
        return Failure::Refused(anyhow::anyhow!("{error}; choose another name, or revoke that key first"));
    }
    Failure::from(error)
}

async fn list_keys(admin: &AdminArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let (connection, _) = connect(admin, globals).await?;
    let list: proto::ServiceKeyList = connection.call(Operation::ListServiceKeys, &proto::ListServiceKeys {}).await?;
    let row = |key: proto::ServiceKey| KeyRow { name: key.name, scopes: key.scopes, created_at: time(key.created_ms) };
    printer.list(&list.keys.into_iter().map(row).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gateway::client::Refusal;

    use super::*;

    #[test]
    fn the_advice_for_a_taken_name_is_about_keys() {
        let refusal =
            Refusal { number: Code::NameTaken.number(), message: "taken".into(), retry_after: Duration::ZERO };
        let message = explain_creation_error(Error::Refused(refusal)).into_message();
        assert!(message.ends_with("taken; choose another name, or revoke that key first"), "{message}");
    }
}
