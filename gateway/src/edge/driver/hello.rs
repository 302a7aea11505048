//! Handlers for `hello` and `answer_ping`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use fanout::tail::Device;
use fanout::{Code, RequestError};
use logstore::id::{ConnectionId, ConversationId, HistoryId, UserId};
use sequencer::ShardTable;
use skein_protocol::capability;
use skein_protocol::limits::{CLIENT_CHARS_MAX, CURSOR_STEPS_MAX, DEVICE_BYTES_MAX};

use super::state_machine::Timeouts;
use crate::auth::Claims;
use crate::backend::{Caller, RequestId, SessionCheckBody};
use crate::edge::connection::feed::{Bounds, ClientCursor, Feed, Interest};
use crate::edge::connection::{Connection, ConnectionIdentity};
use crate::edge::session::{Gateway, count_admin_refusal, is_admin_token};
use crate::wire::body::{encode, parse};
use crate::wire::frame::{self, FLAG_PUSH, FLAG_RESPONSE, Header};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto, step};

/// How long to wait for confirmation that a client's sign-in session is still valid. If none arrives in time, the
/// client is admitted anyway, and the session is checked later.
pub(super) const SESSION_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client is told to wait before retrying when this node refuses it because the node is drained (out of
/// service).
const DRAINED_RETRY_AFTER: Duration = Duration::from_millis(500);
/// The capabilities this server supports. The `hello` reply lists those that both sides support.
const CAPABILITIES: &[&str] = &[
    capability::WITHOUT_RECEIPTS,
    capability::SPARSE_CURSOR,
    capability::THREADS,
    capability::ROOMS,
    capability::CALLS,
    capability::ENCRYPTION,
];

/// Answers a `hello` request. Returns the claims of the caller's token, or `None` if the request is refused.
pub(super) async fn answer(
    gateway: Arc<Gateway>,
    connection: Arc<Connection>,
    header: Header,
    body: Bytes,
) -> Option<Claims> {
    let in_flight = connection.begin(body.len());
    let began = Instant::now();
    let greeted = greet(&gateway, &connection, header, body).await;
    gateway.metrics().record_request(Operation::Hello, began.elapsed());
    RequestId { connection: connection.id(), number: header.request_id }.log(Operation::Hello, greeted.as_ref().err());
    match greeted {
        Ok(claims) => Some(claims),
        Err(fault) => {
            gateway.metrics().count_refusal(fault.code);
            in_flight.refuse(header.operation, header.request_id, &Operation::Hello.told(fault));
            None
        }
    }
}

/// Answers a `hello` without a token, if guests are allowed. Returns `None` for any other.
pub(super) fn greet_guest(
    gateway: &Gateway,
    connection: &Connection,
    header: Header,
    body: &Bytes,
) -> Option<Result<(), RequestError>> {
    let request: proto::Hello = gateway.limiter().config.guests.then(|| parse(body.clone()).ok())??;
    (request.token.is_empty() && !request.attach).then(|| {
        check(&request)?;
        if gateway.is_drained() {
            return Err(drained_error());
        }
        gateway.check_room_for_guests()?;
        connection.client().map_or(Ok(()), |client| client.admit_guest(Instant::now()))?;
        let reply = reply(gateway, connection, &request, (UserId(0), ""), &gateway.core().shard_table());
        connection.reply(header.operation, header.request_id, |out| out.extend_from_slice(&encode(&reply)));
        Ok(())
    })
}

fn drained_error() -> RequestError {
    RequestError::later(Code::Draining, "this node is drained: connect to another", DRAINED_RETRY_AFTER)
}

/// Signs a connection in, replies to its `hello`, and starts catch-up and live delivery if requested. Does none of this
/// if the sign-in session has ended.
pub(super) async fn greet(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    header: Header,
    body: Bytes,
) -> Result<Claims, RequestError> {
    let request: proto::Hello = parse(body)?;
    check(&request)?;
    let class = convert::device_class(request.device_class) as u32;
    let device = SessionCheckBody::of_device(&request.device, class, &request.client, request.attach);
    let authenticated = gateway.authenticate(connection, &request.token, &device, SESSION_CHECK_TIMEOUT).await;
    let (claims, is_known) = authenticated.inspect_err(|fault| {
        if is_admin_token(&request.token) {
            count_admin_refusal(fault);
        }
    })?;
    if gateway.must_connect_elsewhere(claims.user) {
        return Err(drained_error());
    }
    if request.attach {
        // With `attach` set, the connection subscribes to live delivery and receives records. It therefore needs
        // permission to read history.
        claims.role.check(Operation::History)?;
    }
    let conversations_max = gateway.limits().interest_conversations;
    let interest = request.interest.as_ref().map(|said| Interest::read(claims.user, said, conversations_max));
    let interest = interest.transpose()?.unwrap_or_default();
    let cursors = if request.attach {
        position_from_cursor(gateway, request.cursor.as_ref())?
    } else {
        DevicePosition::Cursor(ClientCursor::default())
    };
    let user = claims.user;
    connection.set_caller(Caller { connection: connection.id(), ..Caller::of(&claims) });
    let who = ConnectionIdentity { user, attached: request.attach, bodies: request.bodies };
    gateway.join(connection, who);
    if let Some(client) = connection.client() {
        client.sign_in(&claims, Instant::now());
    }
    let table = gateway.core().shard_table();
    let reply = reply(gateway, connection, &request, (user, &claims.name), &table);
    let has = |capability: &str| reply.capabilities.iter().any(|name| name == capability);
    connection.update(|shared| {
        shared.without_receipts = has(capability::WITHOUT_RECEIPTS);
        frame::encode(&mut shared.out, FLAG_RESPONSE, header.operation, header.request_id, &reply);
        if let DevicePosition::Otherwise(reset) = &cursors {
            frame::encode(&mut shared.out, FLAG_PUSH, Operation::CursorReset.number(), 0, reset);
        }
        if request.attach {
            let cursor = (cursors.into_cursor(), has(capability::SPARSE_CURSOR));
            let mut feed = new_feed(gateway, (connection.id(), user), table, cursor, &mut shared.out);
            feed.set_interest(interest, &mut shared.out);
            shared.feed = Some(Box::new(feed));
        }
    });
    if request.attach {
        let device = Arc::new(device_from_hello(gateway, connection, &claims, request));
        connection.set_device(device.clone());
        Arc::clone(gateway.core()).register_device(claims.user, device);
        gateway.catch_up(connection);
    }
    gateway.close_if_key_revoked(connection);
    if !is_known {
        gateway.close_if_session_ended(connection);
    }
    Ok(claims)
}

/// Creates a connection's delivery state. It starts with the user's home shard alone if that shard can list the others.
fn new_feed(
    gateway: &Gateway,
    (connection, user): (ConnectionId, UserId),
    table: Arc<ShardTable>,
    (cursor, is_sparse): (ClientCursor, bool),
    out: &mut BytesMut,
) -> Feed {
    let bounds = Bounds::new(gateway.limits());
    if gateway.core().uses_place_index() {
        let home = table.owner(ConversationId::system(user).bucket());
        return Feed::starting_at_home(connection, table, home, cursor, bounds).with_sparse_cursor(is_sparse);
    }
    let feed = Feed::new(connection, table, &cursor, bounds).with_sparse_cursor(is_sparse);
    feed.report_unfollowed_shards(&cursor, out);
    feed
}

fn device_from_hello(gateway: &Gateway, connection: &Connection, claims: &Claims, request: proto::Hello) -> Device {
    Device {
        gateway: gateway.id(),
        connection: connection.id(),
        name: request.device,
        class: convert::device_class(request.device_class),
        client: request.client.chars().take(CLIENT_CHARS_MAX).collect(),
        since: gateway.now(),
        in_background: false,
        address: connection.client().map(|client| client.ip()),
        signed_in: claims.signed_in,
    }
}

fn check(request: &proto::Hello) -> Result<(), RequestError> {
    // Version 0 means that the client omitted the field: protobuf and the JSON mapping both read an absent field as 0.
    if request.version == 0 {
        let message = format!("the field `version` of hello is missing or 0: set it to {}", frame::VERSION);
        return Err(RequestError::new(Code::BadVersion, message));
    }
    if request.version < u32::from(frame::VERSION) {
        return Err(RequestError::new(
            Code::BadVersion,
            format!("protocol version {} is not supported", request.version),
        ));
    }
    if request.device.len() > DEVICE_BYTES_MAX {
        return Err(RequestError::new(Code::BadField, format!("device is longer than {DEVICE_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn reply(
    gateway: &Gateway,
    connection: &Connection,
    request: &proto::Hello,
    (user, name): (UserId, &str),
    table: &ShardTable,
) -> proto::HelloReply {
    let limits = gateway.limits();
    let known = |name: &String| CAPABILITIES.contains(&name.as_str());
    proto::HelloReply {
        version: u32::from(frame::VERSION),
        capabilities: request.capabilities.iter().filter(|name| known(name)).cloned().collect(),
        user: user.0,
        name: name.to_owned(),
        connection: connection.id().0,
        server_time_ms: gateway.now().0,
        history: convert::id_bytes(gateway.history().0),
        slots: table.issued().into(),
        heartbeat_ms: Timeouts::new(limits).heartbeat().as_millis() as u64,
        frame_bytes_max: limits.frame_bytes as u32,
        batch_messages_max: limits.batch_messages as u32,
        text_bytes_max: limits.text_bytes as u32,
        attach_records: u32::try_from(limits.attach_records).unwrap_or(u32::MAX),
        web_push: gateway.web_push(),
    }
}

/// A device's sync position, according to the cursor that it sent in `hello`.
enum DevicePosition {
    /// The device's position in each shard's log.
    Cursor(ClientCursor),
    /// The device's sync cursor has another history id, so it comes from a different timeline of the data, for example
    /// from before a restore. The device must keep only the data that the `CursorReset` push lists, and the server
    /// sends it everything again.
    Otherwise(proto::CursorReset),
}

impl DevicePosition {
    fn into_cursor(self) -> ClientCursor {
        match self {
            DevicePosition::Cursor(cursor) => cursor,
            DevicePosition::Otherwise(_) => ClientCursor::default(),
        }
    }
}

fn position_from_cursor(gateway: &Gateway, cursor: Option<&proto::Cursor>) -> Result<DevicePosition, RequestError> {
    let Some(cursor) = cursor.filter(|cursor| !cursor.history.is_empty()) else {
        return Ok(DevicePosition::Cursor(ClientCursor::default()));
    };
    if cursor.steps.len() > CURSOR_STEPS_MAX {
        return Err(RequestError::new(
            Code::TooMany,
            format!("the cursor has more than {CURSOR_STEPS_MAX} steps (per-shard positions)"),
        ));
    }
    if HistoryId(convert::id16(&cursor.history, "cursor.history")?) != gateway.history() {
        // The device's sync cursor has another history id, so it comes from a different timeline of the cluster's data.
        // The current timeline does not continue any earlier one, so tell the device to discard all its data.
        let history = convert::id_bytes(gateway.history().0);
        return Ok(DevicePosition::Otherwise(proto::CursorReset { history, forks: Vec::new() }));
    }
    // A step for an unknown shard is no error, because the device may have heard of a split before this gateway.
    let steps = cursor.steps.iter().map(|one| (one.slot as usize, step::decode(one.value)));
    Ok(DevicePosition::Cursor(ClientCursor::new(steps.collect())))
}

pub(super) fn answer_ping(gateway: &Gateway, body: &Bytes) -> Result<BytesMut, RequestError> {
    let request: proto::Ping = parse(body.clone())?;
    Ok(encode(&proto::Pong { echo: request.echo, server_time_ms: gateway.now().0 }))
}
