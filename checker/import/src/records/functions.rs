//! Maps the function names of a file to Squall's functions. The names are resolved together: next
//! to `enqueue`, `pop` means `dequeue`.

use std::collections::BTreeMap;

use squall_history::models::ModelChoice;

use super::mapping::FieldMapping;
use super::question::{FieldMappingAmbiguity, quote_name};
use super::synonyms::{FunctionMeaning, OverloadedFunctionName};
use crate::normalize::is_transaction_control;

/// Each data type, as named in messages, with the functions that identify it.
const DATA_TYPES: [(&str, &[&str]); 6] = [
    ("a register", &["write", "cas", "put", "get", "append"]),
    ("a set", &["add", "remove", "contains"]),
    ("a counter", &["inc", "dec", "increment", "decrement"]),
    ("a queue", &["enqueue", "dequeue", "drain"]),
    ("a lock", &["acquire", "release"]),
    ("a log with offsets", &["send", "poll", "assign", "subscribe"]),
];

/// A map from the file's function names to Squall's. Unknown names map to themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FunctionMap(BTreeMap<String, String>);

impl FunctionMap {
    /// Maps the function names of a file to Squall's. `returns_lists` tells whether the named
    /// function's results are lists.
    ///
    /// # Errors
    /// Fails if a name is ambiguous or is a number.
    pub(super) fn resolve(
        names: impl Iterator<Item = String>,
        mapping: &FieldMapping,
        returns_lists: impl Fn(&str) -> bool,
    ) -> Result<FunctionMap, FieldMappingAmbiguity> {
        let mut functions = BTreeMap::new();
        let mut ambiguous: Vec<(String, &'static OverloadedFunctionName)> = Vec::new();
        let (mut unknown, mut numbers) = (Vec::new(), Vec::new());
        let chosen_type = mapping.model().map(model_data_type);
        for name in names {
            if let Some(canonical) = mapping.canonical_function(&name) {
                functions.insert(name, canonical.to_owned());
                continue;
            }
            if mapping.keeps_operations_verbatim() {
                functions.insert(name.clone(), name);
                continue;
            }
            match FunctionMeaning::from_name(&name) {
                FunctionMeaning::Known(canonical) => {
                    let canonical = match canonical {
                        "put" | "send" if chosen_type == Some("a queue") => "enqueue",
                        "get" if chosen_type == Some("a queue") => "dequeue",
                        other => other,
                    };
                    drop(functions.insert(name, canonical.to_owned()))
                }
                FunctionMeaning::Ambiguous(meanings) if !meanings.applies_to(chosen_type) => {
                    unknown.push(name)
                }
                FunctionMeaning::Ambiguous(meanings) => ambiguous.push((name, meanings)),
                FunctionMeaning::Unknown if name.parse::<f64>().is_ok() => numbers.push(name),
                FunctionMeaning::Unknown => unknown.push(name),
            }
        }
        if !numbers.is_empty() {
            return Err(question_for_numeric_functions(&numbers));
        }
        if !mapping.keeps_operations_verbatim() {
            let has_offer = ambiguous.iter().any(|it| it.1.name == "offer");
            let is_mapped_read = |name: &&String| mapping.canonical_function(name) == Some("read");
            let reads_scalars =
                functions.keys().filter(is_mapped_read).any(|it| !returns_lists(it));
            rename_by_context(&mut functions, has_offer, reads_scalars);
            // A log's consumers get lists of messages, and a queue's get single ones.
            let takes_one_message = |(name, it): &(String, &OverloadedFunctionName)| {
                it.meanings.contains(&("a log with offsets", "poll")) && !returns_lists(name)
            };
            if chosen_type.is_none() && ambiguous.iter().any(takes_one_message) {
                let is_send = |(name, function): &(&String, &mut String)| {
                    *function == "send" && mapping.canonical_function(name).is_none()
                };
                for (_, function) in functions.iter_mut().filter(is_send) {
                    "enqueue".clone_into(function);
                }
            }
            // Of a key-value store, `list` reads a range.
            let has = |name: &str| functions.values().any(|it| it == name);
            if has("add") && !has("put") && !has("write") {
                let has_contains = has("contains");
                let lists = unknown.extract_if(.., |it| {
                    it.eq_ignore_ascii_case("list") && (has_contains || returns_lists(it))
                });
                functions.extend(lists.map(|name| (name, "read".to_owned())));
            }
        }
        let objects = infer_data_types(functions.values().map(String::as_str));
        let mut unresolved = Vec::new();
        for (name, meanings) in ambiguous {
            let fits: Vec<&str> = meanings
                .meanings
                .iter()
                .filter(|(object, _)| objects.contains(object))
                .map(|(_, canonical)| *canonical)
                .collect();
            match fits[..] {
                [canonical] => drop(functions.insert(name, canonical.to_owned())),
                _ => unresolved.push((name, meanings)),
            }
        }
        // With an unknown function the data type is unknown anyway, and the verdict reports that.
        if !unresolved.is_empty() && unknown.iter().all(|it| is_transaction_control(it)) {
            let reads = functions.iter().filter(|(_, canonical)| *canonical == "read");
            let reads: Vec<&String> = reads.map(|(external, _)| external).collect();
            return Err(build_function_name_question(
                &unresolved,
                &reads,
                chosen_type,
                returns_lists,
            ));
        }
        let unresolved = unresolved.into_iter().map(|(name, _)| name);
        functions.extend(unknown.into_iter().chain(unresolved).map(|name| (name.clone(), name)));
        Ok(FunctionMap(functions))
    }

    /// Returns Squall's name for a function; `None` if the name has not been resolved yet.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn canonical_names(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(String::as_str)
    }

    /// Returns whether each function acts on exactly one key.
    pub(super) fn are_all_on_one_key(&self) -> bool {
        self.0.values().all(|it| it != "txn" && super::is_known_function(it))
    }

    /// Returns whether any name differs from Squall's name for it.
    pub(super) fn has_renames(&self) -> bool {
        self.0.iter().any(|(external, canonical)| external != canonical)
    }

    /// Merges in the mappings of `others`. The map is built from the file's first records, so later
    /// records may bring new function names.
    pub(super) fn extend(&mut self, others: FunctionMap) {
        self.0.extend(others.0);
    }
}

/// Renames the functions whose usual meaning does not fit the others.
fn rename_by_context(
    functions: &mut BTreeMap<String, String>,
    has_offer: bool,
    reads_scalars: bool,
) {
    let has = |name: &str| functions.values().any(|it| it == name);
    // Java's queues have `offer` and `poll`, and its maps have `remove`.
    let polls_queue = has("poll") && (has("enqueue") || has_offer) && !has("send");
    let is_queue = polls_queue || has("dequeue") || has("drain");
    let is_map = (has("put") || has("write")) && !has("add") && !is_queue;
    let upserts_values = has("delete") || has("get") || reads_scalars;
    let only_counts = has("add") && !has("put") && !has("write") && !has("append");
    for function in functions.values_mut() {
        let meant = match function.as_str() {
            "poll" if polls_queue => "dequeue",
            "put" if is_queue => "enqueue",
            "get" if only_counts => "read",
            "remove" if is_map => "delete",
            "upsert" if upserts_values => "write",
            _ => continue,
        };
        meant.clone_into(function);
    }
}

/// Returns the name of a model's data type in [`DATA_TYPES`].
fn model_data_type(model: ModelChoice) -> &'static str {
    match model.object_noun() {
        "register" | "store" => "a register",
        "set" => "a set",
        "counter" => "a counter",
        "queue" => "a queue",
        "lock" | "semaphore" => "a lock",
        "log" => "a log with offsets",
        other => other,
    }
}

impl OverloadedFunctionName {
    /// Returns whether the data type `chosen_type`, such as a queue, has an operation that this
    /// name could mean. Returns `true` if `chosen_type` is `None`.
    fn applies_to(&self, chosen_type: Option<&str>) -> bool {
        chosen_type.is_none_or(|chosen_type| {
            self.meanings.iter().any(|(object, _)| *object == chosen_type)
        })
    }
}

fn infer_data_types<'a>(functions: impl Iterator<Item = &'a str>) -> Vec<&'static str> {
    let functions: Vec<&str> = functions.collect();
    let has = |(_, of): &&(&str, &[&str])| of.iter().any(|one| functions.contains(one));
    DATA_TYPES.iter().filter(has).map(|(object, _)| *object).collect()
}

/// Asks the user what numeric function codes mean, since each program has its own convention.
fn question_for_numeric_functions(numbers: &[String]) -> FieldMappingAmbiguity {
    let names: Vec<String> = numbers.iter().map(|name| quote_name(name)).collect();
    let conventional = ["read", "write", "append"];
    let item = |number: &String| {
        let canonical = number.parse::<usize>().ok().and_then(|number| conventional.get(number));
        format!("{}={number}", canonical.unwrap_or(&"…"))
    };
    FieldMappingAmbiguity {
        problem: format!(
            "the operations are identified only by numbers ({}), so their functions are unknown",
            names.join(" and ")
        ),
        answers: vec![(
            "0 = get, 1 = put and 2 = append".to_owned(),
            numbers.iter().map(item).collect(),
        )],
    }
}

/// Builds a question that asks the user what the function names in `unresolved` mean. It proposes
/// one mapping per data type, or only the one for `chosen_type` if that is set.
///
/// `read_function_names` are the file's names for reads. They matter because reading from a queue
/// removes elements.
fn build_function_name_question(
    unresolved: &[(String, &'static OverloadedFunctionName)],
    read_function_names: &[&String],
    chosen_type: Option<&str>,
    returns_lists: impl Fn(&str) -> bool,
) -> FieldMappingAmbiguity {
    let names: Vec<String> = unresolved.iter().map(|(name, _)| quote_name(name)).collect();
    let mut answers = Vec::new();
    for (object, _) in DATA_TYPES
        .into_iter()
        .filter(|it| chosen_type.is_none_or(|chosen_type| chosen_type == it.0))
    {
        let item = |(name, meanings): &(String, &'static OverloadedFunctionName)| {
            let (_, canonical) = meanings.meanings.iter().find(|(of, _)| *of == object)?;
            let canonical =
                if *canonical == "dequeue" && returns_lists(name) { "drain" } else { canonical };
            Some(format!("{canonical}={name}"))
        };
        if let Some(mut items) = unresolved.iter().map(item).collect::<Option<Vec<String>>>() {
            let mut object = object.to_owned();
            if object == "a queue" && !read_function_names.is_empty() {
                let canonical = |name: &str| if returns_lists(name) { "drain" } else { "dequeue" };
                items.extend(
                    read_function_names.iter().map(|name| format!("{}={name}", canonical(name))),
                );
                object += " (add `--model total-queue` if reads may repeat an element)";
            }
            answers.push((object, items));
        }
    }
    if answers.is_empty() {
        let item = |(name, _): &(String, &'static OverloadedFunctionName)| format!("…={name}");
        answers.push((String::new(), unresolved.iter().map(item).collect()));
    }
    let is_stack =
        unresolved.iter().any(|(name, _)| matches!(name.to_lowercase().as_str(), "push" | "pop"));
    let stack = if is_stack { " (Squall has a model for queues, but none for stacks)" } else { "" };
    FieldMappingAmbiguity {
        problem: format!("the meaning of {} is ambiguous{stack}", names.join(" and ")),
        answers,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(names: &[&str]) -> Result<FunctionMap, FieldMappingAmbiguity> {
        let names = names.iter().map(|name| (*name).to_owned());
        FunctionMap::resolve(names, &FieldMapping::default(), |name| name == "fetch")
    }

    #[test]
    fn ambiguous_names_need_a_mapping_unless_other_functions_resolve_them() {
        let error = |names: &[&str]| {
            resolve(names).unwrap_err().into_error(None, &FieldMapping::default()).to_string()
        };
        assert_eq!(
            error(&["push", "pop"]),
            "the meaning of `push` and `pop` is ambiguous (Squall has a model for queues, but \
             none for stacks); for a queue, type `--fields enqueue=push,dequeue=pop`"
        );
        assert!(error(&["publish", "fetch"]).contains("enqueue=publish,drain=fetch"));
        // On a queue, a final `read` removes the remaining messages.
        let messages = error(&["publish", "deliver", "read"]);
        assert!(messages.contains("enqueue=publish,dequeue=deliver,dequeue=read`"), "{messages}");
        assert!(error(&["0", "1"]).contains("`--fields read=0,write=1`"), "{}", error(&["0", "1"]));
        assert!(error(&["0", "7"]).contains("`--fields read=0,…=7`"), "{}", error(&["0", "7"]));
        assert_eq!(resolve(&["enqueue", "pop"]).unwrap().get("pop"), Some("dequeue"));
        assert_eq!(resolve(&["SET", "del"]).unwrap().get("del"), Some("delete"));
        assert_eq!(resolve(&["add", "del"]).unwrap().get("del"), Some("remove"));
        // Next to an unknown function (here a turnstile's `coin`), an ambiguous name is left alone.
        assert_eq!(resolve(&["coin", "push"]).unwrap().get("push"), Some("push"));
    }
}
