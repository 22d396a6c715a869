//! Assigns a role to each field of a file, from `--fields` or else from its name and values.
//!
//! If two fields claim the same role and agree, one is used. If they disagree, the user is asked.
//! So no time, process or value is ever dropped on a guess.

use std::collections::{BTreeMap, BTreeSet};

use super::clock::unit_ns;
use super::content::{SPANS, differ, looks_like, role_of};
use super::given::FieldNames;
use super::proposal::{Proposal, takes_value, words_of};
use super::question::{Question, shown};
use super::record::{Record, words};
use super::roles::{Role, plain};
use super::words::Stage;
use crate::history::vocabulary::Term;
use crate::sorting::LightSort as _;

/// The role of each field in a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Layout {
    fields: Vec<(Role, String)>,
    /// Fields without a known role, or that duplicate another field.
    pub(super) ignored: Vec<String>,
    /// Fields of the [vocabulary](crate::history::vocabulary), which normalisation reads.
    terms: Vec<String>,
}

/// Field names of Squall's native one-operation-per-line format.
const OWN: [&str; 5] = ["proc", "inv", "ret", "arg", "res"];

impl Layout {
    /// Infers the layout from the first records of a file.
    ///
    /// # Errors
    /// Returns a question if only the user can resolve the layout.
    pub(super) fn of(sample: &[Record], given: &FieldNames) -> Result<Layout, Question> {
        let mut names: Vec<&str> = Vec::new();
        for (name, _) in sample.iter().flat_map(|record| &record.fields) {
            if !names.contains(&name.as_str()) {
                names.push(name);
            }
        }
        // An ignored name may be a function, and an expected value may first appear after the
        // sample.
        let is_missing = |(role, name): &&(Role, String)| {
            !matches!(role, Role::Ignore | Role::Expected) && !names.contains(&name.as_str())
        };
        if let Some((role, theirs)) = given.fields.iter().find(is_missing) {
            let all: Vec<String> = names.iter().map(|name| shown(name)).collect();
            let what = format!(
                "`--fields {}={theirs}`: no line has this field; the file has the fields {}",
                role.word(),
                all.join(", ")
            );
            return Err(Question { what, answers: Vec::new() });
        }
        // A `txn` field that holds a list is not a transaction ID, and may be the value.
        let is_term = |name: &str| {
            let mut values = sample.iter().filter_map(|record| record.get(name));
            Term::from_field(name).is_some() && !values.any(|value| value.starts_with('['))
        };
        let mut layout = Layout::default();
        for name in names {
            let role = given.role(name).or_else(|| {
                role_of(name, sample, given)
                    .filter(|role| given.fields.iter().all(|(given, _)| given != role))
            });
            match role {
                None if given.term(name).is_some() || is_term(name) => {
                    layout.terms.push(name.to_owned());
                }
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

    /// Assigns roles to fields that first appear after the sample, such as the first `error`.
    pub(super) fn adopt_new_fields(&mut self, record: &Record, given: &FieldNames) {
        for (name, value) in &record.fields {
            if self.role(name).is_some() || self.ignored.contains(name) || self.terms.contains(name)
            {
                continue;
            }
            let is_outcome = || given.stage(&words(value)).or(Stage::of(&words(value))).is_some();
            let is_claimed = |role: Role| given.fields.iter().any(|(given, _)| *given == role);
            let by_name = Role::of_field(name).filter(|role| match role {
                _ if is_claimed(*role) => false,
                Role::Outcome => is_outcome(),
                Role::Error | Role::Value | Role::Argument | Role::Result => true,
                Role::Expected | Role::New => true,
                _ => false,
            });
            match given.role(name).or(by_name) {
                Some(Role::Ignore) | None => self.ignored.push(name.clone()),
                Some(role) => self.fields.push((role, name.clone())),
            }
        }
    }

    pub(super) fn role(&self, name: &str) -> Option<Role> {
        self.fields.iter().find(|(_, field)| field == name).map(|(role, _)| *role)
    }

    /// Returns the factor that converts a time field's unit to the finest unit in the file.
    pub(super) fn factor(&self, name: &str) -> i128 {
        unit_ns(name).zip(unit_ns(self.clock())).map_or(1, |(own, finest)| (own / finest).max(1))
    }

    /// Returns the record's value for a role, preferring a field that is not `null`.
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

    /// Returns the record's key. Several key fields are combined into a JSON array.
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

    /// Treats an unrecognised field as the key, or as part of a composite key.
    pub(super) fn take_key(&mut self, name: &str) {
        self.ignored.retain(|ignored| ignored != name);
        self.fields.push((Role::Key, name.to_owned()));
    }

    /// Returns whether any field has this role.
    pub(super) fn has(&self, role: Role) -> bool {
        self.fields.iter().any(|(of, _)| *of == role)
    }

    /// Returns the names of all fields with this role.
    pub(super) fn names(&self, role: Role) -> impl Iterator<Item = &str> {
        self.fields.iter().filter(move |(of, _)| *of == role).map(|(_, name)| name.as_str())
    }

    /// Returns the name of the first field with this role, or `""` if there is none.
    pub(super) fn name(&self, role: Role) -> &str {
        self.fields.iter().find(|(of, _)| *of == role).map_or("", |(_, name)| name)
    }

    /// Returns whether each line is an operation with an invocation time but no completion time.
    pub(super) fn lacks_ends(&self) -> bool {
        self.has(Role::Begin)
            && ![Role::End, Role::Time, Role::Duration, Role::Type]
                .into_iter()
                .any(|role| self.has(role))
    }

    /// Returns the time field with the finest unit suffix. All times are converted to its unit.
    pub(super) fn clock(&self) -> &str {
        let roles = [Role::Time, Role::Begin, Role::End, Role::Duration].into_iter();
        let names = roles.filter(|role| self.has(*role)).map(|role| self.name(role));
        names.min_by_key(|name| unit_ns(name).unwrap_or(i128::MAX)).unwrap_or_default()
    }

    /// Adopts a duration field if completion times are missing, or asks the user unless both units
    /// are known. A duration often has another unit than the start, and too early an end causes
    /// false positives.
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
        let unit = format!("a duration in the same unit as {}", shown(begin));
        Err(Question {
            what: format!("{} looks like {}", shown(&name), Role::Duration.description()),
            answers: vec![
                (unit, vec![format!("duration={name}")]),
                ("a field that should be ignored".to_owned(), vec![format!("ignore={name}")]),
            ],
        })
    }

    /// Returns whether every field has the name that Squall's native format uses.
    pub(super) fn is_own(&self) -> bool {
        let known = ["time", "type", "process", "f", "key", "value", "index", "error"];
        let is_own = |name: &str, role: Role| role.word() == name && known.contains(&name);
        // The node does not affect the verdict, and normalisation finds the expected value by
        // itself.
        self.fields
            .iter()
            .all(|(role, name)| is_own(name, *role) || matches!(role, Role::Node | Role::Expected))
    }

    /// Keeps one field per role, unless the fields never occur together or form a composite key.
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
            } else if !is_left_to_model(role, given) && differ(role, &pairs, is_own(&first, role)) {
                let item = |name: &str| format!("{}={name}", role.word());
                let answer = |name: &str| (String::new(), vec![item(name)]);
                let mut answers = vec![answer(&first), answer(&name)];
                if role == Role::Key {
                    answers.push((
                        "a composite key of both fields".to_owned(),
                        vec![item(&first), item(&name)],
                    ));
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

    /// Ignores an ID field that cannot pair lines, because all IDs are unique or one occurs more
    /// than twice.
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

    /// Asks the user about an essential role that is missing, or that an unrecognised field may
    /// have. The proposed option also includes guesses for the other fields.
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
        // An increasing number could be anything, so a time or function guess also needs a fitting
        // name.
        let matters = |(role, name): &(Role, String)| {
            !is_left_to_model(*role, given)
                && (!matches!(role, Role::Time | Role::F) || looks_like(name, *role, sample))
        };
        let values = [Role::Value, Role::Argument, Role::Result];
        let has = |role: Role| self.has(role) || proposal.field(role).is_some();
        let has_value = values.into_iter().any(has);
        let asks = |record: &Record| {
            takes_value(&self.get(record, Role::F).map(words).unwrap_or_default())
        };
        let lacks_value =
            !has_value && !given.is_verbatim() && !self.has(Role::New) && sample.iter().any(asks);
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
                "invoke" => "an invocation",
                "info" => "an unknown outcome",
                _ => "a successful completion",
            };
            format!("{} looks like {what}", shown(word))
        });
        let mut what = looks.chain(begins).collect::<Vec<_>>().join(", ");
        if lacks_function && proposal.field(Role::F).is_none() {
            items.push("f=…".to_owned());
            let also = if what.is_empty() { "" } else { "; " };
            what += &format!(
                "{also}none of the fields {} gives the operation's function (such as read or \
                 write)",
                listed(sample)
            );
        }
        if lacks_value {
            items.push("value=…".to_owned());
            let also = if what.is_empty() { "" } else { "; " };
            what += &format!("{also}none of the fields {} gives the written value", listed(sample));
        }
        let mut answers = vec![(String::new(), items)];
        // Only times and processes are optional; a file cannot be read without types or values.
        let may_be_ignored = |(role, _): &(Role, String)| {
            matches!(role, Role::Time | Role::Begin | Role::End | Role::Process)
        };
        let is_optional = !proposal.fields.is_empty() && proposal.fields.iter().all(may_be_ignored);
        if !lacks_function && has_value && is_optional {
            let ignored = proposal.fields.iter().map(|(_, name)| format!("ignore={name}"));
            let purpose = match proposal.fields.len() {
                1 => "a field that should be ignored",
                _ => "fields that should be ignored",
            };
            answers.push((purpose.to_owned(), ignored.collect()));
        }
        Err(Question { what, answers })
    }
}

/// Returns whether a value role is left to the user's model program, which finds values by itself.
fn is_left_to_model(role: Role, given: &FieldNames) -> bool {
    given.is_verbatim()
        && matches!(role, Role::Value | Role::Argument | Role::Result | Role::Expected | Role::New)
}

/// Formats up to 12 field names of the sample for a message.
fn listed(sample: &[Record]) -> String {
    let names: BTreeSet<String> =
        sample.iter().flat_map(|record| &record.fields).map(|(name, _)| shown(name)).collect();
    names.into_iter().take(12).collect::<Vec<_>>().join(", ")
}
