//! Defines the binary history format, `history.sqh`, which is saved beside a run's JSON lines.
//!
//! The file holds everything that the checker uses, so both forms give byte-identical results. The
//! JSON lines remain authoritative: a run is always checked from them, and the binary file only
//! when it is named explicitly. Proving that it matches the lines would mean hashing all of them,
//! which costs about as much as parsing them on two cores. Without that proof, a stale binary file
//! could be checked in place of lines that were edited.
//!
//! ```text
//! magic      8 bytes    89 S Q H 0d 0a 1a 0a (as in PNG, a text-mode transfer breaks it)
//! version    u32        2
//! tables     section    header, truncated line, non-client events, names, values
//! operations section*   up to 16,384 operations of 60 bytes each
//! end        section    of length 0
//!
//! section    length u64, checksum u64 of its bytes, the bytes
//! text       length u32, UTF-8
//! ```
//!
//! All numbers are little-endian. The file is untrusted: memory grows with the bytes actually read,
//! never with a declared length, and every index is validated before use. The one assumption is
//! that each process runs one operation at a time, which the JSON reader checked.

mod checksum;
mod read;
mod write;

pub use self::checksum::checksum;
pub use self::read::read_binary;
pub use self::write::write_binary;

/// Signature at the start of every binary history.
pub const MAGIC: [u8; 8] = *b"\x89SQH\r\n\x1a\n";

/// The only format version that is written and read.
const VERSION: u32 = 2;

/// Size of one encoded operation.
const ROW_BYTES: usize = 60;

/// Operations per section. About 1 MiB stays in a core's cache between reading and decoding.
const SECTION_ROWS: usize = 16_384;

/// Tag of a value table entry that holds JSON text.
const TAG_TEXT: u8 = 0;
const TAG_PAIR: u8 = 1;

/// Number that stands for the function `read` in the binary format. Functions that have no such
/// constant are numbered from `FIRST_OTHER`, in the order of the file's table of function names.
const READ: u32 = 0;
const WRITE: u32 = 1;
const CAS: u32 = 2;
const FIRST_OTHER: u32 = 3;
