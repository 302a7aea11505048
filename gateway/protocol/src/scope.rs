//! Scopes: the permissions of a bot's API key.
//!
//! Invariant: the scope that an operation requires is derived from its row in the operation table. A read-only
//! operation needs `read`. Any other operation needs the scope for the prefix of its name, such as `group` in
//! `group.dissolve`. Operations with a prefix that is not listed here are not available to bots.

use skein_model::{Code, RequestError};

use crate::operation::{Effect, Operation, Who};

/// A subset of a user's permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Scope {
    /// Receive deliveries, read data, and send receipts.
    Read = 1,
    /// Send messages and perform related operations.
    Send = 2,
    /// Create groups and change their members.
    Groups = 4,
    /// Allows managing the user's profile, friends and blocked users.
    People = 8,
}

impl Scope {
    /// All scopes.
    pub const ALL: [Scope; 4] = [Scope::Read, Scope::Send, Scope::Groups, Scope::People];

    /// The scope's name.
    pub fn name(self) -> &'static str {
        match self {
            Scope::Read => "read",
            Scope::Send => "send",
            Scope::Groups => "groups",
            Scope::People => "people",
        }
    }
}

/// A set of scopes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scopes(u8);

impl Scopes {
    /// Parses scope names.
    pub fn named<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Scopes, RequestError> {
        let mut scopes = Scopes::default();
        for name in names {
            let scope = Scope::ALL.into_iter().find(|scope| scope.name() == name);
            let all = || Scope::ALL.map(Scope::name).join(", ");
            scopes.0 |= scope
                .ok_or_else(|| RequestError::new(Code::BadField, format!("scopes: each must be one of {}", all())))?
                as u8;
        }
        Ok(scopes)
    }

    /// Decodes a bit mask, ignoring bits that only a newer version knows.
    pub fn from_bits(bits: u32) -> Scopes {
        Scopes(Scope::ALL.into_iter().map(|scope| scope as u8).filter(|bit| bits & u32::from(*bit) != 0).sum())
    }

    /// Returns this set of scopes as a bit mask.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// The scopes' names.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Scope::ALL.into_iter().filter(move |scope| self.contains_scope(*scope)).map(Scope::name)
    }

    fn contains_scope(self, scope: Scope) -> bool {
        self.0 & scope as u8 != 0
    }

    /// Checks that a key with these scopes may request an operation.
    pub fn check(self, operation: Operation) -> Result<(), RequestError> {
        let missing = match operation.for_bots() {
            ForBots::Always => return Ok(()),
            ForBots::With(_) if operation.shows_others() && !self.contains_scope(Scope::Read) => {
                format!("{} also needs a key with the scope {}", operation.name(), Scope::Read.name())
            }
            ForBots::With(scope) if self.contains_scope(scope) => return Ok(()),
            ForBots::With(scope) => format!("{} needs a key with the scope {}", operation.name(), scope.name()),
            ForBots::Never => format!("{} is not available to bots", operation.name()),
        };
        Err(RequestError::new(Code::ScopeMissing, missing))
    }
}

/// Whether bots may request an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForBots {
    /// A bot may use the operation with any API key, whatever the key's scopes.
    Always,
    /// A bot may request the operation only if its API key has this scope.
    With(Scope),
    /// Bots may never request the operation.
    Never,
}

impl Operation {
    /// Whether bots may request this operation.
    pub fn for_bots(self) -> ForBots {
        let about = self.about();
        let area = about.name.split('.').next().unwrap_or_default();
        match area {
            // Any bot API key may call `ListSessions`, because that call is used to check whether a key is valid.
            _ if about.who == Who::Anybody || self == Operation::ListSessions => ForBots::Always,
            // An owner's bots would multiply the owner's rate of reports.
            _ if matches!(self, Operation::ReportMessage | Operation::ReportGroup) => ForBots::Never,
            "token" => ForBots::Always,
            "account" | "device" | "bot" => ForBots::Never,
            _ if about.who != Who::User => ForBots::Never,
            _ if about.effect == Effect::Reads || self == Operation::SetInterest => ForBots::With(Scope::Read),
            "receipt" | "presence" | "keys" => ForBots::With(Scope::Read),
            "message" | "conversation" | "media" | "signal" | "call" => ForBots::With(Scope::Send),
            "group" => ForBots::With(Scope::Groups),
            "profile" | "friend" | "block" => ForBots::With(Scope::People),
            _ => ForBots::Never,
        }
    }

    /// Whether the operation lets a bot pass content that it can read on to other users. Such an operation also
    /// requires the `read` scope.
    pub fn shows_others(self) -> bool {
        self == Operation::ForwardMessages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_allows_only_its_scopes_and_no_account_operation() {
        let may = |names: &[&str], operation: &str| {
            let operation = Operation::from_name(operation).unwrap();
            Scopes::named(names.iter().copied()).unwrap().check(operation).is_ok()
        };
        for (scope, operations) in [
            ("read", ["message.history", "receipt.read", "group.members", "conversation.interest"]),
            ("send", ["message.send", "message.react", "conversation.typing", "media.create"]),
            ("groups", ["group.create", "group.kick", "group.set", "group.leave"]),
            ("people", ["profile.set", "friend.accept", "block.add", "friend.policy"]),
        ] {
            let others: Vec<&str> = Scope::ALL.map(Scope::name).into_iter().filter(|other| *other != scope).collect();
            for operation in operations {
                assert!(may(&[scope], operation) && !may(&others, operation), "{operation} needs {scope}");
            }
        }
        let all = Scope::ALL.map(Scope::name);
        for operation in ["account.password", "account.delete", "bot.key", "device.register", "admin.trim"] {
            assert!(!may(&all, operation), "{operation}");
        }
        assert!(may(&[], "account.sessions") && may(&[], "ping"));
        let forward = "message.forward";
        assert!(may(&["read", "send"], forward) && !may(&["read"], forward) && !may(&["send"], forward));
    }

    #[test]
    fn scopes_round_trip_through_names_and_bits() {
        for bits in 0..16 {
            let scopes = Scopes::from_bits(bits);
            assert_eq!(Scopes::named(scopes.names()), Ok(scopes));
            assert_eq!(u32::from(scopes.bits()), bits);
        }
        assert_eq!(Scopes::from_bits(u32::MAX).names().count(), 4);
        assert_eq!(Scopes::named(["write"]).unwrap_err().code, Code::BadField);
    }
}
