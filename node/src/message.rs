//! The wire messages: client requests, node replies, and the greetings between nodes.
//!
//! Every payload is a JSON object with three fields. `v` is the format version. `header` holds
//! extensible metadata (Lamport timestamp, client name, sequence number, deadline). `body` is an
//! object with one known field, whose name is the message type. Unknown fields are ignored
//! everywhere, so the next version can add fields and still interoperate with this one.
//! `PROTOCOL.md` specifies the format for clients in other languages.

mod client;
mod peer;
mod transaction;

pub use client::{
    ReplyBody, ReplyFrame, RequestBody, RequestFrame, RequestFrameHeader, SiblingValue,
};
pub use peer::{PeerBody, PeerFrame, PeerGreeting, PeerMessage};
pub use transaction::TransactionMicroOp;

use serde::{Deserialize, Serialize};

/// The format version this node writes.
pub const FORMAT_VERSION: u32 = 1;

/// The highest message format version that this node accepts, one more than it writes. That version
/// may only add fields, which this node ignores.
pub const FORMAT_VERSION_READ_MAX: u32 = 2;

/// A message body without fields: `{}`. Fields added by a later version are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptyBody {}

/// Returns whether this node understands messages of this format version.
pub fn is_supported_version(version: u32) -> bool {
    (1..=FORMAT_VERSION_READ_MAX).contains(&version)
}
