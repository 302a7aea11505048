//! Runs the pre-send hook on the texts other than messages that users show to each other, if `all_texts` is set.
//!
//! Invariants:
//!
//! - A service checks a text after validating it, and before it proposes anything. A refused text is written to no log.
//! - The texts of one request are accepted or refused together.
//! - Empty texts, and those that the operator writes, are not checked.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use sequencer::state::SYSTEM_USER;

use super::{Outgoing, ServiceContext};
use crate::RequestError;
use crate::outbound::before_send::{PendingVerdicts, Question, Submission};

/// A field in which a user writes a text that other users can read.
#[derive(Clone, Copy, Debug)]
pub(super) enum TextField {
    AccountName,
    FriendGreeting,
    GroupAnnouncement,
    GroupAvatar,
    GroupBanReason,
    GroupDescription,
    GroupExtra,
    GroupMemberExtra,
    GroupName,
    GroupNickname,
    MediaName,
    MediaType,
    MessageReaction,
    ProfileAvatar,
    ProfileBio,
    ProfileExtra,
    ProfileNickname,
    SignalContent,
    SignalName,
}

impl TextField {
    /// The field's name in requests to the hook. `docs/operations/webhooks.md` lists these names.
    fn name(self) -> &'static str {
        match self {
            TextField::AccountName => "account.name",
            TextField::FriendGreeting => "friend.greeting",
            TextField::GroupAnnouncement => "group.announcement",
            TextField::GroupAvatar => "group.avatar",
            TextField::GroupBanReason => "group.ban_reason",
            TextField::GroupDescription => "group.description",
            TextField::GroupExtra => "group.extra",
            TextField::GroupMemberExtra => "group.member_extra",
            TextField::GroupName => "group.name",
            TextField::GroupNickname => "group.nickname",
            TextField::MediaName => "media.name",
            TextField::MediaType => "media.type",
            TextField::MessageReaction => "message.reaction",
            TextField::ProfileAvatar => "profile.avatar",
            TextField::ProfileBio => "profile.bio",
            TextField::ProfileExtra => "profile.extra",
            TextField::ProfileNickname => "profile.nickname",
            TextField::SignalContent => "signal.content",
            TextField::SignalName => "signal.name",
        }
    }
}

impl ServiceContext {
    /// Checks the texts of one request. `conversation` is the one that they belong to, if any.
    pub(super) async fn check_texts(
        &self,
        author: UserId,
        conversation: Option<ConversationId>,
        texts: &[(TextField, &[u8])],
    ) -> Result<(), RequestError> {
        if author == SYSTEM_USER {
            return Ok(());
        }
        let Some(pending) = self.submit_texts(author, conversation, texts) else { return Ok(()) };
        pending.require_all_allowed().await
    }

    /// Checks the name of a new account. `author` is a bot's owner, or 0 for someone who has no account yet.
    pub(super) async fn check_new_account_name(&self, author: UserId, name: &str) -> Result<(), RequestError> {
        let texts = [(TextField::AccountName, name.as_bytes())];
        let Some(pending) = self.submit_texts(author, None, &texts) else { return Ok(()) };
        pending.require_all_allowed().await
    }

    /// Submits texts to the hook. Returns `None` if there is nothing to check.
    fn submit_texts(
        &self,
        author: UserId,
        conversation: Option<ConversationId>,
        texts: &[(TextField, &[u8])],
    ) -> Option<PendingVerdicts> {
        let hook = self.before_send.get().filter(|hook| hook.applies_to_texts_in(conversation))?;
        let given = texts.iter().filter(|(_, text)| !text.is_empty());
        let submissions: Vec<Submission> =
            given.map(|(field, text)| to_submission(author, conversation.unwrap_or_default(), *field, text)).collect();
        (!submissions.is_empty()).then(|| hook.ask(submissions))
    }
}

/// Gives a text the form of a message, so that a hook that reads only `content` checks it too.
fn to_submission(sender: UserId, conversation: ConversationId, field: TextField, text: &[u8]) -> Submission {
    let kind = if str::from_utf8(text).is_ok() { RecordKind::TEXT } else { RecordKind::CUSTOM };
    let body = Bytes::copy_from_slice(text);
    let message = Outgoing { conversation, client_msg_id: ClientMsgId(0), kind, body, epoch: 0, n: 0 };
    Submission { question: Question { sender, message, edits: SeqId(0) }, field: field.name() }
}
