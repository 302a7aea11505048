//! Ends a sign-in over a connection of its own.

use skein_ids::UserId;
use skein_model::Code;

use super::{SessionOptions, TokenSource, ask_for_token};
use crate::{Connection, Error, Greeting, SignOut};

/// Ends the session of `tokens` on the server, with its push notifications. It succeeds if the session is over already.
///
/// Use it to finish a sign-out that could not reach the server. With `user`, it refuses another user's tokens.
pub async fn end_session(
    server: &str,
    options: &SessionOptions,
    tokens: &dyn TokenSource,
    user: Option<UserId>,
) -> Result<(), Error> {
    let attempt =
        |rejected| async move { sign_out(server, options, ask_for_token(tokens, rejected).await?, user).await };
    let mut result = attempt(false).await;
    if result.as_ref().is_err_and(|error| error.code() == Some(Code::Unauthenticated)) {
        result = attempt(true).await;
    }
    result.or_else(|error| if error.code() == Some(Code::SessionOver) { Ok(()) } else { Err(error) })
}

async fn sign_out(server: &str, options: &SessionOptions, token: String, user: Option<UserId>) -> Result<(), Error> {
    let (connection, _) = Connection::connect(server, options.connection.clone()).await?;
    let welcome = connection.hello(Greeting { token, device: options.device.clone(), ..Greeting::default() }).await?;
    if user.is_some_and(|user| user != welcome.user.id) {
        return Err(Error::Closed { reason: "the token belongs to another user".into() });
    }
    // A newly minted token is not part of the session that registered the device for notifications.
    for session in connection.sessions().await? {
        if session.is_minted && !session.is_current && !session.device.is_empty() && session.device == options.device {
            connection.sign_out(SignOut::Session(session.id)).await?;
        }
    }
    connection.sign_out(SignOut::Current).await
}
