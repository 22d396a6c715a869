//! The `shows` phrases of released cluster files must keep matching the checker's messages.

use squall_checker::check::{CheckOptions, NodeTraceAvailability, ViolationClass};
use squall_checker::files::check_interpretations;
use squall_checker::formats::{ReadOptions, read_interpretations};
use squall_checker::history::mark::SystemIdentity;
use squall_checker::verdict::Verdict;

use super::{FailedRunSummary, KnownBug, find_matching_known_bugs};
use crate::stores::cluster_file::ClusterFile;

const DUPLICATE: &str = "etcd-io/etcd#15271";
const LOST_DELETE: &str = "etcd-io/etcd#19179";
const EARLY_BOOKMARK: &str = "etcd-io/etcd#15220";
const WRITE_SKEW: &str = "https://jepsen.io/analyses/postgresql-12.3";

const ETCD: &str = "etcd 3.4.23";
const POSTGRES: &str = "postgres (postgres (PostgreSQL) 12.3)";

/// Builds a known bug that affects every release.
fn known_bug(source: &str, phrases: &[&str]) -> KnownBug {
    KnownBug {
        about: String::new(),
        source: source.into(),
        releases: vec!["0..99".into()],
        shows: phrases.iter().map(|phrase| (*phrase).to_owned()).collect(),
        after: Vec::new(),
        nodes: None,
    }
}

/// Returns the bugs with their released phrases. Users have copies of those, so do not update this
/// list.
fn released_bugs() -> Vec<KnownBug> {
    vec![
        known_bug(DUPLICATE, &["twice within one opening"]),
        known_bug(LOST_DELETE, &["lost the delete"]),
        known_bug(EARLY_BOOKMARK, &["bookmark"]),
        known_bug(WRITE_SKEW, &["write skew", "cycle"]),
    ]
}

/// Returns the bugs in the current templates that have `shows` phrases.
fn template_bugs() -> Vec<KnownBug> {
    [include_str!("../templates/etcd.toml"), include_str!("../templates/postgres.toml")]
        .into_iter()
        .flat_map(|text| ClusterFile::from_toml(text).expect("a valid template").known)
        .filter(|bug| !bug.shows.is_empty())
        .collect()
}

/// Returns the references of the known bugs that match a violation message.
fn matching_references(known: &[KnownBug], system: &str, message: &str) -> Vec<String> {
    let ran = FailedRunSummary {
        system: SystemIdentity::from_description(system),
        nodes: 1,
        verdict: message.into(),
        ..FailedRunSummary::default()
    };
    find_matching_known_bugs(known, &ran).into_iter().map(|found| found.reference).collect()
}

/// Checks an invalid history, and joins its violation messages as a report does.
fn violation_messages(history: &str) -> String {
    let read = read_interpretations(history.as_bytes(), None, &ReadOptions::default(), None)
        .expect("a history");
    let result = check_interpretations(
        &read.interpretations,
        NodeTraceAvailability::Missing,
        &CheckOptions::default(),
        None,
    );
    assert_eq!(result.verdict, Verdict::Invalid, "{:?}\n{history}", result.findings);
    let safety =
        result.findings.iter().filter(|finding| finding.class == Some(ViolationClass::Safety));
    safety.map(|finding| finding.message.as_str()).collect::<Vec<_>>().join("; ")
}

/// Builds a history from its header and the JSON fields of its events, which are 10 ns apart.
fn build_history(header: &str, events: impl IntoIterator<Item = String>) -> String {
    let timed = (1..).zip(events).map(|(n, fields)| format!("{{\"time\":{n}0,{fields}}}\n"));
    std::iter::once(format!("{header}\n")).chain(timed).collect()
}

/// Builds a history in which a client writes, deletes and writes `k` at revisions 1 to 3, and a
/// change feed then delivers `items`.
fn feed_history(items: &[&str]) -> String {
    let feed_line = |fields: &str| format!(r#""type":"feed","process":"w",{fields}"#);
    let opened = [r#""f":"watch""#, r#""opened":{"revision":0}"#].map(feed_line);
    let writes = ["1", "null", "3"].into_iter().flat_map(|value| {
        ["invoke", "ok"].map(|kind| {
            format!(r#""type":"{kind}","process":0,"f":"write","key":"k","value":{value}"#)
        })
    });
    let items = items.iter().map(|item| feed_line(item));
    build_history(r#"{"squall_history":1}"#, opened.into_iter().chain(writes).chain(items))
}

/// Builds a history of concurrent transactions on a store that claims serializability.
fn txn_history(txns: &[&str]) -> String {
    let events = ["invoke", "ok"].into_iter().flat_map(|kind| {
        txns.iter().enumerate().map(move |(process, steps)| {
            format!(r#""type":"{kind}","process":{process},"f":"txn","value":{steps}"#)
        })
    });
    build_history(r#"{"squall_history":1,"promises":"ser"}"#, events)
}

#[track_caller]
fn assert_selects(system: &str, history: &str, expected: &[&str]) {
    let message = violation_messages(history);
    assert_eq!(
        matching_references(&released_bugs(), system, &message),
        expected,
        "released files: {message}"
    );
    assert_eq!(
        matching_references(&template_bugs(), system, &message),
        expected,
        "templates: {message}"
    );
}

#[test]
fn each_feed_violation_selects_only_its_own_bug() {
    let first = r#""event":{"key":"k","value":1,"revision":1}"#;
    let delete = r#""event":{"key":"k","value":null,"revision":2}"#;
    let last = r#""event":{"key":"k","value":3,"revision":3}"#;
    let bookmark = r#""bookmark":{"revision":3}"#;
    assert_selects(ETCD, &feed_history(&[first, first, delete, last]), &[DUPLICATE]);
    assert_selects(ETCD, &feed_history(&[first, last]), &[LOST_DELETE]);
    assert_selects(ETCD, &feed_history(&[first, delete, bookmark, last]), &[EARLY_BOOKMARK]);
}

#[test]
fn write_skew_selects_its_bug_and_a_lost_update_does_not() {
    let skew = [r#"[["r","x",null],["w","y",1]]"#, r#"[["r","y",null],["w","x",1]]"#];
    assert_selects(POSTGRES, &txn_history(&skew), &[WRITE_SKEW]);
    let lost_update = [r#"[["r","x",null],["w","x",1]]"#, r#"[["r","x",null],["w","x",2]]"#];
    assert_selects(POSTGRES, &txn_history(&lost_update), &[]);
}

/// The checker calls a longer cycle of anti-dependencies write skew, too. No released message has
/// the word "cycle", so a message that gained it would blame this bug for other anomalies.
#[test]
fn a_cycle_selects_the_bug_only_if_it_is_write_skew() {
    let anti_dependencies = [
        r#"[["r","x",null],["w","y",1]]"#,
        r#"[["r","y",null],["w","z",1]]"#,
        r#"[["r","z",null],["w","x",1]]"#,
    ];
    assert_selects(POSTGRES, &txn_history(&anti_dependencies), &[WRITE_SKEW]);
    let circular_reads = [r#"[["r","x",1],["w","y",1]]"#, r#"[["r","y",1],["w","x",1]]"#];
    assert_selects(POSTGRES, &txn_history(&circular_reads), &[]);
}

#[test]
fn both_spellings_of_the_duplicate_phrase_match_old_and_new_messages() {
    let spellings = ["twice within one opening", "twice within one subscription"];
    for phrase in spellings {
        let known = [known_bug(DUPLICATE, &[phrase])];
        for spelling in spellings {
            let message = format!("feed w showed `k` = 1 {spelling}");
            assert_eq!(
                matching_references(&known, ETCD, &message),
                [DUPLICATE],
                "{phrase}: {message}"
            );
        }
        assert_eq!(matching_references(&known, ETCD, "feed w showed `k` = 1 twice"), [""; 0]);
    }
}

#[test]
fn a_bug_without_a_fixed_release_affects_all_later_ones() {
    let bugs = [KnownBug { releases: vec!["15..".into()], ..known_bug(WRITE_SKEW, &[]) }];
    let fixes = |system: &str| {
        let run = FailedRunSummary {
            system: SystemIdentity::from_description(system),
            ..FailedRunSummary::default()
        };
        let found = find_matching_known_bugs(&bugs, &run);
        found.iter().map(super::KnownBugMatch::describe_fix).collect::<Vec<_>>()
    };
    assert!(bugs[0].validate().is_ok() && fixes(POSTGRES).is_empty());
    assert_eq!(fixes("postgres (18.6)"), ["no fixed release is known"]);
}
