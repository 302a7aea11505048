//! Prepares replies before they are proposed: a quote keeps only its seq_id, and a reply in a thread is checked and gets
//! a quote of its root.
//!
//! Invariant: a reply is proposed with the hash of the body that its client sent, so a retry is recognized whatever has
//! happened since.

use bytes::Bytes;
use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use prost::Message;
use sequencer::Level;

use super::verdicts::Verdicts;
use super::{SendRequest, Sender};
use crate::read::quotes::with_bare_quote;
use crate::service::message::thread::check_reply;
use crate::service::{Outgoing, ServiceContext};
use crate::{Extras, Quote, RequestError, ThreadedExtras, extras};

impl ServiceContext {
    /// Returns the body with which a reply is stored, if that differs: its quote has only a seq_id. Below level 12 it is
    /// stored as it is, because a node of an earlier release serves the stored quote.
    pub(in crate::service) fn reply_to_store(&self, kind: RecordKind, body: &[u8]) -> Option<Bytes> {
        with_bare_quote(kind, body).filter(|_| self.sequencer.level() >= Level::TWELFTH)
    }
}

impl Sender {
    #[inline(never)]
    pub(super) fn strip_quotes(&self, request: &mut SendRequest) {
        for position in 0..request.messages.len() {
            let Outgoing { kind, ref body, .. } = request.messages[position];
            if let Some(body) = self.core.reply_to_store(kind, body) {
                request.remember_hashes();
                request.messages[position].body = body;
            }
        }
    }

    pub(super) async fn check_replies(&self, mut request: SendRequest) -> SendRequest {
        let (mut verdicts, mut roots) = (Verdicts::default(), HashMap::new());
        for position in 0..request.messages.len() {
            let Outgoing { conversation, kind, ref body, .. } = request.messages[position];
            let Some(root) = ThreadedExtras::root_of(kind, body) else { continue };
            match self.check_root_once(request.sender, (conversation, root), &mut roots).await {
                Ok(()) => {
                    request.remember_hashes();
                    quote_root(&mut request.messages[position], root);
                }
                Err(fault) if fault.is_of_the_moment() => verdicts.postpone(position, conversation, fault),
                Err(fault) => verdicts.refuse(position, fault),
            }
        }
        verdicts.apply_to(request)
    }

    async fn check_root_once(
        &self,
        sender: UserId,
        (conversation, root): (ConversationId, SeqId),
        checked: &mut HashMap<(ConversationId, SeqId), Result<(), RequestError>>,
    ) -> Result<(), RequestError> {
        if let Some(known) = checked.get(&(conversation, root)) {
            return known.clone();
        }
        let result = Box::pin(check_reply(&self.core, sender, conversation, root)).await;
        checked.insert((conversation, root), result.clone());
        result
    }
}

/// Adds a quote of the root to a reply that has no quote, so that clients without threads show what it answers.
fn quote_root(reply: &mut Outgoing, root: SeqId) {
    if Extras::of(reply.kind, &reply.body).reply_to.is_none() {
        let (sent, content) = extras::split(reply.kind, &reply.body);
        let added = Extras { reply_to: Some(Quote::of(root)), ..Extras::default() };
        // Concatenating two protobuf encodings merges them, and keeps the fields that this version does not know.
        reply.body = extras::join(&[sent, &added.encode_to_vec()].concat(), content);
    }
}
