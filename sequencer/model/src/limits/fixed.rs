//! Limits that cannot be configured: on the items in a request, and on what is stored per message, group and user.
//!
//! A row is `name: value, unit, what happens at the limit`. The constant that enforces a limit takes its value from
//! [`FIXED_LIMITS`], and gives the reason for it.
//!
//! Invariant: replicas must agree on the limits that the state machine enforces, so changing one needs a format level.

use super::{Limit, Limits};

/// Describes what happens when a paginated response reaches its size limit.
const AT_PAGE_LIMIT_TEXT: &str = "the page ends there and gives the start of the next page";

macro_rules! fixed_limits {
    ($($name:ident: $value:literal, $unit:literal, $at_limit:expr;)*) => {
        /// The type of [`FIXED_LIMITS`].
        #[doc(hidden)]
        #[non_exhaustive]
        pub struct FixedLimits { $(pub $name: usize,)* }

        /// The value of each limit in [`Limits::FIXED`].
        #[doc(hidden)]
        pub const FIXED_LIMITS: FixedLimits = FixedLimits { $($name: $value,)* };

        impl Limits {
            /// The table of fixed limits on requests and stored data.
            pub const FIXED: &'static [Limit] = &[$(Limit::fixed(stringify!($name), $value, $unit, $at_limit),)*];
        }
    };
}

fixed_limits! {
    extras_bytes: 4096, "bytes", "too_long";
    preview_bytes: 512, "bytes", "too_long";
    message_mentions: 100, "users", "too_many";
    message_media: 30, "uploads", "too_many";
    message_extra_bytes: 1024, "bytes", "too_long";
    forwarded_messages: 100, "messages", "too_many";
    message_edits: 100, "edits", "limit_reached";
    message_reactions: 32, "reactions", "limit_reached";
    thread_replies: 1_000_000, "replies", "limit_reached";
    thread_counted_replies: 10_000, "replies", "the thread's count may leave out older replies";
    thread_notified_replies: 1000, "replies", "those who wrote only older replies are not notified";
    connection_rooms: 20, "rooms", "limit_reached";
    gateway_rooms: 10_000, "rooms", "busy";
    watch_resume_records: 5000, "records", "the watch starts again with the newest records";
    hidden_messages: 1000, "messages", "limit_reached";
    draft_bytes: 4096, "bytes", "too_long";
    recalled_messages: 4096, "messages", "limit_reached";
    recalled_by_members: 3072, "messages", "limit_reached";
    recalled_by_one: 1024, "messages", "limit_reached";
    imported_members: 100_000, "members", "limit_reached";
    member_returns: 64, "times", "the user no longer sees their shortest earlier membership";
    pending_members: 1024, "users", "limit_reached";
    muted_members: 512, "members", "limit_reached, but only below format level 11";
    ban_reason_bytes: 512, "bytes", "too_long";
    ban_remove_seconds: 604_800, "seconds", "bad_field";
    ban_searched_records: 2_000_000, "records", "older messages stay, and the reply says so";
    ban_removed_messages: 1000, "messages", "the reply has `more_messages`: repeat the request";
    lifetime_seconds: 31_622_400, "seconds", "bad_field";
    lifetimes: 128, "changes", "limit_reached";
    join_links: 32, "links", "limit_reached";
    nickname_bytes: 128, "bytes", "too_long";
    group_extra_bytes: 4096, "bytes", "too_long";
    member_extra_bytes: 512, "bytes", "too_long";
    pinned_messages: 50, "messages", "limit_reached";
    slow_seconds: 86400, "seconds", "limit_reached";
    contacts: 10000, "users", "limit_reached";
    friend_requests: 1000, "users", "limit_reached";
    contact_tags: 8, "tags", "too_many";
    tag_bytes: 32, "bytes", "too_long";
    signal_name_bytes: 64, "bytes", "too_long";
    unread_signals: 10000, "signals", "limit_reached";
    unread_signals_for_friends: 20000, "signals", "limit_reached";
    user_sessions: 32, "sessions", "the least recently used session is ended";
    woken_devices: 32, "devices", "the least recently used device is no longer notified";
    bot_keys: 16, "keys", "limit_reached";
    bot_key_name_bytes: 64, "bytes", "too_long";
    external_id_bytes: 255, "bytes", "bad_field";
    service_keys: 64, "keys", "limit_reached";
    service_key_name_bytes: 32, "bytes", "bad_field";
    user_query_bytes: 256, "bytes", "too_long";
    search_query_bytes: 2048, "bytes", "too_long";
    search_query_words: 16, "words", "too_many";
    search_records: 100, "records", AT_PAGE_LIMIT_TEXT;
    search_scanned_records: 5000, "records", AT_PAGE_LIMIT_TEXT;
    broadcasts: 32, "unfinished broadcasts", "limit_reached";
    broadcast_bytes: 900, "bytes", "too_long";
    report_text_bytes: 2000, "bytes", "too_long";
    report_note_bytes: 1000, "bytes", "too_long";
    report_content_bytes: 60_000, "bytes", "the report's copy omits some versions of the message";
    media_type_bytes: 255, "bytes", "bad_field";
    media_name_bytes: 1020, "bytes", "bad_field";
    webhooks: 16, "webhooks", "limit_reached";
    webhook_name_bytes: 32, "bytes", "bad_field";
    webhook_text_bytes: 900, "bytes", "too_long";
    erasures: 1024, "users", "limit_reached";
    shard_effects: 100_000, "effects", "limit_reached";
    shard_unfinished: 1024, "changes", "limit_reached";
    shard_streams: 1024, "open streams", "limit_reached";
    writer_streams: 256, "open streams on a shard", "limit_reached";
    shard_calls: 16_384, "open calls", "limit_reached";
    user_rings: 20, "calls a minute", "rate_limited";
    call_signal_bytes: 32_768, "bytes", "too_long";
    user_call_signals: 50, "signals a second", "rate_limited";
    encrypted_members: 250, "members", "limit_reached";
    encrypted_joins: 10, "joins of a user to a group an hour", "rate_limited";
    enrolled_devices: 10, "devices", "the least recently used device is removed";
    envelope_bytes: 16_384, "bytes more than text_bytes", "too_long";
    user_enrolments: 20, "enrolments an hour", "rate_limited";
    key_package_bytes: 1024, "bytes", "too_long";
    key_users: 50, "users", "too_many";
    excluded_users: 250, "users", "too_many";
    key_piece_bytes: 32_768, "bytes", "too_long";
    key_pieces: 128, "pieces", "too_long";
    member_key_entries: 4, "entries between two changes", "limit_reached";
    member_key_items: 60, "entries, asks and shares a minute", "rate_limited";
    member_key_pieces: 1024, "pieces a minute", "rate_limited";
    page_members: 1000, "members", AT_PAGE_LIMIT_TEXT;
    page_readers: 1000, "members", AT_PAGE_LIMIT_TEXT;
    page_reactors: 500, "members", AT_PAGE_LIMIT_TEXT;
    page_users: 500, "users", AT_PAGE_LIMIT_TEXT;
    page_contacts_bytes: 524_288, "bytes", AT_PAGE_LIMIT_TEXT;
}
