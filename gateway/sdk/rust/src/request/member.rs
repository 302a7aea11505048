//! The user's own state in a conversation: receipts, settings, drafts and hidden messages.

use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::NewMarks;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{conversation_id_to_wire, refusals_from_wire, user_ids_from_wire};
use crate::{Connection, Error, Refusal};

/// The numbers of members who have received and read a message, and a page of those members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReaderPage {
    /// Number of members.
    pub members: u32,
    /// Number of members who have received the message.
    pub delivered: u32,
    /// Number of members who have read the message.
    pub read: u32,
    /// The members on this page.
    pub users: Vec<UserId>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<UserId>,
}

impl Connection {
    /// Reports the seq_id up to which this device has received each conversation. Returns (index in `upto`, reason) for
    /// each refusal.
    pub async fn delivered(&self, upto: &[(ConversationId, SeqId)]) -> Result<Vec<(usize, Refusal)>, Error> {
        self.move_cursors(Operation::Delivered, upto).await
    }

    /// Reports the seq_id up to which the user has read each conversation. Returns (index in `upto`, reason) for each
    /// refusal.
    pub async fn read(&self, upto: &[(ConversationId, SeqId)]) -> Result<Vec<(usize, Refusal)>, Error> {
        self.move_cursors(Operation::Read, upto).await
    }

    /// Lists a page of the members who have read a message or, if `without` is set, of those who have not. A `limit`
    /// of 0 selects the server's default.
    pub async fn readers(
        &self,
        (conversation, seq): (ConversationId, SeqId),
        without: bool,
        after: Option<UserId>,
        limit: u32,
    ) -> Result<ReaderPage, Error> {
        let (conversation, after) = (conversation_id_to_wire(conversation), after.map_or(0, |user| user.0));
        let body = proto::ListReaders { conversation, seq_id: seq.0, without, after, limit };
        let proto::ReaderList { members, delivered, read, users, next_after } =
            self.call::<proto::ReaderList>(Operation::ListReaders, &body).await?;
        let next_after = (next_after != 0).then_some(UserId(next_after));
        Ok(ReaderPage { members, delivered, read, users: user_ids_from_wire(users), next_after })
    }

    async fn move_cursors(
        &self,
        operation: Operation,
        upto: &[(ConversationId, SeqId)],
    ) -> Result<Vec<(usize, Refusal)>, Error> {
        let to_move = |&(conversation, seq): &(ConversationId, SeqId)| proto::CursorMove {
            conversation: conversation_id_to_wire(conversation),
            seq_id: seq.0,
        };
        let body = proto::Cursors { moves: upto.iter().map(to_move).collect() };
        Ok(refusals_from_wire(self.call::<proto::CursorsReply>(operation, &body).await?.refusals))
    }

    /// Changes the user's settings for a conversation, on all their devices.
    pub async fn set_conversation(&self, conversation: ConversationId, new: NewMarks) -> Result<(), Error> {
        let body = proto::SetConversation {
            conversation: conversation_id_to_wire(conversation),
            pinned: new.pinned,
            muted_until_ms: new.muted_until.map(|time| time.0),
            archived: new.archived,
            unread: new.unread,
            hidden: new.hidden,
        };
        self.call::<proto::KeptReply>(Operation::SetConversation, &body).await.map(drop)
    }

    /// Hides all records up to `upto` from the user.
    pub async fn clear_conversation(&self, conversation: ConversationId, upto: SeqId) -> Result<(), Error> {
        let body = proto::ClearConversation { conversation: conversation_id_to_wire(conversation), upto_seq: upto.0 };
        self.call::<proto::KeptReply>(Operation::ClearConversation, &body).await.map(drop)
    }

    /// Saves a draft for all of the user's devices, until they send a message in that conversation. Empty text clears
    /// it.
    pub async fn set_draft(&self, conversation: ConversationId, text: &str) -> Result<(), Error> {
        if !text.is_empty() {
            self.check_takes_plaintext(conversation)?;
        }
        let body = proto::SetDraft { conversation: conversation_id_to_wire(conversation), text: text.into() };
        self.call::<proto::KeptReply>(Operation::SetDraft, &body).await.map(drop)
    }

    /// Hides one record from the user.
    pub async fn hide(&self, conversation: ConversationId, seq: SeqId) -> Result<(), Error> {
        let body = proto::HideMessage { conversation: conversation_id_to_wire(conversation), seq_id: seq.0 };
        self.call::<proto::KeptReply>(Operation::HideMessage, &body).await.map(drop)
    }
}
