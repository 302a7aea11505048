//! The values that reports and moderators' removals are described with.
//!
//! Invariant: a value's number is stored and its name is part of the protocol, so neither ever changes.

use crate::{Code, RequestError};

macro_rules! named_values {
    ($(#[$doc:meta])* $name:ident { $($(#[$value_doc:meta])* $value:ident = $number:literal, $text:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u8)]
        #[non_exhaustive]
        pub enum $name { $($(#[$value_doc])* $value = $number,)* }

        impl $name {
            /// All values.
            pub const ALL: &'static [$name] = &[$($name::$value,)*];

            /// The value's name in the protocol.
            pub fn name(self) -> &'static str {
                match self { $($name::$value => $text,)* }
            }

            /// The names of all values.
            pub fn names() -> Vec<&'static str> {
                vec![$($text,)*]
            }

            /// Returns the value called `name`. The error lists the names, and blames the request's `field`.
            pub fn parse(field: &str, name: &str) -> Result<$name, RequestError> {
                let unknown = || format!("{field}: must be one of {}", $name::names().join(", "));
                let found = $name::ALL.iter().copied().find(|value| value.name() == name);
                found.ok_or_else(|| RequestError::new(Code::BadField, unknown()))
            }
        }
    };
}

named_values! {
    /// What a report is about.
    ReportKind {
        /// A message.
        Message = 1, "message";
        /// A user.
        User = 2, "user";
        /// A group.
        Group = 3, "group";
    }
}

named_values! {
    /// The category that a reporter chooses.
    ReportReason {
        /// Unwanted advertising or mass messages.
        Spam = 1, "spam";
        /// Bullying or harassment.
        Harassment = 2, "harassment";
        /// Hate speech.
        Hate = 3, "hate";
        /// Violence or threats.
        Violence = 4, "violence";
        /// Unwanted sexual content.
        Sexual = 5, "sexual";
        /// Abuse or endangerment of a child.
        ChildSafety = 6, "child_safety";
        /// Self-harm or suicide.
        SelfHarm = 7, "self_harm";
        /// Fraud, or posing as someone else.
        Fraud = 8, "fraud";
        /// Other illegal content or goods.
        Illegal = 9, "illegal";
        /// Anything else.
        Other = 10, "other";
    }
}

named_values! {
    /// Whether a moderator has dealt with a report, and how.
    ReportStatus {
        /// The report waits for a moderator.
        Open = 1, "open";
        /// A moderator has acted on the report.
        Actioned = 2, "actioned";
        /// A moderator has found nothing to act on.
        Dismissed = 3, "dismissed";
    }
}

named_values! {
    /// A place in which a user shows something to other users.
    ContentField {
        /// A message, or a signal in a user's system log.
        Message = 1, "message";
        /// A reaction to a message.
        Reaction = 2, "message.reaction";
        /// The nickname in a profile.
        ProfileNickname = 3, "profile.nickname";
        /// A user's avatar.
        ProfileAvatar = 4, "profile.avatar";
        /// The description in a profile.
        ProfileBio = 5, "profile.bio";
        /// The application's data in a profile.
        ProfileExtra = 6, "profile.extra";
        /// A group's name.
        GroupName = 7, "group.name";
        /// A group's description.
        GroupDescription = 8, "group.description";
        /// A group's announcement.
        GroupAnnouncement = 9, "group.announcement";
        /// A group's avatar.
        GroupAvatar = 10, "group.avatar";
        /// A member's nickname in a group.
        GroupNickname = 11, "group.nickname";
        /// The greeting of a friend request.
        FriendGreeting = 12, "friend.greeting";
        /// The application's data of a group.
        GroupExtra = 13, "group.extra";
        /// The application's data of a member of a group.
        GroupMemberExtra = 14, "group.member_extra";
    }
}
