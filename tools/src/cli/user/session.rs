//! `skein session`: lists the devices that are signed in, and signs them out.

use anyhow::anyhow;
use clap::{ArgGroup, Subcommand};
use gateway::client::{SessionInfo, SignOut};
use serde::Serialize;
use skein_client::ConnectedDevice;

use super::identity::Identity;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::time::log_time;

/// List the devices that are signed in, and sign them out
#[derive(Subcommand, Debug)]
#[command(after_help = "\
Examples:
  skein session list
  skein session end 8316149250937561204
  skein session end --others")]
pub enum Command {
    /// List the open sessions, with the device and last use of each
    List,
    /// Sign other devices out: their tokens, connections and push notifications end
    #[command(group = ArgGroup::new("which").required(true))]
    End {
        /// Id of the session, from `skein session list`
        #[arg(group = "which")]
        session: Option<u64>,
        /// End all sessions except this one
        #[arg(long, group = "which")]
        others: bool,
    },
}

#[derive(Serialize)]
struct SessionRow {
    session: String,
    device: String,
    class: &'static str,
    client: String,
    used: String,
    expires: String,
    minted: bool,
    current: bool,
    /// Known only while the device is connected, as is `signed_in`.
    #[serde(skip_serializing_if = "String::is_empty")]
    address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    signed_in: String,
}

impl Row for SessionRow {
    const COLUMNS: &'static [&'static str] =
        &["session", "device", "class", "client", "used", "expires", "current", "address", "signed in"];

    fn cells(&self) -> Vec<String> {
        let current = if self.current { "yes" } else { "" };
        [
            &*self.session,
            &self.device,
            self.class,
            &self.client,
            &self.used,
            &self.expires,
            current,
            &self.address,
            &self.signed_in,
        ]
        .map(String::from)
        .into()
    }
}

/// Runs a subcommand, then prints the open sessions.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let signed = Identity::of(globals)?.connect().await?;
    let connection = &signed.connection;
    match command {
        Command::List => {}
        Command::End { session: None, .. } => connection.sign_out(SignOut::Others).await?,
        Command::End { session: Some(id), .. } => {
            match connection.sessions().await?.into_iter().find(|open| open.id == id) {
                None => return Err(anyhow!("there is no session {id}; see `skein session list`").into()),
                Some(open) if open.is_current => {
                    return Err(anyhow!("{id} is the current session; end it with `skein logout`").into());
                }
                Some(_) => connection.sign_out(SignOut::Session(id)).await?,
            }
        }
    }
    let (sessions, connected) = (connection.sessions().await?, connection.connected_devices().await?);
    printer.list(&sessions.into_iter().map(|open| session_row(open, &connected)).collect::<Vec<_>>())
}

fn session_row(open: SessionInfo, connected: &[ConnectedDevice]) -> SessionRow {
    let connected = open.find_connected(connected);
    SessionRow {
        session: open.id.to_string(),
        device: open.device,
        class: ["other", "phone", "tablet", "desktop", "web"]
            .get(open.device_class as usize)
            .copied()
            .unwrap_or("other"),
        client: open.client,
        used: log_time(open.used),
        expires: log_time(open.expires),
        minted: open.is_minted,
        current: open.is_current,
        address: connected.map(|device| device.address.clone()).unwrap_or_default(),
        signed_in: connected.map(|device| log_time(device.signed_in)).unwrap_or_default(),
    }
}
