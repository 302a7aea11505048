//! Friends, friend requests and blocks, and the signals that announce requests and invitations.

use skein_client::{ConversationId, Error, FriendStep, UserId};

use super::SkeinClient;
use crate::convert::{parse_seq, parse_user};
use crate::error::SkeinError;
use crate::observe::ContactsObserver;
use crate::records::{ContactEntry, UserSignalPage};

#[uniffi::export]
impl SkeinClient {
    /// Follows the user's friends, friend requests and blocked users.
    pub fn observe_contacts(&self) -> ContactsObserver {
        ContactsObserver::open(&self.device)
    }

    /// Returns the user's friends, friend requests and blocked users, from the store.
    pub async fn contacts(&self) -> Result<Vec<ContactEntry>, SkeinError> {
        self.device.read(|view| view.contacts()).await
    }

    /// Sends a friend request. If the other user has sent one, this accepts it.
    #[uniffi::method(default(greeting = ""))]
    pub async fn request_friend(&self, user: String, greeting: String) -> Result<(), SkeinError> {
        self.befriend(user, FriendStep::Ask(greeting)).await
    }

    /// Accepts a friend request.
    pub async fn accept_friend(&self, user: String) -> Result<(), SkeinError> {
        self.befriend(user, FriendStep::Accept).await
    }

    /// Rejects a friend request.
    pub async fn reject_friend(&self, user: String) -> Result<(), SkeinError> {
        self.befriend(user, FriendStep::Reject).await
    }

    /// Withdraws the user's own friend request.
    pub async fn withdraw_friend_request(&self, user: String) -> Result<(), SkeinError> {
        self.befriend(user, FriendStep::Withdraw).await
    }

    /// Ends a friendship, for both users.
    pub async fn remove_friend(&self, user: String) -> Result<(), SkeinError> {
        self.befriend(user, FriendStep::End).await
    }

    /// Blocks or unblocks a user.
    pub async fn set_blocked(&self, user: String, is_blocked: bool) -> Result<(), SkeinError> {
        let user = parse_user(&user)?;
        self.device.request(move |connection| async move { connection.block(user, is_blocked).await }).await.map(drop)
    }

    /// Gives a contact a private name, which becomes their display name. An empty text removes it.
    pub async fn set_remark(&self, user: String, remark: String) -> Result<(), SkeinError> {
        let user = parse_user(&user)?;
        self.device.request(move |connection| async move { connection.remark(user, &remark).await }).await.map(drop)
    }

    /// Asks the server for a page of signals, such as invitations. It begins at `fromSeq`, or else at the first unread
    /// one.
    #[uniffi::method(default(from_seq = None))]
    pub async fn signals(&self, from_seq: Option<i64>) -> Result<UserSignalPage, SkeinError> {
        let from = from_seq.map(parse_seq).transpose()?;
        let page = self.device.request(move |connection| async move { connection.signals(from, 0).await });
        page.await.map(UserSignalPage::from)
    }

    /// Tells the server that the user has read the signals up to this one.
    pub async fn mark_signals_read(&self, up_to_seq: i64) -> Result<(), SkeinError> {
        let upto = parse_seq(up_to_seq)?;
        // The store cannot take this mark: `signals` reads from the server, and so can be ahead of it.
        let report = self.device.run(move |device| async move {
            let connection = device.connection().await?;
            let user = device.read(|view| Ok(view.store.user()?)).await?;
            let system_log = ConversationId::system(user.map_or(UserId(0), |user| user.id));
            let mut refusals = connection.read(&[(system_log, upto)]).await?;
            refusals.pop().map_or(Ok(()), |(_, refusal)| Err(SkeinError::from(Error::Refused(refusal))))
        });
        report.await
    }
}

impl SkeinClient {
    async fn befriend(&self, user: String, step: FriendStep) -> Result<(), SkeinError> {
        let user = parse_user(&user)?;
        self.device.request(move |connection| async move { connection.befriend(user, step).await }).await.map(drop)
    }
}
