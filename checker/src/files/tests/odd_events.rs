//! Tests what the rules make of damaged and incomplete events.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::check::{NodeTraceAvailability, check_history};
use crate::formats::{ReadOptions, read};
use crate::history::History;
use crate::linearizability::tests::registers::check;
use crate::verdict::Verdict;

fn history_with(f: &str, value: &str) -> History {
    let header = r#"{"squall_history":1}"#;
    let event =
        format!(r#"{{"time":1,"type":"info","process":"harness","f":"{f}","value":{value}}}"#);
    let write = r#"{"time":2,"type":"invoke","process":0,"f":"write","key":"x","value":1}
            {"time":3,"type":"ok","process":0,"f":"write","key":"x","value":1}
            {"time":4,"type":"invoke","process":0,"f":"read","key":"x"}
            {"time":5,"type":"ok","process":0,"f":"read","key":"x","value":1}"#;
    History::read(format!("{header}\n{event}\n{write}").as_bytes()).expect("a history")
}

#[test]
fn a_damaged_event_of_any_known_name_makes_the_verdict_unknown() {
    let verdict =
        |f, value| check_history(&history_with(f, value), NodeTraceAvailability::Missing).verdict;
    for name in ["crash-report", "distortion", "guess", "upgrade", "session", "checkpoint"] {
        assert_eq!(verdict(name, "7"), Verdict::Unknown, "{name}");
    }
    assert_eq!(verdict("distortiom", "7"), Verdict::Unknown);
    assert_eq!(verdict("distortion", r#"{"since_ns":0,"reason":"why"}"#), Verdict::Valid);
    assert_eq!(verdict("weather", "7"), Verdict::Valid);
}

#[test]
fn a_failed_cas_without_a_mismatch_error_may_not_have_compared() {
    // RethinkDB's clients recorded a lost connection this way in one of Knossos' histories; Knossos
    // drops failed operations.
    let after = |error: &str| {
        let text = format!(
            "{{:process 0 :type :invoke :f :write :value 1}} {{:process 0 :type :ok :f :write :value 1}}
             {{:process 0 :type :invoke :f :cas :value [1 2]}} {{:process 0 :type :fail :f :cas :value [1 2] {error}}}
             {{:process 0 :type :invoke :f :read}} {{:process 0 :type :ok :f :read :value 1}}"
        );
        check(&read(text.as_bytes(), &ReadOptions::default()).unwrap().history)[0].verdict
    };
    for silent in [
        "",
        ":error nil",
        ":error {:t 18}",
        ":error 5",
        ":error :unavailable",
        ":error \"lost contact with primary replica\"",
    ] {
        assert_eq!(after(silent), Verdict::Valid, "{silent}");
    }
    assert_eq!(after(":error :mismatch"), Verdict::Invalid);
    assert_eq!(after(":error [:mismatch 3]"), Verdict::Invalid);
}

#[test]
#[ignore = "a long sweep"]
fn no_bytes_make_the_reader_panic() {
    let good: &[u8] = br#"{"squall_history":1}
{"time":1,"type":"invoke","process":1,"f":"append","key":"k","value":[1,{"a":"\u0041"}]}
{"time":2,"type":"ok","process":1,"f":"append","key":"k","value":1,"error":{"kind":"x","seen":[1]}}
{"time":3,"type":"info","process":"harness","f":"phase","value":{"name":"storm"}}
"#;
    let mut rng = ChaCha8Rng::seed_from_u64(22);
    let (mut read, mut refused) = (0, 0);
    for _ in 0..20_000 {
        let mut bytes = good.to_vec();
        for _ in 0..rng.random_range(1..6) {
            let offset = rng.random_range(0..bytes.len());
            match rng.random_range(0..3) {
                0 => bytes[offset] = rng.random(),
                1 => drop(bytes.remove(offset)),
                _ => bytes.insert(offset, b"\"\\{}[]:,\n-19eu\0\xff"[rng.random_range(0..16)]),
            }
        }
        match History::read(bytes.as_slice()) {
            Ok(history) => {
                read += 1;
                check(&history);
            }
            Err(error) => {
                refused += 1;
                assert!(error.line <= 8 && !error.to_string().is_empty());
            }
        }
    }
    assert!(read > 100 && refused > 100, "{read} read, {refused} refused");
}
