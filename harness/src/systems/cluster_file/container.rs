//! Nodes that run from a container image: what the cluster file and the image say, put together.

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

/// The shell of an image that has one.
const SHELL: &str = "/bin/sh";

/// Where programs are looked for, if the image does not say it.
const USUAL_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Folders that every container has from its machine.
const NOT_FOR_DATA: [&str; 4] = ["/proc", "/sys", "/dev", "/run"];

/// What the nodes run from.
#[derive(Debug, Clone)]
pub(super) struct Source {
    unpacked: Unpacked,
    /// `None`: a shell runs the line of the cluster file.
    words: Option<Words>,
}

impl ClusterFile {
    /// Checks the fields that are about images.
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
    /// The image that the nodes run from: the one that the user names, or that of the file. `None` if
    /// they run from no image.
    ///
    /// # Errors
    /// A usage error with the cause and what to type.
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

    /// How a node starts; `None`: by the shell of the image. Else the cause, and what to type.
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
        // A variable has another value in each node.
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

/// A folder of an image as a whole path without `..`; `None` if it cannot hold data.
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
    /// The folder that must stay reachable.
    pub(super) fn folder(&self) -> PathBuf {
        self.unpacked.folder.clone()
    }

    /// The files of the image.
    pub(super) fn files(&self) -> PathBuf {
        self.unpacked.root()
    }

    /// How people know it.
    pub(super) fn name(&self) -> String {
        let id = &self.unpacked.image.id;
        format!("{}, {}", self.unpacked.image.name, &id[..id.len().min(12)])
    }
}

impl Described {
    /// The command of a node that runs from an image. `begun` says that it has run before.
    pub(super) fn container(
        &self,
        source: &Source,
        variables: &Variables,
        (files, begun, tls): (&NodeFiles, PathBuf, Option<PathBuf>),
    ) -> NodeCommand {
        let config = &source.unpacked.image.config;
        let mut shared = BTreeMap::from([("files".to_owned(), self.settings.files.clone())]);
        if let Some(tls) = tls {
            // The image's user is another one than who made the key. It lasts as long as the run.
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
        // One may lie in another, which then comes first.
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
