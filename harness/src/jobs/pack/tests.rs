//! Tests of packing and unpacking runs, with intact, truncated, altered and malicious archives.

use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use tar::{Builder, EntryType, Header};
use tempfile::TempDir;

use super::*;
use crate::results::RunDirectory;
use crate::support::exit::{USAGE, code_for_error};

fn pack(
    run: &RunDirectory,
    cluster: Option<&ClusterFilesToPack>,
    to: &Path,
) -> anyhow::Result<BuiltArchive> {
    let mut archive = build_archive(run, cluster, &ArchiveMask::default(), &std::env::temp_dir())?;
    archive.save(to)?;
    Ok(archive)
}

/// Creates and packs a run with a long history that compresses poorly.
fn packed_run() -> (TempDir, RunDirectory, PathBuf) {
    let home = tempfile::tempdir().unwrap();
    let run = RunDirectory::create(&home.path().join("results"), "raft", 7).unwrap();
    let noise: String = (0..40_000u64)
        .map(|number| format!("{:x}\n", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        .collect();
    for (path, text) in [
        (run.plan(), "{}"),
        (run.history(), noise.as_str()),
        (run.binary_history(), "bytes"),
        (run.verdict(), "{}"),
    ] {
        fs::write(path, text).unwrap();
    }
    let node = run.node("n1");
    node.create().unwrap();
    fs::write(node.trace(), "a trace").unwrap();
    fs::write(node.root().join("data.tar.gz"), "as a campaign keeps it").unwrap();
    fs::write(node.data().join("wal"), "much data").unwrap();
    let file = home.path().join("run.tar.gz");
    let bytes = pack(&run, None, &file).unwrap().bytes;
    assert_eq!(bytes, fs::metadata(&file).unwrap().len());
    (home, run, file)
}

#[test]
fn a_run_is_packed_without_the_data_directories_of_its_nodes() {
    let (home, run, file) = packed_run();
    assert!(is_packed(&file));
    assert!(!is_packed(&run.history()));
    let out = home.path().join("elsewhere");
    let unpacked = unpack(&file, &out).unwrap();
    assert_eq!(unpacked.problems, Vec::<String>::new());
    assert_eq!(unpacked.run_dir.name(), run.name());
    let assert_same = |path_of: fn(&RunDirectory) -> PathBuf| {
        assert_eq!(fs::read(path_of(&run)).unwrap(), fs::read(path_of(&unpacked.run_dir)).unwrap());
    };
    assert_same(RunDirectory::history);
    assert_same(|run| run.node("n1").trace());
    assert!(
        !unpacked.run_dir.node("n1").data().exists() && !unpacked.run_dir.binary_history().exists()
    );
    assert!(!unpacked.run_dir.node("n1").root().join("data.tar.gz").exists());
    assert_eq!(unpack(&file, &out).unwrap().run_dir, unpacked.run_dir, "it is there already");
}

#[test]
fn a_truncated_archive_is_unpacked_as_far_as_possible() {
    let (home, run, file) = packed_run();
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
    let unpacked = unpack(&file, &home.path().join("elsewhere")).unwrap();
    let faults = unpacked.problems.join("\n");
    let missing = "missing: nodes/n1/trace.jsonl";
    for expected in ["truncated or corrupt", "truncated: history.jsonl", missing] {
        assert!(faults.contains(expected), "{expected}: {faults}");
    }
    let (all, part) = (fs::read(run.history()).unwrap(), unpacked.run_dir.history());
    let part = fs::read(part).unwrap();
    assert!(part.len() > 1_000 && all.starts_with(&part));
    fs::write(&file, &bytes[..40]).unwrap();
    assert!(!is_packed(&file));
}

/// Writes a gzipped tar archive of `entries`, each a path, a type and a content or link target.
fn write_archive(file: &Path, entries: &[(&str, EntryType, &str)]) {
    let mut archive =
        Builder::new(GzEncoder::new(fs::File::create(file).unwrap(), Compression::fast()));
    for (path, kind, text) in entries {
        let mut header = Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_size(if kind.is_file() { text.len() as u64 } else { 0 });
        // The name is set directly, because the `tar` crate refuses to write unsafe paths.
        header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
        if !kind.is_file() {
            header.as_gnu_mut().unwrap().linkname[..text.len()].copy_from_slice(text.as_bytes());
        }
        header.set_cksum();
        archive.append(&header, if kind.is_file() { text.as_bytes() } else { b"" }).unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap().flush().unwrap();
}

#[test]
fn nothing_is_written_outside_the_output_directory() {
    let home = tempfile::tempdir().unwrap();
    let (file, out) = (home.path().join("evil.tar.gz"), home.path().join("deep/results"));
    write_archive(
        &file,
        &[
            ("run/plan.json", EntryType::Regular, "{}"),
            ("../../escaped", EntryType::Regular, "x"),
            ("run/../../escaped", EntryType::Regular, "x"),
            ("/tmp/squall-escaped", EntryType::Regular, "x"),
            ("run/door", EntryType::Symlink, "../.."),
            ("run/door/escaped", EntryType::Regular, "x"),
            ("alone", EntryType::Regular, "x"),
        ],
    );
    let unpacked = unpack(&file, &out).unwrap();
    assert_eq!(unpacked.problems.len(), 5, "{:?}", unpacked.problems);
    assert!(!home.path().join("escaped").exists() && !home.path().join("deep/escaped").exists());
    assert!(!Path::new("/tmp/squall-escaped").exists());
    let at_home: Vec<_> = fs::read_dir(home.path()).unwrap().flatten().collect();
    assert_eq!(at_home.len(), 2, "the archive and the results: {at_home:?}");
    assert!(unpacked.run_dir.root().join("door").is_dir(), "a folder, not the link");
}

#[test]
fn altered_newer_and_unrelated_archives_are_reported() {
    let (home, _, file) = packed_run();
    let mut tar = Vec::new();
    GzDecoder::new(fs::File::open(&file).unwrap()).read_to_end(&mut tar).unwrap();
    let offset = tar.windows(7).position(|bytes| bytes == b"a trace").unwrap();
    tar[offset] = b'b';
    let save = |tar: &[u8]| {
        let mut file = GzEncoder::new(fs::File::create(&file).unwrap(), Compression::fast());
        file.write_all(tar).unwrap();
        file.finish().unwrap();
    };
    save(&tar);
    let out = home.path().join("elsewhere");
    let unpacked = unpack(&file, &out).unwrap();
    assert_eq!(unpacked.problems, ["altered: nodes/n1/trace.jsonl"]);

    let list = r#"{"squall_pack": 9, "run": "r", "files": []}"#;
    write_archive(&file, &[("r/pack.json", EntryType::Regular, list)]);
    let newer = unpack(&file, &out).unwrap_err();
    assert!(newer.to_string().contains("a newer version of Squall (format 9"), "{newer:#}");
    write_archive(&file, &[("photos/cat.jpg", EntryType::Regular, "a cat")]);
    let unrelated = unpack(&file, &out).unwrap_err();
    assert_eq!(code_for_error(&unrelated), USAGE);
    assert!(unrelated.to_string().contains("neither a plan nor a history"), "{unrelated:#}");
    assert_eq!(fs::read_dir(&out).unwrap().count(), 1, "nothing else is left there");
}

#[test]
fn unreadable_entries_are_skipped_unless_the_run_needs_them() {
    use std::os::unix::fs::PermissionsExt;
    let (_home, run, file) = packed_run();
    let node = run.node("n1");
    let locked = [node.root().join("written/work/work"), node.root().join("locked")];
    locked.iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
    let set_mode = |path: &PathBuf, mode| {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    };
    locked.iter().for_each(|dir| set_mode(dir, 0));
    // Drop root's ability to read any file. Capabilities are per thread.
    let mut sets = rustix::thread::capabilities(None).unwrap();
    sets.effective = rustix::thread::CapabilitySet::empty();
    rustix::thread::set_capabilities(None, sets).unwrap();
    let written = pack(&run, None, &file).unwrap();
    let skipped: Vec<_> = written.omitted.iter().map(|(name, _)| name).collect();
    assert_eq!(skipped, [Path::new("nodes/n1/locked")]);
    set_mode(&run.history(), 0);
    let error = pack(&run, None, &file).unwrap_err();
    assert!(format!("{error:#}").contains("history.jsonl"), "{error:#}");
    locked.iter().for_each(|dir| set_mode(dir, 0o700));
}
