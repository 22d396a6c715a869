//! Makes sure that a cluster file's commands start the program under test.
//!
//! The program that the user names must be the one that runs. A command therefore either uses
//! `$PROGRAM` or runs the program's file name, bare or in a relative path, which is replaced by
//! `$PROGRAM`. `PATH` is not trusted, because it may hold another program of the same name.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::relative_paths::{foreground_command, possible_scripts, program_words, relative_path};
use crate::host::download;
use crate::host::image::CachedImage;
use crate::stores::cluster_file::commands::is_config_file;
use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};
use crate::stores::find_program;
use crate::stores::program::TestedScript;
use crate::support::hash::sha256;

/// Name of the variable that holds the path of the program under test.
pub(in crate::stores::cluster_file) const PROGRAM: &str = "PROGRAM";

/// Returns the byte range of a shell line's command name, skipping `exec` and `NAME=value`.
fn command_name_range(line: &str) -> std::ops::Range<usize> {
    let is_setting = |word: &str| {
        word.split_once('=').is_some_and(|(name, value)| {
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            !name.is_empty() && name.chars().all(is_name) && !value.contains(['\'', '"', '$'])
        })
    };
    let mut begin = 0;
    loop {
        begin += line[begin..].len() - line[begin..].trim_start().len();
        let ends = |c: char| c.is_whitespace() || "();&|<>".contains(c);
        let end = line[begin..].find(ends).map_or(line.len(), |length| begin + length);
        let word = &line[begin..end];
        if end == line.len() || !(word == "exec" || is_setting(word)) {
            return begin..end;
        }
        begin = end;
    }
}

/// Returns the words of a shell line that could be program names.
fn candidate_programs(line: &str) -> impl Iterator<Item = &str> {
    let ends = |c: char| c.is_whitespace() || "'\"();&|<>`$=".contains(c);
    line.split(ends).filter(|word| !word.is_empty() && !word.starts_with('-'))
}

/// Returns whether a shell line uses `$PROGRAM`, in any form such as `${PROGRAM:-other}`.
fn uses_program_variable(line: &str) -> bool {
    line.match_indices('$').any(|(at, _)| {
        let after = &line[at + 1..];
        let after = after.strip_prefix('{').unwrap_or(after);
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        after.strip_prefix(PROGRAM).is_some_and(|rest| !rest.starts_with(is_name))
    })
}

/// Replaces the line's command name by `"$PROGRAM"` if it is the bare file name of `program`. With
/// `in_paths`, also replaces the programs and scripts with a relative path to that name.
fn substitute_program(line: &str, program: &Path, in_paths: bool) -> String {
    let first = command_name_range(line);
    let mut ranges = if in_paths { program_words(line) } else { Vec::new() };
    ranges.retain(|it| {
        relative_path(&line[it.clone()])
            .is_some_and(|it| Path::new(&it).file_name() == program.file_name())
    });
    if program.file_name().is_some_and(|name| name == &line[first.clone()]) {
        ranges = vec![first];
    }
    let mut line = line.to_owned();
    ranges.into_iter().rev().for_each(|it| line.replace_range(it, &format!("\"${PROGRAM}\"")));
    line
}

impl ClusterFileSettings {
    fn shown_file_name(&self) -> String {
        let name =
            self.cluster_file_path().and_then(|it| Some(it.file_name()?.display().to_string()));
        name.unwrap_or_else(|| format!("{}.toml", self.name))
    }

    /// Checks that the nodes would really run `program`.
    ///
    /// # Errors
    /// A message that says how to change the cluster file.
    pub(crate) fn check_nodes_would_run(&self, program: &Path) -> Result<(), String> {
        let is_image = CachedImage::from_dir(program).is_some();
        let lines = self.cluster.host_start_commands();
        match self.cluster.images().first() {
            Some(_) if is_image => return Ok(()),
            Some(_) if lines.is_empty() => {
                return Err(format!(
                    "the nodes run from a container image, but {} is not an image; specify an \
                     image name such as `mystore:dev`, or an archive from `docker save`",
                    program.display()
                ));
            }
            None if is_image => {
                return Err(format!(
                    "{} does not run its nodes from a container image; add `image = \"…\"` \
                     to that file",
                    self.shown_file_name()
                ));
            }
            _ => {}
        }
        let run = &lines[0];
        if self.cluster.starts_program(program) {
            return Ok(());
        }
        // A downloaded release's programs take precedence over all others.
        let name = program.file_name().and_then(OsStr::to_str);
        if download::is_in_release_cache(program)
            && lines.iter().flat_map(|line| candidate_programs(line)).any(|word| Some(word) == name)
        {
            return Ok(());
        }
        let shown = program.display();
        let range = command_name_range(run);
        let rest = match run[range.end..].trim_start().split_once(char::is_whitespace) {
            // An interpreter followed by a script: replace the script, not the interpreter.
            Some((script, rest)) if script.contains('.') && !script.starts_with('-') => {
                format!("{} $PROGRAM {rest}", &run[range])
            }
            _ => format!("$PROGRAM{}", &run[range.end..]),
        };
        Err(format!(
            "cannot test {shown}, because the `run` command in {} does not start that \
             program; change the command to `run = \"{}\"`",
            self.shown_file_name(),
            rest.trim_end().replace('\\', "\\\\").replace('"', "\\\"")
        ))
    }

    /// Returns the script that the nodes' command gives to `program`, if that is an interpreter.
    pub(crate) fn script_run_by(&self, program: &Path) -> Option<TestedScript> {
        let lines = self.cluster.host_start_commands();
        let mut words = shlex::split(foreground_command(lines.first()?)?)?;
        if uses_program_variable(words.first()?) {
            words[0] = program.to_str()?.to_owned();
        }
        if Path::new(&words[0]).file_name() != program.file_name() {
            return None;
        }
        let paths = possible_scripts(&words).into_iter();
        let mut paths =
            paths.map(|it| self.files.join(it.replace("${FILES}", ".").replace("$FILES", ".")));
        let path: PathBuf = paths.find(|it| it.is_file())?.components().collect();
        Some(TestedScript { sha256: sha256(&path).ok()?, path })
    }

    /// Returns the file names under which to look for the server binary in a downloaded release,
    /// most likely first.
    pub(in crate::stores::cluster_file) fn node_program_names(&self) -> Vec<String> {
        let ClusterFile { program, version, .. } = &self.cluster;
        let own = program.as_deref().and_then(|path| Path::new(path).file_name()?.to_str());
        let lines = self.cluster.host_start_commands();
        let words = lines.iter().chain(version).flat_map(|line| candidate_programs(line));
        own.into_iter().chain(words.filter(|word| !word.contains('/'))).map(str::to_owned).collect()
    }

    /// Returns the default for `$PROGRAM`: the cluster file's `program`, if it has one.
    ///
    /// # Errors
    /// If `run` needs a program but the file names none, or the program is not found.
    pub(in crate::stores::cluster_file) fn configured_program(
        &self,
    ) -> Result<Option<PathBuf>, String> {
        let Some(named) = &self.cluster.program else {
            let needs_it =
                |line: &String| uses_program_variable(line) && !line.contains("${PROGRAM:");
            return if self.cluster.host_start_commands().iter().any(needs_it) {
                Err("`run` uses `$PROGRAM`, but no program is specified; pass `--program PATH`, \
                     or add `program = \"PATH\"` to the cluster file"
                    .into())
            } else {
                Ok(None)
            };
        };
        let beside = self.files.join(named);
        let found = if beside.is_file() { Some(beside) } else { find_program(named) };
        found.map(Some).ok_or_else(|| {
            format!(
                "`program` is `{named}`, which was not found in {} or in PATH",
                self.files.display()
            )
        })
    }
}

impl ClusterFile {
    /// Rewrites each command that starts with the bare name of `program` to use `$PROGRAM`.
    pub(in crate::stores::cluster_file) fn with_program(mut self, program: &Path) -> ClusterFile {
        let original = self.clone();
        // A file that has `$PROGRAM` may name another version beside it on purpose.
        let is_explicit = self.host_start_commands().iter().any(|it| uses_program_variable(it));
        for (field, line) in self.templates_mut() {
            if !is_config_file(&field) && !original.is_inside_image(&field) {
                *line = substitute_program(
                    line,
                    program,
                    ClusterFile::is_node_script(&field) && !is_explicit,
                );
            }
        }
        self
    }

    /// Returns the names of the roles whose program `program` replaces.
    pub(crate) fn roles_that_run(&self, program: &Path) -> Vec<String> {
        let roles_with = |accepts: &dyn Fn(&ClusterFile) -> bool| -> Vec<String> {
            let files = self.start_files().into_iter().filter(|(.., file)| accepts(file));
            files.filter_map(|(role, ..)| role).collect()
        };
        let starts_it =
            |line: &str| uses_program_variable(&substitute_program(line, program, true));
        // A release may have further programs, which any command can name.
        let on_host = roles_with(&|file| {
            file.image.is_none()
                && (download::is_release_spec(program)
                    || download::is_in_release_cache(program)
                    || file.start_commands().iter().any(|it| starts_it(it.1)))
        });
        match on_host.is_empty() {
            true => roles_with(&|file| file.image.as_ref() == self.images().first()),
            false => on_host,
        }
    }

    /// Returns whether a node would start `program`.
    fn starts_program(&self, program: &Path) -> bool {
        self.host_start_commands()
            .iter()
            .any(|line| uses_program_variable(&substitute_program(line, program, true)))
    }

    /// Checks that the cluster file's `run` command starts the binary named by its `program`
    /// setting.
    pub(in crate::stores::cluster_file) fn check_run_uses_program(&self) -> Result<(), String> {
        match &self.program {
            Some(program) if !self.starts_program(Path::new(program)) => {
                Err(format!("`program` is `{program}`, but `run` does not use `$PROGRAM`"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_starts_the_named_file_and_no_other_of_its_name() {
        let started = |line: &str| substitute_program(line, Path::new("/v3/my-store"), true);
        assert_eq!(started("my-store --port 1"), "\"$PROGRAM\" --port 1");
        assert_eq!(started(" exec A=1 my-store"), " exec A=1 \"$PROGRAM\"");
        assert_eq!(started("my-store>log"), "\"$PROGRAM\">log");
        assert_eq!(
            started("cd a; python3 bin/my-store ./my-store"),
            "cd a; python3 \"$PROGRAM\" ./my-store"
        );
        for other in ["my-store-3.0 x", "/old/my-store", "sh -c my-store", "echo my-store", ""] {
            assert_eq!(started(other), other);
        }
    }

    #[test]
    fn the_variable_is_found_and_longer_names_are_not_it() {
        for line in ["$PROGRAM", "x ${PROGRAM} y", "\"$PROGRAM\" --a", "${PROGRAM:-store}"] {
            assert!(uses_program_variable(line), "{line}");
        }
        for line in ["$PROGRAMS", "PROGRAM", "$PROGRAM_2", "$ PROGRAM"] {
            assert!(!uses_program_variable(line), "{line}");
        }
    }

    #[test]
    fn a_program_that_would_not_run_is_refused_with_the_line_to_write() {
        let refusal = |run: &str, program: &str| {
            let text = format!("port = 1\nrun = '{run}'\nclient = 'c'\n");
            let settings =
                ClusterFileSettings::read(Path::new("/db/store.toml"), &text, 3).unwrap();
            settings.check_nodes_would_run(Path::new(program)).expect_err("it does not run it")
        };
        let other = refusal("mystore --ip $IP", "/v3/mystore-3.0");
        assert!(other.ends_with("change the command to `run = \"$PROGRAM --ip $IP\"`"), "{other}");
        let script = refusal("python3 $FILES/store.py $IP", "/v1/mystore");
        assert!(
            script.ends_with("change the command to `run = \"python3 $PROGRAM $IP\"`"),
            "{script}"
        );
    }

    #[test]
    fn the_default_program_is_the_one_that_keeps_the_node_running() {
        use crate::stores::StoreProgram;
        for run in ["echo a >> log\nexec A=1 sh x", "mkdir d && sh x | tee log", "sh x & wait"] {
            let text = format!("port = 1\nclient = 'c'\nrun = {run:?}");
            let file = ClusterFileSettings::read(Path::new("/db/store.toml"), &text, 1).unwrap();
            assert!(file.default_program().unwrap().0.ends_with("sh"), "{run}");
        }
    }

    #[test]
    fn the_script_is_identified_and_no_filter_is() {
        use crate::stores::SystemPlan;
        use crate::stores::program::TestedProgram;
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("my store.sh"), "abc").unwrap();
        std::fs::write(dir.path().join("filter.sh"), "").unwrap();
        for run in [
            "exec sh -e \"$FILES/my store.sh\" $IP",
            "STORE 2>&1 | awk '{ print }' | sh filter.sh",
            "STORE |\n  tr a b >log &\nwait",
            "{ mkdir a; STORE; } | cut -c1",
            "(mkdir a; STORE) | cut -c1",
            "while true; do STORE; sleep 1; done | cut -c1",
            "STORE | while read line; do date; done | cut -c1",
            "mkdir a; cat filter.sh | STORE | cut -c1",
            "ls | wc # a | b\nmkdir a || STORE",
        ] {
            let run = run.replace("STORE", "sh './my store.sh'");
            let text = format!("port = 1\nclient = 'c'\nrun = '''{run} '''");
            let file = ClusterFileSettings::read(&dir.path().join("x.toml"), &text, 1).unwrap();
            let program =
                TestedProgram::default_for(&SystemPlan::ClusterFile(file.into())).unwrap();
            let script =
                format!("{}/my store.sh, SHA-256 ba7816bf8f01…, run by ", dir.path().display());
            assert!(program.describe().starts_with(&script), "{run}: {}", program.describe());
            assert!(program.path.ends_with("sh"), "{run}");
        }
    }

    #[test]
    fn a_release_is_searched_for_the_program_that_the_file_starts() {
        let names = |text: &str| {
            ClusterFileSettings::read(Path::new("/db/store.toml"), text, 1)
                .unwrap()
                .node_program_names()
        };
        let template = names(include_str!("../../templates/postgres.toml"));
        assert!(template.contains(&"postgres".to_owned()), "{template:?}");
        let own =
            "port = 1\nclient = 'c'\nprogram = '/opt/mydb'\nrun = 'exec $PROGRAM --data /x'\n";
        assert_eq!(names(own)[0], "mydb");
    }
}
