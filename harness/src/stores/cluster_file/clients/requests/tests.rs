//! Tests of request templates, of the rules for responses, and of the transports.

use std::time::Duration;

use regex::bytes::Regex;
use squall_workloads::{ClientOutcome, MISMATCH};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::tcp::LineConnection;
use super::*;
use crate::stores::client::raw_exchange::ResponseStatus::{Complete, ExitCode, Http};
use crate::stores::client::raw_exchange::{RawResponse, ResponseStatus};
use crate::stores::cluster_file::claims::OptionalOperation;
use crate::support::codec;

fn parse(fields: &str, table: &str, rules: &str) -> Result<ClusterFile, String> {
    let requests = "read = 'GET /$KEY'\nwrite = 'PUT /$KEY/$VALUE'";
    ClusterFile::from_toml(&format!(
        "port = 1\nrun = 'x'\n{fields}\n[{table}]\n{requests}\n{rules}"
    ))
}

fn protocol(table: &str, rules: &str) -> RequestProtocol {
    RequestProtocol::from_cluster_file(&parse("", table, rules).unwrap(), ".".as_ref())
        .unwrap()
        .unwrap()
}

fn operation(name: &str) -> ClientOperation {
    let cas = |old| ClientOperation::new(ClientFunction::Cas, "k", OperationArgument::Pair(old, 8));
    match name {
        "read" => ClientOperation::read("k"),
        "write" => ClientOperation::write("k", 7),
        "delete" => ClientOperation::new(ClientFunction::Write, "k", OperationArgument::None),
        "cas" => cas(Some(7)),
        _ => cas(None),
    }
}

fn assert_outcomes(protocol: &RequestProtocol, cases: &[(&str, ResponseStatus, &str, &str)]) {
    for (name, status, body, expected) in cases {
        let response = RawResponse::new(*status, body.as_bytes());
        let outcome = match protocol.rules().classify(&operation(name), &response) {
            ClientOutcome::Ok(seen) => format!("{seen:?}"),
            ClientOutcome::Failed(error) if error.kind == MISMATCH => MISMATCH.into(),
            ClientOutcome::Failed(_) => "failed".into(),
            ClientOutcome::Unknown(_) => "unknown".into(),
        };
        assert_eq!(outcome, *expected, "{name}: {response}");
    }
}

#[test]
fn an_http_response_is_a_failure_only_if_nothing_was_done() {
    let rules = "value = '/value'\nfailed = [503, 'leader not found']";
    assert_outcomes(
        &protocol("http", rules),
        &[
            ("write", Http(200), "{}", "Nothing"),
            ("write", Http(204), "", "Nothing"),
            ("write", Http(200), r#"{"error": null}"#, "Nothing"),
            ("write", Http(200), r#"{"error": "disk"}"#, "unknown"),
            ("write", Http(200), r#"{"error": "leader not found"}"#, "failed"),
            ("write", Http(503), "", "failed"),
            ("write", Http(500), "", "unknown"),
            ("write", Http(429), "", "unknown"),
            ("write", Http(400), "", "failed"),
            ("write", Http(404), "", "failed"),
            ("write", Http(302), "", "unknown"),
            ("write", Http(307), "", "unknown"),
            ("write", Http(200), r#"{"results": [{"error": "database is locked"}]}"#, "unknown"),
            ("write", Http(200), r#"{"results": [{"error": "leader not found"}]}"#, "failed"),
            ("write", Http(200), r#"{"error": []}"#, "Nothing"),
            ("read", Http(200), r#"{"value": 7, "error": []}"#, "Number(7)"),
            ("read", Http(200), r#"{"value": null, "errors": ["busy"]}"#, "unknown"),
            ("read", Http(404), "", "Nothing"),
            ("read", Http(200), r#"{"value": 7}"#, "Number(7)"),
            ("read", Http(200), r#"{"value": "7"}"#, "Number(7)"),
            ("read", Http(200), r#"{"value": null}"#, "Nothing"),
            ("read", Http(200), r#"{"value": {"a": 1}}"#, r#"Foreign("{\"a\":1}")"#),
            ("read", Http(200), "7", "Nothing"),
            ("read", Http(200), "<html>", "unknown"),
            ("cas", Http(412), "", MISMATCH),
            ("cas", Http(404), "", "failed"),
            ("create", Http(409), "", MISMATCH),
            ("create", Http(201), "", "Nothing"),
            ("delete", Http(404), "", "Nothing"),
            ("delete", Http(409), "", "failed"),
        ],
    );
}

#[test]
fn without_a_pointer_the_body_is_the_value() {
    let cases = |status, other| {
        [
            ("read", status, "17\n", "Number(17)"),
            ("read", status, "\"17\"", "Number(17)"),
            ("read", status, "abc", other),
        ]
    };
    assert_outcomes(&protocol("http", ""), &cases(Http(200), "Foreign(\"abc\")"));
    assert_outcomes(&protocol("http", ""), &[("read", Http(200), "", "Nothing")]);
    assert_outcomes(&protocol("tcp", ""), &cases(Complete, "unknown"));
}

#[test]
fn declared_rules_replace_the_defaults_of_http() {
    let rules = "value = '/v'\nok = ['done', 303]\nabsent = ['no key']\nfailed = [500]";
    assert_outcomes(
        &protocol("http", rules),
        &[
            ("write", Http(200), r#"{"error": "done"}"#, "Nothing"),
            ("write", Http(200), "undone", "unknown"),
            ("write", Http(303), "", "Nothing"),
            ("write", Http(502), "done", "unknown"),
            ("read", Http(500), "no key", "Nothing"),
            ("write", Http(500), "no key", "failed"),
            ("read", Http(500), "no leader", "failed"),
            ("read", Http(200), "{}", "unknown"),
            ("read", Http(404), "", "failed"),
        ],
    );
}

#[test]
fn whatever_matches_no_rule_has_an_unknown_outcome() {
    let bare = [("write", "OK"), ("write", ""), ("read", ""), ("read", "null"), ("cas", "FAIL")];
    for (table, status) in [("tcp", Complete), ("command", ExitCode(0)), ("command", ExitCode(1))] {
        assert_outcomes(&protocol(table, ""), &bare.map(|it| (it.0, status, it.1, "unknown")));
    }
    let rules = "value = '^VALUE (\\S+)$'\nok = ['OK']\nabsent = ['ERR no key', 'not found', '']\n\
        failed = ['ERR', 'leader not found', { regex = '^BUSY$' }, 7]\n\
        cas = '$KEY $EXPECTED $VALUE'\nmismatch = [2]";
    assert_outcomes(
        &protocol("command", rules),
        &[
            ("read", ExitCode(0), "hello\r\nVALUE 7\r\n", "Number(7)"),
            ("read", ExitCode(0), "VALUE x", "Foreign(\"x\")"),
            ("read", ExitCode(1), "VALUE 7", "unknown"),
            ("read", ExitCode(1), "ERR no key", "Nothing"),
            ("read", ExitCode(0), "\n", "Nothing"),
            ("read", ExitCode(1), "leader not found", "failed"),
            ("read", ExitCode(1), "ERR: not found", "failed"),
            ("write", ExitCode(0), "OK\n", "Nothing"),
            ("write", ExitCode(1), "OK\n", "unknown"),
            ("write", ExitCode(0), "BROKEN", "unknown"),
            ("write", ExitCode(1), "BUSY\n", "failed"),
            ("write", ExitCode(1), "BUSY for now", "unknown"),
            ("write", ExitCode(7), "", "failed"),
            ("cas", ExitCode(2), "", MISMATCH),
            ("write", ExitCode(2), "", "unknown"),
        ],
    );
    let pointer =
        [("read", ExitCode(0), "{}", "unknown"), ("read", ExitCode(0), r#"{"v":null}"#, "Nothing")];
    assert_outcomes(&protocol("command", "value = '/v'"), &pointer);
}

#[test]
fn a_request_declares_its_operation_and_is_stored_with_the_plan() {
    let requests = "delete = 'DELETE /$KEY'\ncas = 'PUT /$KEY/$VALUE?if=${EXPECTED}'\n\
        create = 'POST /$KEY/$VALUE'\nmismatch = ['differs']\nfailed = [{ regex = 'a' }, 'b']";
    for table in ["http", "tcp", "command"] {
        assert_eq!(parse("", table, "").unwrap().declared_operations(), []);
        let file = parse("", table, requests).unwrap();
        assert_eq!(file.declared_operations(), OptionalOperation::ALL);
        assert_eq!(file.request_table().unwrap().failed.len(), 2);
        assert_eq!(codec::from_json::<ClusterFile>(&codec::to_json(&file)).unwrap(), file);
    }
    let lines = protocol("tcp", requests);
    for (name, expected) in
        [("cas", "PUT /k/8?if=7"), ("create", "POST /k/8"), ("delete", "DELETE /k")]
    {
        let found = lines.template_for(&operation(name), CommandVariables::default());
        let Some((RequestTemplate::Line(line), variables)) = found else { panic!("{name}") };
        assert_eq!(variables.expand(line), expected);
    }
}

#[test]
fn a_mistake_in_the_table_is_named() {
    for (fields, table, rules, expected) in [
        ("", "http", "cas = 'PUT /$KEY/$VALUE'", "`http.cas` must contain `$EXPECTED`"),
        ("", "tcp", "delete = 'DELETE /'", "`tcp.delete` must contain `$KEY`"),
        ("", "http", "create = 'POST /$KEY/$VALUE'", "require `http.cas`"),
        ("operations = ['delete']", "command", "", "add `command.delete`"),
        ("", "http", "value = 'value'", "must be a JSON pointer"),
        ("", "tcp", "ok = [200]", "has no status"),
        ("", "tcp", "failed = [{ regex = '(' }]", "`tcp.failed`"),
        ("", "http", "response_end = ''", "are for `[tcp]`"),
        ("client = 'x'", "tcp", "", "`client` and `[tcp]` cannot"),
    ] {
        let error = parse(fields, table, rules).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    for wrong in ["", "/$KEY", "GET $KEY", "GET /a b", "GET /$KEY\nno header"] {
        assert!(RequestTemplate::parse(RequestTransport::Http, wrong).is_err(), "{wrong}");
    }
    let error = RequestTemplate::parse(RequestTransport::Http, r#"PUT /$KEY\n\n{"v":$VALUE}"#);
    assert!(error.unwrap_err().ends_with(r#"double quotes: "PUT /$KEY\n\n{\"v\":$VALUE}""#));
}

#[test]
fn credentials_in_requests_are_hidden() {
    let request = "DELETE /$KEY?token=in-query\nAuthorization: Bearer in-header\n\
        Content-Type: application/json\n\n{\"password\": \"in-body\"} --api-key in-option";
    let file = parse("", "http", &format!("delete = {request:?}")).unwrap();
    let masked = file.literal_mask(Vec::new(), Vec::new()).apply(request);
    assert!(!masked.contains("in-") && masked.contains("application/json"), "{masked}");
}

#[tokio::test]
async fn a_key_is_data_in_a_command() {
    let dir = tempfile::tempdir().unwrap();
    let run = async |template: &str, key: &str| {
        let variables = CommandVariables::default().with("KEY", key.into());
        let line = command::shell_line(template, &variables)?;
        let mut shell = variables.shell(&line, "/usr/bin:/bin", dir.path());
        Ok::<_, String>(CommandGate::new().run(&mut shell, &mut None).await.unwrap())
    };
    let quoted = r#"printf '{"k": "$KEY"}'; echo "$KEY" >&2; exit 3"#;
    let response = run(quoted, "k1").await.unwrap();
    assert_eq!((response.status, &*response.text), (ExitCode(3), "{\"k\": \"k1\"}\nk1\n"));
    assert_eq!(response.body(), "{\"k\": \"k1\"}");
    let key = "a  b; $(touch x) `touch x` * \"'";
    let response = run("printf [%s] $KEY \"<${KEY}>\"", key).await.unwrap();
    assert_eq!(response.body(), format!("[{key}][<{key}>]"));
    assert!(run("sh -c 'echo $KEY'", key).await.is_err() && !dir.path().join("x").exists());
}

/// Sends one request to a server that responds with `parts`, and then closes the connection or not.
async fn exchange(rules: &str, parts: &[&str], closes: bool) -> (String, bool) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let protocol = protocol("tcp", rules);
    let (framing, end) = (&protocol.framing, &protocol.rules().response_end);
    let mut connection = LineConnection::open(listener.local_addr().unwrap()).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    let serve = async {
        server.read_exact(&mut [0; 2]).await.unwrap();
        for part in parts {
            server.write_all(part.as_bytes()).await.unwrap();
            tokio::task::yield_now().await;
        }
        if closes {
            server.shutdown().await.unwrap();
        }
    };
    let (response, ()) = tokio::join!(connection.exchange("x\n", framing, end), serve);
    let response = response.ok().or(connection.incomplete_response()).unwrap();
    (response.to_string(), connection.is_usable(framing))
}

#[tokio::test]
async fn a_tcp_response_counts_only_with_its_end() {
    for (rules, parts, closes, expected, is_reused) in [
        ("", &["VAL", "UE 12\n"][..], false, "VALUE 12", true),
        ("", &["VALUE 1"], true, "VALUE 1 (incomplete)", false),
        ("", &["OK\nEND\n"], false, "OK", false),
        ("response_end = ''", &["OK"], false, "OK", true),
        ("response_end = '^END\\n'", &["hi\n", "7\nEND\n"], false, r"hi\n7\nEND", true),
    ] {
        assert_eq!(exchange(rules, parts, closes).await, (expected.into(), is_reused));
    }
}

#[tokio::test]
async fn connections_are_not_reused_once_a_second_request_was_ignored() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (framing, address) = (protocol("tcp", "").framing, listener.local_addr().unwrap());
    let mut first = LineConnection::open(address).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    server.write_all(b"OK\n").await.unwrap();
    let end = Regex::new("\n").unwrap();
    first.exchange("x\n", &framing, &end).await.unwrap();
    let other = LineConnection::open(address).await.unwrap();
    assert!(other.is_usable(&framing));
    assert!(
        tokio::time::timeout(Duration::ZERO, first.exchange("x\n", &framing, &end)).await.is_err()
    );
    assert!(!other.is_usable(&framing));
}

#[test]
fn a_proposed_text_is_still_toml_once_it_is_printed() {
    for text in ["plain \\d", "it's \"x\"", "bad \u{fffe}\u{ffff} \u{1}\u{7f}\u{200b}\u{e0001}"] {
        let line = format!("text = {}", super::wording::toml_string(text));
        let printed = squall_checker::escape::printable(&line, usize::MAX);
        assert_eq!(printed.parse::<toml::Table>().unwrap()["text"].as_str(), Some(text));
    }
}
