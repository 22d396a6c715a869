//! Software TCP segmentation offload: splits a large send into complete packets with checksums, as
//! a network card would.
//!
//! Frames are split only on links whose faults apply to individual packets. On other links up to 64
//! KiB pass as one frame, which is ten times as fast.

use super::packet::{
    PROTOCOL_TCP, PacketLayout, VNET_BYTES, complete_checksum, flag, gso_segment_size, read_be16,
    recompute_checksum, recompute_ip_checksum,
};

/// Splits a TCP segmentation offload frame into packets and calls `visit` with each, in order. Any
/// other frame is passed on as one packet, with its checksum completed.
pub(super) fn for_each_packet(
    frame: &mut [u8],
    layout: &PacketLayout,
    mut visit: impl FnMut(&mut [u8], &PacketLayout),
) {
    let split =
        gso_segment_size(frame).zip(layout.payload).filter(|_| layout.protocol == PROTOCOL_TCP);
    let Some((size, payload)) = split.filter(|(size, payload)| frame.len() - payload > *size)
    else {
        complete_checksum(frame);
        frame[..VNET_BYTES].fill(0);
        return visit(frame, layout);
    };
    let (headers, data) = frame.split_at(payload);
    let n_packets = data.len().div_ceil(size);
    let mut packet = Vec::with_capacity(payload + size);
    for (number, piece) in data.chunks(size).enumerate() {
        packet.clear();
        packet.extend_from_slice(headers);
        packet.extend_from_slice(piece);
        fix_segment_headers(
            &mut packet,
            layout,
            number * size,
            number == 0,
            number + 1 == n_packets,
            number,
        );
        visit(&mut packet, layout);
    }
}

/// Adjusts the headers of one segment, which start as a copy of those of the unsplit TCP frame.
/// Updates the lengths, IP ID, sequence number, flags and checksums.
fn fix_segment_headers(
    packet: &mut [u8],
    layout: &PacketLayout,
    payload_offset: usize,
    is_first: bool,
    is_last: bool,
    segment_index: usize,
) {
    packet[..VNET_BYTES].fill(0);
    let total = (packet.len() - VNET_BYTES) as u16;
    packet[VNET_BYTES + 2..VNET_BYTES + 4].copy_from_slice(&total.to_be_bytes());
    let identification = read_be16(packet, VNET_BYTES + 4).wrapping_add(segment_index as u16);
    packet[VNET_BYTES + 4..VNET_BYTES + 6].copy_from_slice(&identification.to_be_bytes());
    let tcp = layout.transport;
    let sequence =
        u32::from(read_be16(packet, tcp + 4)) << 16 | u32::from(read_be16(packet, tcp + 6));
    packet[tcp + 4..tcp + 8]
        .copy_from_slice(&sequence.wrapping_add(payload_offset as u32).to_be_bytes());
    if !is_last {
        packet[tcp + 13] &= !(flag::FIN | flag::PSH);
    }
    if !is_first {
        packet[tcp + 13] &= !flag::CWR;
    }
    recompute_ip_checksum(packet, tcp);
    recompute_checksum(packet, layout);
}

/// Returns the number of IP packets that `frame` splits into, and their total size in bytes.
pub(super) fn count_packets_and_bytes(frame: &[u8], layout: &PacketLayout) -> (u64, u64) {
    let bytes = (frame.len() - VNET_BYTES) as u64;
    let Some((size, payload)) = gso_segment_size(frame).zip(layout.payload) else {
        return (1, bytes);
    };
    let n_packets = (frame.len() - payload).div_ceil(size).max(1) as u64;
    (n_packets, bytes + (n_packets - 1) * (payload - VNET_BYTES) as u64)
}

#[cfg(test)]
mod tests {
    use super::super::packet::tests::{checksum_remainder, tcp, udp, without_checksum};
    use super::super::packet::{parse_layout, parse_tcp_segment};
    use super::*;

    fn split_frame(mut frame: Vec<u8>) -> Vec<Vec<u8>> {
        let found = parse_layout(&frame).unwrap();
        let mut packets = Vec::new();
        for_each_packet(&mut frame, &found, |packet, _| packets.push(packet.to_vec()));
        packets
    }

    fn large_send_frame(payload: &[u8], size: u16, flags: u8) -> Vec<u8> {
        let mut frame = without_checksum(tcp((4000, 80), 4_294_967_000, 9, flags, payload));
        frame[1] = 1;
        frame[4..6].copy_from_slice(&size.to_ne_bytes());
        frame
    }

    #[test]
    fn the_packets_carry_what_the_large_send_did() {
        let payload: Vec<u8> = (0..5000u32).map(|n| (n % 251) as u8).collect();
        let frame = large_send_frame(&payload, 1460, flag::ACK | flag::PSH | flag::FIN | flag::CWR);
        assert_eq!(
            count_packets_and_bytes(&frame, &parse_layout(&frame).unwrap()),
            (4, 5000 + 4 * 40)
        );
        let packets = split_frame(frame);
        assert_eq!(packets.len(), 4);
        let mut next = 4_294_967_000u32;
        let mut carried = Vec::new();
        for (number, packet) in packets.iter().enumerate() {
            let found = parse_layout(packet).unwrap();
            let segment = parse_tcp_segment(packet, &found).unwrap();
            assert_eq!(
                (checksum_remainder(packet), segment.sequence, segment.acknowledged),
                (0, next, 9)
            );
            carried.extend_from_slice(&packet[found.payload.unwrap()..]);
            next = next.wrapping_add((packet.len() - found.payload.unwrap()) as u32);
            let (ends, begins) =
                (segment.flags & (flag::FIN | flag::PSH) != 0, segment.flags & flag::CWR != 0);
            assert_eq!((ends, begins), (number == 3, number == 0));
        }
        assert_eq!(carried, payload);
    }

    #[test]
    fn anything_else_is_one_packet_with_a_checksum() {
        for frame in
            [large_send_frame(b"abc", 1460, flag::ACK), without_checksum(udp((1, 2), b"abc"))]
        {
            let packets = split_frame(frame.clone());
            assert_eq!((packets.len(), checksum_remainder(&packets[0])), (1, 0));
            assert_eq!(packets[0][..VNET_BYTES], [0; VNET_BYTES]);
            assert_eq!(count_packets_and_bytes(&frame, &parse_layout(&frame).unwrap()).0, 1);
        }
    }
}
