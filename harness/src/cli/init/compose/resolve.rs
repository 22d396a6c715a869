//! Lets Docker Compose resolve a Compose file, and finds out what went into the result.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result};
use serde_json::Value;

use super::model::ComposeProject;
use super::variables::{ComposeVariable, find_env_files, list_variables, without_marks};
use crate::host::runner::{QUERY_TIMEOUT, run_tool};
use crate::support::command_line::shell_quote_path;
use crate::support::exit::usage;
use crate::support::parse::path::normalize;

/// The ways to call Compose, in the order in which they are tried.
const PROGRAMS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];

/// The names of the files that Compose merges with an override file beside them.
const DEFAULT_STEMS: [&str; 2] = ["compose", "docker-compose"];

const CONFIG_ARGS: [&str; 3] = ["config", "--format", "json"];

const INCLUDE_DEPTH_MAX: u32 = 3;

const HANG_HINT: &str = "run that command yourself to see what it waits for. Or run `docker compose \
    config --format json > compose.json` elsewhere, and `squall init compose.json` here";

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
    pub(super) env_files: Vec<PathBuf>,
    pub(super) variables: Vec<ComposeVariable>,
    /// The project with marks around the values of `variables`.
    pub(super) marked: Option<ComposeProject>,
    /// The project with its `env_file` entries unresolved; null if Compose cannot print that.
    pub(super) listing: Value,
    pub(super) notes: Vec<String>,
}

/// Compose, with the files of one project.
struct ComposeProgram {
    words: &'static [&'static str],
    files: Vec<PathBuf>,
}

impl ComposeProgram {
    fn find(path: &Path) -> Result<ComposeProgram> {
        let mut obstacle = None;
        let mut hint = INSTALL_HINT;
        for words in PROGRAMS {
            let mut program = ComposeProgram { words, files: Vec::new() };
            let version = match program.command(&["version", "--short"], &[]) {
                Ok(output) if output.status.success() => output,
                Err(error) if error.kind() == ErrorKind::TimedOut => {
                    obstacle = Some(error.to_string());
                    hint = HANG_HINT;
                    continue;
                }
                _ => continue,
            };
            let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();
            if version.trim_start_matches('v').starts_with("1.") {
                let name = words.join(" ");
                obstacle =
                    Some(format!("`{name}` is version {version}, which is too old to print JSON"));
                hint = INSTALL_HINT;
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
        let what =
            obstacle.unwrap_or("neither `docker compose` nor `docker-compose` is installed".into());
        Err(usage(format!("cannot read {}: {what}", path.display()), hint))
    }

    /// Runs Compose with marks around the values of `marked`. The error is its message.
    fn run(&self, args: &[&str], marked: &[&mut ComposeVariable]) -> Result<Output, String> {
        match self.command(args, marked) {
            Ok(output) if output.status.success() => Ok(output),
            Ok(output) => Err(messages(&output.stderr).join("; ")),
            Err(error) => Err(error.to_string()),
        }
    }

    fn command(&self, args: &[&str], marked: &[&mut ComposeVariable]) -> io::Result<Output> {
        let mut command = Command::new(self.words[0]);
        command.args(&self.words[1..]);
        for file in &self.files {
            command.arg("--file").arg(std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        }
        // With a marked `HOME`, `docker` would not find its plugins.
        if let (None, Some(home)) = (std::env::var_os("DOCKER_CONFIG"), std::env::var_os("HOME")) {
            command.env("DOCKER_CONFIG", Path::new(&home).join(".docker"));
        }
        command.envs(marked.iter().map(|it| (&it.name, it.marked_value())));
        run_tool(command.args(args), QUERY_TIMEOUT)
    }

    /// Finds out by bisection which `variables` can be marked without another change to `json`. A
    /// port or a duration, for example, cannot.
    fn try_marks(&self, variables: &mut [&mut ComposeVariable], json: &[u8]) {
        let output = self.run(&CONFIG_ARGS, variables);
        let is_same = output.is_ok_and(|it| without_marks(&it.stdout) == without_marks(json));
        if is_same || variables.len() < 2 {
            return variables.iter_mut().for_each(|it| it.accepts_marks = Some(is_same));
        }
        variables
            .chunks_mut(variables.len().div_ceil(2))
            .for_each(|half| self.try_marks(half, json));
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
    let is_needed =
        |name: &str| ["PATH", "DOCKER_CONFIG", "DOCKER_CONTEXT", "DOCKER_HOST"].contains(&name);
    for file in &program.files {
        find_env_files(&std::path::absolute(file)?, INCLUDE_DEPTH_MAX, &mut project.env_files);
    }
    project.variables = list_variables(&project.env_files);
    let mut marked = Vec::from_iter(project.variables.iter_mut().filter(|it| !is_needed(&it.name)));
    program.try_marks(&mut marked, &output.stdout);
    marked.retain(|it| it.accepts_marks == Some(true));
    let marked = program.run(&CONFIG_ARGS, &marked).map_err(|why| usage(why, ""))?;
    project.marked = Some(parse_model(&marked.stdout, &project.path)?);
    let listing = program.run(&[&CONFIG_ARGS[..], &["--no-env-resolution"]].concat(), &[]);
    project.listing = listing.ok().and_then(|it| without_marks(&it.stdout)).unwrap_or_default();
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
        // The JSON no longer names its env files.
        let beside = std::fs::read_dir(&project.dir)?.flatten().map(|entry| entry.path());
        let is_env_file =
            |path: &PathBuf| path.is_file() && path.to_string_lossy().ends_with(".env");
        project.env_files = beside.filter(is_env_file).collect();
        project.env_files.sort();
        project.variables = list_variables(&project.env_files);
        project.notes.push(
            "the JSON, and so the cluster file, may have values from the environment in which \
             Compose ran; check them before you share either"
                .into(),
        );
    } else {
        run_compose(&mut project)?;
    }
    Ok(project)
}
