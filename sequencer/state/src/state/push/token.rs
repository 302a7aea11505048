//! Push notification tokens and their users.
//!
//! A token is stored twice: on its user's home shard, which maps the user to their tokens, and on the token's own
//! shard, which maps the token to its user.
//!
//! Invariants: if two users register the same token, the later user gets it, and the shard with the earlier user's
//! account is notified. A device has one token and at most one VoIP token, and each token list is bounded. Ending a session need not update
//! tokens, because code that reads a token checks whether the device's session has ended.

use logstore::id::{ConversationId, UserId};

use crate::command::{TokenChange, TokenHeld, TokenOf};
use crate::row::{PushToken, PushTokensRow};
use crate::state::ShardState;
use crate::{Applied, Effect, Outcome, Refusal};

impl ShardState {
    pub(in crate::state) fn change_push_token(
        &mut self,
        change: TokenChange,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        match change {
            TokenChange::Register { user, session, device, token, minter } => {
                self.register_token(PushToken { user, token, since: self.own.time, session, device, minter }, out)
            }
            TokenChange::Drop { user, which } => self.drop_token(user, &which, out),
        }
    }

    fn register_token(&mut self, mut new: PushToken, out: &mut Applied) -> Result<Outcome, Refusal> {
        let (home, now) = (ConversationId::system(new.user), self.own.confirmed_time());
        let user = self.account(new.user)?;
        // A minted token registers for its session, which outlasts the token.
        new.session = user.session_of(new.session);
        let mut row = self.tables.tokens.get(&home).cloned().unwrap_or_default();
        let is_replaced = |old: &PushToken| old.device == new.device && old.token.is_voip() == new.token.is_voip();
        let mut gone = row.take(|old| is_replaced(old) || old.token == new.token || !old.is_awake(user, now));
        self.check_room(self.target(PushTokensRow::place(&new.token))?)?;
        let held = TokenHeld { user: new.user, token: new.token.clone(), since: new.since };
        gone.retain(|old| old.token != new.token);
        if self.tracks_session_use() {
            gone.extend(row.make_room(user, self.own.time));
        }
        gone.extend(row.add(new));
        self.tables.tokens.insert(home, row);
        self.release_push_tokens(gone, out);
        self.emit(PushTokensRow::place(&held.token), Effect::TokenClaimed(Box::new(held)), out);
        Ok(Outcome::Done)
    }

    fn drop_token(&mut self, user: UserId, which: &TokenOf, out: &mut Applied) -> Result<Outcome, Refusal> {
        let home = ConversationId::system(user);
        self.check_shard_owns_conversation(home)?;
        let goes = |old: &PushToken| match which {
            TokenOf::Device(device) => old.device == *device,
            TokenOf::Gone { token, upto } => old.token == *token && old.since <= *upto,
        };
        if self.tables.tokens.get(&home).is_some_and(|row| row.0.iter().any(goes)) {
            let gone = self.tables.tokens.get_mut(&home).map(|row| row.take(goes));
            self.release_push_tokens(gone.unwrap_or_default(), out);
        }
        Ok(Outcome::Done)
    }

    /// After a sign-out, drops those of the user's push tokens for which the predicate `goes` returns true.
    pub(in crate::state) fn drop_tokens(&mut self, user: UserId, goes: impl Fn(&PushToken) -> bool, out: &mut Applied) {
        let home = ConversationId::system(user);
        if self.tables.tokens.get(&home).is_some_and(|row| row.0.iter().any(&goes)) {
            let gone = self.tables.tokens.get_mut(&home).map(|row| row.take(&goes));
            self.release_push_tokens(gone.unwrap_or_default(), out);
        }
    }

    /// Notifies the shard that stores each push token that the token is no longer registered.
    fn release_push_tokens(&mut self, tokens: Vec<PushToken>, out: &mut Applied) {
        for PushToken { user, token, since, .. } in tokens {
            let place = PushTokensRow::place(&token);
            self.emit(place, Effect::TokenFreed(Box::new(TokenHeld { user, token, since })), out);
        }
    }

    /// Runs on the shard that stores a push token, when a user has registered the token.
    pub(in crate::state) fn on_push_token_registered(&mut self, held: TokenHeld, out: &mut Applied) {
        let place = PushTokensRow::place(&held.token);
        let mut row = self.tables.tokens.get(&place).cloned().unwrap_or_default();
        let before = row.take(|old| old.token == held.token).pop();
        let TokenHeld { user, token, since } = held;
        let claimed = PushToken { user, token, since, session: 0, device: String::new(), minter: 0 };
        let (has, lost) = match before {
            Some(old) if old.since > claimed.since && old.user != claimed.user && !self.own.is_undone(old.since) => {
                (old, Some(claimed))
            }
            Some(old) => (claimed, Some(old)),
            None => (claimed, None),
        };
        if let Some(lost) = lost.filter(|lost| lost.user != has.user) {
            let taken = TokenHeld { user: lost.user, token: lost.token, since: has.since.max(lost.since) };
            self.emit(ConversationId::system(lost.user), Effect::TokenTaken(Box::new(taken)), out);
        }
        row.add(has);
        self.tables.tokens.insert(place, row);
    }

    /// Removes a push token that its user has unregistered. Runs on the shard that stores the token.
    pub(in crate::state) fn on_token_unregistered(&mut self, held: &TokenHeld) {
        let is_it = |old: &PushToken| old.token == held.token && old.user == held.user && old.since <= held.since;
        if let Some(row) = self.tables.tokens.get_mut(&PushTokensRow::place(&held.token)) {
            row.take(is_it);
        }
    }

    /// Removes a push token from its previous holder after another user has registered it. Runs on the shard that holds
    /// the previous holder's account.
    pub(in crate::state) fn on_push_token_reassigned(&mut self, held: &TokenHeld) {
        if let Some(row) = self.tables.tokens.get_mut(&ConversationId::system(held.user)) {
            row.take(|old| old.token == held.token && old.since <= held.since);
        }
    }
}
