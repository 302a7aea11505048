//! Runs the program once for each message, and streams its output. `tests/it/stream_bot.rs` tests this file.

use std::convert::Infallible;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use skein_client::{
    Backlog, ConversationName, Error, Event, Extras, Outgoing, Quote, Record, RecordKind, Session, SessionOptions,
    SessionSender, StreamState, StreamWriter, UserId,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdout, Command};
use tokio::task::JoinSet;

/// Maximum number of programs that run at once.
const RUNS_MAX: usize = 8;
/// A program is killed after this time.
const RUN_TIME_MAX: Duration = Duration::from_secs(600);
/// The room that the output leaves in the message for a note about a failure.
const NOTE_BYTES: usize = 100;

/// The program that answers.
#[derive(Clone)]
pub struct Program {
    pub path: String,
    pub arguments: Vec<String>,
}

/// Starts a session that skips the messages sent before it began.
pub async fn connect(server: &str, api_key: String) -> Result<Session, Error> {
    let options = SessionOptions { device: "stream-bot".into(), backlog: Backlog::Skip, ..SessionOptions::default() };
    Session::start(server, options, Arc::new(api_key)).await
}

/// Answers messages until the session ends. Each answer has its own task, because this one must consume the events.
pub async fn answer_messages(mut session: Session, program: Program) -> Result<Infallible, Error> {
    let (sender, mut runs) = (session.sender(), JoinSet::new());
    let bot = sender.user().await?.id;
    loop {
        tokio::select! {
            event = session.next() => match event? {
                Event::Record(record) if !is_question(&record, bot) => {}
                Event::Record(question) if runs.len() < RUNS_MAX => {
                    runs.spawn(answer(sender.clone(), program.clone(), question));
                }
                Event::Record(question) => {
                    let busy = Outgoing::text(question.conversation, "[busy; try again later]", sender.clock());
                    sender.send(Outgoing { extras: quoting(&question), ..busy }).await?;
                }
                Event::Online { user, .. } => eprintln!("connected as {}", user.name),
                Event::Offline { error, retry_in } => eprintln!("{error}; reconnecting in {retry_in:.1?}"),
                _ => {}
            },
            Some(run) = runs.join_next() => if let Ok(Err(error)) = run {
                eprintln!("an answer failed: {error}");
            },
        }
    }
}

/// Ignoring replies keeps two bots from answering each other. Imported history and open streams get no answer either.
fn is_question(record: &Record, bot: UserId) -> bool {
    let is_direct = matches!(record.conversation.name(), Some(ConversationName::Direct(..)));
    let is_text =
        record.kind == RecordKind::TEXT && !record.removed && record.stream_state() != Some(StreamState::Open);
    is_direct
        && is_text
        && record.sender != bot
        && record.extras.reply_to.is_none()
        && !record.client_msg_id.is_imported()
}

fn quoting(question: &Record) -> Extras {
    let quote = Quote { seq_id: question.seq_id.0, sender: question.sender.0, preview: String::new() };
    Extras { reply_to: Some(quote), ..Extras::default() }
}

/// Streams one answer. The writer keeps the stream open while the program prints nothing.
async fn answer(sender: SessionSender, program: Program, question: Record) -> Result<(), Error> {
    let reply = sender.open_stream(question.conversation, quoting(&question)).await?;
    let capacity = reply.remaining_bytes();
    let result = tokio::select! {
        result = run(&program, &question.content, &reply) => result,
        () = tokio::time::sleep(RUN_TIME_MAX) => Err(io::Error::other("the program took too long")),
        ended = reply.ended() => return ended,
    };
    let is_empty = reply.remaining_bytes() == capacity;
    match result {
        Ok(()) if is_empty => reply.finish_with("[no output]").await,
        Ok(()) => reply.finish().await,
        Err(problem) => {
            reply.append(&format!("{}[{problem}]", if is_empty { "" } else { "\n" }))?;
            reply.abort().await
        }
    }
}

/// Runs the program to its end. A failure or a cancellation of this call kills it.
async fn run(program: &Program, input: &[u8], reply: &StreamWriter) -> io::Result<()> {
    let mut command = Command::new(&program.path);
    command.args(&program.arguments).env_remove("SKEIN_TOKEN");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| io::Error::other(format!("cannot start the program: {error}")))?;
    let (mut stdin, stdout) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
    let write_input = async move {
        // A program need not read its input.
        let _ = stdin.write_all(&[input, b"\n"].concat()).await;
        Ok(())
    };
    tokio::try_join!(write_input, copy_output(stdout, reply))?;
    let status = child.wait().await?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("the program failed with {status}"))) }
}

/// Appends the output to the reply. Bytes that are not UTF-8 become U+FFFD.
async fn copy_output(mut stdout: ChildStdout, reply: &StreamWriter) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(4096);
    loop {
        let has_ended = stdout.read_buf(&mut bytes).await? == 0;
        // Invalid bytes at the end may begin a character that the next read completes.
        let held = bytes.utf8_chunks().last().filter(|_| !has_ended).map_or(0, |chunk| chunk.invalid().len());
        let complete = bytes.len() - held;
        let text = String::from_utf8_lossy(&bytes[..complete]);
        let fitting = text.floor_char_boundary(reply.remaining_bytes().saturating_sub(NOTE_BYTES));
        reply.append(&text[..fitting]).map_err(io::Error::other)?;
        if fitting < text.len() {
            return Err(io::Error::other("the output is too long for one message"));
        }
        if has_ended {
            return Ok(());
        }
        bytes.drain(..complete);
    }
}
