//! The signalling of audio and video calls.

use skein_client::{Calls, Error, SeqId};

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_position, parse_seq};
use crate::error::SkeinError;
use crate::observe::CallEventStream;
use crate::records::{CallCredentials, ChatCall};

#[uniffi::export]
impl SkeinClient {
    /// Returns the rings, changes and signals of the user's calls.
    pub fn call_events(&self) -> CallEventStream {
        CallEventStream::open(&self.device)
    }

    /// Rings the other user of a 1:1 conversation. If that user is calling at the same time, this answers their call
    /// instead, and the result's `isOutgoing` is false.
    #[uniffi::method(default(video = false))]
    pub async fn start_call(&self, conversation: String, video: bool) -> Result<ChatCall, SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        self.with_calls(|calls| async move { calls.start(conversation, video).await }).await.map(ChatCall::from)
    }

    /// Answers a call. Fails with the code `not_allowed` if another device was first, or the call is over.
    pub async fn answer_call(&self, conversation: String, seq: i64) -> Result<ChatCall, SkeinError> {
        let call = parse_position(&conversation, seq)?;
        self.with_calls(|calls| async move { calls.answer(call).await }).await.map(ChatCall::from)
    }

    /// Queues a signal for the other device, and returns at once. Fails with the code `too_long` above 32 KiB, with
    /// `limit_reached` while 256 signals are unconfirmed, and with `not_allowed` unless the call is open and here.
    pub fn send_call_signal(&self, conversation: String, seq: i64, data: String) -> Result<(), SkeinError> {
        let call = parse_position(&conversation, seq)?;
        self.device.running_client()?;
        Ok(self.device.calls.signal(call, data)?)
    }

    /// Cancels, declines or hangs up a call. With `force`, also ends one on another of the user's devices.
    #[uniffi::method(default(force = false))]
    pub async fn end_call(&self, conversation: String, seq: i64, force: bool) -> Result<ChatCall, SkeinError> {
        let call = parse_position(&conversation, seq)?;
        let end = |calls: Calls| async move { if force { calls.force_end(call).await } else { calls.end(call).await } };
        self.with_calls(end).await.map(ChatCall::from)
    }

    /// Reads a call from the server, as after a push notification, and reports its changes from now on. Without `seq`,
    /// it reads the conversation's open call. Returns null if there is no such call, or it was removed.
    #[uniffi::method(default(seq = None))]
    pub async fn find_call(&self, conversation: String, seq: Option<i64>) -> Result<Option<ChatCall>, SkeinError> {
        let call = (parse_conversation(&conversation)?, seq.map_or(Ok(SeqId(0)), parse_seq)?);
        Ok(self.with_calls(|calls| async move { calls.get(call).await }).await?.map(ChatCall::from))
    }

    /// Returns short-lived credentials: for TURN in a 1:1 conversation, and for LiveKit in a group.
    pub async fn call_credentials(&self, conversation: String) -> Result<CallCredentials, SkeinError> {
        let conversation = parse_conversation(&conversation)?;
        self.with_calls(|calls| async move { calls.access(conversation).await }).await.map(CallCredentials::from)
    }
}

impl SkeinClient {
    /// Unlike other requests, those of a call also wait for a client that is offline.
    async fn with_calls<T, F>(&self, request: impl FnOnce(Calls) -> F) -> Result<T, SkeinError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.device.running_client()?;
        let request = Box::pin(request(self.device.calls.clone()));
        self.device.run(|_| async move { Ok(request.await?) }).await
    }
}
