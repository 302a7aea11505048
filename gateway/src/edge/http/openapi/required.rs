//! The fields that a request must contain. Protobuf cannot declare them, because it treats an absent field as 0 or
//! empty.
//!
//! Invariant: a field is listed only if the request is refused, or does nothing, when the field is 0 or empty.

use prost_reflect::FieldDescriptor;

/// The requests in which `conversation` is optional. All other requests that have this field require it.
const REQUESTS_WITH_OPTIONAL_CONVERSATION: [&str; 7] =
    ["CreateMedia", "GetMedia", "JoinGroup", "RemoveContent", "ReportUser", "SearchMessages", "SendSystemMessage"];

/// The required fields of each message, besides `conversation`.
const REQUIRED_FIELDS: &[(&str, &[&str])] = &[
    ("AddBotKey", &["bot", "scopes"]),
    ("ApproveMembers", &["users"]),
    ("AskForKey", &["key"]),
    ("AskFriend", &["user"]),
    ("BeginBroadcast", &["text"]),
    ("BindDevice", &["enrolled", "signature"]),
    ("BotLogin", &["api_key"]),
    ("CancelNodeChange", &["node"]),
    ("ChangeMembers", &["users"]),
    ("ChangePassword", &["new"]),
    ("CommitKey", &["header"]),
    ("ConfirmAnnouncement", &["seq_id"]),
    ("CreateBot", &["name"]),
    ("CreateGroup", &["name"]),
    ("CreateMedia", &["size", "sha256"]),
    ("CreateServiceKey", &["name", "scopes"]),
    ("CreateUser", &["name"]),
    ("CursorMove", &["seq_id"]),
    ("DisableAccount", &["user"]),
    ("DrainNode", &["node"]),
    ("EditMessage", &["seq_id"]),
    ("EndSessions", &["user"]),
    ("EnrollDevice", &["device"]),
    ("ExchangeServiceKey", &["key"]),
    ("ExternalIdentity", &["issuer", "subject"]),
    ("ExternalLogin", &["token"]),
    ("ForwardMessages", &["seq_ids", "to_conversation"]),
    ("GetMedia", &["media"]),
    ("GetNodeChange", &["node"]),
    ("GetReport", &["report"]),
    ("GroupRoles", &["users"]),
    ("Hello", &["version", "token"]),
    ("HideMessage", &["seq_id"]),
    ("ImportMedia", &["owner", "file"]),
    ("ImportSteps", &["batch"]),
    ("ImportUser", &["name"]),
    ("LinkIdentity", &["issuer", "subject"]),
    ("ListExport", &["export"]),
    ("ListReactors", &["seq_id"]),
    ("ListReaders", &["seq_id"]),
    ("ListVersions", &["seq_id"]),
    ("Login", &["name", "password"]),
    ("MoveReplica", &["from", "to"]),
    ("MuteMembers", &["muted"]),
    ("OfUser", &["user"]),
    ("PinMessage", &["seq_id"]),
    ("Quote", &["seq_id"]),
    ("React", &["seq_id", "reaction"]),
    ("ReadExport", &["export", "path"]),
    ("ReadKeyPiece", &["number", "piece"]),
    ("Recall", &["seq_id"]),
    ("Refresh", &["refresh_token"]),
    ("Register", &["name", "password"]),
    ("RegisterDevice", &["device", "provider", "token"]),
    ("Remark", &["user"]),
    ("RemoveBot", &["bot"]),
    ("RemoveContent", &["field"]),
    ("RemoveEnrolledDevice", &["enrolled"]),
    ("RemoveNode", &["node"]),
    ("RenewToken", &["token"]),
    ("ReplaceNode", &["node"]),
    ("ReplayBotWebhook", &["bot"]),
    ("ReplayWebhook", &["name"]),
    ("ReportGroup", &["reason"]),
    ("ReportMessage", &["seq_id", "reason"]),
    ("ReportUser", &["user", "reason"]),
    ("ResolveReport", &["report", "status"]),
    ("RevokeBotKey", &["bot", "key"]),
    ("RevokeLink", &["link_id"]),
    ("RevokeServiceKey", &["name"]),
    ("Send", &["messages"]),
    ("SendSignal", &["user", "name"]),
    ("SendSystemMessage", &["text"]),
    ("SetBotWebhook", &["bot"]),
    ("SetExternalId", &["user", "external_id"]),
    ("SetGroup", &["set"]),
    ("SetReplicas", &["replicas"]),
    ("SetRoles", &["roles"]),
    ("SetUserPassword", &["password"]),
    ("SetWebhook", &["name"]),
    ("ShareKey", &["ask"]),
    ("StarFriend", &["user"]),
    ("TagFriend", &["user"]),
    ("TransferGroup", &["user"]),
    ("Trim", &["before_seq"]),
    ("UploadBackupPart", &["url"]),
    ("UploadKeyPiece", &["piece", "data"]),
];

/// Whether a request must contain this field.
pub(super) fn is_required_in_requests(field: &FieldDescriptor) -> bool {
    let message = field.parent_message();
    if field.name() == "conversation" {
        return !REQUESTS_WITH_OPTIONAL_CONVERSATION.contains(&message.name());
    }
    REQUIRED_FIELDS.iter().any(|(name, fields)| *name == message.name() && fields.contains(&field.name()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::schema;

    #[test]
    fn every_listed_field_exists() {
        let conversations = REQUESTS_WITH_OPTIONAL_CONVERSATION.map(|message| (message, &["conversation"][..]));
        for (message, fields) in REQUIRED_FIELDS.iter().chain(&conversations) {
            for field in *fields {
                assert!(schema::message(message).get_field_by_name(field).is_some(), "{message}.{field}");
            }
        }
    }
}
