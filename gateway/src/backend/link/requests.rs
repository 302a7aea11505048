//! The core node's handlers for a gateway's requests (`Question` messages in `core.proto`).
//!
//! Invariant: nothing is done for a user until their credential has been verified. A link on the cluster port
//! needs no credentials, because the calling node has verified them.

use std::sync::Arc;

use bytes::Bytes;
use fanout::service::{Outgoing, SendOutcome, check_message};
use fanout::tail::{Hint, Subscription, TailSink};
use fanout::{Code, RequestError};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use logstore::id::{ConnectionId, LogIndex, UserId};
use sequencer::Level;
use skein_protocol::limits::ANSWER_WITHIN;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::convert::{self, MalformedMessage};
use super::live_queue::LiveQueue;
use super::proto::{self, answer, question};
use super::served_sources::ServedSources;
use super::server::{RequestGuard, ServerState, refusal_response};
use super::source_gate::SourceId;
use super::whole_node::WholeNodeLink;
use crate::auth::{Claims, Role, TOKEN_PROOF_BYTES, Throttle};
use crate::backend::local::{LocalCore, auditor};
use crate::backend::trace_context::set_parent;
use crate::backend::{Caller, Missed, RequestId, SubscribeError, merge_refusals, runs_where_device_is};
use crate::wire::convert as wire;
use crate::wire::operation::{Operation, Who};

/// A caller may receive live deliveries only if it is permitted to request this operation.
const OPERATION_REQUIRED_FOR_DELIVERY: Operation = Operation::History;

/// The core node's state for one stream of requests from a standalone gateway.
pub(super) struct RequestHandler {
    pub(super) served: Arc<ServerState>,
    pub(super) followed: Arc<LiveQueue>,
    /// The link's sources. `None` on a link that delivers all shards.
    pub(super) sources: Option<Arc<ServedSources>>,
    /// Limits how many large responses to the gateway may be in progress at once.
    pub(super) attaching: Arc<Semaphore>,
    /// Limits concurrent token verifications.
    pub(super) checking: Arc<Throttle>,
}

/// The response to one request, ready to send. It consists of no message, one message, or several messages that each
/// carry a part of it.
pub(super) struct ReadyResponse {
    pub(super) answers: Vec<proto::Answer>,
    /// The guard that counts the request as in progress, and the request's semaphore permit, if any. Both are released
    /// once the response has been sent.
    pub(super) room: (RequestGuard, Option<OwnedSemaphorePermit>),
}

type ResponseFuture = BoxFuture<'static, ReadyResponse>;
type ResponsePartsFuture = BoxFuture<'static, (Vec<answer::What>, Option<OwnedSemaphorePermit>)>;

impl RequestHandler {
    /// Dispatches a request, and returns a future for its response.
    pub(super) fn dispatch(&self, question: proto::Question) -> Result<ResponseFuture, MalformedMessage> {
        let (number, answering) = (question.number, RequestGuard::begin(&self.served));
        let answers: ResponsePartsFuture = match question.what {
            None => single_part_response(
                ready(refusal_response(&RequestError::new(
                    Code::UnknownOperation,
                    "this core node runs an older version that does not support the request",
                )))
                .boxed(),
            ),
            Some(question::What::Send(send)) => single_part_response(self.send(send)?),
            Some(question::What::Ask(ask)) => single_part_response(self.handle_operation(ask)),
            Some(question::What::Announce(announce)) => self.subscribe(&announce)?,
            Some(question::What::AnnounceToAll(announce)) => {
                single_part_response(ready(self.subscribe_to_all(announce)?).boxed())
            }
            Some(question::What::Detach(gone)) => {
                self.detach(&gone)?;
                no_response()
            }
            Some(question::What::OpenSource(open)) => single_part_response(self.required_sources()?.handle_open(open)),
            Some(question::What::CloseSource(source)) => {
                self.required_sources()?.close(SourceId(source));
                no_response()
            }
            Some(question::What::Here(here)) => {
                self.register_device(here)?;
                no_response()
            }
            Some(question::What::Resume(resume)) => {
                self.resume(resume)?;
                no_response()
            }
            Some(question::What::Forget(connection)) => {
                // Release the connection's send state only if the connection belongs to the gateway that is asking.
                if self.followed.senders.lock().remove(&ConnectionId(connection)) {
                    self.served.core.release_sender_state(ConnectionId(connection));
                }
                no_response()
            }
        };
        let answers = answers.map(move |(whats, room)| ReadyResponse {
            answers: whats.into_iter().map(|what| proto::Answer { number, what: Some(what) }).collect(),
            room: (answering, room),
        });
        Ok(answers.boxed())
    }

    /// Verifies a user's credential and their permission for `operation`. Returns the credential's role.
    fn authenticate(&self, user: UserId, proof: &[u8], operation: Operation) -> Result<Role, RequestError> {
        if self.served.is_for_peers {
            return Ok(Role::User);
        }
        let role = authenticate(&self.served.core, user, proof)?.0.role;
        role.check(operation).map(|()| role)
    }

    fn required_sources(&self) -> Result<&ServedSources, MalformedMessage> {
        self.sources.as_deref().ok_or(MalformedMessage("a request for a source on a link without sources"))
    }

    fn whole_node(&self) -> WholeNodeLink {
        WholeNodeLink { core: self.served.core.clone(), queue: self.followed.clone() }
    }

    fn detach(&self, gone: &proto::Detach) -> Result<(), MalformedMessage> {
        let (connection, user) = (ConnectionId(gone.connection), UserId(gone.user));
        let shards: Result<Vec<_>, _> = gone.shards.iter().copied().map(convert::decode_shard_id).collect();
        match &self.sources {
            Some(sources) => sources.detach(connection, user, shards?.into_iter()),
            None => self.whole_node().detach(connection, user),
        }
        Ok(())
    }

    fn send(&self, send: proto::Send) -> Result<BoxFuture<'static, answer::What>, MalformedMessage> {
        let (sender, origin) = (UserId(send.sender), ConnectionId(send.origin));
        let mut messages =
            send.messages.into_iter().map(convert::decode_outgoing_message).collect::<Result<Vec<_>, _>>()?;
        let role = match self.authenticate(sender, &send.proof, Operation::Send) {
            Ok(role) => role,
            Err(fault) => return Ok(ready(refusal_response(&fault)).boxed()),
        };
        if let Role::ActAs(_) = role {
            auditor::audit_send(&self.served.core, Caller { user: sender, role, ..Caller::NOBODY }, &messages);
        }
        let refusals = self.remove_invalid_messages(sender, &mut messages);
        self.followed.senders.lock().insert(origin);
        let (reply, replied) = oneshot::channel();
        let id = RequestId { connection: origin, number: send.request_id };
        let span = id.send_span();
        set_parent(&span, &send.traceparent);
        let done = move |outcomes: Vec<SendOutcome>| {
            let outcomes = merge_refusals(outcomes, refusals);
            id.log_send(&span, &outcomes);
            drop(reply.send(outcomes));
        };
        if messages.is_empty() {
            done(Vec::new());
        } else if let Role::Bot(_) = role {
            self.served.core.services().messages.send_as_bot(sender, origin, messages, Box::new(done));
        } else {
            self.served.core.send(sender, origin, messages, Box::new(done));
        }
        let answered = replied.map(|outcomes| match outcomes {
            Ok(outcomes) => answer::What::Sent(convert::encode_send_outcomes(&outcomes)),
            Err(_) => refusal_response(&RequestError::new(
                Code::Internal,
                "the core node dropped the send request without reporting a result",
            )),
        });
        Ok(answered.boxed())
    }

    /// Removes invalid messages from a send request. A gateway validates messages before it assigns their sequence
    /// numbers, so invalid ones arrive only if the gateway's limits are looser than this node's. A removal leaves a gap
    /// in the numbers, so the messages after it must be resent in a new send epoch (a new run of ordered sends).
    fn remove_invalid_messages(&self, sender: UserId, messages: &mut Vec<Outgoing>) -> Vec<(usize, RequestError)> {
        let (mut refusals, mut position) = (Vec::new(), 0);
        messages.retain(|message| {
            let fault = check_message(self.served.core.limits(), sender, message);
            let is_right = fault.is_none();
            refusals.extend(fault.map(|fault| (position, fault)));
            position += 1;
            is_right
        });
        refusals
    }

    fn handle_operation(&self, ask: proto::Ask) -> BoxFuture<'static, answer::What> {
        let number = u16::try_from(ask.operation).ok();
        let Some(operation) = number.and_then(Operation::from_number) else {
            return ready(refusal_response(&crate::backend::unknown_operation(ask.operation))).boxed();
        };
        let core = self.served.core.clone();
        if self.served.is_for_peers {
            return run_operation(core, operation, caller_on_peer(operation, &ask), ask);
        }
        if ask.proof.len() <= TOKEN_PROOF_BYTES {
            let asker = authorized_caller(&core, operation, &ask);
            return run_operation(core, operation, asker, ask);
        }
        // Verify the token in a separate task, because checking its signature takes longer than anything else here.
        let checking = self.checking.clone();
        let answered = tokio::spawn(async move {
            let asker = checking.run(|| authorized_caller(&core, operation, &ask)).await;
            run_operation(core, operation, asker, ask).await
        });
        let failed = || refusal_response(&RequestError::new(Code::Internal, "the request failed on the core node"));
        answered.map(move |answered| answered.unwrap_or_else(|_| failed())).boxed()
    }

    fn register_device(&self, here: proto::Here) -> Result<(), MalformedMessage> {
        let device = wire::device_of(here.device.ok_or(MalformedMessage("a device"))?, self.followed.id());
        let (user, connection) = (UserId(here.user), device.connection);
        if let Err(fault) = self.authenticate(user, &here.proof, OPERATION_REQUIRED_FOR_DELIVERY) {
            self.followed.hint(&Hint::Leave(fault), &[connection]);
            return Ok(());
        }
        let core = self.served.core.clone();
        if let Some(sources) = &self.sources {
            // If the source has closed, the gateway registers the device at the next one.
            if let Some((_, home)) = sources.get(convert::decode_shard_id(here.home)?) {
                core.register_device(user, home.adopt_device(user, &device));
            }
            return Ok(());
        }
        self.whole_node().register_device(user, device);
        Ok(())
    }

    /// Resumes delivery to connections that fail over from another core node. Each shard's confirmation that delivery
    /// has resumed is sent on the same stream as the live deliveries, because it must not overtake the deliveries
    /// before it.
    fn resume(&self, mut resume: proto::Resume) -> Result<(), MalformedMessage> {
        let mut passes = std::mem::take(&mut resume.passes).into_iter();
        let (positions, connections) = convert::decode_resume_request(resume)?;
        let is_proved = |(_, user): &(ConnectionId, UserId)| {
            let pass = passes.next().unwrap_or_default();
            self.authenticate(*user, &pass, OPERATION_REQUIRED_FOR_DELIVERY).is_ok()
        };
        let (connections, others): (Vec<_>, Vec<_>) = connections.into_iter().partition(is_proved);
        if !others.is_empty() {
            let others: Vec<ConnectionId> = others.into_iter().map(|(connection, _)| connection).collect();
            self.followed.hint(&Hint::Leave(unauthenticated_error()), &others);
        }
        match &self.sources {
            Some(sources) => sources.resume(connections, positions),
            None => drop(tokio::spawn(self.whole_node().resume(connections, positions))),
        }
        Ok(())
    }

    /// Subscribes a connection to all shards at once. This is the fast path for connections that missed nothing, as is
    /// usual after a brief network outage. It spawns no task and does not wait for a concurrency permit.
    fn subscribe_to_all(&self, announce: proto::AnnounceToAll) -> Result<answer::What, MalformedMessage> {
        let (connection, user) = (ConnectionId(announce.connection), UserId(announce.user));
        let cursors = convert::decode_cursors(announce.cursors)?;
        if let Err(fault) = self.authenticate(user, &announce.proof, OPERATION_REQUIRED_FOR_DELIVERY) {
            return Ok(refusal_response(&fault));
        }
        let unchanged = match &self.sources {
            Some(sources) => sources.subscribe_to_all(connection, user, cursors),
            None => self.whole_node().subscribe_to_all(connection, user, cursors),
        };
        Ok(answer::What::Unchanged(proto::Unchanged { as_of: convert::encode_cursors(unchanged) }))
    }

    fn subscribe(&self, announce: &proto::Announce) -> Result<ResponsePartsFuture, MalformedMessage> {
        let (shard, term) = (convert::decode_shard_id(announce.shard)?, convert::decode_term(announce.term)?);
        if let Err(fault) = self.authenticate(UserId(announce.user), &announce.proof, OPERATION_REQUIRED_FOR_DELIVERY) {
            return Ok(single_part_response(ready(refusal_response(&fault)).boxed()));
        }
        let subscription = Subscription {
            gateway: self.followed.id(),
            connection: ConnectionId(announce.connection),
            user: UserId(announce.user),
            cursor: LogIndex(announce.cursor),
            bodies: announce.bodies,
        };
        let (core, whole_node, attaching) = (self.served.core.clone(), self.whole_node(), self.attaching.clone());
        let sources = self.sources.clone();
        // Subscribe in a separate task, which runs to completion even if the gateway disconnects. If the gateway does
        // disconnect, that task must undo the subscription.
        let announcing = tokio::spawn(async move {
            let room = attaching.acquire_owned().await.ok();
            let answer = match sources {
                Some(sources) => sources.subscribe(&core, shard, subscription, term).await,
                None => whole_node.subscribe(shard, subscription).await,
            };
            let answers = match answer {
                Ok(missed) => subscription_response_parts(missed),
                Err(SubscribeError::NotInLog) => vec![answer::What::Behind(true)],
                Err(SubscribeError::Refused(fault)) => vec![refusal_response(&fault)],
            };
            (answers, room)
        });
        let failed = || {
            (
                vec![refusal_response(&RequestError::new(
                    Code::Internal,
                    "the core node failed to set up the subscription",
                ))],
                None,
            )
        };
        Ok(announcing.map(move |answered| answered.unwrap_or_else(|_| failed())).boxed())
    }
}

/// Verifies that a credential belongs to `user`. The credential is either a token or a proof that a token was verified
/// earlier. If it is a token, also returns a proof for later use.
fn authenticate(core: &LocalCore, user: UserId, proof: &[u8]) -> Result<(Claims, Option<Bytes>), RequestError> {
    let proved = if core.sequencer().level() >= Level::EIGHTH {
        core.tokens().verify_proof(proof, core.now())?
    } else {
        core.tokens().verify_proof_below_level_8(proof, core.now())?
    };
    if proved.0.user == user { Ok(proved) } else { Err(unauthenticated_error()) }
}

/// Authenticates and authorizes the caller. Also returns a proof that the caller's token has been verified. Public
/// operations need no credential.
fn authorized_caller(
    core: &LocalCore,
    operation: Operation,
    ask: &proto::Ask,
) -> Result<(Caller, Option<Bytes>), RequestError> {
    let (who, connection) = (operation.about().who, ConnectionId(ask.connection));
    if who == Who::Anybody {
        return Ok((Caller { connection, ..Caller::NOBODY }, None));
    }
    let (claims, pass) = authenticate(core, UserId(ask.user), &ask.proof)?;
    claims.role.check(operation)?;
    Ok((Caller { connection, ..Caller::of(&claims) }, pass))
}

/// Returns the caller that another node has authenticated and authorized. A node runs every other operation itself.
fn caller_on_peer(operation: Operation, ask: &proto::Ask) -> Result<(Caller, Option<Bytes>), RequestError> {
    if !runs_where_device_is(Caller::NOBODY.role, operation) {
        let what = format!("{} cannot be sent over the cluster port", operation.name());
        return Err(RequestError::new(Code::UnknownOperation, what));
    }
    let (user, connection) = (UserId(ask.user), ConnectionId(ask.connection));
    Ok((
        Caller {
            user,
            connection,
            session: ask.session,
            sign_outs: ask.sign_outs,
            minted: ask.minted,
            ..Caller::NOBODY
        },
        None,
    ))
}

/// Runs an operation for the caller. If the request carried a token, the response includes a proof that the token was
/// verified. The gateway can send that proof instead of the token in later requests.
fn run_operation(
    core: Arc<LocalCore>,
    operation: Operation,
    asker: Result<(Caller, Option<Bytes>), RequestError>,
    ask: proto::Ask,
) -> BoxFuture<'static, answer::What> {
    let (id, body) = (RequestId { connection: ConnectionId(ask.connection), number: ask.request_id }, ask.body);
    let (caller, pass) = match asker {
        Ok(asker) => asker,
        Err(fault) => {
            id.log(operation, Some(&fault));
            return ready(refusal_response(&fault)).boxed();
        }
    };
    let what = move |answer| match (answer, pass) {
        (Ok(body), None) => answer::What::Body(body),
        (Ok(body), Some(pass)) => answer::What::Vouched(proto::Vouched { body, pass }),
        (Err(fault), _) => refusal_response(&fault),
    };
    if let Some(answer) = core.answer_now(caller, operation, &body) {
        id.log(operation, answer.as_ref().err());
        return ready(what(answer)).boxed();
    }
    // Run the operation on a separate task, so that it makes progress even while the gateway is not reading responses.
    let span = id.span(operation);
    set_parent(&span, &ask.traceparent);
    let answering = id.trace(span, core.answer(caller, operation, body));
    let answering = tokio::spawn(tokio::time::timeout(ANSWER_WITHIN, answering));
    let late =
        || RequestError::later(Code::Timeout, "the request timed out; its outcome is unknown", ANSWER_WITHIN / 10);
    answering.map(move |answer| what(answer.ok().and_then(Result::ok).unwrap_or_else(|| Err(late())))).boxed()
}

fn unauthenticated_error() -> RequestError {
    RequestError::new(Code::Unauthenticated, "the gateway presented no valid token or proof for this connection's user")
}

fn subscription_response_parts(missed: Missed) -> Vec<answer::What> {
    convert::encode_subscription_response(missed).into_iter().map(answer::What::Attached).collect()
}

fn single_part_response(answer: BoxFuture<'static, answer::What>) -> ResponsePartsFuture {
    answer.map(|what| (vec![what], None)).boxed()
}

fn no_response() -> ResponsePartsFuture {
    ready((Vec::new(), None)).boxed()
}
