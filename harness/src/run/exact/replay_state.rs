//! Edits the replay state in a saved VM, so that QEMU can start a new recording from it.
//!
//! QEMU has a flag for "an event was read from the replay log but not yet processed". It is set in
//! a state that was saved during a replay, and must be cleared. The layout is that of
//! `vmstate_replay` in QEMU's replay/replay-snapshot.c:
//!
//! | field | bytes in version 2 | bytes in version 3 (since QEMU 9.0) |
//! |---|---|---|
//! | `cached_clock`, `current_icount`, `instruction_count` | 28 | 28 |
//! | `current_event` | | 4 |
//! | `data_kind` | 4 | 4 |
//! | `has_unread_data` | 4 | 1 |
//! | `file_offset`, `block_request_id`, `read_event_id` | 24, or 32 before QEMU 7.1 | 24 |

use std::fs::{self, OpenOptions};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};

use crate::support::exit::usage;

/// The length of the section's name, the name and the instance number. The section's type and ID
/// come before, and its version after.
const SECTION_NAME: &[u8] = b"\x06replay\0\0\0\0";
const FULL_SECTION: u8 = 0x04;
/// The byte that follows the last field of a section, before the section's ID is repeated.
const SECTION_FOOTER: u8 = 0x7e;

/// The replay state of one saved VM state.
struct ReplaySection {
    /// Position of `has_unread_data` in the file.
    flag: Range<usize>,
    log_offset: u64,
}

/// Checks that Squall knows the format of the VM states in `devices_file`.
///
/// # Errors
/// A usage error if it does not.
pub(super) fn check_format(devices_file: &Path) -> Result<()> {
    read_sections(devices_file).map(drop)
}

/// Clears the flag in the state from which new recordings start. Does nothing if it is clear.
///
/// # Errors
/// A usage error if the format is unknown. The file is then unchanged.
pub(super) fn clear_pending_event(devices_file: &Path) -> Result<()> {
    let (bytes, sections) = read_sections(devices_file)?;
    // Other states are in the middle of the replayed log, and still need their event.
    let start = sections.iter().map(|section| section.log_offset).min();
    for ReplaySection { flag, .. } in sections.iter().filter(|it| Some(it.log_offset) == start) {
        if bytes[flag.clone()].iter().any(|byte| *byte != 0) {
            let file = OpenOptions::new().write(true).open(devices_file);
            file.and_then(|file| file.write_all_at(&vec![0; flag.len()], flag.start as u64))
                .with_context(|| format!("cannot write {}", devices_file.display()))?;
        }
    }
    Ok(())
}

fn read_sections(devices_file: &Path) -> Result<(Vec<u8>, Vec<ReplaySection>)> {
    let bytes = fs::read(devices_file)
        .with_context(|| format!("cannot read {}", devices_file.display()))?;
    let sections = find_sections(&bytes).map_err(|why| {
        usage(
            format!("cannot branch, because QEMU saved the VM in an unknown format: {why}"),
            "replay without `--branch`, or record the run with a QEMU from 7.2 to 10",
        )
    })?;
    Ok((bytes, sections))
}

fn find_sections(bytes: &[u8]) -> Result<Vec<ReplaySection>, String> {
    let mut sections = Vec::new();
    for (start, header) in bytes.windows(5 + SECTION_NAME.len() + 4).enumerate() {
        if header[0] != FULL_SECTION || !header[5..].starts_with(SECTION_NAME) {
            continue;
        }
        let version = big_endian(&header[header.len() - 4..]);
        let (flag, tail_lengths): (Range<usize>, &[usize]) = match version {
            2 => (32..36, &[24, 32]),
            3 => (36..37, &[24]),
            _ => return Err(format!("its replay state has version {version}, not 2 or 3")),
        };
        let fields = start + header.len();
        let flag = fields + flag.start..fields + flag.end;
        // QEMU has changed the fields without changing the version, so check where they end.
        let footer = [&[SECTION_FOOTER], &header[1..5]].concat();
        let ends_after = |length: &usize| {
            bytes.get(flag.end + length..).is_some_and(|rest| rest.starts_with(&footer))
        };
        if !tail_lengths.iter().any(ends_after) || big_endian(&bytes[flag.clone()]) > 1 {
            return Err(format!("its replay state of version {version} has unexpected fields"));
        }
        let log_offset = big_endian(&bytes[flag.end..flag.end + 8]);
        sections.push(ReplaySection { flag, log_offset });
    }
    if sections.is_empty() { Err("it has no replay state".into()) } else { Ok(sections) }
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::exit::{USAGE, code_for_error};

    /// Builds a section with `n_before` bytes before its flag.
    fn section(version: u8, n_before: usize, flag: &[u8], log_offset: u64) -> Vec<u8> {
        let header = [b"\x04\0\0\0\x09", SECTION_NAME, &[0, 0, 0, version]].concat();
        let tail = [&log_offset.to_be_bytes()[..], &[7; 16], b"\x7e\0\0\0\x09"].concat();
        [&header, &vec![7; n_before], flag, &tail].concat()
    }

    fn clear(bytes: &[u8]) -> (Result<()>, Vec<u8>) {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), bytes).unwrap();
        (clear_pending_event(file.path()), fs::read(file.path()).unwrap())
    }

    #[test]
    fn only_the_flag_of_the_state_at_the_start_of_the_log_is_cleared() {
        for (version, n_before, set, unset) in
            [(2, 32, &[0, 0, 0, 1][..], &[0; 4][..]), (3, 36, &[1], &[0])]
        {
            let states = |flag| {
                [section(version, n_before, set, 9_000), section(version, n_before, flag, 12)]
                    .concat()
            };
            let (result, bytes) = clear(&states(set));
            result.unwrap();
            assert_eq!(bytes, states(unset), "version {version}");
        }
    }

    #[test]
    fn an_unknown_format_is_refused_and_not_edited() {
        for (bytes, expected) in [
            (section(4, 36, &[1], 12), "has version 4"),
            (section(3, 40, &[1], 12), "unexpected fields"),
            (section(3, 36, &[1], 12)[..50].to_vec(), "unexpected fields"),
            (b"something else".to_vec(), "no replay state"),
        ] {
            let (result, after) = clear(&bytes);
            let error = result.unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!((code_for_error(&error), after), (USAGE, bytes));
        }
    }
}
