//! Identifies the program under test by its path, version and SHA-256 hash.
//!
//! Plans are machine-independent, so the program is recorded separately: in a file in the run
//! directory, in the history's header and in the report.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use serde::{Deserialize, Serialize};
use squall_checker::history::mark::HistoryHeader;

use super::version_query::{VersionAnswer, query_in_sandbox};
use super::{SystemPlan, is_executable};
use crate::host::download::{self, CachedRelease};
use crate::host::image::{self, CachedImage};
use crate::results::{RunDirectory, versioned_json};
use crate::support::codec;
use crate::support::exit::usage;
use crate::support::hash::sha256;

/// Name of the format version field in `program.json`.
pub(crate) const PROGRAM_FORMAT: &str = "squall_program";

/// The identity of the program under test.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TestedProgram {
    /// Absolute path of the executable.
    pub(crate) path: PathBuf,
    pub(crate) version: String,
    /// SHA-256 of the executable, in hexadecimal.
    pub(crate) sha256: String,
    /// True if the user chose this program; false if Squall used the system's default program.
    #[serde(default)]
    pub(crate) named: bool,
    /// The published release that contains the program, as the user specified it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) release: Option<String>,
    /// The store's own code, if this program is an interpreter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) script: Option<TestedScript>,
    /// If this program is only a wrapper, such as a shell script, the program that it started to
    /// serve the clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) starts: Option<WrappedProgram>,
    /// The unpacked images of those roles that do not run this program, by image name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) other_images: BTreeMap<String, PathBuf>,
}

/// A script or jar that an interpreter runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TestedScript {
    pub(crate) path: PathBuf,
    pub(crate) sha256: String,
}

/// A program that was launched by the program under test, such as by a wrapper script.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct WrappedProgram {
    pub(crate) path: PathBuf,
    /// The script being run, if the launched program is an interpreter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) script: Option<String>,
    pub(crate) sha256: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    script_sha256: Option<String>,
}

/// The process that listens on a node's port, as reported by the kernel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListeningProcess {
    pub(crate) path: PathBuf,
    pub(crate) sha256: String,
    /// The process's `argv`, including the program name.
    pub(crate) args: Vec<String>,
    /// The code that the process runs, if it is an interpreter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) script: Option<TestedScript>,
}

/// Name of the format version field in `serving.json`.
pub(crate) const SERVING_FORMAT: &str = "squall_serving";

impl TestedProgram {
    fn new(
        (path, version, sha256): (PathBuf, String, String),
        named: bool,
        system: &SystemPlan,
    ) -> Result<TestedProgram> {
        let other_images = match system {
            SystemPlan::ClusterFile(settings) => settings.unpack_other_images(&path)?,
            _ => BTreeMap::new(),
        };
        let script = match system {
            SystemPlan::ClusterFile(settings) => settings.script_run_by(&path),
            _ => None,
        };
        Ok(TestedProgram {
            script,
            path,
            version,
            sha256,
            named,
            release: None,
            starts: None,
            other_images,
        })
    }

    /// Identifies the program at `path`, which the user specified for `system`.
    ///
    /// # Errors
    /// A one-sentence usage error if the program is missing, cannot start, or belongs to another
    /// system.
    pub(crate) fn from_user_path(path: &Path, system: &SystemPlan) -> Result<TestedProgram> {
        UnvalidatedProgram::from_path(path)?.validate_for_system(system)
    }

    /// Reads the program's version and hash from disk again. If it came from a published release
    /// that is no longer cached, downloads that first.
    ///
    /// # Errors
    /// As [`TestedProgram::from_user_path`].
    pub(crate) fn identify_again(&self, system: &SystemPlan) -> Result<TestedProgram> {
        let release = self.release.as_ref().filter(|_| !self.path.exists());
        TestedProgram::from_user_path(release.map_or(&*self.path, Path::new), system)
    }

    /// Identifies the program that `system` runs when the user specifies none.
    ///
    /// # Errors
    /// If the program is missing or unreadable.
    pub(crate) fn default_for(system: &SystemPlan) -> Result<TestedProgram> {
        let (path, version) = system.settings().default_program()?;
        let sha256 = match CachedImage::from_dir(&path) {
            Some(unpacked) => unpacked.image.id,
            None => sha256(&path)?,
        };
        TestedProgram::new((path, version, sha256), false, system)
    }

    /// Reads the program that a run tested from its run directory.
    pub(crate) fn from_run_directory(dir: &RunDirectory) -> Option<TestedProgram> {
        versioned_json::read(&dir.program_info_file(), PROGRAM_FORMAT).ok()?
    }

    /// Reads the program recorded in a history's header, if any.
    pub(crate) fn from_header(header: &HistoryHeader) -> Option<TestedProgram> {
        codec::from_value(header.program.as_ref()?).ok()
    }

    /// Formats the path, version and a hash prefix, which is enough to tell two builds apart.
    pub(crate) fn describe(&self) -> String {
        let space = if self.version.is_empty() { "" } else { " " };
        let name = format!("{}{space}{}", self.path.display(), self.version);
        let mut text = with_short_hash(name, &self.sha256);
        if let Some(script) = &self.script {
            text = format!(
                "{}, run by {text}",
                with_short_hash(script.path.display(), &script.sha256)
            );
        }
        if let Some(started) = &self.starts {
            text += &format!("; clients were served by {}", started.describe());
        }
        text
    }

    /// Returns the file that has the store's code: the script, or else the program.
    pub(crate) fn code_path(&self) -> &Path {
        self.script.as_ref().map_or(&self.path, |script| &script.path)
    }

    /// Returns whether the two programs or their scripts are known to have different contents.
    pub(crate) fn differs_from(&self, other: &TestedProgram) -> bool {
        let scripts = self.script.as_ref().zip(other.script.as_ref());
        self.sha256 != other.sha256
            || scripts.is_some_and(|(own, other)| own.sha256 != other.sha256)
    }

    /// Records which program really serves clients, in case this one is only a wrapper script.
    /// `listener` is the process found listening on the node's port. Changes nothing if that is
    /// this program itself.
    pub(crate) fn with_listening_process(self, listener: ListeningProcess) -> TestedProgram {
        let ListeningProcess { path, sha256, args, script } = listener;
        // A script appears among its interpreter's arguments, and `argv[0]` can be anything. A
        // default program was found by file name, so only file names are compared.
        let is_same = match self.named {
            true => args.iter().skip(1).any(|arg| Path::new(arg) == self.path),
            false => args.iter().any(|arg| Path::new(arg).file_name() == self.path.file_name()),
        };
        let is_same = is_same || sha256 == self.sha256;
        let is_known = |script: &TestedScript| {
            script.sha256 == self.sha256 || self.script.iter().any(|it| it.sha256 == script.sha256)
        };
        // An unpacked image is a directory that contains every program it launches.
        if self.path.is_dir() || script.as_ref().map_or(is_same, is_known) {
            return self;
        }
        if is_same && self.script.is_none() {
            return TestedProgram { script, ..self };
        }
        let (script, script_sha256) =
            script.map(|it| (it.path.display().to_string(), it.sha256)).unzip();
        TestedProgram {
            starts: Some(WrappedProgram { path, script, sha256, script_sha256 }),
            ..self
        }
    }
}

impl WrappedProgram {
    /// Returns the program's file or script, if that has other contents by now.
    pub(crate) fn modified_file(&self) -> Option<&str> {
        let files = [
            self.path.to_str().zip(Some(&self.sha256)),
            self.script.as_deref().zip(self.script_sha256.as_ref()),
        ];
        let is_modified =
            |(file, then): &(&str, &String)| sha256(Path::new(file)).is_ok_and(|now| now != **then);
        files.into_iter().flatten().find(is_modified).map(|(file, _)| file)
    }

    /// Formats the script and the program, each with a hash prefix.
    pub(crate) fn describe(&self) -> String {
        let program = with_short_hash(self.path.display(), &self.sha256);
        match (&self.script, &self.script_sha256) {
            (Some(script), Some(hash)) => {
                format!("{}, run by {program}", with_short_hash(script, hash))
            }
            (Some(script), None) => format!("{script}, run by {program}"),
            (None, _) => program,
        }
    }
}

fn with_short_hash(name: impl std::fmt::Display, sha256: &str) -> String {
    format!("{name}, SHA-256 {}…", sha256.get(..12).unwrap_or(sha256))
}

/// An executable, container image or published release that the user named. It has not yet been
/// checked against the system under test.
#[derive(Debug, Clone)]
pub(crate) struct UnvalidatedProgram {
    /// The downloaded release, if the user named one. Which of its executables to test depends on
    /// the system, so that is decided later.
    release: Option<CachedRelease>,
    path: PathBuf,
    /// The output of `--version`, or the reason why that failed. `None` if it was not run.
    version_output: Option<Result<String, String>>,
    sha256: String,
}

impl UnvalidatedProgram {
    /// Identifies what `path` refers to: a published release, a container image or a local
    /// executable. An executable is run inside a sandbox to get its version.
    ///
    /// # Errors
    /// A one-sentence usage error.
    pub(crate) fn from_path(path: &Path) -> Result<UnvalidatedProgram> {
        UnvalidatedProgram::identify(path, query_in_sandbox)
    }

    fn identify(
        path: &Path,
        query_version: fn(&Path) -> Option<VersionAnswer>,
    ) -> Result<UnvalidatedProgram> {
        if download::is_release_spec(path) {
            let release = download::open_release(
                path.to_str().context("the release name is not valid UTF-8")?,
            )?;
            let path = PathBuf::from(release.name());
            return Ok(UnvalidatedProgram {
                release: Some(release),
                path,
                version_output: None,
                sha256: String::new(),
            });
        }
        if image::is_image_reference(path) {
            let image_name = path.to_str().context("the release name is not valid UTF-8")?;
            let CachedImage { image, dir } = image::open_image(image_name, Path::new(""))?;
            return Ok(UnvalidatedProgram {
                release: None,
                path: dir,
                version_output: Some(Ok(image.name)),
                sha256: image.id,
            });
        }
        // As in a shell, a bare name is looked up in `PATH`, but a file of that name comes first.
        let bare_name = path.to_str().filter(|name| !name.contains('/') && !path.exists());
        let found = bare_name.and_then(super::find_program);
        let path = found.as_deref().unwrap_or(path);
        let shown = path.display();
        let fails = |what: String| Err(usage(format!("--program {shown}: {what}"), ""));
        match std::fs::metadata(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return fails("the file does not exist".into());
            }
            Err(error) => return fails(format!("cannot read the file: {error}")),
            Ok(data) if data.is_dir() => return fails("this is a directory, not a program".into()),
            Ok(_) if !is_executable(path) => {
                return fails(format!("the file is not executable; try `chmod +x {shown}`"));
            }
            Ok(_) => {}
        }
        let path = resolve_parent_dirs(
            std::path::absolute(path).context("cannot determine the current directory")?,
        );
        if path.to_str().is_none() {
            return fails("the path is not valid UTF-8".into());
        }
        let output = match query_version(&path) {
            Some(VersionAnswer::Printed(output)) => Some(Ok(output)),
            Some(VersionAnswer::Failed(why)) => Some(Err(why)),
            Some(VersionAnswer::CannotStart(why)) => return fails(why),
            None => None,
        };
        match sha256(&path) {
            Ok(sha256) => {
                Ok(UnvalidatedProgram { release: None, path, version_output: output, sha256 })
            }
            Err(error) => fails(format!("{error:#}")),
        }
    }

    /// Validates the candidate as the program of `system`.
    ///
    /// # Errors
    /// A usage error if it belongs to another system or is too old.
    pub(crate) fn validate_for_system(&self, system: &SystemPlan) -> Result<TestedProgram> {
        if let Some(release) = &self.release {
            let program = release.find_program(&system.settings().program_names())?;
            let program = UnvalidatedProgram::from_path(&program)?.validate_for_system(system)?;
            return Ok(TestedProgram { release: Some(release.name()), ..program });
        }
        let UnvalidatedProgram { path, version_output: output, sha256, .. } = self;
        if let SystemPlan::ClusterFile(settings) = system {
            settings
                .check_nodes_would_run(path)
                .map_err(|why| usage(format!("--program: {why}"), ""))?;
        }
        if system.file().is_none() && CachedImage::from_dir(path).is_some() {
            let name = system.name();
            return Err(usage(
                format!("--program: the system `{name}` cannot run from a container image"),
                "write a cluster file with `image = \"…\"`",
            ));
        }
        let version = match output {
            None => Ok(String::new()),
            Some(Ok(output)) => system.settings().parse_version(output),
            // Not every database supports `--version`.
            Some(Err(_)) if system.file().is_some() => Ok(String::new()),
            Some(Err(why)) => Err(anyhow!("{why}")),
        };
        let version = version.map_err(|error| {
            let name = system.name();
            usage(
                format!(
                    "--program {}: cannot test this program as {name}: {error:#}",
                    path.display()
                ),
                "",
            )
        })?;
        let (path, sha256) = (path.clone(), sha256.clone());
        TestedProgram::new((path, version, sha256), true, system)
    }
}

/// Turns `/v1/../v2/store` into `/v2/store`. The file name is not resolved, because it may be a
/// symlink whose name the program inspects.
fn resolve_parent_dirs(path: PathBuf) -> PathBuf {
    let has_parent_dir = path.components().any(|part| part == std::path::Component::ParentDir);
    let dir = path.parent().filter(|_| has_parent_dir).and_then(|it| it.canonicalize().ok());
    match (dir, path.file_name()) {
        (Some(dir), Some(name)) => dir.join(name),
        _ => path,
    }
}

/// Extracts `0.1.0` from `squall 0.1.0`, the `--version` output of Squall's built-in stores.
pub(super) fn parse_squall_version(output: &str) -> Result<String> {
    let first = output.lines().next().unwrap_or_default();
    let version = first.strip_prefix("squall ").map(str::trim).filter(|it| !it.is_empty());
    let Some(version) = version else {
        let output: String = first.chars().take(80).collect();
        bail!("the program is not a `squall` binary; `--version` printed {output:?}");
    };
    Ok(version.chars().filter(|c| c.is_ascii_graphic()).take(40).collect())
}

/// Returns the path and build ID of the running executable, which contains the built-in stores.
pub(super) fn current_executable() -> Result<(PathBuf, String)> {
    let path = std::env::current_exe().context("cannot locate the running executable")?;
    Ok((path, crate::support::build::ID.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn raft() -> SystemPlan {
        SystemPlan::Raft(super::super::raft::RaftSettings::default())
    }

    /// The test program cannot make a sandbox, and these programs need none.
    fn identify_as_raft(path: &Path) -> Result<TestedProgram> {
        let query = |path: &Path| Some(super::super::version_query::query_directly(path));
        UnvalidatedProgram::identify(path, query)?.validate_for_system(&raft())
    }

    /// Returns the error message for a program file with this content and mode.
    fn rejection_message(text: &str, mode: u32) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("store");
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        let error = identify_as_raft(&path).expect_err("it is not a program of raft");
        assert_eq!(crate::support::exit::code_for_error(&error), crate::support::exit::USAGE);
        format!("{error:#}")
    }

    #[test]
    fn a_bare_name_is_looked_up_in_path() {
        let program = UnvalidatedProgram::from_path(Path::new("true")).unwrap();
        assert!(program.path.is_absolute() && program.path.ends_with("bin/true"));
        assert!(UnvalidatedProgram::from_path(Path::new("./true")).is_err());
    }

    #[test]
    fn a_program_that_cannot_be_tested_is_refused_in_one_sentence() {
        let missing =
            TestedProgram::from_user_path(Path::new("/nowhere/squall"), &raft()).unwrap_err();
        assert_eq!(missing.to_string(), "--program /nowhere/squall: the file does not exist");
        let error = TestedProgram::from_user_path(Path::new("/"), &raft()).unwrap_err().to_string();
        assert!(error.contains("this is a directory"), "{error}");
        assert!(rejection_message("#!/bin/sh\n", 0o644).contains("the file is not executable"));
        assert!(
            rejection_message("\x7fELF, but broken", 0o755).contains("cannot start the program")
        );
        assert!(
            rejection_message("#! /no/such/shell\n", 0o755)
                .contains("`/no/such/shell` does not exist")
        );
        assert!(rejection_message("hello\n", 0o755).contains("neither an executable nor a script"));
        let fails = rejection_message("#!/bin/sh\necho no such library >&2\nexit 127\n", 0o755);
        assert!(fails.contains("127: no such library"), "{fails}");
        let other = rejection_message("#!/bin/sh\necho etcd Version: 3.5.1\n", 0o755);
        assert!(
            other.contains("cannot test this program as raft") && other.contains("3.5.1"),
            "{other}"
        );
    }

    #[test]
    fn a_program_that_starts_another_one_names_it() {
        let program = |named| TestedProgram {
            path: "/new/store".into(),
            version: "3.0".into(),
            sha256: "aa".into(),
            named,
            release: None,
            script: None,
            starts: None,
            other_images: BTreeMap::new(),
        };
        let served = |named, path: &str, args: &[&str]| {
            let script = args.iter().find(|it| it.ends_with(".py"));
            let script = script.map(|it| TestedScript { path: it.into(), sha256: "cc".into() });
            let args = args.iter().map(|arg| (*arg).to_owned()).collect();
            let serving = ListeningProcess { path: path.into(), sha256: "bb".into(), args, script };
            program(named).with_listening_process(serving).starts.map(|it| it.describe())
        };
        let old = served(true, "/old/store", &["/old/store", "--port=/1"]);
        assert_eq!(old.as_deref(), Some("/old/store, SHA-256 bb…"));
        assert!(served(true, "/old/store", &["/new/store"]).is_some(), "it takes its name");
        let script = served(true, "/bin/python3", &["python3", "/old/store.py"]);
        assert_eq!(
            script.as_deref(),
            Some("/old/store.py, SHA-256 cc…, run by /bin/python3, SHA-256 bb…")
        );
        // The program is itself the script, or was found by file name.
        assert_eq!(served(true, "/bin/python3", &["python3", "/new/store"]), None);
        assert_eq!(served(false, "/lib/store-3/store", &["store"]), None);
        let same = ListeningProcess {
            path: "/link".into(),
            sha256: "aa".into(),
            args: Vec::new(),
            script: None,
        };
        assert_eq!(program(true).with_listening_process(same).starts, None);
    }

    #[test]
    fn a_program_is_known_by_version_and_hash() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("squall");
        std::fs::write(&path, "#!/bin/sh\necho squall 0.9.9\n").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        let detour = dir.path().join("..").join(dir.path().file_name().unwrap());
        let program = identify_as_raft(&detour.join("squall")).expect("it is one");
        assert_eq!(program.path, path.canonicalize().unwrap());
        assert_eq!((program.version.as_str(), program.named), ("0.9.9", true));
        std::fs::write(&path, "abc").unwrap();
        let known = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(sha256(&path).unwrap(), known, "the hash of `abc` in FIPS 180-2");
    }
}
