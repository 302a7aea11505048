//! Handles and checks the frames that the server sends during a replay.
//!
//! Message i of a conversation must be stored with seq_id `base + 1 + i`, where `base` is the seq_id of the group's
//! creation record. Every ack, delivery and history page is checked against this rule.

use std::ops::ControlFlow;
use std::time::Duration;

use gateway::client::Refusal;
use gateway::wire::frame::{FLAG_PUSH, FLAG_RESPONSE, Header};
use gateway::wire::operation::Operation;
use gateway::wire::proto;

use super::driver::{DriverError, ReplayDriver};
use super::member_view::{RecordArrival, RecordClass};
use super::player::NonSendRequest;
use crate::load::wire::{RecordView, decode, error_of, for_each_record, parse_step};

/// Retry delay after a temporary refusal, if the server specifies no delay.
const RETRY_DELAY: Duration = Duration::from_millis(20);

impl ReplayDriver {
    pub(super) fn handle_frame(&mut self, user: u32, header: &Header, body: &[u8]) -> Result<(), DriverError> {
        let operation = Operation::from_number(header.operation);
        if header.flags & FLAG_PUSH != 0 {
            return self.on_push(user, operation, body);
        }
        if header.flags & FLAG_RESPONSE == 0 {
            return Ok(());
        }
        let error = error_of(header, body)?;
        match operation {
            Some(Operation::Send) => self.on_ack(user, header.request_id, body, error),
            Some(Operation::Hello) => self.on_hello_response(user, body, error),
            Some(Operation::CreateGroup | Operation::History) => {
                self.on_request_response(user, header.request_id, body, error)
            }
            _ => Ok(()),
        }
    }

    fn on_push(&mut self, user: u32, operation: Option<Operation>, body: &[u8]) -> Result<(), DriverError> {
        match operation {
            Some(Operation::Deliver) => self.on_deliver(user, body),
            Some(Operation::Attached) => self.on_attached(user, &decode(body)?),
            Some(Operation::CaughtUp) => self.on_caught_up(user, &decode(body)?),
            Some(Operation::CursorReset) => {
                self.players[user as usize].forget_cursor();
                Ok(())
            }
            Some(Operation::Closing) => {
                let error: proto::Error = decode(body)?;
                self.last_error = error.message;
                Ok(())
            }
            // Ignore all other pushes: receipts, `drain`, `accepted` and unknown ones. After `drain`, the server closes
            // the connection itself.
            _ => Ok(()),
        }
    }

    // ---- deliveries -------------------------------------------------------------------------------

    fn on_deliver(&mut self, user: u32, body: &[u8]) -> Result<(), DriverError> {
        for_each_record(body, |record| {
            self.on_record(user, &record, RecordArrival::Pushed);
            Ok::<(), DriverError>(())
        })?;
        if let Some(step) = parse_step(body, 2)? {
            self.players[user as usize].advance_cursor(step);
        }
        Ok(())
    }

    /// Handles a record that `user` received.
    fn on_record(&mut self, user: u32, record: &RecordView<'_>, came: RecordArrival) {
        let Some(&conversation) = self.conversations.get(&record.conversation) else { return };
        let Some(index) = self.expected_message_index(conversation, record) else { return };
        let Some(view) = self.member_view_index(conversation, user) else {
            return self
                .tally
                .mismatch(|| format!("user {user} received a record of a conversation they are not a member of"));
        };
        let taken = self.views[view as usize].observe(&self.chat, index, came);
        match taken {
            RecordClass::New => {
                self.verify_record(conversation, index, record, "delivered");
                self.count_delivery(conversation, index, came);
                let run = self.schedule.received(&self.chat, conversation, user, index);
                self.allow_sending_messages(conversation, run);
            }
            RecordClass::Own => {
                self.verify_record(conversation, index, record, "delivered");
            }
            RecordClass::Known => {}
            RecordClass::Ahead => self.request_missed_messages(user, view),
            RecordClass::Hole => {
                self.tally.mismatch(|| {
                    format!(
                        "{}: messages are missing before seq_id {}",
                        self.chat.conversations[conversation as usize].id, record.seq_id
                    )
                });
                self.request_missed_messages(user, view);
            }
            RecordClass::Repeated => {
                self.tally.mismatch(|| {
                    format!(
                        "{}: seq_id {} was pushed twice or out of order",
                        self.chat.conversations[conversation as usize].id, record.seq_id
                    )
                });
            }
        }
    }

    fn count_delivery(&mut self, conversation: u32, index: u32, came: RecordArrival) {
        let message = self.chat.conversations[conversation as usize].messages[index as usize] as usize;
        let now_ns = self.begun.elapsed().as_nanos() as u64;
        self.tally.delivered += 1;
        self.moved = self.now;
        match came {
            RecordArrival::Pushed => self.tally.send_to_receive.record(now_ns.saturating_sub(self.sent_ns[message])),
            RecordArrival::Read => self.tally.filled += 1,
        }
    }

    /// Returns the index of the chat message that this record should contain, or `None` for a membership record.
    fn expected_message_index(&mut self, conversation: u32, record: &RecordView<'_>) -> Option<u32> {
        let base = self.groups[conversation as usize].base;
        if record.kind >= 128 && record.seq_id <= base {
            return None;
        }
        let index = record.seq_id.checked_sub(base + 1).filter(|&index| index < self.chat.count(conversation).into());
        if record.kind >= 128 || index.is_none() {
            self.tally.mismatch(|| {
                format!("received a record of kind {} at seq_id {} that nobody sent", record.kind, record.seq_id)
            });
            return None;
        }
        index.map(|index| index as u32)
    }

    fn member_view_index(&self, conversation: u32, user: u32) -> Option<u32> {
        let members = &self.chat.conversations[conversation as usize].members;
        let place = members.iter().position(|&member| member == user)?;
        Some(self.first_view[conversation as usize] + place as u32)
    }

    /// Compares a record's text, sender and message id byte for byte with the message that was sent.
    fn verify_record(&mut self, conversation: u32, index: u32, record: &RecordView<'_>, how: &str) -> bool {
        let message = self.chat.conversations[conversation as usize].messages[index as usize];
        let sender = &self.players[self.chat.messages[message as usize].sender as usize].account;
        let same = record.content == self.chat.text(message).as_bytes()
            && record.sender == sender.user
            && Some(record.client_msg_id) == self.ids[message as usize];
        if !same {
            let id = &self.chat.conversations[conversation as usize].id;
            self.tally.mismatch(|| format!("{id}: message {index} was {how} with a different text, sender or id"));
        }
        same
    }

    // ---- attach -----------------------------------------------------------------------------------

    fn on_hello_response(&mut self, user: u32, body: &[u8], error: Option<proto::Error>) -> Result<(), DriverError> {
        if let Some(error) = error {
            let refusal = require_temporary_refusal("hello", error)?;
            self.on_connection_lost(user, &refusal);
            return Ok(());
        }
        let reply: proto::HelloReply = decode(body)?;
        if self.chat.text_bytes_max() > reply.text_bytes_max as usize {
            let message = format!(
                "the file has texts of up to {} bytes, but the server's limit is {}",
                self.chat.text_bytes_max(),
                reply.text_bytes_max
            );
            return Err(DriverError::Refused { what: "hello".into(), number: 0, message });
        }
        self.fresh.set_server_time(reply.server_time_ms);
        self.players[user as usize].on_hello_reply(&reply);
        self.moved = self.now;
        self.mark_needs_write(user);
        Ok(())
    }

    fn on_attached(&mut self, user: u32, attached: &proto::Attached) -> Result<(), DriverError> {
        for row in &attached.conversations {
            let Some(&conversation) = self.conversations.get(&row.conversation[..]) else { continue };
            let Some(view) = self.member_view_index(conversation, user) else { continue };
            let base = self.groups[conversation as usize].base;
            let messages = row.head_seq.saturating_sub(base).min(self.chat.count(conversation).into());
            self.views[view as usize].announced(messages as u32);
            self.players[user as usize].news.push(view);
        }
        Ok(())
    }

    fn on_caught_up(&mut self, user: u32, caught_up: &proto::CaughtUp) -> Result<(), DriverError> {
        let player = &mut self.players[user as usize];
        if let Some(step) = &caught_up.step {
            player.advance_cursor((step.slot, step.value));
        }
        if caught_up.all && !player.caught_up {
            player.set_caught_up();
            self.tally.attach(user);
            self.moved = self.now;
            for view in std::mem::take(&mut self.players[user as usize].news) {
                if self.views[view as usize].is_behind(&self.chat) {
                    self.request_missed_messages(user, view);
                }
            }
        }
        Ok(())
    }

    /// Forgets which records were pushed to `user`, because their new connection may be sent records that the previous
    /// connection already received.
    pub(super) fn reset_push_tracking(&mut self, user: u32) {
        for view in self.views.iter_mut().filter(|view| view.user == user) {
            view.reconnected();
        }
    }

    fn request_missed_messages(&mut self, user: u32, view: u32) {
        let place = &mut self.views[view as usize];
        if !place.filling {
            place.filling = true;
            self.queue_request(user, NonSendRequest::Fill(view));
        }
    }

    // ---- responses ----------------------------------------------------------------------------------

    fn on_ack(
        &mut self,
        user: u32,
        request_id: u32,
        body: &[u8],
        error: Option<proto::Error>,
    ) -> Result<(), DriverError> {
        let Some(messages) = self.players[user as usize].take_answered_frame(request_id) else { return Ok(()) };
        let mut ack = std::mem::take(&mut self.ack);
        match error {
            Some(error) => {
                let refusal = require_temporary_refusal("send", error)?;
                messages.iter().for_each(|&message| self.record_refusal(user, message, &refusal));
            }
            None => {
                ack.read(body)?;
                self.process_send_ack(user, &messages, &ack)?;
            }
        }
        self.ack = ack;
        self.moved = self.now;
        let player = &mut self.players[user as usize];
        player.recycle(messages);
        player.resume_if_drained();
        Ok(())
    }

    fn process_send_ack(
        &mut self,
        user: u32,
        messages: &[u32],
        ack: &crate::load::wire::SendAck,
    ) -> Result<(), DriverError> {
        for refused in &ack.refusals {
            let refusal = require_temporary_refusal("send", refused.error.clone().unwrap_or_default())?;
            if let Some(&message) = messages.get(refused.position as usize) {
                self.record_refusal(user, message, &refusal);
            }
        }
        if ack.seq_ids.len() != messages.len() {
            self.tally.mismatch(|| {
                format!("a frame of {} messages was acknowledged with {} seq_ids", messages.len(), ack.seq_ids.len())
            });
        }
        let now_ns = self.begun.elapsed().as_nanos() as u64;
        for (&message, &seq_id) in messages.iter().zip(&ack.seq_ids).filter(|(_, seq_id)| **seq_id != 0) {
            self.record_acked_seq_id(message, seq_id, now_ns);
        }
        Ok(())
    }

    fn record_acked_seq_id(&mut self, message: u32, seq_id: u64, now_ns: u64) {
        let told = self.chat.messages[message as usize];
        let expected = self.groups[told.conversation as usize].base + 1 + u64::from(told.index);
        if seq_id != expected {
            let id = &self.chat.conversations[told.conversation as usize].id;
            self.tally
                .mismatch(|| format!("{id}: message {} acknowledged as seq_id {seq_id}, not {expected}", told.index));
        }
        if !std::mem::replace(&mut self.acked[message as usize], true) {
            self.tally.acked += 1;
            self.tally.send_to_durable.record(now_ns.saturating_sub(self.sent_ns[message as usize]));
        }
    }

    fn record_refusal(&mut self, user: u32, message: u32, refusal: &Refusal) {
        self.tally.refusals += 1;
        self.players[user as usize].record_refusal(message, self.now + refusal.retry_after.max(RETRY_DELAY));
    }

    fn on_request_response(
        &mut self,
        user: u32,
        request_id: u32,
        body: &[u8],
        error: Option<proto::Error>,
    ) -> Result<(), DriverError> {
        let Some(side_request) = self.players[user as usize].take_request(request_id) else { return Ok(()) };
        self.moved = self.now;
        if let Some(error) = error {
            let refusal = require_temporary_refusal(&format!("{side_request:?}"), error)?;
            self.players[user as usize].retry_request(side_request, self.now + refusal.retry_after.max(RETRY_DELAY));
            return Ok(());
        }
        match side_request {
            NonSendRequest::Create(conversation) => self.on_group_created(conversation, &decode(body)?),
            NonSendRequest::Fill(view) => self.on_missed_messages_page(user, view, body),
            NonSendRequest::ReadBack(conversation, from) => self.on_verification_page(user, conversation, from, body),
        }
    }

    fn on_group_created(&mut self, conversation: u32, reply: &proto::GroupReply) -> Result<(), DriverError> {
        let group = &mut self.groups[conversation as usize];
        group.id = reply.conversation[..]
            .try_into()
            .map_err(|_| std::io::Error::other("the server returned a group id that is not 16 bytes long"))?;
        group.base = reply.seq_id;
        self.conversations.insert(group.id, conversation);
        Ok(())
    }

    fn on_missed_messages_page(&mut self, user: u32, view: u32, body: &[u8]) -> Result<(), DriverError> {
        let before = self.views[view as usize].next;
        for_each_record(body, |record| {
            self.on_record(user, &record, RecordArrival::Read);
            Ok::<(), DriverError>(())
        })?;
        let place = &mut self.views[view as usize];
        place.filling = false;
        if place.is_behind(&self.chat) {
            let stuck = place.next == before;
            self.request_missed_messages(user, view);
            if stuck {
                // The server announced a record that history reads do not return yet, so wait before reading the
                // history again.
                self.players[user as usize].pause_until(self.now + RETRY_DELAY);
            }
        }
        Ok(())
    }

    // ---- reading back -----------------------------------------------------------------------------

    fn on_verification_page(
        &mut self,
        user: u32,
        conversation: u32,
        from: u64,
        body: &[u8],
    ) -> Result<(), DriverError> {
        let mut next = from;
        for_each_record(body, |record| {
            if record.seq_id != next || record.conversation != self.groups[conversation as usize].id {
                let id = &self.chat.conversations[conversation as usize].id;
                self.tally.mismatch(|| format!("{id}: history has seq_id {}, expected {next}", record.seq_id));
            }
            next = record.seq_id + 1;
            if let Some(index) = self.expected_message_index(conversation, &record) {
                let same = self.verify_record(conversation, index, &record, "stored");
                self.tally.verified += u64::from(same);
            }
            Ok::<(), DriverError>(())
        })?;
        match next_page_start(body)? {
            ControlFlow::Continue(page) if page > from => {
                self.queue_request(user, NonSendRequest::ReadBack(conversation, page))
            }
            _ => self.finish_history_verification(conversation, next),
        }
        Ok(())
    }

    fn finish_history_verification(&mut self, conversation: u32, next: u64) {
        let expected = self.groups[conversation as usize].base + 1 + u64::from(self.chat.count(conversation));
        if next != expected {
            let id = &self.chat.conversations[conversation as usize].id;
            self.tally.mismatch(|| {
                format!("{id}: history ends before seq_id {next}, but should end before seq_id {expected}")
            });
        }
        self.tally.conversations_read += 1;
    }
}

/// Returns the seq_id at which the next history page starts, or `Break` if this page is the last.
fn next_page_start(body: &[u8]) -> Result<ControlFlow<(), u64>, DriverError> {
    use crate::load::wire::{Fields, Value};
    let mut fields = Fields(body);
    let mut next = 0;
    while let Some((field, value)) = fields.next_field()? {
        if let (3, Value::Number(from)) = (field, value) {
            next = from;
        }
    }
    Ok(if next == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(next) })
}

/// Returns the refusal if it is temporary, so that the caller can retry. A permanent refusal becomes an error that ends
/// the replay.
fn require_temporary_refusal(what: &str, error: proto::Error) -> Result<Refusal, DriverError> {
    let refusal = Refusal::from(error);
    if refusal.is_of_the_moment() {
        return Ok(refusal);
    }
    Err(DriverError::Refused { what: what.into(), number: refusal.number, message: refusal.message })
}
