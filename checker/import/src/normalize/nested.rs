//! Flattens conditions, TTLs and ranges that are nested in an unrecognised object, such as
//! `"headers":{"If-Match":"e1"}` or `"options":{"nx":true}`.

use squall_history::History;
use squall_history::extra_fields::object_fields;
use squall_history::vocabulary::FieldMeaning;

use crate::FieldMapping;

/// Returns whether a field name clearly denotes a condition, TTL or key range, even inside a nested
/// object. Generic names such as `version` or `limit` do not.
fn is_request_option(name: &str) -> bool {
    use FieldMeaning::{Expected, IfAbsent, IfMatch, IfPresent, Lease, RangeEnd, Ttl, TtlMs};
    matches!(
        FieldMeaning::from_field(name),
        Some(Expected | IfMatch | IfAbsent | IfPresent | Ttl | TtlMs | Lease | RangeEnd)
    )
}

/// Flattens each nested JSON object that holds a condition, TTL or key range. For example,
/// `"headers": {"If-Match": 1}` becomes the field `headers.If-Match`.
pub(crate) fn flatten_request_options(history: &mut History, mapping: &FieldMapping) {
    let members = |name: &str, json: &str| {
        (json.starts_with('{') && !mapping.ignores(name) && mapping.meaning_of(name).is_none())
            .then_some(())?;
        let members = object_fields(json.as_bytes()).ok()?;
        let member = |inner: &str| format!("{name}.{}", inner.strip_prefix(':').unwrap_or(inner));
        members.iter().any(|(inner, _)| is_request_option(inner.as_str())).then(|| {
            let members = members.iter();
            members.map(|(inner, value)| (member(inner.as_str()), value.get().to_owned())).collect()
        })
    };
    let table = history.shared_extra_fields();
    if let Some(opened) = table.with_fields_replaced(members) {
        history.set_extra_fields(opened);
    }
}
