//! Builds container images without a container engine, as `docker save` archives and OCI layouts.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

/// An entry in the tar archive of an image layer.
pub enum Part<'a> {
    Folder,
    File(&'a [u8]),
    Link(&'a str),
    Name(&'a str),
}

/// Builds a layer's tar archive from `(name, mode, owner, entry)`; `owner` is both uid and gid.
pub fn layer(parts: &[(&str, u32, u64, Part<'_>)]) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for (name, mode, owner, part) in parts {
        let mut header = Header::new_gnu();
        let (kind, target, bytes): (_, _, &[u8]) = match part {
            Part::Folder => (EntryType::Directory, None, b""),
            Part::File(bytes) => (EntryType::Regular, None, bytes),
            Part::Link(target) => (EntryType::Symlink, Some(target), b""),
            Part::Name(of) => (EntryType::Link, Some(of), b""),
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

fn hash(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn configuration(layers: &[Vec<u8>], machine: &str, config: &Value) -> Vec<u8> {
    let hashes: Vec<String> = layers.iter().map(|it| format!("sha256:{}", hash(it))).collect();
    let text = json!({
        "architecture": machine, "os": "linux", "config": config,
        "rootfs": { "type": "layers", "diff_ids": hashes },
    });
    text.to_string().into_bytes()
}

/// Returns the host's CPU architecture as container images name it.
pub fn machine() -> &'static str {
    if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }
}

/// Writes an archive as `docker save` did before version 25. `pack` compresses or corrupts a layer.
pub fn save(
    path: &Path,
    layers: &[Vec<u8>],
    machine: &str,
    config: &Value,
    pack: fn(&[u8]) -> Vec<u8>,
) {
    let text = configuration(layers, machine, config);
    let name = format!("{}.json", hash(&text));
    let names: Vec<String> = (0..layers.len()).map(|place| format!("{place}/layer.tar")).collect();
    let manifest =
        json!([{ "Config": name, "RepoTags": ["mystore:dev"], "Layers": names }]).to_string();
    let packed: Vec<Vec<u8>> = layers.iter().map(|layer| pack(layer)).collect();
    let blobs = names.iter().zip(&packed).map(|(name, blob)| (&**name, 0o644, 0, Part::File(blob)));
    let texts = [(&*name, &text[..]), ("manifest.json", manifest.as_bytes())];
    let texts = texts.map(|(name, text)| (name, 0o644, 0, Part::File(text)));
    fs::write(path, layer(&blobs.chain(texts).collect::<Vec<_>>())).expect("an archive");
}

/// Writes an OCI image layout with a nested index, as BuildKit does.
pub fn save_oci(
    folder: &Path,
    layers: &[Vec<u8>],
    machine: &str,
    config: &Value,
    pack: fn(&[u8]) -> Vec<u8>,
) {
    let blobs = folder.join("blobs/sha256");
    fs::create_dir_all(&blobs).expect("a folder");
    let blob = |bytes: &[u8]| {
        fs::write(blobs.join(hash(bytes)), bytes).expect("a blob");
        json!({ "digest": format!("sha256:{}", hash(bytes)), "size": bytes.len() })
    };
    let image = json!({
        "config": blob(&configuration(layers, machine, config)),
        "layers": layers.iter().map(|layer| blob(&pack(layer))).collect::<Vec<_>>(),
    });
    let mut image = blob(image.to_string().as_bytes());
    let mut note = image.clone();
    image["platform"] = json!({ "architecture": machine, "os": "linux" });
    note["platform"] = json!({ "architecture": "unknown", "os": "unknown" });
    let index = blob(json!({ "manifests": [image, note] }).to_string().as_bytes());
    fs::write(folder.join("index.json"), json!({ "manifests": [index] }).to_string())
        .expect("an index");
}
