//! Checks the application's arguments. Ids cross the boundary as strings and numbers as signed integers, because
//! unsigned types are awkward in Kotlin.
//!
//! Invariant: an invalid argument is an error that names it, and reaches neither the store nor the server.

use std::ops::RangeInclusive;

use skein_client::store::DeviceId;
use skein_client::{ConversationId, MediaId, SeqId, TimeMs, UserId};

use crate::error::SkeinError;

pub(crate) fn parse_conversation(id: &str) -> Result<ConversationId, SkeinError> {
    let parsed = u128::from_str_radix(id, 16).ok().map(ConversationId);
    let valid = parsed.filter(|parsed| id.len() == 32 && parsed.name().is_some());
    valid.ok_or_else(|| not_an_id("conversation", id, "32 hexadecimal digits"))
}

pub(crate) fn parse_user(id: &str) -> Result<UserId, SkeinError> {
    let valid = id.parse::<u64>().ok().filter(|number| (1..ConversationId::ID_LIMIT).contains(number));
    valid.map(UserId).ok_or_else(|| not_an_id("user", id, "a decimal number, not an account name"))
}

pub(crate) fn parse_users(ids: &[String]) -> Result<Vec<UserId>, SkeinError> {
    ids.iter().map(String::as_str).map(parse_user).collect()
}

pub(crate) fn parse_media(id: &str) -> Result<MediaId, SkeinError> {
    id.parse().map(MediaId).map_err(|_| not_an_id("media", id, "a decimal number"))
}

pub(crate) fn parse_device(id: &str) -> Result<DeviceId, SkeinError> {
    let valid = u128::from_str_radix(id, 16).ok().filter(|_| id.len() == 32);
    valid.map(|number| DeviceId(number.to_be_bytes())).ok_or_else(|| not_an_id("device", id, "32 hexadecimal digits"))
}

pub(crate) fn parse_seq(seq: i64) -> Result<SeqId, SkeinError> {
    let valid = u64::try_from(seq).ok().filter(|&number| number > 0).map(SeqId);
    valid.ok_or_else(|| SkeinError::invalid("seq", format!("must be at least 1, but is {seq}")))
}

/// Checks the position of a message.
pub(crate) fn parse_position(conversation: &str, seq: i64) -> Result<(ConversationId, SeqId), SkeinError> {
    Ok((parse_conversation(conversation)?, parse_seq(seq)?))
}

pub(crate) fn parse_time(argument: &str, ms: i64) -> Result<TimeMs, SkeinError> {
    parse_milliseconds(argument, ms).map(TimeMs)
}

pub(crate) fn parse_milliseconds(argument: &str, ms: i64) -> Result<u64, SkeinError> {
    u64::try_from(ms).map_err(|_| SkeinError::invalid(argument, format!("must not be negative, but is {ms}")))
}

pub(crate) fn parse_count(argument: &str, count: i32, allowed: RangeInclusive<u32>) -> Result<u32, SkeinError> {
    let problem = || format!("must be from {} to {}, but is {count}", allowed.start(), allowed.end());
    let valid = u32::try_from(count).ok().filter(|number| allowed.contains(number));
    valid.ok_or_else(|| SkeinError::invalid(argument, problem()))
}

/// Checks the maximum number of items in a result.
pub(crate) fn parse_limit(limit: i32) -> Result<u32, SkeinError> {
    parse_count("limit", limit, 1..=i32::MAX.cast_unsigned())
}

fn not_an_id(kind: &str, id: &str, form: &str) -> SkeinError {
    SkeinError::invalid(kind, format!("{id:?} is not an id, which is {form}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::chat;

    #[test]
    fn an_invalid_argument_is_refused_by_its_name() {
        assert_eq!(parse_position(&chat().to_string(), 7), Ok((chat(), SeqId(7))));
        assert_eq!(parse_media(&u64::MAX.to_string()), Ok(MediaId(u64::MAX)));
        let cases = [
            (parse_conversation("").err(), "conversation: "),
            (parse_conversation(&"f".repeat(32)).err(), "conversation: "),
            (parse_conversation(&"北".repeat(32)).err(), "conversation: "),
            (parse_users(&["7".into(), "bob".into()]).err(), "user: \"bob\""),
            (parse_user("0").err(), "user: "),
            (parse_user(&ConversationId::ID_LIMIT.to_string()).err(), "user: "),
            (parse_seq(0).err(), "seq: "),
            (parse_time("untilMs", -1).err(), "untilMs: "),
            (parse_limit(i32::MIN).err(), "limit: "),
        ];
        for (error, start) in cases {
            assert!(
                matches!(&error, Some(SkeinError::InvalidArgument { reason }) if reason.starts_with(start)),
                "{error:?}"
            );
        }
    }
}
