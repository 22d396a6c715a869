//! Encodes operations for embedding in a page: column by column, zlib-compressed, in base64.
//!
//! A million rows take 19 MB as JSON and under 4 MB as columns. `unpack` in assets/axis.js reads
//! the columns in the same order. The zlib checksum detects a damaged file.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::ZlibEncoder;
use squall_checker::history::operation::Outcome;

use super::rows::OperationRow;

/// Operation rows encoded for embedding in a page.
#[derive(Debug)]
pub(super) struct EncodedColumns {
    /// The zlib-compressed columns, in base64.
    pub(super) text: String,
    /// Size of the data before compression. The page's JavaScript checks it after decompressing.
    pub(super) bytes: usize,
}

/// Encodes `rows`, which must be ordered by time. `descriptions` has one line per row, or is empty.
pub(super) fn encode_columns(
    rows: &[OperationRow],
    n_clients: usize,
    descriptions: &str,
) -> EncodedColumns {
    let mut columns: Vec<u8> = Vec::with_capacity(rows.len() * 9);
    columns.extend(rows.iter().map(|row| encode_latency(row.duration_us)));
    columns.extend(rows.iter().map(encode_kind));
    columns.extend(rows.iter().map(|row| row.client.to_le_bytes()[0]));
    columns.extend(rows.iter().map(|row| row.client.to_le_bytes()[1]));
    columns.extend(group_by_client(rows, n_clients).into_iter().map(|row| row.node));
    write_deltas(&mut columns, rows.iter().map(|row| row.at_us));
    write_deltas(&mut columns, rows.iter().map(|row| u64::from(row.number)));
    columns.extend(descriptions.as_bytes());
    // The numeric columns are nearly random: a higher level saves 1 % and takes ten times as long.
    // It pays off only when the descriptions are a large share.
    let level = Compression::new(if rows.len() > 4 * super::DESCRIPTIONS_MAX { 1 } else { 6 });
    let mut encoder = ZlibEncoder::new(Vec::with_capacity(columns.len() / 3), level);
    encoder.write_all(&columns).expect("writing to a Vec cannot fail");
    let packed = encoder.finish().expect("writing to a Vec cannot fail");
    EncodedColumns { text: STANDARD.encode(packed), bytes: columns.len() }
}

/// Encodes a latency as one byte, in steps of 7.5 %: `10 µs · 10^(byte / 32)`, up to about 15
/// minutes.
fn encode_latency(took_us: u64) -> u8 {
    // Use a table for short latencies, since a million logarithms are slow.
    const TABLE_LEN: usize = 1 << 14;
    static STEPS: std::sync::LazyLock<Vec<u8>> =
        std::sync::LazyLock::new(|| (0..TABLE_LEN as u64).map(log_scale).collect());
    STEPS
        .get(usize::try_from(took_us).unwrap_or(TABLE_LEN))
        .copied()
        .unwrap_or_else(|| log_scale(took_us))
}

fn log_scale(took_us: u64) -> u8 {
    // The clamp makes the cast to `u8` lossless.
    ((took_us.max(10) as f64 / 10.0).log10() * 32.0).round().clamp(0.0, 255.0) as u8
}

/// Packs three things into one byte: an operation's function, its outcome, and whether sampling may
/// drop it (`is_routine`).
fn encode_kind(row: &OperationRow) -> u8 {
    let outcome = match row.outcome {
        Outcome::Ok => 0,
        Outcome::Fail => 1,
        Outcome::Unknown => 2,
    };
    row.function * 6 + outcome * 2 + u8::from(row.is_routine)
}

/// Sorts the operations by client, using a counting sort. A client rarely switches nodes, so the
/// node IDs then form long runs that compress well.
fn group_by_client(rows: &[OperationRow], n_clients: usize) -> Vec<&OperationRow> {
    let mut counts = vec![0_usize; n_clients + 1];
    rows.iter().for_each(|row| counts[usize::from(row.client) + 1] += 1);
    for client in 0..n_clients {
        counts[client + 1] += counts[client];
    }
    let Some(first) = rows.first() else { return Vec::new() };
    let mut ordered = vec![first; rows.len()];
    for row in rows {
        let index = &mut counts[usize::from(row.client)];
        ordered[*index] = row;
        *index += 1;
    }
    ordered
}

/// Appends the differences between successive values as LEB128 varints.
fn write_deltas(out: &mut Vec<u8>, values: impl Iterator<Item = u64>) {
    let mut previous = 0;
    for value in values {
        let mut rest = value.saturating_sub(previous);
        previous = value;
        while rest >= 128 {
            out.push(rest as u8 | 128);
            rest >>= 7;
        }
        out.push(rest as u8);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::ZlibDecoder;

    use super::*;

    fn decode(packed: &EncodedColumns) -> std::io::Result<Vec<u8>> {
        let mut columns = Vec::new();
        let bytes = STANDARD.decode(&packed.text).map_err(std::io::Error::other)?;
        ZlibDecoder::new(bytes.as_slice()).read_to_end(&mut columns)?;
        Ok(columns)
    }

    fn rows() -> Vec<OperationRow> {
        (0..3_u32)
            .map(|index| OperationRow {
                number: index * 200 + 1,
                index,
                at_us: u64::from(index) * 1_000,
                duration_us: 10_000,
                client: (index as u16 % 2) * 300,
                node: index as u8,
                function: 1,
                outcome: Outcome::Unknown,
                is_routine: false,
            })
            .collect()
    }

    #[test]
    fn columns_are_stored_consecutively() {
        let columns = decode(&encode_columns(&rows(), 301, "a\nb\nc")).unwrap();
        let latency = [96; 3];
        let (kind, low, high) = ([10; 3], [0, 44, 0], [0, 1, 0]);
        let nodes = [0, 2, 1];
        let (times, numbers) = ([0, 0xe8, 7, 0xe8, 7], [1, 0xc8, 1, 0xc8, 1]);
        let expected: Vec<u8> = [latency, kind, low, high, nodes].concat();
        assert_eq!(columns, [expected, times.into(), numbers.into(), b"a\nb\nc".into()].concat());
    }

    #[test]
    fn a_damaged_text_is_noticed() {
        let mut packed = encode_columns(&rows(), 301, "");
        packed.text.replace_range(8..12, "AAAA");
        assert!(decode(&packed).is_err());
    }

    #[test]
    fn times_are_exact_to_a_few_percent() {
        for took_us in [10_u64, 999, 16_383, 16_384, 1_000_000, 900_000_000] {
            let decoded = 10.0 * 10_f64.powf(f64::from(encode_latency(took_us)) / 32.0);
            assert!((decoded / took_us as f64 - 1.0).abs() < 0.04, "{took_us}: {decoded}");
        }
        assert_eq!((encode_latency(0), encode_latency(u64::MAX)), (0, 255));
    }
}
