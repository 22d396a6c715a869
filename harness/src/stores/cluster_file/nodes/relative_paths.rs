//! Lets a node's command name its program, script or jar relative to the cluster file.
//!
//! The command starts in the node's own directory, where `init` or the command itself may create a
//! file of the same name. The node's shell therefore chooses between the two at each start.

use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use crate::stores::Member;
use crate::stores::cluster_file::commands::is_config_file;
use crate::stores::cluster_file::{ClusterFile, ClusterFileAdapter, OpenRole};

/// A comment, a redirection with its target, an operator, or a word with its quotes.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let nested = (0..5).fold(String::new(), |inner, _| format!(r"\((?:[^()]|{inner})*\)"));
    let word = format!(r#"(?:'[^']*'|"(?:[^"\\]|\\.)*"|\${nested}|\\[^\n]|[^ \t\r\n;&|()<>\\])+"#);
    Regex::new(&format!(r"(?s)#[^\n]*|\\\n|[0-9]?[<>]+[&-]?[ \t]*{word}|[\n;&|()]|{word}"))
        .expect("it is valid")
});

/// The words after which the program is still to come.
const WRAPPERS: &str =
    "! { do elif else env exec if nice nohup stdbuf taskset then timeout until while";

/// Programs whose first operand is the code that they run, without the digits of their version.
const INTERPRETERS: &str = ". bash bun dash deno dotnet elixir escript java julia lua luajit mono \
    node nodejs perl php pypy python ruby sh ts-node tsx zsh";

/// The options of interpreters that take the next word.
const OPTIONS_WITH_VALUE: [&str; 6] = ["-W", "-X", "-o", "--add-opens", "--import", "--require"];

/// Options of an interpreter that name code or settings which it loads before the script.
const LIBRARY_OPTIONS: &str = "-r -I --loader --experimental-loader --preload --env-file";

/// Returns the byte ranges of the words of each simple command in a shell script.
fn simple_commands(script: &str) -> Vec<Vec<Range<usize>>> {
    let (mut commands, mut words, mut delimiter, mut at) = (Vec::new(), Vec::new(), None, 0);
    while let Some(token) = TOKEN.find_at(script, at) {
        at = token.end();
        match token.as_str().trim_start_matches(|it: char| it.is_ascii_digit()) {
            "\n" | ";" | "&" | "|" | "(" | ")" => commands.push(std::mem::take(&mut words)),
            text if text.starts_with("<<") => {
                delimiter = Some(text.trim_matches(['<', '-', ' ', '\'', '"', '\\']))
            }
            text if text.starts_with(['#', '<', '>']) || text == "\\\n" => {}
            _ => words.push(token.range()),
        }
        if let Some(end) = delimiter.take_if(|_| token.as_str() == "\n") {
            let document = script[at..].split_inclusive('\n').take_while(|line| line.trim() != end);
            at += document.map(str::len).sum::<usize>();
        }
    }
    commands.push(words);
    commands
}

/// Returns the command of `script` that keeps a node running, from its program on: the last one,
/// unless that only waits or handles the output of another.
pub(in crate::stores::cluster_file) fn foreground_command(script: &str) -> Option<&str> {
    const BYSTANDERS: &str =
        "cat done echo envsubst esac exit fi grep printf sed sleep tail tee true wait yes }";
    let mut foreground = None;
    let mut previous_end = 0;
    // Whether the current pipeline has had its program, so that the rest of it are filters.
    let mut has_program = false;
    // The word that ends a filter of several commands, such as a `while` loop.
    let mut filter_end = None;
    for words in simple_commands(script) {
        let (Some(first), Some(last)) = (words.first(), words.last()) else { continue };
        let between = TOKEN.find_iter(&script[previous_end..first.start]);
        let follows_pipe = between.filter(|it| it.as_str() == "|").count() == 1;
        previous_end = last.end;
        let first = &script[first.clone()];
        if filter_end.is_some() {
            filter_end.take_if(|end| *end == first);
        } else if follows_pipe && has_program {
            filter_end = match first {
                "while" => Some("done"),
                "{" => Some("}"),
                _ => None,
            };
        } else if !is_in("done esac fi }", first) {
            let program = words.iter().find(|it| !is_prefix(&script[(*it).clone()]));
            let program = program.filter(|it| !is_in(BYSTANDERS, &script[(*it).clone()]));
            // The loop of `while true; do store; sleep 1; done | filter` has a program.
            has_program = program.is_some() || (has_program && is_in("sleep wait", first));
            foreground = program.map(|it| &script[it.start..last.end]).or(foreground);
        }
    }
    foreground
}

/// Returns the index of the word that names the code to run, if `words` call an interpreter.
fn code_operand(words: &[&str]) -> Option<usize> {
    let name = words.first()?.trim_matches(['"', '\'']).rsplit('/').next()?;
    let name = name.split(|it: char| it.is_ascii_digit()).next()?;
    if !is_in(INTERPRETERS, name) {
        return None;
    }
    let mut words = words.iter().copied().enumerate().skip(1);
    while let Some((index, word)) = words.next() {
        match word {
            "-c" => break,
            _ if OPTIONS_WITH_VALUE.contains(&word) => drop(words.next()),
            _ if word.starts_with('-') || (word == "run" && is_in("bun deno", name)) => {}
            // Options often come in a variable, as in `java $JAVA_OPTS -jar x.jar`.
            _ if word.starts_with('$') && word.ends_with("OPTS") => {}
            _ => return Some(index),
        }
    }
    None
}

/// Returns the paths that may have the code which the command `words` gives to an interpreter.
pub(crate) fn possible_scripts(words: &[String]) -> Vec<String> {
    let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
    // Python's `-I` takes no value.
    let is_python = words.first().is_some_and(|it| it.contains("python"));
    let index = loop {
        let Some(index) = code_operand(&words) else { return Vec::new() };
        if is_python || !is_in(LIBRARY_OPTIONS, words[index - 1]) {
            break index;
        }
        words.drain(index - 1..=index);
    };
    let code = words[index];
    match words[index - 1] {
        "-m" => ["/__main__.py", ".py"].map(|end| code.replace('.', "/") + end).into(),
        "-cp" | "-classpath" => {
            let class = words[index + 1..].iter().find(|it| !it.starts_with('-'));
            let class = class.unwrap_or(&"").replace('.', "/");
            code.split(':').flat_map(|it| [it.to_owned(), format!("{it}/{class}.class")]).collect()
        }
        _ => ["", "/__main__.py", ".js", "/index.js"].map(|end| code.to_owned() + end).into(),
    }
}

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

/// Returns whether the program of a command is still to come after `word`.
fn is_prefix(word: &str) -> bool {
    let is_option = word.starts_with(|it: char| it == '-' || it.is_ascii_digit());
    word.contains('=') || (is_option && !word.contains('/')) || is_in(WRAPPERS, word)
}

/// Returns the path that `word` stands for, if it is relative.
pub(in crate::stores::cluster_file) fn relative_path(word: &str) -> Option<String> {
    let path = shlex::split(word)?.pop()?;
    (!path.is_empty() && !path.starts_with(['/', '$', '~', '-', '`'])).then_some(path)
}

/// Returns the words of `script` that name a program, or the code of an interpreter, by a relative
/// path. Other arguments are never among them.
pub(in crate::stores::cluster_file) fn program_words(script: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for words in simple_commands(script) {
        let ranges =
            Vec::from_iter(words.into_iter().skip_while(|it| is_prefix(&script[it.clone()])));
        let words = Vec::from_iter(ranges.iter().map(|range| &script[range.clone()]));
        if words.first().is_some_and(|program| program.contains('/')) {
            found.push(ranges[0].clone());
        }
        let code = code_operand(&words).filter(|index| !words[..*index].contains(&"-m"));
        found.extend(code.map(|index| ranges[index].clone()));
    }
    found.retain(|range| relative_path(&script[range.clone()]).is_some());
    found
}

/// Returns the relative paths of those [`program_words`] that may exist in `dir`.
fn programs_beside(script: &str, dir: &Path) -> Vec<(Range<usize>, String)> {
    let paths = program_words(script)
        .into_iter()
        .filter_map(|it| Some((it.clone(), relative_path(&script[it])?)));
    let may_exist =
        |path: &str| dir.join(path).exists() || (path.contains('$') && !path.contains([' ', '(']));
    paths.filter(|(_, path)| path != "." && may_exist(path)).collect()
}

/// Puts `prefix(word, path)` before each program of `script` that may exist in `dir`.
pub(crate) fn prefix_programs(
    script: &str,
    dir: &Path,
    prefix: impl Fn(&str, &str) -> String,
) -> String {
    let mut changed = script.to_owned();
    for (range, path) in programs_beside(script, dir).into_iter().rev() {
        changed.insert_str(range.start, &prefix(&script[range], &path));
    }
    changed
}

/// Makes the shell that runs `script` use the programs in `dir`, which it knows as `$VARIABLE`,
/// unless its own directory has them.
pub(in crate::stores::cluster_file) fn with_fallback_to(
    script: &str,
    dir: &Path,
    variable: &str,
) -> String {
    prefix_programs(script, dir, |word, _| {
        format!(
            "\"$([ -e {word} ] || [ ! -e \"${variable}\"/{word} ] || printf %s/ \"${variable}\")\""
        )
    })
}

/// Returns `script` with `$FILES` before the arguments for which `is_misplaced`, if it has any.
fn with_files_variable(script: &str, is_misplaced: impl Fn(&str) -> bool) -> Option<String> {
    let (programs, mut changed) = (program_words(script), script.to_owned());
    for word in
        simple_commands(script).into_iter().flatten().rev().filter(|it| !programs.contains(it))
    {
        let text = &script[word.clone()];
        let start =
            text.find('=').filter(|at| !text[..*at].contains(['"', '\''])).map_or(0, |at| at + 1);
        if relative_path(&text[start..]).is_some_and(|path| is_misplaced(&path)) {
            let dot = if text[start..].starts_with("./") { 2 } else { 0 };
            changed.replace_range(word.start + start..word.start + start + dot, "$FILES/");
        }
    }
    (changed != script).then_some(changed)
}

impl ClusterFile {
    /// Returns whether a field of [`ClusterFile::templates_mut`] is a node's `run` or `init`.
    pub(crate) fn is_node_script(field: &str) -> bool {
        ClusterFile::is_used_on_a_node(field)
            && !is_config_file(field)
            && (field.ends_with("run") || field.ends_with("init"))
    }
}

impl ClusterFileAdapter {
    /// Proposes `$FILES` for the arguments that exist beside the cluster file, but not in the image
    /// or the directory `data` of a node.
    pub(in crate::stores::cluster_file) fn advise_on_relative_paths(
        &self,
        member: &Member,
        data: &Path,
    ) -> Option<String> {
        let (OpenRole { file, image, .. }, variables) =
            (self.role_of(member), self.node_variables(member));
        let is_misplaced = |path: &str| {
            let (path, files) = (variables.expand(path), &self.settings.files);
            let is_there =
                image.as_ref().map_or(data.join(&path).exists(), |it| it.has_relative(&path));
            // A bare word such as `server` is more likely a subcommand than the directory of its code.
            let is_named =
                files.join(&path).is_file() || (path.contains('/') && files.join(&path).exists());
            is_named && !is_there && !file.config.contains_key(&path)
        };
        let runs = file.start_commands().into_iter().map(|(_, run)| ("run", run));
        let mut scripts = file.init.as_deref().map(|it| ("init", it)).into_iter().chain(runs);
        scripts.find_map(|(field, script)| {
            let line = crate::support::codec::to_json(&crate::support::secrets::hide(&with_files_variable(script, is_misplaced)?));
            Some(format!("its command names a path that exists only beside the cluster file; to read it there, write `{field} = {line}`"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_and_the_code_of_interpreters_are_looked_up() {
        for (script, expected) in [
            ("./db --data ./data", "./db"),
            ("mkdir -p a/b && A=./x exec nice -n 5 bin/db >./log 2>&1", "bin/db"),
            ("db ./data; /bin/db ./data; $FILES/db ./data", ""),
            (
                "venv/bin/python3.11 -u -X dev \\\n 'my db.py' x.py",
                "venv/bin/python3.11 'my db.py'",
            ),
            ("python3 -m db x.py; python3 $FILES/db.py x.py; python3 $PROGRAM x.py", ""),
            ("java $JAVA_OPTS -Xmx1g -jar db.jar x; java -cp out Main", "db.jar out"),
            (
                "if [ $ID = 1 ]; then ./a $(echo $((1 + 2))) ./x; else deno run -A b.ts; fi",
                "./a b.ts",
            ),
            ("# ./a\ncat <<'E' >x\n./it's\nE\n./b \"; ./c\"", "./b"),
        ] {
            let words = program_words(script).into_iter().map(|range| &script[range]);
            assert_eq!(Vec::from_iter(words).join(" "), expected, "{script}");
        }
    }

    #[test]
    fn a_file_of_the_node_wins() {
        let (files, node) =
            (tempfile::TempDir::with_prefix("a b").unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(files.path().join("x1"), "echo beside $1").unwrap();
        let script = "sh x1 x1; sh ./x$ID; echo echo own >x1; sh x1";
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &with_fallback_to(script, files.path(), "FILES")]).current_dir(&node);
        let output = shell.env("FILES", files.path()).env("ID", "1").output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "beside x1\nbeside\nown\n");
    }

    #[test]
    fn the_proposed_line_changes_only_misplaced_arguments() {
        let proposed = |script| {
            with_files_variable(script, |path| path.ends_with("db") || path.ends_with(".json"))
        };
        let line = proposed("./db --data ./data --a=./a.json 'b c.json' $FILES/d.json").unwrap();
        assert_eq!(line, "./db --data ./data --a=$FILES/a.json $FILES/'b c.json' $FILES/d.json");
        assert_eq!((proposed("db").as_deref(), proposed("./db")), (Some("$FILES/db"), None));
    }
}
