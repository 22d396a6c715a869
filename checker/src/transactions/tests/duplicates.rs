//! Tests the detection of duplicate elements in list reads.

use super::notation::parse_transactions;
use crate::transactions::{IsolationReport, IsolationViolation, Options};

/// Returns the first violation in a history that appends 1, 2 and 3 and then performs `reads`.
fn first_violation(reads: &[&str]) -> Option<IsolationViolation> {
    let mut lines = vec!["0 1-2 ok: a x 1".to_owned(), "0 3-4 ok: a x 2".to_owned()];
    lines.push("0 5-6 ok: a x 3; a y 1".to_owned());
    let read = |(index, read): (usize, &&str)| {
        format!("1 {}-{} ok: r x {read}", 10 * index + 10, 10 * index + 11)
    };
    lines.extend(reads.iter().enumerate().map(read));
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    let levels = IsolationReport::check(&parse_transactions(&lines), &Options::default())
        .expect("values are unique");
    levels.violations.into_iter().next()
}

#[test]
fn a_duplicate_element_is_reported_as_such_at_any_position() {
    let doubled = ["1,1", "1,2,1", "1,2,2", "1,2,3,1", "1,2,3,2", "1,2,1,3", "1,1,2,3", "1,2,3,3"];
    let others: [&[&str]; 3] = [&[], &["1,2,3"], &["1,", "1,2,3"]];
    for list in doubled {
        for others in others {
            for reads in [[others, &[list]].concat(), [&[list], others].concat()] {
                let found = first_violation(&reads).unwrap_or_else(|| panic!("{reads:?} is valid"));
                assert_eq!(found.anomaly, "duplicate element", "{reads:?}");
                assert_eq!(found.level.to_string(), "pl-1", "{reads:?}");
                assert_eq!(found.transactions.len(), 2, "{reads:?}: {found:?}");
                let expected = format!("read x = [{}], which contains ", list.replace(',', " "));
                assert!(found.because[0].contains(&expected), "{:?}", found.because);
            }
        }
    }
    assert_eq!(first_violation(&["1,2,3", "1,2,3"]), None);
}

#[test]
fn both_occurrences_of_a_duplicate_in_a_long_list_are_shown() {
    let appends: Vec<String> =
        (1..10).map(|value| format!("0 {value}0-{value}1 ok: a x {value}")).collect();
    let mut lines: Vec<&str> = appends.iter().map(String::as_str).collect();
    lines.push("1 200-201 ok: r x 1,2,3,4,5,6,7,2,8,9");
    let levels = IsolationReport::check(&parse_transactions(&lines), &Options::default())
        .expect("values are unique");
    let because = &levels.violations[0].because[0];
    assert_eq!(
        because,
        "T2 read x = [… 2 … 2 8 9], which contains 2 more often than it was appended"
    );
}

/// The append is reported as failed, takes effect anyway, and is retried.
#[test]
fn an_element_appended_again_after_a_failure_is_not_a_duplicate() {
    let lines = ["0 1-2 fail: a x 1", "0 3-4 ok: a x 1", "1 5-6 ok: r x 1,1"];
    let levels = IsolationReport::check(&parse_transactions(&lines), &Options::default())
        .expect("values are unique");
    assert_eq!(levels.holds("pl-1".parse().expect("a level")), Some(true));
    assert_eq!(levels.violations[0].anomaly, "aborted read (G1a)");
}

/// Checks a history in which the append of 1 fails and is retried, 2 commits, and 9 aborts.
fn check_with_retry(reads: &[&str]) -> IsolationReport {
    let mut lines =
        vec!["0 1-2 fail: a x 1", "0 3-6 ok: a x 1", "2 3-6 ok: a x 2", "3 3-6 fail: a x 9"];
    lines.extend(reads);
    IsolationReport::check(&parse_transactions(&lines), &Options::default())
        .expect("values are unique")
}

#[test]
fn reading_an_element_that_a_retry_committed_is_not_an_aborted_read() {
    let report = check_with_retry(&["1 9-10 ok: r x 1,2", "1 11-12 ok: r x 2,1"]);
    assert_eq!(report.violations[0].anomaly, "incompatible orders of one list");

    let report =
        check_with_retry(&["1 9-10 ok: r x 1,", "1 11-12 ok: r x 1,9", "1 13-14 ok: r x 1,2"]);
    let violation = &report.violations[0];
    assert_eq!(violation.anomaly, "aborted read (G1a)");
    assert!(violation.because.concat().contains('9'), "{:?}", violation.because);
}

/// Two attempts cannot put an element in three places.
#[test]
fn a_retry_does_not_excuse_every_position_of_its_element() {
    let lines = [
        "0 1-2 fail: a x 1",
        "0 3-4 ok: a x 1",
        "0 5-6 ok: a x 2",
        "0 7-8 ok: a x 3",
        "1 9-10 ok: r x 1,2,3",
        "1 11-12 ok: r x 2,1,3",
        "1 13-14 ok: r x 2,3,1",
    ];
    let report = IsolationReport::check(&parse_transactions(&lines), &Options::default())
        .expect("values are unique");
    assert_ne!(report.holds("pl-1".parse().expect("a level")), Some(true));
}

#[test]
fn a_missing_append_is_not_explained_as_a_reordering() {
    let lines = ["0 1-2 ok: a x 3; a x 4", "1 3-4 ok: r x 4,"];
    let report = IsolationReport::check(&parse_transactions(&lines), &Options::default())
        .expect("values are unique");
    assert_eq!(report.violations[0].anomaly, "mixed writes (missing or reordered appends)");
    assert_eq!(
        report.violations[0].because,
        ["T2 read x = [4], in which the appends of T1 are incomplete or out of order"]
    );
}
