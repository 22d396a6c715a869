//! Builds container images without a container engine, as `docker save` archives and OCI layouts.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

/// An entry in the tar archive of an image layer.
pub enum TestLayerEntry<'a> {
    Directory,
    File(&'a [u8]),
    Symlink(&'a str),
    HardLink(&'a str),
}

/// Builds a layer's tar archive from `(name, mode, owner, entry)`; `owner` is both uid and gid.
pub fn build_layer(entries: &[(&str, u32, u64, TestLayerEntry<'_>)]) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for (name, mode, owner, entry) in entries {
        let mut header = Header::new_gnu();
        let (kind, target, bytes): (_, _, &[u8]) = match entry {
            TestLayerEntry::Directory => (EntryType::Directory, None, b""),
            TestLayerEntry::File(bytes) => (EntryType::Regular, None, bytes),
            TestLayerEntry::Symlink(target) => (EntryType::Symlink, Some(target), b""),
            TestLayerEntry::HardLink(original) => (EntryType::Link, Some(original), b""),
        };
        // Write the name directly, because `set_path` rejects the malicious paths that tests need.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        if let Some(target) = target {
            header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        }
        header.set_entry_type(kind);
        header.set_mode(*mode);
        header.set_uid(*owner);
        header.set_gid(*owner);
        header.set_mtime(1_700_000_000);
        header.set_size(bytes.len() as u64);
        header.set_cksum();
        archive.append(&header, bytes).expect("an archive in memory");
    }
    archive.into_inner().expect("an archive in memory")
}

fn sha256_hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn image_config(layers: &[Vec<u8>], architecture: &str, config: &Value) -> Vec<u8> {
    let hashes: Vec<String> =
        layers.iter().map(|it| format!("sha256:{}", sha256_hex(it))).collect();
    let text = json!({
        "architecture": architecture, "os": "linux", "config": config,
        "rootfs": { "type": "layers", "diff_ids": hashes },
    });
    text.to_string().into_bytes()
}

/// Returns the host's CPU architecture as container images name it.
pub fn host_architecture() -> &'static str {
    if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }
}

/// Writes an archive as `docker save` did before version 25. `pack` compresses or corrupts a layer.
pub fn save_docker_archive(
    path: &Path,
    layers: &[Vec<u8>],
    architecture: &str,
    config: &Value,
    pack: fn(&[u8]) -> Vec<u8>,
) {
    let text = image_config(layers, architecture, config);
    let name = format!("{}.json", sha256_hex(&text));
    let names: Vec<String> = (0..layers.len()).map(|index| format!("{index}/layer.tar")).collect();
    let manifest =
        json!([{ "Config": name, "RepoTags": ["mystore:dev"], "Layers": names }]).to_string();
    let packed: Vec<Vec<u8>> = layers.iter().map(|layer| pack(layer)).collect();
    let blobs = names
        .iter()
        .zip(&packed)
        .map(|(name, blob)| (&**name, 0o644, 0, TestLayerEntry::File(blob)));
    let texts = [(&*name, &text[..]), ("manifest.json", manifest.as_bytes())];
    let texts = texts.map(|(name, text)| (name, 0o644, 0, TestLayerEntry::File(text)));
    fs::write(path, build_layer(&blobs.chain(texts).collect::<Vec<_>>())).expect("an archive");
}

/// Writes an OCI image layout with a nested index, as BuildKit does.
pub fn save_oci(
    dir: &Path,
    layers: &[Vec<u8>],
    architecture: &str,
    config: &Value,
    pack: fn(&[u8]) -> Vec<u8>,
) {
    let blobs = dir.join("blobs/sha256");
    fs::create_dir_all(&blobs).expect("a folder");
    let blob = |bytes: &[u8]| {
        fs::write(blobs.join(sha256_hex(bytes)), bytes).expect("a blob");
        json!({ "digest": format!("sha256:{}", sha256_hex(bytes)), "size": bytes.len() })
    };
    let image = json!({
        "config": blob(&image_config(layers, architecture, config)),
        "layers": layers.iter().map(|layer| blob(&pack(layer))).collect::<Vec<_>>(),
    });
    let mut image = blob(image.to_string().as_bytes());
    let mut attestation = image.clone();
    image["platform"] = json!({ "architecture": architecture, "os": "linux" });
    attestation["platform"] = json!({ "architecture": "unknown", "os": "unknown" });
    let index = blob(json!({ "manifests": [image, attestation] }).to_string().as_bytes());
    fs::write(dir.join("index.json"), json!({ "manifests": [index] }).to_string())
        .expect("an index");
}
