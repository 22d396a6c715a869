//! Tests `--fields` on histories from other tools. The suggested option can be pasted as it is, and
//! works for every command that reads a history.

use std::fs;

use crate::common::{Squall, exit_code};

const QUEUE: &str = r#"{"my_clock":1,"type":"INVOKE","client":"a","op":"push","value":1}
{"my_clock":2,"type":"OK","client":"a","op":"push","value":1}
{"my_clock":3,"type":"INVOKE","client":"b","op":"pop"}
{"my_clock":4,"type":"OK","client":"b","op":"pop","value":1}
"#;

/// Extracts the `--fields` value that an error message suggests.
fn suggested_fields(text: &str) -> String {
    let (_, option) = text.split_once("type `--fields ").unwrap_or_else(|| panic!("{text}"));
    option.split('`').next().expect("a text has a part").to_owned()
}

#[test]
fn pasting_the_suggested_fields_options_makes_the_file_readable() {
    let squall = Squall::new();
    let file = squall.dir().join("queue.jsonl");
    fs::write(&file, QUEUE).unwrap();
    let path = file.to_str().unwrap();
    let first = squall.run(&["check", path]);
    assert_eq!(exit_code(&first), 254, "{}", first.text());
    let all = suggested_fields(&first.stderr);
    assert_eq!(all, "time=my_clock,dequeue=pop,enqueue=push");
    let checked = squall.run(&["check", path, "--fields", &all]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    // The suggestion also works when it is appended to an earlier option.
    let checked = squall.run(&["check", path, "--fields", "time=my_clock", "--fields", &all]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    let exported = squall.run(&["export", path, "--fields", &all]);
    assert!(exported.stdout.contains(":f :enqueue"), "{}", exported.text());
    let wrong = squall.run(&["check", path, "--fields", "my_clock=time"]);
    assert_eq!(exit_code(&wrong), 254, "{}", wrong.text());
    assert!(wrong.stderr.contains("did you mean `time=my_clock`?"), "{}", wrong.text());
}
