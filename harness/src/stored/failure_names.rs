//! Reads the names of failures as releases up to 0.2.1 stored them, `system: rule: message [symptom]`.
//! This is the only code that takes a message apart.

use squall_checker::check::{Rule, ViolationKind, invariant_kind, normalize_message};
use squall_checker::invariants::is_invariant;
use squall_checker::model::ModelChoice;
use squall_checker::stored::crash_signature;

use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::RunViolation;
use crate::results::saved_verdict::SavedFinding;
use crate::results::symptom::{RunSymptom, Symptom};
use crate::results::typed_failure_name::split_symptom;

/// The only anomalies that those releases told apart. Their other names had no kind.
const ANOMALIES: [&str; 15] = [
    "lost update",
    "aborted read",
    "intermediate read",
    "non-repeatable read",
    "mixed writes",
    "writes in two orders",
    "reads in two orders",
    "circular reads",
    "stale read",
    "read skew",
    "write skew",
    "long fork",
    "duplicate element",
    "misses its own past",
    "no possible order",
];

/// The rule, a phrase of its messages, and the kind that this shows. The first match decides.
const PHRASES: [(&str, &str, &str); 19] = [
    ("isolation", "misses its own past", "a client misses its own past write"),
    ("siblings", "no write can explain", "unwritten value"),
    ("siblings", "acknowledged but lost", "lost write"),
    ("siblings", " … ", "stale read"),
    ("feeds", "no order of the operations", "no possible order"),
    ("feeds", "too many times", "no possible order"),
    ("feeds", "never delivered", "undelivered event"),
    ("feeds", "failed to deliver", "undelivered event"),
    ("feeds", " lost ", "lost event"),
    ("feeds", " twice ", "duplicate event"),
    ("feeds", "an uncommitted event", "uncommitted event"),
    ("feeds", "after its bookmark", "event after a bookmark"),
    ("feeds", "outside its subscription", "unwatched event"),
    ("feeds", "of one transaction", "split transaction"),
    ("feeds", " disagree on ", "disagreement"),
    ("feeds", " different ", "disagreement"),
    ("feeds", " out of order", "reordered events"),
    ("feeds", "although the subscription started", "reordered events"),
    ("feeds", " delivered ", "spurious event"),
];

const SOURCE_ENDINGS: &str =
    "c cc cjs cpp cs cxx erl ex go h hpp java js kt mjs py rb rs scala ts zig";

const LOGGED: &str = " logged a forbidden message at ";

/// Returns the key of the failure with this name.
pub(crate) fn parse_name(name: &str) -> FailureKey {
    let (base, mut symptom) = split_symptom(name);
    let mut parts = base.splitn(3, ": ");
    let (system, rule) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let (system, settings) = system.split_once(" with ").unwrap_or((system, ""));
    let kind = match parts.next() {
        Some(text) if is_literal_kind(rule, text) => Some(text.to_owned()),
        text => text.and_then(|text| kind_in(rule, text)).map(str::to_owned),
    };
    symptom.shapes.retain(|_| kind.is_none());
    FailureKey {
        system: system.into(),
        settings: settings.into(),
        rule: rule.into(),
        kind,
        symptom,
        crash: Default::default(),
    }
}

/// Returns the kind that `text` shows. It is a message of `rule`, or a kind already.
fn kind_in<'a>(rule: &str, text: &'a str) -> Option<&'a str> {
    let after = |phrase: &str| text.split_once(phrase).map(|(_, rest)| rest);
    if let Some((.., kind)) = PHRASES.iter().find(|it| it.0 == rule && text.contains(it.1)) {
        return Some(kind);
    }
    match rule {
        "crash" => Some(crash_signature(after(" s: ")?)),
        // The line does not tell which pattern it matched; see `shows_kind`.
        "log" if text.contains(LOGGED) => Some(text),
        "check" => after(" says invalid: "),
        "isolation" => match after(" is violated").or(after(" is broken")) {
            Some(rest) => {
                ViolationKind::without_aside(rest.strip_prefix(": ")?).split([',', ';']).next()
            }
            None => Some(text),
        },
        "feeds" | "siblings" => Some(text),
        _ if Rule::from(rule).is_about_drivers() => None,
        _ => {
            let model = ModelChoice::from_name(rule).filter(|it| is_invariant(*it))?;
            let (noun, own) = (model.object_noun(), after(": ").unwrap_or(text));
            let subjects = [format!("{noun} … "), format!("the {noun} "), "key … ".into()];
            let phrase = subjects.iter().find_map(|it| own.strip_prefix(it));
            match phrase.map(|it| it.split(';').next().unwrap_or(it)) {
                None if rule == "log" => Some(text),
                phrase => invariant_kind(model, phrase.unwrap_or(text)),
            }
        }
    }
}

/// Returns whether `text` is the store's own words, which are the kind as they stand. Only the exact
/// sentences that earlier releases put there need to be translated.
fn is_literal_kind(rule: &str, text: &str) -> bool {
    let has_form = |start: &str, middle: &str| text.starts_with(start) && text.contains(middle);
    match rule {
        "crash" => {
            !has_form("node ", " exited unexpectedly at ")
                && !has_form("node ", " ended by itself at ")
        }
        "check" => !text.contains("the check command says"),
        _ if Rule::from(rule).is_about_drivers() => {
            let subjects = ["driver failed: its ", "the test command ", "the workload service "];
            !subjects.iter().any(|it| has_form(it, " exited with "))
        }
        _ => false,
    }
}

/// Returns whether the `kind` of a crash has a place in a source file, such as `log.rs:31:5` or
/// `store.py:apply`.
pub(crate) fn names_place(kind: &str) -> bool {
    let is_place = |word: &str| {
        let Some((file, position)) = word.split_once(':') else { return false };
        let ending = file.rsplit_once('.').map_or("", |it| it.1);
        !position.is_empty() && SOURCE_ENDINGS.split(' ').any(|it| it == ending)
    };
    kind.split(' ').any(is_place)
}

/// Returns whether `old` is a whole file, such as `log.rs:#:#`, in which the crash `kind` has its
/// place.
pub(crate) fn is_in_file_of(old: &str, kind: &str) -> bool {
    let Some(file) = old.strip_suffix(":#:#").filter(|it| !it.contains(' ')) else { return false };
    let Some((_, place)) = kind.rsplit_once(" in ") else { return false };
    let path = place.split(':').next().unwrap_or(place);
    std::path::Path::new(path).ends_with(file)
}

/// Returns whether `old`, a kind that was read from an old name of `rule`, stands for `kind`.
pub(crate) fn shows_kind(rule: &str, old: &str, kind: &str) -> bool {
    match (rule, old.split_once(LOGGED).and_then(|(_, rest)| rest.split_once(": "))) {
        ("log", Some((_, line))) => {
            let is_match = |it: regex::bytes::Regex| it.is_match(line.replace('#', "0").as_bytes());
            let pattern = regex::bytes::RegexBuilder::new(kind).unicode(false).build();
            line.contains(&normalize_message(kind)) || pattern.is_ok_and(is_match)
        }
        // Python's exceptions had no location.
        ("crash", _) => kind.strip_prefix(old).is_some_and(|rest| {
            rest.starts_with(" in ") && !rest[1..].contains(" in ")
                || rest.starts_with(": ") && old.contains('.')
        }),
        _ => false,
    }
}

/// If those releases applied the triage `entry` to the failure `name`, returns the entry with the kind
/// of that failure.
pub(crate) fn entry_with_kind_of(entry: &FailureKey, name: &str) -> Option<FailureKey> {
    let (shown, (base, symptom)) = (parse_name(name), split_symptom(name));
    let kind_then = match (&shown.rule, shown.kind.as_deref()) {
        (Rule::Crash, kind) => kind.filter(|it| !it.starts_with("exit ") && !it.ends_with("Error")),
        _ => ANOMALIES.into_iter().find(|it| base.contains(it)),
    };
    let applied = entry.rule == shown.rule
        && entry.kind.as_deref() == kind_then
        && entry.symptom.common_shapes(&symptom).is_some();
    let symptom = Symptom { shapes: Vec::new(), needs: entry.symptom.needs.clone() };
    (applied && shown.kind.is_some()).then_some(FailureKey { symptom, ..shown })
}

/// Returns the name of the failure `key` in the words of another `message` of its rule.
pub(crate) fn name_with_message(key: &FailureKey, message: &str) -> String {
    FailureKey { kind: Some(normalize_message(message)), ..key.clone() }.to_string()
}

/// Returns the violations of an old record, which has the `name` of the first with its `symptoms`.
pub(crate) fn violations_of(
    name: &str,
    message: &str,
    symptoms: &[RunSymptom],
) -> Vec<RunViolation> {
    let base = split_symptom(name).0;
    let violation = |name: String, sentence: Option<&String>| RunViolation {
        key: parse_name(&name),
        message: sentence.map_or(message, String::as_str).to_owned(),
        is_reported: sentence.is_none(),
        earlier_name: Some(name),
        ..RunViolation::default()
    };
    let all = symptoms
        .iter()
        .map(|it| violation(format!("{base} [{}]", it.symptom), it.sentence.as_ref()));
    let mut all: Vec<_> =
        all.chain(symptoms.is_empty().then(|| violation(name.to_owned(), None))).collect();
    // With a kind, the symptoms have no shapes that would tell them apart.
    all.dedup_by_key(|it| it.key.without_needs());
    all
}

/// Returns the violations of an old `verdict.json`. Its `symptoms` are those of the first finding.
pub(crate) fn violations_in_verdict<'a>(
    findings: impl Iterator<Item = &'a SavedFinding>,
    symptoms: &[RunSymptom],
) -> Vec<RunViolation> {
    let violations =
        findings.enumerate().flat_map(|(index, SavedFinding { rule, message, .. })| {
            let name = format!(": {rule}: {}", normalize_message(message));
            let all = violations_of(&name, message, if index == 0 { symptoms } else { &[] });
            all.into_iter()
                .map(move |it| RunViolation { is_reported: it.is_reported && index == 0, ..it })
        });
    violations.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::typed_failure_name::parse_typed_name;

    #[test]
    fn an_old_name_has_the_key_that_its_rule_gives_today() {
        let crash = "db: crash: node n# exited unexpectedly at # s:";
        let isolation = "db: isolation: sql: serializability (ser) is violated:";
        for (old, new) in [
            (
                "db: linearizability: key … is not linearizable [lost write]",
                "db: linearizability [lost write]",
            ),
            ("db with a=1: trace T8: n# committed entry #", "db with a=1: trace T8"),
            ("db: assertion \"x\": failed", "db: assertion \"x\""),
            (
                &format!("{isolation} lost row, which even read committed (pl-#) forbids"),
                "db: isolation: lost row",
            ),
            (
                &format!("{isolation} write skew (G#-item) [needs no fault]"),
                "db: isolation: write skew [needs no fault]",
            ),
            (
                "db: isolation: snapshot isolation (si) is broken: lost update",
                "db: isolation: lost update",
            ),
            (
                "db: isolation: misses its own past",
                "db: isolation: a client misses its own past write",
            ),
            (
                &format!("{crash} exit status #, panicked at src/log.rs:31:5"),
                "db: crash: src/log.rs:31:5",
            ),
            (&format!("{crash} exit status #, panic: nil map"), "db: crash: panic: nil map"),
            ("db: crash: node n# ended by itself at # s: signal # (SIGSEGV)", "db: crash: SIGSEGV"),
            (&format!("{crash} exit status #"), "db: crash: exit status #"),
            (
                "db: check: the check command says invalid: # order is missing",
                "db: check: # order is missing",
            ),
            (
                "db: bank: bank: the bank did not keep a constant total [wrong result]",
                "db: bank: did not keep a constant total",
            ),
            (
                "db: log: log … lost a message [wrong result; needs a crash]",
                "db: log: lost a message [needs a crash]",
            ),
            ("db: set-full: set … lost an element [lost write]", "db: set-full [lost write]"),
            (
                "db: feeds: feed # delivered … = # twice within one subscription",
                "db: feeds: duplicate event",
            ),
        ] {
            assert_eq!(parse_name(old).to_string(), new);
            assert_eq!(parse_name(new), parse_name(old));
        }
    }

    #[test]
    fn an_old_log_line_or_exception_shows_only_its_own_kind() {
        let is_same = |old: &str, new: &str| parse_name(old).is_same(&parse_name(new));
        let line = "db: log: node n# logged a forbidden message at # s: bad checksum in block #";
        assert!(is_same(line, "db: log: bad checksum") && is_same(line, r"db: log: block \d+"));
        assert!(!is_same(line, "db: log: deprecated option"));
        let raised = "db: crash: KeyError: 'k#'";
        assert!(is_same(raised, "db: crash: KeyError: 'k#' in store.py:apply"));
        assert!(!is_same(raised, "db: crash: KeyError: 'term' in store.py:apply"));
    }

    #[test]
    fn the_words_of_a_store_stay_its_kind_even_if_they_resemble_an_old_name() {
        for name in [
            "db: crash: node is not a voter in raft.go:step",
            "db: crash: node timed out after # s: giving up",
            "db: driver: the balance is negative",
            "db: finally: driver failed to connect",
        ] {
            assert_eq!(parse_typed_name(name).unwrap().to_string(), name);
        }
        let old = "db: driver: driver failed: its run command exited with #";
        assert_eq!(parse_name(old).to_string(), "db: driver");
    }

    #[test]
    fn brackets_that_hold_no_symptom_belong_to_the_kind() {
        for name in ["db: crash: panic: index [7]", "db: log: x [needs more disk]"] {
            assert_eq!(parse_typed_name(name).map(|it| it.to_string()).as_deref(), Ok(name));
        }
        for wrong in ["db", "db: linearizability [lost writes]", "db: linearizability [lost"] {
            assert!(parse_typed_name(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_printed_name_is_read_back_whatever_the_cluster_file_is_called() {
        for system in ["my: store", "new", "failure", "a with b"] {
            for name in ["db: linearizability [stale read]", "db: crash: panic: oh"] {
                let key = FailureKey { system: system.into(), ..parse_name(name) };
                for label in ["", "new: "] {
                    let typed = parse_typed_name(&format!("{label}{key}")).unwrap();
                    assert!(typed.is_same(&key), "{label}{key}: {typed:?}");
                }
            }
        }
    }
}
