//! Avatars that are uploaded files. For these, the avatar field holds the file's media id in decimal. The server does
//! not interpret any other avatar text.
//!
//! Invariants:
//!
//! - Only the user who uploaded a file can make it an avatar. If anyone else puts the file's media id in an avatar
//!   field, that gives nobody access to the file.
//! - The reference is recorded on the file's shard before the avatar is set, so the file cannot be removed in between.
//! - A file's avatar reference only says which profile or group to check. That profile or group is read every time to
//!   see whether the file is still its avatar. This one check handles a replaced avatar, an erasure, a deleted account
//!   and a dissolved group.
//! - Below cluster format level 3, avatar text is never interpreted as a media id.

use logstore::id::{ConversationId, ConversationName, MediaId, TimeMs, UserId};
use sequencer::state::{MediaRow, StateView};
use sequencer::{Level, MediaStep};

use super::{propose_media_step, undeleted_media_row};
use crate::service::{ServiceContext, group};
use crate::{Code, RequestError};

/// Awaits the future `change`, which sets an avatar to `text` on behalf of `user`. If `text` is the media id of one of
/// the user's uploads, also records a reference to that file. The parameter `of` says whose avatar is set: a group's
/// id, or the id of the user's system log for the user's own avatar.
pub(in crate::service) async fn set_avatar<T>(
    core: &ServiceContext,
    user: UserId,
    of: ConversationId,
    text: &str,
    change: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    let Some(media) = parse_own_upload_id(core, user, text).await? else { return change.await };
    let attempt = record_avatar_reference(core, media, of).await?;
    let result = change.await;
    let outcome = match &result {
        Ok(_) => MediaStep::SettleAvatar { media, owner: user, attempt },
        // The avatar change may still be applied despite this temporary error. Keep the file's reference: the media
        // garbage collector later confirms or removes it.
        Err(fault) if fault.is_of_the_moment() => return result,
        Err(_) => MediaStep::ReleaseAvatar { media, attempt },
    };
    if let Err(fault) = propose_media_step(core, outcome).await {
        tracing::info!(%fault, %media, "cannot confirm an avatar's media reference; will retry");
    }
    result
}

/// Whether the reader sees the file as the avatar of a user or a group.
pub(super) async fn is_visible_as_avatar(
    core: &ServiceContext,
    reader: UserId,
    media: MediaId,
    row: &MediaRow,
) -> Result<bool, RequestError> {
    if !supports_avatars(core, row.owner) {
        return Ok(false);
    }
    let (text, profile) = (media.0.to_string(), ConversationId::system(row.owner));
    let sees = |state: &StateView<'_>, of: ConversationId| {
        current_avatar(state, of) == Some(text.as_str())
            && (of == profile || group::info(state, reader, of, state.time()).is_some())
    };
    // Also check the uploader's profile: an avatar that was set before the upgrade to cluster format level 3 has no
    // recorded reference.
    let places: Vec<ConversationId> = row.avatars.iter().map(|avatar| avatar.of).chain([profile]).collect();
    Ok(!core.filter_with_linearizable_reads(places, |of| *of, sees).await?.is_empty())
}

/// Returns the uploaded file that `text`, the avatar of the user or group `of`, shows.
pub(in crate::service) async fn uploaded_file(
    core: &ServiceContext,
    of: ConversationId,
    text: &[u8],
) -> Result<Option<MediaId>, RequestError> {
    let Some(media) = str::from_utf8(text).ok().and_then(parse_media_id) else { return Ok(None) };
    let row = undeleted_media_row(core, media).await?;
    Ok(row.filter(|row| row.avatars.iter().any(|avatar| avatar.of == of)).map(|_| media))
}

/// Cleans up the references that record a media file's use as an avatar. Removes the references of profiles and groups
/// that no longer use the file as their avatar. Also determines the outcome of unconfirmed avatar changes that began
/// before the time `final_before`. Returns whether any avatar that used the file had been replaced.
pub(super) async fn sweep_avatar_references(
    core: &ServiceContext,
    media: MediaId,
    row: &MediaRow,
    final_before: TimeMs,
) -> Result<bool, RequestError> {
    let mut is_replaced = false;
    for avatar in &row.avatars {
        if !avatar.is_settled && avatar.since >= final_before {
            continue;
        }
        let attempt = avatar.attempt;
        if !is_current_avatar(core, media, avatar.of).await? {
            propose_media_step(core, MediaStep::ReleaseAvatar { media, attempt }).await?;
            is_replaced |= avatar.is_settled;
        } else if !avatar.is_settled {
            propose_media_step(core, MediaStep::SettleAvatar { media, owner: row.owner, attempt }).await?;
        }
    }
    Ok(is_replaced)
}

/// Adds the file's missing reference from a profile that uses it as its avatar. The reference is missing if the avatar
/// was set before the upgrade to cluster format level 3.
pub(super) async fn add_missing_profile_reference(
    core: &ServiceContext,
    media: MediaId,
    row: &MediaRow,
) -> Result<(), RequestError> {
    let (owner, profile) = (row.owner, ConversationId::system(row.owner));
    let is_known = row.avatars.iter().any(|avatar| avatar.of == profile);
    if is_known || !supports_avatars(core, owner) || !is_current_avatar(core, media, profile).await? {
        return Ok(());
    }
    let attempt = record_avatar_reference(core, media, profile).await?;
    propose_media_step(core, MediaStep::SettleAvatar { media, owner, attempt }).await
}

/// Checks that this user's uploaded files can be used as avatars.
pub(super) async fn check_avatars_enabled(core: &ServiceContext, user: UserId) -> Result<(), RequestError> {
    let why = "an upload needs a conversation until the operator enables avatars with `skein cluster upgrade`";
    let check = || async { supports_avatars(core, user).then_some(()).ok_or(RequestError::new(Code::NotAllowed, why)) };
    core.check_locally_then_linearizably(core.home_shard_of(user), check).await
}

/// Whether the shard that holds this user's uploads has reached the format level that supports uploaded avatars.
fn supports_avatars(core: &ServiceContext, owner: UserId) -> bool {
    core.home_shard_of(owner).level() >= Level::THIRD
}

/// Returns the media id in `text`, if it is an upload of this user that can become an avatar.
async fn parse_own_upload_id(core: &ServiceContext, user: UserId, text: &str) -> Result<Option<MediaId>, RequestError> {
    let id = parse_media_id(text);
    let Some(media) = id.filter(|media| media.home() == ConversationId::system(user).bucket()) else { return Ok(None) };
    let is_own = undeleted_media_row(core, media).await?.is_some_and(|row| row.owner == user);
    Ok((is_own && supports_avatars(core, user)).then_some(media))
}

fn parse_media_id(text: &str) -> Option<MediaId> {
    text.parse::<u64>().ok().filter(|id| id.to_string() == text).map(MediaId)
}

/// Records a new avatar reference to the file, and returns the number that identifies this attempt to set the avatar.
async fn record_avatar_reference(
    core: &ServiceContext,
    media: MediaId,
    of: ConversationId,
) -> Result<u64, RequestError> {
    let (attempt, avatars_max) = (rand::random(), u32::try_from(core.limits.media_messages).unwrap_or(u32::MAX));
    match propose_media_step(core, MediaStep::ReferAvatar { media, of, attempt, avatars_max }).await {
        // The file was just deleted. Store the avatar value as plain text, with no reference to a file. A request that
        // arrived slightly later would have the same result.
        Err(fault) if fault.code == Code::NoSuchMedia => Ok(attempt),
        Err(fault) if fault.code == Code::LimitReached => Err(RequestError::new(
            Code::LimitReached,
            format!("this file is already used for {avatars_max} avatars; upload a new copy"),
        )),
        result => result.map(|()| attempt),
    }
}

async fn is_current_avatar(core: &ServiceContext, media: MediaId, of: ConversationId) -> Result<bool, RequestError> {
    let text = media.0.to_string();
    Ok(core.shard_of(of).read_linearizable(|state| current_avatar(state, of) == Some(text.as_str())).await?)
}

/// Returns the current avatar of a user or group. `None` if the account does not exist or the group has no members.
fn current_avatar<'a>(state: &'a StateView<'_>, of: ConversationId) -> Option<&'a str> {
    if let Some(ConversationName::System(user)) = of.name() {
        return state.user(user).filter(|row| row.is_there()).map(|row| row.person().profile.avatar.as_str());
    }
    let row = state.conversation(of).filter(|row| row.group.as_ref().is_some_and(|group| group.member_count > 0))?;
    row.settings.as_deref().map(|settings| settings.avatar.as_str())
}
