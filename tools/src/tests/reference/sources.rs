//! Reads the source of the library crates, for the facts that a compiled program does not expose.

use std::path::{Path, PathBuf};

use super::workspace;

/// Returns the text of every Rust file in a `src` directory of the library crates, ordered by path.
pub fn all() -> Vec<String> {
    let mut paths = Vec::new();
    for name in ["logstore", "sequencer", "fanout", "gateway"] {
        collect(&workspace().join(name), false, &mut paths);
    }
    collect(&workspace().join("tools/src/cli/server"), true, &mut paths);
    paths.sort();
    paths.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect()
}

/// Returns the doc comment above the line that begins with `declaration`. Empty if that line has none.
pub fn doc_comment(declaration: &str, sources: &[String]) -> String {
    let found = sources.iter().find_map(|source| source.split_once(declaration));
    let (above, _) = found.unwrap_or_else(|| panic!("no source file contains `{declaration}`"));
    let mut lines: Vec<&str> =
        above.trim_end().lines().rev().map_while(|line| line.trim().strip_prefix("///")).collect();
    lines.reverse();
    lines.concat()
}

fn collect(dir: &Path, is_source: bool, paths: &mut Vec<PathBuf>) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !path.ends_with("target") {
            collect(&path, is_source || path.ends_with("src"), paths);
        } else if is_source && path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
}
