//! Parses a saved image's manifest, in Docker or OCI format, into its configuration and layers.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::Config;
use super::archive::Archive;

/// The configuration and layers (lowest first) of a saved image.
pub(super) struct Manifest {
    /// SHA-256 of the configuration, in hexadecimal.
    pub(super) id: String,
    pub(super) config: Config,
    pub(super) layers: Vec<Layer>,
}

/// Reference to one layer of an image.
pub(super) struct Layer {
    /// Name of the layer's blob in the archive.
    pub(super) blob: String,
    /// SHA-256 of the layer's uncompressed tar archive, in hexadecimal.
    pub(super) sha256: String,
}

/// Returns the host's CPU architecture under its OCI name, such as `amd64`.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl Manifest {
    /// Reads the manifest of the archive's only image for the host's architecture.
    ///
    /// # Errors
    /// If the archive is invalid or the host cannot run the image.
    pub(super) fn read(archive: &Archive) -> Result<Manifest> {
        let (config, blobs) = if archive.has("manifest.json") {
            of_docker(archive)?
        } else if archive.has("index.json") {
            of_oci(archive)?
        } else if archive.has("repositories") {
            bail!(
                "the image was saved by a Docker version older than 1.10; save it again with a \
                 newer version"
            );
        } else {
            bail!(
                "neither `manifest.json` nor `index.json` was found, so this is not a saved image"
            );
        };
        let text = archive.text(&config)?;
        let id = hex(&Sha256::digest(&text));
        // Both formats name the configuration blob after its hash.
        if !config.trim_end_matches(".json").ends_with(&id) {
            bail!(
                "the image is corrupt: the contents of `{config}` do not match the hash in its \
                 name"
            );
        }
        let config: Value =
            serde_json::from_slice(&text).context("cannot parse the image configuration")?;
        check_machine(&config)?;
        let hashes = texts(&config["rootfs"]["diff_ids"]);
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
            Ok(Layer { blob, sha256 })
        });
        Ok(Manifest { id, layers: layers.collect::<Result<_>>()?, config: read(&config["config"]) })
    }
}

/// Returns the blob names of the configuration and the layers from Docker's `manifest.json`.
fn of_docker(archive: &Archive) -> Result<(String, Vec<String>)> {
    let images = json(archive, "manifest.json")?;
    let images = images.as_array().map(Vec::as_slice).unwrap_or_default();
    let [image] = images else {
        let names: Vec<String> =
            images.iter().flat_map(|image| texts(&image["RepoTags"])).collect();
        bail!(
            "the archive contains {} images ({}); save a single image",
            images.len(),
            names.join(", ")
        );
    };
    let config = image["Config"].as_str().context("`manifest.json` has no `Config` field")?;
    Ok((config.to_owned(), texts(&image["Layers"])))
}

/// Returns the blob names of the configuration and the layers from an OCI `index.json`, which may
/// list one manifest per architecture.
fn of_oci(archive: &Archive) -> Result<(String, Vec<String>)> {
    let mut index = json(archive, "index.json")?;
    for _ in 0..4 {
        if index["config"].is_object() {
            let layers = index["layers"].as_array().map(Vec::as_slice).unwrap_or_default();
            let layers = layers.iter().map(blob_of).collect::<Result<_>>()?;
            return Ok((blob_of(&index["config"])?, layers));
        }
        let all = index["manifests"].as_array().cloned().unwrap_or_default();
        // Skip signatures and build attestations, whose architecture is `unknown`.
        let images: Vec<&Value> =
            all.iter().filter(|image| image["platform"]["architecture"] != "unknown").collect();
        let fits = |image: &&&Value| {
            let machine = &image["platform"]["architecture"];
            machine.is_null() || machine == architecture()
        };
        let fitting: Vec<&&Value> = images.iter().filter(fits).collect();
        let next = match fitting[..] {
            [image] => blob_of(image)?,
            [] if images.is_empty() => bail!("`index.json` does not list any image"),
            [] => {
                let machines =
                    images.iter().filter_map(|it| it["platform"]["architecture"].as_str());
                bail!("{}", other_machine(&machines.collect::<Vec<_>>().join(", ")));
            }
            _ => bail!("the archive contains {} images; save a single image", fitting.len()),
        };
        index = json(archive, &next)?;
    }
    bail!("cannot find an image manifest by following the references in `index.json`")
}

/// Returns the blob path for an OCI descriptor. Its digest is not verified here: the configuration
/// is checked against its own hash, and the layers against the configuration.
fn blob_of(descriptor: &Value) -> Result<String> {
    let digest = descriptor["digest"].as_str().unwrap_or_default();
    match digest.split_once(':') {
        Some((kind, hash)) if hash.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            Ok(format!("blobs/{kind}/{hash}"))
        }
        _ => bail!("`{digest}` is not a valid digest"),
    }
}

fn check_machine(config: &Value) -> Result<()> {
    let (system, machine) = (config["os"].as_str(), config["architecture"].as_str());
    if let Some(other) = system.filter(|system| !system.is_empty() && *system != "linux") {
        bail!("the image is built for {other}, but nodes run on Linux");
    }
    match machine.filter(|machine| !machine.is_empty() && *machine != architecture()) {
        Some(other) => bail!("{}", other_machine(other)),
        None => Ok(()),
    }
}

fn other_machine(found: &str) -> String {
    let own = architecture();
    format!(
        "the image is built for {found}, but this machine is {own}; build or pull the image with \
         `--platform linux/{own}`"
    )
}

fn read(config: &Value) -> Config {
    let names = |value: &Value| -> Vec<String> {
        value.as_object().map(|names| names.keys().cloned().collect()).unwrap_or_default()
    };
    let port = |name: &String| name.strip_suffix("/tcp").unwrap_or(name).parse().ok();
    let text = |name: &str| config[name].as_str().unwrap_or_default().to_owned();
    let mut ports: Vec<u16> = names(&config["ExposedPorts"]).iter().filter_map(port).collect();
    ports.sort_unstable();
    Config {
        environment: texts(&config["Env"]),
        entry_point: texts(&config["Entrypoint"]),
        command: texts(&config["Cmd"]),
        folder: PathBuf::from("/").join(text("WorkingDir")),
        user: text("User"),
        volumes: names(&config["Volumes"]).into_iter().map(PathBuf::from).collect(),
        ports,
    }
}

fn json(archive: &Archive, name: &str) -> Result<Value> {
    serde_json::from_slice(&archive.text(name)?).with_context(|| format!("cannot parse `{name}`"))
}

fn texts(list: &Value) -> Vec<String> {
    let list = list.as_array().map(Vec::as_slice).unwrap_or_default();
    list.iter().filter_map(|text| text.as_str().map(str::to_owned)).collect()
}

pub(crate) fn hex(hash: &[u8]) -> String {
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}
