//! Tests the layouts in which JSON histories are saved: arrays, pretty-printed objects, log
//! prefixes, comments, floats for integers, and missing times. Each layout must give the same
//! history as plain JSON lines, and ambiguous variants must be rejected.

use super::{describe_operations, import, read_error};
use crate::{ChunkOptions, HistoryFormat, ReadOptions, read};

const LINES: [&str; 4] = [
    r#"{"index":0,"time":1000,"type":"invoke","process":0,"f":"write","key":"a {b","value":6}"#,
    r#"{"index":1,"time":2000,"type":"ok","process":0,"f":"write","key":"a {b","value":6}"#,
    r#"{"index":2,"time":3000,"type":"invoke","process":1,"f":"read","key":"a {b","value":null}"#,
    r#"{"index":3,"time":4000,"type":"ok","process":1,"f":"read","key":"a {b","value":7}"#,
];

const ROWS: [&str; 2] = [
    r#"{"proc":0,"f":"write","key":"k","arg":6,"res":null,"inv":1000,"ret":2000}"#,
    r#"{"proc":1,"f":"read","key":"k","arg":null,"res":7,"inv":3000,"ret":4000}"#,
];

/// Returns the line numbers of each operation's invocation and completion.
fn line_numbers(text: &str) -> Vec<(u64, u64)> {
    let operations = import(text).history.operations;
    operations
        .iter()
        .map(|operation| (operation.invoke_line(), u64::from(operation.complete_line)))
        .collect()
}

/// Pretty-prints a JSON line as `jq .` does.
fn pretty_print(line: &str) -> String {
    let value: serde_json::Value = serde_json::from_str(line).unwrap();
    serde_json::to_string_pretty(&value).unwrap()
}

#[test]
fn every_json_layout_gives_the_same_history() {
    for lines in [&LINES[..], &ROWS] {
        let plain = import(&lines.join("\n"));
        assert_eq!(plain.notes, [""; 0]);
        let each = |change: &dyn Fn(&str) -> String| {
            lines.iter().map(|line| change(line) + "\n").collect::<String>()
        };
        let pretty: Vec<String> = lines.iter().map(|line| pretty_print(line)).collect();
        for (name, text) in [
            ("one array", format!("[{}]", lines.join(",\n "))),
            ("one array on a line", format!("[{}]\n", lines.join(","))),
            ("brackets on lines of their own", format!("[\n  {}\n]\n", lines.join(",\n  "))),
            ("an array, printed", format!("[\n{}\n]", pretty.join(",\n"))),
            ("objects, printed", pretty.join("\n")),
            ("an array printed by another hand", format!("[ {} ]", pretty.join(", "))),
            ("objects on one line", lines.join("")),
            ("objects on one line, apart", lines.join(" ")),
            ("commas, but no brackets", lines.join(",\n")),
            ("line ends of Windows", lines.join("\r\n") + "\r\n"),
            ("printed, with line ends of Windows", pretty.join("\n").replace('\n', "\r\n")),
            ("white space", format!("\n\n  {}  \n\n", lines.join("  \n\n\t"))),
            ("a comment first", format!("# recorded on staging\n{}", lines.join("\n"))),
            ("comments between", format!("// {{\"a\": 1}}\n{}", lines.join("\n; {\n# x\n"))),
            ("comments in an array", format!("[ // all\n{}\n# end\n]", lines.join(", // one\n"))),
            (
                "kubectl --timestamps",
                each(&|line| format!("2026-05-01T10:11:12.000000001Z {line}")),
            ),
            ("docker compose", each(&|line| format!("recorder-1  | {line}"))),
            (
                "docker compose with colours",
                each(&|line| format!("\u{1b}[36mrecorder-1  |\u{1b}[0m {line}")),
            ),
            (
                "GitHub Actions",
                each(&|line| format!("2026-05-01T10:11:12.0000001Z \u{1b}[36;1m{line}\u{1b}[0m")),
            ),
            ("journalctl", each(&|line| format!("May 01 10:11:12 host recorder[123]: {line}"))),
            ("a log's brackets", each(&|line| format!("[2026-05-01 10:11:12] INFO {line}"))),
            (
                "jq -C",
                each(&|line| {
                    line.replace("\"time\"", "\u{1b}[34;1m\"time\"\u{1b}[0m")
                        .replace(':', "\u{1b}[1m:\u{1b}[0m")
                }),
            ),
            ("marks between joined files", each(&|line| format!("\u{feff}{line}"))),
        ] {
            let import = import(&text);
            assert_eq!(
                (import.format, describe_operations(&import)),
                (plain.format, describe_operations(&plain)),
                "{name}\n{text}"
            );
            for bytes in [1, 7, 64] {
                let options = ReadOptions {
                    chunking: ChunkOptions { threads: 2, bytes },
                    ..ReadOptions::default()
                };
                let again = read(text.as_bytes(), &options).unwrap();
                assert_eq!(
                    again.history.operations, import.history.operations,
                    "{name}, {bytes} bytes at once"
                );
            }
        }
    }
}

#[test]
fn lines_keep_their_numbers() {
    let pretty: Vec<String> = LINES.iter().map(|line| pretty_print(line)).collect();
    assert_eq!(line_numbers(&LINES.join("\n")), [(1, 2), (3, 4)]);
    assert_eq!(line_numbers(&format!("# one\n\n{}", LINES.join("\n\n"))), [(3, 5), (7, 9)]);
    assert_eq!(line_numbers(&pretty.join("\n")), [(1, 10), (19, 28)]);
    assert_eq!(line_numbers(&format!("[\n{}\n]", pretty.join(",\n"))), [(2, 11), (20, 29)]);
    // Objects that share a line are numbered separately, and a note says so.
    assert_eq!(line_numbers(&format!("[{}]", LINES.join(","))), [(1, 2), (3, 4)]);
    let notes = import(&format!("[{}]", LINES.join(","))).notes;
    assert_eq!(
        notes,
        ["some lines contain several operations; reported line numbers count each operation as \
             a separate line"]
    );
    let broken = format!("[\n{},\n{}\n]", pretty[0], pretty[1].replace("\"ok\"", "\"begun\""));
    assert!(read_error(&broken).starts_with("line 11: "), "{}", read_error(&broken));
}

#[test]
fn line_prefixes_are_ignored_and_reported() {
    let log = format!(
        "2026-05-01T10:00:00Z ##[group]Run it\n2026-05-01T10:00:01Z {}\n2026-05-01T10:00:02Z done\n",
        LINES[0]
    );
    let import = import(&log);
    assert_eq!(describe_operations(&import), ["0 write a {b 6 - Unknown"]);
    assert_eq!(
        import.notes,
        [
            "line 2 has the prefix `2026-05-01T10:00:01Z` before its `{`; such prefixes were \
             ignored on all lines",
            "ignored 2 log lines without a JSON object"
        ]
    );
}

#[test]
fn a_fragment_of_an_object_is_an_error() {
    let (first, second) = LINES[1].split_at(30);
    for text in [
        // A line without a prefix cannot be skipped as a log line.
        format!("{}\nstarted\n{}\n", LINES[0], LINES[1]),
        // Torn lines.
        format!("{}\n{second}\n{}\n", LINES[0], LINES[2]),
        format!("{}\n{first}\n{}\n", LINES[0], LINES[2]),
        format!("x: {}\nx: {second}\nx: {}\n", LINES[0], LINES[2]),
        format!("x: {}\nx: {first}\nx: {}\n", LINES[0], LINES[2]),
        format!("{}\n{first}{}\n{}\n", LINES[0], LINES[2], LINES[3]),
        // Trailing data after an object.
        format!("{} 5\n{}\n", LINES[0], LINES[1]),
        format!("[{}] {{\n", LINES[0]) + &LINES[1..].join("\n"),
    ] {
        let line = read_error(&text);
        assert!(line.starts_with("line 1") || line.starts_with("line 2"), "{line}\n{text}");
    }
}

#[test]
fn integral_floats_are_read_as_integers() {
    let text =
        LINES.join("\n").replace("000,", "000.0,").replace(":6", ":6.0").replace(":7", ":7e0");
    assert_eq!(
        describe_operations(&import(&text)),
        describe_operations(&import(&LINES.join("\n")))
    );
    // The first float may appear late in the file.
    let late = LINES.join("\n").replace(":7", ":7.0");
    assert_eq!(
        describe_operations(&import(&late)),
        describe_operations(&import(&LINES.join("\n")))
    );
    let text = LINES.join("\n").replace("3000,", "3000.5,");
    assert_eq!(
        describe_operations(&import(&text)),
        describe_operations(&import(&LINES.join("\n")))
    );
    // Strings are not converted to numbers.
    let text = LINES.join("\n").replace(":6}", ":\"6.0\"}");
    assert_eq!(describe_operations(&import(&text))[0], r#"0 write a {b "6.0" "6.0" Ok"#);
}

#[test]
fn without_times_the_order_is_that_of_the_indices_or_lines() {
    let timeless = |line: &str| {
        let begin = line.find("\"time\"").unwrap();
        let end = begin + line[begin..].find(',').unwrap() + 1;
        line[..begin].to_owned() + &line[end..]
    };
    let lines = LINES.map(timeless);
    let import = import(&lines.join("\n"));
    assert_eq!(
        (import.format, describe_operations(&import)),
        (HistoryFormat::Squall, describe_operations(&super::import(&LINES.join("\n"))))
    );
    assert_eq!(
        import.notes,
        ["the operations have no `time`, so they are ordered by their `index`"]
    );
    let unordered = [&lines[2], &lines[3], &lines[0], &lines[1]].map(String::as_str).join("\n");
    assert!(
        read_error(&unordered)
            .contains("line 3: invalid history event: `index` 0 is out of order after 3"),
        "{}",
        read_error(&unordered)
    );
    let mixed = format!("{}\n{}\n", lines[0], LINES[1]);
    assert!(read_error(&mixed).starts_with("line 2: "), "{}", read_error(&mixed));
    // If the first line has a time, a later line without one is invalid.
    let mixed = format!("{}\n{}\n", LINES[0], lines[1]);
    assert!(read_error(&mixed).contains("missing field `time`"), "{}", read_error(&mixed));
}

#[test]
fn the_complete_part_of_a_truncated_file_is_read() {
    let pretty: Vec<String> = LINES.iter().map(|line| pretty_print(line)).collect();
    let plain = import(&LINES[..3].join("\n"));
    for whole in [
        LINES.join("\n"),
        format!("[{}]", LINES.join(",")),
        format!("[\n{}\n]", pretty.join(",\n")),
        pretty.join("\n"),
        LINES.map(|line| format!("x | {line}")).join("\n"),
    ] {
        let last = whole.rfind("\"index\"").unwrap();
        for end in [last + 4, last + 20, whole.len() - 6] {
            for line_end in ["", "\n"] {
                let text = whole[..end].to_owned() + line_end;
                let import = import(&text);
                assert_eq!(describe_operations(&import), describe_operations(&plain), "{text}");
                assert!(import.history.cut_line.is_some(), "{text}");
            }
        }
    }
    let import = import(&format!("[{},\n{}", LINES[0], LINES[1]));
    assert_eq!(describe_operations(&import).len(), 1);
    assert_eq!(import.notes, ["the file is truncated: its JSON array is never closed"]);
}

#[test]
fn a_native_recording_is_read_without_normalisation() {
    let text = format!("{{\"squall_history\":1,\"run\":\"r\"}}\n{}\n# no\n", LINES[0]);
    assert!(read_error(&text).starts_with("line 3"), "{}", read_error(&text));
    let import = import(&format!(
        "{{\"squall_history\":1,\"run\":\"r\"}}\n{}\n{}\n",
        LINES[0],
        LINES[1].replace(":6", ":6.0")
    ));
    assert_eq!(import.notes, [""; 0]);
}

/// A reader that returns at most the given number of bytes per call.
struct ShortReader<'a>(&'a [u8], usize);

impl std::io::Read for ShortReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.1.min(into.len()).min(self.0.len());
        into[..count].copy_from_slice(&self.0[..count]);
        self.0 = &self.0[count..];
        Ok(count)
    }
}

#[test]
fn it_does_not_matter_how_many_bytes_come_at_a_time() {
    // The input spans several reads, and only some of its lines need normalisation.
    let line = |n: usize| {
        let value = if n.is_multiple_of(7) { format!("{n}.0") } else { n.to_string() };
        format!(
            "{{\"proc\":{n},\"f\":\"write\",\"key\":\"k{{\",\"arg\":{value},\"res\":null,\"inv\":{n},\"ret\":{}}}\n",
            n + 1
        )
    };
    let lines: Vec<String> = (1..1_000).map(line).collect();
    let edn =
        |n: usize| format!("{{:process {n}, :type :invoke, :f :write, :value \"{{ {n}\"}} ; {{\n");
    let edn: String = (1..1_000).map(edn).collect();
    for text in [
        lines.concat(),
        format!("# a comment\n{}", lines.concat()),
        format!("[\n{}]", lines.join(",")),
        format!("[{edn}]"),
        edn,
    ] {
        let whole = describe_operations(&import(&text));
        assert_eq!(whole.len(), 999);
        for bytes in [61, 8_191] {
            let slow = read(ShortReader(text.as_bytes(), bytes), &ReadOptions::default());
            let slow = slow.unwrap_or_else(|error| panic!("{bytes}: {error}"));
            assert_eq!(describe_operations(&slow), whole, "{bytes}");
        }
    }
}
