//! The operations that the audit log records, and what it records of their requests.
//!
//! Invariants:
//!
//! - The audited operations and fields are derived from the operation table and `client.proto`. A new operation that is
//!   not declared as `Reads` is audited without any change here.
//! - Numbers, flags and conversation ids are recorded. Any other string or byte string is recorded only if
//!   `NAME_FIELDS` lists its field, or it is a cluster setting. An audit entry therefore holds no secret, no message
//!   and no user's name.

use std::collections::HashSet;

use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Value};
use skein_model::ContentField;

use crate::operation::{Effect, Operation};
use crate::{proto, schema};

/// The string fields whose values are written to the audit log. They name cluster objects, such as keys and webhooks,
/// or kinds of things, but not users.
const NAME_FIELDS: [(&str, &str); 9] = [
    ("AddBotKey", "scopes"),
    ("CreateServiceKey", "name"),
    ("CreateServiceKey", "scopes"),
    ("ListReports", "status"),
    ("RemoveContent", "field"),
    ("ReplayWebhook", "name"),
    ("ResolveReport", "status"),
    ("RevokeServiceKey", "name"),
    ("SetWebhook", "name"),
];
/// The response fields that hold the id of an object that the request created, or that the request referred to only by
/// name.
const RESULT_ID_FIELDS: [&str; 3] = ["user", "export", "broadcast"];
/// The placeholder that the audit log records in place of a field whose content must not be stored.
const OMITTED: &str = "(omitted)";
/// The maximum number of details in an audit log entry, and the maximum number of values in one detail. Together they
/// keep an entry small.
const DETAILS_MAX: usize = 12;
const VALUES_MAX: usize = 8;
/// The number of users in each entry that continues a list.
const FURTHER_USERS_MAX: usize = 100;
/// Maximum length in bytes of a name that is recorded in the audit log.
const NAME_BYTES_MAX: usize = 64;
const SETTING_BYTES_MAX: usize = 256;

/// Whether and how the audit log records an operation that an administrator or a service key requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuditPolicy {
    /// Every request for this operation is recorded in the audit log.
    Always,
    /// Only a sample of this operation's requests is recorded in the audit log, because a single task makes thousands
    /// of them.
    Sampled,
    /// Never audited: the operation reveals no credential and no message, or continues an action that is already
    /// recorded.
    Never,
}

impl Operation {
    /// How the audit log treats this operation.
    pub fn auditing(self) -> AuditPolicy {
        use Operation as Op;
        match self {
            Op::MintTokens | Op::MintUserTokens => AuditPolicy::Always,
            Op::History | Op::ListVersions | Op::GetMedia | Op::ExplainMessage => AuditPolicy::Always,
            Op::ListReports | Op::GetReport | Op::GetStream | Op::SearchMessages => AuditPolicy::Always,
            Op::ReadEntries | Op::ReadMedia | Op::UploadBackupPart | Op::ImportSteps | Op::ImportMedia => {
                AuditPolicy::Sampled
            }
            Op::ListExport | Op::ReadExport | Op::LookImport | Op::Probe => AuditPolicy::Never,
            _ if self.about().effect == Effect::Reads => AuditPolicy::Never,
            _ => AuditPolicy::Always,
        }
    }
}

/// The fields of one request and its response that may be written to the audit log.
#[derive(Debug, Default)]
pub struct AuditDetails {
    fields: Vec<(String, Vec<String>)>,
}

impl AuditDetails {
    /// Collects the fields of a request that may be recorded in the audit log. Returns `None` if the request changes
    /// nothing, and only asks what would be done (such as a dry run).
    pub fn of_request(operation: Operation, body: &[u8]) -> Option<AuditDetails> {
        let mut details = AuditDetails::default();
        // A request that does not decode is still recorded, without details.
        if let Ok(request) = DynamicMessage::decode(schema::message(operation.about().request), body) {
            let is_listing = operation == Operation::Compact && !request.has_field_by_name("begin");
            if is_listing || request.has_field_by_name("dry_run") {
                return None;
            }
            details.add_message("", &request);
        }
        Some(details)
    }

    /// Adds to the audit entry the ids found in the operation's response. For example, the response may give the id of
    /// a user whom the request identified only by name.
    pub fn add_response(&mut self, operation: Operation, body: &[u8]) {
        let has_conversation = self.fields.iter().any(|(name, _)| name == "conversation");
        let Some(answer) = operation.about().answer.filter(|_| !has_conversation) else { return };
        let Ok(response) = DynamicMessage::decode(schema::message(answer), body) else { return };
        let items = response.fields().flat_map(|(_, value)| value.as_list().unwrap_or_default());
        for message in [&response].into_iter().chain(items.filter_map(Value::as_message)) {
            for (field, value) in message.fields().filter(|(field, _)| RESULT_ID_FIELDS.contains(&field.name())) {
                self.add_value(field.name(), &field, value);
            }
        }
    }

    /// Converts the audit entry's detail fields to the protobuf form in which they are stored.
    pub fn into_proto(self) -> Vec<proto::AuditDetail> {
        let detail = |(name, mut values): (String, Vec<String>)| {
            if values.len() > VALUES_MAX {
                values[VALUES_MAX] = "...".into();
            }
            proto::AuditDetail { name, value: values.join(",") }
        };
        self.fields.into_iter().map(detail).collect()
    }

    fn add_message(&mut self, prefix: &str, message: &DynamicMessage) {
        for (field, value) in message.fields().filter(|(field, _)| field.name() != "request_id") {
            self.add_value(&format!("{prefix}{}", field.name()), &field, value);
        }
    }

    fn add_value(&mut self, name: &str, field: &FieldDescriptor, value: &Value) {
        match value {
            Value::List(items) => items.iter().for_each(|item| self.add_value(name, field, item)),
            Value::Message(inner) => self.add_message(&format!("{name}."), inner),
            _ => self.push(name, format_audit_value(field, value)),
        }
    }

    /// Adds a value unless it is already listed. One value beyond the limit is kept, to show that the list was cut
    /// short.
    fn push(&mut self, name: &str, value: String) {
        let is_full = self.fields.len() >= DETAILS_MAX;
        match self.fields.iter_mut().find(|(known, _)| known == name) {
            Some((_, values)) if values.len() <= VALUES_MAX && !values.contains(&value) => values.push(value),
            None if !is_full => self.fields.push((name.to_owned(), vec![value])),
            _ => {}
        }
    }
}

/// Lists the users whose tokens a response holds, beyond those that [`AuditDetails`] has room for. Each detail needs an
/// entry of its own. A token opens the account, so no user may hide behind others.
pub fn further_users(operation: Operation, response: &[u8]) -> Vec<proto::AuditDetail> {
    if !matches!(operation, Operation::MintTokens | Operation::MintUserTokens) {
        return Vec::new();
    }
    let (minted, mut seen) = (proto::MintedTokens::decode(response).unwrap_or_default(), HashSet::new());
    let users = minted.tokens.iter().map(|tokens| tokens.user).filter(|user| seen.insert(*user));
    let further: Vec<String> = users.skip(VALUES_MAX).map(|user| user.to_string()).collect();
    let detail = |users: &[String]| proto::AuditDetail { name: "user".into(), value: users.join(",") };
    further.chunks(FURTHER_USERS_MAX).map(detail).collect()
}

fn format_audit_value(field: &FieldDescriptor, value: &Value) -> String {
    match value {
        Value::Bool(flag) => flag.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::Bytes(id) if field.name().ends_with("conversation") => match <[u8; 16]>::try_from(&id[..]) {
            Ok(id) => format!("{:032x}", u128::from_be_bytes(id)),
            Err(_) => OMITTED.into(),
        },
        Value::String(text) if is_name_field(field) && is_recordable_name(text) => text.clone(),
        Value::String(text) if field.parent_message().name() == "ChangeSettings" && is_setting(text) => text.clone(),
        _ => OMITTED.into(),
    }
}

/// Whether a text is a key, with or without its value, of a section that holds no secret.
fn is_setting(text: &str) -> bool {
    let is_printable = text.len() <= SETTING_BYTES_MAX && text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    is_printable && ["limits.", "abuse.", "log."].iter().any(|section| text.starts_with(section))
}

fn is_name_field(field: &FieldDescriptor) -> bool {
    NAME_FIELDS.contains(&(field.parent_message().name(), field.name()))
}

fn is_recordable_name(text: &str) -> bool {
    is_valid_key_or_webhook_name(text) || ContentField::names().contains(&text)
}

/// Whether a text could be the name of a service key or a webhook. Returns false for a service key itself, which a user
/// may paste by mistake in place of its name.
fn is_valid_key_or_webhook_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-' || byte == b'_';
    text.len() <= NAME_BYTES_MAX && text.bytes().all(is_allowed) && !text.starts_with("sksvc_")
}

#[cfg(test)]
mod tests {
    use prost_reflect::{Kind, MessageDescriptor};

    use super::*;
    use crate::operation::Who;

    fn describe(details: AuditDetails) -> String {
        let details = details.into_proto().into_iter().map(|detail| format!("{}={}", detail.name, detail.value));
        details.collect::<Vec<_>>().join(" ")
    }

    fn details_of(operation: Operation, request: &impl Message) -> Option<AuditDetails> {
        AuditDetails::of_request(operation, &request.encode_to_vec())
    }

    /// A message in which every string and byte string, at any depth, is `text`.
    fn filled_with(text: &str, descriptor: MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields() {
            let value = match field.kind() {
                Kind::String => Value::String(text.into()),
                Kind::Bytes => Value::Bytes(text.to_owned().into()),
                Kind::Message(inner) => Value::Message(filled_with(text, inner)),
                _ => continue,
            };
            message.set_field(&field, if field.is_list() { Value::List(vec![value]) } else { value });
        }
        message
    }

    #[test]
    fn only_the_listed_name_fields_of_any_request_or_response_are_recorded_as_text() {
        let mut recorded = Vec::new();
        for operation in Operation::requests().filter(|operation| operation.auditing() != AuditPolicy::Never) {
            let about = operation.about();
            let filled = |name| filled_with("secret", schema::message(name));
            let Some(mut details) = details_of(operation, &filled(about.request)) else { continue };
            details.add_response(operation, &filled(about.answer.unwrap()).encode_to_vec());
            let leaked = details.into_proto().into_iter().filter(|detail| detail.value.contains("secret"));
            recorded.extend(leaked.map(|detail| format!("{}.{}", about.request, detail.name)));
        }
        recorded.sort();
        recorded.dedup();
        assert_eq!(recorded, NAME_FIELDS.map(|(message, field)| format!("{message}.{field}")));
    }

    #[test]
    fn every_admin_operation_that_can_change_something_is_audited() {
        let is_missed = |operation: &Operation| {
            let about = operation.about();
            about.who == Who::Admin && about.effect != Effect::Reads && operation.auditing() == AuditPolicy::Never
        };
        let missed: Vec<&str> = Operation::requests().filter(is_missed).map(Operation::name).collect();
        // These three only read, as part of an export or an import whose start is audited.
        assert_eq!(missed, ["admin.list_export", "admin.read_export", "admin.look_import"]);
    }

    #[test]
    fn users_who_are_given_by_name_are_recorded_by_id_and_long_lists_are_cut() {
        let request =
            proto::MintTokens { names: vec!["ann".into(), "ben".into()], lifetime_ms: 5, ..Default::default() };
        let tokens = (1..=20).map(|user| proto::Tokens { user, access_token: "token".into(), ..Default::default() });
        let mut details = details_of(Operation::MintTokens, &request).unwrap();
        details.add_response(Operation::MintTokens, &proto::MintedTokens { tokens: tokens.collect() }.encode_to_vec());
        assert_eq!(describe(details), "names=(omitted) lifetime_ms=5 user=1,2,3,4,5,6,7,8,...");
    }

    #[test]
    fn a_key_that_is_pasted_in_place_of_its_name_is_not_recorded() {
        let revoke = |name: &str| {
            details_of(
                Operation::RevokeServiceKey,
                &proto::RevokeServiceKey { name: name.into(), ..Default::default() },
            )
        };
        assert_eq!(describe(revoke("shop").unwrap()), "name=shop");
        assert_eq!(describe(revoke("sksvc_abc").unwrap()), "name=(omitted)");
    }

    #[test]
    fn a_dry_run_is_not_recorded() {
        let upgrade =
            |dry_run| details_of(Operation::UpgradeCluster, &proto::UpgradeCluster { without: vec![], dry_run });
        assert!(upgrade(true).is_none() && upgrade(false).is_some());
    }
}
