//! Maps each string and list field of a request to the limit on its size. `/openapi.json` reports that limit with the
//! field.
//!
//! Invariants, checked by a test over all requests: every string, byte string and list field, except 16-byte ids, is
//! assigned a size limit exactly once in the operation table. Every operation that accepts the field lists that limit
//! in its table row.
//!
//! The frame size limit (`frame_bytes`) applies to all requests. Some values have no other limit: those that are only
//! looked up or compared, and those with a fixed format. They need none, because they do not make the server store more
//! data.

use prost_reflect::FieldDescriptor;

use crate::operation::FIELD_LIMITS;

/// Returns the name of the size limit that applies to a field. `None` if clients never write the field, or it has a
/// fixed length.
pub fn limit_of(field: &FieldDescriptor) -> Option<&'static str> {
    let name = (field.parent_message().name(), field.name());
    FIELD_LIMITS.iter().find(|(message, field, _)| (*message, *field) == name).map(|(.., limit)| *limit)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_reflect::{Kind, MessageDescriptor};
    use skein_model::Limits;

    use super::*;
    use crate::json::JsonRepresentation;
    use crate::operation::Operation;
    use crate::{limits, schema};

    /// Collects the fields of a message and of its nested messages.
    fn collect_fields(of: &MessageDescriptor, seen: &mut BTreeSet<String>, found: &mut Vec<FieldDescriptor>) {
        if !seen.insert(of.name().to_owned()) {
            return;
        }
        for field in of.fields() {
            if let Kind::Message(inner) = field.kind() {
                collect_fields(&inner, seen, found);
            }
            found.push(field);
        }
    }

    /// Whether the field's type puts no bound on its size.
    fn is_unbounded(field: &FieldDescriptor) -> bool {
        match field.kind() {
            _ if field.is_list() => true,
            Kind::Bytes => !matches!(JsonRepresentation::of(field), JsonRepresentation::Hex | JsonRepresentation::Uuid),
            kind => matches!(kind, Kind::String),
        }
    }

    #[test]
    fn every_string_and_list_in_a_request_has_a_limit_listed_by_its_operation() {
        let limits: BTreeSet<&str> = Limits::TABLE.iter().chain(limits::all()).map(|limit| limit.name).collect();
        let (mut wrong, mut met) = (Vec::new(), BTreeSet::new());
        for operation in Operation::requests() {
            let (about, mut fields) = (operation.about(), Vec::new());
            collect_fields(&schema::message(about.request), &mut BTreeSet::new(), &mut fields);
            for field in fields.iter().filter(|field| is_unbounded(field)) {
                let name = format!("{}.{}", field.parent_message().name(), field.name());
                match limit_of(field) {
                    None => wrong.push(format!("{name} of {} has no limit", about.name)),
                    Some(limit) if !limits.contains(limit) => wrong.push(format!("{name}: there is no limit {limit}")),
                    Some(limit) if limit != "frame_bytes" && !about.limits.contains(&limit) => {
                        wrong.push(format!("{} does not say that {name} keeps to {limit}", about.name));
                    }
                    Some(_) => {}
                }
                met.insert(name);
            }
        }
        assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
        let declared: BTreeSet<_> =
            FIELD_LIMITS.iter().map(|(message, field, _)| format!("{message}.{field}")).collect();
        assert_eq!(declared.len(), FIELD_LIMITS.len(), "a field is named twice");
        let unmet: Vec<_> = declared.difference(&met).collect();
        assert!(unmet.is_empty(), "no request has {unmet:?}");
    }
}
