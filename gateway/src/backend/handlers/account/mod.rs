//! Handlers for accounts: registration, sign-in, sessions, passwords and deletion. The submodules cover profiles,
//! connected devices and erasure.

pub(crate) mod device;
pub(crate) mod erasure;
pub(crate) mod profile;

use bytes::{Bytes, BytesMut};
use fanout::service::SessionGrant;
use fanout::{Code, RequestError};
use logstore::id::{ConversationId, UserId};
use sequencer::state::{AccountStatus, SKEW_MS, SessionSummary};
use sequencer::{Level, Sessions};

use super::{Answer, wait_for_account_read_barrier};
use crate::auth::{Role, TokenError};
use crate::backend::local::LocalCore;
use crate::backend::{Caller, SessionCheckBody};
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

pub(super) async fn register(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::Register = parse(body)?;
    core.registration().check(&request.invite)?;
    let request_id = convert::request_id(&request.request_id)?;
    let grant = core.services().accounts.register(&request.name, &request.password, request_id).await?;
    Ok(issue_tokens(core, &grant))
}

pub(super) async fn login(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::Login = parse(body)?;
    let grant = core.services().accounts.login(&request.name, &request.password).await?;
    Ok(issue_tokens(core, &grant))
}

pub(super) async fn external(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ExternalLogin = parse(body)?;
    let identity = core.issuers().identify(&request.token).await?;
    let grant = core.services().accounts.sign_in_as(&identity).await?;
    Ok(issue_tokens(core, &grant))
}

pub(super) async fn refresh(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::Refresh = parse(body)?;
    let (token, accounts) =
        (core.tokens().read_refresh(&request.refresh_token, core.now())?, &core.services().accounts);
    if !accounts.is_in_time(&token).await? {
        return Err(RequestError::new(Code::Unauthenticated, TokenError.to_string()));
    }
    Ok(issue_tokens(core, &accounts.exchange(&token).await?))
}

fn issue_tokens(core: &LocalCore, grant: &SessionGrant) -> BytesMut {
    let log_time = core.sequencer().handle_of(ConversationId::system(grant.user)).now();
    let now = core.now();
    let mut issued = core.tokens().issue(grant, now);
    if log_time.0 > now.0 + SKEW_MS {
        // This clock is behind, and a refresh token dated by it could expire as soon as it is corrected.
        issued.refresh_token = core.tokens().issue(grant, log_time).refresh_token;
    }
    encode(&convert::tokens(issued))
}

pub(super) async fn sign_out(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let (accounts, user) = (&core.services().accounts, caller.user);
    match parse(body)? {
        proto::SignOut { all: true, .. } => accounts.sign_out(user, Sessions::AllBut(0)).await?,
        proto::SignOut { others: true, .. } => {
            let own = accounts.session_of(user, caller.credential()).await?;
            accounts.sign_out(user, Sessions::AllBut(own)).await?;
        }
        proto::SignOut { session: 0, .. } if caller.role == Role::User => {
            if !accounts.sign_out_self(user, caller.credential()).await? {
                stop_notifications(core, caller).await?;
            }
        }
        proto::SignOut { session, .. } => accounts.sign_out_session(user, session, caller.credential().id()).await?,
    }
    // The gateway checks the user's connections next, which reads this node's replica.
    core.services().catch_up_on(&[user]).await;
    Ok(BytesMut::new())
}

/// Signs out a minted token that cannot be revoked alone, as far as that is possible: its device's notifications end.
async fn stop_notifications(core: &LocalCore, caller: Caller) -> Result<(), RequestError> {
    let connected = device::cluster_devices(core, caller.user).await;
    let own = connected.iter().find(|device| device.connection == caller.connection.0 && !device.name.is_empty());
    let name = own.map(|device| device.name.as_str());
    core.services().devices.remove_without_session(caller.user, name).await?;
    if core.sequencer().level() >= Level::EIGHTH {
        // The gateway holds a token proof from before the upgrade, which does not identify the token.
        let why = "this connection was opened before the cluster's upgrade: reconnect, and sign out again";
        return Err(RequestError::new(Code::Unauthenticated, why));
    }
    Ok(())
}

pub(super) async fn sessions(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let accounts = &core.services().accounts;
    super::service::key::check_minter(core, caller).await?;
    if SessionCheckBody::is_in(&body) {
        accounts.check_session(parse::<SessionCheckBody>(body)?.about(caller)).await?;
        return Ok(BytesMut::new());
    }
    wait_for_account_read_barrier(core, caller.user).await?;
    let open = accounts.own_sessions(caller.user, caller.credential()).await?;
    Ok(encode(&session_list(open, caller.credential().id())))
}

/// Converts sessions to their protobuf message. `own` is the id of the caller's session or minted token.
pub(super) fn session_list(open: Vec<SessionSummary>, own: u64) -> proto::SessionList {
    let convert = |open: SessionSummary| {
        let (this, minted) = (open.has(own), !open.tokens.is_empty());
        let SessionSummary { session, expires, used, device, .. } = open;
        (
            proto::Session { session, expires_ms: expires.0, this, used_ms: used.0, minted },
            proto::SessionDevice { session, name: device.name, class: device.class.into(), client: device.client },
        )
    };
    let (sessions, devices) = open.into_iter().map(convert).unzip();
    proto::SessionList { sessions, devices }
}

/// Changes a password. A user must give the old password, and keeps their current session. An administrator needs no
/// password, and ends all of the user's sessions.
pub(super) async fn change_password(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ChangePassword { old, new, user } = parse(body)?;
    let accounts = &core.services().accounts;
    match caller.role {
        Role::Admin => accounts.reset_password(UserId(user), &new, 0).await?,
        _ => {
            let own = accounts.session_of(caller.user, caller.credential()).await?;
            accounts.change_password(caller.user, &old, &new, own).await?;
        }
    }
    Ok(BytesMut::new())
}

pub(super) async fn delete(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::DeleteAccount { password, erase, user } = parse(body)?;
    let user = if caller.role == Role::Admin { UserId(user) } else { caller.user };
    if caller.role != Role::Admin {
        require_owner(core, caller, &password).await?;
    }
    let (services, erase) = (core.services(), core.deletion().erases_messages(erase));
    match caller.role {
        Role::Admin => services.delete_account(user, erase).await?,
        _ => services.delete_own_account(user, erase).await?,
    }
    Ok(BytesMut::new())
}

/// Checks the proof that a step needs which cannot be undone: the user's password, if they have one.
pub(super) async fn require_owner(core: &LocalCore, caller: Caller, password: &str) -> Result<(), RequestError> {
    if password.is_empty() && token_suffices_to_delete(core, caller).await? {
        return Ok(());
    }
    check_credentials(core, caller.user, password).await
}

/// Whether the caller may delete their account without a password. A key that acts as the user may not.
async fn token_suffices_to_delete(core: &LocalCore, caller: Caller) -> Result<bool, RequestError> {
    if caller.role != Role::User || !core.services().deletes_without_password(caller.user).await? {
        return Ok(false);
    }
    if caller.session == 0 {
        super::service::key::check_minter_may_delete(core, caller.minter).await?;
    }
    Ok(true)
}

/// Checks that `given` is the user's password or, for users without one, a token from their external issuer.
async fn check_credentials(core: &LocalCore, user: UserId, given: &str) -> Result<(), RequestError> {
    let accounts = &core.services().accounts;
    match accounts.check_password(user, given).await {
        Err(fault) if fault.code == Code::BadCredentials => match core.issuers().identify(given).await {
            Ok(identity) => accounts.check_identity(user, &identity).await,
            // The token comes from an external issuer, but cannot be verified right now.
            Err(later) if later.code == Code::Busy => Err(later),
            Err(_) => Err(fault),
        },
        checked => checked,
    }
}

pub(super) async fn disable(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::DisableAccount = parse(body)?;
    let standing = if request.enable { AccountStatus::Good } else { AccountStatus::Disabled };
    core.services().relations.set_standing(UserId(request.user), standing).await?;
    Ok(BytesMut::new())
}

/// Finds the users with these names. A person may type any case, but a service key's names match exactly: to its backend,
/// another spelling may be another person.
pub(super) async fn users_named(
    core: &LocalCore,
    caller: Caller,
    names: &[String],
) -> Result<Vec<UserId>, RequestError> {
    let is_key = matches!(caller.role, Role::Service(_) | Role::ActAs(_));
    let found = core.services().accounts.find_names(names).await?;
    Ok(found.into_iter().filter(|(_, name)| !is_key || names.contains(name)).map(|(user, _)| user).collect())
}

pub(super) async fn find(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::FindUsers = parse(body)?;
    let sees_external_ids = matches!(caller.role, Role::Admin | Role::Service(_));
    if !sees_external_ids && !request.external_ids.is_empty() {
        let why = "external_ids needs an administrator's token, or a service key without Skein-Act-As";
        return Err(RequestError::new(Code::Forbidden, why));
    }
    let asked = request.names.len() + request.ids.len() + request.external_ids.len();
    let most = core.limits().find_users as usize;
    if asked > most {
        return Err(RequestError::new(
            Code::TooMany,
            format!("too many users: {asked} requested, at most {most} per request"),
        ));
    }
    let accounts = &core.services().accounts;
    let mut users = users_named(core, caller, &request.names).await?;
    users.extend(convert::users(request.ids));
    let external = accounts.find_by_external_ids(&request.external_ids).await?;
    users.extend(external.into_iter().flatten().map(|account| account.user));
    core.services().catch_up_on(&users).await;
    let users = accounts.find_ids(&users).await?;
    if !sees_external_ids {
        return Ok(encode(&proto::FoundUsers { users: users.into_iter().map(convert::user_ref).collect() }));
    }
    let ids: Vec<UserId> = users.iter().map(|(user, _)| *user).collect();
    let users = users.into_iter().zip(accounts.external_ids_of(&ids).await?);
    Ok(encode(&proto::FoundUsers { users: users.map(|(user, id)| convert::user_ref_for_backend(user, id)).collect() }))
}
