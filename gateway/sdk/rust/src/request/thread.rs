//! Threads: replying in one, and reading it.

use skein_ids::SeqId;
use skein_model::Code;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::types::ThreadedHistoryReply;
use crate::{
    Connection, Error, HistoryQuery, Outgoing, Record, Refusal, SendOutcome, ThreadPage, ThreadSummary, ThreadedPage,
};

impl Connection {
    /// Like [`Connection::send`], for a reply to the message `root`.
    pub async fn send_in_thread(&self, epoch: u32, message: &Outgoing, root: SeqId) -> Result<SendOutcome, Error> {
        let reply = self.begin_send_in_threads(epoch, std::slice::from_ref(message), &[root], false).await?;
        reply.wait().await?.pop().ok_or_else(|| Error::Protocol("the ack has no outcome".into()))
    }

    /// Reads a page of the replies to the message `root`.
    pub async fn thread(&self, root: SeqId, query: HistoryQuery) -> Result<ThreadPage, Error> {
        if root == SeqId(0) {
            return Err(Refusal::local(Code::BadRange, "thread: there is no message 0".into()).into());
        }
        let body = proto::History { thread: root.0, ..query.to_wire() };
        let mut reply: proto::HistoryReply = self.call(Operation::History, &body).await?;
        // An older server ignores the field, and returns the whole conversation.
        let summary = ThreadSummary::from_wire(reply.thread.as_ref().ok_or_else(threads_unsupported)?);
        let root = reply.root.take().map(Record::try_from).transpose()?;
        Ok(ThreadPage { replies: reply.try_into()?, root, summary })
    }

    /// Like [`Connection::history`], with the root of each reply and the summary of each root.
    pub async fn history_with_threads(&self, query: HistoryQuery) -> Result<ThreadedPage, Error> {
        self.call::<ThreadedHistoryReply>(Operation::History, &query.to_wire()).await?.try_into()
    }
}

/// The refusal of a reply or a read for which an older server would ignore the thread.
pub(crate) fn threads_unsupported() -> Refusal {
    Refusal::local(Code::NotAllowed, "this server does not support threads".into())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use prost::Message;
    use skein_ids::ConversationId;
    use skein_protocol::frame::{self, FLAG_RESPONSE};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::{Greeting, MessageClock, Options, RoomSet};

    /// Answers as a server that knows no threads: it stores every message, and leaves its other replies empty.
    async fn serve_without_threads(mut stream: DuplexStream) {
        let mut input = BytesMut::new();
        while stream.read_buf(&mut input).await.unwrap() > 0 {
            while let Some(request) = frame::decode(&mut input, frame::CLIENT_FRAME_BYTES_MAX).unwrap() {
                let (operation, id, mut output) =
                    (request.header.operation, request.header.request_id, BytesMut::new());
                let is_send = operation == Operation::Send.number();
                let count = if is_send { proto::Send::decode(request.body).unwrap().messages.len() } else { 0 };
                let ids = Vec::from_iter(1..=count as u64);
                let (seq_ids, server_msg_ids) = (ids.clone(), ids.clone());
                let reply = proto::SendReply { seq_ids, server_msg_ids, server_times_ms: ids, ..Default::default() };
                frame::encode(&mut output, FLAG_RESPONSE, operation, id, &reply);
                stream.write_all(&output).await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn an_older_server_gets_no_reply_and_gives_no_thread() {
        let (ours, theirs) = tokio::io::duplex(4096);
        tokio::spawn(serve_without_threads(theirs));
        let (connection, _) = Connection::over(ours, &Options::default());
        connection.hello(Greeting::default()).await.unwrap();

        let conversation = ConversationId::group(1);
        let messages = [(); 3].map(|()| Outgoing::text(conversation, "hello", MessageClock::default()));
        let reply = connection.begin_send_in_threads(1, &messages, &[0, 1, 0].map(SeqId), false).await.unwrap();
        let outcomes = reply.wait().await.unwrap();
        let seq_ids = Vec::from_iter(outcomes.into_iter().map(|outcome| outcome.map(|stored| stored.seq_id.0)));
        assert_eq!(seq_ids, [Ok(1), Err(threads_unsupported()), Ok(2)]);
        assert_eq!(connection.send_in_thread(1, &messages[0], SeqId(1)).await, Ok(Err(threads_unsupported())));

        let query = HistoryQuery { conversation, from: SeqId(0), to: SeqId(0), limit: 0, newest_first: true };
        assert_eq!(connection.thread(SeqId(1), query).await, Err(threads_unsupported().into()));
    }

    #[tokio::test]
    async fn an_older_server_is_not_asked_to_ring() {
        let (ours, theirs) = tokio::io::duplex(4096);
        tokio::spawn(serve_without_threads(theirs));
        let (connection, _) = Connection::over(ours, &Options::default());
        let clock = connection.hello(Greeting::default()).await.unwrap().clock;
        let refused = connection.start_call(ConversationId::group(1), clock.id(), 1, false).await;
        assert_eq!(refused.unwrap_err().to_string(), "not_allowed: this server does not support calls");
    }

    #[tokio::test]
    async fn an_older_server_is_not_asked_to_open_a_room() {
        let (ours, theirs) = tokio::io::duplex(4096);
        tokio::spawn(serve_without_threads(theirs));
        let (connection, _) = Connection::over(ours, &Options::default());
        let clock = connection.hello(Greeting::default()).await.unwrap().clock;
        let refused = connection.set_room(ConversationId::group(1), RoomSet::new(None, Some(true)), clock.id()).await;
        assert_eq!(refused.unwrap_err().to_string(), "not_allowed: this server does not support rooms");
    }
}
