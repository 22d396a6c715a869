//! Determines the files that a plan needs inside the VM: the program under test, the programs that
//! its cluster file calls, and standard system files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::initramfs::Initramfs;
use super::placeholders::{PLACEHOLDER_LIST, encode_paths};
use crate::host::image::{CachedImage, cache};
use crate::host::runner::{QUERY_TIMEOUT, run_tool};
use crate::plan::RunPlan;
use crate::stores::find_program;
use crate::stores::program::TestedProgram;
use crate::support::codec;

/// Utilities that scripts commonly call. Those missing on the host are skipped.
const SHELL_UTILITIES: [&str; 44] = [
    "sh", "env", "cat", "ls", "mkdir", "rmdir", "rm", "cp", "mv", "ln", "chmod", "chown", "touch",
    "mktemp", "echo", "printf", "true", "false", "test", "[", "sleep", "timeout", "date", "id",
    "hostname", "uname", "head", "tail", "cut", "tr", "sort", "wc", "seq", "tee", "grep", "sed",
    "awk", "find", "xargs", "basename", "dirname", "readlink", "realpath", "kill",
];

/// Files under /etc that programs commonly read.
const ETC_FILES: [&str; 12] = [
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
const STANDARD_DIRS: [&str; 11] =
    ["/dev", "/etc", "/proc", "/root", "/run", "/sys", "/tmp", "/usr", "/var", "/var/tmp", "/opt"];

/// Shell keywords and wrappers that may precede a command name.
const COMMAND_PREFIXES: [&str; 12] =
    ["if", "then", "else", "elif", "while", "until", "do", "!", "exec", "command", "time", "nohup"];

/// Size limit for scripts that are scanned for commands.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// Collects the files that the VM needs to run `plan`. From the cluster file's directory, it gets
/// the files whose canonical paths are in `used`, or all files if that is `None`.
///
/// # Errors
/// A usage error if a required file is missing on the host.
pub(crate) fn build_initramfs(
    plan: &RunPlan,
    program: Option<&TestedProgram>,
    used: Option<&BTreeSet<PathBuf>>,
) -> Result<Initramfs> {
    let mut initramfs = Initramfs::default();
    STANDARD_DIRS.iter().for_each(|dir| initramfs.add_dir(dir));
    let is_used = |file: &PathBuf| used.is_none_or(|used| used.contains(file));
    let (files, mut withheld): (Vec<_>, Vec<_>) =
        add_cluster_dir(&mut initramfs, plan)?.into_iter().partition(is_used);
    // The steps below add a withheld file again if it is a program, a library or a module.
    withheld.iter().for_each(|file| initramfs.remove_file(file));
    for name in ETC_FILES {
        // Not every host has all of these files.
        let _ = initramfs.add_path(&Path::new("/etc").join(name));
    }
    // All nodes use the C.UTF-8 locale.
    let _ = initramfs.add_tree(Path::new("/usr/lib/locale/C.utf8"), &|_| true);
    let squall_exe =
        std::env::current_exe().context("cannot find the path of the Squall executable")?;
    add_program_to_initramfs(&mut initramfs, &squall_exe)?;
    initramfs.add_symlink("/init", &squall_exe);
    let tools = SHELL_UTILITIES.iter().filter_map(|name| find_program(name));
    for tool in tools.chain([PathBuf::from("/bin/sh")]) {
        add_program_to_initramfs(&mut initramfs, &tool)?;
    }
    let under_test = match program {
        Some(program) => Some(program.path.clone()),
        None => plan.system.settings().default_program().ok().map(|(path, _)| path),
    };
    for path in under_test.iter().chain(program.iter().flat_map(|it| it.other_images.values())) {
        match CachedImage::from_dir(path) {
            Some(unpacked) => {
                initramfs.add_rootfs(&unpacked.root())?;
                let (path, text) = cache::image_metadata_for_vm(&unpacked);
                initramfs.add_generated_file(&path.display().to_string(), text.into_bytes(), 0o644);
            }
            None => add_program_to_initramfs(&mut initramfs, path)?,
        }
    }
    if let Some(settings) = plan.system.file() {
        settings
            .programs
            .keys()
            .try_for_each(|program| add_program_to_initramfs(&mut initramfs, program))?;
        let scripts = files.iter().filter_map(|file| read_shell_script(file));
        let called = scripts.chain(json_strings(&codec::to_value(&settings.cluster)));
        let called: Vec<PathBuf> =
            called.flat_map(|text| programs_called_by_script(&text, &settings.files)).collect();
        let modules = settings.files.join("node_modules");
        if modules.is_dir() && called.iter().any(|program| program.ends_with("node")) {
            initramfs.add_tree(&modules, &|_| true)?;
        }
        called.iter().try_for_each(|program| add_program_to_initramfs(&mut initramfs, program))?;
        initramfs.add_python_imports(&files)?;
        if settings.cluster.tls {
            find_program("openssl")
                .iter()
                .try_for_each(|program| add_program_to_initramfs(&mut initramfs, program))?;
        }
        initramfs.cluster_files = used.map(|_| initramfs.files_below(&settings.files));
    }
    withheld.sort();
    withheld.retain(|file| initramfs.add_placeholder(file));
    initramfs.add_generated_file(PLACEHOLDER_LIST, encode_paths(&withheld), 0o644);
    Ok(initramfs)
}

/// Adds the directory of the plan's cluster file, and returns the canonical paths of its files.
fn add_cluster_dir(initramfs: &mut Initramfs, plan: &RunPlan) -> Result<Vec<PathBuf>> {
    let Some(settings) = plan.system.file() else { return Ok(Vec::new()) };
    // Omit the image archives, since nodes run from their unpacked copies.
    let archives: Vec<PathBuf> =
        settings.cluster.images().iter().map(|name| settings.files.join(name)).collect();
    let is_needed =
        |path: &Path| should_copy_to_guest(path) && archives.iter().all(|it| it != path);
    initramfs.add_tree(&settings.files, &is_needed)
}

/// Adds a program to the VM's files. If it is a shim of a Python version manager such as pyenv,
/// adds the real interpreter instead.
fn add_program_to_initramfs(initramfs: &mut Initramfs, program: &Path) -> Result<()> {
    if !program.iter().any(|part| part == "shims") {
        return initramfs.add_program(program);
    }
    let query_args = ["-c", "import sys; print(sys.executable)"];
    let output = run_tool(Command::new(program).args(query_args), QUERY_TIMEOUT);
    let real = output.ok().map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    let Some(real) = real.filter(|real| Path::new(real).is_file()) else {
        return initramfs.add_program(program);
    };
    initramfs.add_program(Path::new(&real))?;
    initramfs.add_path(program.parent().unwrap_or(program))?;
    initramfs.add_symlink(&program.display().to_string(), Path::new(&real));
    Ok(())
}

/// Returns whether an entry of the cluster file's directory belongs in the VM. Results, build
/// output and hidden files do not.
fn should_copy_to_guest(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !name.starts_with('.')
        && !["results", "target", "node_modules", "__pycache__"].contains(&&*name)
}

/// Returns the text of `file` if it is a shell script within the size limit.
fn read_shell_script(file: &Path) -> Option<String> {
    let size = fs::metadata(file).ok()?.len();
    let text = (size <= SCRIPT_BYTES_MAX).then(|| fs::read_to_string(file).ok())??;
    let first = text.lines().next()?;
    let is_shell = first.starts_with("#!") && first.trim_end().ends_with("sh");
    (is_shell || file.extension().is_some_and(|end| end == "sh")).then_some(text)
}

/// Returns all string values nested in a JSON value.
fn json_strings(value: &serde_json::Value) -> Vec<String> {
    match value {
        serde_json::Value::String(text) => vec![text.clone()],
        serde_json::Value::Array(values) => values.iter().flat_map(json_strings).collect(),
        serde_json::Value::Object(fields) => fields.values().flat_map(json_strings).collect(),
        _ => Vec::new(),
    }
}

/// Returns the installed programs that a shell script calls. Relative paths start at `base_dir`.
fn programs_called_by_script(script: &str, base_dir: &Path) -> Vec<PathBuf> {
    let lines = script.lines().filter(|line| !line.trim_start().starts_with('#'));
    let commands =
        lines.flat_map(|line| line.split([';', '|', '&', '(', ')', '{', '}', '`', '"', '\'']));
    let first = commands.filter_map(|command| {
        let is_word = |word: &&str| !COMMAND_PREFIXES.contains(word) && !word.contains('=');
        command.split_whitespace().find(is_word)
    });
    let named = first.filter_map(|word| match word.contains('/') {
        true => {
            Some(base_dir.join(word.trim_start_matches("$FILES/"))).filter(|path| path.is_file())
        }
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
    fn the_first_word_of_a_command_is_the_called_program() {
        let text = "#!/bin/sh\n# cat is not called\nif ! LANG=C grep -q x \"$(ls /)\"; then sort x | wc; fi\n";
        let names = |text| -> Vec<String> {
            let names = programs_called_by_script(text, Path::new("/usr"));
            names.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect()
        };
        assert_eq!(names(text), ["grep", "ls", "sort", "wc"]);
        assert_eq!(names("bin/ls -l; $FILES/bin/wc; bin/curious"), ["ls", "wc"]);
        assert_eq!(names("curious-program --sort"), [""; 0]);
    }
}
