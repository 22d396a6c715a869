//! Conditions, lifetimes and ranges inside an object of unknown meaning, such as
//! `"headers":{"If-Match":"e1"}` or `"options":{"nx":true}`.

use crate::formats::FieldNames;
use crate::history::History;
use crate::history::extra_fields::object_fields;
use crate::history::vocabulary::Term;

/// Whether a name is unambiguous enough to count at any depth. A `version` or a `limit` is not.
fn is_request_option(name: &str) -> bool {
    use Term::{Expected, IfAbsent, IfMatch, IfPresent, Lease, RangeEnd, Ttl, TtlMs};
    matches!(
        Term::from_field(name),
        Some(Expected | IfMatch | IfAbsent | IfPresent | Ttl | TtlMs | Lease | RangeEnd)
    )
}

/// Replaces each extra field that is an object with such a member by its members, as `headers.If-Match`.
pub(in crate::formats) fn open_objects(history: &mut History, given: &FieldNames) {
    let members = |name: &str, json: &str| {
        (json.starts_with('{') && !given.ignores(name) && given.term(name).is_none())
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
