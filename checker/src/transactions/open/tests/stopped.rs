//! Tests that cancelling a check with ambiguous reads never yields a wrong result.

use super::history;
use super::random::{Object, random};
use crate::transactions::tests::stopped::compare;

#[test]
fn values_that_return() {
    for object in [Object::Register, Object::List, Object::Counter] {
        let mut n_unknown = 0;
        for seed in 0..25 {
            let lines = random(seed, object);
            n_unknown += compare(&history(&lines), &lines.join("\n"));
        }
        assert!(n_unknown > 0, "{object:?} was never stopped");
    }
}
