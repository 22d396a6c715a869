//! Runs the readers' fuzz target as an ordinary test. On any input the readers must terminate
//! without a panic, and any history that they accept must be exportable.

use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_history::testing::rounds;

use crate::export::{ExportOptions, write_edn};
use crate::{ChunkOptions, EdnValue, HistoryFormat, IndependentKeyMode, ReadOptions, read};

/// Reads `bytes` as every format and with format detection. Asserts that each error names an
/// existing line, and returns the format and event count of each successful read.
fn read_in_all_formats(bytes: &[u8]) -> Vec<(Option<HistoryFormat>, usize)> {
    let mut accepted = Vec::new();
    let lines = bytes.iter().filter(|byte| matches!(byte, b'\n' | b'\r')).count() as u64 + 1;
    let guessed = std::iter::once(None);
    for format in guessed.chain(HistoryFormat::ALL.map(Some)) {
        for independent in [IndependentKeyMode::Yes, IndependentKeyMode::No] {
            let options = ReadOptions {
                format,
                independent,
                initial: EdnValue::parse("0"),
                chunking: ChunkOptions { threads: 1, bytes: 64 },
                ..ReadOptions::default()
            };
            match read(bytes, &options) {
                Ok(import) => {
                    // No reader may produce more events than there are input bytes.
                    let n_events = import.history.operations.len() + import.history.marks.len();
                    assert!(n_events <= bytes.len());
                    accepted.push((format, n_events));
                    write_edn(&import.history, &ExportOptions::default(), &mut std::io::sink())
                        .unwrap();
                }
                Err(error) => {
                    assert!(
                        (1..=lines).contains(&error.line),
                        "{error}: {:?}",
                        String::from_utf8_lossy(bytes)
                    );
                    assert!(error.to_string().len() < 4_000);
                }
            }
        }
    }
    accepted
}

#[track_caller]
fn assert_refused_or_empty(bytes: &[u8]) {
    let accepted = read_in_all_formats(bytes);
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]);
    assert!(accepted.iter().all(|(_, n_events)| *n_events == 0), "{accepted:?} of {start:?}");
}

const SEEDS: [&str; 6] = [
    "{\"proc\":3,\"f\":\"cas\",\"key\":\"17\",\"arg\":[1,2],\"res\":true,\"inv\":10,\"ret\":25}\n{\"proc\":3,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":42,\"inv\":100,\"ret\":250}\n",
    "{\"time\":1,\"type\":\"invoke\",\"process\":3,\"f\":\"write\",\"key\":\"k\",\"value\":17}\n{\"time\":2,\"type\":\"ok\",\"process\":3,\"f\":\"write\",\"key\":\"k\",\"value\":17}\n",
    "[{:index 0 :time 5 :process 0, :type :invoke, :f :cas, :value [:k [1 2N]]}\n {:index 1 :time 6 :process 0, :type :fail, :f :cas, :value [:k [1 2]] :error [:mismatch 3]}\n {:index 2 :process :nemesis :type :info :f [:a :b] :value #{1.5M 1/2 ##Inf \\newline \"\\u00e9\" #inst \"x\"}}]",
    "{:process 9, :type :invoke, :f :append, :key \"0\", :value \"x 9 0 y\"}\n{:process 9, :type :ok, :f :append, :key \"0\", :value \"x 9 0 y\"}\n",
    "INFO  jepsen.util - 0\t:invoke\t:cas\t[3 0]\nINFO  jepsen.util - 0\t:fail\t:cas\t[3 0]\n",
    "#:ns{:a 1} #_ ^{:x y} #foo (1 2) #\"re\\\"\" #'v ; c\n",
];

#[test]
fn no_bytes_make_a_reader_panic_or_hang() {
    let mut rng = ChaCha8Rng::seed_from_u64(30);
    for round in 0..rounds(4_000) {
        let mut bytes = SEEDS[round % SEEDS.len()].as_bytes().to_vec();
        for _ in 0..rng.random_range(0..6) {
            let offset = rng.random_range(0..=bytes.len());
            match rng.random_range(0..5) {
                0 => bytes.truncate(offset),
                1 => bytes.insert(offset, rng.random()),
                2 => bytes.insert(offset, b"{}[]()\"\\#:;^,\n\t -09eNM/"[rng.random_range(0..23)]),
                3 if offset < bytes.len() => {
                    bytes.remove(offset);
                }
                _ => {
                    let other = SEEDS[rng.random_range(0..SEEDS.len())].as_bytes();
                    let from = rng.random_range(0..other.len());
                    let to = rng.random_range(from..other.len());
                    bytes.splice(offset..offset, other[from..to].iter().copied());
                }
            }
        }
        read_in_all_formats(&bytes);
    }
}

#[test]
fn noise_is_refused_or_empty() {
    let mut rng = ChaCha8Rng::seed_from_u64(31);
    for length in 0..200 {
        let mut bytes = vec![0; length];
        rng.fill_bytes(&mut bytes);
        assert_refused_or_empty(&bytes);
    }
}

#[test]
#[ignore = "a long sweep"]
fn deep_nesting_of_any_kind_is_refused_at_once() {
    for opener in
        ["[", "(", "{", "#{", "#_ ", "^", "#a ", "#^", "#:a{", "{:value [", "\"\\", "##", "#'"]
    {
        assert_refused_or_empty(opener.repeat(200_000).as_bytes());
        assert_refused_or_empty(
            ("{:process 0 :type :invoke :f :write :value ".to_owned() + &opener.repeat(2_000))
                .as_bytes(),
        );
        let closed = "[".repeat(45) + "1" + &"]".repeat(45);
        assert_refused_or_empty(
            format!("{{:process 0 :type :invoke :f :write :value {opener}{closed}").as_bytes(),
        );
    }
    // These are complete operations, so their depth is the only reason to refuse them.
    for (opener, closer) in [
        ("[", "]"),
        ("(", ")"),
        ("#{", "}"),
        ("{:a ", "}"),
        ("#a ", ""),
        ("^:a ", ""),
        ("#_ ", " 1"),
    ] {
        let nested = |depth: usize| {
            let value = opener.repeat(depth) + "1" + &closer.repeat(depth);
            let line = format!("{{:process 0 :type :invoke :f :write :value 1 :extra {value}}}\n");
            read(line.as_bytes(), &ReadOptions::default()).map(|it| it.history.operations.len())
        };
        assert_eq!(nested(3).map_err(|error| error.to_string()), Ok(1), "{opener}");
        let error = nested(100).expect_err(opener).to_string();
        assert!(error.contains("nested more than"), "{opener}: {error}");
    }
    let pairs = "[[".repeat(22) + "1 2" + &"] 1]".repeat(22);
    read_in_all_formats(
        format!("{{:process 0 :type :invoke :f :write :value {pairs}}}").as_bytes(),
    );
}
