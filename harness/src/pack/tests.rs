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
use crate::exit::{USAGE, of_error};
use crate::results::RunFolder;

/// Creates and packs a run with a long history that compresses poorly.
fn packed() -> (TempDir, RunFolder, PathBuf) {
    let home = tempfile::tempdir().unwrap();
    let folder = RunFolder::create(&home.path().join("results"), "raft", 7).unwrap();
    let noise: String = (0..40_000u64)
        .map(|number| format!("{:x}\n", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        .collect();
    for (path, text) in [
        (folder.plan(), "{}"),
        (folder.history(), noise.as_str()),
        (folder.binary_history(), "bytes"),
        (folder.verdict(), "{}"),
    ] {
        fs::write(path, text).unwrap();
    }
    let node = folder.node("n1");
    node.create().unwrap();
    fs::write(node.trace(), "a trace").unwrap();
    fs::write(node.data().join("wal"), "much data").unwrap();
    let file = home.path().join("run.tar.gz");
    let bytes = pack(&folder, &file).unwrap();
    assert_eq!(bytes, fs::metadata(&file).unwrap().len());
    (home, folder, file)
}

#[test]
fn a_run_travels_without_the_data_of_its_nodes() {
    let (home, folder, file) = packed();
    assert!(is_packed(&file));
    assert!(!is_packed(&folder.history()));
    let out = home.path().join("elsewhere");
    let there = unpack(&file, &out).unwrap();
    assert_eq!(there.faults, Vec::<String>::new());
    assert_eq!(there.folder.name(), folder.name());
    let same = |of: fn(&RunFolder) -> PathBuf| {
        assert_eq!(fs::read(of(&folder)).unwrap(), fs::read(of(&there.folder)).unwrap());
    };
    same(RunFolder::history);
    same(|folder| folder.node("n1").trace());
    assert!(!there.folder.node("n1").data().exists() && !there.folder.binary_history().exists());
    assert_eq!(unpack(&file, &out).unwrap().folder, there.folder, "it is there already");
}

#[test]
fn of_a_file_that_was_cut_off_the_first_part_is_used() {
    let (home, folder, file) = packed();
    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..whole.len() / 2]).unwrap();
    let there = unpack(&file, &home.path().join("elsewhere")).unwrap();
    let faults = there.faults.join("\n");
    let missing = "missing: nodes/n1/trace.jsonl";
    for words in ["truncated or corrupt", "truncated: history.jsonl", missing] {
        assert!(faults.contains(words), "{words}: {faults}");
    }
    let (all, part) = (fs::read(folder.history()).unwrap(), there.folder.history());
    let part = fs::read(part).unwrap();
    assert!(part.len() > 1_000 && all.starts_with(&part));
    fs::write(&file, &whole[..40]).unwrap();
    assert!(!is_packed(&file));
}

/// Writes a gzipped tar archive of `entries`, each a path, a type and a content or link target.
fn archive(at: &Path, entries: &[(&str, EntryType, &str)]) {
    let mut archive =
        Builder::new(GzEncoder::new(fs::File::create(at).unwrap(), Compression::fast()));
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
fn nothing_is_written_outside_of_the_folder() {
    let home = tempfile::tempdir().unwrap();
    let (file, out) = (home.path().join("evil.tar.gz"), home.path().join("deep/results"));
    archive(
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
    let there = unpack(&file, &out).unwrap();
    assert_eq!(there.faults.len(), 5, "{:?}", there.faults);
    assert!(!home.path().join("escaped").exists() && !home.path().join("deep/escaped").exists());
    assert!(!Path::new("/tmp/squall-escaped").exists());
    let at_home: Vec<_> = fs::read_dir(home.path()).unwrap().flatten().collect();
    assert_eq!(at_home.len(), 2, "the archive and the results: {at_home:?}");
    assert!(there.folder.root().join("door").is_dir(), "a folder, not the link");
}

#[test]
fn what_was_altered_or_made_by_others_is_said() {
    let (home, _, file) = packed();
    let mut tar = Vec::new();
    GzDecoder::new(fs::File::open(&file).unwrap()).read_to_end(&mut tar).unwrap();
    let place = tar.windows(7).position(|bytes| bytes == b"a trace").unwrap();
    tar[place] = b'b';
    let save = |tar: &[u8]| {
        let mut file = GzEncoder::new(fs::File::create(&file).unwrap(), Compression::fast());
        file.write_all(tar).unwrap();
        file.finish().unwrap();
    };
    save(&tar);
    let out = home.path().join("elsewhere");
    let there = unpack(&file, &out).unwrap();
    assert_eq!(there.faults, ["altered: nodes/n1/trace.jsonl"]);

    let list = r#"{"squall_pack": 9, "run": "r", "files": []}"#;
    archive(&file, &[("r/pack.json", EntryType::Regular, list)]);
    let newer = unpack(&file, &out).unwrap_err();
    assert!(newer.to_string().contains("a newer version of Squall (format 9"), "{newer:#}");
    archive(&file, &[("photos/cat.jpg", EntryType::Regular, "a cat")]);
    let foreign = unpack(&file, &out).unwrap_err();
    assert_eq!(of_error(&foreign), USAGE);
    assert!(foreign.to_string().contains("neither a plan nor a history"), "{foreign:#}");
    assert_eq!(fs::read_dir(&out).unwrap().count(), 1, "nothing else is left there");
}
