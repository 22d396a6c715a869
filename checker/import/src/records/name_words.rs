//! Reads a compound name word by word, such as `t_start`, `startedUtc` or `GetAsync`.

use super::roles::FieldRole::{
    self, Argument, Begin, End, Error, Expected, Key, New, Outcome, Process, Result, Value,
};

/// A name has a role if one of its words is a head, and all others are qualifiers.
struct RoleWords {
    role: FieldRole,
    /// The functions of the data type in which the words mean this; empty for all types.
    functions: &'static str,
    heads: &'static str,
    qualifiers: &'static str,
}

const TIME_QUALIFIERS: &str = "t ts time timestamp stamp at on utc epoch unix wall mono monotonic \
    req request ns us ms s sec seconds nano nanos micro micros milli millis ticks";

const NAME_QUALIFIERS: &str = "id name no nr num number";

const VALUE_QUALIFIERS: &str = "v val value";

/// Words that add nothing to any name, as in `op_status`.
const PREFIXES: &str = "op operation";

/// Without a word for time, these may count bytes.
const COUNT_WORDS: &str = "sent send requested issued received recv responded ret";

const ANY_TYPE: &str = "";
const REGISTERS: &str = "write put";
const COUNTERS: &str = "inc increment";

const fn words(
    role: FieldRole,
    functions: &'static str,
    heads: &'static str,
    qualifiers: &'static str,
) -> RoleWords {
    RoleWords { role, functions, heads, qualifiers }
}

const ROLE_WORDS: &[RoleWords] = &[
    words(Begin, ANY_TYPE, "start started begin began invoke invoked call called", TIME_QUALIFIERS),
    words(
        End,
        ANY_TYPE,
        "end ended finish finished complete completed return returned",
        TIME_QUALIFIERS,
    ),
    words(Begin, ANY_TYPE, "sent send requested issued", TIME_QUALIFIERS),
    words(End, ANY_TYPE, "received recv responded ret", TIME_QUALIFIERS),
    words(Process, "read get", "task backend coroutine fiber tester teller", "id pid name"),
    words(Process, "acquire", "task coroutine fiber", "id name"),
    words(Process, COUNTERS, "job", "id name"),
    words(Process, "acquire", "owner holder", NAME_QUALIFIERS),
    words(
        Key,
        ANY_TYPE,
        "key",
        "row cache item record primary doc object entry db kv redis name id",
    ),
    words(Key, REGISTERS, "k", ""),
    words(Key, "acquire", "lock resource mutex", "name key"),
    words(Key, COUNTERS, "counter", "name key"),
    words(Key, "enqueue", "queue", NAME_QUALIFIERS),
    words(Key, "add", "set", "name key"),
    words(Value, "enqueue add", "item element elem member job", "id"),
    words(Result, "transfer", "balances", "account"),
    words(Value, REGISTERS, "v", ""),
    words(Argument, REGISTERS, "written write", VALUE_QUALIFIERS),
    words(Result, REGISTERS, "read", VALUE_QUALIFIERS),
    words(Argument, "add inc increment", "delta by", ""),
    words(Argument, COUNTERS, "amount", ""),
    words(Result, "contains", "reply", ""),
    words(Result, "add", "items elements members reply", ""),
    words(Result, COUNTERS, "count total", "new"),
    words(Expected, "cas", "old expect expected from", VALUE_QUALIFIERS),
    words(New, "cas", "new to", VALUE_QUALIFIERS),
    words(Outcome, ANY_TYPE, "ok success successful worked committed", "is was"),
    words(
        Error,
        ANY_TYPE,
        "error err exception exc threw thrown raised",
        "class name type text msg message string str",
    ),
];

pub(super) fn is_listed(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|it| it == word)
}

pub(super) fn split_words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lowercase = false;
    for letter in name.chars() {
        if letter.is_uppercase() && follows_lowercase {
            spaced.push(' ');
        }
        spaced.push(if letter.is_alphanumeric() { letter.to_ascii_lowercase() } else { ' ' });
        follows_lowercase = letter.is_lowercase();
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

/// Returns the role that the words of a field's name imply in a file with these `functions`.
pub(super) fn role_by_words(name: &str, functions: &[&str]) -> Option<FieldRole> {
    let mut words = split_words(name);
    if words.len() > 1 && is_listed(PREFIXES, &words[0]) {
        words.remove(0);
        if let Some(role @ (Process | Value | Result | Outcome)) =
            FieldRole::from_field_name(&words.concat())
        {
            return Some(role);
        }
    }
    if is_listed(COUNT_WORDS, &words.concat()) {
        return None;
    }
    let fits = |entry: &&RoleWords| {
        let is_head = |word: &String| is_listed(entry.heads, word);
        (entry.functions.is_empty() || functions.iter().any(|it| is_listed(entry.functions, it)))
            && words.iter().any(is_head)
            && words.iter().all(|word| is_head(word) || is_listed(entry.qualifiers, word))
    };
    ROLE_WORDS.iter().find(fits).map(|entry| entry.role)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_of_a_name_must_fit_its_role() {
        for (name, role) in [
            ("t_start", Some(FieldRole::Begin)),
            ("FinishedUtc", Some(FieldRole::End)),
            ("row_key", Some(FieldRole::Key)),
            ("start_offset", None),
            ("idempotency_key", None),
            ("owner", None),
        ] {
            assert_eq!(role_by_words(name, &["read", "write"]), role, "{name}");
        }
        assert_eq!(role_by_words("owner", &["acquire"]), Some(FieldRole::Process));
    }
}
