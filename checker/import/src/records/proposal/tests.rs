//! Tests the proposals on a simulated register whose columns have arbitrary names and order.

use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::guess_function;
use crate::{ReadOptions, read_interpretations};

/// Returns rows of start, end, client, function, key, value and zone, in the order of their ends.
fn simulate(rng: &mut ChaCha8Rng, [read, write]: [&str; 2]) -> Vec<[String; 7]> {
    let n_values = [5, 1_000][rng.random_range(0..2)];
    let mut values: [Option<u32>; 3] = [None; 3];
    let mut rows = Vec::new();
    for step in 0..rng.random_range(80..200) {
        let key = rng.random_range(0..3);
        let is_write = rng.random_bool(0.5);
        if is_write {
            values[key] = Some(rng.random_range(0..n_values));
        }
        let time = 5_000 + 10 * step;
        let end = time + rng.random_range(1..19);
        let row = [
            (time - rng.random_range(1..19)).to_string(),
            end.to_string(),
            format!("p{}", step % 4),
            if is_write { write } else { read }.to_owned(),
            format!("s{key}"),
            values[key].map_or(String::new(), |it| it.to_string()),
            format!("z{}", rng.random_range(0..3)),
        ];
        rows.push((end, row));
    }
    rows.sort();
    rows.into_iter().map(|it| it.1).collect()
}

#[test]
fn the_values_show_the_role_of_each_column_whatever_its_name_and_place() {
    let verbs = [["GetItem", "PutItem"], ["SELECT", "UPDATE"], ["kv.Store/Fetch", "kv.Store/Save"]];
    for seed in 0..60 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let [read, write] = verbs[seed as usize % verbs.len()];
        let mut order = [0, 1, 2, 3, 4, 5, 6];
        order.shuffle(&mut rng);
        let names = ["aa", "bb", "cc", "dd", "ee", "ff", "gg"];
        let mut text = order.map(|it| names[it]).join(",");
        for row in simulate(&mut rng, [read, write]) {
            text += &format!("\n{}", order.map(|it| row[it].as_str()).join(","));
        }
        text.push('\n');
        let error = read_interpretations(text.as_bytes(), None, &ReadOptions::default(), None);
        let error = error.unwrap_err().to_string();
        let option = error.split_once("--fields ").unwrap().1.trim_end_matches('`');
        let mut items = Vec::from_iter(option.split(','));
        items.sort_unstable();
        let expected = format!(
            "begin=aa end=bb f=dd ignore=gg key=ee process=cc read={read} value=ff write={write}"
        );
        assert_eq!(items.join(" "), expected, "seed {seed}: {error}");
    }
}

#[test]
fn a_flag_that_explains_the_contradictions_is_left_to_the_user() {
    for seed in 0..40 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let is_meaningful = seed % 2 == 0;
        let mut text = "start,end,client,op,value,zz\n".to_owned();
        let mut stored = 0;
        for step in 0..150 {
            let is_marked = step > 0 && rng.random_bool(0.2);
            if !(is_marked && is_meaningful) {
                stored = step;
            }
            let seen = if step == 77 { 0 } else { stored };
            let time = 10 * step;
            text += &format!("{},{},a,write,{step},{is_marked}\n", time + 1, time + 2);
            text += &format!("{},{},b,read,{seen},\n", time + 3, time + 4);
        }
        let file =
            read_interpretations(text.as_bytes(), None, &ReadOptions::default(), None).unwrap();
        let gaps = &file.interpretations.omissions.gaps;
        assert_eq!(gaps.items, ["ignore=zz"], "seed {seed}");
        let names_refused = gaps.obstacle.as_ref().map(|it| it.contains("map it to `refused`"));
        assert_eq!(names_refused, is_meaningful.then_some(true), "seed {seed}: {gaps:?}");
    }
}

#[test]
fn a_function_with_a_condition_is_not_guessed() {
    let names = ["GetAsync", "kv/put", "SADD", "CompareAndSetAsync", "pg_try_advisory_lock"];
    assert_eq!(names.map(guess_function), ["read", "write", "add", "cas", "acquire"].map(Some));
    let names = ["getAndSet", "putIfAbsent", "popMin", "readLock", "TryRLock", "push"];
    assert_eq!(names.map(guess_function), [None; 6]);
}
