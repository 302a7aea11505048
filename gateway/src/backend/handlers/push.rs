//! Handlers that register a device for push notifications, and remove it.

use bytes::{Bytes, BytesMut};
use sequencer::Token;

use super::Answer;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::parse;
use crate::wire::proto;

pub(super) async fn register(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::RegisterDevice { device, provider, token } = parse(body)?;
    let session = core.services().accounts.session_of(caller.user, caller.credential()).await?;
    let minter = super::service::key::key_behind(caller);
    core.services().devices.register(caller.user, session, minter, device, Token { provider, token }).await?;
    Ok(BytesMut::new())
}

pub(super) async fn remove(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::RemoveDevice = parse(body)?;
    core.services().devices.remove(caller.user, request.device).await?;
    Ok(BytesMut::new())
}
