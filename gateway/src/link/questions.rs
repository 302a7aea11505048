//! What a gateway asks of a core, and how it is answered.
//!
//! What always holds: nothing is done for a user before he is proved.

use std::sync::Arc;

use bytes::Bytes;
use fanout::service::{Outgoing, SendOutcome, check_message};
use fanout::tail::{Announcement, Hint, Listener, TailSink};
use fanout::{Code, Fault};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use logstore::id::{ConnectionId, LogIndex, UserId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::convert::{self, Malformed};
use super::followed::Followed;
use super::gateways::{Answering, Served, refused};
use super::proto::{self, answer, question};
use crate::auth::{PASS_BYTES, Turns};
use crate::connection::{ANSWER_WITHIN, Caller, put_back};
use crate::core::{Core, LocalCore, Missed, Unannounced};
use crate::session::Claims;
use crate::wire::convert as wire;
use crate::wire::operation::{Operation, Who};

/// Who is told what happens is told what this reads.
const IS_TOLD: Operation = Operation::History;

/// One stream of questions.
pub(super) struct Asking {
    pub(super) served: Arc<Served>,
    pub(super) followed: Arc<Followed>,
    /// Room for answers that are large.
    pub(super) attaching: Arc<Semaphore>,
    /// Of those who show a token.
    pub(super) checking: Arc<Turns>,
}

/// Answers to one question: none, one, or one in pieces.
pub(super) struct Answered {
    pub(super) answers: Vec<proto::Answer>,
    /// Given back when they have left.
    pub(super) room: (Answering, Option<OwnedSemaphorePermit>),
}

type Begun = BoxFuture<'static, Answered>;
type Whats = BoxFuture<'static, (Vec<answer::What>, Option<OwnedSemaphorePermit>)>;

impl Asking {
    /// Hands a question over; what it returns waits for the answer.
    pub(super) fn begin(&self, question: proto::Question) -> Result<Begun, Malformed> {
        let (number, answering) = (question.number, Answering::begin(&self.served));
        let answers: Whats = match question.what {
            None => one(ready(refused(&Fault::new(Code::UnknownOperation, "this core is older"))).boxed()),
            Some(question::What::Send(send)) => one(self.send(send)?),
            Some(question::What::Ask(ask)) => one(self.ask(ask)),
            Some(question::What::Announce(announce)) => self.announce(&announce)?,
            Some(question::What::AnnounceToAll(announce)) => one(ready(self.announce_to_all(announce)?).boxed()),
            Some(question::What::Detach(gone)) => {
                self.served.core.tails.detach(self.followed.id(), ConnectionId(gone.connection), UserId(gone.user));
                nothing()
            }
            Some(question::What::Here(here)) => {
                self.here(here)?;
                nothing()
            }
            Some(question::What::Resume(resume)) => {
                self.resume(resume)?;
                nothing()
            }
            Some(question::What::Forget(connection)) => {
                // Of a connection of another gateway this one has nothing to say.
                if self.followed.senders.lock().remove(&ConnectionId(connection)) {
                    self.served.core.forget(ConnectionId(connection));
                }
                nothing()
            }
        };
        let answers = answers.map(move |(whats, room)| Answered {
            answers: whats.into_iter().map(|what| proto::Answer { number, what: Some(what) }).collect(),
            room: (answering, room),
        });
        Ok(answers.boxed())
    }

    /// Proves a user, and that he may do what this operation does.
    fn prove(&self, user: UserId, proof: &[u8], operation: Operation) -> Result<(), Fault> {
        prove(&self.served.core, user, proof)?.0.role.check(operation)
    }

    fn send(&self, send: proto::Send) -> Result<BoxFuture<'static, answer::What>, Malformed> {
        let (sender, origin) = (UserId(send.sender), ConnectionId(send.origin));
        let mut messages = send.messages.into_iter().map(convert::outgoing).collect::<Result<Vec<_>, _>>()?;
        if let Err(fault) = self.prove(sender, &send.proof, Operation::Send) {
            return Ok(ready(refused(&fault)).boxed());
        }
        let refusals = self.take_out_what_is_never_right(sender, &mut messages);
        self.followed.senders.lock().insert(origin);
        let (reply, replied) = oneshot::channel();
        let done = move |outcomes: Vec<SendOutcome>| drop(reply.send(put_back(outcomes, refusals)));
        if messages.is_empty() {
            done(Vec::new());
        } else {
            self.served.core.send(sender, origin, messages, Box::new(done));
        }
        let answered = replied.map(|outcomes| match outcomes {
            Ok(outcomes) => answer::What::Sent(convert::sent(&outcomes)),
            Err(_) => refused(&Fault::new(Code::Internal, "a send was dropped")),
        });
        Ok(answered.boxed())
    }

    /// A gateway checks before it counts. Where its limits are wider than ours, what follows begins anew.
    fn take_out_what_is_never_right(&self, sender: UserId, messages: &mut Vec<Outgoing>) -> Vec<(usize, Fault)> {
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

    fn ask(&self, ask: proto::Ask) -> BoxFuture<'static, answer::What> {
        let number = u16::try_from(ask.operation).ok();
        let Some(operation) = number.and_then(Operation::from_number) else {
            let fault = Fault::new(Code::UnknownOperation, format!("no operation {}", ask.operation));
            return ready(refused(&fault)).boxed();
        };
        let core = self.served.core.clone();
        if ask.proof.len() <= PASS_BYTES {
            let asker = asker(&core, operation, &ask);
            return have_answered(core, operation, asker, ask.body);
        }
        // A token is signed, and signatures take longer to check than all else here.
        let checking = self.checking.clone();
        let answered = tokio::spawn(async move {
            let asker = checking.take(|| asker(&core, operation, &ask)).await;
            have_answered(core, operation, asker, ask.body).await
        });
        let failed = || refused(&Fault::new(Code::Internal, "a question failed"));
        answered.map(move |answered| answered.unwrap_or_else(|_| failed())).boxed()
    }

    fn here(&self, here: proto::Here) -> Result<(), Malformed> {
        let device = wire::device_of(here.device.ok_or(Malformed("a device"))?, self.followed.id());
        let (user, connection) = (UserId(here.user), device.connection);
        match self.prove(user, &here.proof, IS_TOLD) {
            Ok(_) => self.served.core.clone().here(user, Arc::new(device)),
            Err(fault) => self.followed.hint(&Hint::Leave(fault), &[connection]),
        }
        take_back_if_over(&self.served.core, &self.followed, connection, user);
        Ok(())
    }

    /// The answers are told with what is live, for they are only right behind what was told before them.
    fn resume(&self, mut resume: proto::Resume) -> Result<(), Malformed> {
        let mut passes = std::mem::take(&mut resume.passes).into_iter();
        let (positions, connections) = convert::resumed(resume)?;
        let is_proved = |(_, user): &(ConnectionId, UserId)| {
            let pass = passes.next().unwrap_or_default();
            self.prove(*user, &pass, IS_TOLD).is_ok()
        };
        let (connections, others): (Vec<_>, Vec<_>) = connections.into_iter().partition(is_proved);
        if !others.is_empty() {
            let others: Vec<ConnectionId> = others.into_iter().map(|(connection, _)| connection).collect();
            self.followed.hint(&Hint::Leave(unproved()), &others);
        }
        let (core, followed) = (self.served.core.clone(), self.followed.clone());
        tokio::spawn(async move {
            let resume = core.tails.take_over(followed.id(), &connections).await;
            for (shard, after) in positions {
                let (core, followed, resume) = (core.clone(), followed.clone(), resume.clone());
                tokio::spawn(async move { followed.resumed(shard, core.tails.resume(&resume, shard, after).await) });
            }
        });
        Ok(())
    }

    /// Who has missed nothing, as most after a moment without a network, needs no task and no room.
    fn announce_to_all(&self, announce: proto::AnnounceToAll) -> Result<answer::What, Malformed> {
        let (connection, user) = (ConnectionId(announce.connection), UserId(announce.user));
        let cursors = convert::entries(announce.cursors)?;
        if let Err(fault) = self.prove(user, &announce.proof, IS_TOLD) {
            return Ok(refused(&fault));
        }
        let (core, listener) = (&self.served.core, Listener { gateway: self.followed.id(), connection });
        let as_of = convert::positions(core.tails.announce_to_all(listener, user, &cursors));
        take_back_if_over(core, &self.followed, connection, user);
        Ok(answer::What::Unchanged(proto::Unchanged { as_of }))
    }

    fn announce(&self, announce: &proto::Announce) -> Result<Whats, Malformed> {
        let shard = convert::shard(announce.shard)?;
        if let Err(fault) = self.prove(UserId(announce.user), &announce.proof, IS_TOLD) {
            return Ok(one(ready(refused(&fault)).boxed()));
        }
        let announcement = Announcement {
            gateway: self.followed.id(),
            connection: ConnectionId(announce.connection),
            user: UserId(announce.user),
            cursor: LogIndex(announce.cursor),
            bodies: announce.bodies,
        };
        let (core, followed, attaching) = (self.served.core.clone(), self.followed.clone(), self.attaching.clone());
        // Seen through to its end, whatever becomes of the gateway: what is announced has to be taken back.
        let announcing = tokio::spawn(async move {
            let room = attaching.acquire_owned().await.ok();
            let answer = core.announce(shard, announcement).await;
            take_back_if_over(&core, &followed, announcement.connection, announcement.user);
            let answers = match answer {
                Ok(missed) => attached(missed),
                Err(Unannounced::Behind) => vec![answer::What::Behind(true)],
                Err(Unannounced::Refused(fault)) => vec![refused(&fault)],
            };
            (answers, room)
        });
        let failed = || (vec![refused(&Fault::new(Code::Internal, "an announcement failed"))], None);
        Ok(announcing.map(move |answered| answered.unwrap_or_else(|_| failed())).boxed())
    }
}

/// Questions have streams of their own: what one has entered may have come after its gateway was forgotten, and would stay for ever.
fn take_back_if_over(core: &LocalCore, followed: &Followed, connection: ConnectionId, user: UserId) {
    if followed.is_over() {
        core.tails.detach(followed.id(), connection, user);
    }
}

/// Proves a user by his token, for which there is a pass, or by that.
fn prove(core: &LocalCore, user: UserId, proof: &[u8]) -> Result<(Claims, Option<Bytes>), Fault> {
    let proved = core.tokens().verify_proof(proof, core.now())?;
    if proved.0.user == user { Ok(proved) } else { Err(unproved()) }
}

/// Who asks, if he may, and the pass for his token. What anybody may ask needs no proof.
fn asker(core: &LocalCore, operation: Operation, ask: &proto::Ask) -> Result<(Caller, Option<Bytes>), Fault> {
    let (who, connection) = (operation.about().who, ConnectionId(ask.connection));
    if who == Who::Anybody {
        return Ok((Caller { connection, ..Caller::NOBODY }, None));
    }
    let (claims, pass) = prove(core, UserId(ask.user), &ask.proof)?;
    claims.role.check(operation)?;
    Ok((Caller { connection, ..Caller::of(&claims) }, pass))
}

/// Has an operation answered for who asks; with the pass, if he has shown his token.
fn have_answered(
    core: Arc<LocalCore>,
    operation: Operation,
    asker: Result<(Caller, Option<Bytes>), Fault>,
    body: Bytes,
) -> BoxFuture<'static, answer::What> {
    let (caller, pass) = match asker {
        Ok(asker) => asker,
        Err(fault) => return ready(refused(&fault)).boxed(),
    };
    let what = move |answer| match (answer, pass) {
        (Ok(body), None) => answer::What::Body(body),
        (Ok(body), Some(pass)) => answer::What::Vouched(proto::Vouched { body, pass }),
        (Err(fault), _) => refused(&fault),
    };
    if let Some(answer) = core.answer_now(caller, operation, &body) {
        return ready(what(answer)).boxed();
    }
    // On a task of its own: it goes on while the gateway does not read.
    let answering = tokio::spawn(tokio::time::timeout(ANSWER_WITHIN, core.answer(caller, operation, body)));
    let late = || Fault::later(Code::Timeout, "no answer in time; its outcome is unknown", ANSWER_WITHIN / 10);
    answering.map(move |answer| what(answer.ok().and_then(Result::ok).unwrap_or_else(|| Err(late())))).boxed()
}

fn unproved() -> Fault {
    Fault::new(Code::Unauthenticated, "no token or pass was shown of whose this connection is said to be")
}

fn attached(missed: Missed) -> Vec<answer::What> {
    convert::attached(missed).into_iter().map(answer::What::Attached).collect()
}

fn one(answer: BoxFuture<'static, answer::What>) -> Whats {
    answer.map(|what| (vec![what], None)).boxed()
}

fn nothing() -> Whats {
    ready((Vec::new(), None)).boxed()
}
