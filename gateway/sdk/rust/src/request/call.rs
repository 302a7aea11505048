//! The requests of a call. [`Calls`](crate::Calls) makes them by itself.
//!
//! An `endpoint` is a random number other than 0, which identifies a device during a call.

use prost::Message;
use skein_ids::{ClientMsgId, ConversationId};
use skein_model::Code;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::{conversation_id_to_wire, request_id_to_wire};
use crate::{Call, CallAccess, CallId, CallSignal, Connection, Error, Refusal};

impl Connection {
    /// Rings the other user of a 1:1 conversation. If that user's call is already ringing, returns it instead.
    pub async fn start_call(
        &self,
        conversation: ConversationId,
        request: ClientMsgId,
        endpoint: u64,
        video: bool,
    ) -> Result<Call, Error> {
        let (conversation, client_msg_id) = (conversation_id_to_wire(conversation), request_id_to_wire(request));
        self.request_call(Operation::StartCall, &proto::StartCall { conversation, client_msg_id, endpoint, video })
            .await
    }

    /// Answers a ringing call. Only the first answer succeeds, and the others get `not_allowed`.
    pub async fn answer_call(&self, call: CallId, endpoint: u64) -> Result<Call, Error> {
        self.request_call(Operation::AnswerCall, &call_ref(call, endpoint)).await
    }

    /// Relays a signal to the other device of a call. The signal can be lost even if this succeeds.
    pub async fn signal_call(&self, signal: CallSignal, endpoint: u64) -> Result<Call, Error> {
        let CallSignal { id, number, received, data } = signal;
        let proto::CallRef { conversation, seq_id, endpoint } = call_ref(id, endpoint);
        let body = proto::CallSignal { conversation, seq_id, endpoint, number, received, data };
        self.request_call(Operation::SignalCall, &body).await
    }

    /// Cancels, declines or hangs up a call. With `force`, also ends one that other devices hold.
    pub async fn end_call(&self, call: CallId, endpoint: u64, force: bool) -> Result<Call, Error> {
        let proto::CallRef { conversation, seq_id, endpoint } = call_ref(call, endpoint);
        self.request_call(Operation::EndCall, &proto::EndCall { conversation, seq_id, endpoint, force }).await
    }

    /// Reads a call or, with the seq_id 0, the conversation's open call. Fails with `bad_range` if there is none.
    pub async fn get_call(&self, call: CallId, endpoint: u64) -> Result<Call, Error> {
        self.request_call(Operation::GetCall, &call_ref(call, endpoint)).await
    }

    /// Returns short-lived credentials: for TURN in a 1:1 conversation, and for LiveKit in a group.
    pub async fn call_access(&self, conversation: ConversationId) -> Result<CallAccess, Error> {
        self.require_calls()?;
        let body = proto::GetCallAccess { conversation: conversation_id_to_wire(conversation) };
        Ok(self.call::<proto::CallAccess>(Operation::GetCallAccess, &body).await?.into())
    }

    async fn request_call(&self, operation: Operation, body: &impl Message) -> Result<Call, Error> {
        self.require_calls()?;
        self.call::<proto::Call>(operation, body).await?.try_into()
    }

    fn require_calls(&self) -> Result<(), Refusal> {
        if self.lacks_calls() {
            return Err(Refusal::local(Code::NotAllowed, "this server does not support calls".into()));
        }
        Ok(())
    }
}

fn call_ref((conversation, seq_id): CallId, endpoint: u64) -> proto::CallRef {
    proto::CallRef { conversation: conversation_id_to_wire(conversation), seq_id: seq_id.0, endpoint }
}
