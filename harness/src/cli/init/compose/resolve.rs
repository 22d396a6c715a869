//! Lets Docker Compose resolve a Compose file, and finds out what went into the result.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result};
use serde_json::Value;

use super::model::ComposeProject;
use crate::codec;
use crate::command_line::shell_quote_path;
use crate::exit::usage;
use crate::parse::path::normalize;
use crate::runner::{QUERY_TIMEOUT, run_tool};

/// The ways to call Compose, in the order in which they are tried.
const PROGRAMS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];

/// The names of the files that Compose merges with an override file beside them.
const DEFAULT_STEMS: [&str; 2] = ["compose", "docker-compose"];

const CONFIG_ARGS: [&str; 3] = ["config", "--format", "json"];

const INSTALL_HINT: &str = "install Compose 2 or newer: the package `docker-compose-plugin` from \
    Docker, `docker-compose-v2` on Ubuntu, or `docker-compose` from Debian 13 or conda-forge. It \
    needs no engine. Or run `docker compose config --format json > compose.json` elsewhere, and \
    `squall init compose.json` here";

/// A Compose project, with all variables, anchors and included files resolved.
#[derive(Debug, Default)]
pub(super) struct ResolvedProject {
    pub(super) model: ComposeProject,
    /// The file as the user named it.
    pub(super) path: PathBuf,
    /// The absolute path of the file's directory.
    pub(super) dir: PathBuf,
    /// The start of a shell command that runs Compose on this project.
    pub(super) command: String,
    /// The variables of the caller's environment whose values are, or may be, in `model`.
    pub(super) variables: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// Compose, with the files of one project.
struct ComposeProgram {
    words: &'static [&'static str],
    files: Vec<PathBuf>,
}

impl ComposeProgram {
    fn find(path: &Path) -> Result<ComposeProgram> {
        let mut old_version = None;
        for words in PROGRAMS {
            let mut program = ComposeProgram { words, files: Vec::new() };
            let Ok(version) = program.run(&["version", "--short"], &[]) else { continue };
            let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();
            if version.trim_start_matches('v').starts_with("1.") {
                old_version = Some(format!("`{}` is version {version}", words.join(" ")));
                continue;
            }
            let is_default =
                path.file_stem().is_some_and(|it| DEFAULT_STEMS.iter().any(|own| it == *own));
            let mut more =
                ["override.yaml", "override.yml"].map(|it| path.with_extension(it)).into_iter();
            program.files.push(path.to_owned());
            program.files.extend(more.find(|file| is_default && file.is_file()));
            return Ok(program);
        }
        let what = match old_version {
            Some(version) => format!("{version}, which is too old to print JSON"),
            None => "neither `docker compose` nor `docker-compose` is installed".into(),
        };
        Err(usage(format!("cannot read {}: {what}", path.display()), INSTALL_HINT))
    }

    /// Runs Compose without the environment variables in `removed`. The error is its message.
    fn run(&self, args: &[&str], removed: &[OsString]) -> Result<Output, String> {
        let mut command = Command::new(self.words[0]);
        command.args(&self.words[1..]);
        for file in &self.files {
            command.arg("--file").arg(std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        }
        // Without `HOME`, `docker` would not find its plugins.
        if let (None, Some(home)) = (std::env::var_os("DOCKER_CONFIG"), std::env::var_os("HOME")) {
            command.env("DOCKER_CONFIG", Path::new(&home).join(".docker"));
        }
        removed.iter().for_each(|name| _ = command.env_remove(name));
        match run_tool(command.args(args), QUERY_TIMEOUT) {
            Ok(output) if output.status.success() => Ok(output),
            Ok(output) => Err(messages(&output.stderr).join("; ")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns those of the variables `names` without which Compose prints something else than
    /// `json`. This also covers `env_file`, `include` and variables that are passed through.
    fn variables_in_use(&self, names: &[OsString], json: &[u8]) -> Vec<String> {
        if names.is_empty() || self.run(&CONFIG_ARGS, names).is_ok_and(|it| it.stdout == json) {
            return Vec::new();
        }
        if let [name] = names {
            return vec![name.to_string_lossy().into_owned()];
        }
        let halves = names.chunks(names.len().div_ceil(2));
        let found: Vec<String> =
            halves.flat_map(|half| self.variables_in_use(half, json)).collect();
        if !found.is_empty() {
            return found;
        }
        // Several variables stand in for each other, as in `${A:-$B}`.
        variables_with_values_in(json)
    }

    /// Notes the services that only a profile would enable.
    fn note_inactive_services(&self, model: &ComposeProject) -> Option<String> {
        let all = self.run(&["--profile", "*", "config", "--services"], &[]).ok()?.stdout;
        let all = String::from_utf8_lossy(&all);
        let mut names = Vec::from_iter(all.lines().filter(|it| !model.services.contains_key(*it)));
        names.sort_unstable();
        let list = Some(names.join(", ")).filter(|list| !list.is_empty())?;
        Some(format!("not included, as no active profile has them: {list}; see `COMPOSE_PROFILES`"))
    }
}

/// Returns the lines that Compose wrote to standard error, without the decoration of its log.
fn messages(stderr: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(stderr);
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let mut lines: Vec<String> = lines
        .map(|line| line.split_once("msg=\"").map_or(line, |(_, it)| it.trim_end_matches('"')))
        .map(|line| line.replace("\\\"", "\""))
        .collect();
    lines.sort();
    lines.dedup();
    lines
}

/// Returns the environment variables whose values, unless they are very common, occur in `json`.
fn variables_with_values_in(json: &[u8]) -> Vec<String> {
    let json = String::from_utf8_lossy(json);
    let occurs = |value: &str| {
        let quoted = codec::to_json(&value.replace('$', "$$"));
        let is_common = ["true", "false"].contains(&value) || Path::new(value).is_dir();
        value.len() >= 4 && !is_common && json.contains(quoted.trim_matches('"'))
    };
    let found = std::env::vars_os().filter(|(_, value)| occurs(&value.to_string_lossy()));
    found.map(|(name, _)| name.to_string_lossy().into_owned()).collect()
}

/// Runs Compose on the file of `project`, and fills in its other fields.
fn run_compose(project: &mut ResolvedProject) -> Result<()> {
    let program = ComposeProgram::find(&project.path)?;
    let files = program.files.iter().map(|file| format!(" -f {}", shell_quote_path(file)));
    project.command = program.words.join(" ") + &files.collect::<String>();
    let output = program.run(&CONFIG_ARGS, &[]).map_err(|why| {
        let is_old = why.contains("--format");
        let hint = format!("correct the file until `{} config` accepts it", project.command);
        let what = format!("Compose cannot read {}: {why}", project.path.display());
        usage(what, if is_old { INSTALL_HINT.into() } else { hint })
    })?;
    let warnings = messages(&output.stderr).into_iter().filter(|it| !it.contains("is obsolete"));
    project.notes.extend(warnings.map(|warning| format!("Compose says: {warning}")));
    let merged = program.files.iter().skip(1).map(|it| format!("merged {}", it.display()));
    project.notes.extend(merged);
    // Compose needs these to run, and to keep to the engine that the user chose.
    let is_needed = |name: &str| name == "PATH" || name.starts_with("DOCKER_");
    let names = std::env::vars_os().map(|(name, _)| name);
    let names: Vec<OsString> = names.filter(|name| !is_needed(&name.to_string_lossy())).collect();
    project.variables = program.variables_in_use(&names, &output.stdout);
    let needed = variables_with_values_in(&output.stdout).into_iter();
    project.variables.extend(needed.filter(|name| is_needed(name)));
    project.model = parse_model(&output.stdout, &project.path)?;
    project.notes.extend(program.note_inactive_services(&project.model));
    Ok(())
}

fn parse_model(json: &[u8], path: &Path) -> Result<ComposeProject> {
    let text = String::from_utf8_lossy(json);
    let model = serde_json::from_str::<Value>(text.trim_start_matches('\u{feff}'))
        .and_then(serde_json::from_value::<ComposeProject>);
    let wrong = |why: String| {
        let hint = "pass a Compose file, or the output of `docker compose config --format json`";
        usage(format!("cannot use {}: {why}", path.display()), hint)
    };
    let model = model.map_err(|error| wrong(error.to_string()))?;
    match model.services.is_empty() {
        true => Err(wrong("it has no services, or `COMPOSE_PROFILES` enables none".into())),
        false => Ok(model),
    }
}

/// Reads the Compose file, or the JSON that Compose has printed, at `path`.
pub(super) fn resolve_project(path: &Path) -> Result<ResolvedProject> {
    let contents = std::fs::read(path)
        .map_err(|error| usage(format!("cannot read {}: {error}", path.display()), ""))?;
    let absolute = std::path::absolute(path).context("cannot find the current directory")?;
    let dir = normalize(absolute.parent().unwrap_or(&absolute));
    let command = format!("docker compose -f {}", shell_quote_path(path));
    let mut project = ResolvedProject { path: path.to_owned(), dir, command, ..Default::default() };
    let is_json = path.extension().is_some_and(|extension| extension == "json");
    if is_json {
        project.model = parse_model(&contents, path)?;
        project.variables = variables_with_values_in(&contents);
        project.notes.push(
            "the JSON, and so the cluster file, may have values from the environment in which \
             Compose ran; check them before you share either"
                .into(),
        );
    } else {
        run_compose(&mut project)?;
    }
    project.variables.sort();
    project.variables.dedup();
    if !project.variables.is_empty() {
        let (has, names) = (if is_json { "may have" } else { "has" }, project.variables.join(", "));
        project.notes.push(format!("the cluster file {has} values from your environment: {names}"));
    }
    let has_env_files = project.dir.join(".env").is_file()
        || String::from_utf8_lossy(&contents).contains("env_file");
    if has_env_files && !is_json {
        project
            .notes
            .push("values from `.env` or `env_file` are copied to the cluster file".into());
    }
    Ok(project)
}
