//! Tests the client programs that `squall init` writes against mock servers, which respond as the
//! real ones do during failures.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

use serde_json::{Value, json};

use crate::common::require_python;

/// Returns the path of a client program among the `squall init` templates.
fn template_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/systems/templates").join(name)
}

/// Returns a client program's response to one operation. `path` is prepended to `PATH`.
fn run_client(program_and_arguments: &[&str], operation: &Value, path: &Path) -> Value {
    let (name, arguments) = program_and_arguments.split_first().expect("a program");
    let inherited_path = std::env::var("PATH").unwrap_or_default();
    let mut client = Command::new("python3")
        .arg(template_path(name))
        .args(arguments)
        .env("PATH", format!("{}:{inherited_path}", path.display()))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the client starts");
    writeln!(client.stdin.take().expect("a pipe"), "{operation}").expect("it reads");
    let output = client.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{name} ends with {}", output.status);
    serde_json::from_slice(&output.stdout).expect("one line of JSON")
}

/// Serves one connection on a background thread. Each test uses its own loopback address, because
/// the clients connect to the database's standard port.
fn serve_one_connection(
    address: &'static str,
    handler: impl FnOnce(BufReader<TcpStream>, TcpStream) + Send + 'static,
) {
    let listener = TcpListener::bind(address).expect("nobody else has this address");
    thread::spawn(move || {
        let (stream, _) = listener.accept().expect("a client");
        handler(BufReader::new(stream.try_clone().expect("a second handle")), stream);
    });
}

fn operation(f: &str, node: &str) -> Value {
    json!({ "f": f, "type": "register", "key": "k1", "value": 7, "node": node, "timeout": 5.0 })
}

#[test]
fn a_redis_master_that_became_a_replica_leaves_a_change_unknown() {
    require_python();
    serve_one_connection("127.71.0.1:6379", |mut requests, mut responses| {
        // Each command is recognised by its last argument: the value `7`, then WAIT's 500 ms.
        for (last, reply) in
            [("7", "+OK\r\n"), ("500", "-ERR WAIT cannot be used with replica instances\r\n")]
        {
            let mut line = String::new();
            while line.trim_end() != last {
                line.clear();
                assert_ne!(requests.read_line(&mut line).expect("a command"), 0, "it is cut off");
            }
            responses.write_all(reply.as_bytes()).expect("the client listens");
        }
    });
    let response =
        run_client(&["redis-client.py", "2"], &operation("write", "127.71.0.1"), Path::new(""));
    assert!(
        response["unknown"].as_str().is_some_and(|why| why.contains("WAIT cannot")),
        "{response}"
    );
}

/// Returns the NATS client's response to a read that JetStream fails with error `code`.
fn nats_read(address: &'static str, code: u32) -> Value {
    serve_one_connection(address, move |mut requests, mut responses| {
        let mut line = String::new();
        loop {
            line.clear();
            if requests.read_line(&mut line).expect("a line") == 0 {
                return;
            }
            let words: Vec<&str> = line.split_whitespace().collect();
            match words[..] {
                ["PING"] => responses.write_all(b"PONG\r\n").expect("the client listens"),
                ["PUB", _, reply, size] => {
                    let mut body = vec![0; size.parse::<usize>().expect("a size") + 2];
                    requests.read_exact(&mut body).expect("a body");
                    let error = json!({ "error": { "code": 404, "err_code": code } }).to_string();
                    let message = format!("MSG {reply} 1 {}\r\n{error}\r\n", error.len());
                    responses.write_all(message.as_bytes()).expect("the client listens");
                }
                _ => {}
            }
        }
    });
    let node = address.split(':').next().expect("an address");
    run_client(&["nats-client.py"], &operation("read", node), Path::new(""))
}

#[test]
fn a_nats_server_that_does_not_know_its_stream_yet_has_not_lost_the_data() {
    require_python();
    let missing = nats_read("127.71.0.2:4222", 10059);
    assert!(missing["failed"].is_string(), "{missing}");
    let empty = nats_read("127.71.0.3:4222", 10037);
    assert_eq!(empty, json!({ "ok": null }), "no message was ever written there");
}

/// A mock `psql` for a standby that is promoted just after it first rejects a statement. It then
/// executes statements outside a transaction, and logs each insert to a file.
const MOCK_PSQL: &str = r#"#!/usr/bin/env python3
import re, sys
in_block, aborted, refused = False, False, False
for line in sys.stdin:
    if line.startswith("\\echo"):
        print(line.split(" ", 1)[1].strip(), flush=True)
        continue
    for statement in filter(None, map(str.strip, line.split(";"))):
        word = statement.split()[0]
        if word in ("commit", "rollback"):
            in_block = aborted = False
        elif aborted:
            print("ERROR:  current transaction is aborted")
        elif not refused and re.search("isolation level|read write", statement):
            print("ERROR:  cannot use serializable mode in a hot standby")
            refused = True
            aborted = in_block
        elif word == "begin":
            in_block = True
        elif word == "select" and statement != "select 1":
            print("null")
        elif word == "select":
            print(1)
        elif word == "insert":
            open(FILE, "a").write(statement)
"#;

#[test]
fn a_transaction_that_a_standby_rejects_is_not_half_applied_after_promotion() {
    require_python();
    let dir = tempfile::tempdir().expect("a folder");
    let (psql, done) = (dir.path().join("psql"), dir.path().join("done"));
    fs::write(&psql, MOCK_PSQL.replace("FILE", &format!("{:?}", done.display().to_string())))
        .expect("a program");
    fs::set_permissions(&psql, fs::Permissions::from_mode(0o755)).expect("it may run");
    let transaction = json!({
        "f": "txn", "type": "list", "value": [["r", "x", null], ["append", "x", 1]], "node": "n1",
        "timeout": 5.0,
    });
    let response = run_client(&["postgres-client.py", "ser"], &transaction, dir.path());
    assert!(
        response["failed"].as_str().is_some_and(|why| why.contains("hot standby")),
        "{response}"
    );
    assert!(!done.exists(), "it did: {}", fs::read_to_string(&done).unwrap_or_default());
}
