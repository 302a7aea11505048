//! Converts accounts, names and relations between JSON lines and state rows.
//!
//! Invariant: cluster-specific state (open sessions, pending responses) is not exported. Sign-outs of minted tokens
//! are, because a cluster with the same signing key would accept those tokens again.

use std::sync::Arc;

use logstore::id::{ClientMsgId, TimeMs, UserId};
use sequencer::Malformed;
use sequencer::founding::CONTENT_INDEX;
use sequencer::state::{Access, ExternalIdRow, NameRow, Peer, Person, RelationRow, UserRow};
use serde::{Deserialize, Serialize};

use super::keys::AccountKeys;
use super::value::{Base64, HexId, Number};

/// The start of the keys in the table of names by which a plain import recognizes the accounts that it has created.
pub const PENDING_ACCOUNT_PREFIX: &str = "/0/p/";

/// An account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Account {
    /// The account's user id.
    pub user: Number,
    /// The account name.
    pub name: String,
    /// Password hash (argon2id, bcrypt or PBKDF2), or empty if the account has no password.
    pub password_phc: String,
    /// Creation time of the account.
    pub created_ms: u64,
    /// The user's profile, friends and blocked users, in the same binary encoding as the last part of a stored user
    /// row. Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub person: Option<Base64>,
    /// The minted tokens that have been signed out. Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub signed_out: Option<SignedOut>,
    /// The id by which a backend knows the user. Its key in the table of names has no line, and is derived on import.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub external_id: Option<String>,
    /// The identity and the devices for end-to-end encryption. Omitted if the account has never had any.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub keys: Option<Box<AccountKeys>>,
}

/// The minted tokens of an account that are no longer valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedOut {
    /// How many times all of them were signed out at once.
    pub all: u64,
    /// The ids of those that were signed out one by one since, in ascending order.
    pub tokens: Vec<Number>,
}

impl SignedOut {
    fn of(row: &UserRow) -> Option<SignedOut> {
        let tokens: Vec<Number> = row.access.as_ref()?.revoked.iter().copied().map(Number).collect();
        (row.sign_outs > 0 || !tokens.is_empty()).then_some(SignedOut { all: row.sign_outs, tokens })
    }

    /// Whether a user's row can hold these values.
    pub fn is_valid(&self) -> bool {
        self.all <= u64::from(u32::MAX) && self.access().is_well_formed()
    }

    fn access(&self) -> Access {
        Access { uses: Vec::new(), revoked: self.tokens.iter().map(|token| token.0).collect() }
    }
}

/// A claimed account name and its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Name {
    /// The name.
    pub name: String,
    /// The account that owns the name.
    pub user: Number,
    /// Id of the request that claimed the name.
    pub request: HexId,
    /// When the user claimed this user name, in milliseconds.
    pub claimed_ms: u64,
}

/// One user's side of a 1:1 conversation, as stored on the shard that holds their account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Relation {
    /// The user whose side of the 1:1 conversation this line describes.
    pub user: Number,
    /// The other user.
    pub peer: Number,
    /// Whether the other user's account exists.
    pub exists: bool,
}

impl Account {
    /// Builds the export line from a user row, leaving out the user's sessions.
    pub fn of(user: UserId, row: &UserRow, external_id: Option<String>, keys: Option<AccountKeys>) -> Account {
        let UserRow { name, password_phc, created, sessions: _, sign_outs: _, person, access: _ } = row;
        Account {
            user: Number(user.0),
            name: name.clone(),
            password_phc: password_phc.clone(),
            created_ms: created.0,
            person: person.as_ref().map(|person| Base64(person.encode())),
            signed_out: SignedOut::of(row),
            external_id,
            keys: keys.map(Box::new),
        }
    }

    /// Converts this line to a user row. The conversion is lossless if the line has passed verification.
    pub fn row(self) -> UserRow {
        let person = self.person().ok().flatten().map(Arc::new);
        let Account { user: _, name, password_phc, created_ms, person: _, signed_out, external_id: _, keys: _ } = self;
        let (created, sessions) = (TimeMs(created_ms), Vec::new());
        let sign_outs = signed_out.as_ref().map_or(0, |signed_out| signed_out.all);
        let access = signed_out.map(|signed_out| Arc::new(signed_out.access()));
        UserRow { name, password_phc, created, sessions, sign_outs, person, access }
    }

    /// The entry of the table of names that leads from the account's external id to the account.
    pub fn external_id_key(&self) -> Option<Name> {
        let name = ExternalIdRow::name_key(self.external_id.as_ref()?);
        Some(Name { name, user: Number(self.user.0), request: HexId(0), claimed_ms: self.created_ms })
    }

    /// Decodes the user's profile, friends and blocked users. They are marked as last changed by the import's first log
    /// entry.
    pub fn person(&self) -> Result<Option<Person>, Malformed> {
        let person = self.person.as_ref().map(|person| Person::decode(&person.0)).transpose()?;
        Ok(person.map(|person| person.as_of(CONTENT_INDEX)))
    }
}

impl Name {
    /// Builds an export's JSON line for an account name, from the row that reserves the name.
    pub fn of(name: String, row: &NameRow) -> Name {
        Name { name, user: Number(row.user.0), request: HexId(row.request.0), claimed_ms: row.claimed.0 }
    }

    /// Converts this export line to the state row that reserves the account name.
    pub fn row(&self) -> NameRow {
        let (user, request) = (UserId(self.user.0), ClientMsgId(self.request.0));
        NameRow { user, request, confirmed: true, claimed: TimeMs(self.claimed_ms) }
    }
}

impl Relation {
    /// Builds the export line from a relation row. Returns `None` if the shard is still checking whether the peer's
    /// account exists. The row is then left out, so the first request after an import starts that check again.
    pub fn of(user: UserId, peer: UserId, row: &RelationRow) -> Option<Relation> {
        let exists = match row.peer {
            Peer::Known => true,
            Peer::Unknown => false,
            Peer::Asked => return None,
        };
        Some(Relation { user: Number(user.0), peer: Number(peer.0), exists })
    }

    /// Converts this line of the export to a relation row: one user's stored relationship with another.
    pub fn row(&self) -> RelationRow {
        RelationRow { peer: if self.exists { Peer::Known } else { Peer::Unknown } }
    }
}
