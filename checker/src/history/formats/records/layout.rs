//! Which field of a file says what: as the user says it, else by its name and by what stands in it.
//!
//! Two fields may claim one meaning. If they say the same, one is enough; if they differ, the user
//! is asked. So no time, process or value is ever left out by a guess.

use std::collections::{BTreeMap, BTreeSet};

use super::clock::{Stamp, unit_ns};
use super::given::FieldNames;
use super::proposal::{Proposal, takes_value, words_of};
use super::question::{Question, shown};
use super::record::{Record, words};
use super::roles::{Role, plain};
use super::words::{Meaning, Stage};
use crate::sorting::LightSort as _;

/// The fields of a file with what they say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Layout {
    fields: Vec<(Role, String)>,
    /// Fields that say nothing, or what another one says too.
    pub(super) ignored: Vec<String>,
}

/// Names that Squall's own files have.
const OWN: [&str; 5] = ["proc", "inv", "ret", "arg", "res"];

/// Fields that may be what an operation does, or whether it begins, only by what stands in them.
const BY_CONTENT: [&str; 5] = ["action", "kind", "state", "name", "what"];

/// Parts of the names of fields that say how long an operation took.
const SPANS: [&str; 4] = ["latency", "duration", "elapsed", "took"];

impl Layout {
    /// The layout of a file that begins with these records.
    ///
    /// # Errors
    /// If only the user can say it.
    pub(super) fn of(sample: &[Record], given: &FieldNames) -> Result<Layout, Question> {
        let mut names: Vec<&str> = Vec::new();
        for (name, _) in sample.iter().flat_map(|record| &record.fields) {
            if !names.contains(&name.as_str()) {
                names.push(name);
            }
        }
        if let Some((role, theirs)) =
            given.fields.iter().find(|(_, name)| !names.contains(&name.as_str()))
        {
            let all: Vec<String> = names.iter().map(|name| shown(name)).collect();
            let what = format!(
                "`--fields {}={theirs}`: no line has this field, but {}",
                role.word(),
                all.join(", ")
            );
            return Err(Question { what, answers: Vec::new() });
        }
        let mut layout = Layout::default();
        for name in names {
            let role = given.role(name).or_else(|| {
                role_of(name, sample)
                    .filter(|role| given.fields.iter().all(|(given, _)| given != role))
            });
            match role {
                Some(Role::Ignore) | None => layout.ignored.push(name.to_owned()),
                Some(role) => layout.fields.push((role, name.to_owned())),
            }
        }
        layout.settle_rivals(sample, given)?;
        layout.drop_line_numbers(sample);
        layout.ask_for_missing(sample, given)?;
        layout.ask_for_duration(given)?;
        Ok(layout)
    }

    /// What a record says in this role; `null` only if no field says more.
    pub(super) fn get<'r>(&self, record: &'r Record, role: Role) -> Option<&'r str> {
        let fields = self.fields.iter().filter(|(of, _)| *of == role);
        let mut values = fields.filter_map(|(_, name)| record.get(name));
        let first = values.next()?;
        if first == "null" {
            Some(values.find(|value| *value != "null").unwrap_or(first))
        } else {
            Some(first)
        }
    }

    /// The object that a record names: by one field, or by several together.
    pub(super) fn key(&self, record: &Record) -> Option<String> {
        let fields = self.fields.iter().filter(|(of, _)| *of == Role::Key);
        let parts: Vec<&str> = fields
            .filter_map(|(_, name)| record.get(name))
            .filter(|value| *value != "null")
            .collect();
        match parts[..] {
            [] => None,
            [one] => Some(words(one)),
            _ => Some(format!("[{}]", parts.join(","))),
        }
    }

    /// Takes an unknown field for the key, or for a part of it.
    pub(super) fn take_key(&mut self, name: &str) {
        self.ignored.retain(|ignored| ignored != name);
        self.fields.push((Role::Key, name.to_owned()));
    }

    /// Whether the file says it.
    pub(super) fn has(&self, role: Role) -> bool {
        self.fields.iter().any(|(of, _)| *of == role)
    }

    /// All fields of a role.
    pub(super) fn names(&self, role: Role) -> impl Iterator<Item = &str> {
        self.fields.iter().filter(move |(of, _)| *of == role).map(|(_, name)| name.as_str())
    }

    /// The first field of a role.
    pub(super) fn name(&self, role: Role) -> &str {
        self.fields.iter().find(|(of, _)| *of == role).map_or("", |(_, name)| name)
    }

    /// Whether whole operations have no field for their end.
    pub(super) fn lacks_ends(&self) -> bool {
        self.has(Role::Begin)
            && ![Role::End, Role::Time, Role::Duration, Role::Type]
                .into_iter()
                .any(|role| self.has(role))
    }

    /// The field whose unit all times are given in: the finest, where names say it.
    pub(super) fn clock(&self) -> &str {
        let roles = [Role::Time, Role::Begin, Role::End, Role::Duration].into_iter();
        let names = roles.filter(|role| self.has(*role)).map(|role| self.name(role));
        names.min_by_key(|name| unit_ns(name).unwrap_or(i128::MAX)).unwrap_or_default()
    }

    /// A duration would give operations their ends. Its unit is often another than that of their
    /// begins, and an end that is too early accuses the store.
    fn ask_for_duration(&mut self, given: &FieldNames) -> Result<(), Question> {
        let is_span = |name: &String| {
            given.role(name).is_none() && SPANS.iter().any(|span| plain(name).contains(span))
        };
        let Some(place) = self.ignored.iter().position(is_span).filter(|_| self.lacks_ends())
        else {
            return Ok(());
        };
        let (name, begin) = (self.ignored.remove(place), self.name(Role::Begin));
        if unit_ns(&name).and(unit_ns(begin)).is_some() {
            self.fields.push((Role::Duration, name));
            return Ok(());
        }
        let unit = format!("a duration in the unit of {}", shown(begin));
        Err(Question {
            what: format!("{} looks like {}", shown(&name), Role::Duration.description()),
            answers: vec![
                (unit, vec![format!("duration={name}")]),
                ("a field that means nothing".to_owned(), vec![format!("ignore={name}")]),
            ],
        })
    }

    /// Whether every field has the name that it has in Squall's own files.
    pub(super) fn is_own(&self) -> bool {
        let known = ["time", "type", "process", "f", "key", "value", "index", "error"];
        let is_own = |name: &str, role: Role| role.word() == name && known.contains(&name);
        // Which node was asked decides nothing.
        self.fields.iter().all(|(role, name)| is_own(name, *role) || *role == Role::Node)
    }

    /// Leaves one field for each role, unless lines have one or the other.
    fn settle_rivals(&mut self, sample: &[Record], given: &FieldNames) -> Result<(), Question> {
        let is_own = |name: &str, role: Role| name == role.word() || OWN.contains(&name);
        self.fields.light_sort_by_key(|(role, name)| !is_own(name, *role));
        let mut settled: Vec<(Role, String)> = Vec::new();
        for (role, name) in std::mem::take(&mut self.fields) {
            let pairs = |first: &str| -> Vec<(String, String)> {
                let both =
                    sample.iter().filter_map(|record| record.get(first).zip(record.get(&name)));
                let both = both.filter(|(one, other)| *one != "null" && *other != "null");
                both.map(|(one, other)| (one.to_owned(), other.to_owned())).collect()
            };
            let first = settled.iter().find(|(of, _)| *of == role).map(|(_, first)| first.clone());
            let Some((first, pairs)) = first.map(|first| (first.clone(), pairs(&first))) else {
                settled.push((role, name));
                continue;
            };
            let is_part = role == Role::Key
                && [&first, &name].into_iter().all(|name| given.role(name) == Some(Role::Key));
            if pairs.is_empty() || is_part {
                settled.push((role, name));
            } else if differ(role, &pairs, is_own(&first, role)) {
                let item = |name: &str| format!("{}={name}", role.word());
                let answer = |name: &str| (String::new(), vec![item(name)]);
                let mut answers = vec![answer(&first), answer(&name)];
                if role == Role::Key {
                    answers.push(("both together".to_owned(), vec![item(&first), item(&name)]));
                }
                return Err(Question {
                    what: format!(
                        "{} and {} both look like {}",
                        shown(&first),
                        shown(&name),
                        role.description()
                    ),
                    answers,
                });
            } else {
                self.ignored.push(name);
            }
        }
        self.fields = settled;
        Ok(())
    }

    /// A number that each line has for itself does not join two of them.
    fn drop_line_numbers(&mut self, sample: &[Record]) {
        let Some((_, name)) = self.fields.iter().find(|(role, _)| *role == Role::Id).cloned()
        else {
            return;
        };
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for value in sample.iter().filter_map(|record| record.get(&name)) {
            *counts.entry(value).or_default() += 1;
        }
        if counts.values().any(|count| *count > 2) || counts.values().all(|count| *count == 1) {
            self.fields.retain(|(role, _)| *role != Role::Id);
            self.ignored.push(name);
        }
    }

    /// Asks for what no file can do without, if a field that means nothing may be it. The option that
    /// is proposed also says what the other fields may mean.
    fn ask_for_missing(&self, sample: &[Record], given: &FieldNames) -> Result<(), Question> {
        let is_txn = |record: &Record| {
            self.get(record, Role::Value).is_some_and(|value| value.starts_with("[["))
        };
        let open = self.ignored.iter().filter(|name| given.role(name).is_none());
        let open: Vec<String> = open.cloned().collect();
        let lacks_function = !self.has(Role::F) && !sample.iter().any(is_txn);
        let outcomes = words_of(self.name(Role::Outcome), sample);
        let outcomes_are_known =
            outcomes.iter().all(|word| given.stage(word).or_else(|| Stage::of(word)).is_some());
        let type_is_known = || {
            let first = sample.first().and_then(|record| self.get(record, Role::Type)).map(words);
            first.is_none_or(|word| given.stage(&word).or_else(|| Stage::of(&word)).is_some())
        };
        if open.is_empty() && !lacks_function && type_is_known() && outcomes_are_known {
            return Ok(());
        }
        let proposal = Proposal::of(self, open, sample, given);
        // A number that grows from line to line may be anything.
        let matters = |(role, name): &(Role, String)| {
            !matches!(role, Role::Time | Role::F) || looks_like(name, *role, sample)
        };
        let values = [Role::Value, Role::Argument, Role::Result];
        let has = |role: Role| self.has(role) || proposal.field(role).is_some();
        let has_value = values.into_iter().any(has);
        let asks = |record: &Record| {
            takes_value(&self.get(record, Role::F).map(words).unwrap_or_default())
        };
        let lacks_value = !has_value && sample.iter().any(asks);
        if !lacks_function
            && !lacks_value
            && proposal.words.is_empty()
            && !proposal.fields.iter().any(matters)
        {
            return Ok(());
        }
        let mut items = proposal.items();
        let looks = proposal
            .fields
            .iter()
            .map(|(role, name)| format!("{} looks like {}", shown(name), role.description()));
        let begins = proposal.words.iter().map(|(ours, word)| {
            let what = match *ours {
                "invoke" => "the begin of an operation",
                "info" => "an unknown outcome",
                _ => "a success",
            };
            format!("{} like {what}", shown(word))
        });
        let mut what = looks.chain(begins).collect::<Vec<_>>().join(", ");
        if lacks_function && proposal.field(Role::F).is_none() {
            items.push("f=…".to_owned());
            let also = if what.is_empty() { "" } else { "; " };
            what += &format!("{also}no field says what an operation does, of {}", listed(sample));
        }
        if lacks_value {
            items.push("value=…".to_owned());
            let also = if what.is_empty() { "" } else { "; " };
            what += &format!("{also}no field says what is written, of {}", listed(sample));
        }
        let mut answers = vec![(String::new(), items)];
        // Without a type or a value nothing can be read.
        let may_be_ignored = |(role, _): &(Role, String)| {
            matches!(role, Role::Time | Role::Begin | Role::End | Role::Process)
        };
        let is_optional = !proposal.fields.is_empty() && proposal.fields.iter().all(may_be_ignored);
        if !lacks_function && has_value && is_optional {
            let ignored = proposal.fields.iter().map(|(_, name)| format!("ignore={name}"));
            let purpose = match proposal.fields.len() {
                1 => "a field that means nothing",
                _ => "fields that mean nothing",
            };
            answers.push((purpose.to_owned(), ignored.collect()));
        }
        Err(Question { what, answers })
    }
}

/// The fields of the first records.
fn listed(sample: &[Record]) -> String {
    let names: BTreeSet<String> =
        sample.iter().flat_map(|record| &record.fields).map(|(name, _)| shown(name)).collect();
    names.into_iter().take(12).collect::<Vec<_>>().join(", ")
}

/// What stands in a field.
#[derive(PartialEq)]
enum Content {
    /// Types, with one that begins an operation, or without.
    Stages {
        begins: bool,
    },
    Functions,
    Other,
}

impl Content {
    /// Of most of the records: others may be no operations.
    fn of(name: &str, sample: &[Record]) -> Content {
        let values: Vec<String> = sample
            .iter()
            .filter_map(|record| record.get(name))
            .filter(|value| *value != "null")
            .map(words)
            .collect();
        let count =
            |is_one: &dyn Fn(&str) -> bool| values.iter().filter(|value| is_one(value)).count();
        let is_most = |count: usize| 2 * count > values.len();
        if is_most(count(&|value| Stage::of(value).is_some())) {
            let begins = values.iter().any(|value| Stage::of(value) == Some(Stage::Begun));
            Content::Stages { begins }
        } else if is_most(count(&|value| !matches!(Meaning::of(value), Meaning::Unknown))) {
            Content::Functions
        } else {
            Content::Other
        }
    }
}

/// What a field says, by its name and its values.
fn role_of(name: &str, sample: &[Record]) -> Option<Role> {
    let by_name = Role::of_field(name);
    let last = name.rsplit('.').next().unwrap_or(name);
    // Beside the time of a begin it is a time, else what was returned.
    let has_begin =
        || sample.iter().any(|record| record.get("inv").or(record.get("call")).is_some());
    if last == "ret" && has_begin() {
        return Some(Role::End);
    }
    if by_name == Some(Role::Result) && says_how_it_ended(name, sample) {
        return Some(Role::Outcome);
    }
    // A `code` may also name a thing.
    if plain(last) == "code" && !says_codes(name, sample) {
        return None;
    }
    let may_be = matches!(by_name, Some(Role::Type | Role::F | Role::Outcome))
        || (by_name.is_none() && BY_CONTENT.contains(&plain(last).as_str()));
    if !may_be {
        return by_name;
    }
    match (by_name, Content::of(name, sample)) {
        (_, Content::Stages { begins: true }) => Some(Role::Type),
        (Some(Role::F), Content::Stages { .. }) => Some(Role::F),
        (role, Content::Stages { .. }) => Some(role.unwrap_or(Role::Outcome)),
        (Some(Role::F | Role::Type) | None, Content::Functions) => Some(Role::F),
        (Some(Role::F), Content::Other) => Some(Role::F),
        (Some(Role::Type), Content::Other) if last == "type" => Some(Role::Type),
        // Whoever does not know what ended how would accuse a store that refused.
        (Some(Role::Outcome), Content::Other) if has_few_words(name, sample) => Some(Role::Outcome),
        _ => None,
    }
}

/// Whether a result is `OK` or `FAILED`, since another field has the values.
fn says_how_it_ended(name: &str, sample: &[Record]) -> bool {
    let has_value = |record: &Record| {
        record.fields.iter().any(|(other, value)| {
            value != "null" && other != name && Role::of_field(other) == Some(Role::Value)
        })
    };
    matches!(Content::of(name, sample), Content::Stages { begins: false })
        && sample.iter().filter(|record| record.get(name).is_some()).all(has_value)
}

/// Whether all values are numbers, and one of them is what programs answer for a success.
fn says_codes(name: &str, sample: &[Record]) -> bool {
    let codes = words_of(name, sample);
    let is_success =
        |code: &String| code == "0" || code.starts_with('2') && Stage::of(code).is_some();
    codes.iter().all(|code| code.parse::<i64>().is_ok()) && codes.iter().any(is_success)
}

/// Outcomes that a file may tell apart.
const OUTCOMES_MAX: usize = 8;

/// Whether a field has one of a few words on most lines, and is not a text for people.
fn has_few_words(name: &str, sample: &[Record]) -> bool {
    let values: Vec<&str> = sample.iter().filter_map(|record| record.get(name)).collect();
    let kinds: BTreeSet<&str> = values.iter().copied().collect();
    kinds.len() <= OUTCOMES_MAX && (kinds.len() < values.len() || values.len() < 3)
}

/// Whether two fields of one role say different things, so that it matters which one counts.
fn differ(role: Role, pairs: &[(String, String)], first_is_own: bool) -> bool {
    match role {
        Role::Time | Role::Begin | Role::End | Role::Duration => {
            let time = |text: &str| match Stamp::of(text) {
                Some(Stamp::Number(time) | Stamp::Date(time)) => Some(time),
                _ => None,
            };
            let times: Vec<_> =
                pairs.iter().filter_map(|(one, other)| time(one).zip(time(other))).collect();
            times.windows(2).any(|two| {
                let [one, other] = [two[0].0.cmp(&two[1].0), two[0].1.cmp(&two[1].1)];
                one != other && one.is_ne() && other.is_ne()
            })
        }
        // One client may have several threads, and then its name alone is not enough.
        Role::Process | Role::Key => {
            let mut seen: BTreeMap<&str, &str> = BTreeMap::new();
            pairs.iter().any(|(one, other)| *seen.entry(one).or_insert(other) != other)
        }
        Role::Type | Role::F | Role::Outcome => {
            !first_is_own && pairs.iter().any(|(one, other)| one != other)
        }
        Role::Value | Role::Argument | Role::Result | Role::Expected | Role::New => {
            pairs.iter().any(|(one, other)| one != other)
        }
        Role::Index | Role::Error | Role::Id | Role::Node | Role::Ignore => false,
    }
}

/// Whether a field of an unknown name may well be this.
pub(super) fn looks_like(name: &str, role: Role, sample: &[Record]) -> bool {
    let plain = plain(name.rsplit('.').next().unwrap_or(name));
    let has = |pieces: &[&str]| pieces.iter().any(|piece| plain.contains(piece));
    match role {
        Role::Time => {
            let values: Vec<&str> = sample.iter().filter_map(|record| record.get(name)).collect();
            let is_date = |value: &&str| matches!(Stamp::of(value), Some(Stamp::Date(_)));
            let is_time =
                |value: &&str| matches!(Stamp::of(value), Some(Stamp::Date(_) | Stamp::Number(_)));
            let is_named = has(&["time", "stamp", "clock", "date", "nanos", "millis", "micros"])
                || ["_ns", "_us", "_ms", "_at"].iter().any(|end| name.ends_with(end));
            let is_span = has(&SPANS) || has(&["timeout"]);
            !values.is_empty()
                && !is_span
                && (values.iter().all(is_date) || (is_named && values.iter().all(is_time)))
        }
        Role::Process => {
            has(&["client", "worker", "thread", "proc", "session", "user", "conn", "actor"])
        }
        Role::F => has(&["op", "func", "action", "method", "command", "verb", "request", "call"]),
        Role::Type => has(&["type", "event", "phase", "stage", "state", "status", "step", "kind"]),
        _ => has(&["val", "result", "output", "payload", "written", "seen", "returned"]),
    }
}
