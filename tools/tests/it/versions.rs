//! Every place that shows the version agrees with `Cargo.toml`. `.ci/checks/install` checks the Debian package.
//! The two versions of the README agree on their commands.

use std::path::Path;

use crate::support::http::{get_json, get_text};
use crate::support::manual::Operator;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Files that spell out the version, each with the text that precedes it. Whitespace counts as one space.
const MENTIONS: [(&str, &str); 9] = [
    ("docs/operations/containers.md", "-t skein:"),
    ("gateway/sdk/typescript/README.md", "/skein-client-"),
    ("gateway/sdk/typescript/package.json", NPM_PACKAGE),
    ("gateway/sdk/typescript/package-lock.json", NPM_PACKAGE),
    ("tools/web/package-lock.json", NPM_PACKAGE),
    ("tools/deploy/docker/Dockerfile", "-t skein:"),
    ("tools/deploy/docker/Dockerfile", "org.opencontainers.image.version=\""),
    ("tools/deploy/docker/compose.yaml", "image: skein:"),
    ("tools/deploy/kubernetes/kustomization.yaml", "newTag: "),
];
const NPM_PACKAGE: &str = r#""name": "skein-client", "version": ""#;

#[test]
fn packages_and_images_have_the_version() {
    for (file, prefix) in MENTIONS {
        let mut versions = versions_after(prefix, file);
        versions.dedup();
        assert_eq!(versions, [VERSION], "after {prefix:?} in {file}");
    }
    for name in ["skein-ids", "skein-model", "skein-protocol", "skein-key-formats", "skein-keys", "skein-client"] {
        assert_eq!(versions_after(&format!(r#"name = "{name}" version = ""#), "Cargo.lock"), [VERSION], "{name}");
    }
}

#[test]
fn the_changelog_begins_with_the_version() {
    assert_eq!(versions_after(" ## ", "CHANGELOG.md")[0], VERSION);
}

#[test]
fn both_readmes_give_the_same_commands() {
    let english = shell_commands("README.md");
    assert!(!english.is_empty(), "README.md has no block of shell commands");
    assert_eq!(shell_commands("README.zh-CN.md"), english);
}

#[test]
fn nodes_and_gateways_report_the_version() {
    let mut operator = Operator::new();
    operator.run(
        "skein server --dev --data-dir data --listen 127.0.0.1:7400 --http 127.0.0.1:7401 \
         --set core.listen=127.0.0.1:7403 --set journal.file_bytes=4MiB &",
    );
    operator.retry("skein health --server 127.0.0.1:7400 --data-dir data");
    operator.run("skein server --roles gateway --core 127.0.0.1:7403 --listen 127.0.0.1:7500 --http 127.0.0.1:7501 &");
    operator.retry("skein login alice --server 127.0.0.1:7500 --password-stdin <<<alice-demo");
    for http in ["127.0.0.1:7401", "127.0.0.1:7501"].map(|address| operator.localize(address)) {
        let metrics = get_text(&http, "/metrics");
        assert!(metrics.contains(&format!("skein_build_info{{version=\"{VERSION}\"}} 1\n")), "{http}: {metrics}");
        assert_eq!(get_json(&http, "/status")["version"], VERSION, "{http}");
    }
}

fn versions_after(prefix: &str, file: &str) -> Vec<String> {
    let text = read(file).split_whitespace().collect::<Vec<_>>().join(" ");
    let version = |rest: &str| rest.split([' ', '"']).next().unwrap().trim_end_matches(".tgz").to_owned();
    text.split(prefix).skip(1).map(version).collect()
}

fn shell_commands(file: &str) -> Vec<String> {
    let text = read(file);
    let blocks = text.split("```sh\n").skip(1);
    blocks.flat_map(|block| block.lines().take_while(|line| *line != "```")).map(str::to_owned).collect()
}

fn read(file: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).unwrap()
}
