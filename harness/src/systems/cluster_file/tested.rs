//! Makes sure that a cluster file's commands start the program under test.
//!
//! The program that the user names must be the one that runs. A command therefore either uses
//! `$PROGRAM` or begins with the program's bare file name, which is replaced by `$PROGRAM`. `PATH`
//! is not trusted, because it may hold another program of the same name.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::super::find_program;
use super::{ClusterFile, Settings};
use crate::image::Unpacked;
use crate::release;

/// Name of the variable that holds the path of the program under test.
pub(super) const PROGRAM: &str = "PROGRAM";

/// Returns the byte range of a shell line's command name, skipping `exec` and `NAME=value`.
fn first_word(line: &str) -> std::ops::Range<usize> {
    let is_setting = |word: &str| {
        word.split_once('=').is_some_and(|(name, value)| {
            let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
            !name.is_empty() && name.chars().all(is_name) && !value.contains(['\'', '"', '$'])
        })
    };
    let mut begin = 0;
    loop {
        begin += line[begin..].len() - line[begin..].trim_start().len();
        let ends = |letter: char| letter.is_whitespace() || "();&|<>".contains(letter);
        let end = line[begin..].find(ends).map_or(line.len(), |length| begin + length);
        let word = &line[begin..end];
        if end == line.len() || !(word == "exec" || is_setting(word)) {
            return begin..end;
        }
        begin = end;
    }
}

/// Returns the words of a shell line that could be program names.
fn bare_words(line: &str) -> impl Iterator<Item = &str> {
    let ends = |letter: char| letter.is_whitespace() || "'\"();&|<>`$=".contains(letter);
    line.split(ends).filter(|word| !word.is_empty() && !word.starts_with('-'))
}

/// Returns whether a shell line uses `$PROGRAM`, in any form such as `${PROGRAM:-other}`.
fn names_variable(line: &str) -> bool {
    line.match_indices('$').any(|(at, _)| {
        let after = &line[at + 1..];
        let after = after.strip_prefix('{').unwrap_or(after);
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        after.strip_prefix(PROGRAM).is_some_and(|rest| !rest.starts_with(is_name))
    })
}

/// Replaces the line's command name by `"$PROGRAM"` if it is the bare file name of `program`.
fn with_program(line: &str, program: &Path) -> String {
    let place = first_word(line);
    if program.file_name().is_some_and(|name| name == &line[place.clone()]) {
        format!("{}\"${PROGRAM}\"{}", &line[..place.start], &line[place.end..])
    } else {
        line.to_owned()
    }
}

impl Settings {
    /// Checks that the nodes would really run `program`.
    ///
    /// # Errors
    /// A message that says how to change the cluster file.
    pub(crate) fn starts(&self, program: &Path) -> Result<(), String> {
        let is_image = Unpacked::at(program).is_some();
        match &self.cluster.image {
            Some(_) if is_image => return Ok(()),
            Some(_) => {
                return Err(format!(
                    "the nodes run from a container image, but {} is not an image; specify an \
                     image name such as `mystore:dev`, or an archive from `docker save`",
                    program.display()
                ));
            }
            None if is_image => {
                return Err(format!(
                    "{}.toml does not run its nodes from a container image; add `image = \"…\"` \
                     to that file",
                    self.name
                ));
            }
            None => {}
        }
        let run = &self.cluster.run;
        if names_variable(&with_program(run, program)) {
            return Ok(());
        }
        // A downloaded release's programs take precedence over all others.
        let name = program.file_name().and_then(OsStr::to_str);
        if release::holds(program) && bare_words(run).any(|word| Some(word) == name) {
            return Ok(());
        }
        let shown = program.display();
        let place = first_word(run);
        let rest = match run[place.end..].trim_start().split_once(char::is_whitespace) {
            // An interpreter followed by a script: replace the script, not the interpreter.
            Some((script, rest)) if script.contains('.') && !script.starts_with('-') => {
                format!("{} $PROGRAM {rest}", &run[place])
            }
            _ => format!("$PROGRAM{}", &run[place.end..]),
        };
        Err(format!(
            "cannot test {shown}, because the `run` command in {}.toml does not start that \
             program; change the command to `run = \"{}\"`",
            self.name,
            rest.trim_end().replace('\\', "\\\\").replace('"', "\\\"")
        ))
    }

    /// Returns file names that the node program may have in a release, most likely first.
    pub(super) fn programs_of_nodes(&self) -> Vec<String> {
        let ClusterFile { program, run, version, .. } = &self.cluster;
        let own = program.as_deref().and_then(|path| Path::new(path).file_name()?.to_str());
        let lines = [Some(run), version.as_ref()];
        let words = lines.into_iter().flatten().flat_map(|line| bare_words(line));
        own.into_iter().chain(words.filter(|word| !word.contains('/'))).map(str::to_owned).collect()
    }

    /// Returns the default for `$PROGRAM`: the cluster file's `program`, if it has one.
    ///
    /// # Errors
    /// If `run` needs a program but the file names none, or the program is not found.
    pub(super) fn own_program(&self) -> Result<Option<PathBuf>, String> {
        let Some(named) = &self.cluster.program else {
            let line = &self.cluster.run;
            return if names_variable(line) && !line.contains("${PROGRAM:") {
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
    pub(super) fn of_program(mut self, program: &Path) -> ClusterFile {
        let ClusterFile {
            run,
            client,
            init,
            setup,
            ready,
            leader,
            members,
            join,
            leave,
            version,
            ..
        } = &mut self;
        let others = [client, init, setup, ready, leader, members, join, leave, version];
        for line in std::iter::once(run).chain(others.into_iter().flatten()) {
            *line = with_program(line, program);
        }
        self
    }

    /// Checks that the `run` command starts the file's `program`.
    pub(super) fn check_program(&self) -> Result<(), String> {
        match &self.program {
            Some(program) if !names_variable(&with_program(&self.run, Path::new(program))) => {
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
        let started = |line: &str| with_program(line, Path::new("/v3/my-store"));
        assert_eq!(started("my-store --port 1"), "\"$PROGRAM\" --port 1");
        assert_eq!(started(" exec A=1 my-store"), " exec A=1 \"$PROGRAM\"");
        assert_eq!(started("my-store>log"), "\"$PROGRAM\">log");
        for other in ["my-store-3.0 x", "/old/my-store", "sh -c my-store", "echo my-store", ""] {
            assert_eq!(started(other), other);
        }
    }

    #[test]
    fn the_variable_is_found_and_longer_names_are_not_it() {
        for line in ["$PROGRAM", "x ${PROGRAM} y", "\"$PROGRAM\" --a", "${PROGRAM:-store}"] {
            assert!(names_variable(line), "{line}");
        }
        for line in ["$PROGRAMS", "PROGRAM", "$PROGRAM_2", "$ PROGRAM"] {
            assert!(!names_variable(line), "{line}");
        }
    }

    #[test]
    fn a_program_that_would_not_run_is_refused_with_the_line_to_write() {
        let refusal = |run: &str, program: &str| {
            let text = format!("port = 1\nrun = '{run}'\nclient = 'c'\n");
            let settings = Settings::read(Path::new("/db/store.toml"), &text, 3).unwrap();
            settings.starts(Path::new(program)).expect_err("it does not run it")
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
    fn a_release_is_searched_for_the_program_that_the_file_starts() {
        let names = |text: &str| {
            Settings::read(Path::new("/db/store.toml"), text, 1).unwrap().programs_of_nodes()
        };
        let template = names(include_str!("../templates/postgres.toml"));
        assert!(template.contains(&"postgres".to_owned()), "{template:?}");
        let own =
            "port = 1\nclient = 'c'\nprogram = '/opt/mydb'\nrun = 'exec $PROGRAM --data /x'\n";
        assert_eq!(names(own)[0], "mydb");
    }
}
