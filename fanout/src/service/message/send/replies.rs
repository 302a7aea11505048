//! Checks the replies in threads before they are proposed, and gives each a quote.
//!
//! Invariant: a reply is proposed with the hash of the body that its client sent, so a retry is recognized whatever has
//! happened to the root since.

use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId, UserId};
use prost::Message;

use super::verdicts::Verdicts;
use super::{SendRequest, Sender};
use crate::extras::{self, quote_of_root};
use crate::service::Outgoing;
use crate::service::message::thread::check_reply;
use crate::{Extras, RequestError, ThreadedExtras};

impl Sender {
    pub(super) async fn check_replies(&self, mut request: SendRequest) -> SendRequest {
        let (mut verdicts, mut roots) = (Verdicts::default(), HashMap::new());
        for position in 0..request.messages.len() {
            let Outgoing { conversation, kind, ref body, .. } = request.messages[position];
            let Some(root) = ThreadedExtras::root_of(kind, body) else { continue };
            match self.check_root_once(request.sender, (conversation, root), &mut roots).await {
                Ok(root_sender) => {
                    request.remember_hashes();
                    quote_root(&mut request.messages[position], root, root_sender);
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
        checked: &mut HashMap<(ConversationId, SeqId), Result<UserId, RequestError>>,
    ) -> Result<UserId, RequestError> {
        if let Some(known) = checked.get(&(conversation, root)) {
            return known.clone();
        }
        let result = Box::pin(check_reply(&self.core, sender, conversation, root)).await;
        checked.insert((conversation, root), result.clone());
        result
    }
}

/// Adds a quote of the root to a reply that has no quote.
fn quote_root(reply: &mut Outgoing, root: SeqId, root_sender: UserId) {
    if Extras::of(reply.kind, &reply.body).reply_to.is_none() {
        let (sent, content) = extras::split(reply.kind, &reply.body);
        let added = Extras { reply_to: Some(quote_of_root(root, root_sender)), ..Extras::default() };
        // Concatenating two protobuf encodings merges them, and keeps the fields that this version does not know.
        reply.body = extras::join(&[sent, &added.encode_to_vec()].concat(), content);
    }
}
