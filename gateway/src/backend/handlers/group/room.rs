//! Handlers that read a room. The gateway turns these reads into a watch.

use bytes::{Bytes, BytesMut};
use fanout::service::{RoomSender, WatchQuery, WatchedPage};
use fanout::{Code, RequestError};
use logstore::id::{ConnectionId, SeqId};
use prost::Message;
use skein_protocol::convert::group::room_to_wire;

use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::paging::put_record;
use crate::backend::local::LocalCore;
use crate::wire::body::parse;
use crate::wire::{convert, group, proto};

pub(crate) async fn watch(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    read_room(core, Some(caller), body).await
}

pub(crate) async fn watch_as_guest(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    if caller.connection != ConnectionId(0) {
        let why = "group.watch_as_guest is for gateways only: send hello without a token, and then group.watch";
        return Err(RequestError::new(Code::Forbidden, why));
    }
    read_room(core, None, body).await
}

async fn read_room(core: &LocalCore, watcher: Option<Caller>, body: Bytes) -> Answer {
    let request: proto::WatchGroup = parse(body)?;
    let query = WatchQuery {
        conversation: convert::conversation_id(&request.conversation)?,
        watcher: watcher.map(|caller| caller.user),
        after: SeqId(request.after_seq),
        limit: request.limit as usize,
        is_following: request.follow,
    };
    let messages = &core.services().messages;
    let watched = match watcher {
        Some(Caller { user, role: Role::Bot(_), .. }) => Box::pin(messages.watch_as_bot(user, query)).await?,
        _ => messages.watch(query).await?,
    };
    Ok(encode_watched(&query, watched))
}

fn encode_watched(query: &WatchQuery, watched: WatchedPage) -> BytesMut {
    let (mut out, (set, room)) = (BytesMut::new(), watched.settings);
    watched.page.records.iter().for_each(|record| put_record(&mut out, &watched.page, record));
    let rest = proto::Watched {
        conversation: convert::id_bytes(query.conversation.0),
        upto_seq: watched.upto.0,
        skipped: watched.skipped,
        senders: watched.senders.into_iter().map(sender_to_wire).collect(),
        restarted: watched.is_restart,
        room: Some(room_to_wire(room, group::set_to_wire(set))),
        opened_seq: watched.opened.0,
        head_seq: watched.page.head.0,
        essential_seqs: watched.essential.iter().filter(|_| query.is_following).map(|seq| seq.0).collect(),
        ..proto::Watched::default()
    };
    rest.encode_raw(&mut out);
    out
}

fn sender_to_wire(RoomSender { user, name, nickname, is_admin, is_bot }: RoomSender) -> proto::RoomSender {
    proto::RoomSender { user: user.0, name, nickname, admin: is_admin, bot: is_bot }
}
