//! The table of configurable limits: name, default, unit, and the behaviour at the limit. Limits that cannot be
//! configured are in [`Limits::FIXED`].

mod fixed;

pub use fixed::FIXED_LIMITS;

macro_rules! limits {
    ($($(#[$doc:meta])* $item:ident: $default:literal, $unit:literal, $at_limit:literal;)*) => {
        /// Every limit a node enforces, from configuration.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Limits { $($(#[$doc])* pub $item: u64,)* }

        impl Default for Limits {
            fn default() -> Limits {
                Limits { $($item: $default,)* }
            }
        }

        impl Limits {
            /// All configurable limits with their defaults and units, for the documentation and `skein config print`.
            pub const TABLE: &'static [Limit] = &[$(Limit {
                name: stringify!($item), default: $default, unit: $unit, at_limit: $at_limit,
            },)*];

            /// Sets a limit by name. Returns `false` if no limit has that name.
            pub fn set(&mut self, name: &str, value: u64) -> bool {
                match name { $(stringify!($item) => { self.$item = value; true })* _ => false }
            }

            /// Returns the value of the limit with this name, or `None` if there is no such limit.
            pub fn get(&self, name: &str) -> Option<u64> {
                match name { $(stringify!($item) => Some(self.$item),)* _ => None }
            }
        }
    };
}

/// The description of one limit: its name, default value, unit, and what happens when it is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The limit's key in the `[limits]` section of the configuration.
    pub name: &'static str,
    /// The limit's value if the configuration does not set one.
    pub default: u64,
    /// The unit of the limit's value, such as "bytes".
    pub unit: &'static str,
    /// What happens when the limit is reached: an error code or a short description.
    pub at_limit: &'static str,
}

impl Limit {
    /// Describes a limit that cannot be configured.
    pub const fn fixed(name: &'static str, value: usize, unit: &'static str, at_limit: &'static str) -> Limit {
        Limit { name, default: value as u64, unit, at_limit }
    }
}

limits! {
    /// Largest frame a client may send.
    frame_bytes: 65536, "bytes", "the connection closes with bad_frame";
    /// Longest text of a message.
    text_bytes: 16384, "bytes", "too_long";
    /// How long after sending a message may be edited. 0 means no limit.
    edit_seconds: 172800, "seconds", "not_allowed";
    /// How long a streamed message stays open without an append.
    stream_idle_seconds: 30, "seconds", "the stream is interrupted";
    /// How long a streamed message stays open at most.
    stream_seconds: 3600, "seconds", "the stream is interrupted";
    /// Longest reaction. The default fits a family emoji.
    reaction_bytes: 64, "bytes", "too_long";
    /// Maximum number of messages in one send request.
    batch_messages: 256, "messages", "too_many";
    /// How long after sending a message its sender may recall it. 0 means no limit.
    recall_seconds: 172800, "seconds", "not_allowed";
    /// Longest account name.
    name_bytes: 64, "bytes", "bad_name";
    /// Shortest password.
    password_bytes_min: 8, "bytes", "bad_password";
    /// Longest password.
    password_bytes: 1024, "bytes", "bad_password";
    /// Longest group name.
    title_bytes: 128, "bytes", "too_long";
    /// Maximum size of a group's description, announcement and avatar, each counted separately.
    group_text_bytes: 4096, "bytes", "too_long";
    /// Maximum number of users that one request may add to or remove from a group.
    change_users: 1000, "users", "too_many";
    /// Maximum number of members in a group.
    group_members: 10000, "members", "limit_reached";
    /// Groups per user. Checked when the user creates one, joins, or is added.
    user_groups: 10000, "groups", "limit_reached";
    /// Maximum number of requests per second that create a group or add members, for each user. Counted on each node,
    /// or for the whole cluster if it has a replica count.
    user_group_adds: 200, "requests a second", "rate_limited";
    /// Maximum number of records in one page of history.
    history_records: 500, "records", "the page ends there and gives the start of the next page";
    /// Maximum range of seq_ids that one history request may cover.
    history_span: 10000000, "records", "bad_range";
    /// Maximum number of conversations in one page of the conversation list.
    list_conversations: 200, "conversations", "the page ends there and gives the start of the next page";
    /// Maximum number of cursors in one request that marks messages as delivered or read.
    cursor_moves: 1000, "cursors", "too_many";
    /// Maximum number of names or ids in one user lookup.
    find_users: 500, "users", "too_many";
    /// Friends and pending friend requests of one user.
    friends: 5000, "users", "limit_reached";
    /// Bots per user, 1,000 at most. 0 disables bots.
    user_bots: 20, "bots", "limit_reached";
    /// Rate limit, per sender, on signals (notifications to another user): application-defined signals, requests and
    /// invitations. Counted on each node, or for the whole cluster if it has a replica count.
    user_signals: 50, "signals a second", "rate_limited";
    /// Maximum number of reports that one user may file in an hour, in the whole cluster.
    user_reports: 30, "reports an hour", "rate_limited";
    /// Rate limit, per user, on pages of search results. Counted on each node, or for the whole cluster if it has a
    /// replica count.
    user_searches: 20, "searches a second", "rate_limited";
    /// Maximum size of a contact's remark, and of a friend request's greeting.
    greeting_bytes: 512, "bytes", "too_long";
    /// Maximum total size of the text fields in a user's profile.
    profile_bytes: 8192, "bytes", "too_long";
    /// Maximum payload size of an application-defined signal (a notification from one user to another).
    signal_bytes: 4096, "bytes", "too_long";
    /// Maximum size of one uploaded file.
    media_bytes: 104857600, "bytes", "too_long";
    /// Maximum number of a user's unexpired uploads that no message refers to.
    media_uploads: 32, "uploads", "limit_reached";
    /// Maximum number of bytes that one user may upload in a day.
    media_day_bytes: 2147483648, "bytes", "limit_reached";
    /// Maximum number of messages being sent at once that may refer to one uploaded file. Below format level 8, sent
    /// messages count too. It is also the maximum number of avatars that may use the file.
    media_messages: 1000, "messages", "limit_reached";
    /// Maximum messages per second in one conversation. Counted on each node, or for the whole cluster if it has a
    /// replica count. The default is too high to reach, and disables the rate limiter.
    conversation_messages: 1000000, "messages a second", "rate_limited";
    /// Maximum number of users in one presence request.
    watched_users: 500, "users", "too_many";
    /// Maximum number of users whose presence one user may watch at a time, summed over all requests to one node.
    user_watches: 1000, "users", "too_many";
    /// Conversations that a connection may list in its interest (its filter for live messages).
    interest_conversations: 1000, "conversations", "too_many";
    /// Maximum number of connected devices per user and device class, across the cluster.
    class_devices: 64, "devices", "the oldest connection is closed";
    /// Maximum connected phones per user. Applies only if lower than `class_devices`.
    phone_devices: 64, "devices", "the oldest connection is closed";
    /// Maximum connected tablets per user. Applies only if lower than `class_devices`.
    tablet_devices: 64, "devices", "the oldest connection is closed";
    /// Maximum connected desktop applications per user. Applies only if lower than `class_devices`.
    desktop_devices: 64, "devices", "the oldest connection is closed";
    /// Maximum connected web clients per user. Applies only if lower than `class_devices`.
    web_devices: 64, "devices", "the oldest connection is closed";
    /// Maximum connected devices per user that have no device class. Applies only if lower than `class_devices`.
    other_devices: 64, "devices", "the oldest connection is closed";
    /// Maximum number of connected devices per user, counting all device classes and the whole cluster.
    user_devices: 64, "devices", "the oldest connection is closed";
    /// Maximum number of a conversation's newest records that are sent when a connection subscribes to live delivery.
    /// The client reads older records from history on demand.
    attach_records: 200, "records", "older records must be read from history";
    /// Maximum number of connections per user.
    user_connections: 64, "connections", "the oldest connection is closed";
    /// Maximum number of client connections per node.
    connections: 100000, "connections", "new connections are refused with busy";
    /// Maximum bytes queued for one connection. Above this, live delivery stops, and the connection later gets what it
    /// missed from the log.
    outbound_bytes: 1048576, "bytes", "pushes stop; the connection is caught up from the log";
    /// Bytes queued for all connections of a gateway. Above this, each connection may queue only 16 KiB.
    outbound_total_bytes: 268435456, "bytes", "connections with more than 16 KiB queued are caught up from the log";
    /// Seconds a connection may make no progress reading what is queued for it.
    stalled_seconds: 60, "seconds", "the connection closes";
    /// Maximum time between opening a connection and the client's `hello` frame or first request.
    handshake_seconds: 10, "seconds", "the connection closes";
    /// Seconds a connection may be silent.
    idle_seconds: 90, "seconds", "the connection closes";
    /// Maximum number of requests in progress on one connection.
    requests_in_flight: 1024, "requests", "reading from the connection pauses";
    /// Maximum number of password hashing requests that may wait for a worker thread.
    password_queue: 64, "requests", "busy";
    /// Longest device name, and longest push token.
    push_token_bytes: 2048, "bytes", "too_long";
    /// Maximum number of push notifications that a shard tracks at once, counting pending and recently sent ones.
    push_waiting: 100000, "pushes", "reading the log pauses until some are done";
    /// Largest group in which a message notifies every member.
    push_group_members: 500, "members", "in larger groups, only mentioned members are notified";
    /// Maximum age of a message that still triggers a notification.
    push_age_seconds: 3600, "seconds", "no notification is sent";
    /// Maximum bytes of a message's text to include in a notification. 0 omits the text.
    push_text_bytes: 256, "bytes", "the text is truncated";
    /// How long retention keeps records that a webhook has not yet received.
    webhook_age_seconds: 604800, "seconds", "the records are removed without being delivered";
    /// Maximum number of bots that may have a webhook, 32 at most. Each such webhook scans every record that is stored.
    bot_webhooks: 16, "bots", "limit_reached";
    /// Requests in flight to one push provider or webhook.
    push_requests: 256, "requests", "further requests wait";
    /// Timeout of a request to a push provider or webhook, including time in the queue.
    push_seconds: 10, "seconds", "the request is retried later";
    /// Maximum body size of a request to a push provider or webhook.
    push_request_bytes: 262144, "bytes", "the request is dropped and logged";
    /// Maximum body size of a response from a push provider or webhook.
    push_answer_bytes: 65536, "bytes", "the rest of the response is not read";
    /// Maximum bytes of new records that are buffered for one connection while it waits for shards to confirm its
    /// subscriptions. The limit covers all shards together.
    attach_hold_bytes: 1048576, "bytes", "the connection subscribes to the shard again";
}
