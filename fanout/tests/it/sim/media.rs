//! Checks access to uploads. Every reader of a message that refers to an upload has access, unless the message was
//! recalled. The uploader has access until all such messages are recalled.

use fanout::service::Outgoing;
use logstore::id::MediaId;
use skein_test_support::TIMEOUT;

use super::*;
use crate::media::{Store, picture};

/// The test's uploaded pictures, and the numbers of allowed and refused downloads.
pub struct Pictures {
    store: Arc<Store>,
    /// The picture in use in the current round of actions. Its uploader attaches it to every message that they send in
    /// that round.
    in_hand: Option<Picture>,
    sent: Vec<Picture>,
    pub granted: usize,
    pub refused: usize,
}

struct Picture {
    id: MediaId,
    owner: UserId,
    /// The messages that have this picture attached, as (conversation index, seq_id).
    messages: Vec<(usize, u64)>,
}

impl Pictures {
    pub fn of(world: &World) -> Pictures {
        Pictures { store: world.keep_media(), in_hand: None, sent: Vec::new(), granted: 0, refused: 0 }
    }

    /// Attaches the current round's picture to the message, if the sender `by` uploaded that picture.
    pub fn attach_to(&self, by: UserId, said: Outgoing) -> Outgoing {
        match &self.in_hand {
            Some(shown) if shown.owner == by => Outgoing { n: said.n, ..picture(said.conversation, &[shown.id]) },
            _ => said,
        }
    }

    /// Remembers which of the completed actions sent a message with the test's current picture attached.
    pub(super) fn record_sent_messages(&mut self, talk: usize, done: &[CompletedAction]) {
        if let Some(Picture { owner, messages, .. }) = &mut self.in_hand {
            let said = done.iter().filter(|done| done.by == *owner && done.act == Act::Say);
            messages.extend(said.filter_map(|done| Some((talk, done.answer.ok()?.0))));
        }
    }
}

impl Scenario {
    /// In some rounds of actions, uploads a new picture for a user to attach to their messages.
    pub async fn bring_picture(&mut self) {
        if self.chance.random_bool(0.3) {
            let owner = self.random_user();
            let id = self.world.upload(&self.pictures.store, owner, ConversationId::direct(owner, owner)).await;
            self.pictures.in_hand = Some(Picture { id, owner, messages: Vec::new() });
        }
    }

    /// Waits until the server has recorded which messages refer to the picture, which happens shortly after their acks.
    /// Only then may the test recall those messages.
    pub async fn wait_for_picture_references(&mut self) {
        let Some(picture) = self.pictures.in_hand.take() else { return };
        let shard = self.world.replica_of_media(picture.id);
        let noted = shard.wait_for(TIMEOUT, |state| state.media(picture.id)?.sending.is_empty().then_some(())).await;
        noted.expect("it is noted what has become of each message");
        self.pictures.sent.push(picture);
    }

    /// Checks download permissions for a sample of users and pictures, and sometimes recalls a message with a picture.
    pub async fn check_pictures(&mut self) {
        if self.pictures.sent.is_empty() {
            return;
        }
        for _ in 0..3 {
            let (user, at) = (self.random_user(), self.chance.random_range(0..self.pictures.sent.len()));
            self.check_picture_access(user, at).await;
        }
        let at = self.chance.random_range(0..self.pictures.sent.len());
        let Picture { owner, ref messages, .. } = self.pictures.sent[at];
        if !messages.is_empty() && self.chance.random_bool(0.2) {
            let (talk, seq) = messages[self.chance.random_range(0..messages.len())];
            self.run_and_check_actions(vec![(talk, owner, Act::Recall(seq))], BTreeMap::new()).await;
        }
    }

    pub async fn look_at_all_pictures(&mut self) {
        for at in 0..self.pictures.sent.len() {
            for user in self.users.clone() {
                self.check_picture_access(user, at).await;
            }
        }
    }

    async fn check_picture_access(&mut self, user: UserId, at: usize) {
        let Picture { id, owner, ref messages } = self.pictures.sent[at];
        let rules = |talk: usize| &self.talks[talk].rules;
        let left: Vec<_> = messages.iter().filter(|(talk, seq)| !rules(*talk).recalled.contains(seq)).collect();
        let is_his = if user == owner {
            messages.is_empty() || !left.is_empty()
        } else {
            left.iter().any(|(talk, seq)| rules(*talk).is_shown(user, *seq))
        };
        let refusal = self.world.services.media.get(user, id, None).await.err().map(|fault| fault.code);
        let expected = (!is_his).then_some(Code::NoSuchMedia);
        assert_eq!(refusal, expected, "{user} asks for a picture of {owner} that came with {messages:?}");
        let count = if is_his { &mut self.pictures.granted } else { &mut self.pictures.refused };
        *count += 1;
    }
}
