//! Tests of container images: every layout and compression, invalid images, and cache eviction.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

#[path = "../../../tests/common/images.rs"]
#[allow(dead_code, unreachable_pub, reason = "other tests use the rest")]
mod images;

use images::TestLayerEntry::{Directory, File as Bytes, HardLink, Symlink};
use images::{build_layer, host_architecture, save_docker_archive, save_oci};

/// A temporary directory for image archives, with a cache for the unpacked images.
struct ImageFixture {
    dir: TempDir,
    cache: ArtifactCache,
}

impl ImageFixture {
    fn new() -> ImageFixture {
        ImageFixture::with_cache_size(1_000_000)
    }

    fn with_cache_size(bytes: u64) -> ImageFixture {
        let dir = tempfile::tempdir().unwrap();
        let cache = dir.path().join("cache");
        std::fs::create_dir(&cache).unwrap();
        ImageFixture { dir, cache: ArtifactCache::new(cache, bytes) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn find_image(&self, name: &str) -> Result<CachedImage> {
        resolve_image(&self.cache, name, self.dir.path())
    }

    /// Asserts that an image with these entries is rejected, and returns the error message.
    fn rejection_message(
        &self,
        entries: &[(&str, u32, u64, images::TestLayerEntry<'_>)],
    ) -> String {
        save_docker_archive(
            &self.path("it.tar"),
            &[build_layer(entries)],
            host_architecture(),
            &json!({}),
            <[u8]>::to_vec,
        );
        let error = self.find_image("it.tar").expect_err("it cannot be used");
        assert!(error.is::<UsageError>(), "{error:?}");
        assert_eq!(self.cache_entries(), [] as [String; 0], "nothing is left of it");
        error.to_string()
    }

    fn cache_entries(&self) -> Vec<String> {
        let names = std::fs::read_dir(self.path("cache")).unwrap();
        let mut names: Vec<_> =
            names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }
}

/// A function that compresses a layer.
type CompressFn = fn(&[u8]) -> Vec<u8>;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(bytes).unwrap();
    packed.finish().unwrap()
}

/// Wraps `bytes` in a Zstandard frame of uncompressed blocks (RFC 8878).
fn zstd(bytes: &[u8]) -> Vec<u8> {
    let mut packed = vec![0x28, 0xb5, 0x2f, 0xfd];
    // Frame header: no content size, and a window of 128 KiB.
    packed.extend([0x00, 0x38]);
    let blocks = bytes.chunks(100_000);
    let last = blocks.len() - 1;
    for (index, block) in blocks.enumerate() {
        let header = (block.len() as u32) << 3 | u32::from(index == last);
        packed.extend(&header.to_le_bytes()[..3]);
        packed.extend(block);
    }
    packed
}

/// Compresses `bytes` as `zstd:chunked` does: in many frames, some empty and some skippable.
fn chunked_zstd(bytes: &[u8]) -> Vec<u8> {
    let skippable = [0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, b't', b'o', b'c'];
    let empty = [0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x38, 1, 0, 0];
    let frames =
        bytes.chunks(700).flat_map(|chunk| [&skippable, &empty[..], &zstd(chunk)].concat());
    frames.chain(skippable).collect()
}

fn multi_member_gzip(bytes: &[u8]) -> Vec<u8> {
    bytes.chunks(700).flat_map(gzip).collect()
}

fn sample_layers() -> [Vec<u8>; 2] {
    let lower = build_layer(&[
        ("./", 0o755, 0, Directory),
        ("etc/one", 0o644, 0, Bytes(b"one")),
        ("etc/gone", 0o644, 0, Bytes(b"x")),
        ("old/deep/file", 0o644, 0, Bytes(b"x")),
        ("usr/lib", 0o755, 0, Directory),
        ("lib", 0o777, 0, Symlink("usr/lib")),
        ("conf", 0o777, 0, Symlink("/etc")),
        ("data", 0o700, 999, Directory),
        ("su", 0o4755, 0, Bytes(b"#!")),
    ]);
    let upper = build_layer(&[
        ("etc/.wh.gone", 0o644, 0, Bytes(b"")),
        ("old/new", 0o644, 0, Bytes(b"new")),
        ("old/.wh..wh..opq", 0o644, 0, Bytes(b"")),
        ("etc/two", 0o644, 0, HardLink("etc/one")),
        ("lib/code", 0o644, 0, Bytes(b"code")),
        ("conf/three", 0o644, 0, Bytes(b"three")),
    ]);
    [lower, upper]
}

fn sample_config() -> Value {
    json!({
        "Env": ["PATH=/bin"], "Entrypoint": ["/entry"], "Cmd": null, "User": "999",
        "WorkingDir": "/data", "Volumes": { "/data": {} }, "ExposedPorts": { "8080/tcp": {} },
    })
}

#[test]
fn the_cache_evicts_only_its_own_entries_and_only_for_an_image_that_fits() {
    let fixture = ImageFixture::with_cache_size(40_000);
    let save_one = |name: &str, bytes: usize| {
        let files = build_layer(&[("file", 0o4755, 0, Bytes(&vec![1; bytes]))]);
        save_docker_archive(
            &fixture.path(name),
            &[files],
            host_architecture(),
            &json!({}),
            <[u8]>::to_vec,
        );
    };
    std::fs::create_dir_all(fixture.path("cache/holiday")).unwrap();
    std::fs::create_dir_all(fixture.path("cache/draft.new")).unwrap();
    save_one("first.tar", 25_000);
    let first = fixture.find_image("first.tar").unwrap().dir;
    assert_eq!(first.metadata().unwrap().mode() & 0o077, 0, "others do not reach its programs");
    cache::release_locks_in(&fixture.path("cache"));
    save_one("large.tar", 50_000);
    assert!(
        fixture
            .find_image("large.tar")
            .unwrap_err()
            .to_string()
            .contains("exceed the cache size limit")
    );
    assert!(first.is_dir());
    save_one("second.tar", 26_000);
    fixture.find_image("second.tar").unwrap();
    assert!(!first.exists());
    assert!(fixture.path("cache/holiday").is_dir() && fixture.path("cache/draft.new").is_dir());
}

/// Maps every path below `root` to its content, its link target or `folder`.
fn list_files(root: &Path) -> BTreeMap<String, String> {
    let (mut found, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let metadata = path.symlink_metadata().unwrap();
            let description = if metadata.is_dir() {
                pending.push(path.clone());
                "folder".into()
            } else if metadata.is_symlink() {
                format!("-> {}", std::fs::read_link(&path).unwrap().display())
            } else {
                std::fs::read_to_string(&path).unwrap()
            };
            found.insert(path.strip_prefix(root).unwrap().display().to_string(), description);
        }
    }
    found
}

#[test]
fn every_layout_and_compression_gives_the_same_files() {
    let fixture = ImageFixture::new();
    let compressors: [(&str, CompressFn); 5] = [
        ("plain", <[u8]>::to_vec),
        ("gz", gzip),
        ("members", multi_member_gzip),
        ("zstd", zstd),
        ("chunked", chunked_zstd),
    ];
    let mut names = Vec::new();
    for (name, compress) in compressors {
        let (file, dir) = (format!("{name}.tar"), format!("{name}-oci"));
        save_docker_archive(
            &fixture.path(&file),
            &sample_layers(),
            host_architecture(),
            &sample_config(),
            compress,
        );
        save_oci(
            &fixture.path(&dir),
            &sample_layers(),
            host_architecture(),
            &sample_config(),
            compress,
        );
        names.extend([file, dir]);
    }
    let archive = std::fs::read(fixture.path("plain.tar")).unwrap();
    std::fs::write(fixture.path("whole.tar.gz"), gzip(&archive)).unwrap();
    std::fs::write(fixture.path("whole.tar.zst"), chunked_zstd(&archive)).unwrap();
    names.extend(["whole.tar.gz".into(), "whole.tar.zst".into()]);
    for name in names {
        assert!(is_image_reference(&fixture.path(&name)), "{name}");
        let unpacked = fixture.find_image(&name).expect("it is an image");
        let found = list_files(&unpacked.root());
        let found: Vec<String> =
            found.iter().map(|(path, description)| format!("{path} {description}")).collect();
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
        std::fs::remove_dir_all(fixture.path("cache")).unwrap();
        std::fs::create_dir(fixture.path("cache")).unwrap();
    }
}

#[test]
fn a_path_that_escapes_the_root_is_rejected_and_writes_nothing() {
    let fixture = ImageFixture::new();
    let outside = "the path points outside";
    let message = fixture.rejection_message(&[("../evil", 0o644, 0, Bytes(b"x"))]);
    assert!(message.contains("`../evil`") && message.contains(outside), "{message}");
    let message = fixture.rejection_message(&[("a", 0o644, 0, HardLink("../../../etc/passwd"))]);
    assert!(message.contains(outside), "{message}");
    let message = fixture.rejection_message(&[(".wh...", 0o644, 0, Bytes(b""))]);
    assert!(message.contains("does not name the file to delete"), "{message}");
    // Symlinks are resolved relative to the image's root, as the nodes will resolve them.
    let target = fixture.path("target");
    std::fs::create_dir(&target).unwrap();
    let target = target.display().to_string();
    fixture
        .rejection_message(&[("a", 0o777, 0, Symlink(&target)), ("a/evil", 0o644, 0, Bytes(b"x"))]);
    assert_eq!(std::fs::read_dir(fixture.path("target")).unwrap().count(), 0);
    assert!(!fixture.path("evil").exists() && !fixture.path("cache/evil").exists());
}

#[test]
fn a_file_that_is_not_an_image_for_this_machine_is_refused_with_the_cause() {
    let fixture = ImageFixture::new();
    let corrupt = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        bytes[600] ^= 1;
        bytes
    };
    save_docker_archive(
        &fixture.path("damaged.tar"),
        &sample_layers(),
        host_architecture(),
        &json!({}),
        corrupt,
    );
    save_docker_archive(
        &fixture.path("other.tar"),
        &sample_layers(),
        "riscv64",
        &json!({}),
        <[u8]>::to_vec,
    );
    save_oci(&fixture.path("other"), &sample_layers(), "riscv64", &json!({}), <[u8]>::to_vec);
    std::fs::write(fixture.path("text.tar"), "hello").unwrap();
    std::fs::write(fixture.path("empty.tar"), build_layer(&[("a", 0o644, 0, Bytes(b"a"))]))
        .unwrap();
    let archive = std::fs::read(fixture.path("other.tar")).unwrap();
    std::fs::write(fixture.path("cut.tar"), &archive[..700]).unwrap();
    std::fs::write(fixture.path("it.tar.xz"), b"\xfd7zXZ\0\0\x04").unwrap();
    for (name, cause) in [
        ("it.tar.xz", "compressed with xz"),
        ("damaged.tar", "does not match its hash"),
        ("other.tar", "is built for riscv64"),
        ("other", "--platform linux/"),
        ("text.tar", "not a tar archive"),
        ("empty.tar", "not a saved image"),
        ("cut.tar", "not a"),
        ("missing.tar", "the file does not exist"),
        ("-rm", "the file does not exist"),
    ] {
        let error = fixture.find_image(name).expect_err("it cannot be used").to_string();
        assert!(error.starts_with(&format!("image {name}: ")) && error.contains(cause), "{error}");
    }
    assert_eq!(fixture.cache_entries(), [] as [String; 0]);
}

/// Saves an image called `name` that contains one file of `bytes` bytes.
fn save_image_of_size(fixture: &ImageFixture, name: &str, bytes: usize) {
    let file = vec![name.as_bytes()[0]; bytes];
    let files = build_layer(&[("file", 0o644, 0, Bytes(&file))]);
    save_docker_archive(
        &fixture.path(name),
        &[files],
        host_architecture(),
        &json!({}),
        <[u8]>::to_vec,
    );
}

#[test]
fn the_least_recently_used_image_is_evicted_unless_it_is_in_use() {
    let fixture = ImageFixture::with_cache_size(200_000);
    for name in ["a.tar", "b.tar", "c.tar"] {
        save_image_of_size(&fixture, name, 60_000);
    }
    save_image_of_size(&fixture, "large.tar", 300_000);
    let a = fixture.find_image("a.tar").unwrap();
    let b = fixture.find_image("b.tar").unwrap();
    // Both cached images are in use, so neither can be evicted.
    let c = fixture.find_image("c.tar").unwrap();
    assert!(a.dir.is_dir() && b.dir.is_dir() && c.dir.is_dir());
    super::super::cache::release_locks_in(&fixture.path("cache"));
    assert_eq!(fixture.find_image("a.tar").unwrap(), a, "it is not unpacked again");
    super::super::cache::release_locks_in(&fixture.path("cache"));
    save_image_of_size(&fixture, "d.tar", 60_000);
    let d = fixture.find_image("d.tar").unwrap();
    assert!(!b.dir.exists() && a.dir.is_dir() && d.dir.is_dir());
    let error = fixture.find_image("large.tar").unwrap_err();
    assert!(error.to_string().contains("exceed the cache size limit"), "{error}");
    let hint = error.downcast_ref::<UsageError>().unwrap().hint();
    assert!(hint.contains("SQUALL_CACHE_GB="), "{hint}");
}

#[test]
fn a_partly_unpacked_image_is_removed_and_never_used() {
    let fixture = ImageFixture::new();
    save_image_of_size(&fixture, "a.tar", 10);
    save_image_of_size(&fixture, "b.tar", 10);
    let a = fixture.find_image("a.tar").unwrap();
    super::super::cache::release_locks_in(&fixture.path("cache"));
    // Simulates a process that was killed before it renamed the directory into place.
    let half = a.dir.with_extension("new");
    std::fs::rename(&a.dir, &half).unwrap();
    std::fs::write(half.join("root/file"), "half").unwrap();
    fixture.find_image("b.tar").unwrap();
    assert!(!half.exists());
    let again = fixture.find_image("a.tar").unwrap();
    assert_eq!(std::fs::read(again.root().join("file")).unwrap(), b"aaaaaaaaaa");
}

#[test]
fn an_argument_is_an_image_if_it_has_a_tag_or_names_an_archive() {
    for arg in ["mystore:dev", "host:5000/team/store:1.2", "store@sha256:ab"] {
        assert!(is_image_reference(Path::new(arg)), "{arg}");
    }
    for arg in ["/bin/sh", "mystore", "./mystore:dev", "--rm:x", "/bin"] {
        assert!(!is_image_reference(Path::new(arg)), "{arg}");
    }
}

#[test]
fn too_many_files_are_not_blamed_on_the_cache_size() {
    let dir = tempfile::tempdir().unwrap();
    let blob = build_layer(&[("a", 0o644, 0, Bytes(b"")), ("b", 0o644, 0, Bytes(b""))]);
    let mut rootfs = ImageRootfs::open(dir.path(), false).unwrap();
    let mut quota = layer::UnpackQuota { bytes: 1_000_000, files: 1 };
    let hash = crate::support::hash::sha256_hex(&blob);
    let error = layer::apply_layer(&blob[..], &hash, &mut rootfs, &mut quota).unwrap_err();
    assert!(!error.is::<layer::ImageTooLarge>());
    assert!(format!("{error:#}").contains("more than 5000000 files"), "{error:#}");
}
