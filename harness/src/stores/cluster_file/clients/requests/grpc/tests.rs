//! Tests the schema, the messages and the proposals, without a server.

use std::fs;

use hyper::HeaderMap;
use tempfile::TempDir;

use super::connection::to_response;
use super::*;

const STORE: &str = r#"
edition = "2023";
package demo.v1;
import "gogoproto/gogo.proto";
import "google/protobuf/any.proto";
import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
import "project/types/pair.proto";
option (gogoproto.marshaler_all) = true;

service Store {
  rpc Get(Key) returns (Reply) { option (google.api.http) = { get: "/v1/{key}" }; }
  rpc Put(PutRequest) returns (Reply);
  rpc DeleteRange(Key) returns (Reply);
  rpc Watch(Key) returns (stream Reply);
}
service Replication { rpc Get(Key) returns (Reply); }

message Key { bytes key = 1 [(gogoproto.nullable) = false]; }
message PutRequest { types.Pair pair = 1; uint64 request_id = 2; }
message Reply {
  repeated types.Pair pairs = 1;
  int64 big_number = 2;
  google.protobuf.BytesValue wrapped = 3;
  google.protobuf.Timestamp at = 4;
  map<string, bytes> labels = 5;
  google.protobuf.Any packed = 6;
}
"#;

const PAIR: &str =
    "syntax = 'proto3'; package types; message Pair { string key = 1; bytes value = 2; }";

fn project(store: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [("api/store.proto", store), ("types/pair.proto", PAIR)] {
        fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
        fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

fn load(store: &str) -> Result<GrpcSchema, String> {
    GrpcSchema::load(&project(store).path().join("api/store.proto"), &[])
}

fn propose(store: &str) -> Result<String, String> {
    propose_grpc_table(&project(store).path().join("api/store.proto"), "kv.proto")
}

#[test]
fn a_message_keeps_its_meaning_on_the_wire() {
    let reply = load(STORE).unwrap().find_method("Put").unwrap().output();
    let json = concat!(
        r#"{"at":"2024-01-02T03:04:05Z","bigNumber":"9007199254740993","labels":{"a":"b c"},"#,
        r#""packed":{"@type":"type.googleapis.com/types.Pair","value":"inner"},"#,
        r#""pairs":[{"key":"k\"1","value":"17"}],"wrapped":"é"}"#
    );
    let bytes = message::encode(json, &reply).unwrap();
    assert!(bytes.windows(4).any(|it| it == b"\x12\x0217"), "bytes are sent as they are written");
    assert_eq!(message::decode(&bytes, &reply).unwrap(), json);

    let lenient = r#"{"big_number": 0, "pairs": [{"value": 17}, {"value": "\u0001"}]}"#;
    let decoded = message::decode(&message::encode(lenient, &reply).unwrap(), &reply);
    assert_eq!(decoded.unwrap(), r#"{"pairs":[{"value":"17"},{"value":"0x01"}]}"#);
}

#[test]
fn a_file_that_windows_has_saved_is_the_same_schema() {
    let saved = format!("\u{feff}{}", STORE.trim().replace('\n', "\r\n"));
    assert_eq!(propose(&saved), propose(STORE));
    assert_eq!(load(&saved).unwrap().files.len(), 2);
}

#[test]
fn a_mistake_in_a_request_is_named_before_the_run() {
    let schema = load(STORE).unwrap();
    for (request, expected) in [
        (r#"Get {"key": "$KEY"}"#, "choose among Store/Get, Replication/Get"),
        (r#"Fetch {"key": "$KEY"}"#, "only Store/Get, Store/Put"),
        (r#"Watch {"key": "$KEY"}"#, "is a stream"),
        (r#"Store/Get {"name": "$KEY"}"#, "`Key` has the fields key"),
        (r#"Store/Get {key: "$KEY"}"#, "is not JSON"),
        (r#"Put {"requestId": "$KEY"}"#, "add `integer_keys = true`"),
        ("Put $KEY", "expected a method and a message"),
    ] {
        let error = GrpcRequestTemplate::parse(request, &schema, &Default::default()).unwrap_err();
        assert!(error.contains(expected), "{request}: {error}");
    }
    for name in ["demo.v1.Store/Get", "/demo.v1.Store/Get", "demo.v1.Store.Get", "Store.Get"] {
        assert_eq!(schema.find_method(name).unwrap().full_name(), "demo.v1.Store.Get");
    }
}

#[test]
fn a_mistake_in_the_schema_is_named_with_its_line() {
    let error = load(&STORE.replace("project/types/pair", "other")).unwrap_err();
    assert!(error.starts_with("store.proto:") && error.contains("other.proto"), "{error}");
    let error = load("syntax = 'proto3';\nmessage {").unwrap_err();
    assert!(error.starts_with("store.proto:2:"), "{error}");
}

#[test]
fn an_error_has_its_name_its_message_and_the_trailers_of_the_store() {
    let reply = load(STORE).unwrap().find_method("Put").unwrap().output();
    let respond = |fields: &[(&'static str, &str)], framed: &[u8]| {
        let fields = fields.iter().map(|(name, it)| (name.parse().unwrap(), it.parse().unwrap()));
        to_response(&HeaderMap::from_iter(fields), framed, &reply).map(|it| it.text).ok()
    };
    let refusal = [("grpc-status", "9"), ("grpc-message", "n%C3%B6"), ("leader", "n2")];
    assert_eq!(respond(&refusal, &[]).unwrap(), "FAILED_PRECONDITION: nö\nleader: n2");
    let success = [("grpc-status", "0")];
    assert_eq!(respond(&success, &[0; 5]).unwrap(), "{}");
    for framed in [&[][..], &[0; 10], &[0, 0, 0, 0, 9, 16], &[1, 0, 0, 0, 0]] {
        assert_eq!(respond(&success, framed), None, "{framed:?}");
    }
    assert_eq!(respond(&[], &[0; 5]), None);
}

#[test]
fn the_table_is_proposed_from_the_names() {
    insta::assert_snapshot!(propose(STORE).unwrap(), @r#"
    [grpc]
    proto = 'kv.proto'
    read  = 'Store/Get {"key": "$KEY"}'
    write = 'Store/Put {"pair": {"key": "$KEY", "value": "$VALUE"}, "request_id": "$REQUEST_ID"}'
    # With this line, runs also delete keys.
    # delete = 'Store/DeleteRange {"key": "$KEY"}'
    "#);
    let one_method = "syntax = 'proto3'; service Kv { rpc Do(Command) returns (Command); } \
        enum Op { OP_NONE = 0; OP_GET = 1; OP_SET = 2; } \
        message Command { Op op = 1; int32 key = 2; int64 value = 3; }";
    insta::assert_snapshot!(propose(one_method).unwrap(), @r#"
    [grpc]
    proto = 'kv.proto'
    read  = 'Kv/Do {"key": "$KEY", "op": "OP_GET"}'
    write = 'Kv/Do {"key": "$KEY", "value": "$VALUE", "op": "OP_SET"}'
    integer_keys = true
    "#);
    let examples = propose(&one_method.replace("key", "row")).unwrap();
    assert!(examples.contains("# Replace these examples. The methods are Kv/Do."), "{examples}");
}

#[test]
fn a_proposal_never_mixes_services() {
    let two = "syntax = 'proto3'; message Text { string arg = 1; } \
        message Pair { string key = 1; string value = 2; } \
        service Front { rpc Get(Pair) returns (Text); rpc Put(Pair) returns (Text); } \
        service Peers { rpc Put(Pair) returns (Text); } \
        service KvNode { rpc Get(Text) returns (Text); rpc Propose(Pair) returns (Text); }";
    insta::assert_snapshot!(propose(two).unwrap(), @r#"
    [grpc]
    proto = 'kv.proto'
    read  = 'Front/Get {"key": "$KEY"}'
    write = 'Front/Put {"key": "$KEY", "value": "$VALUE"}'
    # If clients use `KvNode` instead:
    # read  = 'KvNode/Get {"arg": "$KEY"}'
    # write = 'KvNode/Propose {"key": "$KEY", "value": "$VALUE"}'
    "#);
}

#[test]
fn a_pointer_may_have_the_names_of_the_proto_file() {
    assert_eq!(pointer_with_json_names("/kvs/0/leader_node_id"), "/kvs/0/leaderNodeId");
}
