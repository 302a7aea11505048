//! `skein call`: invokes any protocol operation by name, with JSON bodies.

use std::time::{Duration, SystemTime};

use clap::Args as ClapArgs;
use gateway::client::{Connection, Error, MessageClock, Options};
use gateway::wire::json::{self, Body, FieldLine, fields_of};
use gateway::wire::operation::{Operation, Who};
use gateway::wire::proto;
use serde::Serialize;

use super::identity::Identity;
use crate::common::admin::{self, AdminArgs};
use crate::common::connect::{connect_options, server_of};
use crate::common::exit::Failure;
use crate::common::output::{Format, GlobalOptions, Printer, Row};

/// Maximum request size; more than any server accepts.
const REQUEST_BYTES_MAX: u64 = 1 << 20;
/// Request timeout; longer than a server takes to answer any request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `skein call`.
#[derive(ClapArgs, Debug)]
#[command(after_help = "\
Examples:
  skein call                           # list all operations
  skein call message.send --help-body  # show the fields of a request
  skein call user.find '{\"names\": [\"bob\"]}'
  skein call message.send '{\"messages\": [{\"conversation\": \"ID\", \"content\": \"hello\"}]}' -o json
  echo '{\"digest\": true}' | skein call admin.list_shards - --data-dir ./skein-data

Runs as the signed-in user, or as the administrator with --data-dir or --admin-key. The response is printed to
stdout as JSON, on one line with -o json. An error is printed there too, as {\"error\": {\"code\", \"name\",
\"message\", \"retry_after_ms\"}}, with exit code 3. A missing request_id or client_msg_id is generated; pass your
own to retry a request safely.")]
pub struct Args {
    /// The operation's name
    #[arg(value_name = "OPERATION")]
    operation: Option<String>,
    /// The request body, or `-` for standard input [default: {}]
    #[arg(value_name = "JSON")]
    request: Option<String>,
    /// List the request's fields instead of sending it
    #[arg(long, requires = "operation")]
    help_body: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Runs `skein call`.
pub async fn run(args: Args, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let Some(name) = &args.operation else {
        return printer.list(&Operation::requests().map(OperationRow::from_operation).collect::<Vec<_>>());
    };
    let operation = Operation::requests().find(|operation| operation.name() == name);
    let unknown = || Failure::Usage(format!("there is no operation {name:?}; `skein call` lists them"));
    let operation = operation.ok_or_else(unknown)?;
    if args.help_body {
        return printer.list(&fields_of(operation).into_iter().map(FieldRow::from).collect::<Vec<_>>());
    }
    let request = read_request_json(args.request.as_deref().unwrap_or("{}"))?;
    let connection = connect(operation, &args.admin, globals).await?;
    let clock = MessageClock::new(connection.ping().await?, SystemTime::now());
    let request = Body::request(operation, &request, &|| clock.id().0);
    let request = request.map_err(|why| Failure::Usage(format!("{why}; see `skein call {name} --help-body`")))?;
    match connection.call_any(operation, &request).await {
        Ok(answer) => print_response(printer, &answer),
        Err(error) => {
            if let Error::Refused(refusal) = &error {
                print_response(printer, &json::refusal(&proto::Error::from(refusal)))?;
            }
            Err(error.into())
        }
    }
}

fn read_request_json(request: &str) -> Result<serde_json::Value, Failure> {
    let piped = (request == "-").then(|| crate::common::stdin::read_stdin_text(REQUEST_BYTES_MAX)).transpose()?;
    let text = piped.as_deref().unwrap_or(request);
    serde_json::from_slice(skein_input::without_bom(text.as_bytes()))
        .map_err(|error| Failure::Usage(format!("the request is not JSON: {error}")))
}

/// Connects, and authenticates if the operation requires it.
async fn connect(operation: Operation, admin: &AdminArgs, globals: &GlobalOptions) -> Result<Connection, Failure> {
    let patient = |options: Options| Options { request_timeout: REQUEST_TIMEOUT, ..options };
    if operation.about().who == Who::Anybody {
        let known = Identity::of(globals).ok().map(|identity| (identity.server, identity.options));
        let (server, options) = match known {
            Some(known) => known,
            None => (server_of(globals, None), connect_options(globals, None)?),
        };
        return Ok(Connection::connect(&server, patient(options)).await?.0);
    }
    if admin.is_given() {
        let options = patient(connect_options(globals, None)?);
        return Ok(admin::connect_with(admin, globals, options).await?.0);
    }
    let mut identity = Identity::of(globals)?;
    identity.options = patient(identity.options);
    Ok(identity.connect().await?.connection)
}

fn print_response(printer: &mut Printer, answer: &impl Serialize) -> Result<(), Failure> {
    let text = match printer.format() {
        Format::Json => serde_json::to_string(answer)?,
        _ => serde_json::to_string_pretty(answer)?,
    };
    printer.line(&text)?;
    printer.flush()
}

#[derive(Serialize)]
struct OperationRow {
    operation: &'static str,
    request: &'static str,
    answer: &'static str,
    #[serde(rename = "for")]
    who: &'static str,
}

impl OperationRow {
    fn from_operation(operation: Operation) -> OperationRow {
        let about = operation.about();
        let answer = about.answer.unwrap_or_default();
        OperationRow { operation: about.name, request: about.request, answer, who: about.who.words() }
    }
}

impl Row for OperationRow {
    const COLUMNS: &'static [&'static str] = &["operation", "request", "answer", "for"];

    fn cells(&self) -> Vec<String> {
        [self.operation, self.request, self.answer, self.who].map(str::to_owned).into()
    }
}

#[derive(Serialize)]
struct FieldRow {
    field: String,
    takes: String,
    about: &'static str,
}

impl From<FieldLine> for FieldRow {
    fn from(FieldLine { name, takes, about }: FieldLine) -> FieldRow {
        FieldRow { field: name, takes, about }
    }
}

impl Row for FieldRow {
    const COLUMNS: &'static [&'static str] = &["field", "takes", "about"];

    fn cells(&self) -> Vec<String> {
        vec![self.field.clone(), self.takes.clone(), self.about.to_owned()]
    }
}
