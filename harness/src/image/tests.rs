//! Tests of container images: every layout and compression, invalid images, and cache eviction.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

#[path = "../../tests/common/images.rs"]
#[allow(dead_code, unreachable_pub, reason = "other tests use the rest")]
mod images;

use images::Part::{File as Bytes, Folder, Link, Name};
use images::{layer, machine, save, save_oci};

/// A temporary directory for image archives, with a cache for the unpacked images.
struct Place {
    folder: TempDir,
    cache: Cache,
}

impl Place {
    fn new() -> Place {
        Place::with_cache_of(1_000_000)
    }

    fn with_cache_of(bytes: u64) -> Place {
        let folder = tempfile::tempdir().unwrap();
        let cache = folder.path().join("cache");
        std::fs::create_dir(&cache).unwrap();
        Place { folder, cache: Cache::of(cache, bytes) }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn find(&self, name: &str) -> Result<Unpacked> {
        find(&self.cache, name, self.folder.path())
    }

    /// Asserts that an image with these entries is rejected, and returns the error message.
    fn refusal(&self, parts: &[(&str, u32, u64, images::Part<'_>)]) -> String {
        save(&self.at("it.tar"), &[layer(parts)], machine(), &json!({}), <[u8]>::to_vec);
        let error = self.find("it.tar").expect_err("it cannot be used");
        assert!(error.is::<UsageError>(), "{error:?}");
        assert_eq!(self.cached(), [] as [String; 0], "nothing is left of it");
        error.to_string()
    }

    fn cached(&self) -> Vec<String> {
        let names = std::fs::read_dir(self.at("cache")).unwrap();
        let mut names: Vec<_> =
            names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }
}

/// A function that compresses a layer.
type Pack = fn(&[u8]) -> Vec<u8>;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(bytes).unwrap();
    packed.finish().unwrap()
}

/// Wraps `bytes` in a Zstandard frame of uncompressed blocks (RFC 8878).
fn zstd(bytes: &[u8]) -> Vec<u8> {
    let mut packed = ZSTD.to_vec();
    // Frame header: no content size, and a window of 128 KiB.
    packed.extend([0x00, 0x38]);
    let blocks = bytes.chunks(100_000);
    let last = blocks.len() - 1;
    for (place, block) in blocks.enumerate() {
        let header = (block.len() as u32) << 3 | u32::from(place == last);
        packed.extend(&header.to_le_bytes()[..3]);
        packed.extend(block);
    }
    packed
}

fn layers() -> [Vec<u8>; 2] {
    let lower = layer(&[
        ("./", 0o755, 0, Folder),
        ("etc/one", 0o644, 0, Bytes(b"one")),
        ("etc/gone", 0o644, 0, Bytes(b"x")),
        ("old/deep/file", 0o644, 0, Bytes(b"x")),
        ("usr/lib", 0o755, 0, Folder),
        ("lib", 0o777, 0, Link("usr/lib")),
        ("conf", 0o777, 0, Link("/etc")),
        ("data", 0o700, 999, Folder),
        ("su", 0o4755, 0, Bytes(b"#!")),
    ]);
    let upper = layer(&[
        ("etc/.wh.gone", 0o644, 0, Bytes(b"")),
        ("old/new", 0o644, 0, Bytes(b"new")),
        ("old/.wh..wh..opq", 0o644, 0, Bytes(b"")),
        ("etc/two", 0o644, 0, Name("etc/one")),
        ("lib/code", 0o644, 0, Bytes(b"code")),
        ("conf/three", 0o644, 0, Bytes(b"three")),
    ]);
    [lower, upper]
}

fn config() -> Value {
    json!({
        "Env": ["PATH=/bin"], "Entrypoint": ["/entry"], "Cmd": null, "User": "999",
        "WorkingDir": "/data", "Volumes": { "/data": {} }, "ExposedPorts": { "8080/tcp": {} },
    })
}

#[test]
fn the_cache_removes_only_its_own_and_only_for_what_may_fit() {
    let place = Place::with_cache_of(40_000);
    let save_one = |name: &str, bytes: usize| {
        let files = layer(&[("file", 0o4755, 0, Bytes(&vec![1; bytes]))]);
        save(&place.at(name), &[files], machine(), &json!({}), <[u8]>::to_vec);
    };
    std::fs::create_dir_all(place.at("cache/holiday")).unwrap();
    std::fs::create_dir_all(place.at("cache/draft.new")).unwrap();
    save_one("first.tar", 25_000);
    let first = place.find("first.tar").unwrap().folder;
    assert_eq!(first.metadata().unwrap().mode() & 0o077, 0, "others do not reach its programs");
    cache::forget_all_in(&place.at("cache"));
    save_one("large.tar", 50_000);
    assert!(
        place.find("large.tar").unwrap_err().to_string().contains("exceed the cache size limit")
    );
    assert!(first.is_dir());
    save_one("second.tar", 26_000);
    place.find("second.tar").unwrap();
    assert!(!first.exists());
    assert!(place.at("cache/holiday").is_dir() && place.at("cache/draft.new").is_dir());
}

/// Maps every path below `root` to its content, its link target or `folder`.
fn files(root: &Path) -> BTreeMap<String, String> {
    let (mut found, mut left) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(folder) = left.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let data = path.symlink_metadata().unwrap();
            let what = if data.is_dir() {
                left.push(path.clone());
                "folder".into()
            } else if data.is_symlink() {
                format!("-> {}", std::fs::read_link(&path).unwrap().display())
            } else {
                std::fs::read_to_string(&path).unwrap()
            };
            found.insert(path.strip_prefix(root).unwrap().display().to_string(), what);
        }
    }
    found
}

#[test]
fn every_layout_and_compression_gives_the_same_files() {
    let place = Place::new();
    let packs: [(&str, Pack); 3] = [("plain", <[u8]>::to_vec), ("gz", gzip), ("zstd", zstd)];
    let mut names = Vec::new();
    for (name, pack) in packs {
        let (file, folder) = (format!("{name}.tar"), format!("{name}-oci"));
        save(&place.at(&file), &layers(), machine(), &config(), pack);
        save_oci(&place.at(&folder), &layers(), machine(), &config(), pack);
        names.extend([file, folder]);
    }
    let whole = std::fs::read(place.at("plain.tar")).unwrap();
    std::fs::write(place.at("whole.tar.gz"), gzip(&whole)).unwrap();
    std::fs::write(place.at("whole.tar.zst"), zstd(&whole)).unwrap();
    names.extend(["whole.tar.gz".into(), "whole.tar.zst".into()]);
    for name in names {
        assert!(looks_like_one(&place.at(&name)), "{name}");
        let unpacked = place.find(&name).expect("it is an image");
        let found = files(&unpacked.root());
        let found: Vec<String> =
            found.iter().map(|(path, what)| format!("{path} {what}")).collect();
        let expected = [
            "conf -> /etc",
            "data folder",
            "etc folder",
            "etc/one one",
            "etc/three three",
            "etc/two one",
            "lib -> usr/lib",
            "old folder",
            "old/new new",
            "su #!",
            "usr folder",
            "usr/lib folder",
            "usr/lib/code code",
        ];
        assert_eq!(found, expected, "{name}");
        let data = |path: &str| unpacked.root().join(path).metadata().unwrap();
        assert_eq!(data("etc/one").nlink(), 2);
        if rustix::process::geteuid().is_root() {
            assert_eq!((data("data").uid(), data("data").mode() & 0o7777), (999, 0o700));
            assert_eq!(data("su").permissions().mode() & 0o7777, 0o4755);
        }
        let config = unpacked.image.config;
        assert_eq!((config.entry_point, config.command), (vec!["/entry".into()], vec![]));
        assert_eq!((config.ports, config.volumes), (vec![8080], vec!["/data".into()]));
        std::fs::remove_dir_all(place.at("cache")).unwrap();
        std::fs::create_dir(place.at("cache")).unwrap();
    }
}

#[test]
fn what_leads_outside_is_refused_and_writes_nothing() {
    let place = Place::new();
    let outside = "the path points outside";
    let said = place.refusal(&[("../evil", 0o644, 0, Bytes(b"x"))]);
    assert!(said.contains("`../evil`") && said.contains(outside), "{said}");
    let said = place.refusal(&[("a", 0o644, 0, Name("../../../etc/passwd"))]);
    assert!(said.contains(outside), "{said}");
    let said = place.refusal(&[(".wh...", 0o644, 0, Bytes(b""))]);
    assert!(said.contains("does not name the file to delete"), "{said}");
    // Symlinks are resolved relative to the image's root, as the nodes will resolve them.
    let target = place.at("target");
    std::fs::create_dir(&target).unwrap();
    let target = target.display().to_string();
    place.refusal(&[("a", 0o777, 0, Link(&target)), ("a/evil", 0o644, 0, Bytes(b"x"))]);
    assert_eq!(std::fs::read_dir(place.at("target")).unwrap().count(), 0);
    assert!(!place.at("evil").exists() && !place.at("cache/evil").exists());
}

#[test]
fn a_file_that_is_not_an_image_for_this_machine_is_refused_with_the_cause() {
    let place = Place::new();
    let spoil = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        bytes[600] ^= 1;
        bytes
    };
    save(&place.at("damaged.tar"), &layers(), machine(), &json!({}), spoil);
    save(&place.at("other.tar"), &layers(), "riscv64", &json!({}), <[u8]>::to_vec);
    save_oci(&place.at("other"), &layers(), "riscv64", &json!({}), <[u8]>::to_vec);
    std::fs::write(place.at("text.tar"), "hello").unwrap();
    std::fs::write(place.at("empty.tar"), layer(&[("a", 0o644, 0, Bytes(b"a"))])).unwrap();
    let whole = std::fs::read(place.at("other.tar")).unwrap();
    std::fs::write(place.at("cut.tar"), &whole[..700]).unwrap();
    for (name, cause) in [
        ("damaged.tar", "does not match its hash"),
        ("other.tar", "is built for riscv64"),
        ("other", "--platform linux/"),
        ("text.tar", "not a tar archive"),
        ("empty.tar", "not a saved image"),
        ("cut.tar", "not a"),
        ("missing.tar", "the file does not exist"),
        ("-rm", "the file does not exist"),
    ] {
        let error = place.find(name).expect_err("it cannot be used").to_string();
        assert!(error.starts_with(&format!("image {name}: ")) && error.contains(cause), "{error}");
    }
    assert_eq!(place.cached(), [] as [String; 0]);
}

/// Saves an image called `name` that contains one file of `bytes` bytes.
fn sized(place: &Place, name: &str, bytes: usize) {
    let file = vec![name.as_bytes()[0]; bytes];
    let files = layer(&[("file", 0o644, 0, Bytes(&file))]);
    save(&place.at(name), &[files], machine(), &json!({}), <[u8]>::to_vec);
}

#[test]
fn the_image_whose_last_use_is_longest_ago_makes_room_and_one_in_use_stays() {
    let place = Place::with_cache_of(200_000);
    for name in ["a.tar", "b.tar", "c.tar"] {
        sized(&place, name, 60_000);
    }
    sized(&place, "large.tar", 300_000);
    let a = place.find("a.tar").unwrap();
    let b = place.find("b.tar").unwrap();
    // Both cached images are in use, so neither can be evicted.
    let c = place.find("c.tar").unwrap();
    assert!(a.folder.is_dir() && b.folder.is_dir() && c.folder.is_dir());
    super::super::cache::forget_all_in(&place.at("cache"));
    assert_eq!(place.find("a.tar").unwrap(), a, "it is not unpacked again");
    super::super::cache::forget_all_in(&place.at("cache"));
    sized(&place, "d.tar", 60_000);
    let d = place.find("d.tar").unwrap();
    assert!(!b.folder.exists() && a.folder.is_dir() && d.folder.is_dir());
    let error = place.find("large.tar").unwrap_err();
    assert!(error.to_string().contains("exceed the cache size limit"), "{error}");
    let hint = error.downcast_ref::<UsageError>().unwrap().hint();
    assert!(hint.contains("SQUALL_CACHE_GB="), "{hint}");
}

#[test]
fn what_a_killed_process_left_is_removed_and_never_used() {
    let place = Place::new();
    sized(&place, "a.tar", 10);
    sized(&place, "b.tar", 10);
    let a = place.find("a.tar").unwrap();
    super::super::cache::forget_all_in(&place.at("cache"));
    // Simulates a process that was killed before it renamed the directory into place.
    let half = a.folder.with_extension("new");
    std::fs::rename(&a.folder, &half).unwrap();
    std::fs::write(half.join("root/file"), "half").unwrap();
    place.find("b.tar").unwrap();
    assert!(!half.exists());
    let again = place.find("a.tar").unwrap();
    assert_eq!(std::fs::read(again.root().join("file")).unwrap(), b"aaaaaaaaaa");
}

#[test]
fn a_word_is_an_image_if_it_has_a_tag_or_an_archive_stands_there() {
    for word in ["mystore:dev", "host:5000/team/store:1.2", "store@sha256:ab"] {
        assert!(looks_like_one(Path::new(word)), "{word}");
    }
    for word in ["/bin/sh", "mystore", "./mystore:dev", "--rm:x", "/bin"] {
        assert!(!looks_like_one(Path::new(word)), "{word}");
    }
}
