//! Combines the cluster file's settings and an image's configuration into the command that runs a
//! containerised node.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};

use super::format::Variables;
use super::words::{self, Words};
use super::{ClusterFile, Described, Settings};
use crate::exit::usage;
use crate::image::{self, Image, Unpacked};
use crate::sandbox::container::{Container, SHARED, WRITTEN};
use crate::sandbox::place::NodeCommand;
use crate::systems::NodeFiles;
use crate::systems::program::Program;

/// Path of the shell in an image, if it has one.
const SHELL: &str = "/bin/sh";

/// The `PATH` for images that do not set one.
const USUAL_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Directories that the sandbox provides, which therefore cannot hold data.
const NOT_FOR_DATA: [&str; 4] = ["/proc", "/sys", "/dev", "/run"];

/// The unpacked image that nodes run from, and their start command.
#[derive(Debug, Clone)]
pub(super) struct Source {
    unpacked: Unpacked,
    /// The command's arguments, or `None` if the image's shell runs the cluster file's `run` line.
    words: Option<Words>,
}

impl ClusterFile {
    /// Validates the `image` and `data` fields.
    pub(super) fn check_image(&self) -> Result<(), String> {
        let Some(image) = &self.image else {
            return match self.data.is_empty() {
                true => Ok(()),
                false => {
                    Err("`data` lists directories inside a container image, but `image` is not set"
                        .into())
                }
            };
        };
        if image.trim().is_empty() {
            return Err("`image` is empty".into());
        }
        if self.program.is_some() {
            return Err("`image` and `program` cannot be used together; remove one of them".into());
        }
        if self.init.is_some() {
            return Err("`init` cannot be used with `image`; move its commands into `run`".into());
        }
        for folder in &self.data {
            let is_plain = |part| matches!(part, Component::RootDir | Component::Normal(_));
            let shown = folder.display();
            if !folder.is_absolute() || !folder.components().all(is_plain) {
                return Err(format!(
                    "`data`: `{shown}` must be an absolute path without `..`, such as \
                     `/var/lib/store`"
                ));
            }
            if for_data(folder).is_none() {
                return Err(format!(
                    "`data`: `{shown}` cannot be used as a data directory, because it is `/` or \
                     is within `/proc`, `/sys`, `/dev` or `/run`, which the sandbox provides"
                ));
            }
        }
        Ok(())
    }
}

impl Settings {
    /// Opens the image that the nodes run from: `program` if the user gave one, or else the file's
    /// `image`. Returns `None` if the file has no `image`.
    ///
    /// # Errors
    /// A usage error with the cause and a remedy.
    pub(super) fn source(&self, program: Option<&Program>) -> Result<Option<Source>> {
        let Some(named) = &self.cluster.image else { return Ok(None) };
        let unpacked = match program {
            Some(Program { path, version, .. }) => {
                let unpacked = Unpacked::at(path)
                    .with_context(|| format!("the image {version} is no longer in the cache"))?;
                let image = Image { name: version.clone(), ..unpacked.image };
                Unpacked { image, ..unpacked }
            }
            None => image::open(named, &self.files)?,
        };
        let words = self.words_in(&unpacked).map_err(|(what, hint)| {
            usage(format!("image {}: {what}", unpacked.image.name), hint)
        })?;
        Ok(Some(Source { unpacked, words }))
    }

    /// Determines a node's arguments; `None` means that the image's shell runs the `run` line. The
    /// error is a cause and a remedy.
    fn words_in(&self, unpacked: &Unpacked) -> Result<Option<Words>, (String, String)> {
        let (run, config) = (&self.cluster.run, &unpacked.image.config);
        let words = if run.trim().is_empty() {
            Words::plain(config.entry_point.iter().chain(&config.command).cloned())
        } else if unpacked.has(Path::new(SHELL)) {
            return Ok(None);
        } else {
            words::split(run).map_err(|letter| {
                let what = format!(
                    "`run` contains `{letter}`, which needs a shell, but the image has no shell"
                );
                (what, "set `run` to a single program and its arguments".to_owned())
            })?
        };
        let Some(program) = words.program() else {
            let what = "the image has no entry point".to_owned();
            return Err((
                what,
                "specify the command that starts a node: `run = \"PROGRAM …\"`".into(),
            ));
        };
        let folders = match program.contains('/') {
            true => vec![config.folder.clone()],
            false => std::env::split_paths(&path_of(unpacked)).collect(),
        };
        // A name with a variable differs per node and cannot be checked here.
        if program.contains('$') || folders.iter().any(|it| unpacked.has(&it.join(&program))) {
            return Ok(Some(words));
        }
        let hint = match run.trim().is_empty() {
            true => "specify the command that starts a node: `run = \"PROGRAM …\"`",
            false => "correct the program name at the start of `run`",
        };
        Err((format!("the image does not contain the program `{program}`"), hint.into()))
    }
}

/// Normalises a volume path to an absolute one without `..`. Returns `None` for `/` and reserved
/// directories.
fn for_data(folder: &Path) -> Option<PathBuf> {
    let mut whole = PathBuf::from("/");
    for part in folder.components() {
        match part {
            Component::Normal(name) => whole.push(name),
            Component::ParentDir => drop(whole.pop()),
            _ => {}
        }
    }
    let is_of_machine = NOT_FOR_DATA.iter().any(|it| whole.starts_with(it));
    (whole.parent().is_some() && !is_of_machine).then_some(whole)
}

fn path_of(unpacked: &Unpacked) -> String {
    environment(unpacked).remove("PATH").unwrap_or_default()
}

fn environment(unpacked: &Unpacked) -> BTreeMap<String, String> {
    let named = unpacked.image.config.environment.iter().filter_map(|line| line.split_once('='));
    let named = named.map(|(name, value)| (name.to_owned(), value.to_owned()));
    std::iter::once(("PATH".to_owned(), USUAL_PATH.to_owned())).chain(named).collect()
}

impl Source {
    /// Returns the image's cache directory, which must stay reachable in the sandbox.
    pub(super) fn folder(&self) -> PathBuf {
        self.unpacked.folder.clone()
    }

    /// Returns the root directory of the unpacked image.
    pub(super) fn files(&self) -> PathBuf {
        self.unpacked.root()
    }

    /// Returns the image's name and abbreviated ID.
    pub(super) fn name(&self) -> String {
        let id = &self.unpacked.image.id;
        format!("{}, {}", self.unpacked.image.name, &id[..id.len().min(12)])
    }
}

impl Described {
    /// Returns the command that runs a node from an image. `marker` is a file that exists once the
    /// node has been initialised.
    pub(super) fn container(
        &self,
        source: &Source,
        variables: &Variables,
        (files, begun, tls): (&NodeFiles, PathBuf, Option<PathBuf>),
    ) -> NodeCommand {
        let config = &source.unpacked.image.config;
        let mut shared = BTreeMap::from([("files".to_owned(), self.settings.files.clone())]);
        if let Some(tls) = tls {
            // Make the key world-readable, as the image's user does not own it. It is valid only
            // for this run.
            let open = std::fs::Permissions::from_mode(0o644);
            let _ = std::fs::set_permissions(tls.join("key.pem"), open);
            shared.insert("tls".into(), tls);
        }
        let mut variables = variables.clone();
        for (name, variable) in [("files", "FILES"), ("tls", "TLS")] {
            if shared.contains_key(name) {
                variables = variables.with(variable, format!("{SHARED}/{name}"));
            }
        }
        let environment = environment(&source.unpacked);
        let run = match &source.words {
            None => vec![SHELL.into(), "-c".into(), self.settings.cluster.run.clone()],
            Some(words) => {
                let all = environment.iter().fold(variables.clone(), |all, (name, value)| {
                    if all.has(name) { all } else { all.with(name, value.clone()) }
                });
                words.filled(|text| all.fill(text))
            }
        };
        let volumes = config.volumes.iter().chain(&self.settings.cluster.data);
        let mut volumes: Vec<PathBuf> = volumes.filter_map(|volume| for_data(volume)).collect();
        // Sort, so that a parent volume is mounted before those nested in it.
        volumes.sort();
        volumes.dedup();
        let container = Container {
            files: source.unpacked.root(),
            written: files.data.with_file_name(WRITTEN),
            data: files.data.clone(),
            volumes,
            begun,
            shared,
            environment,
            user: config.user.clone(),
            folder: config.folder.clone(),
            run,
        };
        container.command(variables.environment(""))
    }
}
