//! Keeps a connection from sending plaintext for a conversation that it knows to be encrypted. The server would refuse the
//! request, but only after it has seen the text.

use std::collections::BTreeMap;

use skein_ids::{ConversationId, SeqId};
use skein_model::Code;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use super::{Connection, ConnectionState};
use crate::convert::{conversation_id_to_wire, decode_conversation_id};
use crate::{Error, Refusal};

/// The encrypted conversations, each with the record that turned encryption on.
#[derive(Default)]
pub(super) struct EncryptedConversations {
    all: BTreeMap<ConversationId, SeqId>,
    /// Those that the server has listed, and no store has taken yet.
    listed: BTreeMap<ConversationId, SeqId>,
}

impl Connection {
    pub(crate) fn note_rows(&self, rows: &[proto::Conversation]) {
        self.handle.shared.note_rows(rows);
    }

    /// Adds what a store knows, and returns what the server has listed since the last call.
    #[cfg(feature = "sqlite")]
    pub(crate) fn exchange_encrypted(
        &self,
        known: &BTreeMap<ConversationId, SeqId>,
    ) -> BTreeMap<ConversationId, SeqId> {
        let mut encrypted = self.handle.shared.encrypted.lock();
        encrypted.all.extend(known);
        std::mem::take(&mut encrypted.listed)
    }

    /// Fails if the server says that the conversation is encrypted.
    #[doc(hidden)]
    pub async fn ask_if_takes_plaintext(&self, conversation: ConversationId) -> Result<(), Error> {
        let request = proto::GetRoster { conversation: conversation_id_to_wire(conversation) };
        if let Ok(roster) = self.call::<proto::Roster>(Operation::GetRoster, &request).await {
            self.handle.shared.encrypted.lock().all.insert(conversation, SeqId(roster.encrypted_from));
        }
        self.check_takes_plaintext(conversation)
    }

    /// Fails if the conversation is known to be encrypted.
    pub(crate) fn check_takes_plaintext(&self, conversation: ConversationId) -> Result<(), Error> {
        let why = "the conversation is end-to-end encrypted, and this request would show its text to the server";
        match self.handle.shared.encrypted.lock().all.contains_key(&conversation) {
            true => Err(Refusal::local(Code::NotAllowed, why.into()).into()),
            false => Ok(()),
        }
    }
}

impl ConnectionState {
    pub(super) fn note_rows(&self, rows: &[proto::Conversation]) {
        for row in rows.iter().filter(|row| row.encrypted_from > 0) {
            let Ok(conversation) = decode_conversation_id(&row.conversation) else { continue };
            let mut encrypted = self.encrypted.lock();
            encrypted.all.insert(conversation, SeqId(row.encrypted_from));
            encrypted.listed.insert(conversation, SeqId(row.encrypted_from));
        }
    }
}

/// A request's body that a keyring has encoded.
#[cfg(feature = "encryption")]
#[derive(Debug)]
pub(super) struct Encoded(pub Vec<u8>);

#[cfg(feature = "encryption")]
impl prost::Message for Encoded {
    fn encode_raw(&self, out: &mut impl bytes::BufMut) {
        out.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        number: u32,
        wire_type: prost::encoding::WireType,
        input: &mut impl bytes::Buf,
        context: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        prost::encoding::skip_field(wire_type, number, input, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
