//! The named enums of `/openapi.json`.
//!
//! `client.proto` declares these fields as numbers or strings, and lists their values in comments. A test checks that
//! every number in such a comment is listed here.

use fanout::Code;
use fanout::service::{ContentField, ReportKind, ReportReason, ReportStatus};
use prost_reflect::FieldDescriptor;
use serde_json::{Value as Json, json};

use crate::wire::scope::Scope;
use crate::wire::service_scope::ServiceScope;

/// A named enum in the OpenAPI document: the set of values that certain fields may have.
pub(super) struct NamedEnum {
    /// The name of the enum's schema.
    pub(super) name: &'static str,
    /// The fields that have this type, as `Message.field`.
    fields: &'static [&'static str],
    values: EnumValues,
}

enum EnumValues {
    /// An enum whose values are consecutive numbers. The fields are the first number and the values' names, in order.
    From(u32, &'static [&'static str]),
    /// The enum's values as explicit pairs of a number and its name.
    Numbers(&'static [(u32, &'static str)]),
    Strings(fn() -> Vec<&'static str>),
}

/// The schema name of the enum that lists the error names. Error names exist only in the JSON form of the protocol.
pub(super) const ERROR_NAME: &str = "ErrorName";

#[rustfmt::skip]
pub(super) const ENUMS: &[NamedEnum] = &[
    NamedEnum {
        name: ERROR_NAME,
        fields: &[],
        values: EnumValues::Strings(|| Code::ALL.iter().map(|code| code.name()).collect()),
    },
    NamedEnum {
        name: "MessageKind",
        fields: &["Outgoing.kind"],
        values: EnumValues::Numbers(&[
            (1, "Text"), (2, "Custom"), (3, "Image"), (4, "Voice"), (5, "Video"), (6, "File"), (7, "Location"),
            (8, "Card"), (9, "Forward"), (11, "Encrypted"),
        ]),
    },
    NamedEnum {
        name: "RecordKind",
        fields: &["Record.kind", "Edited.kind", "ForwardedMessage.kind", "AskedMessage.kind"],
        values: EnumValues::Numbers(&[
            (1, "Text"), (2, "Custom"), (3, "Image"), (4, "Voice"), (5, "Video"), (6, "File"), (7, "Location"),
            (8, "Card"), (9, "Forward"), (10, "MergedForward"), (11, "Encrypted"), (128, "Membership"), (129, "Recall"),
            (130, "GroupChange"), (135, "Edit"), (136, "Reactions"), (137, "Keys"), (140, "Signal"), (141, "Note"),
        ]),
    },
    NamedEnum {
        name: "StreamState",
        fields: &["Extras.stream", "StreamText.state"],
        values: EnumValues::From(1, &["Open", "Finished", "Interrupted"]),
    },
    NamedEnum {
        name: "CallState",
        fields: &["CallInfo.state", "Call.state"],
        values: EnumValues::From(1, &["Ringing", "Answered", "Missed", "Declined", "Ended"]),
    },
    NamedEnum {
        name: "SignalEvent",
        fields: &["Signal.news"],
        values: EnumValues::From(1, &[
            "FriendRequested", "FriendAccepted", "FriendRejected", "FriendWithdrawn", "FriendshipEnded",
            "AccountChanged", "Custom", "InvitedToGroup", "JoinRequested", "JoinDeclined", "InvitationAccepted",
            "InvitationDeclined", "JoinApproved",
        ]),
    },
    NamedEnum {
        name: "Friendship",
        fields: &["Contact.friendship"],
        values: EnumValues::From(0, &["None", "RequestSent", "RequestReceived", "Friends"]),
    },
    NamedEnum {
        name: "MessagePolicy",
        fields: &["FriendPolicy.who"],
        values: EnumValues::From(0, &["Unchanged", "Everyone", "Friends", "Nobody"]),
    },
    NamedEnum {
        name: "PresencePolicy",
        fields: &["FriendPolicy.presence"],
        values: EnumValues::From(0, &["Unchanged", "AnyoneWhoMayMessage", "Friends", "Nobody"]),
    },
    NamedEnum {
        name: "PresenceStatus",
        fields: &["Presence.standing"],
        values: EnumValues::From(0, &["Offline", "Background", "Online"]),
    },
    NamedEnum {
        name: "MemberRole",
        fields: &["Member.role", "ListMembers.role", "GroupInfo.role"],
        values: EnumValues::From(0, &["None", "Owner", "Admin", "Member"]),
    },
    NamedEnum {
        name: "JoinPolicy",
        fields: &["GroupSet.joining"],
        values: EnumValues::From(1, &["ByInvitation", "ByApproval", "Open"]),
    },
    NamedEnum {
        name: "WatchPolicy",
        fields: &["GroupSet.watching"],
        values: EnumValues::From(1, &["Nobody", "Users", "Anyone"]),
    },
    NamedEnum {
        name: "DeviceClass",
        fields: &["Hello.device_class", "Device.class"],
        values: EnumValues::From(0, &["Other", "Phone", "Tablet", "Desktop", "Web"]),
    },
    NamedEnum {
        name: "LogEntryKind",
        fields: &["LogEntry.kind"],
        values: EnumValues::From(0, &["Blank", "Commands", "Membership"]),
    },
    NamedEnum {
        name: "BotScope",
        fields: &["AddBotKey.scopes", "BotKey.scopes"],
        values: EnumValues::Strings(|| Scope::ALL.map(Scope::name).to_vec()),
    },
    NamedEnum {
        name: "ServiceScope",
        fields: &["CreateServiceKey.scopes", "ServiceKey.scopes"],
        values: EnumValues::Strings(|| ServiceScope::ALL.iter().map(|scope| scope.name()).collect()),
    },
    NamedEnum {
        name: "ReportKind",
        fields: &["Report.kind"],
        values: EnumValues::Strings(ReportKind::names),
    },
    NamedEnum {
        name: "ReportReason",
        fields: &["ReportMessage.reason", "ReportUser.reason", "ReportGroup.reason", "Report.reason"],
        values: EnumValues::Strings(ReportReason::names),
    },
    NamedEnum {
        name: "ReportStatus",
        fields: &["ListReports.status", "ResolveReport.status", "Report.status"],
        values: EnumValues::Strings(ReportStatus::names),
    },
    NamedEnum {
        name: "ContentField",
        fields: &["RemoveContent.field", "ReportedItem.field"],
        values: EnumValues::Strings(ContentField::names),
    },
    NamedEnum {
        name: "TransferMethod",
        fields: &["SignedRequest.method"],
        values: EnumValues::Strings(|| vec!["GET", "PUT"]),
    },
    NamedEnum {
        name: "PendingReason",
        fields: &["PendingNode.reason"],
        values: EnumValues::Strings(|| vec!["cleaning", "unreachable", "old_release"]),
    },
    NamedEnum {
        name: "WebhookEventType",
        fields: &["WebhookEvent.type"],
        values: EnumValues::Strings(|| {
            vec!["message.stored", "message.recalled", "message.changed", "group.changed", "user.presence", "report.created"]
        }),
    },
];

impl NamedEnum {
    /// The enum that restricts a field's values, if there is one.
    pub(super) fn of(field: &FieldDescriptor) -> Option<&'static NamedEnum> {
        let path = format!("{}.{}", field.parent_message().name(), field.name());
        ENUMS.iter().find(|named| named.fields.contains(&path.as_str()))
    }

    /// Builds the enum's schema. Code generators take the name of each numeric value from `x-enum-varnames`.
    pub(super) fn schema(&self) -> Json {
        let (numbers, names): (Vec<u32>, Vec<&str>) = match self.values {
            EnumValues::Strings(list_strings) => return json!({"type": "string", "enum": list_strings()}),
            EnumValues::From(first, names) => (first..).zip(names.iter().copied()).unzip(),
            EnumValues::Numbers(pairs) => pairs.iter().copied().unzip(),
        };
        json!({"type": "integer", "enum": numbers, "x-enum-varnames": names})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::schema;

    #[test]
    fn every_enum_field_exists() {
        for path in ENUMS.iter().flat_map(|named| named.fields) {
            let (message, field) = path.split_once('.').unwrap();
            assert!(schema::message(message).get_field_by_name(field).is_some(), "{path}");
        }
    }

    #[test]
    fn every_number_that_a_comment_lists_is_in_the_enum_of_its_field() {
        let mut checked = 0;
        for field in schema::messages().flat_map(|message| message.fields().collect::<Vec<_>>()) {
            let comment = schema::words(field.path());
            let Some(named) = NamedEnum::of(&field) else {
                assert!(!comment.contains(", 2 "), "{} lists values, but has no enum", field.full_name());
                continue;
            };
            let values = named.schema()["enum"].as_array().unwrap().clone();
            for number in comment.split(' ').filter_map(|word| word.parse::<u32>().ok()) {
                assert!(values.contains(&json!(number)), "{} lacks {number} of {}", named.name, field.full_name());
                checked += 1;
            }
        }
        assert!(checked > 50, "only {checked} numbers were found in the comments");
    }
}
