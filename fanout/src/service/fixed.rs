//! Limits that cannot be configured: on the items in a request, and on what is stored per message, group and user.

use sequencer::state::{
    Bot, Changed, Contact, Erasures, GroupSettings, InGroup, MEMBERS_MAX, MemberRow, OutboxRow, Person, PersonalRow,
    PushTokensRow, UNREAD_SIGNALS_FOR_FRIENDS_MAX, UNREAD_SIGNALS_MAX, Unfinished, Upkeep, UserRow,
};

use super::{bot, changes, forward, group, media, people, readers};
use crate::{Limit, Limits, extras, hook, push};

/// The behaviour at a page size limit.
const NEXT_PAGE: &str = "the page ends there and says where the next begins";

impl Limits {
    /// The table of fixed limits in this crate and those below it. Its values are the constants that are enforced.
    pub const FIXED: &'static [Limit] = &[
        Limit::fixed("extras_bytes", extras::EXTRAS_BYTES_MAX, "bytes", "too_long"),
        Limit::fixed("preview_bytes", extras::PREVIEW_BYTES_MAX, "bytes", "too_long"),
        Limit::fixed("message_mentions", extras::MENTIONS_MAX, "users", "too_many"),
        Limit::fixed("message_media", extras::MEDIA_MAX, "uploads", "too_many"),
        Limit::fixed("forwarded_messages", forward::FORWARDED_MAX, "messages", "too_many"),
        Limit::fixed("message_edits", Changed::EDITS_MAX, "edits", "limit_reached"),
        Limit::fixed("message_reactions", Changed::REACTIONS_MAX, "reactions", "limit_reached"),
        Limit::fixed("hidden_messages", PersonalRow::HIDDEN_MAX, "messages", "limit_reached"),
        Limit::fixed("draft_bytes", PersonalRow::DRAFT_BYTES_MAX, "bytes", "too_long"),
        Limit::fixed("recalled_messages", Upkeep::RECALLED_MAX, "messages", "limit_reached"),
        Limit::fixed("recalled_by_members", Upkeep::RECALLED_BY_MEMBERS_MAX, "messages", "limit_reached"),
        Limit::fixed("recalled_by_one", Upkeep::RECALLED_OF_ONE_MAX, "messages", "limit_reached"),
        Limit::fixed("imported_members", MEMBERS_MAX, "members", "limit_reached"),
        Limit::fixed("member_returns", MemberRow::INTERVALS_MAX, "times", "limit_reached"),
        Limit::fixed("pending_members", GroupSettings::PENDING_MAX, "users", "limit_reached"),
        Limit::fixed("muted_members", GroupSettings::SILENCED_MAX, "members", "limit_reached"),
        Limit::fixed("lifetime_seconds", group::LIFETIME_SECONDS_MAX, "seconds", "bad_field"),
        Limit::fixed("lifetimes", Upkeep::LIFETIMES_MAX, "changes", "limit_reached"),
        Limit::fixed("join_links", GroupSettings::LINKS_MAX, "links", "limit_reached"),
        Limit::fixed("nickname_bytes", InGroup::NICKNAME_BYTES_MAX, "bytes", "too_long"),
        Limit::fixed("pinned_messages", GroupSettings::PINS_MAX, "messages", "limit_reached"),
        Limit::fixed("slow_seconds", GroupSettings::SLOW_SECONDS_MAX as usize, "seconds", "limit_reached"),
        Limit::fixed("contacts", Person::CONTACTS_MAX, "users", "limit_reached"),
        Limit::fixed("friend_requests", Person::INVITED_MAX, "users", "limit_reached"),
        Limit::fixed("contact_tags", Contact::TAGS_MAX, "tags", "too_many"),
        Limit::fixed("tag_bytes", Contact::TAG_BYTES_MAX, "bytes", "too_long"),
        Limit::fixed("signal_name_bytes", people::SIGNAL_NAME_BYTES, "bytes", "too_long"),
        Limit::fixed("unread_signals", UNREAD_SIGNALS_MAX as usize, "signals", "limit_reached"),
        Limit::fixed("unread_signals_for_friends", UNREAD_SIGNALS_FOR_FRIENDS_MAX as usize, "signals", "limit_reached"),
        Limit::fixed("user_sessions", UserRow::SESSIONS_MAX, "sessions", "the oldest ends"),
        Limit::fixed("woken_devices", PushTokensRow::MAX, "devices", "the oldest is woken no more"),
        Limit::fixed("bot_keys", Bot::KEYS_MAX, "keys", "limit_reached"),
        Limit::fixed("bot_key_name_bytes", bot::KEY_NAME_BYTES, "bytes", "too_long"),
        Limit::fixed("media_type_bytes", media::MIME_BYTES_MAX, "bytes", "bad_field"),
        Limit::fixed("media_name_bytes", media::NAME_BYTES_MAX, "bytes", "bad_field"),
        Limit::fixed("webhooks", hook::HOOKS_MAX, "webhooks", "limit_reached"),
        Limit::fixed("webhook_name_bytes", push::NAME_BYTES_MAX, "bytes", "bad_field"),
        Limit::fixed("webhook_text_bytes", hook::TEXT_BYTES_MAX, "bytes", "too_long"),
        Limit::fixed("erasures", Erasures::MAX, "users", "limit_reached"),
        Limit::fixed("shard_effects", OutboxRow::EFFECTS_MAX, "effects", "limit_reached"),
        Limit::fixed("shard_unfinished", Unfinished::MAX, "changes", "limit_reached"),
        Limit::fixed("page_members", group::PAGE_MEMBERS_MAX, "members", NEXT_PAGE),
        Limit::fixed("page_readers", readers::PAGE_MAX, "members", NEXT_PAGE),
        Limit::fixed("page_reactors", changes::REACTORS_MAX, "members", NEXT_PAGE),
        Limit::fixed("page_contacts_bytes", people::PAGE_CONTACTS_BYTES, "bytes", NEXT_PAGE),
    ];
}
