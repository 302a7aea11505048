//! `skein avatar`: uploads, downloads and removes the pictures of users and groups.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use gateway::client::avatar_media;
use logstore::id::{ConversationId, MediaId};

use super::identity::{Authenticated, Identity};
use super::media::{MediaRow, download, upload};
use super::target::{find_group, look_up_user_id};
use crate::common::exit::Failure;
use crate::common::output::{GlobalOptions, Printer};

/// Set and download the pictures of users and groups
#[derive(Subcommand, Debug)]
#[command(after_help = "Examples:\n  \
    skein avatar set me.png\n  \
    skein avatar set flock.png --group friends\n  \
    skein avatar get --user alice --out alice.png")]
pub enum Command {
    /// Upload a picture and make it your avatar, or a group's
    #[command(after_help = "Examples:\n  skein avatar set me.png\n  skein avatar set flock.png --group friends")]
    Set {
        /// Picture to upload
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// MIME type [default: guessed from the file name]
        #[arg(long = "type", value_name = "TYPE")]
        mime: Option<String>,
        #[command(flatten)]
        subject: AvatarOwnerArgs,
    },
    /// Download your avatar, another user's or a group's
    #[command(after_help = "Examples:\n  skein avatar get --user alice --out alice.png")]
    Get {
        /// Output file, or `-` for standard output
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// The avatar of this user
        #[arg(long, value_name = "NAME", conflicts_with = "group")]
        user: Option<String>,
        #[command(flatten)]
        subject: AvatarOwnerArgs,
    },
    /// Remove your avatar, or a group's
    #[command(after_help = "Examples:\n  skein avatar clear\n  skein avatar clear --group friends")]
    Clear(AvatarOwnerArgs),
}

/// Selects whose avatar a command acts on: a group's, or by default the signed-in user's.
#[derive(Args, Debug)]
pub struct AvatarOwnerArgs {
    /// The avatar of the group with this id or name
    #[arg(long, value_name = "ID")]
    group: Option<String>,
}

impl AvatarOwnerArgs {
    async fn find_group(&self, signed: &Authenticated) -> Result<Option<ConversationId>, Failure> {
        match &self.group {
            Some(group) => find_group(&signed.connection, group).await.map(Some),
            None => Ok(None),
        }
    }
}

/// Runs `skein avatar`.
pub async fn run(command: Command, globals: &GlobalOptions, printer: &mut Printer) -> Result<(), Failure> {
    let identity = Identity::of(globals)?;
    let (signed, transfers) = (identity.connect().await?, identity.transfers(globals)?);
    match command {
        Command::Set { file, mime, subject } => {
            let group = subject.find_group(&signed).await?;
            // The server removes the location from an avatar.
            let (media, about) = upload(&signed, &transfers, &file, ConversationId::default(), mime, true).await?;
            set_avatar(&signed, group, Some(media)).await?;
            printer.one(&MediaRow::of(media, &about))
        }
        Command::Get { out, user, subject } => {
            let media = match subject.find_group(&signed).await? {
                Some(group) => avatar_media_id(&signed.connection.group(group).await?.set.avatar.unwrap_or_default())?,
                None => avatar_media_id(&avatar_of_user(&signed, user).await?)?,
            };
            download(&signed, &transfers, media, None, &out, printer).await
        }
        Command::Clear(subject) => set_avatar(&signed, subject.find_group(&signed).await?, None).await,
    }
}

async fn set_avatar(
    signed: &Authenticated,
    group: Option<ConversationId>,
    media: Option<MediaId>,
) -> Result<(), Failure> {
    let Authenticated { connection, welcome, .. } = signed;
    match group {
        Some(group) => connection.set_group_avatar(group, media, welcome.clock.id()).await.map(drop)?,
        None => connection.set_avatar(welcome.user.id, media).await?,
    }
    Ok(())
}

/// Returns the avatar of the named user, or of the signed-in user if no name is given.
async fn avatar_of_user(signed: &Authenticated, name: Option<String>) -> Result<String, Failure> {
    let user = match name {
        Some(name) => look_up_user_id(&signed.connection, name).await?,
        None => signed.welcome.user.id,
    };
    Ok(signed.connection.profiles(&[user]).await?.pop().unwrap_or_default().avatar)
}

fn avatar_media_id(avatar: &str) -> Result<MediaId, Failure> {
    avatar_media(avatar).ok_or_else(|| match avatar {
        "" => Failure::Refused(anyhow!("no_such_media: no avatar is set")),
        _ => Failure::Refused(anyhow!("no_such_media: the avatar is the text {avatar:?}, not an upload")),
    })
}
