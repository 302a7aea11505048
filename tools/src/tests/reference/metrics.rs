//! Generates the reference page of metrics. Names and types come from `tests/interface.txt`. Descriptions and labels
//! come from the source code, because a running node shows a metric only after its first event.

use std::collections::BTreeSet;

use super::markdown::{names, prose, table};
use super::{sources, workspace};

const INTRODUCTION: &str = "\
# Metrics

A process serves its metrics in the Prometheus text format at `/metrics` on its HTTP port, by default
`http://127.0.0.1:7401/metrics`. Most appear only after their first event. Histograms in seconds have buckets from 50 µs
to 10 s; other histograms are exported as summaries. [Monitoring](../operations/monitoring.md) explains the main ones.

";

pub fn page() -> String {
    let sources = sources::all();
    let interface = std::fs::read_to_string(workspace().join("tools/tests/interface.txt")).unwrap();
    let metrics = interface.lines().filter_map(|line| line.strip_prefix("metric ")?.split_once(' '));
    let rows = metrics.map(|(name, kind)| {
        [
            names([name]),
            kind.to_owned(),
            names(metric_labels(name, kind, &sources)),
            prose(&metric_description(name, kind, &sources)),
        ]
    });
    String::from(INTRODUCTION) + &table(["Metric", "Type", "Labels", "Description"], rows)
}

/// Returns the text that the metric's `describe_` macro gives it.
fn metric_description(name: &str, kind: &str, sources: &[String]) -> String {
    let found = find_macro_calls(&format!("describe_{kind}!("), name, sources).into_iter().next();
    let (_, arguments) = found.unwrap_or_else(|| panic!("{name} has no description: add a describe_{kind}! for it"));
    arguments.split('"').nth(1).unwrap().replace("\\\n", "")
}

/// Returns the label names that the source code records the metric with. They appear either as `"label" => value` in
/// the macro call, or in an array named `labels`.
fn metric_labels<'a>(name: &str, kind: &str, sources: &'a [String]) -> BTreeSet<&'a str> {
    let mut labels = BTreeSet::new();
    for (before, after) in find_macro_calls(&format!("{kind}!("), name, sources) {
        // The call ends with its statement, or with its field of a struct expression.
        let arguments = after.split(';').next().unwrap().split("),\n").next().unwrap();
        if arguments.starts_with(", &labels") {
            let array = before.rsplit("let labels = ").next().unwrap().split(';').next().unwrap();
            labels.extend(array.split('"').skip(1).step_by(2));
        } else {
            labels.extend(arguments.split("\" =>").take(arguments.matches("\" =>").count()).filter_map(last_literal));
        }
    }
    labels
}

/// Returns the contents of the last string literal in `text`.
fn last_literal(text: &str) -> Option<&str> {
    text.rsplit_once('"').map(|(_, literal)| literal)
}

/// Finds the macro calls that begin with the text `opening` followed by the metric's name. For each, returns the source
/// code before and after the name.
fn find_macro_calls<'a>(opening: &str, name: &str, sources: &'a [String]) -> Vec<(&'a str, &'a str)> {
    let literal = format!("\"{name}\"");
    let mut found = Vec::new();
    for source in sources {
        let around = |(at, _): (usize, &str)| (&source[..at], &source[at + literal.len()..]);
        found.extend(
            source.match_indices(&literal).map(around).filter(|(before, _)| before.trim_end().ends_with(opening)),
        );
    }
    found
}
