//! Generates the reference page of error codes from the declaration of `Code`.

use fanout::Code;

use super::markdown::{names, prose, table};
use super::sources;

const INTRODUCTION: &str = "\
# Error codes

A refused request returns a numeric code, a message for people, and `retry_after_ms`. Programs should act on the code,
whose number and name never change. The [protocol](../protocol.md#errors) describes how a client should react, and
[Protocol operations](operations.md#what-each-operation-refuses) lists the codes of each operation. For the exit codes of
`skein`, see [Command line](cli.md#all-commands).

";

/// Section headings, one for each range of 100 error codes, starting at 100.
const CODE_RANGE_HEADINGS: [&str; 5] = [
    "Protocol violations",
    "Authentication and authorization",
    "Requests that cannot be carried out",
    "Temporary conditions",
    "Server errors",
];

pub fn page() -> String {
    let sources = sources::all();
    let row = |code: &Code| [code.number().to_string(), names([code.name()]), prose(&doc_comment(*code, &sources))];
    let mut page = String::from(INTRODUCTION);
    for class in Code::ALL.chunk_by(|a, b| a.number() / 100 == b.number() / 100) {
        page += &format!("## {}\n\n", CODE_RANGE_HEADINGS[class[0].number() as usize / 100 - 1]);
        page += &table(["Code", "Name", "Meaning"], class.iter().map(&row));
    }
    page
}

/// Returns the doc comment above the line that declares a code: `BadBody = 101, "bad_body", http 400;`.
fn doc_comment(code: Code, sources: &[String]) -> String {
    let declaration = format!("{code:?} = {}, \"{}\",", code.number(), code.name());
    let comment = sources::doc_comment(&declaration, sources);
    assert!(!comment.is_empty(), "{code:?} has no doc comment");
    comment
}
