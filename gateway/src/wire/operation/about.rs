//! What the table says of an operation.

use fanout::Code;

/// Who may ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// Also somebody who has not said `hello`.
    Anybody,
    /// A signed-in user, and administrators.
    User,
    /// The holder of an administrator's token.
    Admin,
    /// Nobody: only servers push.
    Server,
}

impl Who {
    /// The same for people.
    pub fn words(self) -> &'static str {
        match self {
            Who::Anybody => "anybody",
            Who::User => "a signed-in user",
            Who::Admin => "an administrator",
            Who::Server => "only servers",
        }
    }

    /// The codes for who is somebody else.
    pub fn refuses(self) -> &'static [Code] {
        match self {
            Who::Anybody => &[],
            Who::User | Who::Server => &[Code::Unauthenticated, Code::SessionOver, Code::ScopeMissing],
            Who::Admin => &[Code::Unauthenticated, Code::Forbidden, Code::SessionOver],
        }
    }
}

/// The codes of every operation: what came is no request, not now, or something of ours has failed.
pub const ANY_REFUSES: &[Code] = &[
    Code::UnknownOperation,
    Code::BadBody,
    Code::BadField,
    Code::Busy,
    Code::NoSpace,
    Code::Draining,
    Code::Timeout,
    Code::ReadOnly,
    Code::Unavailable,
    Code::Internal,
    Code::Damaged,
];

/// What asking does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing: a node that only reads answers it, too.
    Reads,
    /// Asked twice it is done once: it names itself, or only moves forward.
    Repeats,
    /// What became of it must be known before it is asked again.
    Once,
}

/// What the table says of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct About {
    /// Its name in documents, logs and on the command line: `area.verb`.
    pub name: &'static str,
    /// The message that asks, or that is pushed.
    pub request: &'static str,
    /// The message that answers; a push has none.
    pub answer: Option<&'static str>,
    /// Who may ask.
    pub who: Who,
    /// What asking does.
    pub effect: Effect,
    /// The codes it refuses with beside [`ANY_REFUSES`] and those of [`Who::refuses`], ascending; also of single items of a batch.
    pub refuses: &'static [Code],
    /// The limits that a request may reach, by their names in the tables of limits; for every request those of frames and connections hold.
    pub limits: &'static [&'static str],
}
