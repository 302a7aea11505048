//! Requests that import data into a running cluster.

use skein_ids::{ConversationId, SeqId, UserId};
use skein_model::ImportId;
use skein_protocol::frame::CLIENT_FRAME_BYTES_MAX;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{
    conversation_id_to_wire, decode_conversation_id, refusals_from_wire, try_convert_all, user_ids_to_wire,
};
use crate::{Connection, Error, LogFormat, Refusal, User};

/// The accounts, names and conversations to be imported that already exist in the cluster.
#[derive(Clone, Debug, Default)]
pub struct ImportLook {
    /// The existing accounts that have one of the requested user ids.
    pub users: Vec<User>,
    /// The existing accounts that already have one of the requested names.
    pub names: Vec<User>,
    /// The requested conversations that already exist on the server.
    pub conversations: Vec<ImportPlace>,
}

/// The state of a conversation that already exists on the server, for an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportPlace {
    /// The conversation.
    pub conversation: ConversationId,
    /// The seq_id of the conversation's newest record, or 0 if it has none.
    pub last_seq: SeqId,
    /// Whether the conversation has never had records and no import into it is in progress.
    pub is_empty: bool,
    /// The id of the import that writes this conversation, and whether that import has finished.
    pub import: Option<(ImportId, bool)>,
}

impl TryFrom<proto::ImportPlace> for ImportPlace {
    type Error = Error;

    fn try_from(place: proto::ImportPlace) -> Result<ImportPlace, Error> {
        let import = match &place.import[..] {
            [] => None,
            bytes => Some((ImportId(decode_conversation_id(bytes)?.0), place.over)),
        };
        let (conversation, last_seq) = (decode_conversation_id(&place.conversation)?, SeqId(place.last_seq));
        Ok(ImportPlace { conversation, last_seq, is_empty: place.empty, import })
    }
}

/// Maximum total size of the encoded import commands in one request. Leaves room for the framing.
pub const IMPORT_BYTES_MAX: usize = CLIENT_FRAME_BYTES_MAX - 256;

impl Connection {
    /// Submits import commands (`steps`), at most [`IMPORT_BYTES_MAX`] bytes in total. Returns the position and reason
    /// of each refused command. The server crate defines the command type: see [`LogFormat`].
    pub async fn import<S>(
        &self,
        steps: Vec<<Self as LogFormat<S>>::ImportStep>,
    ) -> Result<Vec<(usize, Refusal)>, Error>
    where
        Self: LogFormat<S>,
    {
        let batch = <Self as LogFormat<S>>::encode_steps(steps);
        let done: proto::ImportedSteps = self.call(Operation::ImportSteps, &proto::ImportSteps { batch }).await?;
        Ok(refusals_from_wire(done.refusals))
    }

    /// Checks which of these accounts, names and conversations exist. Accepts at most 1,000 items in total.
    pub async fn look_import(
        &self,
        users: &[UserId],
        names: &[String],
        conversations: &[ConversationId],
    ) -> Result<ImportLook, Error> {
        let body = proto::LookImport {
            users: user_ids_to_wire(users),
            names: names.to_vec(),
            conversations: conversations.iter().map(|id| conversation_id_to_wire(*id)).collect(),
        };
        let look: proto::ImportLook = self.call(Operation::LookImport, &body).await?;
        Ok(ImportLook {
            users: look.users.into_iter().map(User::from).collect(),
            names: look.names.into_iter().map(User::from).collect(),
            conversations: try_convert_all(look.conversations)?,
        })
    }
}
