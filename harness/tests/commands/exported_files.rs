//! Tests histories as people export them from their own tests.

use std::fs;

use crate::common::{Squall, exit_code};

/// The arguments of `check`, its exit code, and a part of its output.
const CASES: &[(&str, i32, &str)] = &[
    ("ms-ties-bad.jsonl --proof p.jsonl", 1, "1 of 1 read was outdated;"),
    ("ms-ties-bad.jsonl --verify p.jsonl", 1, "PROVED INVALID"),
    ("rounded-times-bad.csv", 2, "invalid with `--order lines`"),
    ("rounded-times-bad.csv --order lines", 1, "read -> 1"),
    ("empty-error-good.jsonl --strict", 0, "1 unknown"),
    ("exit-code-good.csv", 0, "2 unknown"),
    ("timeout-result-good.csv", 2, "info=timeout`, invalid with `--fields ok=timeout`"),
    ("timeout-result-good.csv --fields info=timeout", 0, "1 unknown"),
    ("timeout-result-good.csv --fields ok=timeout", 1, "timeout"),
    ("nil-word-good.csv", 2, "is valid with `--fields 'absent=(nil)'`"),
    ("nil-word-good.csv --fields absent=(nil)", 0, "5 ok"),
    ("stored-good.jsonl", 2, "`--fields ok=STORED,fail=NOT_STORED`"),
    ("stored-good.jsonl --fields ok=STORED,fail=NOT_STORED", 0, "1 failed"),
    ("emptied-bank-bad.edn", 1, "add up to 0"),
    ("nested-rc-bad.jsonl", 1, "3 ok"),
    ("empty-output-bad.jsonl", 1, "1 unknown"),
    ("hash-key-bad.csv --strict", 1, "`#general`"),
    ("cut-cell-good.csv", 2, "line 5 has no line break"),
    ("cut-enqueue-good.csv", 2, "truncated line 5"),
    ("rounded-start-good.csv", 2, "the rounding of times and durations"),
    ("rounded-start-good.csv --order time", 1, "read -> 1"),
    ("counted-up-good.csv", 2, "result=value`, invalid with `--fields value=value`"),
    ("counted-up-good.csv --fields result=value", 0, "4 ok"),
    ("counted-up-good.csv --fields value=value", 1, "4 ok"),
    ("python-set-bad.csv", 1, "1 of 3 reads"),
    ("pid-bad.jsonl --model lock", 1, "4 ok"),
    ("unset-found-good.jsonl --fields duration=Latency,duration_unit=ns", 0, "4 ok"),
    ("java-queue-good.csv --fields value=item", 0, "5 ok"),
    ("logback-bad.log", 1, "pool-1-thread"),
    ("go-log-bad.log --fields duration=took", 1, "read -> 1 line 7"),
    ("short-reply-bad.edn", 2, "`--fields ack=result`"),
    ("short-reply-bad.edn --fields ack=result --level strong-ser", 1, "2 ok"),
    ("completions-only-bad.edn --level ser", 1, "3 ok"),
    ("decimal-comma-bad.csv", 1, "3 ok"),
    ("one-digit-hour-bad.csv", 1, "3 ok"),
    ("infinity-bad.json", 1, "1 unknown"),
    ("zero-time-good.csv", 0, "1 unknown"),
    ("rust-enums-bad.jsonl", 1, "3 ok"),
    ("local-encoding-good.log", 0, "Latin-1"),
    ("no-clients-lock-bad.csv --model lock", 2, "`--model mutex` checks"),
    ("no-clients-lock-bad.csv --model mutex", 1, "4 ok"),
    ("no-clients-lock-good.csv --model owner-lock", 2, "no field names it"),
    ("no-clients-bad.csv --level session-ser", 2, "no field names it"),
    ("reply-bad.csv", 2, "`--fields add=SADD,contains=SISMEMBER`"),
    ("reply-bad.csv --fields add=SADD,contains=SISMEMBER", 1, "result=reply"),
    ("java-map-bad.csv --values alike", 1, "1 of 2 reads"),
    ("psql-good.txt", 2, "`--fields read=SELECT`"),
    ("psql-good.txt --fields read=SELECT", 0, "key=row_key,begin=t_start,end=t_end"),
    ("call-arguments-bad.jsonl", 254, "`--fields result=result`"),
    ("call-arguments-bad.jsonl --fields result=result", 1, "key `a`"),
    ("promises-good.jsonl", 254, "`--fields ok=fulfilled,info=rejected`"),
    ("promises-good.jsonl --fields ok=fulfilled,info=rejected", 0, "1 unknown"),
    (
        "finished-error-good.jsonl --fields type=msg,invoke=op-started,ok=op-finished",
        0,
        "1 unknown",
    ),
    ("rust-events-bad.jsonl", 1, "2 ok"),
    ("lock-owners-bad.csv --model lock", 1, "lock `db` was held by two"),
    ("statements-good.csv", 2, "is valid with `--fields key=acct`"),
    ("slog-bad.jsonl --fields f=msg,ignore=starting,duration=took", 254, "duration_unit=ns`"),
    (
        "slog-bad.jsonl --fields f=msg,ignore=starting,duration=took,duration_unit=ns",
        1,
        "not linearizable",
    ),
    ("expected-value-good.csv", 0, "3 ok"),
    ("redis-cli-bad.csv --fields deleted=result", 1, "key `a`"),
    ("returned-bad.csv", 1, "result=returned"),
    ("delta-good.csv", 0, "result=value,argument=delta"),
    ("no-header.txt", 254, "header row"),
    ("rows-affected-good.csv", 2, "is valid with `--fields applied=rows_affected`"),
    ("tenants-good.csv", 2, "is valid with `--fields key=key,key=tenant`"),
    ("constant-duration-bad.csv", 2, "invalid with `--fields duration=elapsed,end=ts`"),
    ("new-count-bad.csv", 1, "result=new_value"),
    ("dashes-good.csv --fields absent=-", 0, "4 ok"),
    ("bare-transactions-bad.jsonl --level strong-ser", 1, "2 ok"),
    ("printed.log", 254, "json.dumps"),
    ("two-key-parts-good.csv", 2, "is valid with `--fields key=tenant,key=slot`"),
    ("comma-ok-bad.jsonl", 2, "absent=false`, valid with `--fields info=false`"),
    ("comma-ok-bad.jsonl --fields absent=false", 1, "4 ok"),
    ("comma-ok-bad.jsonl --fields found=ok", 1, "4 ok"),
    ("comma-ok-bad.jsonl --fields info=false", 0, "2 unknown"),
    ("sql-null-good.jsonl", 0, "4 ok"),
    ("no-rows-bad.csv", 2, "absent=sql: no rows in result set"),
    ("changed-count-good.csv", 2, "`ok=1,fail=0`"),
    ("changed-count-good.csv --fields ok=1,fail=0", 0, "1 failed"),
    ("changed-count-good.csv --fields applied=result", 0, "1 failed"),
    ("java-records-bad.log", 1, "read -> 3 line 5"),
    ("python-printed.txt", 254, "json.dumps"),
    ("got-counter-bad.jsonl", 254, "=Got`"),
    ("go-zeros-good.jsonl", 0, "begin=call_ns,end=ret_ns"),
    ("rust-result-good.jsonl", 0, "1 unknown"),
    ("java-set-good.csv", 2, "with `--fields fail=false`, the verdict is valid"),
    ("call-duration-bad.csv", 2, "invalid with `--fields duration=call_ms`"),
    ("pandas-columns.json", 254, "orient="),
    ("version-keys-good.csv", 0, "4 keys"),
    ("joined-floats-good.csv", 0, "2 keys"),
    ("final-reads-in-turn.edn", 1, "INVALID 1 of 3 reads was stale"),
    ("writes-initial-value.edn --init 0 --promises regular", 1, "process 0 write 0 line 3"),
    ("exit-code-good.csv hash-key-bad.csv", 254, "one clock, and a distinct name"),
];

#[test]
fn each_file_gets_its_verdict_or_the_option_that_leads_to_it() {
    let squall = Squall::new().with_default_output();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/exported")).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), squall.dir().join(file.file_name())).unwrap();
    }
    for (arguments, code, part) in CASES {
        let output = squall.run(&Vec::from_iter(["check"].into_iter().chain(arguments.split(' '))));
        let text = Vec::from_iter(output.text().split_whitespace()).join(" ");
        assert!(exit_code(&output) == *code && text.contains(part), "{arguments}: {text}");
    }
}
