//! Describes a room, whose messages and names are not in the store.

use std::collections::BTreeSet;

use skein_client::{RoomMessage, RoomTimeline, SeqId};

use super::{View, preview_of};
use crate::error::SkeinError;
use crate::records::{ChatMessage, RoomSnapshot, UserSummary, signed, signed_count};

impl View<'_> {
    /// The view's store must be empty, so that a room looks the same to everybody.
    pub(crate) fn room(&mut self, timeline: &RoomTimeline) -> Result<RoomSnapshot, SkeinError> {
        let mut admins = BTreeSet::new();
        for RoomMessage { record, sender, .. } in timeline.messages() {
            let Some(sender) = sender else { continue };
            let name = if sender.nickname.is_empty() { &sender.name } else { &sender.nickname };
            self.users.insert(record.sender, UserSummary::new(record.sender, name.clone(), String::new()));
            if sender.is_admin {
                admins.insert(record.sender);
            } else {
                admins.remove(&record.sender);
            }
        }
        let messages = timeline.messages().map(|message| self.room_message(timeline, message));
        let settings = timeline.settings();
        Ok(RoomSnapshot {
            name: settings.name.clone(),
            description: settings.description.clone(),
            watching: settings.watching.into(),
            watchers_can_post: settings.watchers_post,
            only_admins_post: settings.admins_post,
            slow_mode_seconds: signed_count(settings.slow_seconds),
            messages: messages.collect::<Result<_, _>>()?,
            admins: admins.iter().map(ToString::to_string).collect(),
            skipped_count: signed(timeline.skipped()),
        })
    }

    fn room_message(&mut self, timeline: &RoomTimeline, message: &RoomMessage) -> Result<ChatMessage, SkeinError> {
        let mut record = message.record.clone();
        // The original is shown as in a chat.
        if let Some(quote) = &mut record.extras.reply_to
            && let Some(original) = timeline.message(SeqId(quote.seq_id))
        {
            (quote.sender, quote.preview) = (original.record.sender.0, preview_of(&original.record));
        }
        Ok(ChatMessage { thread_root: message.thread_root.map(|root| signed(root.0)), ..self.message(&record)? })
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use skein_client::store::Store;
    use skein_client::{ConversationId, Quote, RoomBatch, RoomSender, User};

    use super::*;
    use crate::samples::{ALICE, BOB, text};

    #[test]
    fn a_room_shows_its_newest_messages_with_the_names_that_came_with_them() {
        let (mut batch, mut bob) = (RoomBatch::default(), RoomSender::default());
        (bob.name, bob.nickname, bob.is_admin) = ("bob".into(), "Bobby".into(), true);
        batch.records =
            [(1, BOB), (2, BOB), (3, ALICE)].map(|(seq, by)| text(ConversationId::group(1), seq, by)).into();
        batch.records[2].extras.reply_to = Some(Quote { seq_id: 2, sender: ALICE.0, preview: "made up".into() });
        batch.roots.insert(&batch.records[2], SeqId(2));
        (batch.senders, batch.skipped) = ([(BOB, bob)].into(), 7);
        let mut timeline = RoomTimeline::new(2);
        timeline.apply(batch);

        let (store, transient) = (Store::in_memory().unwrap(), Mutex::default());
        let user = User { id: ALICE, name: "alice".into() };
        let room = View::new(&store, &transient, Some(user)).unwrap().room(&timeline).unwrap();
        assert_eq!((room.skipped_count, &room.admins), (7, &vec![BOB.to_string()]));
        let [root, reply] = &room.messages[..] else { panic!("{room:?}") };
        assert_eq!((root.sender.display_name.as_str(), root.is_own, reply.is_own), ("Bobby", false, true));
        let quote = reply.reply_to.as_ref().unwrap();
        assert_eq!((&quote.sender, quote.preview.as_str(), reply.thread_root), (&root.sender, "m2", Some(2)));
    }
}
