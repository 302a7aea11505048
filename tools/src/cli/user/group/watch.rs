//! `skein group watch`: follows a room without joining it.

use clap::Args;
use gateway::client::{Room, RoomBatch, SessionOptions};
use hashbrown::HashMap;

use crate::cli::user::identity::Identity;
use crate::cli::user::record::{RecordRow, UserNameCache, print};
use crate::cli::user::send::print_events;
use crate::cli::user::stop::shutdown_signal;
use crate::cli::user::tail::SideConnection;
use crate::cli::user::target::find_group;
use crate::common::connect::{connect_options, server_of};
use crate::common::exit::Failure;
use crate::common::ids::parse_conversation_id;
use crate::common::output::{GlobalOptions, Printer};

/// Arguments of `skein group watch`.
#[derive(Args, Debug)]
pub struct WatchArgs {
    /// The group's id, or its name if you are a member
    #[arg(value_name = "ID")]
    group: String,
    /// Watch without an account or a profile
    #[arg(long)]
    guest: bool,
    /// Exit after this many records
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

/// Runs the command.
pub async fn run(args: &WatchArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    tokio::select! {
        result = watch(args, globals, printer) => result,
        () = shutdown_signal() => Ok(()),
    }
}

async fn watch(args: &WatchArgs, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let limit = args.limit.unwrap_or(usize::MAX);
    if args.guest {
        let group = parse_conversation_id(&args.group)?;
        let room = Room::open_as_guest(&server_of(globals, None), connect_options(globals, None)?, group).await?;
        return follow(&room, None, limit, printer).await;
    }
    let identity = Identity::of(globals)?;
    let signed = identity.connect().await?;
    let group = find_group(&signed.connection, &args.group).await?;
    let mut session = identity.session(SessionOptions { attach: false, ..SessionOptions::default() }).await?;
    let room = session.sender().open_room(group);
    let side = SideConnection { identity: &identity, signed: Some(signed), delivered: HashMap::new() };
    tokio::select! {
        result = follow(&room, Some(side), limit, printer) => result,
        failure = print_events(&mut session) => Err(failure),
    }
}

/// Prints up to `left` records. `side` looks up the users whom they name, other than their senders.
async fn follow(
    room: &Room,
    mut side: Option<SideConnection<'_>>,
    mut left: usize,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let mut batch = room.next().await?;
    loop {
        batch.records.truncate(left);
        left -= batch.records.len();
        print_batch(&batch, side.as_mut(), printer).await?;
        if left == 0 {
            return Ok(());
        }
        batch = room.next().await?;
        if batch.restarted {
            eprintln!("skein: the watch starts again with the newest records");
        }
    }
}

async fn print_batch(
    batch: &RoomBatch,
    side: Option<&mut SideConnection<'_>>,
    printer: &mut Printer,
) -> Result<(), Failure> {
    if batch.skipped > 0 {
        eprintln!("skein: records skipped: {}", batch.skipped);
    }
    // A room can have any number of senders, so their names are not kept.
    let mut names = UserNameCache::default();
    names.load_missing(batch.senders.keys().copied(), |user| Ok::<_, Failure>(batch.senders[&user].name.clone()))?;
    if let Some(side) = side {
        side.fetch_for_records(&mut names, &batch.records).await?;
    }
    for record in &batch.records {
        let nickname = batch.senders.get(&record.sender).map_or("", |sender| sender.nickname.as_str());
        let row = RecordRow::new(record, &names).in_thread(batch.roots.of(record)).with_nickname(nickname);
        print(printer, record, &row)?;
    }
    printer.flush()
}
