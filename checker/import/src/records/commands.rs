//! Splits a whole command, such as `SET x 1`, `set(x, 1)` or `["SET","x",1]`, into its function and its
//! arguments. It also joins the columns of a transfer, and two columns of functions.

use serde_json::value::RawValue;

use super::cells::{cell_to_json, split_cells};
use super::is_read_only_function;
use super::mapping::FieldMapping;
use super::name_words::{is_listed, split_words};
use super::proposal::likeliest_function;
use super::record::{RawRecord, plain_text};
use super::roles::FieldRole;

/// A function with its arguments, which are JSON.
struct Command<'t> {
    name: &'t str,
    arguments: Vec<String>,
    /// Whether only spaces separate the parts, as in the phrase `Put item`.
    is_phrase: bool,
}

impl<'t> Command<'t> {
    fn parse(text: &'t str) -> Option<Command<'t>> {
        if text.starts_with("[\"") {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let name = items[0].get().trim_matches('"');
            if name.contains(' ') {
                return None;
            }
            let arguments = items[1..].iter().map(|it| it.get().to_owned()).collect();
            return Some(Command { name, arguments, is_phrase: false });
        }
        let (name, rest) = text.split_at(text.find([' ', '('])?);
        let list = rest.strip_prefix('(').and_then(|it| it.strip_suffix(')'));
        if list.unwrap_or(rest).contains(['(', ')']) {
            return None;
        }
        let mut arguments = Vec::new();
        for word in split_cells(list.unwrap_or(rest), if list.is_some() { ',' } else { ' ' }).0 {
            arguments.extend(cell_to_json(word.trim().trim_matches('\'')));
        }
        Some(Command { name, arguments, is_phrase: list.is_none() })
    }

    /// Returns the roles of the arguments, if they are those that `function` usually has.
    fn roles(&self, function: &str) -> Option<&'static [&'static str]> {
        let takes_value = is_listed("write put append enqueue add remove contains", function);
        let is_on_hash = is_listed("hget hset hdel", &self.name.to_lowercase());
        Some(match (function, &self.arguments[..]) {
            (_, [_, _]) if is_on_hash && !takes_value => &["hash", "key"],
            (_, [_, _, _]) if is_on_hash && takes_value => &["hash", "key", "argument"],
            _ if is_on_hash => return None,
            ("cas", [_, _]) => &["expected", "new"],
            ("cas", [_, _, _]) => &["key", "expected", "new"],
            ("cas" | "txn" | "transfer", _) => return None,
            (_, []) if !takes_value => &[],
            (_, [path]) if path.starts_with("\"/") && self.is_phrase => &["key"],
            ("inc" | "dec", [amount]) if !amount.starts_with('"') => &["argument"],
            (_, [_]) if !takes_value => &["key"],
            (_, [value]) if !self.is_phrase || !value.starts_with('"') => &["argument"],
            (_, [_, _]) if takes_value || is_listed("inc dec", function) => &["key", "argument"],
            _ => return None,
        })
    }
}

/// Returns whether `text` has the name of a function, and then its usual arguments.
pub(super) fn can_split(text: &str) -> bool {
    let Some(command) = Command::parse(text) else { return false };
    likeliest_function(command.name).is_some_and(|it| command.roles(it).is_some())
}

/// Returns whether `text` is a whole command, and cannot be just a name such as `Get item`.
pub(super) fn is_command(text: &str) -> bool {
    let is_name = |command: Command<'_>| match &command.arguments[..] {
        [word] => command.is_phrase && word.starts_with('"') && !word.contains('/'),
        _ => false,
    };
    can_split(text) && !Command::parse(text).is_some_and(is_name)
}

/// Returns `record` with the parts of its command, if `--fields` names a function field that has one.
pub(super) fn with_split_command(record: &RawRecord, mapping: &FieldMapping) -> Option<RawRecord> {
    let (_, field) = mapping.fields.iter().find(|it| it.0 == FieldRole::F)?;
    let json = record.get(field).filter(|it| it.contains([' ', '(', '[']))?;
    let text = plain_text(json);
    let is_one_name = mapping.canonical_function(&text).is_some() || mapping.ignores(&text);
    if is_one_name || mapping.keeps_operations_verbatim() {
        return None;
    }
    let command = Command::parse(&text)?;
    let function = mapping.canonical_function(command.name).or(likeliest_function(command.name))?;
    let roles = command.roles(function)?;
    let mut split = RawRecord { needs_general_reader: true, ..record.clone() };
    split.fields.retain(|it| it.0 != *field);
    split.fields.push((field.clone(), serde_json::Value::from(command.name).to_string()));
    for (role, argument) in roles.iter().zip(command.arguments) {
        split.fields.push((format!("{field}.{role}"), argument));
    }
    Some(split)
}

/// Returns `record` with one function, if `--fields` names two fields for it. The second one counts in
/// the row of an update, if `--fields` maps its word to a function.
pub(super) fn with_qualified_function(
    record: &RawRecord,
    mapping: &FieldMapping,
) -> Option<RawRecord> {
    let mut names = mapping.function_fields();
    let first = names.next()?;
    let second = names.next()?;
    let function = record.get(first)?;
    let qualifier = record.get(second)?;
    let name = plain_text(function);
    let is_read = mapping
        .canonical_function(&name)
        .or(likeliest_function(&name))
        .is_some_and(is_read_only_function);
    let overrules = !is_read && mapping.canonical_function(&plain_text(qualifier)).is_some();
    let mut qualified = RawRecord { needs_general_reader: true, ..record.clone() };
    let unused = if overrules { first } else { second };
    for (_, json) in qualified.fields.iter_mut().filter(|it| it.0 == unused) {
        "null".clone_into(json);
    }
    Some(qualified)
}

/// Returns `record` with the pair `[1,3]`, if it is a `cas` whose argument is a text such as `1->3`.
pub(super) fn with_split_arrow(record: &RawRecord, mapping: &FieldMapping) -> Option<RawRecord> {
    let index =
        record.fields.iter().position(|(_, json)| json.starts_with('"') && json.contains("->"))?;
    let (name, json) = &record.fields[index];
    let role = mapping.role(name).or(FieldRole::from_field_name(name));
    let is_cas = |(_, json): &(String, String)| {
        let word = plain_text(json);
        mapping.canonical_function(&word).or(likeliest_function(&word)) == Some("cas")
    };
    let has_operands = record.fields.iter().any(|(name, _)| {
        mapping.role(name).or(FieldRole::from_field_name(name)) == Some(FieldRole::Expected)
    });
    if !matches!(role, Some(FieldRole::Value | FieldRole::Argument))
        || has_operands
        || mapping.keeps_operations_verbatim()
        || !record.fields.iter().any(is_cas)
    {
        return None;
    }
    let text = plain_text(json);
    let [expected, new] = Vec::from_iter(text.split("->"))[..] else { return None };
    let [expected, new] =
        [expected, new].map(|it| cell_to_json(it.trim()).unwrap_or_else(|| "null".into()));
    let mut split = RawRecord { needs_general_reader: true, ..record.clone() };
    split.fields[index].1 = format!("[{expected},{new}]");
    Some(split)
}

/// The parts of a transfer, each with the words that name its column.
const TRANSFER_PARTS: [(&str, &str); 3] = [
    ("from", "from src source debit sender payer"),
    ("to", "to dst dest destination target credit receiver recipient payee"),
    ("amount", "amount amt cents"),
];

/// Returns `record` with the argument `{from, to, amount}`, if it is a transfer with a column for each.
pub(super) fn with_joined_transfer(
    record: &RawRecord,
    mapping: &FieldMapping,
) -> Option<RawRecord> {
    let is_transfer = |(_, json): &(String, String)| {
        json.eq_ignore_ascii_case("\"transfer\"")
            || mapping.functions.iter().any(|it| it.0 == "transfer" && it.1 == plain_text(json))
    };
    if !record.fields.iter().any(is_transfer) || mapping.keeps_operations_verbatim() {
        return None;
    }
    let mut joined = RawRecord { needs_general_reader: true, ..record.clone() };
    let mut parts = Vec::new();
    for (part, names) in TRANSFER_PARTS {
        let is_part = |(name, _): &(String, String)| {
            let mut words = split_words(name);
            words.retain(|word| !is_listed("account acct id", word));
            is_listed(names, &words.concat()) && !mapping.mentions(name)
        };
        let index = joined.fields.iter().position(is_part)?;
        parts.push(format!("\"{part}\":{}", joined.fields.remove(index).1));
    }
    joined.fields.push(("argument".to_owned(), format!("{{{}}}", parts.join(","))));
    Some(joined)
}
