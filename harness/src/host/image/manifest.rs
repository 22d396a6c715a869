//! Parses a saved image's manifest, in Docker or OCI format, into its configuration and layers.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::ImageConfig;
use super::archive::ImageArchive;
use super::listing::{ListedImage, select_image};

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

impl ImageManifest {
    /// Reads the manifest of the archive's only image for the host's platform.
    ///
    /// # Errors
    /// If the archive is invalid or the host cannot run the image.
    pub(super) fn read(archive: &ImageArchive) -> Result<ImageManifest> {
        let ListedImage { id, config, layers: blobs, .. } = select_image(archive)?;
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
        stop_signal: Some(text("StopSignal")),
        health: string_array(&config["Healthcheck"]["Test"]),
    }
}

/// Returns the strings in a JSON array. Docker also accepts a single string in place of the array.
pub(super) fn string_array(list: &Value) -> Vec<String> {
    let list = list.as_array().map_or(std::slice::from_ref(list), Vec::as_slice);
    list.iter().filter_map(|text| text.as_str().map(str::to_owned)).collect()
}
