//! The structured fields that accompany a record's sentences in JSON output. `docs/json-output.md` describes them.
//!
//! A field that does not apply is absent, never `null`.

use gateway::client::{GroupEdited, GroupSet, MessageChange, Record};
use logstore::id::{TimeMs, UserId};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{ReactionRow, UserNameCache, decode_signal, signal_subject};
use crate::cli::user::group::joining_name;
use crate::common::time::log_time;

/// The field `group_change`.
pub(super) fn group_change(change: &GroupEdited, names: &UserNameCache) -> Value {
    let name_of = |user: &UserId| optional_name(*user, names);
    without_nulls(match change {
        GroupEdited::Set(settings) => settings_change(settings),
        GroupEdited::Announced(text) => json!({"type": "announcement_changed", "text": text}),
        GroupEdited::Roles { admin, users } => {
            let role = if *admin { "admin" } else { "member" };
            json!({"type": "role_changed", "users": names.of_all(users), "role": role})
        }
        GroupEdited::Transferred(user) => json!({"type": "owner_changed", "user": name_of(user)}),
        GroupEdited::Muted { user, until: TimeMs(0) } => json!({"type": "unmuted", "user": name_of(user)}),
        GroupEdited::Muted { user, until } => {
            json!({"type": "muted", "user": name_of(user), "until": log_time(*until)})
        }
        GroupEdited::Linked { link, until, uses } => {
            json!({"type": "link_created", "link_id": Uuid::from_u128(link.0), "until": log_time(*until), "uses": uses})
        }
        GroupEdited::Unlinked(link) => json!({"type": "link_revoked", "link_id": Uuid::from_u128(link.0)}),
        GroupEdited::Nicknamed { user, name } => {
            json!({"type": "nickname_changed", "user": name_of(user), "nickname": name})
        }
        GroupEdited::MemberExtra { user, extra } => {
            json!({"type": "member_extra_changed", "user": name_of(user), "extra": extra})
        }
        GroupEdited::Pinned { seq, is_pinned: true } => json!({"type": "pinned", "seq_id": seq.0}),
        GroupEdited::Pinned { seq, is_pinned: false } => json!({"type": "unpinned", "seq_id": seq.0}),
        GroupEdited::Invited(users) => json!({"type": "invited", "users": names.of_all(users)}),
        GroupEdited::Asked => json!({"type": "join_requested"}),
        GroupEdited::Declined(users) => json!({"type": "join_declined", "users": names.of_all(users)}),
        GroupEdited::Dissolved => json!({"type": "dissolved"}),
        GroupEdited::Lifetime(ms) => json!({"type": "lifetime_changed", "lifetime_ms": ms}),
    })
}

/// The field `reaction_change`. Returns `None` for an edit.
pub(super) fn reaction_change(change: &MessageChange) -> Option<Value> {
    let MessageChange::Reacted { seq_id, by_sender, counts } = change else { return None };
    let (kind, reaction) = match by_sender {
        Some((reaction, false)) => ("added", Some(reaction)),
        Some((reaction, true)) => ("removed", Some(reaction)),
        None => ("summary", None),
    };
    let counts: Vec<_> = counts.iter().map(ReactionRow::from).collect();
    Some(without_nulls(json!({"type": kind, "seq_id": seq_id.0, "reaction": reaction, "counts": counts})))
}

/// The field `signal_event`. Returns `None` unless the record is from a system log.
pub(super) fn signal_event(record: &Record, names: &UserNameCache) -> Option<Value> {
    let signal = decode_signal(record)?;
    let kind = match signal.news {
        1 => "friend_requested",
        2 => "friend_accepted",
        3 => "friend_rejected",
        4 => "friend_withdrawn",
        5 => "friend_removed",
        6 => "account_changed",
        7 => "custom",
        8 => "invited",
        9 => "join_requested",
        10 => "join_declined",
        11 => "invitation_accepted",
        12 => "invitation_declined",
        13 => "join_approved",
        _ => "unknown",
    };
    let user = optional_name(signal_subject(record, &signal), names);
    Some(without_nulls(json!({"type": kind, "user": user, "text": signal.text})))
}

fn settings_change(settings: &GroupSet) -> Value {
    json!({
        "type": "settings_changed",
        "name": settings.name,
        "avatar": settings.avatar,
        "description": settings.description,
        "joining": settings.joining.map(joining_name),
        "shows_history": settings.shows_history,
        "admins_post": settings.admins_post,
        "members_max": settings.members_max,
        "slow_seconds": settings.slow_seconds,
        "members_pin": settings.members_pin,
        "extra": settings.extra,
    })
}

fn optional_name(user: UserId, names: &UserNameCache) -> Option<String> {
    (user.0 != 0).then(|| names.of(user))
}

fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

#[cfg(test)]
mod tests {
    use gateway::client::{Joining, LinkId, ReactionCount};
    use gateway::wire::proto;
    use logstore::RecordKind;
    use logstore::id::SeqId;
    use prost::Message;

    use super::super::RecordRow;
    use super::super::tests::{record, sample_user_names};
    use super::*;

    /// Programs match these sentences, so they may not be reworded.
    #[test]
    fn every_sentence_and_its_structured_field_stay_as_released() {
        let pinned = include_str!("../../../../tests/json_output/sentences.txt");
        let manual = include_str!("../../../../../docs/json-output.md");
        let kinds = [
            ("group", "group_change", group_records()),
            ("reacted", "reaction_change", reaction_records()),
            ("signal", "signal_event", signal_records()),
        ];
        let mut lines = pinned.lines().map(|line| line.split_once(" => ").unwrap());
        for (sentence, structured, records) in kinds {
            for record in records {
                let row = json!(RecordRow::new(&record, &sample_user_names()));
                let (pinned_sentence, pinned_fields) = lines.next().unwrap();
                assert_eq!(row[sentence], pinned_sentence);
                for (name, value) in serde_json::from_str::<serde_json::Map<_, _>>(pinned_fields).unwrap() {
                    // A pinned `null` stands for an absent field.
                    assert_eq!(row[structured].get(&name), Some(&value).filter(|it| !it.is_null()), "{name} in {row}");
                }
                let kind = row[structured]["type"].as_str().unwrap();
                assert!(manual.contains(&format!("`{kind}`")), "the manual lacks the type {kind}");
            }
        }
        assert_eq!(lines.next(), None);
    }

    fn group_records() -> Vec<Record> {
        let (user, link, until) = (UserId(8), LinkId(1), TimeMs(1_800_000_000_123));
        let changes = [
            GroupEdited::Set(GroupSet { name: Some("geese".into()), ..GroupSet::default() }),
            GroupEdited::Set(GroupSet { joining: Some(Joining::Open), ..GroupSet::default() }),
            GroupEdited::Announced("at eight".into()),
            GroupEdited::Announced(String::new()),
            GroupEdited::Roles { admin: true, users: vec![UserId(7), user] },
            GroupEdited::Roles { admin: false, users: vec![user] },
            GroupEdited::Transferred(user),
            GroupEdited::Muted { user, until },
            GroupEdited::Muted { user: UserId(0), until: TimeMs(0) },
            GroupEdited::Linked { link, until, uses: 5 },
            GroupEdited::Unlinked(link),
            GroupEdited::Nicknamed { user, name: "Bobby".into() },
            GroupEdited::Nicknamed { user, name: String::new() },
            GroupEdited::Pinned { seq: SeqId(2), is_pinned: true },
            GroupEdited::Pinned { seq: SeqId(2), is_pinned: false },
            GroupEdited::Invited(vec![user]),
            GroupEdited::Asked,
            GroupEdited::Declined(vec![user]),
            GroupEdited::Dissolved,
            GroupEdited::Lifetime(3_600_000),
            GroupEdited::Lifetime(0),
        ];
        changes.map(|change| Record { group: Some(change), ..record(RecordKind::GROUP_EDITED, b"", None) }).into()
    }

    fn reaction_records() -> Vec<Record> {
        let reacted = |by_sender| {
            let counts = vec![ReactionCount { text: "ok".into(), count: 4, is_own: false }];
            let change = Some(MessageChange::Reacted { seq_id: SeqId(2), by_sender, counts });
            Record { change, ..record(RecordKind::REACTED, b"", None) }
        };
        [Some(("ok".into(), false)), Some(("ok".into(), true)), None].map(reacted).into()
    }

    fn signal_records() -> Vec<Record> {
        let signal = |news| proto::Signal { news, about: 8, text: "geese".into(), ..proto::Signal::default() };
        (1..=13).chain([999]).map(|news| record(RecordKind::SIGNAL, &signal(news).encode_to_vec(), None)).collect()
    }
}
