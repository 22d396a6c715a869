//! Flattens conditions, TTLs and ranges that are nested in an unrecognised object, such as
//! `"headers":{"If-Match":"e1"}` or `"options":{"nx":true}`.

use crate::formats::FieldMapping;
use crate::history::History;
use crate::history::extra_fields::object_fields;
use crate::history::vocabulary::VocabularyTerm;

/// Returns whether a name is specific enough to recognise at any depth, unlike `version` or
/// `limit`.
fn is_request_option(name: &str) -> bool {
    use VocabularyTerm::{Expected, IfAbsent, IfMatch, IfPresent, Lease, RangeEnd, Ttl, TtlMs};
    matches!(
        VocabularyTerm::from_field(name),
        Some(Expected | IfMatch | IfAbsent | IfPresent | Ttl | TtlMs | Lease | RangeEnd)
    )
}

/// Replaces each object that contains a request option by its members, as in `headers.If-Match`.
pub(in crate::formats) fn flatten_request_options(history: &mut History, mapping: &FieldMapping) {
    let members = |name: &str, json: &str| {
        (json.starts_with('{') && !mapping.ignores(name) && mapping.term(name).is_none())
            .then_some(())?;
        let members = object_fields(json.as_bytes()).ok()?;
        let member = |inner: &str| format!("{name}.{}", inner.strip_prefix(':').unwrap_or(inner));
        members.iter().any(|(inner, _)| is_request_option(inner.as_str())).then(|| {
            let members = members.iter();
            members.map(|(inner, value)| (member(inner.as_str()), value.get().to_owned())).collect()
        })
    };
    let table = history.extra_field_table();
    if let Some(opened) = table.with_replacements(members) {
        history.set_extra_fields(opened);
    }
}
