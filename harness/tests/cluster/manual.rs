//! Runs the manual's example programs exactly as they are printed.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::common::{Squall, check_installed, cluster_or_skip, exit_code, require_python};

const FEED_CLIENT: &str = include_str!("../../../docs/examples/etcd-feed-client.py");
const RECORDER: &str = include_str!("../../../docs/examples/recorder.py");
const CHECKING_PAGE: &str = include_str!("../../../docs/checking.md");

/// Extracts the Python code blocks from a Markdown page.
fn python_blocks(page: &str) -> Vec<&str> {
    page.split("```python\n")
        .skip(1)
        .map(|rest| rest.split_once("```").expect("a closed block").0)
        .collect()
}

#[test]
fn no_other_page_has_a_python_program_that_would_go_untested() {
    let docs = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs")).unwrap().flatten();
    let pages = docs.filter_map(|entry| fs::read_to_string(entry.path()).ok());
    // The program in models.md is run by tests/commands/model_programs.rs.
    assert_eq!(pages.map(|page| python_blocks(&page).len()).sum::<usize>(), 2);
}

#[test]
fn the_recorder_writes_a_history_that_can_be_checked() {
    require_python();
    let squall = Squall::new();
    let store = "class Store(dict): set = dict.__setitem__\nstore = Store()\n";
    let program = format!("{RECORDER}{store}{}", python_blocks(CHECKING_PAGE).join("\n"));
    let status = Command::new("python3").args(["-c", &program]).current_dir(squall.dir()).status();
    assert!(status.unwrap().success());
    let checked = squall.run(&["check", "history.jsonl"]);
    assert!(
        exit_code(&checked) == 0 && checked.stdout.contains("2 operations"),
        "{}",
        checked.text()
    );
}

#[test]
fn the_etcd_client_does_not_take_an_error_for_an_empty_key() {
    require_python();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let program = FEED_CLIENT.replace("2379", &server.local_addr().unwrap().port().to_string());
    let mut client = Command::new("python3");
    let mut client =
        client.args(["-c", &program]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut input, mut output) =
        (client.stdin.take().unwrap(), BufReader::new(client.stdout.take().unwrap()));
    for (f, expected) in [("read", "failed"), ("write", "unknown"), ("watch", "closed")] {
        writeln!(input, r#"{{"f":"{f}","node":"127.0.0.1","key":"k","value":1}}"#).unwrap();
        let (mut connection, _) = server.accept().unwrap();
        // The request ends with the brace of its body.
        let mut request = Vec::new();
        while request.last() != Some(&b'}') {
            let mut bytes = [0; 4_096];
            let length = connection.read(&mut bytes).unwrap();
            assert!(length > 0);
            request.extend(&bytes[..length]);
        }
        let body = r#"{"error":"etcdserver: leader changed","code":14}"#;
        write!(
            connection,
            "HTTP/1.1 503 Unavailable\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .unwrap();
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        assert!(
            serde_json::from_str::<Value>(&line).unwrap().get(expected).is_some(),
            "{f}: {line}"
        );
    }
    drop(input);
    assert!(client.wait().unwrap().success());
}

#[test]
#[ignore = "nightly: needs etcd"]
fn the_etcd_client_causes_no_false_positive_on_a_healthy_etcd() {
    let Some(squall) = cluster_or_skip().filter(|_| check_installed("etcd", "etcd-server")) else {
        return;
    };
    require_python();
    assert_eq!(exit_code(&squall.run(&["init", "etcd"])), 0);
    fs::write(squall.dir().join("etcd-client.py"), FEED_CLIENT).unwrap();
    let options = "--workload feed --faults partition,kill --operation-timeout 3s --rate 200 --clients 6 --time 16s --seed 1";
    let args: Vec<&str> = ["run", "etcd.toml"].into_iter().chain(options.split(' ')).collect();
    let run = squall.run(&args);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
}
