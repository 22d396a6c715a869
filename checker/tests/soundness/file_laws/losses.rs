//! Checks that a write is called lost only if no replica has it, however the final reads are named
//! and ordered.

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use squall_checker::check::damage::Damage;

use super::TypedOptions;

#[test]
fn a_write_is_lost_only_if_no_final_read_returns_it() {
    for seed in 0..300 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let [is_set, has_nodes, has_one_reader]: [bool; 3] = rng.random();
        let n_writes = rng.random_range(3..9);
        let n_kept = n_writes - rng.random_range(0..3);
        let mut replicas = [n_kept, rng.random_range(1..=n_kept), rng.random_range(1..=n_kept)];
        replicas.shuffle(rng);
        let f = if is_set { "add" } else { "write" };
        let mut rows =
            Vec::from_iter((1..=n_writes).map(|it| json!({"client": 0, "f": f, "value": it})));
        for (index, n_applied) in replicas.into_iter().enumerate() {
            let value =
                if is_set { json!(Vec::from_iter(1..=n_applied)) } else { json!(n_applied) };
            let client = if has_one_reader { 0 } else { index };
            let mut read = json!({"client": client, "f": "read", "value": value, "final": true});
            if has_nodes {
                read["node"] = json!(format!("n{index}"));
            }
            rows.push(read);
        }
        let mut text = String::new();
        for (index, row) in rows.iter_mut().enumerate() {
            row["start"] = json!(10 * index + 1);
            row["end"] = json!(10 * index + 5);
            text += &format!("{row}\n");
        }
        let file = TypedOptions::default().read(&text).unwrap();
        assert_eq!(Damage::count(&file.main.history).lost().count(), n_writes - n_kept, "{text}");
    }
}
