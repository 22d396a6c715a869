//! Tests the long-fork check: all reads must observe writes in the same order.

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{assert_verdict, describe_verdict, history_from_rows, object_verdict};
use crate::model::ModelChoice::LongFork;
use crate::verdict::Verdict;

const WRITES: &str = "txn [[\"w\",1,1]] 0 1 [[\"w\",1,1]]\ntxn [[\"w\",2,1]] 0 1 [[\"w\",2,1]]\n";

/// Builds a row that reads keys 1 to `n_keys` in random order and finds the keys in `seen` written.
fn read_row(n_keys: u32, seen: &[u32], rng: &mut ChaCha8Rng) -> String {
    let mut steps: Vec<String> = (1..=n_keys)
        .map(|key| format!("[\"r\",{key},{}]", if seen.contains(&key) { "1" } else { "null" }))
        .collect();
    steps.shuffle(rng);
    format!("read null 2 3 [{}]\n", steps.join(","))
}

#[test]
fn two_reads_that_each_lack_a_write_are_a_fork() {
    let one = "txn [[\"r\",1,null],[\"r\",2,null]] 2 3 [[\"r\",1,1],[\"r\",2,null]]\n";
    let other = "txn [[\"r\",2,null],[\"r\",1,null]] 4 5 [[\"r\",2,1],[\"r\",1,null]]\n";
    insta::assert_snapshot!(describe_verdict(LongFork, &format!("{WRITES}{one}{other}")), @"
    invalid: the store showed two writes in opposite orders to two reads
      the read by process 2 (0.002 s to 0.003 s) saw the write to key 1 but not the write to key 2, while the read by process 3 (0.004 s to 0.005 s) saw the write to 2 but not the write to 1
      this is a long fork: each key was written only once, so all reads must agree on which write came first
    ");
    assert_verdict(LongFork, &format!("{WRITES}{one}{one}"), Verdict::Valid);
    // Reads of another key group or with an unknown outcome form no fork.
    assert_verdict(
        LongFork,
        &format!(
            "{WRITES}{one}{}",
            other.replace(r#",["r",1,null]] 4"#, "] 4").replace(r#"],["r",1,null]]"#, "]]")
        ),
        Verdict::Valid,
    );
    assert_verdict(
        LongFork,
        &format!("{WRITES}{one}{}", other.replace("5 [[\"r\",2,1],[\"r\",1,null]]", "- -")),
        Verdict::Valid,
    );
    // The EDN importer writes keywords with a leading colon.
    let edn = format!("{WRITES}{one}{other}").replace("\"r\"", "\":r\"").replace("\"w\"", "\":w\"");
    assert_verdict(LongFork, &edn, Verdict::Invalid);
}

#[test]
fn a_second_write_of_a_key_makes_the_verdict_unknown() {
    let fork =
        "read null 2 3 [[\"r\",1,1],[\"r\",2,null]]\nread null 2 3 [[\"r\",1,null],[\"r\",2,1]]\n";
    assert_verdict(LongFork, &format!("{WRITES}{fork}"), Verdict::Invalid);
    insta::assert_snapshot!(describe_verdict(LongFork, &format!("{WRITES}{fork}txn [[\"w\",2,1]] 0 - -")), @"unknown: the store could not be checked: lines 3 and 9 both write key 2, but this model requires that each key is written only once");
    // A failed write did not happen.
    assert_verdict(
        LongFork,
        &format!("{WRITES}{fork}txn [[\"w\",2,1]] 0 1 fail"),
        Verdict::Invalid,
    );
    insta::assert_snapshot!(describe_verdict(LongFork, &format!("{WRITES}{}", fork.replace("2,1]", "2,5]"))), @"unknown: the store could not be checked: the read on line 8 returned 5 for key 2, but no operation wrote that value");
    for strange in [
        "write 5 0 1 5",
        "txn [] 0 1 []",
        "txn [[\"w\",3,1],[\"r\",1,null]] 0 1 []",
        "read null 0 1 7",
    ] {
        assert_verdict(LongFork, &format!("{WRITES}{fork}{strange}"), Verdict::Unknown);
    }
}

/// A key group has no fork exactly if every read observes a prefix of one order of its writes.
#[test]
fn agrees_with_trying_every_order() {
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    let mut count = [0; 2];
    for _ in 0..3_000 {
        let n_keys = rng.random_range(2..=4_u32);
        let mut order: Vec<u32> = (1..=n_keys).collect();
        order.shuffle(&mut rng);
        let mut views: Vec<Vec<u32>> = Vec::new();
        for _ in 0..rng.random_range(1..6) {
            let mut view = order[..rng.random_range(0..=order.len())].to_vec();
            if rng.random_ratio(1, 8) {
                view = (1..=n_keys).filter(|_| rng.random()).collect();
            }
            view.sort_unstable();
            views.push(view);
        }
        let mut rows: String =
            (1..=n_keys).map(|key| format!("write [[\"w\",{key},1]] 0 1 null\n")).collect();
        for view in &views {
            rows += &read_row(n_keys, view, &mut rng);
        }
        let expected = if has_write_order(&views, &mut Vec::new(), n_keys) {
            Verdict::Valid
        } else {
            Verdict::Invalid
        };
        assert_eq!(object_verdict(&history_from_rows(&rows), LongFork), expected, "{rows}");
        count[usize::from(expected == Verdict::Valid)] += 1;
    }
    assert!(count.iter().all(|&count| count > 300), "{count:?}");
}

fn has_write_order(views: &[Vec<u32>], order: &mut Vec<u32>, n_keys: u32) -> bool {
    if order.len() == n_keys as usize {
        let is_prefix = |view: &Vec<u32>| {
            let mut prefix = order[..view.len()].to_vec();
            prefix.sort_unstable();
            prefix == *view
        };
        return views.iter().all(is_prefix);
    }
    (1..=n_keys).any(|key| {
        if order.contains(&key) {
            return false;
        }
        order.push(key);
        let found = has_write_order(views, order, n_keys);
        order.pop();
        found
    })
}
