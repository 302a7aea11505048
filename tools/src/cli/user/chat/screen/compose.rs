//! Handles what the Enter key does with the editor's text, and the actions on a selected message.
//!
//! Invariant: text that cannot be submitted stays in the editor.

use std::collections::BTreeSet;

use fanout::service::is_same_name;
use gateway::client::{Extras, NewMarks, Outgoing, Quote, Record};
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use skein_client::store::{Page, QueuedMessage, StoreError};
use terminput::KeyCode;

use super::app::{App, Mode, Status};
use super::command::{self, Command, ConversationCommand, Input};
use super::input::{Action, Handled};
use super::message::{EARLIER_MESSAGE, is_group, is_system_log};
use super::overlay::PickerKind;
use super::request::Request;
use crate::common::time::now_ms;

/// The length of the text that a reply quotes. It keeps the quote within the server's limit of 512 bytes.
const QUOTE_BYTES_MAX: usize = 256;
/// The number of recent records that are searched for users who can be mentioned.
const MENTION_RECORDS_MAX: u32 = 500;
/// The server's limit for the mentions of one message.
const MENTIONS_MAX: usize = 100;
/// The end of a mute that has no time limit: the last millisecond of the year 9999.
const MUTED_FOREVER: TimeMs = TimeMs(253_402_300_799_999);
/// The reaction that Enter adds if the user has typed none.
pub const DEFAULT_REACTION: &str = "👍";

const NO_CONVERSATION: &str = "no conversation is open; start one with /open NAME";

impl App {
    /// Submits the editor's text: as a message, a command, an edit or a reaction.
    pub fn submit(&mut self) -> Handled {
        if matches!(self.mode, Mode::Edit(_) | Mode::React(_)) {
            return Ok(self.submit_edit_or_reaction());
        }
        if self.editor.text().trim().is_empty() {
            return Ok(None);
        }
        match command::parse(self.editor.text()) {
            Ok(Input::Message(text)) => self.submit_message(text),
            Ok(Input::Command(command)) => {
                self.editor.submit();
                self.run_command(command)
            }
            Err(problem) => Ok(self.reject(&problem)),
        }
    }

    /// Starts the action that is bound to `key`, on the selected message.
    pub fn act_on_selection(&mut self, key: KeyCode) -> Result<(), StoreError> {
        let Some(record) = self.selected_message()? else {
            self.show_error("only a message can be replied to or changed");
            return Ok(());
        };
        match (key, record.text().filter(|_| record.sender == self.user_id()).map(str::to_owned)) {
            (KeyCode::Char('r') | KeyCode::Enter, _) => self.mode = Mode::Reply(self.build_quote(&record)?),
            (KeyCode::Char('t'), _) => self.mode = Mode::ReplyInThread(self.build_quote(&record)?),
            (KeyCode::Char('e'), Some(text)) => {
                self.set_draft_aside(text);
                self.mode = Mode::Edit(record);
            }
            (KeyCode::Char('e'), None) => self.show_error("you can edit only your own text messages"),
            (KeyCode::Char('+'), _) => {
                self.set_draft_aside(String::new());
                self.mode = Mode::React(record);
            }
            (KeyCode::Char('d') | KeyCode::Delete, _) => self.mode = Mode::ConfirmRecall(record),
            _ => self.show_error("a message is selected; press Esc to write"),
        }
        Ok(())
    }

    /// Handles the user's answer to the prompt that asks whether to recall a message.
    pub fn answer_recall(&mut self, is_confirmed: bool) -> Option<Action> {
        match self.return_to_composing() {
            Mode::ConfirmRecall(record) if is_confirmed => Some(Action::Request(Request::Recall(record))),
            _ => None,
        }
    }

    fn submit_message(&mut self, text: String) -> Handled {
        if self.open_conversation_id().is_some_and(is_system_log) {
            return Ok(self.reject("notifications cannot be answered here; Tab opens the next conversation"));
        }
        let Some(history) = &mut self.history else { return Ok(self.reject(NO_CONVERSATION)) };
        history.scroll_to_end();
        history.clear_unread_mark();
        let conversation = history.conversation;
        let mentions = self.find_mentions(conversation, &text)?;
        self.editor.submit();
        let (reply_to, thread) = match self.return_to_composing() {
            Mode::Reply(quote) => (Some(quote), None),
            Mode::ReplyInThread(quote) => (None, Some(SeqId(quote.seq_id))),
            _ => (None, None),
        };
        let extras = Extras { mentions, reply_to, ..Extras::default() };
        let message = Box::new(Outgoing { extras, ..Outgoing::text(conversation, text, self.store.clock()?) });
        Ok(Some(match thread {
            Some(seq) => Action::SendInThread(message, seq),
            None => Action::Send(message),
        }))
    }

    fn submit_edit_or_reaction(&mut self) -> Option<Action> {
        if self.status != Status::Online {
            return self.reject("edits and reactions need a connection to the server");
        }
        if matches!(self.mode, Mode::Edit(_)) && self.editor.text().trim().is_empty() {
            return self.reject("a message cannot be empty; to remove it, select it and press d");
        }
        let text = self.editor.submit();
        let request = match self.return_to_composing() {
            Mode::Edit(record) if record.text() != Some(text.as_str()) => Request::Edit(record, text),
            Mode::React(record) if text.trim().is_empty() => Request::ToggleReaction(record, DEFAULT_REACTION.into()),
            Mode::React(record) => Request::ToggleReaction(record, text.trim().into()),
            _ => return None,
        };
        Some(Action::Request(request))
    }

    fn run_command(&mut self, command: Command) -> Handled {
        match command {
            Command::Help => self.open_help(),
            Command::Search(query) => self.open_picker(PickerKind::Messages, &query)?,
            Command::Quit => return Ok(Some(Action::Quit)),
            Command::Open(name) => return self.open_direct(name),
            Command::CreateGroup(name) => return Ok(Some(Action::Request(Request::CreateGroup(name)))),
            Command::InConversation(command) => return Ok(self.run_in_conversation(command)),
        }
        Ok(None)
    }

    /// Opens the 1:1 conversation with the user who has this account name. The server is contacted only if that
    /// conversation is not in the local list.
    pub fn open_direct(&mut self, name: String) -> Handled {
        let Some(conversation) = self.find_direct_conversation_by_name(&name)? else {
            return Ok(Some(Action::Request(Request::OpenDirect(name))));
        };
        self.open_conversation(conversation)?;
        Ok(None)
    }

    fn find_direct_conversation_by_name(&self, name: &str) -> Result<Option<ConversationId>, StoreError> {
        for state in self.entries.iter().map(|entry| &entry.state) {
            if self.store.profile(state.peer)?.is_some_and(|profile| profile.name == name) {
                return Ok(Some(state.conversation));
            }
        }
        Ok(None)
    }

    fn run_in_conversation(&mut self, command: ConversationCommand) -> Option<Action> {
        let Some(state) = self.open_entry.as_ref().map(|entry| &entry.state) else {
            return self.reject(NO_CONVERSATION);
        };
        let (conversation, marks) = (state.conversation, state.marks);
        let request = match command {
            ConversationCommand::Unsend => return Some(Action::Unsend(conversation)),
            ConversationCommand::Retry => return Some(Action::Retry(conversation)),
            ConversationCommand::Discard => return Some(Action::Discard(conversation)),
            ConversationCommand::Pin => {
                Request::SetMarks(conversation, NewMarks { pinned: Some(!marks.pinned), ..NewMarks::default() })
            }
            ConversationCommand::Mute => {
                let until = if marks.muted_until.0 > now_ms() { TimeMs(0) } else { MUTED_FOREVER };
                Request::SetMarks(conversation, NewMarks { muted_until: Some(until), ..NewMarks::default() })
            }
            _ if !is_group(conversation) => return self.reject("this command works only in a group"),
            ConversationCommand::Invite(names) => Request::Invite(conversation, names),
            ConversationCommand::Members => Request::ListMembers(conversation),
            ConversationCommand::Leave => Request::Leave(conversation),
        };
        Some(Action::Request(request))
    }

    /// Shows `reason` on the screen, to tell the user why their input had no effect.
    fn reject(&mut self, reason: &str) -> Option<Action> {
        self.show_error(reason);
        None
    }

    /// Returns the selected record, unless it is removed or is not a message.
    fn selected_message(&self) -> Result<Option<Box<Record>>, StoreError> {
        let Some(history) = &self.history else { return Ok(None) };
        let record = history.selected().map(|seq| self.store.message(history.conversation, seq)).transpose()?;
        Ok(record.flatten().filter(|record| record.kind.is_countable() && !record.removed).map(Box::new))
    }

    /// Returns the mode in which a queued message is written again.
    pub fn mode_for(&mut self, queued: QueuedMessage) -> Result<Mode, StoreError> {
        let Some(root) = queued.thread else {
            return Ok(queued.message.extras.reply_to.map_or(Mode::Compose, Mode::Reply));
        };
        let quote = self.store.message(queued.message.conversation, root)?.map(|root| self.build_quote(&root));
        let unknown = || Quote { seq_id: root.0, sender: 0, preview: EARLIER_MESSAGE.into() };
        Ok(Mode::ReplyInThread(quote.transpose()?.unwrap_or_else(unknown)))
    }

    fn build_quote(&mut self, record: &Record) -> Result<Quote, StoreError> {
        let mut preview = self.describer.marked_content(record)?;
        preview.truncate(preview.floor_char_boundary(QUOTE_BYTES_MAX));
        Ok(Quote { seq_id: record.seq_id.0, sender: record.sender.0, preview })
    }

    /// Returns the users whom `text` names as `@NAME`. To work offline, it considers only the user's contacts and the
    /// users who have recently written in or joined the conversation.
    fn find_mentions(&self, conversation: ConversationId, text: &str) -> Result<Vec<u64>, StoreError> {
        let names = command::mentioned_names(text);
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut users: BTreeSet<UserId> = self.store.contacts()?.iter().map(|contact| contact.user).collect();
        users.extend(self.open_entry.as_ref().map(|entry| entry.state.peer));
        for record in self.store.messages(conversation, Page::Newest, MENTION_RECORDS_MAX)? {
            users.insert(record.sender);
            users.extend(record.membership.into_iter().flat_map(|change| change.joined));
        }
        let mut mentions = Vec::new();
        for user in users {
            let Some(profile) = self.store.profile(user)? else { continue };
            if names.iter().any(|name| is_same_name(name, &profile.name)) && mentions.len() < MENTIONS_MAX {
                mentions.push(user.0);
            }
        }
        Ok(mentions)
    }
}
