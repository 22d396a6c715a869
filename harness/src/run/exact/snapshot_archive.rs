//! Packs a VM snapshot into one file, so that a run can be replayed on another host.
//!
//! The RAM is stored in 1 MiB chunks, and chunks that are all zeros are omitted.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use tar::{Builder, Header};

use super::machine::MEMORY_MIB;
use crate::support::bounded_tar::BoundedTar;

const CHUNK_BYTES: usize = 1 << 20;

/// Prefix of the RAM chunks' file names, which are numbered from 0 (`ram-17`).
const RAM_CHUNK_PREFIX: &str = "ram-";

/// The files of a snapshot other than its RAM.
const NON_RAM_FILES: [&str; 4] = ["devices", "kernel", "nothing", "machine.json"];

/// Archives the snapshot directory `from` into the file `to`.
pub(super) fn pack_snapshot(from: &Path, to: &Path) -> Result<()> {
    let write = || -> io::Result<()> {
        let out = GzEncoder::new(BufWriter::new(File::create(to)?), Compression::fast());
        let mut archive = Builder::new(out);
        for name in NON_RAM_FILES {
            append_file(&mut archive, name, &fs::read(from.join(name))?)?;
        }
        let ram = File::open(from.join("ram"))?;
        for_each_nonzero_chunk(&ram, &mut |number, chunk| {
            append_file(&mut archive, &format!("{RAM_CHUNK_PREFIX}{number}"), chunk)
        })?;
        archive.into_inner()?.finish()?.flush()
    };
    write().with_context(|| format!("cannot archive the VM snapshot to {}", to.display()))
}

/// Copies the snapshot directory `from` into the directory `to`, keeping the RAM file sparse.
pub(super) fn copy_snapshot(from: &Path, to: &Path) -> Result<()> {
    let copy = || -> io::Result<()> {
        for name in NON_RAM_FILES {
            fs::copy(from.join(name), to.join(name))?;
        }
        let (old, new) = (File::open(from.join("ram"))?, File::create(to.join("ram"))?);
        new.set_len(u64::from(MEMORY_MIB) * CHUNK_BYTES as u64)?;
        for_each_nonzero_chunk(&old, &mut |number, chunk| {
            new.write_all_at(chunk, number * CHUNK_BYTES as u64)
        })
    };
    copy().with_context(|| format!("cannot copy the VM snapshot to {}", to.display()))
}

/// Calls `visit` with the index and bytes of each RAM chunk that is not all zeros.
fn for_each_nonzero_chunk(
    ram: &File,
    visit: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (mut chunk, zeros) = (vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    for number in 0..u64::from(MEMORY_MIB) {
        ram.read_exact_at(&mut chunk, number * CHUNK_BYTES as u64)?;
        if chunk != zeros {
            visit(number, &chunk)?;
        }
    }
    Ok(())
}

fn append_file(archive: &mut Builder<impl Write>, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut header = Header::new_ustar();
    header.set_size(bytes.len() as u64);
    header.set_mode(0o644);
    archive.append_data(&mut header, name, bytes)
}

/// Extracts a snapshot archive into the new directory `to`. Rejects unexpected file names.
pub(super) fn unpack_snapshot(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    let file = File::open(from).with_context(|| format!("cannot open {}", from.display()))?;
    let mut archive = BoundedTar::new(GzDecoder::new(BufReader::new(file)));
    let ram = File::create(to.join("ram")).context("cannot create the VM's memory file")?;
    ram.set_len(u64::from(MEMORY_MIB) * CHUNK_BYTES as u64)
        .context("cannot create the VM's memory file")?;
    let mut missing = NON_RAM_FILES.to_vec();
    for entry in archive.entries().context("cannot read the VM snapshot")? {
        let mut entry = entry.context("cannot read the VM snapshot")?;
        let name: PathBuf =
            entry.path().context("cannot read a file name in the VM snapshot")?.into_owned();
        let name = name.to_str().unwrap_or_default().to_owned();
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).context("cannot read the VM snapshot")?;
        if let Some(index) = missing.iter().position(|other| *other == name) {
            missing.remove(index);
            fs::write(to.join(&name), bytes).with_context(|| format!("cannot write {name}"))?;
            continue;
        }
        let number =
            name.strip_prefix(RAM_CHUNK_PREFIX).and_then(|number| number.parse::<u64>().ok());
        let number =
            number.filter(|number| *number < MEMORY_MIB.into() && bytes.len() == CHUNK_BYTES);
        let number =
            number.with_context(|| format!("unexpected file `{name}` in the VM snapshot"))?;
        ram.write_all_at(&bytes, number * CHUNK_BYTES as u64)
            .context("cannot write the VM's memory file")?;
    }
    ensure!(missing.is_empty(), "the VM snapshot is missing the file {}", missing.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "a very large input"]
    fn a_snapshot_survives_packing_and_unpacking() {
        let dir = tempfile::tempdir().unwrap();
        let (from, packed, to) =
            (dir.path().join("from"), dir.path().join("packed"), dir.path().join("to"));
        fs::create_dir(&from).unwrap();
        for name in NON_RAM_FILES {
            fs::write(from.join(name), name).unwrap();
        }
        let ram = File::create(from.join("ram")).unwrap();
        ram.set_len(u64::from(MEMORY_MIB) << 20).unwrap();
        ram.write_all_at(b"here", (17 << 20) + 5).unwrap();
        pack_snapshot(&from, &packed).unwrap();
        assert!(fs::metadata(&packed).unwrap().len() < 20_000, "zeros are left out");
        unpack_snapshot(&packed, &to).unwrap();
        let mut read = [0; 4];
        let memory = File::open(to.join("ram")).unwrap();
        memory.read_exact_at(&mut read, (17 << 20) + 5).unwrap();
        assert_eq!(&read, b"here");
        assert_eq!(memory.metadata().unwrap().len(), u64::from(MEMORY_MIB) << 20);
        assert_eq!(fs::read_to_string(to.join("kernel")).unwrap(), "kernel");
        let cut = fs::read(&packed).unwrap();
        fs::write(&packed, &cut[..cut.len() / 2]).unwrap();
        unpack_snapshot(&packed, &dir.path().join("half")).unwrap_err();
    }
}
