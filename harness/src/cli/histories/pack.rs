//! Implements `squall pack`, which archives a run in one file for replay on another machine.

use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::host::image::CachedImage;
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::jobs::pack::{
    self, ArchiveMask, BuiltArchive, ClusterFilesToPack, FileRequest, ImportedClusterFiles,
    OmittedFile, format_size,
};
use crate::jobs::replay::location::{ClusterDirArgs, ClusterDirNeeds};
use crate::jobs::replay::original::RunToReplay;
use crate::plan::options::checking::parse_byte_size;
use crate::results::{CheckInput, RunDirectory, ownership};
use crate::run::exact::{self, VmRecording};
use crate::stores::cluster_file::location::find_cluster_file;
use crate::stores::cluster_file::{ClusterFile, ClusterFileSettings};
use crate::stores::program::TestedProgram;
use crate::support::codec;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{escape_text, plural};
use crate::support::console::stdout;
use crate::support::exit::{self, UsageError, usage};
use crate::support::files::parent_of;
use crate::support::hash::sha256;

/// Arguments of `squall pack`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PackArgs {
    /// Run directory; `latest` is the most recent run
    #[arg(value_name = "RUN")]
    run: PathBuf,

    /// Archive to write [default: the name of the run, followed by `.tar.gz`]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,

    #[command(flatten)]
    files: PackedFilesArgs,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,
}

/// The options that choose the files from the cluster file's directory.
#[derive(Debug, clap::Args)]
struct PackedFilesArgs {
    /// Also pack this file or subdirectory of the cluster file's directory; can be repeated
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,

    /// Limit for the total size of the files from the cluster file's directory
    #[arg(long, value_name = "SIZE", default_value = DEFAULT_MAX_SIZE, value_parser = parse_size)]
    max_size: u64,

    #[command(flatten)]
    cluster_dir: ClusterDirArgs,
}

const DEFAULT_MAX_SIZE: &str = "10MB";

/// The files that an archive has in addition to the run's own.
struct ArchiveContents {
    /// `None` if the run cannot be replayed, which is still worth sending.
    original: Option<RunToReplay>,
    cluster: Option<ClusterFilesToPack>,
    mask: ArchiveMask,
}

impl ArchiveContents {
    fn choose(dir: &RunDirectory, args: &PackedFilesArgs) -> Result<ArchiveContents> {
        let input = CheckInput::Folder(dir.clone());
        let mut contents =
            ArchiveContents { original: None, cluster: None, mask: ArchiveMask::default() };
        let Ok(mut original) = RunToReplay::load(&input, &HistoryArgs::default(), &[]) else {
            return Ok(contents);
        };
        if let Some(recorded) = original.plan.system.file().cloned() {
            let needs = ClusterDirNeeds { runs_nothing: true, ..ClusterDirNeeds::default() };
            original.locate_cluster_dir(&args.cluster_dir, &input, needs)?;
            contents.mask = ArchiveMask::for_plan(&original.plan);
            contents.cluster =
                choose_cluster_files(args, &recorded, &original, dir, &contents.mask)?;
        }
        contents.original = Some(original);
        Ok(contents)
    }

    /// Returns the files outside the run's directory that packing reads, or that the run needs.
    fn input_files(&self) -> Vec<PathBuf> {
        let Some(ClusterFilesToPack { dir, cluster_file: (own_name, _), selection, .. }) =
            &self.cluster
        else {
            return Vec::new();
        };
        let omitted = selection.omitted.iter().map(|file| &file.name);
        selection.files.keys().chain(omitted).chain([own_name]).map(|name| dir.join(name)).collect()
    }
}

/// Returns the archive that `squall pack` writes without options, but without a recorded VM.
pub(super) fn default_archive(dir: &RunDirectory) -> Result<File> {
    anyhow::ensure!(dir.is_own(), "Squall did not make this directory, and does not archive it");
    let max_size = parse_size(DEFAULT_MAX_SIZE).map_err(anyhow::Error::msg)?;
    let args =
        PackedFilesArgs { include: Vec::new(), max_size, cluster_dir: ClusterDirArgs::default() };
    let ArchiveContents { cluster, mask, .. } = ArchiveContents::choose(dir, &args)?;
    Ok(pack::build_archive(dir, cluster.as_ref(), &mask, &std::env::temp_dir())?.file)
}

fn parse_size(text: &str) -> Result<u64, String> {
    parse_byte_size(text).unwrap_or_else(|| Err("expected a size such as 200MB".into()))
}

/// Archives a run directory, except for the nodes' data and the packet captures, together with the
/// cluster file and the files that its commands use.
pub(in crate::cli) fn run_pack(args: &PackArgs) -> Result<u8> {
    let input = history_file::resolve_input(&args.run, &args.out)?;
    let Some(dir) = input.own_run_dir() else {
        let message = format!("{} is not a run directory", args.run.display());
        let replay = SquallCommand::new("replay").path(input.history_path());
        return Err(usage(message, format!("a history file needs no packing: `{replay}`")));
    };
    for (path, what) in [(dir.plan(), "plan.json"), (dir.verdict(), "verdict.json")] {
        if !path.is_file() {
            stdout::print_note(&format!("this run has no {what}; packing the remaining files"));
        }
    }
    let contents = ArchiveContents::choose(dir, &args.files)?;
    if contents.cluster.is_none() && !args.files.include.is_empty() {
        return Err(usage("`--include` requires a run of a cluster file", "remove `--include`"));
    }
    let run = dir.display_path();
    let name = run.file_name().unwrap_or("run".as_ref()).display().to_string();
    let to = args.to.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let mut inputs = contents.input_files();
    inputs.push(args.run.clone());
    ownership::ensure_not_input(&to, &inputs, Some(dir))?;
    if args.to.is_none()
        && to.symlink_metadata().is_ok()
        && (to.is_symlink() || !pack::has_manifest(&to))
    {
        return Err(ownership::foreign_file_error(&to, None));
    }
    let ArchiveContents { original, cluster, mask } = contents;
    let is_stream = to.starts_with("/dev") || to.metadata().is_ok_and(|it| !it.is_file());
    let scratch_dir = if is_stream { std::env::temp_dir() } else { parent_of(&to).to_owned() };
    let (mut written, has_vm) = exact::with_snapshot_in_run_dir(dir, &args.out, |has_vm| {
        Ok((pack::build_archive(dir, cluster.as_ref(), &mask, &scratch_dir)?, has_vm))
    })?;
    written.save(&to)?;
    let elsewhere = original.as_ref().map(|it| external_needs(it, dir, cluster.as_ref()));
    stdout::print(&describe(&to, &written, cluster.as_ref(), &elsewhere.unwrap_or_default()));
    if let Some(cluster) = cluster.as_ref().filter(|_| has_vm) {
        report_files_in_vm(VmRecording::load(dir)?.and_then(|it| it.cluster_files), cluster);
    }
    let url = original.as_ref().and_then(|it| it.plan.system.server_url());
    let is_live = original.is_some_and(|it| it.plan.system.spec().is_existing_cluster);
    let replay = SquallCommand::new("replay").path(&to);
    let replay = url.into_iter().fold(replay, |replay, url| replay.option("--server", url));
    stdout::print_note(&format!(
        "to replay the run on another machine, copy the archive there and run `{}`",
        replay.flag_if("--exact", has_vm).flag_if("--live", is_live)
    ));
    Ok(exit::VALID)
}

/// Lists the files from the cluster file's directory that are packed only as part of the VM.
fn report_files_in_vm(in_vm: Option<Vec<String>>, cluster: &ClusterFilesToPack) {
    let Some(mut names) = in_vm else {
        return stdout::print_note(
            "the archive includes the recorded VM, which holds a copy of the cluster file's whole \
             directory, except for hidden files, `results` and `target`",
        );
    };
    let is_listed =
        |name: &Path| name == cluster.cluster_file.0 || cluster.selection.files.contains_key(name);
    names.retain(|name| !is_listed(name.as_ref()));
    if !names.is_empty() {
        let lines: Vec<String> = names.iter().map(|name| escape_text(name)).collect();
        stdout::print(&format!("packed inside the recorded VM:\n  {}\n", lines.join("\n  ")));
    }
}

/// Returns the cluster file and the files that it uses, or `None` for a built-in system.
fn choose_cluster_files(
    args: &PackedFilesArgs,
    recorded: &ClusterFileSettings,
    original: &RunToReplay,
    run: &RunDirectory,
    mask: &ArchiveMask,
) -> Result<Option<ClusterFilesToPack>> {
    let input = &CheckInput::Folder(run.clone());
    let Some(settings) = original.plan.system.file() else { return Ok(None) };
    if let Err(error) = args.cluster_dir.find_dir(settings, input, ClusterDirNeeds::default())
        && !settings.files.is_dir()
    {
        let hint = error.downcast_ref::<UsageError>().map(UsageError::hint).unwrap_or_default();
        stdout::print_note(&format!("packing no scripts, because {error}; {hint}"));
    }
    let cluster_file = cluster_file_to_pack(recorded, &settings.files);
    let mut includes: Vec<PathBuf> =
        args.include.iter().map(|path| relative_to_dir(path, &settings.files)).collect();
    // Packing an unpacked run again keeps the files that the first user added.
    let imported = ImportedClusterFiles::from_run_dir(run);
    let imported = imported.filter(|imported| imported.dir == settings.files);
    includes.extend(imported.iter().flat_map(ImportedClusterFiles::names));
    let programs = original.named_programs();
    let mut opened = pack::read_opened_files(run);
    let in_vm = VmRecording::load(run).ok().flatten().and_then(|it| it.cluster_files);
    opened.extend(in_vm.into_iter().flatten().map(PathBuf::from));
    let request = FileRequest {
        cluster_file: Some(&cluster_file.0),
        programs: &programs,
        includes: &includes,
        opened,
        mask: Some(mask),
        bytes_max: Some(args.max_size),
    };
    let mut selection = pack::select_files(settings, &request)?;
    // The run needed the scripts that it hashed, even if they are gone now.
    let hashed = recorded.programs.keys().filter_map(|it| it.strip_prefix(&recorded.files).ok());
    let gone = hashed.filter(|name| !settings.files.join(name).exists()).map(|name| OmittedFile {
        name: name.to_owned(),
        reason: "it no longer existed when the run was packed".into(),
        is_required: true,
    });
    for earlier in gone.chain(imported.into_iter().flat_map(|imported| imported.omitted)) {
        if !selection.files.contains_key(&earlier.name) {
            selection.omitted.retain(|file| file.name != earlier.name);
            selection.omitted.push(earlier);
        }
    }
    if !recorded.cluster.from_environment.is_empty() {
        stdout::print_note(&format!(
            "the archive has the values that `squall init` took from the environment: {}",
            recorded.cluster.from_environment.join(", ")
        ));
    }
    let has_env = recorded.cluster.services().iter().any(|service| !service.table.env.is_empty());
    if has_env || recorded.cluster.connection.credentials().password.is_some() {
        stdout::print_note(
            "the archive has the literal values of `env` and `[connection]`, even passwords",
        );
    }
    if let names @ [_, ..] = &recorded.cluster.outside_secrets()[..] {
        stdout::print_note(&format!("a replay needs the secrets {}", names.join(", ")));
    }
    for name in selection.files.keys() {
        let path = settings.files.join(name);
        if settings.programs.get(&path).is_some_and(|it| sha256(&path).ok().as_ref() != Some(it)) {
            let name = name.display();
            stdout::print_note(&format!(
                "{name} has changed since the run; packing it as it is now"
            ));
        }
    }
    Ok(Some(ClusterFilesToPack {
        dir: settings.files.clone(),
        dir_name: recorded.files.file_name().unwrap_or("cluster".as_ref()).into(),
        cluster_file,
        selection,
    }))
}

/// Returns the name and the text of the cluster file as the run used it.
fn cluster_file_to_pack(recorded: &ClusterFileSettings, dir: &Path) -> (PathBuf, String) {
    let found = find_cluster_file(recorded, dir);
    let name = found.as_ref().and_then(|(path, _)| path.file_name());
    let default = || format!("{}.toml", recorded.name.replace('/', "-")).into();
    let name = name.map_or_else(default, PathBuf::from);
    let text = match found {
        // The run's copy has no credentials.
        Some((path, true)) => codec::read_file(path).ok().filter(|text| {
            ClusterFile::from_toml(text).is_ok_and(|mut file| !file.move_credentials_to_memory())
        }),
        Some((path, false)) => {
            let path = path.display();
            stdout::print_note(&format!(
                "{path} has changed since the run; packing the run's copy"
            ));
            None
        }
        None => None,
    };
    (name, text.unwrap_or_else(|| codec::to_toml(&recorded.cluster)))
}

/// Converts a path that the user typed to one relative to `dir`. A relative path starts at `dir`,
/// unless it exists only from the current directory.
fn relative_to_dir(path: &Path, dir: &Path) -> PathBuf {
    if path.is_relative() && dir.join(path).exists() && !path.starts_with("..") {
        return path.to_owned();
    }
    let resolve = || {
        let absolute = std::path::absolute(path).ok()?;
        let real = absolute.parent()?.canonicalize().ok()?.join(absolute.file_name()?);
        Some(real.strip_prefix(dir.canonicalize().ok()?).ok()?.to_owned())
    };
    resolve().unwrap_or_else(|| path.to_owned())
}

/// Names the programs and images from outside the cluster file's directory that the run used.
fn external_needs(
    original: &RunToReplay,
    run: &RunDirectory,
    cluster: Option<&ClusterFilesToPack>,
) -> Vec<String> {
    let is_outside = |path: &PathBuf| cluster.is_none_or(|it| !path.starts_with(&it.dir));
    let mut programs = original.named_programs();
    let mut needs = Vec::new();
    if let Some(settings) = original.plan.system.file() {
        let images = settings.cluster.images();
        // `--program` replaces the first image.
        let image = images.iter().skip(usize::from(!programs.is_empty()));
        let is_elsewhere = |name: &&String| {
            let path = settings.files.join(name);
            !path.exists() || is_outside(&path)
        };
        needs.extend(image.filter(is_elsewhere).map(|name| format!("the image {name}")));
        let others = settings.programs.keys().filter(|path| !programs.contains(path));
        programs.extend(others.cloned().collect::<Vec<_>>());
        // A script may have started the server.
        let server = TestedProgram::from_run_directory(run).and_then(|program| program.starts);
        let server = server.map(|server| server.path).filter(|path| !programs.contains(path));
        programs.extend(server);
    }
    needs.extend(programs.into_iter().filter(is_outside).map(|path| {
        match CachedImage::from_dir(&path) {
            Some(cached) => format!("the image {}", cached.image.name),
            None => path.display().to_string(),
        }
    }));
    needs
}

/// Lists what is in the archive, and what is not.
fn describe(
    to: &Path,
    written: &BuiltArchive,
    cluster: Option<&ClusterFilesToPack>,
    external_needs: &[String],
) -> String {
    let mut packed = vec![format!("the run: {}", plural(written.n_run_files as u64, "file"))];
    let omitted = written.omitted.iter();
    let mut omitted =
        Vec::from_iter(omitted.map(|(name, why)| format!("{} of the run: {why}", name.display())));
    if let Some(ClusterFilesToPack { cluster_file: (name, _), selection, .. }) = cluster {
        packed.push(format!("{} (the cluster file)", name.display()));
        let files = selection.files.iter();
        packed.extend(files.map(|(name, it)| format!("{} ({})", name.display(), format_size(*it))));
        omitted.extend(selection.omitted.iter().map(|file| match file.name.to_str() {
            Some("") => format!("the rest of $FILES: {}", file.reason),
            _ => format!("{}: {}", file.name.display(), file.reason),
        }));
    }
    let mut text = format!("{}: {} kB\n", to.display(), written.bytes.div_ceil(1_000));
    let sections = [
        ("packed", &packed[..]),
        ("left out", &omitted[..]),
        ("not packed, but used by the run", external_needs),
    ];
    for (heading, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        let _ = writeln!(text, "{heading}:");
        for line in lines {
            let _ = writeln!(text, "  {}", escape_text(line));
        }
    }
    text
}
