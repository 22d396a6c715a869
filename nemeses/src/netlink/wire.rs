//! Encodes and parses netlink messages (RFC 3549; `man 7 netlink`). A message is a 16-byte header,
//! a fixed part and type-length-value attributes, all padded to four bytes and in native byte order
//! unless stated otherwise.

use std::net::Ipv4Addr;

/// Size of a message header: length, type, flags, sequence number and port ID.
pub(crate) const HEADER_BYTES: usize = 16;
const ATTRIBUTE_HEADER: usize = 4;
/// `NLA_F_NESTED`: the attribute contains other attributes.
const NESTED: u16 = 0x8000;
/// Mask that extracts an attribute's type by clearing the two top bits, which are flags.
const TYPE_MASK: u16 = 0x3fff;

/// A builder for an outgoing netlink message.
#[derive(Clone, Debug)]
pub struct NetlinkMessage {
    bytes: Vec<u8>,
}

impl NetlinkMessage {
    /// Creates an empty message of type `kind` (`RTM_…`, or an nfnetlink subsystem and type) with
    /// `NLM_F_…` flags.
    #[must_use]
    pub fn new(kind: u16, flags: u16) -> NetlinkMessage {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[4..6].copy_from_slice(&kind.to_ne_bytes());
        bytes[6..8].copy_from_slice(&flags.to_ne_bytes());
        NetlinkMessage { bytes }
    }

    /// Appends the bytes of a C structure, padded to four bytes.
    #[must_use]
    pub fn append_struct(mut self, part: &[u8]) -> NetlinkMessage {
        self.bytes.extend_from_slice(part);
        self.pad();
        self
    }

    /// Appends an attribute of type `kind` with a raw value.
    #[must_use]
    pub fn attribute(self, kind: u16, value: &[u8]) -> NetlinkMessage {
        self.append_attribute(kind, |inner| inner.append_bytes(value))
    }

    /// Appends a `u32` attribute in native byte order, as rtnetlink expects.
    #[must_use]
    pub fn u32(self, kind: u16, value: u32) -> NetlinkMessage {
        self.attribute(kind, &value.to_ne_bytes())
    }

    /// Appends a `u32` attribute in network byte order, as nfnetlink expects.
    #[must_use]
    pub fn be32(self, kind: u16, value: u32) -> NetlinkMessage {
        self.attribute(kind, &value.to_be_bytes())
    }

    /// Appends a NUL-terminated string attribute.
    #[must_use]
    pub fn text(self, kind: u16, value: &str) -> NetlinkMessage {
        self.append_attribute(kind, |inner| inner.append_bytes(value.as_bytes()).append_bytes(&[0]))
    }

    /// Appends an IPv4 address attribute.
    #[must_use]
    pub fn address(self, kind: u16, value: Ipv4Addr) -> NetlinkMessage {
        self.attribute(kind, &value.octets())
    }

    /// Appends a nested attribute whose content `build` appends.
    #[must_use]
    pub fn nest(
        self,
        kind: u16,
        build: impl FnOnce(NetlinkMessage) -> NetlinkMessage,
    ) -> NetlinkMessage {
        self.append_attribute(kind | NESTED, build)
    }

    fn append_attribute(
        mut self,
        kind: u16,
        build: impl FnOnce(NetlinkMessage) -> NetlinkMessage,
    ) -> NetlinkMessage {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; ATTRIBUTE_HEADER]);
        let mut built = build(self);
        let length = u16::try_from(built.bytes.len() - start)
            .expect("attributes are names, addresses and rules, far below 64 KiB");
        built.bytes[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        built.bytes[start + 2..start + 4].copy_from_slice(&kind.to_ne_bytes());
        built.pad();
        built
    }

    fn append_bytes(mut self, part: &[u8]) -> NetlinkMessage {
        self.bytes.extend_from_slice(part);
        self
    }

    fn pad(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    /// Returns the `NLM_F_…` flags set so far.
    pub(crate) fn flags(&self) -> u16 {
        u16::from_ne_bytes([self.bytes[6], self.bytes[7]])
    }

    /// Fills in the length, additional flags and sequence number, and returns the encoded message.
    pub(crate) fn finish(mut self, more_flags: u16, sequence: u32) -> Vec<u8> {
        let flags = self.flags() | more_flags;
        let length = u32::try_from(self.bytes.len()).expect("a message is far below 4 GiB");
        self.bytes[0..4].copy_from_slice(&length.to_ne_bytes());
        self.bytes[6..8].copy_from_slice(&flags.to_ne_bytes());
        self.bytes[8..12].copy_from_slice(&sequence.to_ne_bytes());
        self.bytes
    }
}

/// A netlink message received from the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetlinkReply {
    /// The message type: `RTM_…`, `NLMSG_…`, or an nfnetlink subsystem and type.
    pub kind: u16,
    /// The `NLM_F_…` flags.
    pub flags: u16,
    /// Sequence number of the request that this message answers.
    pub sequence: u32,
    /// The bytes after the header.
    pub body: Vec<u8>,
}

impl NetlinkReply {
    /// Returns the attributes that follow the body's fixed header of `header_len` bytes; empty if
    /// the body is shorter.
    #[must_use]
    pub fn attributes(&self, header_len: usize) -> NetlinkAttributeIter<'_> {
        attributes(self.body.get(header_len.next_multiple_of(4)..).unwrap_or_default())
    }
}

/// Splits a datagram into messages. Parsing stops at a truncated or invalid length, which the
/// kernel never sends.
#[must_use]
pub fn parse_messages(mut datagram: &[u8]) -> Vec<NetlinkReply> {
    let mut found = Vec::new();
    while let Some(header) = datagram.first_chunk::<HEADER_BYTES>() {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let Some(body) = datagram.get(HEADER_BYTES..length) else { break };
        found.push(NetlinkReply {
            kind: u16::from_ne_bytes([header[4], header[5]]),
            flags: u16::from_ne_bytes([header[6], header[7]]),
            sequence: u32::from_ne_bytes([header[8], header[9], header[10], header[11]]),
            body: body.to_vec(),
        });
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    found
}

/// Returns an iterator over the netlink attributes in `bytes`.
#[must_use]
pub fn attributes(bytes: &[u8]) -> NetlinkAttributeIter<'_> {
    NetlinkAttributeIter { rest: bytes }
}

/// An iterator over netlink attributes as (type without flags, value); it stops at an invalid
/// length.
#[derive(Clone, Debug)]
pub struct NetlinkAttributeIter<'a> {
    rest: &'a [u8],
}

impl<'a> NetlinkAttributeIter<'a> {
    /// Returns the value of the first attribute of type `kind`.
    #[must_use]
    pub fn find(mut self, kind: u16) -> Option<&'a [u8]> {
        Iterator::find(&mut self, |(found, _)| *found == kind).map(|(_, value)| value)
    }
}

impl<'a> Iterator for NetlinkAttributeIter<'a> {
    type Item = (u16, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let header = self.rest.first_chunk::<ATTRIBUTE_HEADER>()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let kind = u16::from_ne_bytes([header[2], header[3]]) & TYPE_MASK;
        let value = self.rest.get(ATTRIBUTE_HEADER..length)?;
        self.rest = self.rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_back_what_it_wrote() {
        let message = NetlinkMessage::new(16, 1)
            .append_struct(&[1, 2, 3])
            .text(3, "eth0")
            .nest(18, |inner| inner.u32(1, 7).address(2, Ipv4Addr::new(10, 0, 0, 1)))
            .finish(4, 99);
        assert_eq!(message.len() % 4, 0);
        let read = parse_messages(&message);
        assert_eq!(read.len(), 1);
        assert_eq!((read[0].kind, read[0].flags, read[0].sequence), (16, 5, 99));
        let found: Vec<_> = read[0].attributes(3).collect();
        assert_eq!(found[0], (3, &b"eth0\0"[..]));
        assert_eq!(found[1].0, 18);
        assert_eq!(attributes(found[1].1).find(2), Some(&[10, 0, 0, 1][..]));
        assert_eq!(attributes(found[1].1).find(9), None);
    }

    #[test]
    fn ends_at_impossible_lengths_without_a_panic() {
        let whole = NetlinkMessage::new(16, 1).append_struct(&[0; 8]).text(3, "eth0").finish(0, 1);
        for cut in 0..whole.len() {
            for reply in parse_messages(&whole[..cut]) {
                let _ = reply.attributes(8).count();
            }
        }
        for length in 0..=40u8 {
            let mut broken = whole.clone();
            broken[0] = length;
            broken[24] = length;
            for reply in parse_messages(&broken) {
                let _ = reply.attributes(8).count();
            }
        }
    }
}
