//! Encoding of account rows: the user and their sessions, name claims, and relations to other users.

use std::sync::Arc;

use bytes::BytesMut;
use logstore::id::{ClientMsgId, TimeMs, UserId};

use super::StateRow;
use super::contact::{put_person, read_person};
use crate::codec::{Fields, Malformed, Sink, newtypes};
use crate::row::{NameRow, Peer, PhcMark, RelationRow, SessionRow, UserRow};

impl StateRow for UserRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.created.0);
        out.text(&self.name);
        out.text(&self.password_phc);
        out.list(&self.sessions, |out, session| {
            out.u64(session.session);
            out.put(&session.refresh_hash);
            out.put(&session.previous_hash);
            out.u64(session.expires.0);
        });
    }

    fn read(f: &mut Fields<'_>) -> Result<UserRow, Malformed> {
        Ok(UserRow {
            created: TimeMs(f.u64()?),
            name: f.text()?,
            password_phc: f.text()?,
            sessions: f.list(80, read_session)?,
            sign_outs: 0,
            person: None,
        })
    }

    fn has_version_2_fields(&self) -> bool {
        self.person.is_some()
    }

    fn put_version_2_fields(&self, out: &mut BytesMut) {
        if let Some(person) = &self.person {
            put_person(out, person);
        }
    }

    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.person = Some(Arc::new(read_person(f)?));
        Ok(())
    }

    fn has_parts(&self) -> bool {
        self.sign_outs > 0 || self.sessions.iter().any(|session| session.rotated > TimeMs(0))
    }

    fn put_parts(&self, out: &mut BytesMut) {
        out.u64(self.sign_outs);
        self.sessions.iter().for_each(|session| out.u64(session.rotated.0));
        out.option(self.person.as_deref(), put_person);
    }

    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.sign_outs = f.counter()?;
        for session in &mut self.sessions {
            session.rotated = TimeMs(f.u64()?);
        }
        self.person = f.option(read_person)?.map(Arc::new);
        Ok(())
    }
}

fn read_session(f: &mut Fields<'_>) -> Result<SessionRow, Malformed> {
    Ok(SessionRow {
        session: f.u64()?,
        refresh_hash: f.array("a hash")?,
        previous_hash: f.array("a hash")?,
        expires: TimeMs(f.u64()?),
        rotated: TimeMs(0),
    })
}

impl StateRow for NameRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.user.0);
        out.u128(self.request.0);
        out.bool(self.confirmed);
        out.u64(self.claimed.0);
    }

    fn read(f: &mut Fields<'_>) -> Result<NameRow, Malformed> {
        Ok(NameRow {
            user: UserId(f.u64()?),
            request: ClientMsgId(f.u128()?),
            confirmed: f.bool()?,
            claimed: TimeMs(f.u64()?),
        })
    }
}

impl StateRow for RelationRow {
    fn put(&self, out: &mut BytesMut) {
        out.u8(match self.peer {
            Peer::Asked => 1,
            Peer::Known => 2,
            Peer::Unknown => 3,
        });
    }

    fn read(f: &mut Fields<'_>) -> Result<RelationRow, Malformed> {
        let peer = match f.u8()? {
            1 => Peer::Asked,
            2 => Peer::Known,
            3 => Peer::Unknown,
            _ => return f.expected("a known status of the relation between two users"),
        };
        Ok(RelationRow { peer })
    }
}

newtypes!(PhcMark(u64));
