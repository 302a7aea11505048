//! Encoding of account rows: the user and their sessions, name claims, and relations to other users.

use std::sync::Arc;

use bytes::BytesMut;
use logstore::id::{ClientMsgId, TimeMs, UserId};

use super::StateRow;
use super::contact::{put_person, read_person};
use crate::codec::{Fields, Malformed, Sink, layout, layouts, newtypes};
use crate::row::{
    Access, Credential, ExternalIdRow, LastSeenRow, NameRow, Peer, PhcMark, RelationRow, SessionDevice, SessionRow,
    SessionUse, UserRow,
};

/// The flags that say which optional parts follow in version 4 of a user's row.
const HAS_PERSON: u8 = 1;
const HAS_ACCESS: u8 = 2;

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
            access: None,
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
        self.sign_outs > 0 || self.access.is_some() || self.sessions.iter().any(|session| session.rotated > TimeMs(0))
    }

    fn put_parts(&self, out: &mut BytesMut) {
        out.u64(self.sign_outs);
        self.sessions.iter().for_each(|session| out.u64(session.rotated.0));
        out.u8(self.person.as_ref().map_or(0, |_| HAS_PERSON) | self.access.as_ref().map_or(0, |_| HAS_ACCESS));
        self.put_version_2_fields(out);
        if let Some(access) = &self.access {
            put_access(out, access);
        }
    }

    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.sign_outs = f.counter()?;
        for session in &mut self.sessions {
            session.rotated = TimeMs(f.u64()?);
        }
        let parts = f.u8()?;
        if parts & !(HAS_PERSON | HAS_ACCESS) != 0 {
            return f.expected("known flags for the parts of a user's row");
        }
        if parts & HAS_PERSON != 0 {
            self.read_version_2_fields(f)?;
        }
        if parts & HAS_ACCESS != 0 {
            self.access = Some(Arc::new(read_access(f)?));
        }
        Ok(())
    }
}

fn put_access(out: &mut BytesMut, access: &Access) {
    out.list(&access.uses, |out, one| {
        out.u64(one.session);
        out.u64(one.used.0);
        out.field(&one.device);
        out.list(&one.tokens, |out, token| out.u64(*token));
    });
    out.list(&access.revoked, |out, token| out.u64(*token));
}

fn read_access(f: &mut Fields<'_>) -> Result<Access, Malformed> {
    let uses = f.list(29, |f| {
        let (session, used, device) = (f.u64()?, TimeMs(f.u64()?), f.field()?);
        Ok(SessionUse { session, used, device, tokens: f.list(8, Fields::u64)? })
    })?;
    let access = Access { uses, revoked: f.list(8, Fields::u64)? };
    if access.is_well_formed() {
        Ok(access)
    } else {
        f.expected("sessions and ascending revocations within the limits")
    }
}

layout!(SessionDevice { name, class, client });

layouts! {
    Credential, unknown "a known kind of credential";
    since EIGHTH {
        0 => Credential::Session(session);
        1 => Credential::Minted { token, sign_outs };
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

impl StateRow for ExternalIdRow {
    fn put(&self, out: &mut BytesMut) {
        out.text(&self.id);
    }

    fn read(f: &mut Fields<'_>) -> Result<ExternalIdRow, Malformed> {
        Ok(ExternalIdRow { id: f.text()? })
    }
}

impl StateRow for LastSeenRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.at.0);
    }

    fn read(f: &mut Fields<'_>) -> Result<LastSeenRow, Malformed> {
        Ok(LastSeenRow { at: TimeMs(f.u64()?) })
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
