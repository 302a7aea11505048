//! Handlers for requests about a user's devices, whichever nodes the devices are connected to.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::tail::{Device, GatewayId, Hint};
use fanout::{Code, RequestError, device_limits};
use logstore::id::{ConnectionId, ConversationId, UserId};
use sequencer::state::PushToken;

use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::handlers::concerned_nodes::{ask_all, peers_of_user};
use crate::backend::handlers::{Answer, wait_for_account_read_barrier};
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// How long devices take to come back after a split: the pause, and the spread of their reconnects.
const RECONNECT_AFTER_SPLIT: Duration = Duration::from_secs(4);

pub(crate) async fn list(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListDevices = parse(body)?;
    let user = target_user(caller, request.user)?;
    let mut devices = cluster_devices(core, user).await;
    for device in &mut devices {
        device.this_one = device.connection == caller.connection.0;
    }
    wait_for_account_read_barrier(core, user).await?;
    let woken = core.services().devices.list(user).await?.into_iter().map(to_push_device).collect();
    Ok(encode(&proto::DeviceList { devices, woken }))
}

pub(in crate::backend::handlers) fn to_push_device(
    PushToken { device, token, since, .. }: PushToken,
) -> proto::WokenDevice {
    proto::WokenDevice { name: device, provider: token.provider, since_ms: since.0 }
}

/// The user that a request applies to. Only administrators may name someone else.
fn target_user(caller: Caller, user: u64) -> Result<UserId, RequestError> {
    match (user, caller.role) {
        (0, _) => Ok(caller.user),
        (user, Role::Admin) => Ok(UserId(user)),
        (user, _) if UserId(user) == caller.user => Ok(caller.user),
        _ => Err(RequestError::new(Code::Forbidden, "only administrators can access other users' devices")),
    }
}

pub(in crate::backend::handlers) async fn cluster_devices(core: &LocalCore, user: UserId) -> Vec<proto::Device> {
    let mut devices = local_devices(core, user);
    let question = proto::ListDevices { user: user.0 };
    let others =
        ask_all::<_, proto::DeviceList>(core, peers_of_user(core, user), Operation::ListDevices, question).await;
    devices.extend(others.into_iter().filter_map(|(_, answer)| answer).flat_map(|answer| answer.devices));
    devices.sort_by_key(|device| (device.since_ms, device.connection));
    devices
}

fn local_devices(core: &LocalCore, user: UserId) -> Vec<proto::Device> {
    core.tails().presences().devices_of(user).iter().map(convert::device).collect()
}

/// Answers another node's request for a user's devices that are connected to this node.
pub(crate) fn list_devices_for_peer(core: &LocalCore, question: Bytes) -> Answer {
    let question: proto::ListDevices = parse(question)?;
    Ok(encode(&proto::DeviceList { devices: local_devices(core, UserId(question.user)), woken: Vec::new() }))
}

pub(crate) async fn close(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let mut request: proto::CloseDevices = parse(body)?;
    request.user = target_user(caller, request.user)?.0;
    request.limit = 0;
    if request.others && request.connection == 0 {
        request.connection = caller.connection.0;
    }
    let user = UserId(request.user);
    wait_for_devices_after_split(core, user).await;
    let connected = cluster_devices(core, user).await.into_iter();
    let (closing, staying): (Vec<Device>, Vec<Device>) = connected
        .map(|device| convert::device_of(device, GatewayId(0)))
        .partition(|device| matches_request(&request, device));
    let closed = close_devices_in_cluster(core, &request).await?;
    // A closed device is told that its session is over, so its tokens and notifications must end too.
    let closes_caller = closing.iter().any(|device| device.connection == caller.connection);
    let spared = if closes_caller { 0 } else { caller.credential().id() };
    let names = names_to_sign_out(&request, &closing, &staying);
    core.services().accounts.sign_out_devices(user, &names, spared).await?;
    Ok(encode(&proto::ClosedDevices { closed }))
}

/// A split of the user's home shard disconnects their devices, which must not let them escape being signed out.
async fn wait_for_devices_after_split(core: &LocalCore, user: UserId) {
    let home = core.sequencer().handle_of(ConversationId::system(user));
    if core.sequencer().shard_table().parent(home.id()).is_some() {
        tokio::time::sleep(RECONNECT_AFTER_SPLIT.saturating_sub(home.known_for())).await;
    }
}

/// The devices that a request leaves without a connection. A device that the request names need not be connected.
fn names_to_sign_out(request: &proto::CloseDevices, closing: &[Device], staying: &[Device]) -> Vec<String> {
    let named = (!request.others && request.connection == 0).then_some(&request.name);
    let names = closing.iter().map(|device| &device.name).chain(named);
    names.filter(|name| !name.is_empty() && staying.iter().all(|device| device.name != **name)).cloned().collect()
}

/// Closes the matching devices' connections wherever they are registered, and returns how many were closed. Fails if no
/// node of the user's shard could be asked.
async fn close_devices_in_cluster(core: &LocalCore, request: &proto::CloseDevices) -> Result<u32, RequestError> {
    let user = UserId(request.user);
    let peers = peers_of_user(core, user);
    let answers = ask_all::<_, proto::ClosedDevices>(core, peers, Operation::CloseDevices, request.clone()).await;
    let others: Vec<u32> = answers.into_iter().filter_map(|(_, answer)| Some(answer?.closed)).collect();
    let closed = close_matching_devices(core, request) + others.iter().sum::<u32>();
    let home = core.sequencer().handle_of(ConversationId::system(user));
    if others.is_empty() && home.local().is_none() {
        let why = "none of its nodes answered a request to close devices".to_owned();
        return Err(sequencer::Error::Unreachable { shard: home.id(), why }.into());
    }
    Ok(closed)
}

/// Handles another node's request to disconnect devices that are connected to this node.
pub(crate) fn close_devices_for_peer(core: &LocalCore, question: Bytes) -> Answer {
    Ok(encode(&proto::ClosedDevices { closed: close_matching_devices(core, &parse(question)?) }))
}

fn close_matching_devices(core: &LocalCore, request: &proto::CloseDevices) -> u32 {
    let devices = core.tails().presences().devices_of(UserId(request.user));
    let closing: Vec<Device> = devices.into_iter().filter(|device| matches_request(request, device)).collect();
    let why = match request.limit {
        0 => RequestError::new(Code::SessionOver, "this connection was closed from another device"),
        most => RequestError::new(
            Code::LimitReached,
            format!("closed because another device connected and the device limit is {most}"),
        ),
    };
    for device in &closing {
        // Mark the device offline first, because the client may be slow to read the close reason.
        core.tails().presences().go(UserId(request.user), device.gateway, device.connection, core.now());
        core.tails().tell_device(device, &Hint::Leave(why.clone()));
    }
    closing.len() as u32
}

fn matches_request(request: &proto::CloseDevices, device: &Device) -> bool {
    let is_it = device.connection == ConnectionId(request.connection);
    match () {
        () if request.others => !is_it,
        () if request.connection != 0 => is_it,
        () => request.name.is_empty() || device.name == request.name,
    }
}

/// Enforces the device limits, per class and in total, after a device connects. The newest devices are kept.
pub(crate) async fn enforce_device_limits(core: Arc<LocalCore>, user: UserId) {
    // Wait before enforcing the limit on a user's connected devices, because other devices' registrations may still be
    // in flight.
    tokio::time::sleep(DEVICE_LIMIT_DELAY).await;
    let newest_first = cluster_devices(&core, user).await.into_iter().rev();
    let devices: Vec<Device> = newest_first.map(|device| convert::device_of(device, GatewayId(0))).collect();
    for (connection, limit) in device_limits::connections_over_limit(&devices, core.limits()) {
        let closing = proto::CloseDevices { connection: connection.0, user: user.0, limit, ..Default::default() };
        if let Err(error) = close_devices_in_cluster(&core, &closing).await {
            tracing::debug!(%error, %user, "cannot close a connection that is over the device limit");
        }
    }
}

/// Delay before device limits are enforced. If two devices connect to two nodes at once, this is long enough for each
/// node to learn of the other device.
const DEVICE_LIMIT_DELAY: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use fanout::tail::DeviceClass;
    use logstore::id::TimeMs;

    use super::*;

    fn device(connection: u64, name: &str) -> Device {
        Device {
            gateway: GatewayId(1),
            connection: ConnectionId(connection),
            name: name.into(),
            class: DeviceClass::Web,
            client: "a browser".into(),
            since: TimeMs(5),
            in_background: true,
            address: Some([192, 0, 2, 1].into()),
            signed_in: TimeMs(3),
        }
    }

    #[test]
    fn a_close_request_selects_one_device_one_connection_all_others_or_all() {
        let phone = device(1, "phone");
        let means = |request: proto::CloseDevices| matches_request(&request, &phone);
        assert!(means(proto::CloseDevices::default()));
        assert!(means(proto::CloseDevices { name: "phone".into(), ..Default::default() }));
        assert!(!means(proto::CloseDevices { name: "desk".into(), ..Default::default() }));
        assert!(means(proto::CloseDevices { connection: 1, ..Default::default() }));
        assert!(!means(proto::CloseDevices { connection: 1, others: true, ..Default::default() }));
        assert!(means(proto::CloseDevices { connection: 2, others: true, ..Default::default() }));
    }

    #[test]
    fn only_a_named_device_that_keeps_no_connection_is_signed_out() {
        let others = proto::CloseDevices { others: true, ..Default::default() };
        let closing = [device(1, "phone"), device(2, "desk"), device(3, "")];
        assert_eq!(names_to_sign_out(&others, &closing, &[device(4, "desk")]), ["phone"]);
        let offline = proto::CloseDevices { name: "tablet".into(), ..Default::default() };
        assert_eq!(names_to_sign_out(&offline, &[], &closing), ["tablet"]);
    }

    #[test]
    fn a_device_round_trips_between_nodes() {
        let phone = device(1, "phone");
        assert_eq!(convert::device_of(convert::device(&phone), GatewayId(1)), phone);
    }
}
