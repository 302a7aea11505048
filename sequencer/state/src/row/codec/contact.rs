//! Encoding of the `Person` in a user's row: their status, privacy settings, profile and contacts.
//!
//! Invariants: re-encoding a decoded value yields the same bytes, and contacts are in ascending order.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use logstore::id::{LogIndex, TimeMs, UserId};

use super::bot::{put_bots, read_bots};
use crate::codec::{Field, Fields, ImpliedValue, Malformed, Sink, Tagged, layout, layouts};
use crate::row::{AccountStatus, Bots, Contact, Friendship, Person, Profile, WhoMayWrite, WhoSees};

/// Flag in the privacy settings byte, above the bits for write policy and presence visibility. If it is set, the
/// account's bot data follows the other fields.
const HAS_BOTS: u8 = 1 << 4;
/// Flag in the same byte (level 12). If it is set, the list of blocked bots comes last.
const HAS_BLOCKED_BOTS: u8 = 1 << 5;
/// Flags in the byte that stores a contact's friendship state. `STARRED` marks a starred contact. `TAGGED` means that a
/// list of tags follows the contact's other fields.
const STARRED: u8 = 4;
const TAGGED: u8 = 8;

/// Writes the `Person` part of a user's row. The setting for who sees the user's presence shares a byte with the
/// setting for who may write to them. It uses higher bits, which are zero in old rows.
pub(super) fn put_person(out: &mut impl Sink, person: &Person) {
    out.field(&person.standing);
    let has_bots = if person.bots == Bots::Nothing { 0 } else { HAS_BOTS };
    let has_blocked_bots = if person.blocked_bots.is_empty() { 0 } else { HAS_BLOCKED_BOTS };
    out.u8(person.policy.tag() | (person.seen_by.tag() << 2) | has_bots | has_blocked_bots);
    out.field(&person.profile);
    out.u64(person.forgotten.0);
    out.count(person.contacts.len());
    for (peer, contact) in &person.contacts {
        out.u64(peer.0);
        put_contact(out, contact);
    }
    put_bots(out, &person.bots);
    if has_blocked_bots != 0 {
        out.count(person.blocked_bots.len());
        for (bot, owner) in &person.blocked_bots {
            out.u64(bot.0);
            out.u64(owner.0);
        }
    }
}

/// Decodes the `Person` part of a user's row: the account status, privacy settings, profile and contacts.
pub(super) fn read_person(f: &mut Fields<'_>) -> Result<Person, Malformed> {
    let (standing, others) = (f.field()?, f.u8()?);
    let policy = decode_packed_tag(f, others & 3)?;
    let seen_by = decode_packed_tag(f, (others & !(HAS_BOTS | HAS_BLOCKED_BOTS)) >> 2)?;
    let (profile, forgotten) = (f.field()?, LogIndex(f.u64()?));
    let contacts = f.list(34, |f| Ok((UserId(f.u64()?), read_contact(f)?)))?;
    if !contacts.windows(2).all(|pair| pair[0].0 < pair[1].0) || contacts.len() > Person::CONTACTS_MAX {
        return f.expected("contacts in ascending order");
    }
    let bots = if others & HAS_BOTS == 0 { Bots::Nothing } else { read_bots(f)? };
    let blocked_bots = if others & HAS_BLOCKED_BOTS == 0 { BTreeMap::new() } else { read_blocked_bots(f)? };
    let contacts = BTreeMap::from_iter(contacts);
    Ok(Person { standing, policy, seen_by, profile, forgotten, contacts, bots, blocked_bots })
}

fn read_blocked_bots(f: &mut Fields<'_>) -> Result<BTreeMap<UserId, UserId>, Malformed> {
    let bots = f.list(16, |f| Ok((UserId(f.u64()?), UserId(f.u64()?))))?;
    if !(1..=Person::BLOCKED_BOTS_MAX).contains(&bots.len()) || !bots.is_sorted_by(|one, next| one.0 < next.0) {
        return f.expected("at least one blocked bot, in ascending order");
    }
    Ok(BTreeMap::from_iter(bots))
}

impl Person {
    /// Encodes this `Person` in the form in which it is stored at the end of a user's state row.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_person(&mut out, self);
        out.freeze()
    }

    /// Decodes a `Person` (a user's status, privacy settings, profile and contacts) from the bytes that
    /// [`Person::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Person, Malformed> {
        let mut f = Fields::new(bytes, 0);
        let person = read_person(&mut f)?;
        f.finish()?;
        Ok(person)
    }
}

impl Field for Contact {
    fn write_to(&self, out: &mut impl Sink) {
        put_contact(out, self);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Contact, Malformed> {
        read_contact(f)
    }
}

fn put_contact(out: &mut impl Sink, contact: &Contact) {
    let starred = if contact.is_starred { STARRED } else { 0 };
    let tagged = if contact.tags.is_empty() { 0 } else { TAGGED };
    out.u8(contact.friendship.tag() | starred | tagged);
    out.bool(contact.is_blocked);
    out.text(&contact.remark);
    out.text(&contact.greeting);
    out.u64(contact.since.0);
    out.u64(contact.changed_at.0);
    if tagged != 0 {
        out.list(&contact.tags, |out, tag| out.text(tag));
    }
}

/// Decodes a stored contact. The flags for "starred" and "has tags" use bits that are zero in rows written before those
/// features existed.
fn read_contact(f: &mut Fields<'_>) -> Result<Contact, Malformed> {
    let flags = f.u8()?;
    Ok(Contact {
        friendship: decode_packed_tag(f, flags & !(STARRED | TAGGED))?,
        is_starred: flags & STARRED != 0,
        is_blocked: f.bool()?,
        remark: f.text()?,
        greeting: f.text()?,
        since: TimeMs(f.u64()?),
        changed_at: LogIndex(f.u64()?),
        tags: if flags & TAGGED != 0 { read_tags(f)? } else { Vec::new() },
    })
}

fn read_tags(f: &mut Fields<'_>) -> Result<Vec<String>, Malformed> {
    let tags = f.list(4, Fields::text)?;
    if !tags.is_empty() && Contact::are_tags(&tags) {
        Ok(tags)
    } else {
        f.expected("at least one tag, in ascending order")
    }
}

layouts! {
    Friendship;
    since FIRST {
        0 => Friendship::Nothing;
        1 => Friendship::Asked;
        2 => Friendship::Invited;
        3 => Friendship::Friends;
    }
}

/// Decodes an enum value whose tag the caller has already read, because the tag is stored in the same byte as some
/// flags.
fn decode_packed_tag<T: Tagged>(f: &mut Fields<'_>, tag: u8) -> Result<T, Malformed> {
    T::read_layout(tag, f)?.map_or_else(|| f.expected("a known enum tag"), Ok)
}

layout!(Profile { nickname, avatar, bio, extra });

layouts! {
    AccountStatus, unknown "a known account status";
    since FIRST {
        0 => AccountStatus::Good;
        1 => AccountStatus::Disabled;
        2 => AccountStatus::Deleted;
        3 => AccountStatus::Leaving { erase: ImpliedValue(false) } if !*erase;
        4 => AccountStatus::Leaving { erase: ImpliedValue(true) };
    }
}

layouts! {
    WhoMayWrite, unknown "a known setting for who may message the user";
    since FIRST {
        0 => WhoMayWrite::Everyone;
        1 => WhoMayWrite::Friends;
        2 => WhoMayWrite::Nobody;
    }
}

layouts! {
    WhoSees, unknown "a known presence visibility setting";
    since FIRST {
        0 => WhoSees::WhoMayWrite;
        1 => WhoSees::Friends;
        2 => WhoSees::Nobody;
    }
}
