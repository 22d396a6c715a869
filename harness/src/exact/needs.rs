//! Determines the files that a plan needs inside the VM: the program under test, the programs that
//! its cluster file calls, and standard system files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use super::image::Image;
use crate::codec;
use crate::image::{Unpacked, cache};
use crate::plan::Plan;
use crate::systems::program::Program;
use crate::systems::{SystemPlan, find_program};

/// Utilities that scripts commonly call. Those missing on the host are skipped.
const TOOLS: [&str; 44] = [
    "sh", "env", "cat", "ls", "mkdir", "rmdir", "rm", "cp", "mv", "ln", "chmod", "chown", "touch",
    "mktemp", "echo", "printf", "true", "false", "test", "[", "sleep", "timeout", "date", "id",
    "hostname", "uname", "head", "tail", "cut", "tr", "sort", "wc", "seq", "tee", "grep", "sed",
    "awk", "find", "xargs", "basename", "dirname", "readlink", "realpath", "kill",
];

/// Files under /etc that programs commonly read.
const SETTINGS: [&str; 12] = [
    "passwd",
    "group",
    "hosts",
    "host.conf",
    "nsswitch.conf",
    "ld.so.cache",
    "services",
    "protocols",
    "localtime",
    "ssl/openssl.cnf",
    "alternatives/awk",
    "alternatives/java",
];

/// Directories that every Linux system has.
const FOLDERS: [&str; 11] =
    ["/dev", "/etc", "/proc", "/root", "/run", "/sys", "/tmp", "/usr", "/var", "/var/tmp", "/opt"];

/// Shell keywords and wrappers that may precede a command name.
const BEFORE: [&str; 12] =
    ["if", "then", "else", "elif", "while", "until", "do", "!", "exec", "command", "time", "nohup"];

/// Size limit for scripts that are scanned for commands.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// Collects the files that the VM needs to run `plan`.
///
/// # Errors
/// A usage error if a required file is missing on the host.
pub(crate) fn image(plan: &Plan, program: Option<&Program>) -> Result<Image> {
    let mut image = Image::default();
    FOLDERS.iter().for_each(|folder| image.folder(folder));
    for name in SETTINGS {
        // Not every host has all of these files.
        let _ = image.add(&Path::new("/etc").join(name));
    }
    // All nodes use the C.UTF-8 locale.
    let _ = image.add_tree(Path::new("/usr/lib/locale/C.utf8"), &|_| true);
    let own = std::env::current_exe().context("cannot find the path of the Squall executable")?;
    add(&mut image, &own)?;
    image.link("/init", &own);
    let tools = TOOLS.iter().filter_map(|name| find_program(name));
    for tool in tools.chain([PathBuf::from("/bin/sh")]) {
        add(&mut image, &tool)?;
    }
    let under_test = match program {
        Some(program) => Some(program.path.clone()),
        None => plan.system.settings().usual_program().ok().map(|(path, _)| path),
    };
    match under_test.as_deref().and_then(Unpacked::at) {
        Some(unpacked) => {
            image.add_root(&unpacked.root())?;
            let (path, text) = cache::for_another_machine(&unpacked);
            image.make(&path.display().to_string(), text.into_bytes(), 0o644);
        }
        None => under_test.iter().try_for_each(|program| add(&mut image, program))?,
    }
    if let SystemPlan::ClusterFile(settings) = &plan.system {
        settings.programs.keys().try_for_each(|program| add(&mut image, program))?;
        // Omit the image archive, since nodes run from its unpacked copy.
        let archive = settings.cluster.image.as_ref().map(|name| settings.files.join(name));
        let is_needed = |path: &Path| is_of_cluster(path) && archive.as_deref() != Some(path);
        let files = image.add_tree(&settings.files, &is_needed)?;
        let scripts = files.iter().filter_map(|file| script(file));
        let called = scripts.chain(texts(&codec::value(&settings.cluster)));
        let called: Vec<PathBuf> =
            called.flat_map(|text| programs_in(&text, &settings.files)).collect();
        let modules = settings.files.join("node_modules");
        if modules.is_dir() && called.iter().any(|program| program.ends_with("node")) {
            image.add_tree(&modules, &|_| true)?;
        }
        called.iter().try_for_each(|program| add(&mut image, program))?;
        image.add_imports(&files)?;
        if settings.cluster.tls {
            find_program("openssl").iter().try_for_each(|program| add(&mut image, program))?;
        }
    }
    Ok(image)
}

/// Adds a program. A Python version manager's shim is replaced by the interpreter that it selects.
fn add(image: &mut Image, program: &Path) -> Result<()> {
    if !program.iter().any(|part| part == "shims") {
        return image.add_program(program);
    }
    let ask = ["-c", "import sys; print(sys.executable)"];
    let said = Command::new(program).args(ask).stdin(Stdio::null()).output();
    let real = said.ok().map(|said| String::from_utf8_lossy(&said.stdout).trim().to_owned());
    let Some(real) = real.filter(|real| Path::new(real).is_file()) else {
        return image.add_program(program);
    };
    image.add_program(Path::new(&real))?;
    image.add(program.parent().unwrap_or(program))?;
    image.link(&program.display().to_string(), Path::new(&real));
    Ok(())
}

/// Returns false for results, build output and hidden files in a cluster file's directory.
fn is_of_cluster(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !name.starts_with('.') && !["results", "target", "node_modules"].contains(&&*name)
}

/// Returns the text of `file` if it is a shell script within the size limit.
fn script(file: &Path) -> Option<String> {
    let size = fs::metadata(file).ok()?.len();
    let text = (size <= SCRIPT_BYTES_MAX).then(|| fs::read_to_string(file).ok())??;
    let first = text.lines().next()?;
    let is_shell = first.starts_with("#!") && first.trim_end().ends_with("sh");
    (is_shell || file.extension().is_some_and(|end| end == "sh")).then_some(text)
}

/// Returns all string values nested in a JSON value.
fn texts(value: &serde_json::Value) -> Vec<String> {
    match value {
        serde_json::Value::String(text) => vec![text.clone()],
        serde_json::Value::Array(values) => values.iter().flat_map(texts).collect(),
        serde_json::Value::Object(fields) => fields.values().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}

/// Returns the installed programs that a shell script calls. Relative paths start at `files_dir`.
fn programs_in(text: &str, files: &Path) -> Vec<PathBuf> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let commands =
        lines.flat_map(|line| line.split([';', '|', '&', '(', ')', '{', '}', '`', '"', '\'']));
    let first = commands.filter_map(|command| {
        let is_word = |word: &&str| !BEFORE.contains(word) && !word.contains('=');
        command.split_whitespace().find(is_word)
    });
    let named = first.filter_map(|word| match word.contains('/') {
        true => Some(files.join(word.trim_start_matches("$FILES/"))).filter(|path| path.is_file()),
        false => find_program(word),
    });
    let mut named: Vec<PathBuf> = named.collect();
    named.sort();
    named.dedup();
    named
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_calls_what_stands_first_in_a_command() {
        let text = "#!/bin/sh\n# cat is not called\nif ! LANG=C grep -q x \"$(ls /)\"; then sort x | wc; fi\n";
        let names = |text| -> Vec<String> {
            let names = programs_in(text, Path::new("/usr"));
            names.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect()
        };
        assert_eq!(names(text), ["grep", "ls", "sort", "wc"]);
        assert_eq!(names("bin/ls -l; $FILES/bin/wc; bin/curious"), ["ls", "wc"]);
        assert_eq!(names("curious-program --sort"), [""; 0]);
    }
}
