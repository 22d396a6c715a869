//! Defines the interface to user-supplied models, such as an external program, and the JSON form in
//! which they receive operations.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::history::History;
use crate::history::operation::{Operation, Outcome, UNSPECIFIED_ERROR};

/// A sequential specification whose states and operations are JSON text. It may be
/// nondeterministic, and is queried in batches because each call may be expensive.
///
/// `docs/models.md` describes the operations. States and partition keys are compared as text. A
/// method returns `None` if the model can no longer respond; anything still undecided is then
/// unknown.
pub trait ExternalModel {
    /// Returns the state of every partition before any operation.
    fn initial_state(&mut self) -> Option<String>;

    /// Returns, for each operation, the keys of the partitions that it touches. Partitions that
    /// share an operation are checked together. An operation without keys touches all partitions.
    fn partition_keys(&mut self, operations: &[String]) -> Option<Vec<Vec<String>>>;

    /// Returns, for each operation, the possible states after applying it to `state`. An empty list
    /// means that the operation is illegal in that state.
    fn next_states(&mut self, state: &str, operations: &[String]) -> Option<Vec<Vec<String>>>;
}

/// Returns the fields that Squall derives for every operation, such as `_input` and `_output`, as
/// (name, JSON text) pairs. The underscore keeps them apart from the history file's own fields.
pub(crate) fn standard_fields(
    history: &History,
    operation: &Operation,
) -> [(&'static str, String); 9] {
    let text = |text: Option<&str>| serde_json::Value::from(text).to_string();
    let or_null = |json: Option<String>| json.unwrap_or_else(|| "null".to_owned());
    let time = |time_ns| match history.moments.to_file_time_ns(time_ns) {
        crate::history::time_mapping::UNRECORDED_NS => "null".to_owned(),
        file_ns => file_ns.to_string(),
    };
    let outcome = match operation.outcome {
        Outcome::Ok => "ok",
        Outcome::Fail => "fail",
        Outcome::Unknown => "unknown",
    };
    let is_known = operation.outcome != Outcome::Unknown;
    let output = operation.observed().filter(|_| is_known);
    let process = match history.process_names.get(&operation.process) {
        // A numbered client that continues after an indeterminate operation has its number as its
        // name.
        Some(name) => name.parse::<u64>().map_or_else(|_| text(Some(name)), |it| it.to_string()),
        None => operation.process.to_string(),
    };
    [
        ("_f", text(Some(history.function(operation)))),
        ("_key", text(history.key(operation))),
        ("_input", history.display_value(operation.argument).into_owned()),
        ("_output", or_null(output.map(|value| history.display_value(value)).map(Cow::into_owned))),
        ("_outcome", text(Some(outcome))),
        ("_error", text(history.error_kind(operation).filter(|kind| *kind != UNSPECIFIED_ERROR))),
        ("_process", process),
        ("_start", time(operation.invoked_ns)),
        ("_end", or_null(operation.returned_ns().filter(|_| is_known).map(time))),
    ]
}

/// The fields of a JSON object, as pairs of name and JSON text.
pub(crate) type JsonFields<'a> = Vec<(&'a str, Cow<'a, str>)>;

/// Returns the operation's fields that Squall does not interpret, as two lists.
///
/// The first has each field's final value. The second has the invocation's value of each field that
/// the completion changed.
pub(crate) fn final_and_overwritten_extra_fields<'a>(
    history: &'a History,
    operation: &Operation,
) -> (JsonFields<'a>, JsonFields<'a>) {
    let (mut fields, mut replaced) = (JsonFields::new(), JsonFields::new());
    for (name, json) in history.extra_fields(operation) {
        let json = history.display_json(json);
        match fields.iter_mut().find(|field| field.0 == name) {
            Some(field) if field.1 != json => replaced.push(std::mem::replace(field, (name, json))),
            Some(_) => {}
            None => fields.push((name, json)),
        }
    }
    (fields, replaced)
}

/// Serialises an operation for an [`ExternalModel`], as one JSON object on one line.
pub(crate) fn operation_json(history: &History, operation: &Operation) -> String {
    let (mut fields, replaced) = final_and_overwritten_extra_fields(history, operation);
    let mut own: JsonFields<'_> = standard_fields(history, operation)
        .into_iter()
        .map(|(name, json)| (name, json.into()))
        .collect();
    // Importers of formats with fixed field names drop the fields that have a standard equivalent,
    // so add them back.
    let f = history.function(operation);
    if !fields.iter().any(|(_, json)| json.trim_matches('"').trim_start_matches(':') == f) {
        let mut native = to_jepsen_fields(history, operation, &own);
        native.retain(|field| fields.iter().all(|other| other.0 != field.0));
        fields.extend(native);
    }
    own.push(("_invocation", object_json(&unflatten_dotted_fields(replaced)).into()));
    let mut fields = unflatten_dotted_fields(fields);
    fields.retain(|field| own.iter().all(|member| member.0 != field.0));
    fields.extend(own);
    // A value may span lines in the file. In JSON, a raw line break is always just white space.
    object_json(&fields).replace(['\n', '\r'], " ")
}

/// Returns the fields that the operation would have in a Jepsen or Squall history.
fn to_jepsen_fields<'a>(
    history: &History,
    operation: &Operation,
    standard_fields: &JsonFields<'a>,
) -> JsonFields<'a> {
    let value = if operation.outcome == Outcome::Ok { "_output" } else { "_input" };
    let member =
        |(name, member)| Some((name, standard_fields.iter().find(|it| it.0 == member)?.1.clone()));
    let kind = match operation.outcome {
        Outcome::Ok => r#""ok""#,
        Outcome::Fail => r#""fail""#,
        Outcome::Unknown => r#""info""#,
    };
    // A key that is not a plain string is stored as its JSON text.
    let key = history.key(operation).map(|name| {
        let key = serde_json::from_str(name).unwrap_or_else(|_| serde_json::Value::from(name));
        ("key", key.to_string().into())
    });
    let named = [("process", "_process"), ("f", "_f"), ("value", value), ("error", "_error")];
    named.into_iter().filter_map(member).chain(key).chain([("type", kind.into())]).collect()
}

/// Rebuilds the nested objects that importers flatten into names like `input.key`. The dotted names
/// are kept too, since the file may really have had them.
fn unflatten_dotted_fields(mut fields: JsonFields<'_>) -> JsonFields<'_> {
    let mut objects: BTreeMap<&str, JsonFields<'_>> = BTreeMap::new();
    for (name, json) in &fields {
        if let Some((outer, inner)) = name.split_once('.') {
            objects.entry(outer).or_default().push((inner, json.clone()));
        }
    }
    objects.retain(|outer, _| fields.iter().all(|field| field.0 != *outer));
    fields.extend(
        objects.into_iter().map(|(outer, inner)| (outer, dotted_fields_to_json(inner, 1).into())),
    );
    fields
}

/// Maximum depth to which nested objects are rebuilt.
const NESTING_MAX: usize = 16;

/// Serialises fields with dotted names as a nested JSON object.
fn dotted_fields_to_json(fields: JsonFields<'_>, depth: usize) -> String {
    let (mut plain, mut objects) = (JsonFields::new(), BTreeMap::<&str, JsonFields<'_>>::new());
    for (name, json) in fields {
        match name.split_once('.').filter(|_| depth < NESTING_MAX) {
            Some((outer, inner)) => objects.entry(outer).or_default().push((inner, json)),
            None => plain.push((name, json)),
        }
    }
    plain.extend(
        objects
            .into_iter()
            .map(|(name, inner)| (name, dotted_fields_to_json(inner, depth + 1).into())),
    );
    object_json(&plain)
}

fn object_json(fields: &JsonFields<'_>) -> String {
    let mut text = String::from("{");
    for (name, json) in fields {
        let comma = if text.len() > 1 { "," } else { "" };
        let _ = write!(text, "{comma}{}:{json}", serde_json::Value::from(*name));
    }
    text + "}"
}
