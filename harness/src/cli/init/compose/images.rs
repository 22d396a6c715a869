//! Looks into the images of a Compose project, and says how to get those that are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::resolve::ResolvedProject;
use super::translate::{ImportedService, path_in_file};
use crate::host::image::{CachedImage, open_image};
use crate::stores::test_commands::{TESTS_DIR, list_test_files};
use crate::support::command_line::shell_quote;

/// Larger files are data, and are not searched.
const SEARCHED_BYTES_MAX: u64 = 512 << 20;

static SDK_NAME: LazyLock<Regex> = LazyLock::new(|| Regex::new("ntithesis").expect("it is valid"));

/// The key of the signal, and the SDKs' functions that send it.
static SIGNAL_NAME: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("antithesis_setup|etup_complete|etupComplete").expect("it is valid")
});

/// The properties of an image that the guesses use.
#[derive(Debug, Clone, Default)]
pub(super) struct ImageFacts {
    pub(super) root: PathBuf,
    pub(super) ports: Vec<u16>,
    pub(super) has_health_check: bool,
    pub(super) has_tests: bool,
    /// The words of its entry point and command, and their working directory.
    start: (Vec<String>, PathBuf),
}

impl ImageFacts {
    /// Returns the files that the image's own command, or one with these `words`, may name.
    pub(super) fn find_scripts(&self, words: &[&str]) -> Vec<PathBuf> {
        let words = self.start.0.iter().map(String::as_str).chain(words.iter().copied());
        let dirs = [&self.start.1, Path::new("/usr/local/bin")];
        let paths = words.flat_map(|word| dirs.map(|dir| Path::new("/").join(dir).join(word)));
        let paths = paths.filter_map(|it| Some(self.root.join(it.strip_prefix("/").ok()?)));
        paths.filter(|it| it.symlink_metadata().is_ok_and(|it| it.is_file())).collect()
    }
}

/// A service's use of the Antithesis SDKs, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SdkUse {
    None,
    Assertions,
    /// A program also sends `setup_complete`.
    SetupSignal,
}

/// Adds the facts of its image to each service. Returns the commands that provide missing images.
pub(super) fn inspect_images(
    services: &mut [ImportedService],
    project: &ResolvedProject,
    out: &Path,
) -> Vec<String> {
    let mut opened: BTreeMap<String, Result<CachedImage, String>> = BTreeMap::new();
    let (mut to_build, mut to_pull) = (BTreeSet::new(), BTreeSet::new());
    for service in services.iter_mut().filter(|service| !service.is_omitted) {
        let name = service.table.image.clone().unwrap_or_default();
        let open = || open_image(&name, &project.dir).map_err(|error| format!("{error:#}"));
        match opened.entry(name.clone()).or_insert_with(open) {
            Ok(cached) => {
                let (config, root) = (&cached.image.config, cached.root());
                service.image = Some(ImageFacts {
                    ports: config.ports.clone(),
                    has_health_check: config.health.first().is_some_and(|it| it != "NONE"),
                    has_tests: has_test_commands(&root, TESTS_DIR.as_ref()),
                    start: (
                        [&config.entry_point[..], &config.command].concat(),
                        config.folder.clone(),
                    ),
                    root,
                });
            }
            Err(_) if service.build.is_some() => {
                _ = to_build.insert(shell_quote(&service.origin).to_string())
            }
            Err(why) => {
                // A download does not help if the engine is unreachable, or the image unusable.
                let signs = ["No such image", "not known", "no such file exists"];
                let is_absent = signs.iter().any(|sign| why.contains(sign));
                let comment = if is_absent { String::new() } else { format!("  # {why}") };
                to_pull.insert((name.clone(), comment));
            }
        }
        if project.dir.join(&name).exists() && service.image.is_some() {
            service.table.image = Some(path_in_file(&project.dir.join(&name), project, out));
        }
    }
    let is_built = |name: &String| {
        services.iter().any(|it| it.build.is_some() && it.table.image.as_ref() == Some(name))
    };
    let build = Vec::from_iter(to_build).join(" ");
    let build = (!build.is_empty()).then(|| format!("{} build {build}", project.command));
    let pull = to_pull.iter().filter(|(name, _)| !is_built(name));
    let pull = pull.map(|(name, comment)| format!("docker pull {}{comment}", shell_quote(name)));
    build.into_iter().chain(pull).collect()
}

fn has_test_commands(root: &Path, dir: &Path) -> bool {
    list_test_files(root, dir).iter().any(|file| file.kind().is_some())
}

/// Searches the file or the directory tree at `path`.
fn search_for_sdk(path: &Path) -> SdkUse {
    let Ok(metadata) = path.symlink_metadata() else { return SdkUse::None };
    // The SDK itself defines the signal, whether or not anything sends it.
    let is_package_dir =
        |dir: &Path| dir.to_string_lossy().ends_with("-packages") || dir.ends_with("node_modules");
    let is_sdk = path.file_name().is_some_and(|it| SDK_NAME.is_match(it.as_encoded_bytes()));
    if is_sdk && path.parent().is_some_and(is_package_dir) {
        return SdkUse::Assertions;
    }
    if metadata.is_file() && metadata.len() <= SEARCHED_BYTES_MAX {
        let found = search_text(&fs::read(path).unwrap_or_default());
        // A Java archive shows the names of its classes, but not their code.
        let may_hide_signal = path.extension().is_some_and(|extension| extension == "jar");
        return if may_hide_signal && found > SdkUse::None { SdkUse::SetupSignal } else { found };
    }
    let entries =
        metadata.is_dir().then(|| fs::read_dir(path).ok()).flatten().into_iter().flatten();
    entries.flatten().map(|entry| search_for_sdk(&entry.path())).max().unwrap_or(SdkUse::None)
}

fn search_text(text: &[u8]) -> SdkUse {
    match SDK_NAME.is_match(text) {
        true if SIGNAL_NAME.is_match(text) => SdkUse::SetupSignal,
        true => SdkUse::Assertions,
        false => SdkUse::None,
    }
}

impl ImportedService {
    /// Returns whether the image or a bind mount has test commands.
    pub(super) fn holds_tests(&self) -> bool {
        let provides = |(source, target): &(PathBuf, PathBuf)| match Path::new(TESTS_DIR)
            .strip_prefix(target)
        {
            Ok(inside) => has_test_commands(source, &Path::new("/").join(inside)),
            Err(_) => target.starts_with(TESTS_DIR),
        };
        // A command from that directory is the only sign of them if the image is missing.
        let is_likely =
            || self.table.role.is_none() && self.settings_text().contains("/opt/antithesis/");
        self.image.as_ref().map_or_else(is_likely, |image| image.has_tests)
            || self.binds.iter().any(provides)
    }

    /// Searches the service's command, mounts and image. `searched` keeps the results by path.
    pub(super) fn sdk_use(&self, searched: &mut BTreeMap<PathBuf, SdkUse>) -> SdkUse {
        let paths = self.binds.iter().map(|it| &it.0).chain(self.image.iter().map(|it| &it.root));
        let found =
            paths.map(|it| *searched.entry(it.clone()).or_insert_with(|| search_for_sdk(it)));
        found.fold(search_text(self.settings_text().as_bytes()), SdkUse::max)
    }
}
