//! Keyboard and mouse handling: how each input event changes the chat's state, and which action it requests.

use gateway::client::Outgoing;
use logstore::id::{ConversationId, SeqId};
use ratatui_core::layout::Position;
use skein_client::store::StoreError;
use terminput::{ALT, CTRL, Event, KeyCode, KeyEvent, MouseButton, MouseEvent, MouseEventKind, SHIFT, ScrollDirection};

use super::app::{App, Mode};
use super::command;
use super::history::History;
use super::overlay::{Destination, Overlay, Picker, PickerKind, TextPage};
use super::request::Request;
use crate::cli::user::chat::keys::NONE;
use crate::cli::user::chat::terminal::is_control_key;

/// The number of rows that one step of the mouse wheel scrolls.
const WHEEL_ROWS: isize = 3;
/// The number of rows or choices by which Page Up and Page Down move in an overlay.
const OVERLAY_PAGE_STEP: isize = 10;

/// An action that an input event requests.
#[derive(Debug, PartialEq)]
pub enum Action {
    Quit,
    Suspend,
    /// Draw the whole screen again.
    Redraw,
    /// Add a message to the send queue.
    Send(Box<Outgoing>),
    /// The same for a reply in the thread of the message with this seq_id.
    SendInThread(Box<Outgoing>, SeqId),
    /// Move the conversation's last queued text back to the editor.
    Unsend(ConversationId),
    /// Queue the conversation's messages that the server refused, so that they are sent again.
    Retry(ConversationId),
    /// Delete the conversation's queued messages that the server refused to accept.
    Discard(ConversationId),
    Request(Request),
}

/// The result of handling an event.
pub type Handled = Result<Option<Action>, StoreError>;

impl App {
    /// Handles an input event from the terminal.
    pub fn handle_event(&mut self, event: &Event) -> Handled {
        self.refresh()?;
        if matches!(event, Event::Key(_) | Event::Paste(_)) {
            self.notice = None;
            self.has_focus = true;
        }
        match event {
            Event::Resize { .. } => return Ok(Some(Action::Redraw)),
            _ if is_control_key(event, 'l') => return Ok(Some(Action::Redraw)),
            _ if is_control_key(event, 'z') => return Ok(Some(Action::Suspend)),
            Event::FocusGained => self.has_focus = true,
            Event::FocusLost => self.has_focus = false,
            Event::Mouse(mouse) => self.handle_mouse(*mouse)?,
            _ if self.overlay.is_some() => return self.handle_in_overlay(event),
            Event::Key(key) => return self.handle_key(*key),
            Event::Paste(_) => self.edit_text(event),
        }
        Ok(None)
    }

    /// Opens a picker with an initial query.
    pub fn open_picker(&mut self, kind: PickerKind, query: &str) -> Result<(), StoreError> {
        self.overlay = Some(Overlay::Picker(Picker::new(kind, query)));
        self.refresh_picker()
    }

    /// Opens the list of keys and commands.
    pub fn open_help(&mut self) {
        self.overlay = Some(Overlay::Page(TextPage::new("Help".into(), command::help_lines())));
    }

    fn handle_key(&mut self, key: KeyEvent) -> Handled {
        use KeyCode::{Char, Down, Enter, Esc, F, PageDown, PageUp, Tab, Up};
        if matches!(self.mode, Mode::ConfirmRecall(_)) {
            return Ok(self.answer_recall(key.code == Char('y')));
        }
        let is_selecting = self.mode == Mode::Select;
        match (key.modifiers, key.code) {
            (NONE, F(1)) => self.open_help(),
            (CTRL, Char('t')) => self.open_picker(PickerKind::Conversations, "")?,
            (CTRL, Char('f')) => self.open_picker(PickerKind::Messages, "")?,
            (NONE, Tab) | (ALT, Down) | (CTRL, Char('n')) => self.open_neighbor(1)?,
            (SHIFT, Tab) | (ALT, Up) | (CTRL, Char('p')) => self.open_neighbor(-1)?,
            (NONE, PageUp) => self.update_history_view(|history| history.scroll_pages(-1)),
            (NONE, PageDown) => self.update_history_view(|history| history.scroll_pages(1)),
            (NONE, Esc) if self.mode == Mode::Compose => self.update_history_view(History::scroll_to_end),
            (_, Esc) => drop(self.return_to_composing()),
            (SHIFT | CTRL, Up) | (CTRL, Char('s')) => self.move_selection(-1)?,
            (NONE, Up) if is_selecting => self.move_selection(-1)?,
            (_, Down) if is_selecting => self.move_selection(1)?,
            _ if is_selecting => self.act_on_selection(key.code)?,
            (NONE, Enter) => return self.submit(),
            (CTRL, Char('d')) if self.editor.text().is_empty() => return Ok(Some(Action::Quit)),
            _ => self.edit_text(&Event::Key(key)),
        }
        Ok(None)
    }

    fn handle_mouse(&mut self, mouse: MouseEvent) -> Result<(), StoreError> {
        match mouse.kind {
            MouseEventKind::Scroll(ScrollDirection::Up) => self.scroll_with_mouse_wheel(-1),
            MouseEventKind::Scroll(ScrollDirection::Down) => self.scroll_with_mouse_wheel(1),
            MouseEventKind::Down(MouseButton::Left) => {
                let position = Position::new(mouse.column, mouse.row);
                if let Some(&(_, conversation)) = self.entry_areas.iter().find(|(area, _)| area.contains(position)) {
                    self.open_conversation(conversation)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn scroll_with_mouse_wheel(&mut self, step: isize) {
        match &mut self.overlay {
            Some(overlay) => overlay.move_by(step),
            None => self.update_history_view(|history| history.scroll_rows(step * WHEEL_ROWS)),
        }
    }

    fn handle_in_overlay(&mut self, event: &Event) -> Handled {
        let Some(overlay) = &mut self.overlay else { return Ok(None) };
        match (event.as_key().map(|key| key.code), overlay) {
            (Some(KeyCode::Up), overlay) => overlay.move_by(-1),
            (Some(KeyCode::Down | KeyCode::Tab), overlay) => overlay.move_by(1),
            (Some(KeyCode::PageUp), overlay) => overlay.move_by(-OVERLAY_PAGE_STEP),
            (Some(KeyCode::PageDown), overlay) => overlay.move_by(OVERLAY_PAGE_STEP),
            (Some(KeyCode::Esc), _) | (Some(KeyCode::Enter | KeyCode::Char('q') | KeyCode::F(1)), Overlay::Page(_)) => {
                self.overlay = None;
            }
            (_, Overlay::Page(_)) => {}
            (Some(KeyCode::Enter), Overlay::Picker(picker)) => {
                if let Some(destination) = picker.destination().cloned() {
                    return self.go_to(destination);
                }
            }
            (_, Overlay::Picker(picker)) => match picker.edit_query(event) {
                Ok(()) => self.refresh_picker()?,
                Err(too_long) => self.show_error(&too_long.to_string()),
            },
        }
        Ok(None)
    }

    fn go_to(&mut self, destination: Destination) -> Handled {
        self.overlay = None;
        match destination {
            Destination::User(name) => return self.open_direct(name),
            Destination::Conversation(conversation) => self.open_conversation(conversation)?,
            Destination::Message(conversation, seq) => self.show_message(conversation, seq)?,
        }
        Ok(None)
    }

    fn show_message(&mut self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        self.open_conversation(conversation)?;
        self.update_history_view(|history| history.jump_to(seq));
        self.mode = Mode::Select;
        Ok(())
    }

    /// Selects the previous or next message. Moving past the newest message ends the selection.
    fn move_selection(&mut self, step: isize) -> Result<(), StoreError> {
        if self.mode != Mode::Select {
            self.return_to_composing();
        }
        if let Some(history) = &mut self.history {
            history.move_selection(&self.store, step)?;
            self.mode = if history.selected().is_some() { Mode::Select } else { Mode::Compose };
        }
        Ok(())
    }

    fn edit_text(&mut self, event: &Event) {
        if matches!(self.mode, Mode::Select | Mode::ConfirmRecall(_)) {
            self.return_to_composing();
        }
        if let Err(too_long) = self.editor.handle(event) {
            self.show_error(&too_long.to_string());
        }
    }

    fn update_history_view(&mut self, change: impl FnOnce(&mut History)) {
        if let Some(history) = &mut self.history {
            change(history);
        }
    }
}
