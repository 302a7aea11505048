//! Writes a streamed message. The application adds to a draft, which a task (`sender`) copies to the server.
//!
//! Invariant: the writer has the whole text until the stream ends, so a server that has lost it gets it again.

use std::time::Duration;

use skein_ids::{ClientMsgId, ConversationId, SeqId};
use skein_model::{Code, Extras};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use skein_protocol::thread::Threaded;
use tokio::sync::watch;

use crate::convert::{conversation_id_to_wire, extras_to_wire, request_id_to_wire};
use crate::request::threads_unsupported;
use crate::{Connection, Error, Refusal, SessionSender};
use link::Link;
use sender::{Draft, Ending, StreamSender};

mod link;
mod sender;

/// An open message whose text is being written. Readers see it grow.
///
/// The writer joins small pieces, repeats failed requests for up to a minute, and keeps the stream open while there is
/// nothing to append. Dropping it is like [`StreamWriter::abort`].
pub struct StreamWriter {
    seq_id: SeqId,
    text_bytes_max: usize,
    draft: watch::Sender<Draft>,
    outcome: watch::Receiver<Option<Result<(), Error>>>,
}

impl Connection {
    /// Starts a streamed message, which only a bot may do. The writer fails if this connection closes.
    pub async fn open_stream(
        &self,
        conversation: ConversationId,
        id: ClientMsgId,
        extras: Extras,
    ) -> Result<StreamWriter, Error> {
        StreamWriter::open(Link::Connection(self.clone()), (conversation, SeqId(0)), id, extras).await
    }
}

impl SessionSender {
    /// Starts a streamed message, which only a bot may do. The writer continues after a reconnect.
    ///
    /// The message does not wait for earlier sends. Another task must consume the session's events meanwhile.
    pub async fn open_stream(&self, conversation: ConversationId, extras: Extras) -> Result<StreamWriter, Error> {
        self.open_stream_in_thread(conversation, SeqId(0), extras).await
    }

    /// Like [`SessionSender::open_stream`], for a reply to the message `root`. 0 names no thread.
    pub async fn open_stream_in_thread(
        &self,
        conversation: ConversationId,
        root: SeqId,
        extras: Extras,
    ) -> Result<StreamWriter, Error> {
        StreamWriter::open(Link::Session(self.clone()), (conversation, root), self.clock().id(), extras).await
    }
}

impl StreamWriter {
    async fn open(
        link: Link,
        (conversation, root): (ConversationId, SeqId),
        id: ClientMsgId,
        extras: Extras,
    ) -> Result<StreamWriter, Error> {
        let connection = link.connection().await?;
        if root != SeqId(0) && connection.lacks_threads() {
            return Err(threads_unsupported().into());
        }
        connection.check_takes_plaintext(conversation)?;
        let text_bytes_max = connection.text_bytes_max();
        let body = proto::OpenStream {
            conversation: conversation_id_to_wire(conversation),
            client_msg_id: request_id_to_wire(id),
            extras: extras_to_wire(&extras),
        };
        let opened: proto::OpenedStream = link.call(Operation::OpenStream, &Threaded::new(body, root)).await?;
        let ((draft, changes), (report, outcome)) = (watch::channel(Draft::default()), watch::channel(None));
        let stream = proto::StreamRef { conversation: conversation_id_to_wire(conversation), seq_id: opened.seq_id };
        let sender = StreamSender::new(link, stream, Duration::from_millis(opened.idle_ms), changes);
        tokio::spawn(async move { report.send_replace(Some(sender.run().await)) });
        Ok(StreamWriter { seq_id: SeqId(opened.seq_id), text_bytes_max, draft, outcome })
    }

    /// The message's position in its conversation.
    pub fn seq_id(&self) -> SeqId {
        self.seq_id
    }

    /// The number of bytes that can still be appended within the server's limit `text_bytes`.
    pub fn remaining_bytes(&self) -> usize {
        self.text_bytes_max - self.draft.borrow().text.len()
    }

    /// Adds text without waiting for the server. Fails if the stream has ended. A text that does not fit is refused
    /// whole with `too_long`, and the stream stays open.
    pub fn append(&self, text: &str) -> Result<(), Error> {
        self.change_draft(|draft| {
            self.check_length(draft.text.len() + text.len())?;
            draft.text.push_str(text);
            Ok(())
        })
    }

    /// Completes the message, and waits until it is stored. If the pre-send hook refuses the text, this fails with
    /// `declined`, and the message is removed. A stream without any text fails too, and ends as interrupted.
    pub async fn finish(&self) -> Result<(), Error> {
        self.end(Ending::Finish(None)).await
    }

    /// Like [`StreamWriter::finish`], but `text` replaces everything that was appended.
    pub async fn finish_with(&self, text: &str) -> Result<(), Error> {
        self.check_length(text.len())?;
        self.end(Ending::Finish(Some(text.into()))).await
    }

    /// Ends the message as interrupted, with the text so far, and waits until that is stored.
    pub async fn abort(&self) -> Result<(), Error> {
        self.end(Ending::Abort).await
    }

    /// Waits until the stream has ended. Fails if the application did not end it, as after a recall.
    pub async fn ended(&self) -> Result<(), Error> {
        let mut outcome = self.outcome.clone();
        let reported = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        reported.unwrap_or_else(|| Err(Error::Closed { reason: "the runtime has stopped".into() }))
    }

    async fn end(&self, ending: Ending) -> Result<(), Error> {
        self.change_draft(|draft| {
            draft.ending = Some(ending);
            Ok(())
        })?;
        self.ended().await
    }

    fn change_draft(&self, change: impl FnOnce(&mut Draft) -> Result<(), Error>) -> Result<(), Error> {
        self.outcome.borrow().clone().transpose()?;
        let mut result = Ok(());
        self.draft.send_if_modified(|draft| {
            result = match draft.ending {
                Some(_) => Err(Refusal::local(Code::NotAllowed, "the stream has ended".into()).into()),
                None => change(draft),
            };
            result.is_ok()
        });
        result
    }

    fn check_length(&self, bytes: usize) -> Result<(), Error> {
        if bytes > self.text_bytes_max {
            let message = format!("a text of {bytes} bytes exceeds the server's limit of {}", self.text_bytes_max);
            return Err(Refusal::local(Code::TooLong, message).into());
        }
        Ok(())
    }
}

impl Drop for StreamWriter {
    fn drop(&mut self) {
        self.draft.send_modify(|draft| {
            draft.ending.get_or_insert(Ending::Abort);
        });
    }
}
