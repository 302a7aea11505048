//! The full-screen mode: a conversation list, a history and an editor, drawn from the local SQLite store.
//!
//! [`app`] holds the state. [`input`] turns events into changes of that state and into actions, which this module
//! carries out. [`view`] draws the state.
//!
//! Invariants: the event loop never waits for the server. A submitted message is removed from the editor only by moving
//! it to the store's send queue.

use std::io::{self, Stdout};
use std::time::Duration;

use anyhow::anyhow;
use gateway::client::{Event as SessionEvent, Outgoing};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId};
use ratatui_core::layout::Rect;
use ratatui_core::style::Color;
use ratatui_core::terminal::{Terminal, TerminalOptions, Viewport};
use ratatui_termion::TermionBackend;
use skein_client::store::{Client, QueueChange, QueueId, Store, StoreError, Update, Updates};
use terminput::Event;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::terminal::{self, RawTerminal, TerminalFeatures};
use crate::cli::user::identity::Identity;
use crate::cli::user::stop::shutdown_signal;
use crate::common::exit::Failure;
use crate::common::output::escape_controls;
use app::{App, Status};
use input::Action;
use request::{PostRequestAction, to_failure};

mod app;
mod command;
mod compose;
mod history;
mod input;
mod message;
mod overlay;
mod request;
mod style;
#[cfg(test)]
mod tests;
mod view;

/// The delay between a change in the store and the next redraw of the screen, so that a burst of changes causes only
/// one redraw.
const FRAME_DELAY: Duration = Duration::from_millis(30);
/// Maximum number of the user's requests that may await a response from the server.
const PENDING_REQUESTS_MAX: usize = 16;
/// On exit, how long the chat waits for its queued messages to be sent, if it is online.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the full-screen chat until the user leaves it.
pub async fn run(identity: &Identity) -> Result<(), Failure> {
    let store = match &identity.saved {
        Some(saved) => Store::open(saved.profiles.store_path(&saved.name))?,
        None => Store::in_memory()?,
    };
    let (client, mut updates) = identity.start_client(store.clone());
    let mut screen = Screen::open(client.clone())?;
    let result = tokio::select! {
        result = screen.run(&mut updates) => result,
        () = shutdown_signal() => Ok(()),
    };
    // Restore the terminal before waiting for the queued messages to be sent.
    drop(screen);
    // Ignore a timeout or an error. Either leaves the unsent messages in the queue, and the code below reports them.
    let _ = timeout(EXIT_TIMEOUT, wait_until_sent(&client, &mut updates)).await;
    match (count_unsent(&store)?, &identity.saved) {
        _ if store.is_account_deleted() => print_unsendable(&store)?,
        (0, _) => {}
        (unsent, Some(_)) => eprintln!("skein: queued messages: {unsent}; the next `skein chat` sends them"),
        (unsent, None) => eprintln!("skein: unsent messages: {unsent}; without a profile they are not saved"),
    }
    result
}

/// The running chat: its state, its terminal and its requests.
struct Screen {
    app: App,
    client: Client,
    output: Terminal<TermionBackend<Stdout>>,
    input: RawTerminal,
    requests: JoinSet<Result<PostRequestAction, Failure>>,
    /// The task that is fetching older history from the server. At most one runs at a time.
    history_request: JoinSet<Result<PostRequestAction, Failure>>,
    /// When to draw the next frame. `None` if the screen is up to date.
    draw_at: Option<Instant>,
    uses_color: bool,
    is_done: bool,
}

impl Screen {
    fn open(client: Client) -> Result<Screen, Failure> {
        let options = TerminalOptions { viewport: Viewport::Fixed(screen_area()) };
        let mut screen = Screen {
            app: App::new(client.store().clone())?,
            client,
            output: Terminal::with_options(TermionBackend::new(io::stdout()), options)?,
            input: RawTerminal::open(TerminalFeatures::FULL_SCREEN)?,
            requests: JoinSet::new(),
            history_request: JoinSet::new(),
            draw_at: Some(Instant::now()),
            uses_color: std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
            is_done: false,
        };
        screen.clear()?;
        Ok(screen)
    }

    async fn run(&mut self, updates: &mut Updates) -> Result<(), Failure> {
        while !self.is_done {
            let is_stopped = matches!(self.app.status, Status::Stopped(_));
            let draw_at = self.draw_at;
            tokio::select! {
                event = self.input.next_event() => self.handle_event(event).await?,
                update = updates.next(), if !is_stopped => self.handle_update(update)?,
                Some(result) = self.requests.join_next() => self.handle_completion(result?)?,
                Some(result) = self.history_request.join_next() => self.handle_completion(result?)?,
                () = sleep_until(draw_at.unwrap_or_else(Instant::now)), if draw_at.is_some() => self.draw().await?,
            }
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: Option<Event>) -> Result<(), Failure> {
        self.schedule_frame(Duration::ZERO);
        let action = match event {
            Some(event) => self.app.handle_event(&event)?,
            None => Some(Action::Quit),
        };
        match action {
            Some(action) => self.perform_screen_action(action).await,
            None => Ok(()),
        }
    }

    async fn perform_screen_action(&mut self, action: Action) -> Result<(), Failure> {
        match action {
            Action::Quit => self.is_done = true,
            Action::Redraw => self.clear()?,
            Action::Suspend => {
                self.input.suspend()?;
                self.clear()?;
            }
            Action::Send(message) => self.queue_message(*message, SeqId(0)).await,
            Action::SendInThread(message, seq) => self.queue_message(*message, seq).await,
            Action::Unsend(conversation) => self.unsend(conversation).await?,
            Action::Retry(conversation) => {
                for id in self.list_refused_messages(conversation)? {
                    self.client.retry(id).await?;
                }
            }
            Action::Discard(conversation) => {
                for id in self.list_refused_messages(conversation)? {
                    self.client.discard(id).await?;
                }
            }
            Action::Request(_) if self.requests.len() >= PENDING_REQUESTS_MAX => {
                self.app.show_error("too many requests are waiting for the server");
            }
            Action::Request(request) => drop(self.requests.spawn(request.run(self.client.clone()))),
        }
        Ok(())
    }

    /// Adds a message to the send queue or, if that fails, returns its text to the editor.
    async fn queue_message(&mut self, message: Outgoing, thread: SeqId) {
        let text = String::from_utf8_lossy(&message.content).into_owned();
        if let Err(error) = self.client.send_in_thread(message, thread, Vec::new()).await {
            self.app.editor.replace(text);
            self.app.show_error(&format!("not sent: {error}"));
        }
        self.app.note_store_change();
    }

    /// Takes the conversation's last queued text out of the queue, and puts it in the editor with its quote or thread.
    async fn unsend(&mut self, conversation: ConversationId) -> Result<(), StoreError> {
        let queued = self.client.store().queued(Some(conversation))?;
        match queued.into_iter().rfind(|queued| queued.message.kind == RecordKind::TEXT) {
            None => self.app.show_error("this conversation has no unsent text"),
            Some(queued) if self.client.cancel(queued.id).await? == QueueChange::Done => {
                self.app.editor.replace(String::from_utf8_lossy(&queued.message.content).into_owned());
                self.app.mode = self.app.mode_for(queued)?;
            }
            Some(_) => self.app.show_error("too late: the message may have reached the server"),
        }
        self.app.note_store_change();
        Ok(())
    }

    /// Lists the conversation's refused messages, which the caller is about to remove from the queue.
    fn list_refused_messages(&mut self, conversation: ConversationId) -> Result<Vec<QueueId>, StoreError> {
        let queued = self.client.store().queued(Some(conversation))?;
        let refused: Vec<_> = queued.iter().filter(|queued| queued.refusal.is_some()).map(|queued| queued.id).collect();
        if refused.is_empty() {
            self.app.show_error("this conversation has no refused messages to retry or discard");
        }
        self.app.note_store_change();
        Ok(refused)
    }

    fn handle_update(&mut self, update: Result<Update, StoreError>) -> Result<(), Failure> {
        self.schedule_frame(FRAME_DELAY);
        match update {
            Ok(update) => {
                self.app.apply_update(&update)?;
                if update == Update::Event(SessionEvent::CaughtUp) {
                    self.app.warn_of_unreadable(self.client.unreadable_conversations())?;
                }
            }
            // Exit with the error if there is nothing to show: the client has never signed in, or its session was ended
            // and the store emptied. A text in the editor stays on the screen, for the user to copy.
            Err(error) if self.app.editor.text().is_empty() && self.client.store().conversations(1)?.is_empty() => {
                return Err(to_failure(error));
            }
            Err(error) => self.app.status = Status::Stopped(to_failure(error).into_message()),
        }
        Ok(())
    }

    fn handle_completion(&mut self, result: Result<PostRequestAction, Failure>) -> Result<(), Failure> {
        self.schedule_frame(Duration::ZERO);
        match result {
            Ok(completion) => self.app.apply_completion(completion)?,
            Err(failure) => self.app.show_error(&failure.into_message()),
        }
        Ok(())
    }

    /// Redraws the screen, then starts any work that depends on what is now visible.
    async fn draw(&mut self) -> Result<(), Failure> {
        self.draw_at = None;
        let mut result = Ok(());
        let drawn = self.output.draw(|frame| {
            result = view::draw(frame, &mut self.app);
            if !self.uses_color {
                frame.buffer_mut().content.iter_mut().for_each(|cell| cell.fg = Color::Reset);
            }
        });
        drawn.map_err(|error| anyhow!("cannot write to the terminal: {error}"))?;
        result?;
        if let Some(conversation) = self.app.conversation_to_extend().filter(|_| self.history_request.is_empty()) {
            self.history_request.spawn(request::load_older(self.client.clone(), conversation));
        }
        if let Some((conversation, upto)) = self.app.newly_read_position() {
            self.client.mark_read(conversation, upto).await?;
            self.app.note_store_change();
            self.schedule_frame(FRAME_DELAY);
        }
        Ok(())
    }

    fn schedule_frame(&mut self, delay: Duration) {
        let at = Instant::now() + delay;
        self.draw_at = Some(self.draw_at.map_or(at, |scheduled| scheduled.min(at)));
    }

    /// Erases the screen and adopts the terminal's current size. The next frame is drawn in full.
    fn clear(&mut self) -> io::Result<()> {
        self.output.resize(screen_area())
    }
}

fn screen_area() -> Rect {
    let (columns, rows) = terminal::size();
    Rect::new(0, 0, columns, rows)
}

/// Waits until the send queue is empty or the client is offline.
async fn wait_until_sent(client: &Client, updates: &mut Updates) -> Result<(), StoreError> {
    while client.connection().is_ok() && count_unsent(client.store())? > 0 {
        updates.next().await?;
    }
    Ok(())
}

/// Prints the queue of a deleted account, which does not outlast the chat.
fn print_unsendable(store: &Store) -> Result<(), StoreError> {
    for queued in store.queued(None)? {
        let text = escape_controls(&String::from_utf8_lossy(&queued.message.content));
        eprintln!("skein: not sent, because the account was deleted: {text}");
    }
    Ok(())
}

fn count_unsent(store: &Store) -> Result<usize, StoreError> {
    Ok(store.queued(None)?.iter().filter(|queued| queued.refusal.is_none()).count())
}
