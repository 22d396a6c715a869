//! Tests the unique-IDs invariant: a generator never returns the same ID twice.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{assert_verdict, describe_verdict, history_from_rows, object_verdict};
use crate::model::ModelChoice::UniqueIds;
use crate::verdict::Verdict;

#[test]
fn an_id_is_given_once() {
    let twice = "generate null 0 1 7\ngenerate null 2 3 8\ngenerate null 5 6 7";
    insta::assert_snapshot!(describe_verdict(UniqueIds, twice), @"
    invalid: the id generator returned the same id twice
      process 0 received the id 7 at 0.001 s, and process 2 received the same id at 0.006 s
    ");
    assert_verdict(UniqueIds, "generate null 0 1 7\ngenerate null 2 3 8", Verdict::Valid);
}

#[test]
fn failed_and_indeterminate_requests_are_not_duplicates() {
    assert_verdict(
        UniqueIds,
        "generate null 0 1 7\ngenerate null 2 - -\ngenerate null 2 3 fail",
        Verdict::Valid,
    );
    assert_verdict(UniqueIds, "generate null 0 1 1\ngenerate null 2 3 \"1\"", Verdict::Valid);
    // A client that does not record its ids.
    assert_verdict(UniqueIds, "generate null 0 1 null\ngenerate null 2 3 null", Verdict::Unknown);
}

#[test]
fn agrees_with_comparing_all() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..2_000 {
        let ids: Vec<u32> = (0..rng.random_range(0..8)).map(|_| rng.random_range(0..20)).collect();
        let rows: String = ids
            .iter()
            .map(|id| format!("generate null 0 {} {id}\n", rng.random_range(0..9)))
            .collect();
        let all_differ = ids.iter().collect::<BTreeSet<_>>().len() == ids.len();
        let expected = if all_differ { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(object_verdict(&history_from_rows(&rows), UniqueIds), expected, "{rows}");
    }
}
