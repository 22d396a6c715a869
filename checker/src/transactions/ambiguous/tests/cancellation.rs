//! Tests that cancelling a check with ambiguous reads never yields a wrong result.

use super::parse_history;
use super::random::{GeneratedKeyType, random_history};
use crate::transactions::tests::cancellation::assert_cancellation_is_sound;

#[test]
#[ignore = "a long sweep"]
fn cancellation_gives_no_wrong_result_with_repeated_values() {
    for object in [GeneratedKeyType::Register, GeneratedKeyType::List, GeneratedKeyType::Counter] {
        let mut n_unknown = 0;
        for seed in 0..25 {
            let lines = random_history(seed, object);
            n_unknown += assert_cancellation_is_sound(&parse_history(&lines), &lines.join("\n"));
        }
        assert!(n_unknown > 0, "{object:?} was never stopped");
    }
}
