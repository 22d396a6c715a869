//! Tests the wire format against golden frames that a Python program generated from PROTOCOL.md.
//! The harness's tests read the same file, so the two implementations cannot drift together.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

use serde::Deserialize;
use serde::Serialize;
use serde::de::DeserializeOwned;
use squall_node::frame::{FrameDecoder, PAYLOAD_BYTES_MAX, encode};
use squall_node::message::{PeerFrame, ReplyFrame, RequestFrame};
use squall_node::quorum::QuorumMessage;
use squall_node::raft::RaftMessage;

#[derive(Deserialize)]
struct NodeGoldenFrame {
    name: String,
    kind: String,
    payload: String,
    hex: String,
}

fn decode_hex(hex: &str) -> Vec<u8> {
    (0..hex.len() / 2)
        .map(|index| u8::from_str_radix(&hex[2 * index..2 * index + 2], 16).unwrap())
        .collect()
}

/// Parses a payload as a `T` and encodes it as a frame again.
fn reencode<T: DeserializeOwned + Serialize>(payload: &[u8]) -> Vec<u8> {
    let message: T = serde_json::from_slice(payload).unwrap();
    let mut frame = Vec::new();
    encode(&mut frame, |buffer| serde_json::to_writer(buffer, &message)).unwrap();
    frame
}

#[test]
fn every_golden_frame_is_read_and_printed_byte_for_byte() {
    let (quorum, raft) =
        (include_str!("golden/frames.jsonl"), include_str!("golden/frames_raft.jsonl"));
    assert!(quorum.lines().count() >= 20 && raft.lines().count() >= 30);
    for line in quorum.lines().chain(raft.lines()) {
        let golden: NodeGoldenFrame = serde_json::from_str(line).unwrap();
        let frame = decode_hex(&golden.hex);
        let mut decoder = FrameDecoder::new(PAYLOAD_BYTES_MAX);
        decoder.input_buffer().extend_from_slice(&frame);
        let payload = decoder.next_payload().unwrap().unwrap();
        assert_eq!(std::str::from_utf8(payload).unwrap(), golden.payload, "{}", golden.name);
        let printed = match golden.kind.as_str() {
            "request" => reencode::<RequestFrame>(payload),
            "reply" => reencode::<ReplyFrame>(payload),
            "peer" => reencode::<PeerFrame<QuorumMessage>>(payload),
            "raft" => reencode::<PeerFrame<RaftMessage>>(payload),
            other => panic!("unknown kind {other}"),
        };
        assert_eq!(printed, frame, "{}", golden.name);
    }
}
