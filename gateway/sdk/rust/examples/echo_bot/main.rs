//! A bot that answers each text message in a 1:1 conversation with the same text.
//!
//! It needs a bot's API key with the scopes `read` and `send`. The crate's README shows how to create one.
//!
//! ```sh
//! SKEIN_TOKEN=skbot_... cargo run -p skein-client --example echo_bot -- 127.0.0.1:7400
//! ```

use std::convert::Infallible;
use std::process::ExitCode;
use std::sync::Arc;

use skein_client::{
    Backlog, ConversationName, Error, Event, MessageClock, Outgoing, Quote, Record, RecordKind, Session,
    SessionOptions, StreamState, Ticket, UserId,
};

#[tokio::main]
async fn main() -> ExitCode {
    let server = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7400".into());
    let Ok(api_key) = std::env::var("SKEIN_TOKEN") else {
        eprintln!("set SKEIN_TOKEN to the bot's API key");
        return ExitCode::FAILURE;
    };
    let ended = async { echo_messages(connect(&server, api_key).await?).await };
    let Err(error) = ended.await;
    eprintln!("{error}");
    ExitCode::FAILURE
}

/// Starts a session that skips the messages sent before it began.
async fn connect(server: &str, api_key: String) -> Result<Session, Error> {
    let options = SessionOptions { device: "echo-bot".into(), backlog: Backlog::Skip, ..SessionOptions::default() };
    Session::start(server, options, Arc::new(api_key)).await
}

/// Answers messages until the session ends. The session reconnects and resends by itself.
async fn echo_messages(mut session: Session) -> Result<Infallible, Error> {
    let sender = session.sender();
    let bot = sender.user().await?.id;
    loop {
        match session.next().await? {
            Event::Record(record) => {
                if let Some(reply) = reply_to(&record, bot, sender.clock()) {
                    // Await the ack in another task. Awaiting it here could deadlock, because a session stops reading
                    // from the socket while its events are not consumed.
                    tokio::spawn(report_refusal(sender.send(reply).await?));
                }
            }
            Event::Online { user, .. } => eprintln!("connected as {}", user.name),
            Event::Offline { error, retry_in } => eprintln!("{error}; reconnecting in {retry_in:.1?}"),
            _ => {}
        }
    }
}

/// Builds the echo reply to a record. Returns `None` if the bot should not answer the record.
fn reply_to(record: &Record, bot: UserId, clock: MessageClock) -> Option<Outgoing> {
    let is_direct = matches!(record.conversation.name(), Some(ConversationName::Direct(..)));
    // A session also delivers the bot's own messages. Ignoring replies keeps two echo bots from answering each other.
    if !is_direct || record.kind != RecordKind::TEXT || record.sender == bot || record.extras.reply_to.is_some() {
        return None;
    }
    // Imported history arrives like new messages, and a stream begins with a placeholder.
    if record.client_msg_id.is_imported() || record.stream_state() == Some(StreamState::Open) {
        return None;
    }
    let mut reply = Outgoing::text(record.conversation, record.text()?, clock);
    reply.extras.reply_to = Some(Quote { seq_id: record.seq_id.0, sender: record.sender.0, preview: String::new() });
    Some(reply)
}

async fn report_refusal(ticket: Ticket) {
    if let Ok(Err(refusal)) = ticket.settled().await {
        eprintln!("a reply was refused: {refusal}");
    }
}

#[cfg(test)]
mod tests;
