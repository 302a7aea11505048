//! The state of the full-screen chat. It reads the local message store, but never writes to it and makes no request.
//!
//! Invariant: after the store changes, its data is read again before the next frame is drawn.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use gateway::client::{Conversation, Event, Quote, Record, User};
use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use ratatui_core::layout::Rect;
use skein_client::store::{Store, StoreError, Update};

use super::history::History;
use super::message::ChatTextFormatter;
use super::overlay::{Overlay, TextPage};
use super::request::PostRequestAction;
use crate::cli::user::chat::editor::Editor;

/// Maximum number of conversations in the conversation list. Search still finds messages in older conversations that
/// are not listed.
const LISTED_CONVERSATIONS_MAX: u32 = 500;

/// Everything that the screen shows.
pub struct App {
    pub store: Store,
    pub describer: ChatTextFormatter,
    /// The user who owns the local store. `None` before the first connection.
    pub user: Option<User>,
    pub status: Status,
    /// The conversation list, with archived conversations last.
    pub entries: Vec<Entry>,
    /// The open conversation's history.
    pub history: Option<History>,
    /// The list entry of the open conversation, once that conversation is in the local store.
    pub open_entry: Option<Entry>,
    pub editor: Editor,
    pub mode: Mode,
    /// An overlay that is drawn over the conversations and receives all key presses.
    pub overlay: Option<Overlay>,
    /// A notice to the user, which is shown until they next press a key.
    pub notice: Option<Notice>,
    /// The number of queued messages that the server has not refused.
    pub unsent_count: usize,
    /// The number of messages in the local send queue that the server has refused.
    pub refused_count: usize,
    /// Whether the terminal's window has the focus. Always true for terminals that do not report focus changes.
    pub has_focus: bool,
    /// Where the last frame showed each conversation of the list, for mouse clicks.
    pub entry_areas: Vec<(Rect, ConversationId)>,
    /// Unsent text for each conversation, saved here while the editor is used for another conversation or purpose.
    pub drafts: HashMap<ConversationId, String>,
    is_outdated: bool,
}

/// The state of the connection.
#[derive(Debug, PartialEq, Eq)]
pub enum Status {
    Connecting,
    Online,
    /// The client is trying to reconnect, for this reason.
    Offline(String),
    /// The client has stopped and will not reconnect. The string gives the reason.
    Stopped(String),
}

/// A conversation, with the texts that the conversation list shows for it.
pub struct Entry {
    pub state: Conversation,
    pub title: String,
    pub preview: String,
}

/// The chat screen's input mode, which determines what key presses and the text editor do.
#[derive(Debug, PartialEq)]
pub enum Mode {
    /// The user is typing a message or a command.
    Compose,
    /// The mode in which the user chooses a message to act on.
    Select,
    /// The user is writing a reply to the quoted message.
    Reply(Quote),
    /// The user is writing in the thread of the quoted message.
    ReplyInThread(Quote),
    /// Rewriting this message.
    Edit(Box<Record>),
    /// Typing a reaction to this message.
    React(Box<Record>),
    /// Waiting for the user to confirm the recall of this message.
    ConfirmRecall(Box<Record>),
}

/// A status or error message that the chat screen shows to the user.
pub struct Notice {
    pub text: String,
    pub is_error: bool,
}

impl App {
    /// Loads the chat's state from the local store, and opens the first conversation if there is one.
    pub fn new(store: Store) -> Result<App, StoreError> {
        let mut app = App {
            describer: ChatTextFormatter::new(store.clone()),
            store,
            user: None,
            status: Status::Connecting,
            entries: Vec::new(),
            history: None,
            open_entry: None,
            editor: Editor::default(),
            mode: Mode::Compose,
            overlay: None,
            notice: None,
            unsent_count: 0,
            refused_count: 0,
            has_focus: true,
            entry_areas: Vec::new(),
            drafts: HashMap::new(),
            is_outdated: true,
        };
        app.open_first_conversation()?;
        Ok(app)
    }

    /// Updates the screen's state after the client has changed the local store.
    pub fn apply_update(&mut self, update: &Update) -> Result<(), StoreError> {
        self.note_store_change();
        if *update == Update::Repaired {
            self.show_error("the local store was damaged; your messages are being downloaded again");
        }
        let Update::Event(event) = update else { return Ok(()) };
        match event {
            Event::Online { .. } => self.status = Status::Online,
            Event::Offline { error, .. } => self.status = Status::Offline(error.to_string()),
            Event::CaughtUp if self.history.is_none() => self.open_first_conversation()?,
            Event::Stalled(refusal) => self.show_error(&format!("the server is not accepting messages: {refusal}")),
            Event::Reset { .. } => self.show_error("the server was restored to an earlier state"),
            _ => {}
        }
        Ok(())
    }

    /// Tells the user of conversations whose history the server cannot read.
    pub fn warn_of_unreadable(&mut self, conversations: BTreeSet<ConversationId>) -> Result<(), StoreError> {
        let mut titles = Vec::new();
        for conversation in conversations {
            titles
                .extend(self.store.conversation(conversation)?.map(|state| self.describer.title(&state)).transpose()?);
        }
        if !titles.is_empty() {
            self.show_error(&format!("the server cannot read these chats yet: {}", titles.join(", ")));
        }
        Ok(())
    }

    /// Shows the result of a request.
    pub fn apply_completion(&mut self, completion: PostRequestAction) -> Result<(), StoreError> {
        self.note_store_change();
        match completion {
            PostRequestAction::Done => {}
            PostRequestAction::Notice(text) => self.notice = Some(Notice { text, is_error: false }),
            PostRequestAction::Open(conversation) => self.open_conversation(conversation)?,
            PostRequestAction::Page { title, lines } => self.overlay = Some(Overlay::Page(TextPage::new(title, lines))),
        }
        Ok(())
    }

    /// Notes that the local store has changed, so that the next screen redraw reads it again.
    pub fn note_store_change(&mut self) {
        self.is_outdated = true;
    }

    /// Reloads the screen's data from the client's local store if the store has changed.
    pub fn refresh(&mut self) -> Result<(), StoreError> {
        if !std::mem::take(&mut self.is_outdated) {
            return Ok(());
        }
        self.describer = ChatTextFormatter::new(self.store.clone());
        self.user = self.store.user()?;
        let mut states = self.store.conversations(LISTED_CONVERSATIONS_MAX)?;
        states.extend(self.read_system_log()?);
        states.sort_by_key(|state| (state.marks.archived, !state.marks.pinned, Reverse(state.last_time)));
        self.entries = states.into_iter().map(|state| self.build_entry(state)).collect::<Result<_, _>>()?;
        let open = self.open_conversation_id().map(|id| self.store.conversation(id)).transpose()?.flatten();
        self.open_entry = open.map(|state| self.build_entry(state)).transpose()?;
        let queued = self.store.queued(None)?;
        self.refused_count = queued.iter().filter(|queued| queued.refusal.is_some()).count();
        self.unsent_count = queued.len() - self.refused_count;
        if let Some(history) = &mut self.history {
            history.invalidate();
        }
        self.refresh_picker()
    }

    /// If a picker (an overlay with a list of choices) is open, rebuilds its list.
    pub fn refresh_picker(&mut self) -> Result<(), StoreError> {
        match &mut self.overlay {
            Some(Overlay::Picker(picker)) => picker.refresh(&self.entries, &self.store, &mut self.describer),
            _ => Ok(()),
        }
    }

    /// Opens a conversation: shows the end of its history, and puts its draft in the editor.
    pub fn open_conversation(&mut self, conversation: ConversationId) -> Result<(), StoreError> {
        self.return_to_composing();
        // Text that was typed before any conversation was open stays in the editor.
        if self.history.is_some() {
            self.set_draft_aside(String::new());
        }
        let unread = self.store.conversation(conversation)?.filter(|state| state.unread > 0);
        self.history = Some(History::new(conversation, unread.map(|state| state.read)));
        if let Some(draft) = self.drafts.remove(&conversation) {
            self.editor.replace(draft);
        }
        self.note_store_change();
        self.refresh()
    }

    /// Opens the conversation that is `step` places further down the list, wrapping around at either end.
    pub fn open_neighbor(&mut self, step: isize) -> Result<(), StoreError> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let count = self.entries.len().cast_signed();
        let index = self.open_index().map_or(0, |index| (index.cast_signed() + step).rem_euclid(count));
        self.open_conversation(self.entries[index.cast_unsigned()].state.conversation)
    }

    /// Saves the editor's text as the open conversation's draft, and puts `replacement` in the editor.
    pub fn set_draft_aside(&mut self, replacement: String) {
        let draft = self.editor.replace(replacement);
        if let Some(conversation) = self.open_conversation_id().filter(|_| !draft.is_empty()) {
            self.drafts.insert(conversation, draft);
        }
    }

    /// Leaves the current mode, clears the selection and returns to composing a message. Returns the mode that was
    /// left.
    pub fn return_to_composing(&mut self) -> Mode {
        if matches!(self.mode, Mode::Edit(_) | Mode::React(_)) {
            let draft = self.open_conversation_id().and_then(|conversation| self.drafts.remove(&conversation));
            self.editor.replace(draft.unwrap_or_default());
        }
        if let Some(history) = &mut self.history {
            history.clear_selection();
        }
        std::mem::replace(&mut self.mode, Mode::Compose)
    }

    /// Shows an error message until the user next presses a key.
    pub fn show_error(&mut self, text: &str) {
        self.notice = Some(Notice { text: text.to_owned(), is_error: true });
    }

    /// Returns the id of the open conversation if older messages for it should be fetched from the server now.
    pub fn conversation_to_extend(&self) -> Option<ConversationId> {
        let history = self.history.as_ref().filter(|history| history.needs_older())?;
        (self.status == Status::Online).then_some(history.conversation)
    }

    /// Returns the newest message of the open conversation, if the user is looking at it and it is still unread.
    pub fn newly_read_position(&self) -> Option<(ConversationId, SeqId)> {
        let state = &self.open_entry.as_ref()?.state;
        let newest = self.history.as_ref()?.newest_shown()?.min(state.head);
        (self.has_focus && self.overlay.is_none() && newest > state.read).then_some((state.conversation, newest))
    }

    /// Returns the id of the open conversation.
    pub fn open_conversation_id(&self) -> Option<ConversationId> {
        self.history.as_ref().map(|history| history.conversation)
    }

    /// Returns the position of the open conversation in the list.
    pub fn open_index(&self) -> Option<usize> {
        self.entries.iter().position(|entry| Some(entry.state.conversation) == self.open_conversation_id())
    }

    /// Returns the id of the store's owner, or 0 before the first connection.
    pub fn user_id(&self) -> UserId {
        self.user.as_ref().map_or(UserId(0), |user| user.id)
    }

    fn open_first_conversation(&mut self) -> Result<(), StoreError> {
        self.refresh()?;
        self.open_neighbor(1)
    }

    /// Returns the user's system log, once it has a notification such as a friend request or a system message.
    fn read_system_log(&self) -> Result<Option<Conversation>, StoreError> {
        let Some(user) = &self.user else { return Ok(None) };
        let log = self.store.conversation(ConversationId::system(user.id))?;
        Ok(log.filter(|log| log.last.as_ref().is_some_and(|last| last.kind == RecordKind::SIGNAL)))
    }

    fn build_entry(&mut self, state: Conversation) -> Result<Entry, StoreError> {
        let user = self.user_id();
        let preview = state.last.as_ref().map(|last| self.describer.summarize(last, user)).transpose()?;
        Ok(Entry { title: self.describer.title(&state)?, preview: preview.unwrap_or_default(), state })
    }
}
