//! Combines the cluster file's settings and an image's configuration into the command that runs a
//! containerised node.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};

use super::argv::{self, ArgvTemplate};
use super::relative_paths::{prefix_programs, with_fallback_to};
use crate::host::image::{self, CachedImage, ImageConfig, ImageInfo};
use crate::host::sandbox::container::{ContainerSpec, SHARED_DIR, WRITABLE_LAYER_DIR};
use crate::host::sandbox::launch::NodeCommandLine;
use crate::host::sandbox::volumes::{ContainerMount, MountStorage, VOLUMES_DIR};
use crate::stores::NodeFiles;
use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::cluster_file::{ClusterFile, ClusterFileAdapter, ClusterFileSettings, OpenRole};
use crate::stores::program::TestedProgram;
use crate::support::exit::usage;

/// Path of the shell in an image, if it has one.
const SHELL: &str = "/bin/sh";

/// The `PATH` for images that do not set one.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Directories that the sandbox provides, which therefore cannot hold data.
const RESERVED_DIRS: [&str; 4] = ["/proc", "/sys", "/dev", "/run"];

/// The variables that Squall sets for every node in a container.
const NODE_VARIABLES: [&str; 8] = ["FILES", "ID", "IP", "N", "NODE", "PEERS", "PROMISES", "STATE"];

/// The further variables that Squall sets if the cluster file has roles.
const ROLE_VARIABLES: [&str; 3] = ["INDEX", "PORT", "ROLE"];

/// Prefix of a second name for each of Squall's variables, which an image is unlikely to use.
const ALIAS_PREFIX: &str = "SQUALL_";

/// Returns the names of the image's environment variables that Squall also sets.
pub(crate) fn conflicting_image_variables(
    config: &ImageConfig,
    has_tls: bool,
) -> Vec<&'static str> {
    let names = NODE_VARIABLES.into_iter().chain(has_tls.then_some("TLS"));
    names.filter(|name| config.variables().any(|(own, _)| own == *name)).collect()
}

/// The unpacked image that nodes run from, and their start command.
#[derive(Debug, Clone)]
pub(in crate::stores::cluster_file) struct NodeImage {
    unpacked: CachedImage,
    /// The arguments for each of [`ClusterFile::start_commands`]. `None` if the command is passed to
    /// the image's shell instead, or if a service runs the entry point.
    argv: Vec<Option<ArgvTemplate>>,
}

impl ClusterFile {
    /// Returns a warning if Squall overwrites variables of `image` and the file does not say
    /// whether it should.
    pub(crate) fn overwritten_variables_warning(&self, image: &ImageInfo) -> Option<String> {
        let mut names = conflicting_image_variables(&image.config, self.tls);
        let is_overwritten =
            |name: &&str| self.has_roles() && image.config.variables().any(|(own, _)| own == *name);
        names.extend(ROLE_VARIABLES.into_iter().filter(is_overwritten));
        // A service keeps the image's values.
        let is_affected = self.keep_image_env.is_none()
            && self.start_files().iter().any(|(_, service, _)| service.is_none());
        let example = names.first().filter(|_| is_affected)?;
        Some(format!(
            "Squall overwrites `{}` in the environment of the image {}; to keep the image's \
             values, add `keep_image_env = true` to the cluster file (`run` can still use \
             Squall's, as in `${ALIAS_PREFIX}{example}`), or set it to `false` to hide this \
             warning",
            names.join("`, `"),
            image.name
        ))
    }

    /// Validates the fields that concern a container image.
    pub(in crate::stores::cluster_file) fn validate_image_settings(&self) -> Result<(), String> {
        let Some(image) = &self.image else {
            if self.keep_image_env.is_some() {
                return Err(
                    "`keep_image_env` applies to a container image, but `image` is not set".into(),
                );
            }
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
        for dir in &self.data {
            let is_plain = |part| matches!(part, Component::RootDir | Component::Normal(_));
            let shown = dir.display();
            if !dir.is_absolute() || !dir.components().all(is_plain) {
                return Err(format!(
                    "`data`: `{shown}` must be an absolute path without `..`, such as \
                     `/var/lib/store`"
                ));
            }
            if normalise_volume(dir).is_none() {
                return Err(format!(
                    "`data`: `{shown}` cannot be used as a data directory, because it is `/` or \
                     is within `/proc`, `/sys`, `/dev` or `/run`, which the sandbox provides"
                ));
            }
        }
        Ok(())
    }
}

impl ClusterFileSettings {
    /// Opens the container image of the role that `file` describes, or returns `None` if it has none.
    /// If `program` is an image, it replaces the first of [`ClusterFile::images`].
    ///
    /// # Errors
    /// Returns a usage error, with a hint, if the image cannot be opened or cannot start a node.
    pub(in crate::stores::cluster_file) fn open_image(
        &self,
        file: &ClusterFile,
        is_service: bool,
        program: Option<&TestedProgram>,
    ) -> Result<Option<NodeImage>> {
        let Some(named) = &file.image else { return Ok(None) };
        let cached = program.map(|it| {
            it.other_images.get(named).map_or((&it.path, &it.version), |dir| (dir, named))
        });
        let unpacked = match cached {
            Some((path, version)) => {
                let unpacked = CachedImage::from_dir(path)
                    .with_context(|| format!("the image {version} is no longer in the cache"))?;
                let image = ImageInfo { name: version.clone(), ..unpacked.image };
                CachedImage { image, ..unpacked }
            }
            None => image::open_image(named, &self.files)?,
        };
        let argv = file.start_commands().into_iter().map(|(_, run)| match run.trim() {
            // The program of a service may be on one of its mounts.
            "" if is_service => Ok(None),
            // Without a shell, the choice between the two files has to be made now.
            _ => {
                let is_own =
                    |path: &str| unpacked.contains(&unpacked.image.config.folder.join(path));
                let prefix = |_: &str, path: &str| {
                    if is_own(path) || path.contains('$') { "" } else { "$SQUALL_FILES/" }.into()
                };
                Self::node_argv(&prefix_programs(run, &self.files, prefix), &unpacked)
            }
        });
        let argv = argv.collect::<Result<_, _>>().map_err(|(what, hint)| {
            usage(format!("image {}: {what}", unpacked.image.name), hint)
        })?;
        Ok(Some(NodeImage { unpacked, argv }))
    }

    /// Unpacks the images that `program` does not replace, and returns their directories by name.
    pub(crate) fn unpack_other_images(&self, program: &Path) -> Result<BTreeMap<String, PathBuf>> {
        let images = self.cluster.images();
        let replaced = images.first().filter(|_| CachedImage::from_dir(program).is_some());
        let others = images.iter().filter(|name| Some(*name) != replaced);
        others.map(|name| Ok((name.clone(), image::open_image(name, &self.files)?.dir))).collect()
    }

    /// Returns the program and arguments that start a node in `image`. Returns `None` if the
    /// cluster file has a `run` command and the image has a shell to execute it. An error is a
    /// `(message, hint)` pair.
    fn node_argv(run: &str, image: &CachedImage) -> Result<Option<ArgvTemplate>, (String, String)> {
        let config = &image.image.config;
        let argv = if run.trim().is_empty() {
            ArgvTemplate::from_literals(config.argv().cloned())
        } else if image.contains(Path::new(SHELL)) {
            return Ok(None);
        } else {
            argv::split(run).map_err(|character| {
                let what = format!(
                    "`run` contains `{character}`, which needs a shell, but the image has no shell"
                );
                (what, "set `run` to a single program and its arguments".to_owned())
            })?
        };
        let Some(program) = argv.program() else {
            let what = "the image has no entry point".to_owned();
            return Err((
                what,
                "specify the command that starts a node: `run = \"PROGRAM …\"`".into(),
            ));
        };
        let search_dirs = match program.contains('/') {
            true => vec![config.folder.clone()],
            false => std::env::split_paths(&image_search_path(image)).collect(),
        };
        // A name with a variable differs per node and cannot be checked here.
        if program.contains('$') || search_dirs.iter().any(|it| image.contains(&it.join(&program)))
        {
            return Ok(Some(argv));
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
fn normalise_volume(dir: &Path) -> Option<PathBuf> {
    let mut normalised = PathBuf::from("/");
    for part in dir.components() {
        match part {
            Component::Normal(name) => normalised.push(name),
            Component::ParentDir => drop(normalised.pop()),
            _ => {}
        }
    }
    let is_reserved = RESERVED_DIRS.iter().any(|it| normalised.starts_with(it));
    (normalised.parent().is_some() && !is_reserved).then_some(normalised)
}

fn image_search_path(unpacked: &CachedImage) -> String {
    image_environment(&unpacked.image.config).remove("PATH").unwrap_or_default()
}

fn image_environment(config: &ImageConfig) -> BTreeMap<String, String> {
    let named = config.variables().map(|(name, value)| (name.to_owned(), value.to_owned()));
    std::iter::once(("PATH".to_owned(), DEFAULT_PATH.to_owned())).chain(named).collect()
}

impl NodeImage {
    pub(in crate::stores::cluster_file) fn config(&self) -> &ImageConfig {
        &self.unpacked.image.config
    }

    /// Returns whether the image's working directory has `path`.
    pub(in crate::stores::cluster_file) fn has_relative(&self, path: &str) -> bool {
        self.unpacked.contains(&self.config().folder.join(path))
    }

    /// Returns the image's cache directory, which must stay reachable in the sandbox.
    pub(in crate::stores::cluster_file) fn cache_dir(&self) -> PathBuf {
        self.unpacked.dir.clone()
    }

    /// Returns the root directory of the unpacked image.
    pub(in crate::stores::cluster_file) fn root_dir(&self) -> PathBuf {
        self.unpacked.root()
    }

    /// Returns the image's name and abbreviated ID.
    pub(in crate::stores::cluster_file) fn display_name(&self) -> String {
        let id = &self.unpacked.image.id;
        format!("{}, {}", self.unpacked.image.name, &id[..id.len().min(12)])
    }
}

impl ClusterFileAdapter {
    /// Returns `variables` with the paths that a container sees, and with a second name for each.
    pub(in crate::stores::cluster_file) fn container_variables(
        &self,
        variables: &CommandVariables,
    ) -> CommandVariables {
        let mut variables = variables.clone().with("FILES", format!("{SHARED_DIR}/files"));
        if self.settings.cluster.tls {
            variables = variables.with("TLS", format!("{SHARED_DIR}/tls"));
        }
        for (name, value) in variables.clone().iter() {
            variables = variables.with(&format!("{ALIAS_PREFIX}{name}"), value.clone());
        }
        variables
    }

    /// Returns the data directories and mounts of a node, each after those that contain it.
    fn container_mounts(&self, open: &OpenRole, config: &ImageConfig) -> Vec<ContainerMount> {
        // `/var/run` is a link to `/run`, which is reset at each start.
        let volumes =
            config.volumes.iter().chain(&open.file.data).filter(|it| !it.starts_with("/var/run"));
        let volumes = volumes.filter_map(|dir| normalise_volume(dir)).map(|target| {
            let storage = MountStorage::Disk { seed: None };
            ContainerMount { target, storage, is_volume: true, is_read_only: false }
        });
        let mut own = self.settings.mount_layout().mounts;
        own.retain(|it| open.service.as_ref().is_some_and(|service| service.id == it.service));
        let all = volumes.chain(own.into_iter().map(|it| it.mount));
        let by_target: BTreeMap<_, _> = all.map(|mount| (mount.target.clone(), mount)).collect();
        by_target.into_values().collect()
    }

    /// Returns the command of each program in a container. `init_marker` is a file whose existence
    /// shows that the node has already been initialised.
    pub(in crate::stores::cluster_file) fn container_commands(
        &self,
        (open, image): (&OpenRole, &NodeImage),
        variables: &CommandVariables,
        (files, init_marker, tls_dir): (&NodeFiles, PathBuf, Option<PathBuf>),
    ) -> Vec<(String, NodeCommandLine)> {
        let OpenRole { file, service, .. } = open;
        let mut shared = BTreeMap::from([("files".to_owned(), self.settings.files.clone())]);
        if let Some(tls_dir) = tls_dir {
            // Make the key world-readable, as the image's user does not own it. It is valid only
            // for this run.
            let open = std::fs::Permissions::from_mode(0o644);
            let _ = std::fs::set_permissions(tls_dir.join("key.pem"), open);
            shared.insert("tls".into(), tls_dir);
        }
        let mut variables = self.container_variables(variables);
        let config = &match service {
            Some(service) => service.configure(image.config(), &variables),
            None => image.config().clone(),
        };
        let mut environment = image_environment(config);
        // As in Docker, an image may set this variable itself.
        let host_name = service.as_ref().map(|it| it.hostname().to_owned());
        let host_name = host_name.unwrap_or_else(|| variables.expand("$NODE"));
        environment.entry("HOSTNAME".into()).or_insert(host_name);
        let mut overrides = variables.environment("");
        let keeps_image_env = self.settings.cluster.keep_image_env;
        if keeps_image_env.unwrap_or(service.is_some()) {
            for name in environment.keys() {
                variables.remove(name);
                overrides.remove(name);
            }
        }
        if let Some(service) = service {
            // A program that is unaware of Squall may read a variable such as `PORT` or `PEERS`.
            let has_run = file.start_commands().iter().any(|(_, run)| !run.trim().is_empty());
            overrides.retain(|name, _| {
                !service.table.env.contains_key(name) && (has_run || name.starts_with(ALIAS_PREFIX))
            });
        }
        let all = environment.iter().fold(variables, |all, (name, value)| {
            if all.contains(name) { all } else { all.with(name, value.clone()) }
        });
        let mounts = self.container_mounts(open, config);
        let volumes_dir = files.data.parent().map(|dir| dir.with_file_name(VOLUMES_DIR));
        let mut container = ContainerSpec {
            files: image.unpacked.root(),
            written: files.data.with_file_name(WRITABLE_LAYER_DIR),
            data: files.data.clone(),
            volumes_dir: volumes_dir.filter(|_| mounts.iter().any(|it| it.source().is_some())),
            mounts,
            is_stdin_open: service.as_ref().is_some_and(|it| it.table.stdin_open),
            begun: init_marker,
            shared,
            id_substitutes: image.unpacked.image.id_substitutes.clone(),
            environment,
            user: config.user.clone(),
            folder: config.folder.clone(),
            run: Vec::new(),
            config: file
                .render_config_files(&all.clone().with("PWD", config.folder.display().to_string())),
        };
        let commands =
            file.start_commands().into_iter().zip(&image.argv).map(|((name, run), argv)| {
                container.run = match argv {
                    None if run.trim().is_empty() => config.argv().cloned().collect(),
                    None => vec![
                        SHELL.into(),
                        "-c".into(),
                        with_fallback_to(run, &self.settings.files, "SQUALL_FILES"),
                    ],
                    Some(argv) => argv.expand(|text| all.expand(text)),
                };
                let command = container.to_command(overrides.clone());
                // The first program's settings build the file system for all.
                container.config.clear();
                (name.to_owned(), command)
            });
        commands.collect()
    }
}
