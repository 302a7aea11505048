//! `skein device`: registers devices for push notifications.

use clap::Subcommand;
use gateway::client::WokenDevice;
use serde::Serialize;

use super::identity::Identity;
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::time::log_time;

/// Manage the devices that receive push notifications
#[derive(Subcommand, Debug)]
#[command(after_help = "\
Examples:
  skein device register phone --provider apns --token 740f4707bebcf74f
  skein device list
  skein device remove phone

On a node started with --dev, the provider \"log\" writes notifications to the node's log.")]
pub enum Command {
    /// List the devices registered for push notifications
    List,
    /// Register a device for push notifications until this session ends
    Register {
        /// Name of the device
        device: String,
        /// Push provider, as named in the server's configuration
        #[arg(long, value_name = "NAME")]
        provider: String,
        /// The provider's token for the device
        #[arg(long)]
        token: String,
    },
    /// Stop push notifications to a device
    Remove {
        /// Name of the device
        device: String,
    },
}

#[derive(Serialize)]
struct DeviceRow {
    device: String,
    provider: String,
    since: String,
}

impl Row for DeviceRow {
    const COLUMNS: &'static [&'static str] = &["device", "provider", "since"];

    fn cells(&self) -> Vec<String> {
        vec![self.device.clone(), self.provider.clone(), self.since.clone()]
    }
}

/// Runs a subcommand that lists, registers or removes devices for push notifications, then prints the registered
/// devices.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let signed = Identity::of(globals)?.connect().await?;
    let connection = &signed.connection;
    match command {
        Command::List => {}
        Command::Register { device, provider, token } => connection.register_device(&device, &provider, &token).await?,
        Command::Remove { device } => connection.remove_device(&device).await?,
    }
    printer.list(&connection.woken_devices().await?.into_iter().map(device_row).collect::<Vec<_>>())
}

fn device_row(device: WokenDevice) -> DeviceRow {
    DeviceRow { device: device.name, provider: device.provider, since: log_time(device.since) }
}
