//! The values of the operation table's `service_scope` column.

/// A permission of a service key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
#[non_exhaustive]
pub enum ServiceScope {
    /// Allows the service key to run any user operation on behalf of any user.
    ActAs = 1,
    /// Create, list and search users.
    Users = 2,
    /// Issue access tokens for users.
    Tokens = 4,
    /// Manage any group.
    Groups = 8,
    /// Read and search any conversation, with its messages' files and earlier versions, and recall its messages.
    Moderation = 16,
    /// Send system messages.
    System = 32,
    /// Use the admin page: inspect the cluster, its users and its audit log, and withdraw access.
    Operator = 64,
    /// Suspend, delete and erase users, and set their passwords and external ids.
    Accounts = 128,
    /// Read and resolve users' reports, and remove anything that a user has shown to others.
    Reports = 256,
}

impl ServiceScope {
    /// All scopes.
    pub const ALL: &'static [ServiceScope] = &[
        ServiceScope::ActAs,
        ServiceScope::Users,
        ServiceScope::Tokens,
        ServiceScope::Groups,
        ServiceScope::Moderation,
        ServiceScope::System,
        ServiceScope::Operator,
        ServiceScope::Accounts,
        ServiceScope::Reports,
    ];

    /// The scope's name.
    pub fn name(self) -> &'static str {
        match self {
            ServiceScope::ActAs => "act-as",
            ServiceScope::Users => "users",
            ServiceScope::Tokens => "tokens",
            ServiceScope::Groups => "groups",
            ServiceScope::Moderation => "moderation",
            ServiceScope::System => "system",
            ServiceScope::Operator => "operator",
            ServiceScope::Accounts => "accounts",
            ServiceScope::Reports => "reports",
        }
    }

    /// Returns the service scope called `name`, or `None` if there is none.
    pub fn from_name(name: &str) -> Option<ServiceScope> {
        ServiceScope::ALL.iter().copied().find(|scope| scope.name() == name)
    }
}
