//! Limits that cannot be configured: on the items in a request, and on what is stored per message, group and user.
//!
//! The server asserts at compile time that each value listed here equals the constant that the server enforces.

use super::{Limit, Limits};

/// Describes what happens when a paginated response reaches its size limit.
const AT_PAGE_LIMIT_TEXT: &str = "the page ends there and gives the start of the next page";

impl Limits {
    /// The table of fixed limits on requests and stored data.
    pub const FIXED: &'static [Limit] = &[
        Limit::fixed("extras_bytes", 4096, "bytes", "too_long"),
        Limit::fixed("preview_bytes", 512, "bytes", "too_long"),
        Limit::fixed("message_mentions", 100, "users", "too_many"),
        Limit::fixed("message_media", 30, "uploads", "too_many"),
        Limit::fixed("message_extra_bytes", 1024, "bytes", "too_long"),
        Limit::fixed("forwarded_messages", 100, "messages", "too_many"),
        Limit::fixed("message_edits", 100, "edits", "limit_reached"),
        Limit::fixed("message_reactions", 32, "reactions", "limit_reached"),
        Limit::fixed("hidden_messages", 1000, "messages", "limit_reached"),
        Limit::fixed("draft_bytes", 4096, "bytes", "too_long"),
        Limit::fixed("recalled_messages", 4096, "messages", "limit_reached"),
        Limit::fixed("recalled_by_members", 3072, "messages", "limit_reached"),
        Limit::fixed("recalled_by_one", 1024, "messages", "limit_reached"),
        Limit::fixed("imported_members", 100_000, "members", "limit_reached"),
        Limit::fixed("member_returns", 64, "times", "limit_reached"),
        Limit::fixed("pending_members", 1024, "users", "limit_reached"),
        Limit::fixed("muted_members", 512, "members", "limit_reached"),
        Limit::fixed("lifetime_seconds", 31_622_400, "seconds", "bad_field"),
        Limit::fixed("lifetimes", 128, "changes", "limit_reached"),
        Limit::fixed("join_links", 32, "links", "limit_reached"),
        Limit::fixed("nickname_bytes", 128, "bytes", "too_long"),
        Limit::fixed("group_extra_bytes", 4096, "bytes", "too_long"),
        Limit::fixed("member_extra_bytes", 512, "bytes", "too_long"),
        Limit::fixed("pinned_messages", 50, "messages", "limit_reached"),
        Limit::fixed("slow_seconds", 86400, "seconds", "limit_reached"),
        Limit::fixed("contacts", 10000, "users", "limit_reached"),
        Limit::fixed("friend_requests", 1000, "users", "limit_reached"),
        Limit::fixed("contact_tags", 8, "tags", "too_many"),
        Limit::fixed("tag_bytes", 32, "bytes", "too_long"),
        Limit::fixed("signal_name_bytes", 64, "bytes", "too_long"),
        Limit::fixed("unread_signals", 10000, "signals", "limit_reached"),
        Limit::fixed("unread_signals_for_friends", 20000, "signals", "limit_reached"),
        Limit::fixed("user_sessions", 32, "sessions", "the user's oldest session is ended"),
        Limit::fixed("woken_devices", 32, "devices", "the oldest device is no longer notified"),
        Limit::fixed("bot_keys", 16, "keys", "limit_reached"),
        Limit::fixed("bot_key_name_bytes", 64, "bytes", "too_long"),
        Limit::fixed("service_keys", 64, "keys", "limit_reached"),
        Limit::fixed("service_key_name_bytes", 32, "bytes", "bad_field"),
        Limit::fixed("user_query_bytes", 256, "bytes", "too_long"),
        Limit::fixed("broadcasts", 32, "unfinished broadcasts", "limit_reached"),
        Limit::fixed("broadcast_bytes", 900, "bytes", "too_long"),
        Limit::fixed("report_text_bytes", 2000, "bytes", "too_long"),
        Limit::fixed("report_note_bytes", 1000, "bytes", "too_long"),
        Limit::fixed("report_content_bytes", 60_000, "bytes", "the report's copy omits some versions of the message"),
        Limit::fixed("media_type_bytes", 255, "bytes", "bad_field"),
        Limit::fixed("media_name_bytes", 1020, "bytes", "bad_field"),
        Limit::fixed("webhooks", 16, "webhooks", "limit_reached"),
        Limit::fixed("webhook_name_bytes", 32, "bytes", "bad_field"),
        Limit::fixed("webhook_text_bytes", 900, "bytes", "too_long"),
        Limit::fixed("erasures", 1024, "users", "limit_reached"),
        Limit::fixed("shard_effects", 100_000, "effects", "limit_reached"),
        Limit::fixed("shard_unfinished", 1024, "changes", "limit_reached"),
        Limit::fixed("page_members", 1000, "members", AT_PAGE_LIMIT_TEXT),
        Limit::fixed("page_readers", 1000, "members", AT_PAGE_LIMIT_TEXT),
        Limit::fixed("page_reactors", 500, "members", AT_PAGE_LIMIT_TEXT),
        Limit::fixed("page_users", 500, "users", AT_PAGE_LIMIT_TEXT),
        Limit::fixed("page_contacts_bytes", 524_288, "bytes", AT_PAGE_LIMIT_TEXT),
    ];
}
