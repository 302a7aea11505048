//! Refusal cases for accounts, messages, receipts and conversations: operations 1 to 49.

use fanout::Code;

use super::Refusals;

pub const TABLE: &[Refusals] = &[
    (
        "hello",
        &[
            ("", r#"{"version": 1, "token": "x.y.z"}"#, Code::Unauthenticated),
            ("", r#"{"version": 1, "token": "$hals_access"}"#, Code::SessionOver),
            ("", r#"{"token": "x.y.z"}"#, Code::BadVersion),
            ("", r#"{"version": 1, "device": "$long"}"#, Code::BadField),
            (
                "",
                r#"{"version": 1, "token": "$bens_token", "interest": {"except": ["$group", "$left", "$news"]}}"#,
                Code::TooMany,
            ),
            ("", r#"{"version": 1, "token": "$sender", "attach": true}"#, Code::ScopeMissing),
        ],
    ),
    ("ping", &[]),
    (
        "account.register",
        &[
            ("", r#"{"name": "ada", "password": "long enough"}"#, Code::NameTaken),
            ("", r#"{"name": "a/b", "password": "long enough"}"#, Code::BadName),
            ("", r#"{"name": "zoe", "password": "short"}"#, Code::BadPassword),
            ("", r#"{"name": "zoe", "password": "long enough", "request_id": "AAAA"}"#, Code::BadField),
            ("", r#"{"name": "hal", "password": "another one", "request_id": "$registered"}"#, Code::BadCredentials),
            ("", r#"{"name": "hal", "password": "hal-password", "request_id": "$registered"}"#, Code::AccountDisabled),
        ],
    ),
    (
        "account.login",
        &[
            ("", r#"{"name": "ada", "password": "a guess"}"#, Code::BadCredentials),
            ("", r#"{"name": "hal", "password": "hal-password"}"#, Code::AccountDisabled),
        ],
    ),
    (
        "account.refresh",
        &[
            ("", r#"{"refresh_token": "x.y.z"}"#, Code::Unauthenticated),
            ("", r#"{"refresh_token": "$hals_token"}"#, Code::SessionOver),
        ],
    ),
    ("token.renew", &[("ben", r#"{"token": "$bens_token"}"#, Code::BadState)]),
    (
        "user.find",
        &[
            ("eve", r#"{"names": ["ada", "ben", "cam"], "ids": [1, 2, 3]}"#, Code::TooMany),
            ("eve", r#"{"external_ids": ["Ab3X"]}"#, Code::Forbidden),
        ],
    ),
    ("account.signout", &[("boss", r#"{}"#, Code::NoSuchUser)]),
    (
        "account.password",
        &[
            ("eve", r#"{"old": "a guess", "new": "long enough"}"#, Code::BadCredentials),
            ("eve", r#"{"old": "eve-password", "new": "short"}"#, Code::BadPassword),
            ("boss", r#"{"user": 77, "new": "long enough"}"#, Code::NoSuchUser),
            ("boss", r#"{"user": "$bot", "new": "long enough"}"#, Code::NotAllowed),
        ],
    ),
    (
        "account.delete",
        &[("eve", r#"{"password": "a guess"}"#, Code::BadCredentials), ("boss", r#"{"user": 77}"#, Code::NoSuchUser)],
    ),
    ("account.disable", &[("boss", r#"{"user": 77}"#, Code::NoSuchUser)]),
    ("account.sessions", &[]),
    ("account.external", &[("", r#"{"token": "x.y.z"}"#, Code::Unauthenticated)]),
    (
        "message.send",
        &[
            ("ben", r#"{"messages": [{"conversation": "$room", "content": "?"}]}"#, Code::Banned),
            ("ben", r#"{}"#, Code::BadField),
            ("ben", r#"{"messages": [$one, $one, $one, $one]}"#, Code::TooMany),
            ("ben", r#"{"messages": [{"conversation": "$group", "content": "$long$long"}]}"#, Code::TooLong),
            (
                "ben",
                r#"{"messages": [{"conversation": "$group", "kind": 1, "content_base64": "/w=="}]}"#,
                Code::NotUtf8,
            ),
            (
                "ben",
                r#"{"messages": [{"conversation": "$group", "content": "?", "extras": {"thread": 9999}}]}"#,
                Code::BadRange,
            ),
            ("ben", r#"{"messages": [{"conversation": "$group", "kind": 128}]}"#, Code::BadField),
            ("ben", r#"{"messages": [{"conversation": "$nowhere", "content": "?"}]}"#, Code::NoSuchConversation),
            ("eve", r#"{"messages": [{"conversation": "$group", "content": "?"}]}"#, Code::NotMember),
            ("ada", r#"{"messages": [{"conversation": "$eve_and_ada", "content": "?"}]}"#, Code::NotAllowed),
            ("ben", r#"{"messages": [{"conversation": "$hushed", "content": "?"}]}"#, Code::Muted),
            ("ben", r#"{"messages": [{"conversation": "$unhurried", "content": "twice"}]}"#, Code::SlowMode),
            ("ben", r#"{"messages": [{"conversation": "$news", "content": "?"}]}"#, Code::AdminsPost),
            (
                "ben",
                r#"{"messages": [{"conversation": "$group", "content": "?", "client_msg_id": "$sent"}]}"#,
                Code::IdempotencyConflict,
            ),
            (
                "ben",
                r#"{"messages": [{"conversation": "$group", "content": "?", "client_msg_id": "$future"}]}"#,
                Code::ClockSkew,
            ),
            ("ben", r#"{"messages": [{"conversation": "$ben_and_nobody", "content": "?"}]}"#, Code::NoSuchUser),
            (
                "ben",
                r#"{"messages": [{"conversation": "$group", "content": "?", "extras": {"media": ["77"]}}]}"#,
                Code::NoSuchMedia,
            ),
            (
                "ben",
                r#"{"messages": [{"conversation": "$group", "content": "?", "extras": {"media": ["$upload"]}}]}"#,
                Code::NotUploaded,
            ),
        ],
    ),
    (
        "message.history",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "from_seq": 9, "to_seq": 3}"#, Code::BadRange),
            ("ben", r#"{}"#, Code::BadField),
        ],
    ),
    (
        "message.recall",
        &[
            ("cam", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NotAllowed),
            ("dan", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NotAllowed),
            ("eve", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NoSuchConversation),
            ("boss", r#"{"conversation": "$group", "seq_id": 99}"#, Code::BadRange),
            ("ben", r#"{"conversation": "$group", "seq_id": $said, "request_id": "$random"}"#, Code::BadField),
            ("eve", r#"{"conversation": "$left", "seq_id": $goodbye}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "seq_id": $said, "request_id": "$sent"}"#, Code::IdempotencyConflict),
            ("ben", r#"{"conversation": "$group", "seq_id": $said, "request_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "message.edit",
        &[
            ("eve", r#"{"conversation": "$group", "seq_id": $said, "content": "?"}"#, Code::NoSuchConversation),
            ("cam", r#"{"conversation": "$group", "seq_id": $said, "content": "?"}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group", "seq_id": 99, "content": "?"}"#, Code::BadRange),
            ("ben", r#"{"conversation": "$group", "seq_id": $said, "content": "$long$long"}"#, Code::TooLong),
            ("ben", r#"{"conversation": "$group", "seq_id": $said, "request_id": "$random"}"#, Code::BadField),
            ("eve", r#"{"conversation": "$left", "seq_id": $goodbye, "content": "?"}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "seq_id": $said, "content_base64": "/w=="}"#, Code::NotUtf8),
            (
                "ben",
                r#"{"conversation": "$group", "seq_id": $said, "content": "?", "extras": {"mentions": $too_many_users}}"#,
                Code::TooMany,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "seq_id": $said, "content": "?", "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "seq_id": $said, "content": "?", "request_id": "$future"}"#,
                Code::ClockSkew,
            ),
            ("ben", r#"{"conversation": "$hushed", "seq_id": $whisper, "content": "?"}"#, Code::Muted),
            ("ben", r#"{"conversation": "$news", "seq_id": $headline, "content": "?"}"#, Code::AdminsPost),
        ],
    ),
    (
        "message.react",
        &[
            ("eve", r#"{"conversation": "$group", "seq_id": $said, "reaction": "+1"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left", "seq_id": $parting, "reaction": "+1"}"#, Code::NotMember),
            ("cam", r#"{"conversation": "$group", "seq_id": 1, "reaction": "+1"}"#, Code::NotAllowed),
            ("cam", r#"{"conversation": "$group", "seq_id": 99, "reaction": "+1"}"#, Code::BadRange),
            ("cam", r#"{"conversation": "$group", "seq_id": $said, "reaction": " "}"#, Code::BadField),
            ("cam", r#"{"conversation": "$group", "seq_id": $said, "reaction": "$long"}"#, Code::TooLong),
            ("ben", r#"{"conversation": "$hushed", "seq_id": $order, "reaction": "+1"}"#, Code::Muted),
            (
                "ben",
                r#"{"conversation": "$group", "seq_id": $said, "reaction": "+1", "request_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "seq_id": $said, "reaction": "+1", "request_id": "$future"}"#,
                Code::ClockSkew,
            ),
            ("ben", r#"{"conversation": "$news", "seq_id": $headline, "reaction": "+1"}"#, Code::AdminsPost),
        ],
    ),
    (
        "message.hide",
        &[
            ("eve", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "seq_id": 99}"#, Code::BadRange),
        ],
    ),
    (
        "message.versions",
        &[
            ("eve", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group", "seq_id": 99}"#, Code::BadRange),
        ],
    ),
    (
        "message.reactors",
        &[
            ("eve", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left", "seq_id": $parting}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group", "seq_id": 99}"#, Code::BadRange),
        ],
    ),
    (
        "message.search",
        &[
            ("eve", r#"{"conversation": "$group", "query": "a"}"#, Code::NoSuchConversation),
            ("ben", r#"{"query": "a"}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group", "query": "$long$long$long$long"}"#, Code::TooLong),
            ("ben", r#"{"conversation": "$group", "query": "a b c d e f g h i j k l m n o p q"}"#, Code::TooMany),
            ("ben", r#"{"conversation": "$group", "query": "a", "since_ms": 2, "until_ms": 1}"#, Code::BadRange),
            ("ben", r#"{"conversation": "$group", "query": "a", "after": "AAAA"}"#, Code::BadField),
        ],
    ),
    (
        "message.stream_open",
        &[
            ("shop as ben", r#"{"conversation": "$room"}"#, Code::Banned),
            ("ben", r#"{"conversation": "$group"}"#, Code::Forbidden),
            ("shop as ben", r#"{"conversation": "$ben_and_nobody"}"#, Code::NoSuchUser),
            ("shop as ben", r#"{"conversation": "$nowhere"}"#, Code::NoSuchConversation),
            ("shop as eve", r#"{"conversation": "$group"}"#, Code::NotMember),
            ("shop as ada", r#"{"conversation": "$eve_and_ada"}"#, Code::NotAllowed),
            ("shop as ben", r#"{"conversation": "$group", "extras": {"preview": "$long"}}"#, Code::TooLong),
            ("shop as ben", r#"{"conversation": "$group", "extras": {"mentions": $too_many_users}}"#, Code::TooMany),
            ("shop as ben", r#"{"conversation": "$group", "client_msg_id": "$sent"}"#, Code::IdempotencyConflict),
            ("shop as ben", r#"{"conversation": "$group", "client_msg_id": "$future"}"#, Code::ClockSkew),
            ("shop as ben", r#"{"conversation": "$group", "extras": {"thread": 9999}}"#, Code::BadRange),
            ("shop as ben", r#"{"conversation": "$hushed"}"#, Code::Muted),
            ("shop as ben", r#"{"conversation": "$news"}"#, Code::AdminsPost),
            ("shop as ben", r#"{"conversation": "$unhurried"}"#, Code::SlowMode),
            ("shop as ben", r#"{"conversation": "$group", "extras": {"media": ["77"]}}"#, Code::NoSuchMedia),
            ("shop as ben", r#"{"conversation": "$group", "extras": {"media": ["$upload"]}}"#, Code::NotUploaded),
        ],
    ),
    (
        "message.stream_append",
        &[
            ("ben", r#"{"conversation": "$group"}"#, Code::Forbidden),
            ("shop as eve", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NoSuchConversation),
            ("shop as ben", r#"{"conversation": "$group", "seq_id": $said}"#, Code::BadRange),
            ("shop as ben", r#"{"conversation": "$streaming", "seq_id": $complete}"#, Code::NotAllowed),
            ("shop as ben", r#"{"conversation": "$streaming", "text": "$long$long"}"#, Code::TooLong),
        ],
    ),
    (
        "message.stream_finish",
        &[
            ("ben", r#"{"conversation": "$group"}"#, Code::Forbidden),
            ("shop as eve", r#"{"conversation": "$group", "seq_id": $said, "text": "?"}"#, Code::NoSuchConversation),
            ("shop as ben", r#"{"conversation": "$group", "seq_id": $said, "text": "?"}"#, Code::BadRange),
            ("shop as ben", r#"{"conversation": "$streaming", "seq_id": $complete, "text": "?"}"#, Code::NotAllowed),
            ("shop as ben", r#"{"conversation": "$streaming", "text": "$long$long"}"#, Code::TooLong),
        ],
    ),
    (
        "message.stream_abort",
        &[
            ("ben", r#"{"conversation": "$group"}"#, Code::Forbidden),
            ("shop as eve", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NoSuchConversation),
            ("shop as ben", r#"{"conversation": "$group", "seq_id": $said}"#, Code::BadRange),
            ("shop as ben", r#"{"conversation": "$streaming", "seq_id": $complete}"#, Code::NotAllowed),
        ],
    ),
    (
        "message.stream_get",
        &[
            ("eve", r#"{"conversation": "$group", "seq_id": $said}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group", "seq_id": 99}"#, Code::BadRange),
        ],
    ),
    (
        "call.start",
        &[
            ("cam", r#"{"conversation": "$line"}"#, Code::BadField),
            ("ben", r#"{"conversation": "$ben_and_nobody", "endpoint": "3"}"#, Code::NoSuchUser),
            ("ben", r#"{"conversation": "$nothing", "endpoint": "3"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$line", "endpoint": "3"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$eve_and_ada", "endpoint": "3"}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group", "endpoint": "3"}"#, Code::NotAllowed),
            ("gus", r#"{"conversation": "$line", "endpoint": "3"}"#, Code::NotAllowed),
            (
                "cam",
                r#"{"conversation": "$line", "endpoint": "3", "client_msg_id": "$rang", "video": true}"#,
                Code::IdempotencyConflict,
            ),
            ("cam", r#"{"conversation": "$line", "endpoint": "3", "client_msg_id": "$future"}"#, Code::ClockSkew),
        ],
    ),
    (
        "call.answer",
        &[
            ("eve", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3"}"#, Code::NoSuchConversation),
            ("gus", r#"{"conversation": "$line", "seq_id": 99, "endpoint": "3"}"#, Code::BadRange),
            ("gus", r#"{"conversation": "$line", "endpoint": "3"}"#, Code::BadField),
            ("gus", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3"}"#, Code::NotAllowed),
            ("cam", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3"}"#, Code::NotAllowed),
        ],
    ),
    (
        "call.signal",
        &[
            ("eve", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3"}"#, Code::NoSuchConversation),
            ("gus", r#"{"conversation": "$line", "seq_id": 99, "endpoint": "3"}"#, Code::BadRange),
            ("gus", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3", "data": "x"}"#, Code::NotAllowed),
            ("gus", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3", "data": "$huge"}"#, Code::TooLong),
        ],
    ),
    (
        "call.end",
        &[
            ("eve", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3"}"#, Code::NoSuchConversation),
            ("gus", r#"{"conversation": "$line", "seq_id": 99, "endpoint": "3"}"#, Code::BadRange),
            ("gus", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3"}"#, Code::NotAllowed),
        ],
    ),
    (
        "call.get",
        &[
            ("eve", r#"{"conversation": "$line", "seq_id": $ring, "endpoint": "3"}"#, Code::NoSuchConversation),
            ("gus", r#"{"conversation": "$line", "seq_id": 99, "endpoint": "3"}"#, Code::BadRange),
        ],
    ),
    (
        "call.access",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left"}"#, Code::NotMember),
            ("eve", r#"{"conversation": "$line"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$eve_and_ada"}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group"}"#, Code::NotAllowed),
        ],
    ),
    (
        "conversation.encrypt",
        &[
            ("ben", r#"{"conversation": "$ben_and_nobody"}"#, Code::NoSuchUser),
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$group"}"#, Code::NotAllowed),
        ],
    ),
    ("keys.account", &[("boss", "{}", Code::NoSuchUser)]),
    ("keys.enroll", &[("ada", "{}", Code::BadField), ("boss", "{}", Code::NotAllowed)]),
    (
        "keys.bind",
        &[
            ("ada", r#"{"enrolled": "$sixteen"}"#, Code::StaleKey),
            ("boss", r#"{"enrolled": "$sixteen"}"#, Code::NotAllowed),
        ],
    ),
    ("keys.remove", &[("boss", r#"{"enrolled": "$sixteen"}"#, Code::NoSuchUser)]),
    ("keys.get", &[("ada", r#"{"users": $too_many_users}"#, Code::TooMany)]),
    (
        "keys.roster",
        &[
            ("eve", r#"{"conversation": "$group"}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left"}"#, Code::NotMember),
            ("ada", r#"{"conversation": "$group"}"#, Code::NotAllowed),
        ],
    ),
    ("keys.upload", &[("ada", r#"{"conversation": "$group", "piece": 200}"#, Code::TooLong)]),
    ("keys.commit", &[("ada", r#"{"conversation": "$group"}"#, Code::BadField)]),
    (
        "keys.ask",
        &[("ada", r#"{"conversation": "$group", "key": "$sixteen", "excluded": $too_many_members}"#, Code::TooMany)],
    ),
    ("keys.share", &[("ada", r#"{"conversation": "$group", "data": {"pieces": 99}}"#, Code::TooLong)]),
    ("keys.log", &[("boss", r#"{"conversation": "$group"}"#, Code::UnboundDevice)]),
    ("keys.read", &[]),
    (
        "receipt.delivered",
        &[
            ("ben", r#"{"moves": [{"conversation": "$group", "seq_id": 99}]}"#, Code::CursorAhead),
            ("eve", r#"{"moves": [{"conversation": "$group", "seq_id": 1}]}"#, Code::NotMember),
            ("ben", r#"{"moves": [$one, $one, $one, $one]}"#, Code::TooMany),
            ("ben", r#"{"moves": [{"conversation": "$nothing", "seq_id": 1}]}"#, Code::NoSuchConversation),
        ],
    ),
    (
        "receipt.read",
        &[
            ("ben", r#"{"moves": [{"conversation": "$group", "seq_id": 99}]}"#, Code::CursorAhead),
            ("eve", r#"{"moves": [{"conversation": "$group", "seq_id": 1}]}"#, Code::NotMember),
            ("ben", r#"{"moves": [$one, $one, $one, $one]}"#, Code::TooMany),
            ("ben", r#"{"moves": [{"conversation": "$nothing", "seq_id": 1}]}"#, Code::NoSuchConversation),
        ],
    ),
    (
        "receipt.who",
        &[
            ("eve", r#"{"conversation": "$group", "seq_id": 1}"#, Code::NoSuchConversation),
            ("eve", r#"{"conversation": "$left", "seq_id": 1}"#, Code::NotMember),
            ("ben", r#"{"conversation": "$group", "seq_id": 99}"#, Code::BadRange),
        ],
    ),
    ("conversation.open", &[("eve", r#"{}"#, Code::BadField), ("eve", r#"{"name": "nobody"}"#, Code::NoSuchUser)]),
    ("conversation.list", &[("eve", r#"{"after": "AAAA"}"#, Code::BadField)]),
    ("conversation.set", &[("eve", r#"{"conversation": "$group", "pinned": true}"#, Code::NoSuchConversation)]),
    (
        "conversation.clear",
        &[
            ("eve", r#"{"conversation": "$group", "upto_seq": 1}"#, Code::NoSuchConversation),
            ("ben", r#"{"conversation": "$group", "upto_seq": 99}"#, Code::CursorAhead),
        ],
    ),
    ("conversation.draft", &[("eve", r#"{"conversation": "$group", "text": "I"}"#, Code::NoSuchConversation)]),
    (
        "message.forward",
        &[
            ("ben", r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$room"}"#, Code::Banned),
            ("ben", r#"{"conversation": "$group", "to_conversation": "$group"}"#, Code::BadField),
            ("ben", r#"{"conversation": "$group", "seq_ids": [1], "to_conversation": "$group"}"#, Code::NotAllowed),
            ("ben", r#"{"conversation": "$group", "seq_ids": [99], "to_conversation": "$group"}"#, Code::BadRange),
            (
                "ben",
                r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$unhurried"}"#,
                Code::SlowMode,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "seq_ids": $too_many_users, "to_conversation": "$group"}"#,
                Code::TooMany,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$group", "preview": "$long"}"#,
                Code::TooLong,
            ),
            (
                "eve",
                r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$left"}"#,
                Code::NoSuchConversation,
            ),
            (
                "eve",
                r#"{"conversation": "$left", "seq_ids": [$goodbye], "to_conversation": "$group"}"#,
                Code::NotMember,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$ben_and_nobody"}"#,
                Code::NoSuchUser,
            ),
            ("ben", r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$hushed"}"#, Code::Muted),
            ("ben", r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$news"}"#, Code::AdminsPost),
            (
                "ben",
                r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$group", "client_msg_id": "$sent"}"#,
                Code::IdempotencyConflict,
            ),
            (
                "ben",
                r#"{"conversation": "$group", "seq_ids": [$said], "to_conversation": "$group", "client_msg_id": "$future"}"#,
                Code::ClockSkew,
            ),
        ],
    ),
];
