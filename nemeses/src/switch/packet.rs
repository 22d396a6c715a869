//! Parses and checksums the frames of a TUN device: a 10-byte `struct virtio_net_hdr`
//! (linux/virtio_net.h) followed by an IPv4 packet (RFC 791).
//!
//! With checksum offload, the TCP or UDP checksum field holds only the sum of the pseudo-header.
//! The receiving kernel accepts such a frame if it is forwarded unchanged. Code that inspects,
//! modifies or splits it must complete the checksum first.

use std::net::Ipv4Addr;

/// Size of `struct virtio_net_hdr`.
pub(crate) const VNET_BYTES: usize = 10;
/// Size of an IPv4 header without options.
const IPV4_BYTES: usize = 20;
/// Size of a TCP header without options.
const TCP_BYTES: usize = 20;
const NEEDS_CHECKSUM: u8 = 1;
const GSO_TCP4: u8 = 1;
/// Size of an ICMP header. Only echo reply and echo request carry application data (RFC 792).
const ICMP_BYTES: usize = 8;
const ICMP_ECHO_TYPES: [u8; 2] = [0, 8];
/// Flag in the GSO type of a frame whose connection uses explicit congestion notification.
const GSO_ECN: u8 = 0x80;
const MORE_FRAGMENTS_AND_OFFSET: u16 = 0x3fff;
const FRAGMENT_OFFSET: u16 = 0x1fff;

pub(super) const PROTOCOL_ICMP: u8 = 1;
pub(super) const PROTOCOL_TCP: u8 = 6;
pub(super) const PROTOCOL_UDP: u8 = 17;

/// Bits of the TCP header's flags (RFC 9293, section 3.1).
pub(super) mod flag {
    pub(in crate::switch) const FIN: u8 = 1;
    pub(in crate::switch) const SYN: u8 = 2;
    pub(in crate::switch) const RST: u8 = 4;
    pub(in crate::switch) const PSH: u8 = 8;
    pub(in crate::switch) const ACK: u8 = 16;
    pub(in crate::switch) const CWR: u8 = 128;
}

/// The addresses and header offsets of an IPv4 packet. Offsets count from the start of the frame,
/// including its virtio-net header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PacketLayout {
    pub(crate) source: Ipv4Addr,
    pub(crate) destination: Ipv4Addr,
    pub(super) protocol: u8,
    /// Offset of the transport header.
    pub(super) transport: usize,
    /// Source and destination ports; `None` for later fragments and protocols other than TCP and
    /// UDP.
    pub(super) ports: Option<(u16, u16)>,
    /// Offset of the TCP, UDP or ICMP echo payload; `None` for fragments and other packets.
    pub(crate) payload: Option<usize>,
}

/// Parses a frame's headers; returns `None` if it is not IPv4 or is truncated.
pub(crate) fn parse_layout(frame: &[u8]) -> Option<PacketLayout> {
    let ip = frame.get(VNET_BYTES..)?;
    if ip.len() < IPV4_BYTES || ip[0] >> 4 != 4 || usize::from(read_be16(ip, 2)) != ip.len() {
        return None;
    }
    let header = usize::from(ip[0] & 0xf) * 4;
    if header < IPV4_BYTES || header > ip.len() {
        return None;
    }
    let (fragment, protocol) = (read_be16(ip, 6), ip[9]);
    let transport = &ip[header..];
    let has_ports = matches!(protocol, PROTOCOL_TCP | PROTOCOL_UDP)
        && fragment & FRAGMENT_OFFSET == 0
        && transport.len() >= 8;
    let transport_bytes = match protocol {
        PROTOCOL_TCP if transport.len() >= TCP_BYTES => usize::from(transport[12] >> 4) * 4,
        PROTOCOL_UDP => 8,
        PROTOCOL_ICMP if transport.first().is_some_and(|kind| ICMP_ECHO_TYPES.contains(kind)) => {
            ICMP_BYTES
        }
        _ => 0,
    };
    let is_unfragmented = fragment & MORE_FRAGMENTS_AND_OFFSET == 0
        && (8..=transport.len()).contains(&transport_bytes);
    Some(PacketLayout {
        source: read_address(ip, 12),
        destination: read_address(ip, 16),
        protocol,
        transport: VNET_BYTES + header,
        ports: has_ports.then(|| (read_be16(transport, 0), read_be16(transport, 2))),
        payload: is_unfragmented.then_some(VNET_BYTES + header + transport_bytes),
    })
}

/// The TCP header fields needed to track a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TcpSegment {
    pub(super) sequence: u32,
    pub(super) acknowledged: u32,
    pub(super) flags: u8,
    /// The sequence number after the segment's last byte; SYN and FIN count as one each.
    pub(super) end: u32,
}

/// Parses the TCP header; returns `None` unless the frame is an unfragmented TCP packet.
pub(super) fn parse_tcp_segment(frame: &[u8], layout: &PacketLayout) -> Option<TcpSegment> {
    let payload = layout.payload.filter(|_| layout.protocol == PROTOCOL_TCP)?;
    let tcp = &frame[layout.transport..];
    let (sequence, flags) = (read_be32(tcp, 4), tcp[13]);
    let counted = u32::from(flags & flag::SYN != 0) + u32::from(flags & flag::FIN != 0);
    let bytes = u32::try_from(frame.len() - payload).ok()?;
    Some(TcpSegment {
        sequence,
        acknowledged: read_be32(tcp, 8),
        flags,
        end: sequence.wrapping_add(bytes).wrapping_add(counted),
    })
}

/// Returns the payload size of each segment if the frame is a TCP/IPv4 segmentation offload frame.
pub(super) fn gso_segment_size(frame: &[u8]) -> Option<usize> {
    let vnet = frame.get(..VNET_BYTES)?;
    let size = usize::from(u16::from_ne_bytes([vnet[4], vnet[5]]));
    (vnet[1] & !GSO_ECN == GSO_TCP4 && size > 0).then_some(size)
}

/// Computes the TCP or UDP checksum that the sender left to the device (checksum offload), and
/// clears the `NEEDS_CHECKSUM` flag. A frame that still needs segmentation gets one checksum for
/// all of it.
pub(super) fn complete_checksum(frame: &mut [u8]) {
    let Some(vnet) = frame.get(..VNET_BYTES) else { return };
    if vnet[0] & NEEDS_CHECKSUM == 0 {
        return;
    }
    let start = VNET_BYTES + usize::from(u16::from_ne_bytes([vnet[6], vnet[7]]));
    let field = start + usize::from(u16::from_ne_bytes([vnet[8], vnet[9]]));
    if field + 2 > frame.len() {
        return;
    }
    // The field already holds the pseudo-header sum, so include it in the total.
    let udp = frame.get(VNET_BYTES + 9) == Some(&PROTOCOL_UDP);
    let sum = fold_carries(ones_complement_sum(&frame[start..], 0));
    write_checksum(&mut frame[field..field + 2], !sum, udp);
    frame[0] &= !NEEDS_CHECKSUM;
}

/// Recomputes the transport checksum of an unfragmented packet.
pub(crate) fn recompute_checksum(frame: &mut [u8], layout: &PacketLayout) {
    let offset = match layout.protocol {
        PROTOCOL_TCP => 16,
        PROTOCOL_UDP => 6,
        PROTOCOL_ICMP => 2,
        _ => return,
    };
    let field = layout.transport + offset;
    if field + 2 > frame.len() {
        return;
    }
    frame[field..field + 2].fill(0);
    let bytes = frame.len() - layout.transport;
    // The ICMP checksum has no pseudo-header.
    let pseudo = match layout.protocol {
        PROTOCOL_ICMP => 0,
        protocol => ones_complement_sum(
            &frame[VNET_BYTES + 12..VNET_BYTES + 20],
            u64::from(protocol) + bytes as u64,
        ),
    };
    let sum = fold_carries(ones_complement_sum(&frame[layout.transport..], pseudo));
    write_checksum(&mut frame[field..field + 2], !sum, layout.protocol == PROTOCOL_UDP);
    frame[0] &= !NEEDS_CHECKSUM;
}

/// Recomputes the checksum of the IPv4 header, which ends at offset `transport`.
pub(super) fn recompute_ip_checksum(frame: &mut [u8], transport: usize) {
    frame[VNET_BYTES + 10..VNET_BYTES + 12].fill(0);
    let sum = fold_carries(ones_complement_sum(&frame[VNET_BYTES..transport], 0));
    write_checksum(&mut frame[VNET_BYTES + 10..VNET_BYTES + 12], !sum, false);
}

/// Writes a checksum. In UDP, 0 means "no checksum", so 0xffff is written instead (RFC 768).
fn write_checksum(field: &mut [u8], checksum: u16, udp: bool) {
    let written = if udp && checksum == 0 { u16::MAX } else { checksum };
    field.copy_from_slice(&written.to_be_bytes());
}

/// Adds the 16-bit words of `bytes` to `start` (RFC 1071). It reads eight bytes at a time, because
/// an offload frame has up to 64 KiB.
fn ones_complement_sum(bytes: &[u8], start: u64) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let mut sum = u128::from(start);
    for word in words {
        sum += u128::from(u64::from_be_bytes(*word));
    }
    let mut last = [0; 8];

    last[..rest.len()].copy_from_slice(rest);
    sum += u128::from(u64::from_be_bytes(last));
    // Because 2^16 is 1 modulo 65535, halves of any width can be added together.
    let sum = (sum & u128::from(u64::MAX)) + (sum >> 64);
    let sum = (sum as u64 & 0xffff_ffff) + (sum as u64 >> 32) + (sum >> 64) as u64;
    (sum & 0xffff_ffff) + (sum >> 32)
}

fn fold_carries(mut sum: u64) -> u16 {
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    sum as u16
}

pub(super) fn read_be16(bytes: &[u8], offset: usize) -> u16 {
    u16::from_be_bytes([bytes[offset], bytes[offset + 1]])
}

fn read_be32(bytes: &[u8], offset: usize) -> u32 {
    u32::from_be_bytes([bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]])
}

fn read_address(bytes: &[u8], offset: usize) -> Ipv4Addr {
    Ipv4Addr::from(read_be32(bytes, offset))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const FROM: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
    const TO: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 3);

    /// Builds an IPv4 frame with valid checksums.
    pub(in crate::switch) fn ipv4_frame(protocol: u8, transport: &[u8]) -> Vec<u8> {
        let mut frame = vec![0; VNET_BYTES + IPV4_BYTES];
        frame[VNET_BYTES] = 0x45;
        frame[VNET_BYTES + 2..VNET_BYTES + 4]
            .copy_from_slice(&((IPV4_BYTES + transport.len()) as u16).to_be_bytes());
        frame[VNET_BYTES + 8] = 64;
        frame[VNET_BYTES + 9] = protocol;
        frame[VNET_BYTES + 12..VNET_BYTES + 16].copy_from_slice(&FROM.octets());
        frame[VNET_BYTES + 16..VNET_BYTES + 20].copy_from_slice(&TO.octets());
        frame.extend_from_slice(transport);
        recompute_ip_checksum(&mut frame, VNET_BYTES + IPV4_BYTES);
        let layout = parse_layout(&frame).unwrap();
        recompute_checksum(&mut frame, &layout);
        frame
    }

    pub(in crate::switch) fn tcp(
        ports: (u16, u16),
        sequence: u32,
        acknowledged: u32,
        flags: u8,
        payload: &[u8],
    ) -> Vec<u8> {
        let mut transport = Vec::new();
        transport.extend_from_slice(&ports.0.to_be_bytes());
        transport.extend_from_slice(&ports.1.to_be_bytes());
        transport.extend_from_slice(&sequence.to_be_bytes());
        transport.extend_from_slice(&acknowledged.to_be_bytes());
        transport.extend_from_slice(&[0x50, flags, 4, 0, 0, 0, 0, 0]);
        transport.extend_from_slice(payload);
        ipv4_frame(PROTOCOL_TCP, &transport)
    }

    pub(in crate::switch) fn udp(ports: (u16, u16), payload: &[u8]) -> Vec<u8> {
        let mut transport = Vec::new();
        transport.extend_from_slice(&ports.0.to_be_bytes());
        transport.extend_from_slice(&ports.1.to_be_bytes());
        transport.extend_from_slice(&((8 + payload.len()) as u16).to_be_bytes());
        transport.extend_from_slice(&[0, 0]);
        transport.extend_from_slice(payload);
        ipv4_frame(PROTOCOL_UDP, &transport)
    }

    /// Builds an ICMP frame with a valid checksum (RFC 792).
    pub(in crate::switch) fn icmp(kind: u8, payload: &[u8]) -> Vec<u8> {
        ipv4_frame(PROTOCOL_ICMP, &[&[kind, 0, 0, 0, 1, 2, 3, 4], payload].concat())
    }

    /// Reference checksum, two bytes at a time (RFC 1071, section 1); returns 0 for a valid packet.
    pub(in crate::switch) fn checksum_remainder(frame: &[u8]) -> u16 {
        let layout = parse_layout(frame).unwrap();
        let transport = &frame[layout.transport..];
        let mut bytes = Vec::new();
        if layout.protocol != PROTOCOL_ICMP {
            bytes.extend_from_slice(&frame[VNET_BYTES + 12..VNET_BYTES + 20]);
            bytes.extend_from_slice(&[0, layout.protocol]);
            bytes.extend_from_slice(&(transport.len() as u16).to_be_bytes());
        }
        bytes.extend_from_slice(transport);
        bytes.resize(bytes.len().next_multiple_of(2), 0);
        let mut sum = 0u32;
        for pair in bytes.chunks(2) {
            sum += u32::from(pair[0]) << 8 | u32::from(pair[1]);
            sum = (sum & 0xffff) + (sum >> 16);
        }
        !(sum as u16)
    }

    /// Converts a frame to the form that a kernel with checksum offload sends.
    pub(in crate::switch) fn without_checksum(mut frame: Vec<u8>) -> Vec<u8> {
        let layout = parse_layout(&frame).unwrap();
        let offset: u16 = if layout.protocol == PROTOCOL_TCP { 16 } else { 6 };
        let bytes = (frame.len() - layout.transport) as u64;
        let pseudo = fold_carries(ones_complement_sum(
            &frame[VNET_BYTES + 12..VNET_BYTES + 20],
            u64::from(layout.protocol) + bytes,
        ));
        let field = layout.transport + usize::from(offset);
        frame[field..field + 2].copy_from_slice(&pseudo.to_be_bytes());
        frame[0] = NEEDS_CHECKSUM;
        frame[6..8].copy_from_slice(&((layout.transport - VNET_BYTES) as u16).to_ne_bytes());
        frame[8..10].copy_from_slice(&offset.to_ne_bytes());
        frame
    }

    #[test]
    fn completed_checksum_matches_the_reference() {
        for n_bytes in [0, 1, 2, 7, 8, 9, 1400, 65_000] {
            let payload: Vec<u8> = (0..n_bytes).map(|n: u32| (n * 31 + 200) as u8).collect();
            for whole in [tcp((1, 2), 3, 4, flag::ACK, &payload), udp((1, 2), &payload)] {
                assert_eq!(checksum_remainder(&whole), 0, "{n_bytes}");
                let mut completed = without_checksum(whole.clone());
                assert_ne!(completed, whole);
                complete_checksum(&mut completed);
                assert_eq!(completed[VNET_BYTES..], whole[VNET_BYTES..], "{n_bytes}");
                let again = completed.clone();
                complete_checksum(&mut completed);
                assert_eq!(completed, again, "once is enough");
            }
        }
    }

    #[test]
    fn finds_ports_flags_and_payload() {
        let frame = tcp((4000, 80), 100, 7, flag::SYN | flag::ACK, b"abc");
        let found = parse_layout(&frame).unwrap();
        assert_eq!((found.source, found.destination, found.ports), (FROM, TO, Some((4000, 80))));
        assert_eq!(found.payload.map(|at| &frame[at..]), Some(&b"abc"[..]));
        let segment = parse_tcp_segment(&frame, &found).unwrap();
        assert_eq!((segment.sequence, segment.acknowledged, segment.end), (100, 7, 104));
    }

    #[test]
    fn only_icmp_echoes_have_a_payload_and_none_has_ports() {
        for (kind, payload) in [(8, Some(&b"abc"[..])), (0, Some(b"abc")), (3, None)] {
            let frame = icmp(kind, b"abc");
            let found = parse_layout(&frame).unwrap();
            assert_eq!(
                (found.ports, found.payload.map(|at| &frame[at..])),
                (None, payload),
                "kind {kind}"
            );
            assert_eq!(checksum_remainder(&frame), 0, "kind {kind}");
        }
    }

    #[test]
    fn malformed_frames_have_no_layout() {
        let good = tcp((1, 2), 3, 4, flag::ACK, b"abc");
        for length in 0..good.len() {
            assert_eq!(parse_layout(&good[..length]), None, "{length} bytes");
        }
        let mut six = good.clone();
        six[VNET_BYTES] = 0x65;
        let mut long_header = good.clone();
        long_header[VNET_BYTES] = 0x4f;
        let mut short_header = good.clone();
        short_header[VNET_BYTES] = 0x41;
        assert_eq!((parse_layout(&six), parse_layout(&short_header)), (None, None));
        assert!(parse_layout(&long_header).is_none_or(|found| found.payload.is_none()));
        let mut wrong_offset = good.clone();
        wrong_offset[VNET_BYTES + IPV4_BYTES + 12] = 0xf0;
        let found = parse_layout(&wrong_offset).unwrap();
        assert_eq!((found.payload, parse_tcp_segment(&wrong_offset, &found)), (None, None));
    }

    #[test]
    fn a_later_fragment_has_no_ports() {
        let mut frame = udp((1, 2), b"abc");
        frame[VNET_BYTES + 7] = 1;
        assert_eq!(parse_layout(&frame).unwrap().ports, None);
        frame[VNET_BYTES + 6..VNET_BYTES + 8].copy_from_slice(&[0x20, 0]);
        let first = parse_layout(&frame).unwrap();
        assert_eq!((first.ports, first.payload), (Some((1, 2)), None));
    }
}
