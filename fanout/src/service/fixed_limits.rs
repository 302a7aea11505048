//! Checks at compile time that the published table [`Limits::FIXED`] lists exactly the constants that are enforced.

use sequencer::state::{
    Ban, Bot, Broadcast, Changed, Contact, Erasures, ExternalIdRow, GroupSettings, InGroup, MEMBERS_MAX, MemberRow,
    OpenStreams, OutboxRow, Person, PersonalRow, PushTokensRow, Report, ServiceKey, UNREAD_SIGNALS_FOR_FRIENDS_MAX,
    UNREAD_SIGNALS_MAX, Unfinished, Upkeep, UserRow,
};

use super::conversation::banned_messages;
use super::member::readers;
use super::message::{changes, forward};
use super::{backend, bot, contact, group, media, search};
use crate::outbound::settings;
use crate::outbound::webhook;
use crate::search::text;
use crate::{Limits, extras};

const _: () = assert_match_published_limits(&[
    ("extras_bytes", extras::EXTRAS_BYTES_MAX),
    ("preview_bytes", extras::PREVIEW_BYTES_MAX),
    ("message_mentions", extras::MENTIONS_MAX),
    ("message_media", extras::MEDIA_MAX),
    ("message_extra_bytes", extras::EXTRA_BYTES_MAX),
    ("forwarded_messages", forward::FORWARDED_MAX),
    ("message_edits", Changed::EDITS_MAX),
    ("message_reactions", Changed::REACTIONS_MAX),
    ("hidden_messages", PersonalRow::HIDDEN_MAX),
    ("draft_bytes", PersonalRow::DRAFT_BYTES_MAX),
    ("recalled_messages", Upkeep::RECALLED_MAX),
    ("recalled_by_members", Upkeep::RECALLED_BY_MEMBERS_MAX),
    ("recalled_by_one", Upkeep::RECALLED_OF_ONE_MAX),
    ("imported_members", MEMBERS_MAX),
    ("member_returns", MemberRow::INTERVALS_MAX),
    ("pending_members", GroupSettings::PENDING_MAX),
    ("muted_members", GroupSettings::SILENCED_MAX),
    ("ban_reason_bytes", Ban::REASON_BYTES_MAX),
    ("ban_remove_seconds", banned_messages::SECONDS_MAX as usize),
    ("ban_searched_records", banned_messages::SEARCHED_RECORDS_MAX as usize),
    ("ban_removed_messages", banned_messages::MESSAGES_MAX),
    ("lifetime_seconds", group::LIFETIME_SECONDS_MAX),
    ("lifetimes", Upkeep::LIFETIMES_MAX),
    ("join_links", GroupSettings::LINKS_MAX),
    ("nickname_bytes", InGroup::NICKNAME_BYTES_MAX),
    ("group_extra_bytes", GroupSettings::EXTRA_BYTES_MAX),
    ("member_extra_bytes", InGroup::EXTRA_BYTES_MAX),
    ("pinned_messages", GroupSettings::PINS_MAX),
    ("slow_seconds", GroupSettings::SLOW_SECONDS_MAX as usize),
    ("contacts", Person::CONTACTS_MAX),
    ("friend_requests", Person::INVITED_MAX),
    ("contact_tags", Contact::TAGS_MAX),
    ("tag_bytes", Contact::TAG_BYTES_MAX),
    ("signal_name_bytes", contact::SIGNAL_NAME_BYTES),
    ("unread_signals", UNREAD_SIGNALS_MAX as usize),
    ("unread_signals_for_friends", UNREAD_SIGNALS_FOR_FRIENDS_MAX as usize),
    ("user_sessions", UserRow::SESSIONS_MAX),
    ("woken_devices", PushTokensRow::MAX),
    ("bot_keys", Bot::KEYS_MAX),
    ("bot_key_name_bytes", bot::API_KEY_NAME_BYTES_MAX),
    ("external_id_bytes", ExternalIdRow::BYTES_MAX),
    ("service_keys", ServiceKey::MAX),
    ("service_key_name_bytes", settings::NAME_BYTES_MAX),
    ("user_query_bytes", backend::QUERY_BYTES_MAX),
    ("search_query_bytes", text::QUERY_BYTES_MAX),
    ("search_query_words", text::QUERY_WORDS_MAX),
    ("search_records", search::PAGE_HITS_MAX),
    ("search_scanned_records", search::SCANNED_RECORDS_MAX),
    ("broadcasts", Broadcast::MAX),
    ("broadcast_bytes", Broadcast::TEXT_BYTES_MAX),
    ("report_text_bytes", Report::TEXT_BYTES_MAX),
    ("report_note_bytes", Report::NOTE_BYTES_MAX),
    ("report_content_bytes", Report::CONTENT_BYTES_MAX),
    ("media_type_bytes", media::MIME_BYTES_MAX),
    ("media_name_bytes", media::NAME_BYTES_MAX),
    ("webhooks", webhook::HOOKS_MAX),
    ("webhook_name_bytes", settings::NAME_BYTES_MAX),
    ("webhook_text_bytes", webhook::URL_AND_SECRET_BYTES_MAX),
    ("erasures", Erasures::MAX),
    ("shard_effects", OutboxRow::EFFECTS_MAX),
    ("shard_unfinished", Unfinished::MAX),
    ("shard_streams", OpenStreams::MAX),
    ("writer_streams", OpenStreams::PER_WRITER_MAX),
    ("page_members", group::PAGE_MEMBERS_MAX),
    ("page_readers", readers::PAGE_SIZE_MAX),
    ("page_reactors", changes::REACTING_USERS_PER_PAGE_MAX),
    ("page_users", backend::PAGE_USERS_MAX),
    ("page_contacts_bytes", contact::PAGE_CONTACTS_BYTES),
]);

/// Panics unless `Limits::FIXED` has exactly these names and values, in this order.
const fn assert_match_published_limits(enforced: &[(&str, usize)]) {
    assert!(enforced.len() == Limits::FIXED.len(), "every fixed limit needs a constant that enforces it");
    let mut row = 0;
    while row < enforced.len() {
        let ((name, value), published) = (enforced[row], Limits::FIXED[row]);
        assert!(name.eq_ignore_ascii_case(published.name) && value as u64 == published.default, "{}", name);
        row += 1;
    }
}
