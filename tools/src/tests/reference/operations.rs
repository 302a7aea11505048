//! Generates the reference page of operations from the operation table and the doc comments of its rows.

use fanout::Code;
use gateway::wire::operation::{ANY_REFUSES, About, Operation, Who};
use gateway::wire::service_scope::ServiceScope;

use super::markdown::{names, prose, table};
use super::sources;

const INTRODUCTION: &str = "\
# Protocol operations

Every request and push of the [client protocol](../protocol.md), whose pages describe how they work together. The bodies
are messages of [`client.proto`](../../gateway/proto/client.proto).

## Requests

An operation for anybody works before `hello`. The others need a `hello` with the caller's token, or a bearer token over
[HTTP](../protocol/http.md). A bot's key needs the right [scope](../protocol/bots.md#bots). A
[service key](../backend-api.md) can also act as a user.

";

const REFUSALS_INTRODUCTION: &str = "\
## What each operation refuses

Each operation can return the [error codes](errors.md) of its callers, and those in its own row of the second table.
That table also lists the [limits](limits.md) that apply. If the server refuses an individual message or cursor within a
request, the reply is still successful and carries the error for that item.

Any operation gets `unknown_operation` if part of the cluster runs an older release, and `too_many` if its result does
not fit in one reply.

";

pub fn page() -> String {
    let sources = sources::all();
    let mut operations = Operation::ALL.to_vec();
    operations.sort_by_key(|operation| operation.number());
    let (requests, pushes): (Vec<Operation>, Vec<Operation>) =
        operations.into_iter().partition(|operation| operation.about().answer.is_some());
    let mut page = String::from(INTRODUCTION);
    let rows = requests.iter().map(|request| request_row(*request, &sources));
    page += &table(["Number", "Name", "Request → reply", "For", "Notes"], rows);
    page += "## Pushes\n\n";
    page += &table(["Number", "Name", "Body", "Notes"], pushes.iter().map(|push| push_row(*push, &sources)));
    page += REFUSALS_INTRODUCTION;
    page += &table(["Operations", "Error codes"], common_refusal_rows());
    page += &table(["Operation", "Further error codes", "Limits"], requests.into_iter().filter_map(refusal_row));
    page
}

fn request_row(operation: Operation, sources: &[String]) -> [String; 5] {
    let About { name, request, answer, .. } = operation.about();
    let bodies = format!("`{request}` → {}", names(answer));
    [operation.number().to_string(), names([name]), bodies, callers(operation), notes(operation, sources)]
}

fn push_row(operation: Operation, sources: &[String]) -> [String; 4] {
    let About { name, request, .. } = operation.about();
    [operation.number().to_string(), names([name]), names([request]), notes(operation, sources)]
}

fn callers(operation: Operation) -> String {
    let who = operation.about().who.words();
    match operation.service_scope().or(operation.is_open_to_operators().then_some(ServiceScope::Operator)) {
        Some(scope) => format!("{who}, or a service key with `{}`", scope.name()),
        None => who.to_owned(),
    }
}

/// Returns the doc comment of an operation's row. A path such as `docs/format.md` becomes a link.
fn notes(operation: Operation, sources: &[String]) -> String {
    let declaration = format!("{operation:?} = {}, \"{}\",", operation.number(), operation.name());
    let link = |(at, part): (usize, &str)| match part.strip_prefix("docs/") {
        _ if at.is_multiple_of(2) => part.to_owned(),
        Some(page) => format!("[{page}](../{page})"),
        None => names([part]),
    };
    prose(&sources::doc_comment(&declaration, sources)).split('`').enumerate().map(link).collect()
}

fn common_refusal_rows() -> Vec<[String; 2]> {
    let mut rows = vec![["All".to_owned(), code_names(ANY_REFUSES)]];
    rows.extend([Who::User, Who::Admin].map(|who| [format!("Those for {}", who.words()), code_names(who.refuses())]));
    rows
}

fn refusal_row(operation: Operation) -> Option<[String; 3]> {
    let About { name, refuses, limits, .. } = operation.about();
    (!refuses.is_empty() || !limits.is_empty()).then(|| [names([name]), code_names(refuses), names(limits)])
}

fn code_names(codes: &[Code]) -> String {
    names(codes.iter().map(|code| code.name()))
}

#[test]
fn a_row_has_the_doc_comment_and_the_callers_of_its_operation() {
    let source = "Other;\n/// Lists `x`.\n/// See `docs/a/b.md`.\nListAuditEntries = 960, \"admin.list_audit\", ...";
    let [.., who, comment] = request_row(Operation::ListAuditEntries, &[source.to_owned()]);
    assert_eq!(who, "an administrator, or a service key with `operator`");
    assert_eq!(comment, "Lists `x`. See [a/b.md](../a/b.md).");
}
