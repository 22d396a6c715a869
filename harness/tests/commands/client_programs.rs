//! Tests the client programs that `squall init` writes against mock servers, which respond as the
//! real ones do during failures.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

use serde_json::{Value, json};

use crate::common::require_python;

/// Returns the path of a client program among the `squall init` templates.
fn template_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/stores/templates").join(name)
}

/// Returns a client program's response to one operation.
fn run_client(name: &str, operation: &Value) -> Value {
    let mut client = Command::new("python3")
        .arg(template_path(name))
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
    run_client("nats-client.py", &operation("read", node))
}

#[test]
fn a_nats_server_that_does_not_know_its_stream_yet_has_not_lost_the_data() {
    require_python();
    let missing = nats_read("127.71.0.2:4222", 10059);
    assert!(missing["failed"].is_string(), "{missing}");
    let empty = nats_read("127.71.0.3:4222", 10037);
    assert_eq!(empty, json!({ "ok": null }), "no message was ever written there");
}
