//! Parses a saved image's manifest, in Docker or OCI format, into its configuration and layers.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::ImageConfig;
use super::archive::ImageArchive;

/// The configuration and layers (lowest first) of a saved image.
pub(super) struct ImageManifest {
    /// SHA-256 of the configuration, in hexadecimal.
    pub(super) id: String,
    pub(super) config: ImageConfig,
    pub(super) layers: Vec<LayerRef>,
}

/// Reference to one layer of an image.
pub(super) struct LayerRef {
    /// Name of the layer's blob in the archive.
    pub(super) blob: String,
    /// SHA-256 of the layer's uncompressed tar archive, in hexadecimal.
    pub(super) sha256: String,
}

/// Returns the host's CPU architecture under its OCI name, such as `amd64`.
fn host_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl ImageManifest {
    /// Reads the manifest of the archive's only image for the host's architecture.
    ///
    /// # Errors
    /// If the archive is invalid or the host cannot run the image.
    pub(super) fn read(archive: &ImageArchive) -> Result<ImageManifest> {
        let (config, blobs) = if archive.has_blob("manifest.json") {
            read_docker_manifest(archive)?
        } else if archive.has_blob("index.json") {
            read_oci_index(archive)?
        } else if archive.has_blob("repositories") {
            bail!(
                "the image was saved by a Docker version older than 1.10; save it again with a \
                 newer version"
            );
        } else {
            bail!(
                "neither `manifest.json` nor `index.json` was found, so this is not a saved image"
            );
        };
        let text = archive.read_small_blob(&config)?;
        let id = to_hex(&Sha256::digest(&text));
        // Both formats name the configuration blob after its hash.
        if !config.trim_end_matches(".json").ends_with(&id) {
            bail!(
                "the image is corrupt: the contents of `{config}` do not match the hash in its \
                 name"
            );
        }
        let config: Value =
            serde_json::from_slice(&text).context("cannot parse the image configuration")?;
        check_platform(&config)?;
        let hashes = string_array(&config["rootfs"]["diff_ids"]);
        if hashes.len() != blobs.len() {
            bail!(
                "the image is corrupt: it has {} layers but {} layer hashes",
                blobs.len(),
                hashes.len()
            );
        }
        let layers = blobs.into_iter().zip(hashes).map(|(blob, hash)| {
            let sha256 =
                hash.strip_prefix("sha256:").context("a layer has no SHA-256 hash")?.to_owned();
            Ok(LayerRef { blob, sha256 })
        });
        Ok(ImageManifest {
            id,
            layers: layers.collect::<Result<_>>()?,
            config: parse_config(&config["config"]),
        })
    }
}

/// Returns the blob names of the configuration and the layers from Docker's `manifest.json`.
fn read_docker_manifest(archive: &ImageArchive) -> Result<(String, Vec<String>)> {
    let images = read_json_blob(archive, "manifest.json")?;
    let images = images.as_array().map(Vec::as_slice).unwrap_or_default();
    let [image] = images else {
        let names: Vec<String> =
            images.iter().flat_map(|image| string_array(&image["RepoTags"])).collect();
        bail!(
            "the archive contains {} images ({}); save a single image",
            images.len(),
            names.join(", ")
        );
    };
    let config = image["Config"].as_str().context("`manifest.json` has no `Config` field")?;
    Ok((config.to_owned(), string_array(&image["Layers"])))
}

/// Returns the blob names of the configuration and the layers from an OCI `index.json`, which may
/// list one manifest per architecture.
fn read_oci_index(archive: &ImageArchive) -> Result<(String, Vec<String>)> {
    let mut index = read_json_blob(archive, "index.json")?;
    for _ in 0..4 {
        if index["config"].is_object() {
            let layers = index["layers"].as_array().map(Vec::as_slice).unwrap_or_default();
            let layers = layers.iter().map(blob_path).collect::<Result<_>>()?;
            return Ok((blob_path(&index["config"])?, layers));
        }
        let all = index["manifests"].as_array().cloned().unwrap_or_default();
        // Skip signatures and build attestations, whose architecture is `unknown`.
        let images: Vec<&Value> =
            all.iter().filter(|image| image["platform"]["architecture"] != "unknown").collect();
        let matches_host = |image: &&&Value| {
            let arch = &image["platform"]["architecture"];
            arch.is_null() || arch == host_architecture()
        };
        let matching: Vec<&&Value> = images.iter().filter(matches_host).collect();
        let next = match matching[..] {
            [image] => blob_path(image)?,
            [] if images.is_empty() => bail!("`index.json` does not list any image"),
            [] => {
                let archs = images.iter().filter_map(|it| it["platform"]["architecture"].as_str());
                bail!("{}", wrong_architecture_message(&archs.collect::<Vec<_>>().join(", ")));
            }
            _ => bail!("the archive contains {} images; save a single image", matching.len()),
        };
        index = read_json_blob(archive, &next)?;
    }
    bail!("cannot find an image manifest by following the references in `index.json`")
}

/// Returns the path of the blob that an OCI descriptor refers to.
///
/// The descriptor's digest is not verified here. The image configuration is checked against its own
/// hash later, and each layer against the hash that the configuration lists.
fn blob_path(descriptor: &Value) -> Result<String> {
    let digest = descriptor["digest"].as_str().unwrap_or_default();
    match digest.split_once(':') {
        Some((kind, hash)) if hash.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            Ok(format!("blobs/{kind}/{hash}"))
        }
        _ => bail!("`{digest}` is not a valid digest"),
    }
}

fn check_platform(config: &Value) -> Result<()> {
    let (system, arch) = (config["os"].as_str(), config["architecture"].as_str());
    if let Some(other) = system.filter(|system| !system.is_empty() && *system != "linux") {
        bail!("the image is built for {other}, but nodes run on Linux");
    }
    match arch.filter(|arch| !arch.is_empty() && *arch != host_architecture()) {
        Some(other) => bail!("{}", wrong_architecture_message(other)),
        None => Ok(()),
    }
}

fn wrong_architecture_message(found: &str) -> String {
    let host = host_architecture();
    format!(
        "the image is built for {found}, but this machine is {host}; build or pull the image with \
         `--platform linux/{host}`"
    )
}

fn parse_config(config: &Value) -> ImageConfig {
    let names = |value: &Value| -> Vec<String> {
        value.as_object().map(|names| names.keys().cloned().collect()).unwrap_or_default()
    };
    let port = |name: &String| name.strip_suffix("/tcp").unwrap_or(name).parse().ok();
    let text = |name: &str| config[name].as_str().unwrap_or_default().to_owned();
    let mut ports: Vec<u16> = names(&config["ExposedPorts"]).iter().filter_map(port).collect();
    ports.sort_unstable();
    ImageConfig {
        environment: string_array(&config["Env"]),
        entry_point: string_array(&config["Entrypoint"]),
        command: string_array(&config["Cmd"]),
        folder: PathBuf::from("/").join(text("WorkingDir")),
        user: text("User"),
        volumes: names(&config["Volumes"]).into_iter().map(PathBuf::from).collect(),
        ports,
    }
}

fn read_json_blob(archive: &ImageArchive, name: &str) -> Result<Value> {
    serde_json::from_slice(&archive.read_small_blob(name)?)
        .with_context(|| format!("cannot parse `{name}`"))
}

fn string_array(list: &Value) -> Vec<String> {
    let list = list.as_array().map(Vec::as_slice).unwrap_or_default();
    list.iter().filter_map(|text| text.as_str().map(str::to_owned)).collect()
}

pub(crate) fn to_hex(hash: &[u8]) -> String {
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}
