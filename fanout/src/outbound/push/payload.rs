//! Notification payloads for phones, within the 4 KiB that Apple and Google allow.

use serde_json::{Value, json};

use super::{Notification, Ring};

/// The maximum size of a push notification's whole payload, as set by Apple and Google.
const PAYLOAD_BYTES_MAX: usize = 4096;
/// The maximum size of a message's application-defined data in a payload, as a JSON string. Only data with many control
/// characters exceeds it. Such data is left out, because the app could not parse a part of it.
const EXTRA_JSON_BYTES_MAX: usize = 2 * crate::extras::EXTRA_BYTES_MAX + 2;
/// Marks truncated text.
const TRUNCATION_MARK: &str = "…";

/// The data passed to the app along with the visible text. All values are strings, as Google requires.
pub(in crate::outbound) fn app_data(notice: &Notification) -> Value {
    let mut data = json!({
        "conversation": notice.conversation.to_string(),
        "seq": notice.seq.to_string(),
        "user": notice.user.to_string(),
        "mention": notice.is_mention.to_string(),
    });
    let extra = Value::from(notice.extra.as_str());
    if !notice.extra.is_empty() && extra.to_string().len() <= EXTRA_JSON_BYTES_MAX {
        data["extra"] = extra;
    }
    data
}

/// The data of a ring. It includes the texts, because the app shows the call itself.
pub(super) fn ring_data(notice: &Notification, ring: Ring, title: &str, body: &str) -> Value {
    let mut data = call_data("ring", notice);
    (data["caller"], data["video"]) = (ring.caller.to_string().into(), ring.is_video.to_string().into());
    (data["expires"], data["title"], data["body"]) = (ring.expires.0.to_string().into(), title.into(), body.into());
    data
}

/// The data that ends a ring.
pub(super) fn ring_end_data(notice: &Notification) -> Value {
    call_data("ring_end", notice)
}

fn call_data(kind: &str, Notification { conversation, seq, user, .. }: &Notification) -> Value {
    json!({ "type": kind, "conversation": conversation.to_string(), "seq": seq.to_string(), "user": user.to_string() })
}

/// Whether the notification has visible text, as opposed to only updating the badge.
pub(super) fn has_visible_text(notice: &Notification) -> bool {
    !(notice.title.is_empty() && notice.body.is_empty())
}

/// Builds the payload with `build`, truncating the body and then the title until it fits.
pub(super) fn truncate_to_fit(notice: &Notification, build: impl Fn(&str, &str) -> Value) -> Vec<u8> {
    truncate_to(PAYLOAD_BYTES_MAX, notice, build)
}

/// Like [`truncate_to_fit`], for another limit.
pub(super) fn truncate_to(bytes_max: usize, notice: &Notification, build: impl Fn(&str, &str) -> Value) -> Vec<u8> {
    let (mut title, mut body) = (notice.title.clone(), notice.body.clone());
    loop {
        let bytes = build(&title, &body).to_string().into_bytes();
        let Some(over) = bytes.len().checked_sub(bytes_max).filter(|over| *over > 0) else {
            return bytes;
        };
        // The payload is `over` bytes too long. Removing that many bytes from the text is enough, because each byte of
        // text takes at least one byte of JSON.
        let text = if body.len() > TRUNCATION_MARK.len() { &mut body } else { &mut title };
        if text.is_empty() {
            return bytes;
        }
        let rest = text.floor_char_boundary(text.len().saturating_sub(over + TRUNCATION_MARK.len()));
        text.truncate(rest);
        if rest > 0 {
            text.push_str(TRUNCATION_MARK);
        }
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{ConversationId, SeqId, UserId};
    use proptest::prelude::*;

    use super::super::PushTarget;
    use super::*;

    fn notice(title: String, body: String) -> Notification {
        Notification {
            target: PushTarget { provider: "p".into(), token: "t".into() },
            user: UserId(1),
            collapse_id: "c".into(),
            title,
            body,
            badge: 1,
            conversation: ConversationId::group(1),
            seq: SeqId(1),
            is_mention: false,
            keep_secs: 60,
            extra: String::new(),
        }
    }

    #[test]
    fn the_app_gets_the_messages_extra_whole_or_not_at_all() {
        let data = |extra: &str| app_data(&Notification { extra: extra.into(), ..notice("a".into(), "b".into()) });
        let [quotes, controls] = ["\"", "\u{1}"].map(|one| one.repeat(crate::extras::EXTRA_BYTES_MAX));
        assert_eq!(data(&quotes)["extra"], quotes);
        assert_eq!((data("").get("extra"), data(&controls).get("extra")), (None, None));
    }

    proptest! {
        #[test]
        fn any_payload_fits_and_shows_as_much_text_as_possible(title in "\\PC{0,1500}", body in any::<String>(), times in 1usize..200) {
            let notice = notice(title, body.repeat(times));
            let bytes = truncate_to_fit(&notice, |title, body| json!({ "title": title, "body": body }));
            prop_assert!(bytes.len() <= PAYLOAD_BYTES_MAX);
            let shown: Value = serde_json::from_slice(&bytes).unwrap();
            let uncut = json!({ "title": notice.title, "body": notice.body }).to_string().len();
            let is_whole = shown["title"] == notice.title.as_str() && shown["body"] == notice.body.as_str();
            prop_assert_eq!(is_whole, uncut <= PAYLOAD_BYTES_MAX);
        }
    }
}
