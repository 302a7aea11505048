//! Format levels: the version of the stored formats that a cluster uses.

use std::fmt;
use std::hash::{Hash, Hasher};

/// A format level: a version number of the stored formats. It is incremented by each release that writes data that
/// earlier releases cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(pub u16);

impl Level {
    /// The storage format version (level) of the first release, and of every shard that has not been upgraded.
    pub const FIRST: Level = Level(1);
    /// The first storage format level (version) after that of the initial release. From this level on, format levels
    /// are checked.
    pub const SECOND: Level = Level(2);
    /// The format level that adds privacy rules, avatars and Unicode-aware comparison.
    pub const THIRD: Level = Level(3);
    /// The format level that adds the backend API.
    pub const FOURTH: Level = Level(4);
    /// The format level that adds the audit log, and changes to the cluster's set of nodes.
    pub const FIFTH: Level = Level(5);
    /// The format level at which a node may hold only some of the shards.
    pub const SIXTH: Level = Level(6);
    /// The format level at which log time recovers from a wrong clock.
    pub const SEVENTH: Level = Level(7);
    /// The format level that adds what a public service needs, such as bans, reports and limits that do not run out.
    pub const EIGHTH: Level = Level(8);
    /// The format level at which shards can be split.
    pub const NINTH: Level = Level(9);
    /// The format level that adds streaming replies, and imports into existing conversations.
    pub const TENTH: Level = Level(10);
    /// The format level that adds threads, rooms, calls and encryption, and recognizes the retry of a request that wrote no record.
    pub const ELEVENTH: Level = Level(11);
    /// The format level at which files, quotes, tokens and restores keep the promises that messages keep.
    pub const TWELFTH: Level = Level(12);
    /// The highest format level that this build reads and writes.
    pub const NEWEST: Level = Level::TWELFTH;

    /// Whether this build supports this format level.
    pub fn is_known(self) -> bool {
        (Level::FIRST..=Level::NEWEST).contains(&self)
    }

    /// The format levels above this one, up to and including `last`, in ascending order.
    pub fn steps_to(self, last: Level) -> impl Iterator<Item = Level> {
        (self.0..last.0).map(|below| Level(below + 1))
    }

    /// Descriptions, for operators, of the features that this format level adds to the previous level.
    pub fn adds(self) -> &'static [&'static str] {
        match self {
            Level::SECOND => &[
                "a replica stops at a log entry that it cannot read instead of skipping it",
                "an erasure also removes copies of the user's text, such as quotes, forwards, nicknames and \
                     reactions",
            ],
            Level::THIRD => &[
                "a former member sees a group as it was when they left, and blocking a user also applies \
                     inside groups",
                "invitations and requests are cancelled when what they depend on ends, and group ownership \
                     passes to a person, never a bot",
                "names, reactions and tags compare equal if they differ only in their Unicode encoding",
                "users and groups can have uploaded avatars",
            ],
            Level::FOURTH => &[
                "service keys, with which a backend calls the HTTP API",
                "system messages to a user, a group or everyone",
                "a backend or an administrator can manage any group",
            ],
            Level::FIFTH => &[
                "nodes can be added, drained, removed and replaced while the cluster serves",
                "a replicated audit log of administrative actions",
            ],
            Level::SIXTH => &[
                "each shard can be placed on three or five of the nodes, so that more nodes carry more load",
                "an index of the shards on which each user has conversations",
            ],
            Level::SEVENTH => &[
                "message times, expiry and sessions recover as soon as a clock that was ahead is corrected",
                "nothing is deleted because of a jump of the clock until the new time has lasted for a day",
            ],
            Level::EIGHTH => &[
                "signing a device out also ends a token that a backend minted, and sessions name their devices",
                "groups can ban users, and users can report messages, users and groups",
                "recalls, and other counts that grow over the years, have no lifetime limit",
                "a backend can name users by external ids, and can suspend and delete them",
                "apps can store their own data on groups, members and messages, and pin messages in a 1:1",
            ],
            Level::NINTH => &["shards can be split while the cluster serves"],
            Level::TENTH => &[
                "bots and backends can stream a reply",
                "an import can add to conversations that already have messages",
                "the search index is kept across restarts",
            ],
            Level::ELEVENTH => &[
                "messages can be replies in a thread",
                "groups can be rooms that others watch",
                "users can call each other",
                "conversations can be encrypted end to end",
                "a late retry of a request that changed nothing does not undo a later change",
                "the reactions to removed messages, and the texts that a moderator removes, leave the disk",
            ],
            Level::TWELFTH => &[
                "a quote is stored without its text, and compaction drops the quoted texts of earlier levels",
                "a deletion or an erasure that has begun finishes by itself, and unused uploads of keys expire",
                "revoking a key also ends its push registrations and encryption devices",
                "a device notices if the server has started from an old disk",
                "blocks cover bots, and strangers see no presence, receipts or typing",
                "last-seen times and old unread mentions are kept",
            ],
            _ => &[],
        }
    }
}

impl Default for Level {
    fn default() -> Level {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Format level 1 adds nothing to the hash, so that replicas running the first release and replicas running this one
/// compute the same state digest.
impl Hash for Level {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if *self != Level::FIRST {
            self.0.hash(hasher);
        }
    }
}
