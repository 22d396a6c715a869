//! Length-prefixed framing of messages on a TCP connection.
//!
//! A frame is a four-byte big-endian length followed by that many bytes of payload. A length of
//! zero or above the limit is an error that closes the connection. The reader never tries to
//! resynchronise, because arbitrary bytes can look like a frame. The decoder does no I/O; the
//! driver and the tests supply its input.

use thiserror::Error;

/// Maximum payload between a client and a node, in either direction, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// Maximum payload between peers, in bytes. It leaves room to forward a maximal client value with a
/// longer header.
pub const PEER_PAYLOAD_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (64 << 10);

/// Size of the length prefix of a frame.
pub const LENGTH_BYTES: usize = 4;

/// An invalid length prefix in a connection's byte stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The length exceeds the decoder's limit.
    #[error("the frame header announces {length} bytes; the maximum is {bound}")]
    TooLarge {
        /// The announced payload length, in bytes.
        length: usize,
        /// The decoder's limit, in bytes.
        bound: usize,
    },
    /// The length is zero, but messages cannot be empty.
    #[error("the frame header announces 0 bytes; a frame must have at least 1")]
    Empty,
}

/// Splits a byte stream into frame payloads.
#[derive(Debug)]
pub struct FrameDecoder {
    buffer: Vec<u8>,
    /// Offset of the first byte in `buffer` that has not been consumed.
    start: usize,
    bound: usize,
}

impl FrameDecoder {
    /// Creates a decoder that accepts payloads of 1 to `max_payload_len` bytes.
    pub fn new(max_payload_len: usize) -> FrameDecoder {
        FrameDecoder { buffer: Vec::new(), start: 0, bound: max_payload_len }
    }

    /// Changes the payload limit; used when a connection turns out to be a peer link.
    pub fn set_max_payload_len(&mut self, max_payload_len: usize) {
        self.bound = max_payload_len;
    }

    /// Returns the buffer to which received bytes must be appended. Discards consumed bytes first,
    /// so the buffer never holds more than one partial frame and one read.
    pub fn input_buffer(&mut self) -> &mut Vec<u8> {
        if self.start > 0 {
            self.buffer.drain(..self.start);
            self.start = 0;
        }
        &mut self.buffer
    }

    /// Returns the next complete payload, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// [`FrameError`] as soon as a length is zero or above the limit; no memory is allocated for
    /// such a frame.
    pub fn next_payload(&mut self) -> Result<Option<&[u8]>, FrameError> {
        let rest = &self.buffer[self.start..];
        let Some((length, after)) = rest.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if length == 0 {
            return Err(FrameError::Empty);
        }
        if length > self.bound {
            return Err(FrameError::TooLarge { length, bound: self.bound });
        }
        if after.len() < length {
            return Ok(None);
        }
        let from = self.start + LENGTH_BYTES;
        self.start = from + length;
        Ok(Some(&self.buffer[from..self.start]))
    }

    /// Returns whether a partial frame is buffered, in which case end of stream means truncation.
    #[cfg(test)]
    pub(crate) fn is_inside_a_frame(&self) -> bool {
        self.start < self.buffer.len()
    }
}

/// Appends one frame to `buffer`. `write` produces the payload in place, after the length prefix.
///
/// # Errors
/// The error of `write`; the buffer is then left unchanged.
pub fn encode<E>(
    buffer: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; LENGTH_BYTES]);
    if let Err(error) = write(buffer) {
        buffer.truncate(start);
        return Err(error);
    }
    let length = u32::try_from(buffer.len() - start - LENGTH_BYTES)
        .expect("a payload is smaller than 4 GiB");
    buffer[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_frames(payloads: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for payload in payloads {
            bytes.extend_from_slice(&u32::try_from(payload.len()).unwrap().to_be_bytes());
            bytes.extend_from_slice(payload);
        }
        bytes
    }

    fn drain(decoder: &mut FrameDecoder, into: &mut Vec<Vec<u8>>) {
        while let Some(payload) = decoder.next_payload().unwrap() {
            into.push(payload.to_vec());
        }
    }

    #[test]
    fn finds_the_same_payloads_wherever_the_bytes_are_split() {
        let payloads: &[&[u8]] = &[b"a", b"{\"v\":1}", &[0, 0, 0, 9]];
        let bytes = encode_frames(payloads);
        for cut in 0..=bytes.len() {
            let (mut decoder, mut found) = (FrameDecoder::new(64), Vec::new());
            for part in [&bytes[..cut], &bytes[cut..]] {
                decoder.input_buffer().extend_from_slice(part);
                drain(&mut decoder, &mut found);
            }
            assert_eq!(found, payloads, "cut at {cut}");
            assert!(!decoder.is_inside_a_frame());
        }
    }

    #[test]
    fn finds_payloads_that_arrive_byte_by_byte() {
        let (mut decoder, mut found) = (FrameDecoder::new(64), Vec::new());
        for byte in encode_frames(&[b"hello", b"world"]) {
            decoder.input_buffer().push(byte);
            drain(&mut decoder, &mut found);
        }
        assert_eq!(found, [b"hello", b"world"]);
    }

    #[test]
    fn refuses_an_empty_frame() {
        let mut decoder = FrameDecoder::new(64);
        decoder.input_buffer().extend_from_slice(&[0, 0, 0, 0, b'x']);
        assert_eq!(decoder.next_payload(), Err(FrameError::Empty));
    }

    #[test]
    fn refuses_a_length_past_the_bound_before_the_payload_arrives() {
        let mut decoder = FrameDecoder::new(64);
        decoder.input_buffer().extend_from_slice(&65_u32.to_be_bytes());
        assert_eq!(decoder.next_payload(), Err(FrameError::TooLarge { length: 65, bound: 64 }));
        decoder.set_max_payload_len(65);
        assert_eq!(decoder.next_payload(), Ok(None));
    }

    #[test]
    fn refuses_garbage_that_reads_as_a_huge_length() {
        let mut decoder = FrameDecoder::new(PAYLOAD_BYTES_MAX);
        decoder.input_buffer().extend_from_slice(b"GET / HTTP/1.1\r\n\r\n");
        assert!(matches!(decoder.next_payload(), Err(FrameError::TooLarge { .. })));
    }

    #[test]
    fn a_failed_payload_leaves_no_trace_in_the_buffer() {
        let mut buffer = b"before".to_vec();
        let outcome = encode(&mut buffer, |buffer| {
            buffer.extend_from_slice(b"half");
            Err("no")
        });
        assert_eq!((outcome, buffer.as_slice()), (Err("no"), b"before".as_slice()));
    }

    #[test]
    fn encode_writes_a_length_prefix() {
        let mut buffer = Vec::new();
        encode::<()>(&mut buffer, |buffer| {
            buffer.extend_from_slice(b"abc");
            Ok(())
        })
        .unwrap();
        assert_eq!(buffer, [0, 0, 0, 3, b'a', b'b', b'c']);
    }
}
