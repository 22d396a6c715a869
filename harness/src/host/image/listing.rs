//! Lists the images in a saved archive, and selects the one that this machine runs.
//!
//! An archive may list one image under several tags, hold a build for each platform, and contain
//! signatures and attestations in the form of images. An index may also name builds whose blobs
//! were never downloaded.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::archive::ImageArchive;
use super::manifest::string_array;
use crate::support::hash::sha256_hex;

/// Maximum nesting depth of OCI indexes.
const INDEX_DEPTH_MAX: usize = 8;

/// Annotations of an OCI descriptor that name its image, the most complete name first.
const NAME_ANNOTATIONS: [&str; 2] =
    ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// An image whose configuration is in the archive.
pub(super) struct ListedImage {
    /// SHA-256 of the configuration, in hexadecimal.
    pub(super) id: String,
    pub(super) config: Value,
    /// Blob names of the layers, lowest first.
    pub(super) layers: Vec<String>,
    platform: ImagePlatform,
    /// The image's first tag, if it has one.
    name: Option<String>,
}

/// The platform that an image is built for. A part that the image does not state is empty.
#[derive(Debug, Clone, Default)]
struct ImagePlatform {
    os: String,
    architecture: String,
    variant: String,
}

impl ImagePlatform {
    /// Returns this platform with the parts that `value` states. `value` is an image configuration
    /// or the `platform` of a descriptor.
    fn refined_by(&self, value: &Value) -> ImagePlatform {
        let part = |name: &str, known: &str| {
            value[name].as_str().filter(|text| !text.is_empty()).unwrap_or(known).to_lowercase()
        };
        ImagePlatform {
            os: part("os", &self.os),
            architecture: oci_architecture(&part("architecture", &self.architecture)).to_owned(),
            variant: part("variant", &self.variant),
        }
    }

    fn is_linux(&self) -> bool {
        matches!(&*self.os, "" | "linux")
    }

    fn matches_host(&self) -> bool {
        self.is_linux()
            && (self.architecture.is_empty() || self.architecture == host_architecture())
    }

    /// Returns true for the platform that BuildKit gives to attestations.
    fn is_unknown(&self) -> bool {
        self.architecture == "unknown"
    }

    /// Returns a key that is lowest for the variant that needs the fewest CPU features.
    fn variant_rank(&self) -> &str {
        match self.variant.trim_start_matches('v') {
            "1" | "8" | "8.0" => "",
            level => level,
        }
    }
}

/// Returns the OCI name of a CPU architecture, such as `amd64` for `x86_64`.
fn oci_architecture(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn host_architecture() -> &'static str {
    oci_architecture(std::env::consts::ARCH)
}

/// Returns the archive's only image for this machine.
///
/// # Errors
/// If the archive is invalid, or has no such image or several.
pub(super) fn select_image(archive: &ImageArchive) -> Result<ListedImage> {
    let mut listing = ArchiveListing {
        archive,
        images: Vec::new(),
        other_platforms: Vec::new(),
        missing_blob: None,
        visited: BTreeSet::new(),
    };
    let (has_manifest, has_index) =
        (archive.has_blob("manifest.json"), archive.has_blob("index.json"));
    if !has_manifest && !has_index {
        if archive.has_blob("repositories") {
            bail!(
                "the image was saved by a Docker version older than 1.10; save it again with a \
                 newer version"
            );
        }
        bail!("neither `manifest.json` nor `index.json` was found, so this is not a saved image");
    }
    if has_manifest {
        listing.add_docker_manifest()?;
    }
    // Docker writes both files, but lists only one platform in `manifest.json`.
    if has_index && listing.images.is_empty() {
        listing.add_oci_blob("index.json", &ImagePlatform::default(), None, 0)?;
    }
    listing.select()
}

/// What has been found in an archive so far.
struct ArchiveListing<'a> {
    archive: &'a ImageArchive,
    /// The complete images that this machine can run.
    images: Vec<ListedImage>,
    other_platforms: Vec<ImagePlatform>,
    /// The first absent blob of an image that may be for this machine.
    missing_blob: Option<String>,
    /// The OCI indexes and manifests that have been read. Each tag repeats its descriptor.
    visited: BTreeSet<String>,
}

impl ArchiveListing<'_> {
    fn add_docker_manifest(&mut self) -> Result<()> {
        for image in items(&read_json_blob(self.archive, "manifest.json")?) {
            let config =
                image["Config"].as_str().context("`manifest.json` has no `Config` field")?;
            let name = image["RepoTags"][0].as_str();
            let layers = string_array(&image["Layers"]);
            self.add_image(config, layers, &ImagePlatform::default(), name)?;
        }
        Ok(())
    }

    /// Adds the images of an OCI index or manifest. `platform` and `name` come from the
    /// descriptors that led to it.
    fn add_oci_blob(
        &mut self,
        blob: &str,
        platform: &ImagePlatform,
        name: Option<&str>,
        depth: usize,
    ) -> Result<()> {
        if depth > INDEX_DEPTH_MAX {
            bail!("the indexes in the archive are nested more than {INDEX_DEPTH_MAX} levels deep");
        }
        if !self.has_blob(blob) || !self.visited.insert(blob.to_owned()) {
            return Ok(());
        }
        let document = read_json_blob(self.archive, blob)?;
        if document["config"].is_object() && !is_artifact(&document) {
            let layers = items(&document["layers"]).iter().map(blob_path).collect::<Result<_>>()?;
            return self.add_image(&blob_path(&document["config"])?, layers, platform, name);
        }
        for descriptor in items(&document["manifests"]) {
            let platform = platform.refined_by(&descriptor["platform"]);
            let annotations = &descriptor["annotations"];
            let is_attestation = annotations["vnd.docker.reference.type"].is_string();
            let is_manifest = has_media_type(descriptor, &["manifest", "index"]);
            if is_manifest && !is_attestation && self.accepts_platform(&platform) {
                let own_name = NAME_ANNOTATIONS.iter().find_map(|key| annotations[key].as_str());
                self.add_oci_blob(
                    &blob_path(descriptor)?,
                    &platform,
                    name.or(own_name),
                    depth + 1,
                )?;
            }
        }
        Ok(())
    }

    fn add_image(
        &mut self,
        config_blob: &str,
        layers: Vec<String>,
        platform: &ImagePlatform,
        name: Option<&str>,
    ) -> Result<()> {
        if !self.has_blob(config_blob) {
            return Ok(());
        }
        let text = self.archive.read_small_blob(config_blob)?;
        let id = sha256_hex(&text);
        if hash_in_name(config_blob).is_some_and(|hash| hash != id) {
            bail!(
                "the image is corrupt: the contents of `{config_blob}` do not match the hash in \
                 its name"
            );
        }
        let config: Value =
            serde_json::from_slice(&text).context("cannot parse the image configuration")?;
        let platform = platform.refined_by(&config);
        // The same image may be listed again with other tags or another compression.
        let is_new = self.images.iter().all(|known| known.id != id);
        if is_new && self.accepts_platform(&platform) && layers.iter().all(|it| self.has_blob(it)) {
            let name = name.map(str::to_owned);
            self.images.push(ListedImage { id, config, layers, platform, name });
        }
        Ok(())
    }

    /// Returns true if this machine runs `platform`, and otherwise notes it for the error message.
    fn accepts_platform(&mut self, platform: &ImagePlatform) -> bool {
        if !platform.matches_host() && !platform.is_unknown() {
            self.other_platforms.push(platform.clone());
        }
        platform.matches_host()
    }

    /// Returns true if the archive has `blob`, and otherwise notes it for the error message.
    fn has_blob(&mut self, blob: &str) -> bool {
        let is_present = self.archive.has_blob(blob);
        if !is_present {
            self.missing_blob.get_or_insert_with(|| blob.to_owned());
        }
        is_present
    }

    fn select(mut self) -> Result<ListedImage> {
        let lowest = self.images.iter().map(|image| image.platform.variant_rank()).min();
        let lowest = lowest.unwrap_or_default().to_owned();
        self.images.retain(|image| image.platform.variant_rank() == lowest);
        if self.images.len() > 1 {
            let names = self.images.iter().map(|it| it.name.as_deref().unwrap_or(&it.id[..12]));
            bail!(
                "the archive contains {} images ({}); save a single image",
                self.images.len(),
                Vec::from_iter(names).join(", ")
            );
        }
        self.images.pop().with_context(|| self.explain_absence())
    }

    /// Says why the archive has no image for this machine.
    fn explain_absence(&self) -> String {
        let host = host_architecture();
        let remedy = format!("build or pull the image with `--platform linux/{host}`");
        let label = |platform: &ImagePlatform| match platform.is_linux() {
            true => platform.architecture.clone(),
            false => platform.os.clone(),
        };
        let others: BTreeSet<String> = self.other_platforms.iter().map(label).collect();
        let others = Vec::from_iter(others).join(", ");
        match &self.missing_blob {
            Some(blob) if others.is_empty() => format!("the archive does not contain `{blob}`"),
            Some(blob) => format!(
                "the archive does not contain `{blob}`, which the image for {host} needs; {remedy}"
            ),
            None if others.is_empty() => "the archive does not list any image".to_owned(),
            None => format!(
                "the image is built for {others}, but this machine is {host} with Linux; {remedy}"
            ),
        }
    }
}

/// Returns true if an OCI manifest describes something else than an image, such as a signature.
fn is_artifact(manifest: &Value) -> bool {
    !has_media_type(&manifest["config"], &["image"])
        || !items(&manifest["layers"]).iter().all(|layer| has_media_type(layer, &["image"]))
}

/// Returns true if a descriptor's media type contains one of `words`, or if it has no media type.
fn has_media_type(descriptor: &Value, words: &[&str]) -> bool {
    descriptor["mediaType"].as_str().is_none_or(|kind| words.iter().any(|it| kind.contains(it)))
}

/// Returns the SHA-256 in a blob's name. Most tools name the configuration after its hash, but Jib
/// calls it `config.json`.
fn hash_in_name(blob: &str) -> Option<&str> {
    let hash = blob.trim_end_matches(".json").rsplit(['/', ':']).next()?;
    (hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(hash)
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

fn read_json_blob(archive: &ImageArchive, name: &str) -> Result<Value> {
    serde_json::from_slice(&archive.read_small_blob(name)?)
        .with_context(|| format!("cannot parse `{name}`"))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests;
