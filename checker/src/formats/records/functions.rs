//! Maps the function names of a file to Squall's functions. The names are resolved together: next
//! to `enqueue`, `pop` means `dequeue`.

use std::collections::BTreeMap;

use super::given::FieldNames;
use super::question::{Question, shown};
use super::words::{Meaning, Vague};
use crate::model::ModelChoice;

/// Each data type, as named in messages, with the functions that identify it.
const OBJECTS: [(&str, &[&str]); 6] = [
    ("a register", &["write", "cas", "put", "get", "append"]),
    ("a set", &["add", "remove", "contains"]),
    ("a counter", &["inc", "dec", "increment", "decrement"]),
    ("a queue", &["enqueue", "dequeue", "drain"]),
    ("a lock", &["acquire", "release"]),
    ("a log with offsets", &["send", "poll", "assign", "subscribe"]),
];

/// A map from the file's function names to Squall's. Unknown names map to themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Functions(BTreeMap<String, String>);

impl Functions {
    /// Resolves these function names. `returns_lists` says whether a function's results are lists.
    ///
    /// # Errors
    /// Fails if a name is ambiguous or is a number.
    pub(super) fn of(
        names: impl Iterator<Item = String>,
        given: &FieldNames,
        sees_lists: impl Fn(&str) -> bool,
    ) -> Result<Functions, Question> {
        let mut functions = BTreeMap::new();
        let mut vague: Vec<(String, &'static Vague)> = Vec::new();
        let (mut unknown, mut numbers) = (Vec::new(), Vec::new());
        let named = given.model().map(object_of);
        for name in names {
            if let Some(ours) = given.function(&name) {
                functions.insert(name, ours.to_owned());
                continue;
            }
            if given.is_verbatim() {
                functions.insert(name.clone(), name);
                continue;
            }
            match Meaning::of(&name) {
                Meaning::Is(ours) => drop(functions.insert(name, ours.to_owned())),
                Meaning::Vague(meanings) if !meanings.fits(named) => unknown.push(name),
                Meaning::Vague(meanings) => vague.push((name, meanings)),
                Meaning::Unknown if name.parse::<f64>().is_ok() => numbers.push(name),
                Meaning::Unknown => unknown.push(name),
            }
        }
        if !numbers.is_empty() {
            return Err(of_numbers(&numbers));
        }
        // On a queue, `put` means `enqueue` rather than a write.
        if !given.is_verbatim() && functions.values().any(|it| it == "dequeue" || it == "drain") {
            let puts = functions.values_mut().filter(|ours| *ours == "put");
            puts.for_each(|ours| "enqueue".clone_into(ours));
        }
        let objects = objects_of(functions.values().map(String::as_str));
        let mut open = Vec::new();
        for (name, meanings) in vague {
            let fits: Vec<&str> = meanings
                .meanings
                .iter()
                .filter(|(object, _)| objects.contains(object))
                .map(|(_, ours)| *ours)
                .collect();
            match fits[..] {
                [ours] => drop(functions.insert(name, ours.to_owned())),
                _ => open.push((name, meanings)),
            }
        }
        // With an unknown function the data type is unknown anyway, and the verdict reports that.
        if !open.is_empty() && unknown.is_empty() {
            let reads = functions.iter().filter(|(_, ours)| *ours == "read");
            let reads: Vec<&String> = reads.map(|(theirs, _)| theirs).collect();
            return Err(of_vague(&open, &reads, named, sees_lists));
        }
        let open = open.into_iter().map(|(name, _)| name);
        functions.extend(unknown.into_iter().chain(open).map(|name| (name.clone(), name)));
        Ok(Functions(functions))
    }

    /// Returns Squall's name for a function; `None` if the name has not been resolved yet.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns whether any name differs from Squall's name for it.
    pub(super) fn rename(&self) -> bool {
        self.0.iter().any(|(theirs, ours)| theirs != ours)
    }

    /// Adds functions that first appear after the sampled start of the file.
    pub(super) fn extend(&mut self, others: Functions) {
        self.0.extend(others.0);
    }
}

/// Returns the name of a model's data type in [`DATA_TYPES`].
fn object_of(model: ModelChoice) -> &'static str {
    match model.noun() {
        "register" | "store" => "a register",
        "set" => "a set",
        "counter" => "a counter",
        "queue" => "a queue",
        "lock" | "semaphore" => "a lock",
        "log" => "a log with offsets",
        other => other,
    }
}

impl Vague {
    /// Returns whether the name has a meaning for the data type that the user chose, if any.
    fn fits(&self, named: Option<&str>) -> bool {
        named.is_none_or(|named| self.meanings.iter().any(|(object, _)| *object == named))
    }
}

fn objects_of<'a>(functions: impl Iterator<Item = &'a str>) -> Vec<&'static str> {
    let functions: Vec<&str> = functions.collect();
    let has = |(_, of): &&(&str, &[&str])| of.iter().any(|one| functions.contains(one));
    OBJECTS.iter().filter(has).map(|(object, _)| *object).collect()
}

/// Asks the user what numeric function codes mean, since each program has its own convention.
fn of_numbers(numbers: &[String]) -> Question {
    let names: Vec<String> = numbers.iter().map(|name| shown(name)).collect();
    let usual = ["read", "write", "append"];
    let item = |number: &String| {
        let ours = number.parse::<usize>().ok().and_then(|number| usual.get(number));
        format!("{}={number}", ours.unwrap_or(&"…"))
    };
    Question {
        what: format!(
            "the operations are identified only by numbers ({}), so their functions are unknown",
            names.join(" and ")
        ),
        answers: vec![(
            "0 = get, 1 = put and 2 = append".to_owned(),
            numbers.iter().map(item).collect(),
        )],
    }
}

/// Asks the user what ambiguous function names mean. `reads` are the names of reads, which on a
/// queue remove elements. If `chosen_type` is set, only that data type is proposed.
fn of_vague(
    open: &[(String, &'static Vague)],
    reads: &[&String],
    named: Option<&str>,
    sees_lists: impl Fn(&str) -> bool,
) -> Question {
    let names: Vec<String> = open.iter().map(|(name, _)| shown(name)).collect();
    let mut answers = Vec::new();
    for (object, _) in OBJECTS.into_iter().filter(|it| named.is_none_or(|named| named == it.0)) {
        let item = |(name, meanings): &(String, &'static Vague)| {
            let (_, ours) = meanings.meanings.iter().find(|(of, _)| *of == object)?;
            let ours = if *ours == "dequeue" && sees_lists(name) { "drain" } else { ours };
            Some(format!("{ours}={name}"))
        };
        if let Some(mut items) = open.iter().map(item).collect::<Option<Vec<String>>>() {
            let mut object = object.to_owned();
            if object == "a queue" && !reads.is_empty() {
                let ours = |name: &str| if sees_lists(name) { "drain" } else { "dequeue" };
                items.extend(reads.iter().map(|name| format!("{}={name}", ours(name))));
                object += " (add `--model total-queue` if reads may repeat an element)";
            }
            answers.push((object, items));
        }
    }
    if answers.is_empty() {
        let item = |(name, _): &(String, &'static Vague)| format!("…={name}");
        answers.push((String::new(), open.iter().map(item).collect()));
    }
    let is_stack =
        open.iter().any(|(name, _)| matches!(name.to_lowercase().as_str(), "push" | "pop"));
    let stack = if is_stack { " (Squall has a model for queues, but none for stacks)" } else { "" };
    Question {
        what: format!("the meaning of {} is ambiguous{stack}", names.join(" and ")),
        answers,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(names: &[&str]) -> Result<Functions, Question> {
        let names = names.iter().map(|name| (*name).to_owned());
        Functions::of(names, &FieldNames::default(), |name| name == "fetch")
    }

    #[test]
    fn what_may_mean_two_things_is_asked_unless_the_others_tell() {
        let asked =
            |names: &[&str]| of(names).unwrap_err().asked(None, &FieldNames::default()).to_string();
        assert_eq!(
            asked(&["push", "pop"]),
            "the meaning of `push` and `pop` is ambiguous (Squall has a model for queues, but \
             none for stacks); for a queue, type `--fields enqueue=push,dequeue=pop`"
        );
        assert!(asked(&["publish", "fetch"]).contains("enqueue=publish,drain=fetch"));
        // On a queue, a final `read` removes the remaining messages.
        let messages = asked(&["publish", "deliver", "read"]);
        assert!(messages.contains("enqueue=publish,dequeue=deliver,dequeue=read`"), "{messages}");
        assert!(asked(&["0", "1"]).contains("`--fields read=0,write=1`"), "{}", asked(&["0", "1"]));
        assert!(asked(&["0", "7"]).contains("`--fields read=0,…=7`"), "{}", asked(&["0", "7"]));
        assert_eq!(of(&["enqueue", "pop"]).unwrap().get("pop"), Some("dequeue"));
        assert_eq!(of(&["SET", "del"]).unwrap().get("del"), Some("delete"));
        assert_eq!(of(&["add", "del"]).unwrap().get("del"), Some("remove"));
        // Next to an unknown function (here a turnstile's `coin`), an ambiguous name is left alone.
        assert_eq!(of(&["coin", "push"]).unwrap().get("push"), Some("push"));
    }
}
