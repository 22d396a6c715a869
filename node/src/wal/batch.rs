//! Encodes and decodes one batch of the write-ahead log.
//!
//! ```text
//!  0  magic            8 bytes
//!  8  format version   u16    1
//! 10  header length    u16    32; a later version may lengthen it
//! 12  payload length   u32    in bytes
//! 16  sequence         u64    1, 2, 3 …
//! 24  records          u32    how many
//! 28  checksum         u32    CRC32 of the header before this field and of the payload
//! 32  payload: per record its length as u32 and its bytes
//! ```
//! All numbers are big-endian. The magic contains bytes that never occur in UTF-8, and records are
//! JSON, so recovery cannot mistake a client's value for a batch when it scans the log.

/// Length of the batch header.
pub const HEADER_BYTES: usize = 32;

/// Largest payload length that the reader accepts. The driver applies back-pressure long before
/// this limit (see `driver::journal`).
pub const PAYLOAD_BYTES_MAX: usize = 128 << 20;

/// The first bytes of every batch.
pub(super) const MAGIC: [u8; 8] = [0xff, b'S', b'Q', b'W', b'A', b'L', 0xfe, 0x00];

const FORMAT_VERSION: u16 = 1;

/// Records collected for one group commit.
#[derive(Clone, Debug)]
pub struct WalBatch {
    /// Space for the header, followed by the payload.
    bytes: Vec<u8>,
    records: u32,
}

impl Default for WalBatch {
    fn default() -> WalBatch {
        WalBatch { bytes: vec![0; HEADER_BYTES], records: 0 }
    }
}

impl WalBatch {
    /// Appends a record with a length prefix.
    pub fn push(&mut self, record: &[u8]) {
        let length = u32::try_from(record.len()).expect("a record is bounded by a frame");
        self.bytes.extend_from_slice(&length.to_be_bytes());
        self.bytes.extend_from_slice(record);
        self.records += 1;
    }

    /// Returns the number of records in the batch.
    pub fn n_records(&self) -> u32 {
        self.records
    }

    /// Returns whether the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// Returns the size of the batch on disk, including its header.
    pub fn byte_count(&self) -> usize {
        self.bytes.len()
    }

    /// Removes all records but keeps the allocation.
    pub fn clear(&mut self) {
        self.bytes.truncate(HEADER_BYTES);
        self.records = 0;
    }

    /// Fills in the header and returns the bytes to write.
    pub fn seal(&mut self, sequence: u64) -> &[u8] {
        let payload_length = u32::try_from(self.bytes.len() - HEADER_BYTES)
            .expect("a batch is bounded by the driver");
        self.bytes[0..8].copy_from_slice(&MAGIC);
        self.bytes[8..10].copy_from_slice(&FORMAT_VERSION.to_be_bytes());
        self.bytes[10..12].copy_from_slice(
            &u16::try_from(HEADER_BYTES).expect("the header size fits in u16").to_be_bytes(),
        );
        self.bytes[12..16].copy_from_slice(&payload_length.to_be_bytes());
        self.bytes[16..24].copy_from_slice(&sequence.to_be_bytes());
        self.bytes[24..28].copy_from_slice(&self.records.to_be_bytes());
        let checksum = checksum(&self.bytes[..28], &self.bytes[HEADER_BYTES..]);
        self.bytes[28..32].copy_from_slice(&checksum.to_be_bytes());
        &self.bytes
    }
}

/// A parsed batch header whose checksum is not yet verified.
#[derive(Clone, Copy, Debug)]
pub(super) struct WalBatchHeader {
    pub(super) payload_length: usize,
    pub(super) sequence: u64,
    pub(super) records: u32,
    checksum: u32,
}

impl WalBatchHeader {
    /// Parses a header. Returns `None` if the magic, the version or a length is invalid.
    pub(super) fn parse(bytes: &[u8; HEADER_BYTES]) -> Option<WalBatchHeader> {
        let u16_at = |offset: usize| u16::from_be_bytes([bytes[offset], bytes[offset + 1]]);
        let u32_at = |offset: usize| {
            u32::from_be_bytes([
                bytes[offset],
                bytes[offset + 1],
                bytes[offset + 2],
                bytes[offset + 3],
            ])
        };
        let is_known_format = bytes[0..8] == MAGIC
            && u16_at(8) == FORMAT_VERSION
            && usize::from(u16_at(10)) == HEADER_BYTES;
        let payload_length = usize::try_from(u32_at(12)).ok()?;
        let sequence = u64::from(u32_at(16)) << 32 | u64::from(u32_at(20));
        let header =
            WalBatchHeader { payload_length, sequence, records: u32_at(24), checksum: u32_at(28) };
        (is_known_format && payload_length <= PAYLOAD_BYTES_MAX).then_some(header)
    }

    /// Returns whether the stored checksum matches the header bytes and the payload.
    pub(super) fn checksum_matches(&self, header: &[u8; HEADER_BYTES], payload: &[u8]) -> bool {
        self.checksum == checksum(&header[..28], payload)
    }
}

/// Splits a payload into `count` records. Returns `None` if the lengths or the count do not match.
pub(super) fn split_records(payload: &[u8], count: u32) -> Option<Vec<&[u8]>> {
    let mut found = Vec::new();
    let mut rest = payload;
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let (record, tail) =
            after.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        found.push(record);
        rest = tail;
    }
    (rest.is_empty() && u32::try_from(found.len()) == Ok(count)).then_some(found)
}

fn checksum(header: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(payload);
    hasher.finalize()
}
