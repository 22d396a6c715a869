//! Tests input encodings that editors, shells and compressors produce: gzip, byte order marks and
//! UTF-16.

use std::io::Write;

use flate2::write::GzEncoder;
use flate2::{Compression, GzBuilder};
use squall_history::binary::write_binary;

use super::{describe_operations, import};
use crate::{HistoryFormat, ImportedHistory, ReadOptions, read};

const LINES: &str = "{\"time\":1,\"type\":\"invoke\",\"process\":0,\"f\":\"write\",\"key\":\"Zürich 😀\",\"value\":1}
{\"time\":2,\"type\":\"ok\",\"process\":0,\"f\":\"write\",\"key\":\"Zürich 😀\",\"value\":1}\n";

const EDN: &str = "{:process 0, :type :invoke, :f :write, :value \"é😀\"}\n{:process 0, :type :ok, :f :write, :value \"é😀\"}\n";

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
#[ignore = "unpacks 80 MB"]
fn gzip_that_expands_without_end_is_refused() {
    let endless = |begin: &str, filler: &str| {
        let filler = gzip(filler.repeat((1 << 20) / filler.len()).as_bytes());
        [gzip(begin.as_bytes()), filler.repeat(4_000)].concat()
    };
    let blank = endless(LINES, &format!("{:63}\n", ""));
    let empty = GzBuilder::new().extra([0; 60_000]).write(Vec::new(), Compression::default());
    let empty_archives = gzip(&empty.finish().unwrap()).repeat(4_000);
    for bytes in [blank, endless(EDN, "; a comment\n"), empty_archives] {
        let error = read(&bytes[..], &ReadOptions::default()).map(drop).unwrap_err().to_string();
        assert!(error.contains("expands to more than"), "{error}");
    }
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

fn read_bytes(bytes: &[u8]) -> ImportedHistory {
    read(bytes, &ReadOptions::default()).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn every_encoding_is_the_same_history() {
    for text in [LINES, EDN] {
        let plain = import(text);
        let marked = format!("\u{feff}{text}");
        for (name, bytes) in [
            ("mark", marked.clone().into_bytes()),
            ("carriage returns alone", text.replace('\n', "\r").into_bytes()),
            ("a fence of Markdown", format!("```\n{text}```\n").into_bytes()),
            ("UTF-16, low byte first", utf16(&marked, u16::to_le_bytes)),
            ("UTF-16, high byte first", utf16(&marked, u16::to_be_bytes)),
        ] {
            for bytes in [bytes.clone(), gzip(&bytes), gzip(&gzip(&bytes))] {
                let import = read_bytes(&bytes);
                assert_eq!(
                    (import.format, describe_operations(&import)),
                    (plain.format, describe_operations(&plain)),
                    "{name}"
                );
                assert!((0..=2).contains(&(import.history.lines - plain.history.lines)), "{name}");
            }
        }
    }
}

#[test]
fn a_gzip_file_may_have_several_members() {
    let (first, second) = LINES.split_at(LINES.find('\n').unwrap() + 10);
    let bytes = [gzip(first.as_bytes()), gzip(second.as_bytes())].concat();
    assert_eq!(describe_operations(&read_bytes(&bytes)), describe_operations(&import(LINES)));
}

#[test]
fn a_long_text_keeps_every_character() {
    // The shift makes surrogate pairs straddle buffer boundaries.
    let line = LINES.lines().next().unwrap();
    for shift in 0..2 {
        let value = format!("{}{}", "a".repeat(shift), "😀".repeat(100_000));
        let text = format!("\u{feff}{}", line.replace(":1}", &format!(":\"{value}\"}}")));
        for bytes in [utf16(&text, u16::to_le_bytes), text.into_bytes()] {
            let history = read_bytes(&bytes).history;
            assert_eq!(history.value(history.operations[0].argument), format!("\"{value}\""));
        }
    }
}

#[test]
fn a_truncated_gzip_file_is_read_as_far_as_it_goes() {
    let many: String = (0..2_000)
        .map(|time| {
            format!(
                "{{\"time\":{time},\"type\":\"invoke\",\"process\":{time},\"f\":\"write\",\"value\":{}}}\n",
                time * 7919 % 10_007
            )
        })
        .collect();
    let packed = gzip(many.as_bytes());
    let import = read_bytes(&packed[..packed.len() / 2]);
    let count = import.history.operations.len();
    assert!((100..2_000).contains(&count), "{count}");
    assert_eq!(import.notes, ["the gzip file is truncated"]);
    // A corrupt file is an error, unlike a truncated one.
    let mut damaged = packed.clone();
    let end = damaged.len();
    damaged[end - 6] ^= 1;
    let error = read(&damaged[..], &ReadOptions::default()).unwrap_err().to_string();
    assert!(error.contains("the gzip file is corrupt"), "{error}");
}

#[test]
fn a_binary_history_is_not_mistaken_for_text() {
    let history = import(LINES).history;
    let mut bytes = Vec::new();
    write_binary(&history, &mut bytes).unwrap();
    for bytes in [bytes.clone(), gzip(&bytes)] {
        assert_eq!(read_bytes(&bytes).format, HistoryFormat::Binary);
    }
}

#[test]
fn too_many_layers_of_gzip_are_rejected_with_the_limit() {
    let four = (0..4).fold(LINES.as_bytes().to_vec(), |bytes, _| gzip(&bytes));
    assert_eq!(describe_operations(&read_bytes(&four)), describe_operations(&import(LINES)));
    let error = read(&gzip(&four)[..], &ReadOptions::default()).map(drop).unwrap_err();
    assert!(error.to_string().contains("more than 4 nested layers"), "{error}");
}

#[test]
fn utf16_without_a_mark_is_refused_with_its_name() {
    for (bytes, name) in [
        (utf16(LINES, u16::to_le_bytes), "-f UTF-16LE"),
        (utf16(EDN, u16::to_be_bytes), "-f UTF-16BE"),
    ] {
        let error = read(&bytes[..], &ReadOptions::default()).unwrap_err().to_string();
        assert!(error.contains("without a byte order mark") && error.contains(name), "{error}");
    }
}

#[test]
fn keys_in_any_encoding_stay_apart_wherever_they_are_in_the_file() {
    // UTF-8, Latin-1, Shift JIS, and what a replacement or an escape would turn them into.
    let keys: [&[u8]; 9] = [
        "\u{10ffe9}".as_bytes(),
        "é".as_bytes(),
        b"\xe9",
        b"\xe8",
        b"\x82\xa0",
        b"\x82\xa2",
        "\u{fffd}".as_bytes(),
        br"\\xE9",
        b"E9",
    ];
    let layouts = [
        ("", r#"{"process":0,"type":"TYPE","f":"write","key":"KEY","value":1}"#),
        ("process,type,f,key,value\n", "0,TYPE,write,KEY,1"),
    ];
    for (heading, layout) in layouts {
        for n_earlier in [0, 5_000] {
            let mut file = heading.as_bytes().to_vec();
            for key in std::iter::repeat_n(&b"k"[..], n_earlier).chain(keys) {
                for kind in ["invoke", "ok"] {
                    let line = layout.replace("TYPE", kind) + "\n";
                    let (before, after) = line.split_once("KEY").unwrap();
                    file.extend([before.as_bytes(), key, after.as_bytes()].concat());
                }
            }
            let history = read_bytes(&file).history;
            assert_eq!(history.keys.len(), keys.len() + n_earlier.min(1), "{layout}, {n_earlier}");
        }
    }
    assert_eq!(
        squall_history::escape::printable(&squall_history::escape::escape_raw_bytes(b"caf\xe9"), 9),
        r"caf\xE9"
    );
}

#[test]
fn a_character_that_ends_in_a_backslash_is_named_as_the_cause() {
    let line = [
        &br#"{"process":0,"type":"invoke","f":"write","value":1,"key":""#[..],
        b"\x95\x5c\x8e\xa6\"}\n",
    ]
    .concat();
    let error = read(&line.repeat(2)[..], &ReadOptions::default()).unwrap_err().to_string();
    assert!(error.contains("if it is Shift JIS, type `iconv"), "{error}");
}
