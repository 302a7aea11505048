//! The media service: upload permissions, download permissions and reference tracking.
//!
//! ```text
//!   create ──▶ the client uploads ──▶ a message refers to it ──▶ its readers get it
//!                                          (sending)                  │
//!              nothing refers to it ◀── recalled, trimmed, erased ◀───┘
//!                     (sweep)
//! ```
//!
//! Invariants:
//!
//! - A file can be downloaded by its uploader, by anyone who can read a message that refers to it, and by anyone who
//!   sees it as an [`avatar`]. To everyone else it appears not to exist.
//! - Whether a user can read a message is checked on every download, by reading the conversation's history as that
//!   user. The system user, as whom moderators read, can read every message that has not been removed.
//! - A message refers only to the media it was sent with: an edit cannot add any. Anyone who can read a message can
//!   also read its earlier versions.

pub(super) mod avatar;
mod erasure;
pub(super) mod metadata;
mod pages;
mod reported;
mod send;
mod sweep;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hashbrown::HashSet;
use logstore::id::{ClientMsgId, ConversationId, ConversationName, MediaId, NodeId, SeqId, TimeMs, UserId};
use sequencer::state::{MediaRow, SYSTEM_USER, StateView, UploadsRow};
use sequencer::{Command, Import, MediaAbout, MediaStep, Outcome, PlainStep, Refusal, UploadTerms};
pub use skein_model::{Download, Upload};

use super::message::{HistoryQuery, unedited_history};
use super::text_check::TextField;
use super::{
    ServiceContext, check_request_id, is_user_id, no_such_conversation, no_such_user, not_member_error,
    parse_conversation_id,
};
use crate::media_store::MediaStore;
use crate::{Code, RequestError, extras};

pub(super) use sweep::ListAbandonedMedia;
pub use sweep::MediaSwept;

/// Retry delay after a store failure.
const STORE_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The media store and its retention settings.
pub struct MediaPolicy {
    /// The storage backend that holds the contents of media files.
    pub store: Arc<dyn MediaStore>,
    /// The MIME types that may be uploaded, such as "image/png" or "image/*". Empty allows all.
    pub types: Vec<String>,
    /// How long a signed upload or download URL stays valid.
    pub url_lifetime: Duration,
    /// How long a file that no message refers to is kept.
    pub unused_lifetime: Duration,
    /// Interval between garbage collection runs, which remove unreferenced files.
    pub sweep_every: Duration,
}

/// The media service.
pub struct Media {
    core: Arc<ServiceContext>,
    /// The media storage policy. Unset if media is disabled.
    policy: OnceLock<MediaPolicy>,
    sweeps: sweep::SweepPositions,
    searches: pages::LongSearches,
}

impl Media {
    pub(super) fn new(core: Arc<ServiceContext>) -> Media {
        Media {
            core,
            policy: OnceLock::new(),
            sweeps: sweep::SweepPositions::default(),
            searches: pages::LongSearches::new(),
        }
    }

    /// Enables media and starts the periodic sweep for unreferenced files. Only the first call has an effect. Must be
    /// called inside a runtime.
    pub fn keep_by(self: &Arc<Self>, policy: MediaPolicy) {
        let every = policy.sweep_every;
        if self.policy.set(policy).is_err() {
            return tracing::warn!("media storage is already set up; ignoring the second setup");
        }
        tokio::spawn(sweep::run_periodic_sweeps(Arc::downgrade(self), every));
    }

    /// Declares an upload. A retry with the same `request` id returns the same media id. An avatar upload belongs to no
    /// conversation, so its conversation id is 0.
    pub async fn create(&self, user: UserId, request: ClientMsgId, about: MediaAbout) -> Result<Upload, RequestError> {
        let policy = self.policy()?;
        check_request_id(request)?;
        let is_encrypted = if about.conversation == ConversationId::default() {
            avatar::check_avatars_enabled(&self.core, user).await?;
            false
        } else {
            self.check_member(user, about.conversation).await?;
            self.core.is_encrypted(about.conversation).await?
        };
        let validate = if is_encrypted { metadata::validate_encrypted } else { metadata::validate };
        let about = validate(about, &policy.types, self.core.limits.media_bytes)?;
        let (media, expires, limits) =
            (derive_media_id(user, request), self.signed_url_expiry(policy), &self.core.limits);
        self.core
            .check_locally_then_linearizably(self.core.home_shard_of(user), || {
                self.check_upload_quotas(user, media, about.size)
            })
            .await?;
        self.check_metadata_with_hook(user, media, &about).await?;
        let terms = UploadTerms {
            until: expires,
            open_max: u32::try_from(limits.media_uploads).unwrap_or(u32::MAX),
            day_bytes_max: limits.media_day_bytes,
        };
        let signed = policy.store.upload(media, &about, expires)?;
        let begun = self.core.home_shard_of(user).look(|state| state.media(media).map(|row| row.place)).await?;
        let place = policy.store.upload_place(media, begun);
        self.execute_media_command(MediaStep::Create { media, owner: user, about, place, terms }).await?;
        Ok(Upload { media, request: signed })
    }

    /// Like [`Media::create`], for a file of an imported message. The owner's quotas and membership do not matter.
    #[doc(hidden)]
    pub async fn import(&self, owner: UserId, request: ClientMsgId, about: MediaAbout) -> Result<Upload, RequestError> {
        let policy = self.policy()?;
        check_request_id(request)?;
        if !is_user_id(owner) {
            return Err(no_such_user());
        }
        let about = metadata::validate(about, &policy.types, self.core.limits.media_bytes)?;
        let (media, until) = (derive_media_id(owner, request), self.signed_url_expiry(policy));
        let signed = policy.store.upload(media, &about, until)?;
        let step = PlainStep::Upload { media, owner, about, place: policy.store.upload_place(media, None), until };
        self.core.execute(self.core.home_shard_of(owner), Command::Import(Box::new(Import::Plain(step)))).await?;
        Ok(Upload { media, request: signed })
    }

    /// Runs the pre-send hook on an upload's file name and type, whose parameters can hold any text. Its verdict does
    /// not count if the same upload was already declared.
    async fn check_metadata_with_hook(
        &self,
        user: UserId,
        media: MediaId,
        about: &MediaAbout,
    ) -> Result<(), RequestError> {
        let conversation = Some(about.conversation).filter(|id| *id != ConversationId::default());
        let texts = [(TextField::MediaName, about.name.as_bytes()), (TextField::MediaType, about.mime.as_bytes())];
        let Err(fault) = self.core.check_texts(user, conversation, &texts).await else { return Ok(()) };
        let declared = undeleted_media_row(&self.core, media).await?;
        declared.filter(|row| row.about.name == about.name && row.about.mime == about.mime).map(drop).ok_or(fault)
    }

    /// Allows the user to download a file if they can read a message that refers to it, or can see it as an avatar. If
    /// `by` names a conversation, only messages in that conversation count.
    pub async fn get(
        &self,
        user: UserId,
        media: MediaId,
        by: Option<ConversationId>,
    ) -> Result<Download, RequestError> {
        Ok(self.authorize_download(user, media, by).await?.0)
    }

    /// Like [`Media::get`]. Also returns whether the user can see the file only as someone else's avatar.
    #[doc(hidden)]
    pub async fn authorize_download(
        &self,
        user: UserId,
        media: MediaId,
        by: Option<ConversationId>,
    ) -> Result<(Download, bool), RequestError> {
        let policy = self.policy()?;
        let row = self.require_media_row(media).await?;
        let is_only_avatar = row.owner != user && !self.can_read_any_message_with_media(user, media, &row, by).await?;
        if is_only_avatar && !avatar::is_visible_as_avatar(&self.core, user, media, &row).await? {
            return Err(no_such_media());
        }
        let place = self.locate(media, &row).await?;
        let request = policy.store.download(place, media, &row.about, self.signed_url_expiry(policy))?;
        Ok((Download { about: row.about, request }, is_only_avatar))
    }

    /// Records that a file is completely stored. Fails if the file was marked for deletion in the meantime. The caller
    /// must then remove the stored bytes.
    pub async fn record_upload(&self, media: MediaId, place: NodeId) -> Result<(), RequestError> {
        self.execute_media_command(MediaStep::Bytes { media, place, are_there: true }).await
    }

    /// Makes `place` the node that receives an unfinished upload.
    #[doc(hidden)]
    pub async fn redirect_upload(&self, media: MediaId, row: &MediaRow, place: NodeId) -> Result<(), RequestError> {
        // The quotas apply only to a new upload.
        let terms = UploadTerms { until: row.until, open_max: 0, day_bytes_max: 0 };
        let about = MediaAbout::clone(&row.about);
        self.execute_media_command(MediaStep::Create { media, owner: row.owner, about, place, terms }).await
    }

    async fn check_uploaded(&self, media: MediaId, row: &MediaRow) -> Result<(), RequestError> {
        if row.is_uploaded { Ok(()) } else { self.locate(media, row).await.map(drop) }
    }

    /// Finds an uploaded file. An external store sends no notification, so its uploads are recorded here.
    async fn locate(&self, media: MediaId, row: &MediaRow) -> Result<NodeId, RequestError> {
        let found = self.policy()?.store.locate(media, row).await.map_err(store_error)?;
        let place = found.ok_or_else(not_uploaded_error)?;
        if !row.is_uploaded {
            self.record_upload(media, place).await?;
        }
        Ok(place)
    }

    async fn require_media_row(&self, media: MediaId) -> Result<MediaRow, RequestError> {
        undeleted_media_row(&self.core, media).await?.ok_or_else(no_such_media)
    }

    /// Whether the user may attach the file to a message: they uploaded it or received it in a message. Having seen it
    /// as an avatar is not enough. Otherwise anyone could attach the file, and so prevent its deletion. Nor is
    /// a moderator's access enough.
    async fn may_attach_media_to_message(
        &self,
        user: UserId,
        media: MediaId,
        row: &MediaRow,
    ) -> Result<bool, RequestError> {
        Ok(row.owner == user
            || (user != SYSTEM_USER && self.can_read_any_message_with_media(user, media, row, None).await?))
    }

    /// Whether the user can read any of the messages that `row` lists.
    async fn can_read_listed_message(
        &self,
        user: UserId,
        media: MediaId,
        row: &MediaRow,
        by: Option<ConversationId>,
    ) -> Result<bool, RequestError> {
        let user_conversations = self.referring_conversations_of_user(user, row).await?;
        let is_asked = |conversation: ConversationId| {
            user_conversations.contains(&conversation) && by.is_none_or(|by| by == conversation)
        };
        for &(conversation, seq) in row.messages.iter().rev().filter(|(conversation, _)| is_asked(*conversation)) {
            if self.can_read_message_with_media(user, conversation, seq, media).await? {
                return Ok(true);
            }
        }
        // Also check the messages that the media file's row still lists as being sent. A message can become readable
        // before the row records that it was sent.
        for (message, _) in row.sending.iter().filter(|(message, _)| is_asked(message.conversation)) {
            if let Some(seq) = self.core.shard_of(message.conversation).place_of(*message).await?
                && self.can_read_message_with_media(user, message.conversation, seq, media).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the conversations that refer to the media file and in which the user can read. Checking only
    /// these avoids reading up to a thousand messages in other conversations.
    async fn referring_conversations_of_user(
        &self,
        user: UserId,
        row: &MediaRow,
    ) -> Result<HashSet<ConversationId>, RequestError> {
        let sent = row.messages.iter().map(|(conversation, _)| *conversation);
        let all: HashSet<ConversationId> = sent.chain(row.sending.iter().map(|(m, _)| m.conversation)).collect();
        let now = self.core.clock.now();
        let is_in = |state: &StateView<'_>, one: ConversationId| state.viewer(one, user, now).is_some();
        Ok(self.core.filter_with_linearizable_reads(all, |one| *one, is_in).await?.into_iter().collect())
    }

    async fn can_read_message_with_media(
        &self,
        user: UserId,
        conversation: ConversationId,
        seq: SeqId,
        media: MediaId,
    ) -> Result<bool, RequestError> {
        let query = HistoryQuery { conversation, from: seq, to: seq, limit: 1, newest_first: false };
        match unedited_history(&self.core, user, query).await {
            Ok(page) => Ok(page.records.iter().any(|record| extras::references_media(record, media))),
            Err(fault) if matches!(fault.code, Code::NoSuchConversation | Code::Damaged) => Ok(false),
            Err(fault) => Err(fault),
        }
    }

    async fn execute_media_command(&self, step: MediaStep) -> Result<(), RequestError> {
        propose_media_step(&self.core, step).await
    }

    /// Checks that the user is a member of the conversation, or a watcher who may post. Both users of a 1:1 conversation count as members even
    /// before it has been opened.
    async fn check_member(&self, user: UserId, conversation: ConversationId) -> Result<(), RequestError> {
        match parse_conversation_id(conversation)? {
            ConversationName::Direct(low, high) if user == low || user == high => Ok(()),
            ConversationName::Direct(..) | ConversationName::System(_) => Err(not_member_error()),
            ConversationName::Group(_) => {
                let is_member = |state: &StateView<'_>| {
                    if state.check_may_write(conversation, user).is_ok() {
                        return Ok(());
                    }
                    let member = state.member(conversation, user).ok_or_else(no_such_conversation)?;
                    member.is_active().then_some(()).ok_or_else(not_member_error)
                };
                self.core.check_state_with_fresh_retry(self.core.shard_of(conversation), is_member).await
            }
        }
    }

    /// Checks the user's upload quotas before the command is proposed, so that the error can say which quota was
    /// exceeded.
    async fn check_upload_quotas(&self, user: UserId, media: MediaId, size: u64) -> Result<(), RequestError> {
        let look = self.core.home_shard_of(user).look(|state| {
            let is_new = state.media(media).is_none();
            (state.uploads(user).filter(|_| is_new).cloned(), state.time())
        });
        let (Some(uploads), now) = look.await? else { return Ok(()) };
        self.describe_exceeded_quota(&uploads, size, now)
            .map_or(Ok(()), |why| Err(RequestError::new(Code::LimitReached, why)))
    }

    fn describe_exceeded_quota(&self, uploads: &UploadsRow, size: u64, now: TimeMs) -> Option<String> {
        let limits = &self.core.limits;
        match () {
            () if uploads.open_at(now) as u64 >= limits.media_uploads => {
                Some(format!("at most {} uploads may be waiting to be attached to a message", limits.media_uploads))
            }
            () if uploads.today(now).saturating_add(size) > limits.media_day_bytes => {
                Some(format!("at most {} bytes may be uploaded per day", limits.media_day_bytes))
            }
            () => None,
        }
    }

    fn policy(&self) -> Result<&MediaPolicy, RequestError> {
        self.policy.get().ok_or_else(|| RequestError::new(Code::NotAllowed, "media storage is disabled on this server"))
    }

    fn signed_url_expiry(&self, policy: &MediaPolicy) -> TimeMs {
        TimeMs(self.core.clock.now().0 + policy.url_lifetime.as_millis() as u64)
    }
}

/// Returns the row of a file that exists for users: it is not being deleted, and not merely kept for a report.
async fn undeleted_media_row(core: &ServiceContext, media: MediaId) -> Result<Option<MediaRow>, RequestError> {
    Ok(stored_media_row(core, media).await?.filter(|row| !row.is_kept_only_by_reports()))
}

/// Returns the row of a file that exists and is not being deleted.
async fn stored_media_row(core: &ServiceContext, media: MediaId) -> Result<Option<MediaRow>, RequestError> {
    let shard = core.sequencer.owner_of_media(media);
    Ok(shard.read_linearizable(|state| state.media(media).filter(|row| row.is_there()).cloned()).await?)
}

async fn propose_media_step(core: &ServiceContext, step: MediaStep) -> Result<(), RequestError> {
    let shard = core.sequencer.owner_of_media(step.media());
    match shard.execute(Command::Media(Box::new(step))).await? {
        Outcome::Refused(Refusal::NoSuchRecord) => Err(no_such_media()),
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Ok(()),
    }
}

/// Derives the media id for an upload request. A retry gets the same id. The id maps to the shard that stores the
/// owner's account.
fn derive_media_id(owner: UserId, request: ClientMsgId) -> MediaId {
    let mut hasher = blake3::Hasher::new_derive_key("skein media 1");
    hasher.update(&owner.0.to_le_bytes()).update(&request.0.to_le_bytes());
    let mut number = [0; 8];
    hasher.finalize_xof().fill(&mut number);
    MediaId::new(ConversationId::system(owner).bucket(), u64::from_le_bytes(number))
}

/// The error for both media that does not exist and media that the caller may not see.
fn no_such_media() -> RequestError {
    RequestError::new(Code::NoSuchMedia, "no such media")
}

fn not_uploaded_error() -> RequestError {
    RequestError::new(Code::NotUploaded, "the file has not been uploaded yet")
}

fn store_error(error: std::io::Error) -> RequestError {
    tracing::error!(%error, "the media store failed");
    RequestError::later(Code::Busy, "the media store is unavailable; retry later", STORE_RETRY_AFTER)
}
