//! Requests that must be refused, for groups, friends and user notifications (signals): operations 50 to 99, and bans.

use fanout::Code;

use super::{By, Refusals};

/// The refusals of both operations that pin a message.
const PIN: &[(By, &str, Code)] = &[
    ("eve", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NoSuchConversation),
    ("eve", r#"{"conversation": "$left", "seq_id": $goodbye}"#, Code::NotMember),
    ("ben", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NotAllowed),
    ("ada", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NotAllowed),
    ("ada", r#"{"conversation": "$group", "seq_id": 99}"#, Code::BadRange),
    ("ada", r#"{"conversation": "$group", "seq_id": $said, "request_id": "$random"}"#, Code::BadField),
    ("ben", r#"{"conversation": "$group", "seq_id": $said, "request_id": "$sent"}"#, Code::IdempotencyConflict),
    ("ben", r#"{"conversation": "$group", "seq_id": $said, "request_id": "$future"}"#, Code::ClockSkew),
    ("ben", r#"{"conversation": "$hushed", "seq_id": $whisper}"#, Code::Muted),
    ("ben", r#"{"conversation": "$news", "seq_id": $headline}"#, Code::AdminsPost),
    ("ben", r#"{"conversation": "$eve_and_ada", "seq_id": 1, "remove": true}"#, Code::NoSuchConversation),
    ("ada", r#"{"conversation": "$eve_and_ada", "seq_id": 1, "remove": true}"#, Code::NotAllowed),
];

pub const TABLE: &[Refusals] = &[
    (
        "group.create",
        &[
            ("ada", r#"{"name": " "}"#, Code::BadName),
            ("ada", r#"{"name": "$long"}"#, Code::TooLong),
            ("ada", r#"{"name": "tea", "members": ["77"]}"#, Code::NoSuchUser),
            ("ada", r#"{"name": "tea", "members": ["$eve"]}"#, Code::NotAllowed),
            ("ada", r#"{"name": "tea", "members": [1, 2, 3, 4, 5, 6]}"#, Code::TooMany),
            ("ada", r#"{"name": "tea", "members": ["$ben", "$cam", "$dan", "$fay", "$gus"]}"#, Code::LimitReached),
            ("ada", r#"{"name": "tea", "request_id": "$random"}"#, Code::BadField),
            ("ada", r#"{"name": "coffee", "request_id": "$founded"}"#, Code::IdempotencyConflict),
        ],
    ),
    (
        "group.add",
        &[
            ("ada", r#"{"conversation": "$guarded", "users": ["$fay"]}"#, Code::Banned),
            ("ben", r#"{"conversation": "$group", "users": ["$fay"]}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "users": ["$eve"]}"#, Code::NotAllowed),
            ("eve", r#"{"conversation": "$group", "users": ["$fay"]}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$nowhere", "users": ["$fay"]}"#, Code::NoSuchConversation),
            ("ada", r#"{"conversation": "$group", "users": ["77"]}"#, Code::NoSuchUser),
            ("ada", r#"{"conversation": "$group", "users": ["$fay", "$gus"]}"#, Code::LimitReached),
            ("ada", r#"{"conversation": "$group", "users": [1, 2, 3, 4, 5, 6]}"#, Code::TooMany),
            (
                "ben",
                r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.kick",
        &[
            ("ben", r#"{"conversation": "$group", "users": ["$dan"]}"#, Code::NotAllowed),
            ("cam", r#"{"conversation": "$group", "users": ["$ada"]}"#, Code::NotAllowed),
            ("eve", r#"{"conversation": "$group", "users": ["$dan"]}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$nowhere", "users": ["$dan"]}"#, Code::NoSuchConversation),
            ("ada", r#"{"conversation": "$group", "users": [1, 2, 3, 4, 5, 6]}"#, Code::TooMany),
            (
                "ben",
                r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.leave",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$nowhere"}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ben", r#"{"conversation": "$group", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.members",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "role": 9}"#, Code::BadField),
        ],
    ),
    (
        "group.set",
        &[
            ("ben", r#"{"conversation": "$group", "set": {"name": "ours"}}"#, Code::NotAllowed),
            ("eve", r#"{"conversation": "$group", "set": {"name": "ours"}}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$group", "set": {"name": " "}}"#, Code::BadName),
            ("ada", r#"{"conversation": "$group", "set": {"name": "$long"}}"#, Code::TooLong),
            ("ada", r#"{"conversation": "$group", "set": {"joining": 9}}"#, Code::BadField),
            ("ada", r#"{"conversation": "$group", "set": {"watching": 0}}"#, Code::BadField),
            ("ada", r#"{"conversation": "$group", "set": {"members_max": 1000000}}"#, Code::LimitReached),
            ("ada", r#"{"conversation": "$nowhere", "set": {"name": "ours"}}"#, Code::NoSuchConversation),
            (
                "ben",
                r#"{"conversation": "$group", "set": {"name": "ours"}, "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "set": {"name": "ours"}, "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.announce",
        &[
            ("ben", r#"{"conversation": "$group", "text": "hear"}"#, Code::NotAllowed),
            ("eve", r#"{"conversation": "$group", "text": "hear"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$group", "text": "$long"}"#, Code::TooLong),
            ("ada", r#"{"conversation": "$nowhere", "text": "hear"}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "text": "hear", "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ada", r#"{"conversation": "$group", "text": "hear", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.role",
        &[
            ("cam", r#"{"conversation": "$group", "roles": {"admin": true, "users": ["$ben"]}}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "roles": {"admin": true, "users": ["$eve"]}}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$group"}"#, Code::BadField),
            (
                "ada",
                r#"{"conversation": "$nowhere", "roles": {"admin": true, "users": ["$dan"]}}"#,
                Code::NoSuchConversation,
            ),
            ("ada", r#"{"conversation": "$group", "roles": {"users": [1, 2, 3, 4, 5, 6]}}"#, Code::TooMany),
            (
                "ben",
                r#"{"conversation": "$group", "roles": {"admin": true, "users": ["$dan"]}, "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            (
                "ada",
                r#"{"conversation": "$group", "roles": {"admin": true, "users": ["$dan"]}, "request_id": "$future"}"#,
                Code::ClockSkew,
            ),
        ],
    ),
    (
        "group.transfer",
        &[
            ("cam", r#"{"conversation": "$group", "user": "$cam"}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "user": "$eve"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$nowhere", "user": "$dan"}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "user": "$dan", "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ada", r#"{"conversation": "$group", "user": "$dan", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.mute",
        &[
            ("cam", r#"{"conversation": "$group", "muted": {"user": "$ada", "until_ms": "$never"}}"#, Code::NotAllowed),
            ("cam", r#"{"conversation": "$group", "muted": {"user": "$eve", "until_ms": "$never"}}"#, Code::NotMember),
            ("cam", r#"{"conversation": "$group"}"#, Code::BadField),
            (
                "ada",
                r#"{"conversation": "$nowhere", "muted": {"user": "$dan", "until_ms": "$never"}}"#,
                Code::NoSuchConversation,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "muted": {"user": "$dan", "until_ms": "$never"}, "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            (
                "ada",
                r#"{"conversation": "$group", "muted": {"user": "$dan", "until_ms": "$never"}, "request_id": "$future"}"#,
                Code::ClockSkew,
            ),
        ],
    ),
    ("profile.get", &[("eve", r#"{"names": ["ada", "ben", "cam"], "ids": [1, 2, 3]}"#, Code::TooMany)]),
    ("profile.set", &[("eve", r#"{"bio": "$long"}"#, Code::TooLong), ("boss", r#"{}"#, Code::NoSuchUser)]),
    (
        "friend.request",
        &[
            ("ada", r#"{"user": "$ada"}"#, Code::BadField),
            ("ada", r#"{"user": "77"}"#, Code::NoSuchUser),
            ("ada", r#"{"user": "$ben", "greeting": "$long"}"#, Code::TooLong),
            ("cam", r#"{"user": "$fay"}"#, Code::LimitReached),
        ],
    ),
    (
        "friend.accept",
        &[
            ("ada", r#"{"user": "$ben"}"#, Code::NoRequest),
            ("ada", r#"{"user": "77"}"#, Code::NoSuchUser),
            ("cam", r#"{"user": "$fay"}"#, Code::LimitReached),
        ],
    ),
    (
        "friend.reject",
        &[
            ("ada", r#"{"user": "$cam"}"#, Code::NoRequest),
            ("ada", r#"{"user": "$ada"}"#, Code::BadField),
            ("ada", r#"{"user": "77"}"#, Code::NoSuchUser),
        ],
    ),
    (
        "friend.withdraw",
        &[
            ("ada", r#"{"user": "$cam"}"#, Code::NoRequest),
            ("ada", r#"{"user": "$ada"}"#, Code::BadField),
            ("ada", r#"{"user": "77"}"#, Code::NoSuchUser),
        ],
    ),
    (
        "friend.delete",
        &[("ada", r#"{"user": "$ada"}"#, Code::BadField), ("ada", r#"{"user": "77"}"#, Code::NoSuchUser)],
    ),
    (
        "friend.remark",
        &[
            ("ada", r#"{"user": "$ada", "remark": "me"}"#, Code::BadField),
            ("ada", r#"{"user": "77", "remark": "who"}"#, Code::NoSuchUser),
            ("ada", r#"{"user": "$ben", "remark": "$long"}"#, Code::TooLong),
        ],
    ),
    ("friend.list", &[("boss", r#"{}"#, Code::NoSuchUser)]),
    (
        "friend.policy",
        &[
            ("ada", r#"{"who": 4}"#, Code::BadField),
            ("ada", r#"{"presence": 4}"#, Code::BadField),
            ("boss", r#"{}"#, Code::NoSuchUser),
        ],
    ),
    ("block.add", &[("ada", r#"{"user": "$ada"}"#, Code::BadField), ("ada", r#"{"user": "77"}"#, Code::NoSuchUser)]),
    ("block.remove", &[("ada", r#"{"user": "$ada"}"#, Code::BadField), ("ada", r#"{}"#, Code::NoSuchUser)]),
    ("block.list", &[("boss", r#"{}"#, Code::NoSuchUser)]),
    (
        "signal.send",
        &[
            ("ada", r#"{"user": "$eve", "name": "call"}"#, Code::NotAllowed),
            ("ada", r#"{"user": "77", "name": "call"}"#, Code::NoSuchUser),
            ("ada", r#"{"user": "$ben"}"#, Code::BadField),
            ("ada", r#"{"user": "$ben", "name": "$long"}"#, Code::TooLong),
            ("ben", r#"{"user": "$dan", "name": "another", "request_id": "$rang"}"#, Code::IdempotencyConflict),
            ("ben", r#"{"user": "$dan", "name": "call", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    ("signal.list", &[]),
    ("friend.star", &[("ada", r#"{"user": "$ada"}"#, Code::BadField), ("ada", r#"{"user": "77"}"#, Code::NoSuchUser)]),
    (
        "friend.tag",
        &[
            ("ada", r#"{"user": "$ben", "tags": [" "]}"#, Code::BadField),
            ("ada", r#"{"user": "77", "tags": ["work"]}"#, Code::NoSuchUser),
            ("ada", r#"{"user": "$ben", "tags": ["$long"]}"#, Code::TooLong),
            ("ada", r#"{"user": "$ben", "tags": ["1", "2", "3", "4", "5", "6", "7", "8", "9"]}"#, Code::TooMany),
        ],
    ),
    (
        "group.dissolve",
        &[
            ("cam", r#"{"conversation": "$group"}"#, Code::NotAllowed),
            ("eve", r#"{"conversation": "$group"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$nowhere"}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ada", r#"{"conversation": "$group", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.invite",
        &[
            ("ada", r#"{"conversation": "$guarded", "users": ["$fay"]}"#, Code::Banned),
            ("ben", r#"{"conversation": "$group", "users": ["$fay"]}"#, Code::NotAllowed),
            ("eve", r#"{"conversation": "$group", "users": ["$fay"]}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$group", "users": ["77"]}"#, Code::NoSuchUser),
            ("ada", r#"{"conversation": "$group", "users": [1, 2, 3, 4, 5, 6]}"#, Code::TooMany),
            ("ada", r#"{"conversation": "$nowhere", "users": ["$fay"]}"#, Code::NoSuchConversation),
            (
                "ben",
                r#"{"conversation": "$group", "users": ["$fay"], "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "users": ["$fay"], "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.answer",
        &[
            ("fay", r#"{"conversation": "$guarded", "accept": true}"#, Code::Banned),
            ("eve", r#"{"conversation": "$group", "accept": true}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$asking", "accept": true}"#, Code::NotPending),
            ("ben", r#"{"conversation": "$group", "accept": false, "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ben", r#"{"conversation": "$group", "accept": false, "request_id": "$future"}"#, Code::ClockSkew),
            ("fay", r#"{"conversation": "$full", "accept": true}"#, Code::LimitReached),
        ],
    ),
    (
        "group.join",
        &[
            ("fay", r#"{"conversation": "$guarded"}"#, Code::Banned),
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("boss", r#"{"conversation": "$asking"}"#, Code::NoSuchUser),
            ("fay", r#"{"conversation": "$asking", "request_id": "$declined"}"#, Code::IdempotencyConflict),
            ("eve", r#"{"conversation": "$asking", "request_id": "$future"}"#, Code::ClockSkew),
            ("fay", r#"{"conversation": "$full"}"#, Code::LimitReached),
            ("eve", r#"{"link": "nonsense"}"#, Code::NoSuchLink),
        ],
    ),
    (
        "group.approve",
        &[
            ("ada", r#"{"conversation": "$guarded", "users": ["$fay"], "accept": true}"#, Code::Banned),
            ("ben", r#"{"conversation": "$group", "users": ["$fay"], "accept": true}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "users": ["$fay"], "accept": true}"#, Code::NotPending),
            ("ada", r#"{"conversation": "$nowhere", "users": ["$fay"], "accept": true}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$asking", "users": ["$fay"], "accept": true}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$group", "users": [1, 2, 3, 4, 5, 6], "accept": true}"#, Code::TooMany),
            (
                "ben",
                r#"{"conversation": "$group", "users": ["$fay"], "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "users": ["$fay"], "request_id": "$future"}"#, Code::ClockSkew),
            ("ada", r#"{"conversation": "$full", "users": ["$eve"], "accept": true}"#, Code::LimitReached),
        ],
    ),
    ("group.get", &[("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation)]),
    (
        "group.watch",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$room"}"#, Code::Banned),
        ],
    ),
    ("group.unwatch", &[]),
    ("group.watch_as_guest", &[("", r#"{"conversation": "$room"}"#, Code::Forbidden)]),
    ("group.pin", PIN),
    ("message.pin", PIN),
    (
        "message.pins",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$eve_and_ada"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left"}"#, Code::NotMember),
        ],
    ),
    (
        "group.nickname",
        &[
            ("ben", r#"{"conversation": "$nowhere", "nickname": "Ben"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$group", "nickname": "Eve"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "user": "$dan", "nickname": "Dan"}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$hushed", "nickname": "Ben"}"#, Code::Muted),
            ("ben", r#"{"conversation": "$news", "nickname": "Ben"}"#, Code::AdminsPost),
            ("ben", r#"{"conversation": "$group", "nickname": " "}"#, Code::BadName),
            ("ben", r#"{"conversation": "$group", "nickname": "$long"}"#, Code::TooLong),
            ("ben", r#"{"conversation": "$group", "nickname": "B", "request_id": "$random"}"#, Code::BadField),
            ("ben", r#"{"conversation": "$group", "nickname": "B", "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ben", r#"{"conversation": "$group", "nickname": "B", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.member_extra",
        &[
            ("ben", r#"{"conversation": "$nowhere", "extra": "Ben"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$group", "extra": "Eve"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "user": "$dan", "extra": "Dan"}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$hushed", "extra": "Ben"}"#, Code::Muted),
            ("ben", r#"{"conversation": "$news", "extra": "Ben"}"#, Code::AdminsPost),
            ("ben", r#"{"conversation": "$group", "extra": "$long"}"#, Code::TooLong),
            ("ben", r#"{"conversation": "$group", "extra": "B", "request_id": "$random"}"#, Code::BadField),
            ("ben", r#"{"conversation": "$group", "extra": "B", "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ben", r#"{"conversation": "$group", "extra": "B", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.link",
        &[
            ("ada", r#"{"conversation": "$nowhere", "until_ms": "$never", "uses": 1}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$group", "until_ms": "$never", "uses": 1}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "until_ms": "$never", "uses": 1}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "until_ms": 1, "uses": 1}"#, Code::BadField),
            ("ada", r#"{"conversation": "$group", "until_ms": "$never"}"#, Code::BadField),
            (
                "ben",
                r#"{"conversation": "$group", "until_ms": "$never", "uses": 1, "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            (
                "ada",
                r#"{"conversation": "$group", "until_ms": "$never", "uses": 1, "request_id": "$future"}"#,
                Code::ClockSkew,
            ),
        ],
    ),
    (
        "group.unlink",
        &[
            ("ada", r#"{"conversation": "$nowhere", "link_id": "$random"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$group", "link_id": "$random"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "link_id": "$random"}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group"}"#, Code::BadField),
            (
                "ben",
                r#"{"conversation": "$group", "link_id": "$random", "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "link_id": "$random", "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.confirm",
        &[
            ("ben", r#"{"conversation": "$nowhere", "seq_id": 1}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "seq_id": 1}"#, Code::BadRange),
        ],
    ),
    (
        "group.confirmed",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group"}"#, Code::NotAllowed),
        ],
    ),
    (
        "group.ban",
        &[
            ("ada", r#"{"conversation": "$nowhere", "users": ["$dan"]}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$group", "users": ["$dan"]}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "users": ["$dan"]}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "users": [1, 2, 3, 4, 5, 6]}"#, Code::TooMany),
            (
                "ben",
                r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$future"}"#, Code::ClockSkew),
            ("cam", r#"{"conversation": "$group", "users": ["$ada"]}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "users": ["77"]}"#, Code::NoSuchUser),
            ("ada", r#"{"conversation": "$group", "users": ["$dan"], "reason": "$long"}"#, Code::TooLong),
            ("ada", r#"{"conversation": "$group", "users": ["$dan"], "until_ms": 1}"#, Code::BadField),
            ("ada", r#"{"conversation": "$group", "users": ["$dan"], "remove_seconds": 604801}"#, Code::BadField),
        ],
    ),
    (
        "group.remove_content",
        &[
            ("ada", r#"{"conversation": "$group", "field": "profile.bio"}"#, Code::BadField),
            ("ada", r#"{"conversation": "$nowhere", "field": "group.name"}"#, Code::NoSuchConversation),
            ("ada", r#"{"conversation": "$group", "field": "group.nickname"}"#, Code::NoSuchUser),
            ("ada", r#"{"conversation": "$group", "field": "group.nickname", "user": "$eve"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "field": "group.name"}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "field": "message", "seq_id": 999}"#, Code::BadRange),
        ],
    ),
    (
        "group.unban",
        &[
            ("ada", r#"{"conversation": "$nowhere", "users": ["$dan"]}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$group", "users": ["$dan"]}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "users": ["$dan"]}"#, Code::NotAllowed),
            ("ada", r#"{"conversation": "$group", "users": [1, 2, 3, 4, 5, 6]}"#, Code::TooMany),
            (
                "ben",
                r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            ("ada", r#"{"conversation": "$group", "users": ["$dan"], "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "group.bans",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group"}"#, Code::NotAllowed),
        ],
    ),
];
