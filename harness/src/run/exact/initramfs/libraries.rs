//! Lists a program's shared libraries by running its dynamic loader, so that the rpath, the
//! environment and the loader cache apply as they do on the host.

use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::host::runner::{QUERY_TIMEOUT, run_tool};
use crate::support::exit::usage;

/// Dynamic loader to use for an ELF file that names none, such as a shared library.
const DEFAULT_LOADER: &str = "/lib64/ld-linux-x86-64.so.2";

/// Number of bytes at the start of an ELF file that are searched for the loader's path.
const HEAD_BYTES: u64 = 1 << 16;

/// Returns true if `file` starts with the ELF magic number.
pub(super) fn is_elf(file: &Path) -> bool {
    let mut magic = [0; 4];
    File::open(file).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
        && magic == *b"\x7fELF"
}

/// Returns the shared libraries and the loader of `program`; empty for a script or static binary.
///
/// # Errors
/// A usage error if a library is missing on the host.
pub(super) fn shared_libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let mut head = Vec::new();
    let file = File::open(program).with_context(|| format!("cannot read {}", program.display()))?;
    file.take(HEAD_BYTES)
        .read_to_end(&mut head)
        .with_context(|| format!("cannot read {}", program.display()))?;
    let Some(loader) = parse_elf_interpreter(&head) else { return Ok(Vec::new()) };
    let output = run_tool(Command::new(&loader).arg("--list").arg(program), QUERY_TIMEOUT)
        .with_context(|| format!("cannot list the shared libraries with {}", loader.display()))?;
    let (found, missing) = parse_loader_list(&String::from_utf8_lossy(&output.stdout));
    if let Some(missing) = missing {
        let message = format!(
            "{} needs the shared library {missing}, which was not found",
            program.display()
        );
        return Err(usage(message, "install the library, or add its directory to LD_LIBRARY_PATH"));
    }
    // A static binary lists no libraries and needs no loader.
    Ok(if found.is_empty() { found } else { found.into_iter().chain([loader]).collect() })
}

/// Parses the output of `ld.so --list` into the library paths and the first missing library.
fn parse_loader_list(text: &str) -> (Vec<PathBuf>, Option<String>) {
    let mut found = Vec::new();
    for line in text.lines().map(str::trim) {
        let (name, location) = line.split_once(" => ").unwrap_or(("", line));
        if location == "not found" {
            return (found, Some(name.to_owned()));
        }
        let path = location.rsplit_once(" (").map_or(location, |(path, _)| path);
        if path.starts_with('/') {
            found.push(path.into());
        }
    }
    (found, None)
}

/// Returns the loader that a 64-bit ELF file names, [`DEFAULT_LOADER`] for a shared library, and
/// `None` otherwise (elf(5)).
fn parse_elf_interpreter(head: &[u8]) -> Option<PathBuf> {
    const PT_INTERP: u32 = 3;
    const PT_DYNAMIC: u32 = 2;
    if !head.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    let u16_at = |at: usize| Some(u16::from_le_bytes(head.get(at..at + 2)?.try_into().ok()?));
    let u64_at = |at: usize| {
        usize::try_from(u64::from_le_bytes(head.get(at..at + 8)?.try_into().ok()?)).ok()
    };
    let (table, size, count) = (u64_at(32)?, usize::from(u16_at(54)?), usize::from(u16_at(56)?));
    let mut is_dynamic = false;
    for number in 0..count {
        let at = table.checked_add(number * size)?;
        let kind = u32::from_le_bytes(head.get(at..at.checked_add(4)?)?.try_into().ok()?);
        if kind == PT_INTERP {
            let (from, length) = (u64_at(at + 8)?, u64_at(at + 32)?);
            let name = head.get(from..from.checked_add(length)?)?;
            let name = name.strip_suffix(b"\0").unwrap_or(name);
            return Some(std::ffi::OsStr::from_bytes(name).into());
        }
        is_dynamic |= kind == PT_DYNAMIC;
    }
    is_dynamic.then(|| DEFAULT_LOADER.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loader_names_the_libraries_of_a_program() {
        let own = std::env::current_exe().unwrap();
        assert!(is_elf(&own));
        let found = shared_libraries(&own).unwrap();
        let has = |name: &str| found.iter().any(|path| path.to_string_lossy().contains(name));
        assert!(has("libc.so") && has("ld-linux"), "{found:?}");
        assert!(found.iter().all(|path| path.is_file()), "{found:?}");
    }

    #[test]
    fn scripts_and_truncated_files_have_no_loader() {
        for head in [&b"#!/bin/sh\n"[..], b"", b"\x7fELF\x02\x01", &[0x7f; 64]] {
            assert_eq!(parse_elf_interpreter(head), None);
        }
    }

    #[test]
    fn a_library_that_is_missing_is_named() {
        let text = "\tlinux-vdso.so.1 (0x00007)\n\tlibpq.so.5 => not found\n";
        assert_eq!(parse_loader_list(text), (vec![], Some("libpq.so.5".into())));
        let text = "\tlibc.so.6 => /lib/libc.so.6 (0x00007f)\n\t/lib64/ld.so (0x00007f)\n";
        assert_eq!(
            parse_loader_list(text),
            (vec!["/lib/libc.so.6".into(), "/lib64/ld.so".into()], None)
        );
        assert_eq!(parse_loader_list("\tstatically linked\n"), (vec![], None));
    }
}
