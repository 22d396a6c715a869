//! Tests of selecting an image among the tags, platforms and attestations of an archive.

use std::fs;

use serde_json::json;

use super::*;
use crate::support::hash::sha256_hex;

/// A saved image in a directory, without layers.
struct LayoutFixture(tempfile::TempDir);

impl LayoutFixture {
    fn new() -> LayoutFixture {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("blobs/sha256")).unwrap();
        LayoutFixture(dir)
    }

    fn write(&self, name: &str, document: &Value) {
        fs::write(self.0.path().join(name), document.to_string()).unwrap();
    }

    /// Stores a blob and returns its descriptor.
    fn blob(&self, document: &Value) -> Value {
        let hash = sha256_hex(document.to_string());
        self.write(&format!("blobs/sha256/{hash}"), document);
        json!({ "digest": format!("sha256:{hash}") })
    }

    /// Stores an image whose author is `label`, and returns the descriptor of its manifest.
    fn image(&self, label: &str, platform: &Value) -> Value {
        let mut config = platform.clone();
        config["author"] = label.into();
        self.blob(&json!({ "config": self.blob(&config), "layers": [] }))
    }

    /// Returns the author of the selected image, or the error message.
    fn select(&self) -> String {
        match select_image(&ImageArchive::open(self.0.path()).unwrap()) {
            Ok(image) => image.config["author"].as_str().unwrap().to_owned(),
            Err(error) => error.to_string(),
        }
    }

    fn select_from(&self, manifests: &[&Value]) -> String {
        self.write("index.json", &json!({ "manifests": manifests }));
        self.select()
    }
}

fn platform(os: &str, architecture: &str, variant: &str) -> Value {
    json!({ "os": os, "architecture": architecture, "variant": variant })
}

fn host() -> Value {
    platform("linux", host_architecture(), "")
}

fn with(descriptor: &Value, field: &str, value: Value) -> Value {
    let mut descriptor = descriptor.clone();
    descriptor[field] = value;
    descriptor
}

fn tagged(descriptor: &Value, tag: &str) -> Value {
    with(descriptor, "annotations", json!({ "org.opencontainers.image.ref.name": tag }))
}

fn absent(platform: Value) -> Value {
    json!({ "digest": format!("sha256:{}", "0".repeat(64)), "platform": platform })
}

#[test]
fn the_image_for_this_machine_is_found_beside_anything_else() {
    let layout = LayoutFixture::new();
    let wanted = layout.image("wanted", &host());
    let windows = platform("windows", host_architecture(), "");
    let newer_cpu = platform("linux", host_architecture(), "v9");
    let signed = json!({ "mediaType": "application/vnd.dev.cosign.simplesigning.v1+json" });
    let others = [
        tagged(&wanted, "second"),
        layout.blob(&json!({ "manifests": [wanted] })),
        with(&layout.image("windows", &json!({})), "platform", windows.clone()),
        layout.image("windows without a descriptor's platform", &windows),
        with(&layout.image("newer CPU", &host()), "platform", newer_cpu),
        absent(platform("linux", "riscv64", "")),
        absent(Value::Null),
        layout.image("attestation", &platform("unknown", "unknown", "")),
        layout.blob(&json!({ "config": layout.blob(&json!({})), "layers": [signed] })),
        layout.blob(&json!({ "config": { "mediaType": "application/vnd.oci.empty.v1+json" } })),
    ];
    for other in &others {
        assert_eq!(layout.select_from(&[other, &wanted]), "wanted", "{other}");
        let nested = layout.blob(&json!({ "manifests": [wanted, other] }));
        let tags = [tagged(&nested, "1.0"), tagged(&nested, "latest")];
        assert_eq!(layout.select_from(&[&tags[0], &tags[1]]), "wanted", "{other}");
    }
}

#[test]
fn an_archive_without_exactly_one_image_for_this_machine_is_refused() {
    let layout = LayoutFixture::new();
    let [one, two] = ["one", "two"].map(|name| tagged(&layout.image(name, &host()), name));
    let riscv = layout.image("riscv", &platform("linux", "riscv64", ""));
    let windows = layout.image("windows", &platform("windows", host_architecture(), ""));
    for (manifests, cause) in [
        (&[&one, &two, &one][..], "contains 2 images (one, two)"),
        (&[&riscv, &windows], "is built for riscv64, windows"),
        (&[&riscv, &absent(host())], "does not contain `blobs/sha256/000"),
        (&[], "does not list any image"),
    ] {
        let message = layout.select_from(manifests);
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn a_docker_manifest_may_name_its_configuration_freely_and_repeat_it() {
    let layout = LayoutFixture::new();
    let config = with(&host(), "author", "jib".into());
    layout.write("config.json", &config);
    layout.write("other.json", &platform("linux", "riscv64", ""));
    let entry = |config: &str, tag: &str| json!({ "Config": config, "RepoTags": [tag] });
    let entries =
        [entry("other.json", "a"), entry("config.json", "b"), entry("./config.json", "c")];
    layout.write("manifest.json", &json!(entries));
    assert_eq!(layout.select(), "jib");

    layout.write("manifest.json", &json!([entries[0]]));
    assert_eq!(layout.select_from(&[&layout.image("indexed", &host())]), "indexed");

    let misnamed = format!("sha256:{}", "0".repeat(64));
    layout.write(&misnamed, &config);
    layout.write("manifest.json", &json!([entry(&misnamed, "a")]));
    assert!(layout.select().contains("the image is corrupt"));
}
