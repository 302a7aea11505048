//! Counts the things in an export that some kind of import cannot keep, so that it can report them.

use hashbrown::HashMap;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, ConversationName, UserId};
use sequencer::state::{Friendship, Person};

use super::line::Line;

#[derive(Debug, Default)]
pub struct Inventory {
    /// The references of messages to uploaded files.
    pub attachments: usize,
    /// The avatars that are uploaded files.
    pub avatars: usize,
    pub contacts: usize,
    /// The number of friendships and friend requests with each user, who need not be in the export.
    pub friendships_by_peer: HashMap<UserId, usize>,
    pub system_logs: usize,
    pub service_keys: usize,
    pub reports: usize,
    /// Whether a plain import has added any of the records.
    pub has_plain_records: bool,
    pub identities: usize,
    pub encrypted_conversations: usize,
}

impl Inventory {
    pub fn count(&mut self, line: &Line) {
        match line {
            Line::Export(header) => self.service_keys = header.service_keys.len(),
            Line::Account(account) => {
                self.identities += usize::from(account.keys.is_some());
                account.person().iter().flatten().for_each(|person| self.count_person(person));
            }
            Line::Report(_) => self.reports += 1,
            Line::Conversation(line) => {
                let name = ConversationId(line.conversation.0).name();
                self.system_logs += usize::from(matches!(name, Some(ConversationName::System(_))));
                self.encrypted_conversations +=
                    usize::from(line.upkeep.as_ref().is_some_and(|keep| keep.keys.is_some()));
                line.settings.iter().for_each(|settings| self.count_avatar(&settings.avatar));
            }
            Line::Record(record) => {
                let body = record.body.as_ref().map_or(&[][..], |body| &body.0);
                self.attachments += skein_model::extras::media_of(RecordKind(record.kind), body).len();
                self.has_plain_records |= ClientMsgId(record.client_msg_id.0).is_imported();
            }
            _ => {}
        }
    }

    fn count_person(&mut self, person: &Person) {
        self.count_avatar(&person.profile.avatar);
        self.contacts += person.contacts.len();
        for (peer, _) in person.contacts.iter().filter(|(_, contact)| contact.friendship != Friendship::Nothing) {
            *self.friendships_by_peer.entry(*peer).or_default() += 1;
        }
    }

    /// An avatar that is a number is a media id.
    fn count_avatar(&mut self, avatar: &str) {
        self.avatars += usize::from(avatar.parse::<u64>().is_ok());
    }
}
