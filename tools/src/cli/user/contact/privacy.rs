//! `skein friend policy`: privacy settings for incoming messages and presence.

use gateway::client::{Connection, WhoMayWrite, WhoSees};
use serde::Serialize;

use crate::common::exit::Failure;
use crate::common::output::{Printer, Row};

const WRITE_POLICY_NAMES: [(&str, WhoMayWrite); 3] =
    [("everyone", WhoMayWrite::Everyone), ("friends", WhoMayWrite::Friends), ("nobody", WhoMayWrite::Nobody)];
const PRESENCE_POLICY_NAMES: [(&str, WhoSees); 3] =
    [("writers", WhoSees::WhoMayWrite), ("friends", WhoSees::Friends), ("nobody", WhoSees::Nobody)];

/// Settings to change. Omitted ones keep their values.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  \
    skein friend policy\n  \
    skein friend policy --write friends\n  \
    skein friend policy --write everyone --presence nobody")]
pub struct Args {
    /// Users who may message you
    #[arg(long, value_name = "AUDIENCE", value_parser = WRITE_POLICY_NAMES.map(|(name, _)| name))]
    write: Option<String>,
    /// Users who see your presence: those who may message you, friends, or nobody
    #[arg(long, value_name = "AUDIENCE", value_parser = PRESENCE_POLICY_NAMES.map(|(name, _)| name))]
    presence: Option<String>,
}

#[derive(Serialize)]
struct PolicyRow {
    write: &'static str,
    presence: &'static str,
}

impl Row for PolicyRow {
    const COLUMNS: &'static [&'static str] = &["write", "presence"];

    fn cells(&self) -> Vec<String> {
        vec![self.write.into(), self.presence.into()]
    }
}

/// Applies the changes and prints the resulting policy.
pub async fn run(args: Args, connection: &Connection, printer: &mut Printer) -> Result<(), Failure> {
    let (writers, viewers) = (
        lookup_named_value(&WRITE_POLICY_NAMES, args.write),
        lookup_named_value(&PRESENCE_POLICY_NAMES, args.presence),
    );
    let (writers, viewers) = connection.set_policy(writers, viewers).await?;
    printer.one(&PolicyRow {
        write: name_of(&WRITE_POLICY_NAMES, writers),
        presence: name_of(&PRESENCE_POLICY_NAMES, viewers),
    })
}

fn lookup_named_value<T: Copy>(all: &[(&str, T)], name: Option<String>) -> Option<T> {
    let name = name?;
    all.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
}

fn name_of<T: PartialEq>(all: &[(&'static str, T)], value: T) -> &'static str {
    all.iter().find(|(_, known)| *known == value).map_or("", |(name, _)| *name)
}
