//! Users' profiles.

use skein_client::{Connection, Error, Profile, UserId};

use super::SkeinClient;
use crate::convert::{parse_user, parse_users};
use crate::error::SkeinError;
use crate::observe::ProfileObserver;
use crate::records::UserProfile;

#[uniffi::export]
impl SkeinClient {
    /// Follows the signed-in user's profile.
    pub fn observe_own_profile(&self) -> ProfileObserver {
        ProfileObserver::open(&self.device)
    }

    /// Returns a profile from the store, which has those of contacts and of the users in stored conversations. It can
    /// be up to a day old. Returns null for other users.
    pub async fn profile(&self, user: String) -> Result<Option<UserProfile>, SkeinError> {
        let user = parse_user(&user)?;
        self.device.read(move |view| view.profile(user)).await
    }

    /// Asks the server for users' profiles. Unknown users are left out.
    pub async fn fetch_profiles(&self, users: Vec<String>) -> Result<Vec<UserProfile>, SkeinError> {
        let users = parse_users(&users)?;
        let profiles = self.device.request(|connection| async move { connection.profiles(&users).await }).await?;
        Ok(profiles.into_iter().map(UserProfile::from).collect())
    }

    /// Asks the server for the user with this account name. Returns null if there is none.
    pub async fn find_user(&self, name: String) -> Result<Option<UserProfile>, SkeinError> {
        Ok(self.device.request(|connection| find_profile(connection, name)).await?.map(UserProfile::from))
    }

    /// Changes the user's profile. Null leaves a field as it is. `avatar` is the result of `uploadAvatar`, the
    /// application's own text, or empty.
    #[uniffi::method(default(nickname = None, avatar = None, bio = None, extra = None))]
    pub async fn update_profile(
        &self,
        nickname: Option<String>,
        avatar: Option<String>,
        bio: Option<String>,
        extra: Option<String>,
    ) -> Result<(), SkeinError> {
        let update = self.device.run(|device| async move {
            let connection = device.connection().await?;
            let user = device.read(|view| Ok(view.store.user()?)).await?;
            let mut profile = read_own_profile(&connection, user.map_or(UserId(0), |user| user.id)).await?;
            profile.nickname = nickname.unwrap_or(profile.nickname);
            profile.avatar = avatar.unwrap_or(profile.avatar);
            profile.bio = bio.unwrap_or(profile.bio);
            profile.extra = extra.unwrap_or(profile.extra);
            Ok(connection.set_profile(profile).await?)
        });
        update.await
    }
}

async fn find_profile(connection: Connection, name: String) -> Result<Option<Profile>, Error> {
    let found = connection.find_users(&[name], &[]).await?.pop();
    let Some(user) = found else { return Ok(None) };
    Ok(connection.profiles(&[user.id]).await?.pop())
}

/// The server replaces a profile as a whole, so a change begins with its current one.
async fn read_own_profile(connection: &Connection, user: UserId) -> Result<Profile, Error> {
    let profile = connection.profiles(&[user]).await?.pop();
    profile.ok_or_else(|| Error::Protocol(format!("user {user} has no profile")))
}
