//! Tests `show`, `report` and `serve` on a saved run, which the simulator creates
//! deterministically.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::common::{Squall, exit_code};

fn with_an_invalid_run() -> Squall {
    let squall = Squall::new();
    let args = "sim quorum --versions coordinator-local --faults none --time 2s --runs 1 --seed 7";
    let run = squall.run(&args.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    squall
}

#[test]
fn show_prints_an_operation_and_refuses_one_that_does_not_exist() {
    let squall = with_an_invalid_run();
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    let first = history.lines().find(|line| line.contains(r#""type":"invoke""#)).unwrap();
    let first: serde_json::Value = serde_json::from_str(first).unwrap();
    let shown = squall.run(&["show", "latest", "--op", "1"]);
    assert_eq!(exit_code(&shown), 0, "{}", shown.text());
    for field in ["f", "key"] {
        assert!(shown.stdout.contains(first[field].as_str().unwrap()), "{}", shown.text());
    }
    assert_eq!(exit_code(&squall.run(&["show", "latest", "--op", "9999999"])), 254);
}

#[test]
fn report_writes_the_same_page_again() {
    let squall = with_an_invalid_run();
    let path = squall.latest().join("report.html");
    let page = fs::read_to_string(&path).unwrap();
    fs::remove_file(&path).unwrap();
    let written = squall.run(&["report"]);
    assert!(page.contains("INVALID"));
    assert!(fs::read_to_string(&path).is_ok_and(|again| again == page), "{}", written.text());
}

#[test]
fn serve_lists_the_run_with_its_verdict() {
    let squall = with_an_invalid_run();
    let mut server = squall.spawn(&["serve", "--listen", "127.0.0.1:0"]);
    let mut index = || {
        let mut line = String::new();
        BufReader::new(server.stdout.take()?).read_line(&mut line).ok()?;
        let address = line.split_once("http://")?.1.trim_end().trim_end_matches('/');
        let mut stream = TcpStream::connect(address).ok()?;
        write!(stream, "GET / HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok().map(|_| response)
    };
    let index = index();
    server.kill().unwrap();
    server.wait().unwrap();
    let index = index.expect("the server prints its address and answers");
    let name = squall.latest().file_name().unwrap().to_string_lossy().into_owned();
    assert!(index.starts_with("HTTP/1.1 200") && index.contains(&name), "{index}");
    assert!(index.contains("✕ invalid"), "{index}");
}
