//! `skein message pins`: the pinned messages of a group or a 1:1.

use serde::Serialize;

use crate::cli::user::identity::Identity;
use crate::cli::user::record::UserNameCache;
use crate::common::exit::Failure;
use crate::common::ids::parse_conversation_id;
use crate::common::output::{GlobalOptions, Printer, Row};
use crate::common::time::log_time;

#[derive(Serialize)]
struct PinRow {
    seq_id: u64,
    pinned_by: String,
    pinned_at: String,
}

impl Row for PinRow {
    const COLUMNS: &'static [&'static str] = &["message", "pinned by", "pinned at"];

    fn cells(&self) -> Vec<String> {
        vec![self.seq_id.to_string(), self.pinned_by.clone(), self.pinned_at.clone()]
    }
}

/// Runs `skein message pins`.
pub async fn run(conversation: &str, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let conversation = parse_conversation_id(conversation)?;
    let connection = Identity::of(globals)?.connect().await?.connection;
    let pins = connection.pins(conversation).await?;
    let mut names = UserNameCache::default();
    names.fetch_ids(&connection, pins.iter().map(|pin| pin.by).collect()).await?;
    let rows = pins.iter().map(|pin| PinRow {
        seq_id: pin.seq.0,
        pinned_by: names.of(pin.by),
        pinned_at: log_time(pin.since),
    });
    printer.list(&rows.collect::<Vec<_>>())
}
