//! Tests which elements the last read of a tolerant set must and may contain.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{assert_verdict, describe_verdict, history_from_rows, object_verdict};
use crate::linearizability::Options;
use crate::linearizability::general::check_custom_model;
use crate::model::ModelChoice::TolerantSet;
use crate::model::SetModel;
use crate::verdict::Verdict;

#[test]
fn an_acknowledged_element_is_there_at_the_end() {
    let lost = "add 1 0 1 1\nadd 2 0 2 2\nadd 3 0 1 3\nread null 5 6 [3]";
    insta::assert_snapshot!(describe_verdict(TolerantSet, lost), @"
    invalid: the set lost an element
      the read by process 3 (0.005 s to 0.006 s), which is the last read, is missing 1, although process 0 had finished adding that element at 0.001 s
      the same read is also missing 1 other acknowledged element
    ");
}

#[test]
fn an_element_that_was_never_added_is_a_violation() {
    insta::assert_snapshot!(describe_verdict(TolerantSet, "add 1 0 1 1\nread null 5 6 [1,9]"), @"
    invalid: the set contains an element that was never added
      the read by process 1 (0.005 s to 0.006 s), which is the last read, returned 9, which no client added
    ");
    // Jepsen's checker accepts this, because the add was attempted.
    insta::assert_snapshot!(describe_verdict(TolerantSet, "add 1 0 1 fail\nread null 5 6 [1]"), @"
    invalid: the set contains an element that was never added
      the read by process 1 (0.005 s to 0.006 s), which is the last read, returned 1, although the add of that element by process 0 had failed
    ");
    insta::assert_snapshot!(describe_verdict(TolerantSet, "read null 5 6 [1]\nadd 1 8 9 1"), @"
    invalid: the set contains an element that was never added
      the read by process 0 (0.005 s to 0.006 s), which is the last read, returned 1, before process 1 began to add it at 0.008 s
    ");
}

#[test]
fn a_tolerant_set_may_be_late() {
    let late = "add 1 0 1 1\nread null 2 3 []\nread null 4 5 [1]";
    assert_verdict(TolerantSet, late, Verdict::Valid);
    assert_verdict(TolerantSet, &late.replace(" 2 3 ", " 6 7 "), Verdict::Invalid);
    // An add that overlaps the read or has an unknown outcome may or may not be visible.
    for add in ["add 1 0 5 1", "add 1 9 12 1", "add 1 0 - -"] {
        for seen in ["[]", "[1]", "[1,1]", r#"{"set":[1]}"#] {
            assert_verdict(TolerantSet, &format!("{add}\nread null 5 9 {seen}"), Verdict::Valid);
        }
    }
}

#[test]
fn an_unusable_read_or_a_removal_makes_the_verdict_unknown() {
    assert_verdict(TolerantSet, "add 1 0 1 1\nread null 2 3 null", Verdict::Unknown);
    assert_verdict(TolerantSet, "add 1 0 1 1\nread null 2 3 5", Verdict::Unknown);
    assert_verdict(TolerantSet, "add 1 0 1 1\nremove 1 2 3 1\nread null 4 5 []", Verdict::Unknown);
}

/// The tolerant set is valid exactly if its additions and its last read form a linearizable set.
#[test]
fn agrees_with_the_search() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    let mut count = [0; 2];
    for _ in 0..5_000 {
        let mut adds = String::new();
        for _ in 0..rng.random_range(0..5) {
            let (element, began) = (rng.random_range(0..4), rng.random_range(0..12));
            let ended = began + rng.random_range(0..6);
            let end = [format!("{ended} {element}"), format!("{ended} fail"), "- -".to_owned()];
            adds += &format!("add {element} {began} {}\n", end.choose(&mut rng).unwrap());
        }
        let seen: Vec<String> =
            (0..4).filter(|_| rng.random_ratio(2, 5)).map(|element| element.to_string()).collect();
        // The read is instantaneous, because the search requires it to observe all elements at
        // once.
        let last = format!("read null 10 10 [{}]\n", seen.join(","));
        let earlier = "read null 0 9 [0,1,2,3,77]\n";
        let alone = check_custom_model(
            &history_from_rows(&format!("{adds}{last}")),
            &SetModel,
            &Options::default(),
        );
        let expected = Verdict::merge(alone.iter().map(|result| result.answer.verdict()));
        let rows = format!("{adds}{earlier}{last}");
        assert_eq!(object_verdict(&history_from_rows(&rows), TolerantSet), expected, "{rows}");
        count[usize::from(expected == Verdict::Valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > 500), "{count:?}");
}
