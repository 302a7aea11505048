//! Lets the conformance suite drive this SDK, through lines of JSON on stdin and stdout.
//!
//! `gateway/sdk/conformance/README.md` defines the commands and events.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skein_client::store::{
    Client, NewFile, Page, QueueChange, QueueId, QueuedMessage, RecoveryKey, Store, StoreError, Update, Updates,
};
use skein_client::{
    Backlog, ConversationId, Error, Event, HistoryQuery, Options, Outgoing, Record, RecordKind, RefreshingTokens,
    SeqId, SessionOptions, TimeMs, Tokens, User, UserId,
};
use tokio::io::{AsyncBufReadExt, BufReader};

type Failure = Box<dyn std::error::Error>;

/// The first command that the driver receives. It names the server, the local store and the user's credentials.
#[derive(Deserialize)]
struct Open {
    tcp: String,
    store: PathBuf,
    user: String,
    name: String,
    #[serde(default)]
    new_sign_in: bool,
    #[serde(default)]
    newest_only: bool,
    #[serde(flatten)]
    tokens: TokenPair,
}

/// Tokens, as `open` gives them and as the driver saves them.
#[derive(Deserialize, Serialize)]
struct TokenPair {
    access_token: String,
    refresh_token: String,
    access_expires_ms: u64,
}

#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
enum Command {
    Send { conversation: String, text: String, root: Option<String> },
    SendFile { conversation: String, path: PathBuf, content_type: String, text: String, root: Option<String> },
    List { conversation: String },
    ListConversations,
    ListQueue { conversation: String },
    ListSenders { conversation: String },
    ListRead { conversation: String },
    ListThreads { conversation: String },
    ReadThread { conversation: String, root: String },
    EditQueued { conversation: String, text: String, new_text: String },
    CancelQueued { conversation: String, text: String },
    RetryQueued { conversation: String, text: String },
    Enroll { recovery_key: Option<String> },
    SignOut,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let Some(first) = lines.next_line().await? else { return Ok(()) };
    let (client, updates) = start_client(serde_json::from_str(&first)?)?;
    let reporting = tokio::spawn(report_updates(updates));
    while let Some(line) = lines.next_line().await? {
        println!("{}", run_command(&client, serde_json::from_str(&line)?).await?);
    }
    reporting.abort();
    Ok(())
}

fn start_client(open: Open) -> Result<(Client, Updates), Failure> {
    let token_file = open.store.join("tokens.json");
    let pair = load_tokens(&token_file)?.filter(|_| !open.new_sign_in).unwrap_or(open.tokens);
    let tokens = Tokens {
        user: User { id: UserId(open.user.parse()?), name: open.name },
        access_token: pair.access_token,
        refresh_token: pair.refresh_token,
        access_expires: TimeMs(pair.access_expires_ms),
    };
    let store = Store::open(open.store.join("store.sqlite"))?;
    store.claim(&tokens.user.clone().into())?;
    save_tokens(&token_file, &tokens)?;
    let tokens = RefreshingTokens::new(&open.tcp, Options::default(), tokens)
        .try_on_refresh(move |tokens| save_tokens(&token_file, tokens).map_err(|error| error.to_string()));
    let options = SessionOptions {
        device: "conformance".into(),
        backlog: if open.newest_only { Backlog::Newest } else { Backlog::All },
        backoff_max: Duration::from_secs(1),
        ..SessionOptions::default()
    };
    Ok(Client::start(&open.tcp, options, Arc::new(tokens), store))
}

fn load_tokens(file: &Path) -> Result<Option<TokenPair>, Failure> {
    match std::fs::read(file) {
        Ok(saved) => Ok(Some(serde_json::from_slice(&saved)?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Replaces the file atomically, so that a crash leaves either the old tokens or the new ones.
fn save_tokens(file: &Path, tokens: &Tokens) -> std::io::Result<()> {
    let Tokens { access_token, refresh_token, access_expires, .. } = tokens.clone();
    let pair = TokenPair { access_token, refresh_token, access_expires_ms: access_expires.0 };
    let part = file.with_extension("part");
    let mut writing = std::fs::File::create(&part)?;
    writing.write_all(&serde_json::to_vec(&pair)?)?;
    writing.sync_all()?;
    std::fs::rename(part, file)
}

/// Runs a command, and returns the event that answers it.
async fn run_command(client: &Client, command: Command) -> Result<Value, Failure> {
    match command {
        Command::Send { conversation, text, root } => {
            let message = Outgoing::text(parse_conversation(&conversation)?, text, client.store().clock()?);
            let root = find_root(client.store(), message.conversation, root)?;
            client.send_in_thread(message, root, Vec::new()).await?;
            Ok(json!({"event": "queued"}))
        }
        Command::SendFile { conversation, path, content_type, text, root } => {
            let file = NewFile::new(path, content_type);
            let message = file.message(parse_conversation(&conversation)?, &text, client.store().clock()?);
            let root = find_root(client.store(), message.conversation, root)?;
            client.send_in_thread(message, root, vec![file]).await?;
            Ok(json!({"event": "queued"}))
        }
        Command::List { conversation } => {
            let messages = list_messages(client.store(), &conversation)?;
            let texts: Vec<&str> = messages.iter().filter_map(text_or_caption).collect();
            let has_gap = client.store().first_after_gap(parse_conversation(&conversation)?)?.is_some();
            Ok(json!({"event": "stored", "texts": texts, "has_gap": has_gap}))
        }
        Command::ListConversations => {
            let titles = list_titles(client.store())?;
            Ok(json!({"event": "conversations", "titles": titles}))
        }
        Command::ListQueue { conversation } => {
            let queued = client.store().queued(Some(parse_conversation(&conversation)?))?;
            let texts = |has_failed| {
                Vec::from_iter(queued.iter().filter(|one| one.refusal.is_some() == has_failed).map(queued_text))
            };
            Ok(json!({"event": "queue", "waiting": texts(false), "failed": texts(true)}))
        }
        Command::ListSenders { conversation } => {
            let messages = list_messages(client.store(), &conversation)?;
            let names = messages.iter().map(|message| client.store().sender_name(message.conversation, message.sender));
            Ok(json!({"event": "senders", "names": names.collect::<Result<Vec<_>, _>>()?}))
        }
        Command::ListRead { conversation } => {
            Ok(json!({"event": "read", "texts": list_read(client.store(), &conversation)?}))
        }
        Command::ListThreads { conversation } => {
            Ok(json!({"event": "threads", "threads": list_threads(client.store(), &conversation)?}))
        }
        Command::ReadThread { conversation, root } => {
            let conversation = parse_conversation(&conversation)?;
            let root = find_root(client.store(), conversation, Some(root))?;
            Ok(json!({"event": "thread", "texts": read_thread(client, conversation, root).await?}))
        }
        Command::EditQueued { conversation, text, new_text } => {
            let id = find_queued(client.store(), &conversation, &text)?;
            queue_changed(client.edit_queued(id, &new_text).await.map(|change| change == QueueChange::Done))
        }
        Command::CancelQueued { conversation, text } => {
            let id = find_queued(client.store(), &conversation, &text)?;
            queue_changed(client.cancel(id).await.map(|change| change == QueueChange::Done))
        }
        Command::RetryQueued { conversation, text } => {
            let id = find_queued(client.store(), &conversation, &text)?;
            queue_changed(client.retry(id).await.map(|id| id.is_some()))
        }
        Command::Enroll { recovery_key } => enroll(client, recovery_key).await,
        Command::SignOut => Ok(client.sign_out().await.map(|_| json!({"event": "signed_out"}))?),
    }
}

async fn enroll(client: &Client, known: Option<String>) -> Result<Value, Failure> {
    let key = known.map_or_else(|| Ok(RecoveryKey::generate()), |text| text.parse())?;
    let error = client.keys().enroll(&key).await.err().map(|error| error.to_string());
    Ok(json!({"event": "enrolled", "recovery_key": key.to_text(), "error": error}))
}

/// Lists the stored messages that have a text or a caption.
fn list_messages(store: &Store, conversation: &str) -> Result<Vec<Record>, Failure> {
    let mut messages = store.messages(parse_conversation(conversation)?, Page::Newest, u32::MAX)?;
    messages.retain(|message| text_or_caption(message).is_some());
    Ok(messages)
}

/// Lists the texts of the user's messages that another member has read.
fn list_read(store: &Store, conversation: &str) -> Result<Vec<String>, Failure> {
    let read = store.receipts(parse_conversation(conversation)?)?.iter().map(|receipt| receipt.read).max();
    let (user, messages) = (store.user()?.map(|user| user.id), list_messages(store, conversation)?);
    let own = messages.iter().filter(|message| Some(message.sender) == user && Some(message.seq_id) <= read);
    Ok(own.filter_map(text_or_caption).map(String::from).collect())
}

/// Returns the seq_id of the stored message that names a thread by its text, or 0 without a text.
fn find_root(store: &Store, conversation: ConversationId, text: Option<String>) -> Result<SeqId, Failure> {
    let Some(text) = text else { return Ok(SeqId(0)) };
    let messages = store.messages(conversation, Page::Newest, u32::MAX)?;
    let found = messages.iter().find(|message| text_or_caption(message) == Some(text.as_str()));
    Ok(found.ok_or("the store lacks the message")?.seq_id)
}

fn list_threads(store: &Store, conversation: &str) -> Result<Vec<Value>, Failure> {
    let mut threads = Vec::new();
    for message in store.messages(parse_conversation(conversation)?, Page::Newest, u32::MAX)? {
        if let Some(thread) = store.thread_summary(message.conversation, message.seq_id)? {
            let root = text_or_caption(&message).unwrap_or_default();
            threads.push(json!({"root": root, "count": thread.count, "newest_seq": thread.newest.0}));
        }
    }
    Ok(threads)
}

async fn read_thread(client: &Client, conversation: ConversationId, seq: SeqId) -> Result<Vec<String>, Failure> {
    let root = client.store().thread_root(conversation, seq)?.unwrap_or(seq);
    let (mut texts, mut next) = (Vec::new(), Some(SeqId(0)));
    while let Some(from) = next {
        let query = HistoryQuery { conversation, from, to: SeqId(0), limit: 2, newest_first: false };
        let page = client.read_thread(root, query).await?.replies;
        texts.extend(page.records.iter().filter_map(text_or_caption).map(String::from));
        next = page.next_from;
    }
    Ok(texts)
}

/// Returns the id of the queued message with this text, or else one that no message has.
fn find_queued(store: &Store, conversation: &str, text: &str) -> Result<QueueId, Failure> {
    let queued = store.queued(Some(parse_conversation(conversation)?))?;
    Ok(queued.iter().find(|one| queued_text(one) == text).map_or(QueueId::from(-1), |one| one.id))
}

fn queued_text(queued: &QueuedMessage) -> String {
    String::from_utf8_lossy(&queued.message.content).into_owned()
}

fn queue_changed(done: Result<bool, StoreError>) -> Result<Value, Failure> {
    let done = if matches!(done, Err(StoreError::SignedOut)) { false } else { done? };
    Ok(json!({"event": "queue_changed", "done": done}))
}

/// Lists the titles of the stored conversations, as far as they are known.
fn list_titles(store: &Store) -> Result<Vec<String>, StoreError> {
    let mut titles = Vec::new();
    for conversation in store.conversations(u32::MAX)? {
        if !conversation.title.is_empty() || store.profile(conversation.peer)?.is_some() {
            titles.push(store.title(&conversation)?);
        }
    }
    Ok(titles)
}

fn text_or_caption(record: &Record) -> Option<&str> {
    let kinds = [RecordKind::TEXT, RecordKind::IMAGE, RecordKind::VOICE, RecordKind::VIDEO, RecordKind::FILE];
    std::str::from_utf8(&record.content).ok().filter(|_| kinds.contains(&record.kind) && !record.removed)
}

async fn report_updates(mut updates: Updates) {
    loop {
        match updates.next().await {
            Ok(update) => describe_update(update).into_iter().for_each(|event| println!("{event}")),
            Err(error) => return println!("{}", json!({"event": "closed", "code": describe_error(&error)})),
        }
    }
}

fn describe_update(update: Update) -> Option<Value> {
    Some(match update {
        Update::Event(Event::Record(record)) => {
            let (conversation, text) = (record.conversation.to_string(), text_or_caption(&record)?);
            json!({"event": "message", "conversation": conversation, "seq_id": record.seq_id.0, "text": text})
        }
        Update::Event(Event::CaughtUp) => json!({"event": "online"}),
        Update::Event(Event::Offline { .. }) => json!({"event": "offline"}),
        Update::Event(Event::Reset { .. }) => json!({"event": "reset"}),
        Update::Settled { outcome: Err(refusal), .. } => json!({"event": "refused", "code": refusal.name()}),
        _ => return None,
    })
}

fn describe_error(error: &StoreError) -> String {
    match error {
        StoreError::Client(Error::Refused(refusal)) => refusal.name().into(),
        other => other.to_string(),
    }
}

fn parse_conversation(digits: &str) -> Result<ConversationId, std::num::ParseIntError> {
    u128::from_str_radix(digits, 16).map(ConversationId)
}
