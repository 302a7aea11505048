//! Pins everything outside the Rust API that programs and scripts depend on: commands, flags, environment variables,
//! configuration keys, routes, operations, error codes, protocol fields and metric names.
//!
//! `tests/interface.txt` lists these names, one per line, and may only grow; `.ci/run` checks this against the git
//! history. After adding to the interface, run this test with `UPDATE_INTERFACE=1` and commit the file. A name that is
//! taken away on purpose is also listed in `tests/interface-removed.txt`.

use std::collections::BTreeSet;
use std::path::Path;

use fanout::Code;
use fanout::issuers::IssuerOptions;
use fanout::push::options::{ApnsOptions, FcmOptions, HttpOptions, WebhookOptions};
use gateway::config::{Config, Size};
use gateway::wire::operation::Operation;
use serde_json::{Value, json};

use super::workspace;

type InterfaceNames = BTreeSet<String>;

#[test]
fn the_interface_only_grows() {
    let path = workspace().join("tools/tests/interface.txt");
    let pinned: InterfaceNames = std::fs::read_to_string(&path).unwrap().lines().map(str::to_owned).collect();
    let current = current_interface_names();
    let removed: Vec<_> = pinned.difference(&current).map(String::as_str).collect();
    let declared = include_str!("../../tests/interface-removed.txt").lines().filter(|line| !line.starts_with('#'));
    assert_eq!(removed, Vec::from_iter(declared), "a released name may go only with an upgrade step in the changelog");
    if std::env::var_os("UPDATE_INTERFACE").is_some() {
        return std::fs::write(path, current.union(&pinned).map(|name| format!("{name}\n")).collect::<String>())
            .unwrap();
    }
    let added: Vec<_> = current.difference(&pinned).collect();
    assert!(added.is_empty(), "pin these by running this test with UPDATE_INTERFACE=1: {added:#?}");
}

fn current_interface_names() -> InterfaceNames {
    let mut names = InterfaceNames::new();
    add_command(&crate::command(), "skein", &mut names);
    add_config_keys(&mut names);
    names.extend(Operation::ALL.iter().map(|it| format!("operation {} {}", it.name(), it.number())));
    names.extend(Code::ALL.iter().map(|code| format!("error {} {}", code.name(), code.number())));
    for file in ["client", "core"] {
        add_protocol_fields(file, &mut names);
    }
    for name in ["logstore", "sequencer", "sequencer/state", "fanout", "gateway"] {
        add_routes_and_metrics(&workspace().join(name).join("src"), &mut names);
    }
    for path in ["src/cli/server.rs", "src/cli/server", "common/src/log_writer.rs"] {
        add_routes_and_metrics(&workspace().join("tools").join(path), &mut names);
    }
    names
}

/// Adds the names of a command and its subcommands. Aliases are listed too, so a renamed command or flag passes as long
/// as its old name works.
fn add_command(command: &clap::Command, path: &str, names: &mut InterfaceNames) {
    names.insert(format!("command {path}"));
    for arg in command.get_arguments() {
        add_argument(arg, path, names);
    }
    names.extend((1..=command.get_positionals().count()).map(|number| format!("argument {path} #{number}")));
    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            add_command(subcommand, &format!("{path} {name}"), names);
        }
    }
}

fn add_argument(arg: &clap::Arg, path: &str, names: &mut InterfaceNames) {
    let longs = arg.get_all_aliases().into_iter().flatten().chain(arg.get_long()).map(|long| format!("--{long}"));
    let shorts = arg.get_all_short_aliases().into_iter().flatten().chain(arg.get_short()).map(|it| format!("-{it}"));
    let values = if arg.get_action().takes_values() { arg.get_possible_values() } else { Vec::new() };
    for flag in longs.chain(shorts) {
        let values = values.iter().flat_map(|value| value.get_name_and_aliases());
        names.extend(values.map(|value| format!("flag {path} {flag} {value}")));
        names.insert(format!("flag {path} {flag}"));
    }
    names.extend(arg.get_env().map(|variable| format!("variable {}", variable.display())));
}

fn add_config_keys(names: &mut InterfaceNames) {
    let providers = [
        json!(ApnsOptions::default()),
        json!(FcmOptions::default()),
        json!(HttpOptions::default()),
        json!(WebhookOptions::default()),
        json!(fanout::push::options::WebPushOptions::default()),
    ];
    providers.iter().for_each(|provider| add_table_keys("push.providers.NAME.", provider, names));
    add_table_keys("auth.issuers.NAME.", &json!(IssuerOptions::default()), names);
    let mut config = Config::default();
    // Optional keys are serialized only when they are set.
    config.process.memory = Some(Size(1 << 30));
    add_table_keys("", &json!(config), names);
}

fn add_table_keys(prefix: &str, table: &Value, names: &mut InterfaceNames) {
    for (key, value) in table.as_object().unwrap() {
        if value.is_object() {
            add_table_keys(&format!("{prefix}{key}."), value, names);
        } else {
            names.insert(format!("config {prefix}{key}"));
        }
    }
}

/// Adds each protobuf field with its type and number, for example `field client.Ping uint64 echo = 1`.
fn add_protocol_fields(file: &str, names: &mut InterfaceNames) {
    let text = std::fs::read_to_string(workspace().join(format!("gateway/proto/{file}.proto"))).unwrap();
    let code: Vec<&str> = text.lines().filter_map(|line| line.split("//").next()).collect();
    let mut message = String::new();
    for statement in code.join(" ").split([';', '{', '}']) {
        match statement.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["message" | "enum", name] => message = name.to_string(),
            words @ [.., "=", number] if number.parse::<u32>().is_ok() => {
                names.insert(format!("field {file}.{message} {}", words.join(" ")));
            }
            _ => {}
        }
    }
}

/// Adds HTTP routes and metric names. Scans the source, because a router cannot be listed and a metric is registered
/// only when its event first occurs.
fn add_routes_and_metrics(path: &Path, names: &mut InterfaceNames) {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).unwrap();
        return entries.for_each(|entry| add_routes_and_metrics(&entry.unwrap().path(), names));
    }
    let source = std::fs::read_to_string(path).unwrap();
    for route in source.split(".route(\"").skip(1).filter_map(|rest| rest.lines().next()) {
        let (route, handlers) = route.split_once('"').unwrap();
        let methods = ["get", "post", "put", "delete", "options"].into_iter();
        let methods = methods.filter(|method| handlers.contains(&format!("{method}(")));
        names.extend(methods.map(|method| format!("route {} {route}", method.to_uppercase())));
    }
    // Look only for macros that record a value: a metric that is described but never recorded counts as removed.
    for kind in ["counter", "gauge", "histogram"] {
        let source = source.replace(&format!("describe_{kind}!"), "");
        let recorder = format!("{kind}!(");
        let uses = source.split(&recorder).skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"'));
        names.extend(uses.filter_map(|rest| rest.split('"').next()).map(|name| format!("metric {name} {kind}")));
    }
}
