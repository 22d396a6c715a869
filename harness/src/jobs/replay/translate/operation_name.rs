//! Splits the name of a nemesis operation into its words.

use serde_json::Value;

use super::requests::name_of;

/// The words that say which action an operation is, or at which nodes it aims.
const KNOWN_WORDS: &str = "start stop begin end heal recover fix restart revive resume unpause \
    partition partitions isolate kill crash pause started restarted stopped killed paused resumed \
    already running not no target sigkill sigstop sigcont nemesis network net \
    node nodes process processes db server servers all one some single random primary primaries \
    leader follower majority majorities minority half halves third ring bridge";

pub(super) struct OperationName {
    /// `jepsen.role` names an operation `[role name]`, and restricts it to the nodes of that role.
    pub(super) role: Option<String>,
    pub(super) words: Vec<String>,
}

fn split_words(text: &str) -> Vec<String> {
    let words = text.split(|it: char| !it.is_alphabetic()).filter(|it| !it.is_empty());
    words.map(str::to_lowercase).collect()
}

fn is_known(word: &str) -> bool {
    KNOWN_WORDS.split_whitespace().any(|it| it == word)
}

impl OperationName {
    pub(super) fn parse(f: &str) -> OperationName {
        match serde_json::from_str::<[Value; 2]>(f) {
            Ok([role, name]) => {
                OperationName { role: Some(name_of(&role)), words: split_words(&name_of(&name)) }
            }
            Err(_) => OperationName { role: None, words: split_words(f) },
        }
    }

    pub(super) fn has_any(&self, wanted: &[&str]) -> bool {
        self.words.iter().any(|it| wanted.contains(&it.as_str()))
    }

    /// Returns whether the operation may do more than its known words say, as `kill-connections` does.
    pub(super) fn has_unknown_part(&self) -> bool {
        !self.words.iter().all(|it| is_known(it))
    }

    /// Formats the name as the history has it.
    pub(super) fn display(f: &str) -> String {
        match serde_json::from_str::<[Value; 2]>(f) {
            Ok([role, name]) => format!("[:{} :{}]", name_of(&role), name_of(&name)),
            Err(_) => f.to_owned(),
        }
    }
}

/// Returns whether a result reports more than a known action on each node, as `[:killed :wiped]` does.
pub(super) fn reports_unknown_action(result: &Value) -> bool {
    let is_unknown_keyword = |value: &Value| {
        let keyword = value.as_str().and_then(|it| it.strip_prefix(':'));
        keyword.is_some_and(|it| !split_words(it).iter().all(|word| is_known(word)))
    };
    let Value::Object(by_node) = result else { return false };
    by_node.iter().filter(|(name, _)| *name != "set").any(|(_, report)| match report {
        Value::Array(parts) => parts.iter().any(is_unknown_keyword),
        _ => is_unknown_keyword(report),
    })
}
