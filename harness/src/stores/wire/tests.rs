//! Tests of the harness's frame encoder and decoder against the node crate's golden frames.

use super::*;

#[derive(Deserialize)]
struct GoldenWireFrame {
    name: String,
    kind: String,
    payload: String,
    hex: String,
}

fn golden_frames(kind: &str) -> Vec<GoldenWireFrame> {
    load_golden_frames("frames.jsonl", kind)
}

fn load_golden_frames(file: &str, kind: &str) -> Vec<GoldenWireFrame> {
    let path =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/tests/golden").join(file);
    let text = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let frames: Vec<GoldenWireFrame> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("golden frames are JSON lines"))
        .collect();
    frames.into_iter().filter(|frame| frame.kind == kind).collect()
}

fn find_frame<'a>(frames: &'a [GoldenWireFrame], name: &str) -> &'a GoldenWireFrame {
    frames
        .iter()
        .find(|frame| frame.name == name)
        .unwrap_or_else(|| panic!("no golden frame `{name}`"))
}

#[test]
fn writes_requests_as_the_nodes_golden_frames_have_them() {
    let frames = golden_frames("request");
    let requests = [
        ("get", WireRequest::Get { key: "k1" }),
        ("put", WireRequest::Put { key: "k1", value: "17" }),
        ("delete", WireRequest::Delete { key: "k1" }),
        ("put of text outside ASCII", WireRequest::Put { key: "schlüssel", value: "\"\\\n値" }),
        ("status", WireRequest::Status {}),
        ("replicas", WireRequest::Replicas { key: "k1" }),
    ];
    for (name, request) in requests {
        let header =
            WireRequestHeader { id: 7, client: "c3", seq: 9, session: None, deadline_ms: 1000 };
        let mut written = Vec::new();
        encode_frame(&WireRequestFrame { v: 1, header, body: &request }, &mut written);
        assert_eq!(
            u32::from_be_bytes(written[..4].try_into().expect("four bytes")) as usize,
            written.len() - 4,
            "{name}"
        );
        let ours: Value = serde_json::from_slice(&written[4..]).expect("we write JSON");
        let mut theirs: Value = serde_json::from_str(&find_frame(&frames, name).payload)
            .expect("golden payloads are JSON");
        // The harness has no Lamport clock, and the field is optional.
        theirs["header"].as_object_mut().expect("a header is an object").remove("lamport");
        assert_eq!(ours, theirs, "{name}");
    }
}

#[test]
fn writes_requests_of_the_raft_store_as_its_golden_frames_have_them() {
    let frames = load_golden_frames("frames_raft.jsonl", "request");
    let nodes = ["n4"].map(String::from);
    let gone = ["n1"].map(String::from);
    let parts = [
        WireMicroOp::Get { key: "x" },
        WireMicroOp::Put { key: "x", value: "17".into() },
        WireMicroOp::Append { key: "l", value: "17,".into() },
        WireMicroOp::Add { key: "a1", amount: -5, opening: 100 },
    ];
    let requests = [
        ("put in a session", WireRequest::Put { key: "k1", value: "17" }),
        ("cas", WireRequest::Cas { key: "k1", expect: Some("17"), value: "18" }),
        ("append", WireRequest::Append { key: "k1", value: "x" }),
        ("transaction", WireRequest::Transaction { parts: &parts }),
        ("session", WireRequest::Session {}),
        ("change", WireRequest::Change { add: &nodes, remove: &gone }),
        ("transfer", WireRequest::Transfer { to: "n2" }),
    ];
    for (name, request) in requests {
        let theirs: Value = serde_json::from_str(&find_frame(&frames, name).payload)
            .expect("golden payloads are JSON");
        let ours = serde_json::to_value(&request).expect("a request is plain data");
        assert_eq!(ours, theirs["body"], "{name}");
    }
}

#[test]
fn reads_the_raft_stores_golden_replies() {
    let frames = load_golden_frames("frames_raft.jsonl", "reply");
    for frame in &frames {
        decode_reply(frame.payload.as_bytes())
            .unwrap_or_else(|error| panic!("{}: {error}", frame.name));
    }
    let read = |name: &str| {
        decode_reply(find_frame(&frames, name).payload.as_bytes()).expect("read above").body
    };
    let WireReply::Transaction { committed: true, seen } = read("transaction that happened") else {
        panic!("it happened")
    };
    assert_eq!(seen, [Some("16".to_owned()), None, None, None]);
    assert!(
        matches!(read("not the leader"), WireReply::Failed(note) if note.leader.as_deref() == Some("n2"))
    );
}

#[test]
fn reads_the_nodes_golden_replies() {
    let frames = golden_frames("reply");
    let read = |name: &str| {
        let frame = find_frame(&frames, name);
        let bytes: Vec<u8> = (0..frame.hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&frame.hex[at..at + 2], 16).expect("hex"))
            .collect();
        let reply = decode_reply(&bytes[4..]).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(reply.header.id, 7, "{name}");
        reply.body
    };
    let version = serde_json::json!([5, "n1", 1, 9]);
    assert_eq!(
        read("value"),
        WireReply::Value { value: Some("17".into()), version: version.clone() }
    );
    assert_eq!(
        read("value of a key never written"),
        WireReply::Value { value: None, version: Value::Null }
    );
    assert!(matches!(
        read("value of a deleted key"),
        WireReply::Value { value: None, version: Value::Array(_) }
    ));
    let sibling = |value: Option<&str>, version: Value| WireSibling {
        value: value.map(String::from),
        version,
    };
    let values = vec![
        sibling(Some("17"), version.clone()),
        sibling(None, serde_json::json!([6, "n2", 1, 4])),
    ];
    assert_eq!(read("siblings"), WireReply::Siblings { values });
    assert_eq!(read("stored"), WireReply::Stored { version });
    assert!(matches!(read("failed"), WireReply::Failed(note) if note.kind == "no-quorum"));
    assert!(matches!(read("unknown"), WireReply::Unknown(note) if note.kind == "timeout"));
    assert_eq!(
        read("replicas"),
        WireReply::Replicas { nodes: ["n1", "n4", "n2"].map(String::from).to_vec() }
    );
    assert!(
        matches!(read("status"), WireReply::Status(fields) if fields["ready"] == Value::Bool(true))
    );
}

#[test]
fn rejects_malformed_replies() {
    for payload in [
        "",
        "{}",
        "[]",
        r#"{"v":9,"header":{"id":1},"body":{"status":{}}}"#,
        r#"{"v":1,"header":{"id":1},"body":{"other":{}}}"#,
    ] {
        assert!(
            matches!(decode_reply(payload.as_bytes()), Err(WireError::Malformed(_))),
            "{payload}"
        );
    }
    let future =
        r#"{"v":2,"new":1,"header":{"id":1,"new":2},"body":{"stored":{"version":null,"new":3}}}"#;
    assert!(decode_reply(future.as_bytes()).is_ok(), "unknown members are skipped");
}
