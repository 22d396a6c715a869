//! Implements `squall init`, which writes a cluster file with its scripts, or a gate file.

mod compose;
mod from_image;

use std::ffi::OsStr;
use std::fs;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::Result;
use clap::ValueEnum;
use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use squall_checker::escape::printable;

use crate::plan::options::init_template::InitTemplate;
use crate::plan::options::usual::cluster_file_schema;
use crate::stores::cluster_file::{ClusterFile, propose_grpc_table};
use crate::stores::identity::DEFAULT_FILE;
use crate::support::codec;
use crate::support::command_line::{SquallCommand, shell_quote_path};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::files;
use crate::support::parse::path::{normalize, relative_path};

const GATE_FILE: &str = "gate.toml";

/// The start of a cluster file for a `.proto` file.
const GRPC_NODES: &str = "# The store's gRPC port, and the command that starts one node.
port = 50051
run  = \"./mystore --listen $IP:50051 --peers $PEERS\"
";

/// Arguments of `squall init`.
#[derive(Debug, clap::Args)]
pub(super) struct InitArgs {
    /// Template to start from (listed below), or a `.proto` file, Compose file or container image to
    /// write a cluster file for. A Compose file ends in `.yaml` or `.yml`, or in `.json` for the output of
    /// `docker compose config --format json`. An image is a name such as `mystore:dev`, or a file
    /// written by `docker save` [default: an example store with a deliberate bug, which `squall
    /// run` then finds]
    #[arg(value_name = "KIND", value_parser = InitSourceParser)]
    kind: Option<InitSource>,

    /// Directory to write the files to
    #[arg(long, visible_alias = "to", value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// Print the JSON schema of cluster files instead, for use in editors
    #[arg(long, conflicts_with_all = ["kind", "out"])]
    schema: bool,
}

/// The starting point for a new cluster file: a template, or a file or image that describes the store.
#[derive(Debug, Clone, PartialEq, Eq)]
enum InitSource {
    Template(InitTemplate),
    Image(String),
    Compose(PathBuf),
    Proto(PathBuf),
}

/// Parses a template name, an image name, or the path of a Compose or `.proto` file.
#[derive(Clone)]
struct InitSourceParser;

impl TypedValueParser for InitSourceParser {
    type Value = InitSource;

    fn parse_ref(
        &self,
        command: &clap::Command,
        argument: Option<&clap::Arg>,
        word: &OsStr,
    ) -> Result<InitSource, clap::Error> {
        let template = EnumValueParser::<InitTemplate>::new().parse_ref(command, argument, word);
        match (template, word.to_str()) {
            (Ok(template), _) => Ok(InitSource::Template(template)),
            (Err(_), Some(word))
                if crate::support::server_url::ServerUrl::has_known_scheme(word) =>
            {
                Err(clap::Error::raw(
                    clap::error::ErrorKind::InvalidValue,
                    "a running server needs no cluster file; use `squall run URL --live`\n",
                ))
            }
            (Err(_), Some(word)) if word.ends_with(".proto") => Ok(InitSource::Proto(word.into())),
            (Err(_), _) if compose::is_compose_file(word.as_ref()) => {
                Ok(InitSource::Compose(word.into()))
            }
            // An image name has a tag, and an image file has an extension or a directory.
            (Err(_), Some(word)) if word.contains([':', '.', '/']) || Path::new(word).exists() => {
                Ok(InitSource::Image(word.to_owned()))
            }
            (Err(error), _) => Err(error),
        }
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            InitTemplate::value_variants().iter().filter_map(ValueEnum::to_possible_value),
        ))
    }
}

/// The name and contents of an embedded template file.
type TemplateFile = (&'static str, &'static str);

macro_rules! file {
    ($name:literal) => {
        ($name, include_str!(concat!("../stores/templates/", $name)))
    };
}

/// The example store without a bug.
const STORE: TemplateFile = file!("store.py");

/// A correct store with a protocol of lines, whose followers refuse requests.
const LINE_STORE: TemplateFile = file!("line-store.py");

/// The `nats-power.toml` template, in which NATS loses acknowledged messages. It is `nats.toml`
/// with the `all-down` fault enabled, and without the `disclaims` line that excludes this fault.
static NATS_POWER: LazyLock<String> = LazyLock::new(|| {
    let lines = file!("nats.toml").1.lines().filter(|line| !line.starts_with("disclaims"));
    let usual = "\n# NATS acknowledges a message before syncing it to disk, so this fault loses some \
         messages.\n[usual]\nfaults = \"all-down\"\n";
    lines.flat_map(|line| [line, "\n"]).chain([usual]).collect()
});

/// Returns the files of a template, with the cluster file first.
fn template_files(template: Option<InitTemplate>) -> Vec<TemplateFile> {
    match template {
        None => {
            vec![
                file!("squall.toml"),
                ("store.py", include_str!("../stores/templates/broken-store.py")),
            ]
        }
        Some(InitTemplate::Etcd) => vec![file!("etcd.toml"), file!("etcd-client.py")],
        Some(InitTemplate::Redis) => vec![file!("redis.toml")],
        Some(InitTemplate::RedisCluster) => vec![file!("redis-cluster.toml")],
        Some(InitTemplate::Sentinel) => vec![file!("sentinel.toml")],
        Some(InitTemplate::Postgres) => {
            vec![file!("postgres.toml"), file!("postgres-feed.py")]
        }
        Some(InitTemplate::Standby) => vec![file!("standby.toml")],
        Some(InitTemplate::Patroni) => vec![file!("patroni.toml")],
        Some(InitTemplate::Seaweedfs) => vec![file!("seaweedfs.toml")],
        Some(InitTemplate::Galera) => vec![file!("galera.toml")],
        Some(InitTemplate::Mysql) => vec![file!("mysql.toml")],
        Some(InitTemplate::S3) => vec![file!("s3.toml")],
        Some(InitTemplate::Zookeeper) => {
            vec![file!("zookeeper.toml"), file!("zookeeper-client.py")]
        }
        Some(InitTemplate::Nats) => vec![file!("nats.toml"), file!("nats-client.py")],
        Some(InitTemplate::NatsPower) => {
            vec![("nats-power.toml", &NATS_POWER), file!("nats-client.py")]
        }
        Some(InitTemplate::Mongodb) => vec![file!("mongodb.toml"), file!("mongodb-client.py")],
        Some(InitTemplate::MongodbSharded) => {
            vec![file!("mongodb-sharded.toml"), file!("mongodb-client.py")]
        }
        Some(InitTemplate::Rabbitmq) => {
            vec![file!("rabbitmq.toml"), file!("rabbitmq-client.py")]
        }
        Some(InitTemplate::Grpc) => {
            vec![file!("grpc.toml"), file!("grpc-store.py"), file!("grpc-client.py")]
        }
        Some(InitTemplate::TwoPhase) => {
            vec![file!("two-phase.toml"), file!("two-phase.py"), file!("two-phase-client.py")]
        }
        Some(InitTemplate::Maelstrom) => vec![file!("maelstrom.toml"), file!("node.py")],
        Some(InitTemplate::Driver) => vec![file!("driver.toml"), file!("bank.sh")],
        Some(InitTemplate::Ssh) => {
            vec![file!("ssh.toml"), file!("ssh-faults.sh"), file!("etcd-client.py")]
        }
        Some(InitTemplate::Http) => vec![file!("http.toml"), STORE],
        Some(InitTemplate::Tcp) => vec![file!("tcp.toml"), LINE_STORE],
        Some(InitTemplate::Command) => vec![file!("command.toml"), file!("kv.sh"), LINE_STORE],
        Some(InitTemplate::Python) => vec![file!("python.toml"), file!("client.py"), STORE],
        Some(InitTemplate::Sh) => vec![file!("sh.toml"), file!("client.sh"), STORE],
        Some(InitTemplate::Gate) => vec![(GATE_FILE, include_str!("init/built-in-gate.toml"))],
    }
}

/// Writes the starter files. Fails if one already exists with different contents.
pub(super) fn run_init(args: &InitArgs) -> Result<u8> {
    if args.schema {
        stdout::print(&(codec::to_pretty_json(&cluster_file_schema()) + "\n"));
        return Ok(exit::VALID);
    }
    let template = match &args.kind {
        Some(InitSource::Image(image)) => {
            let (name, text) = from_image::generate_cluster_file(image, &args.out)?;
            write_files(args, &[(&name, &text)])?;
            return Ok(print_next_step(args, &name, &[]));
        }
        Some(InitSource::Compose(path)) => return init_from_compose(args, path),
        Some(InitSource::Proto(path)) => return init_from_proto(args, path),
        Some(InitSource::Template(InitTemplate::Gate)) => return init_gate(args),
        Some(InitSource::Template(template)) => Some(*template),
        None => None,
    };
    let files = template_files(template);
    write_files(args, &files)?;
    let is_ssh = template == Some(InitTemplate::Ssh);
    let steps = is_ssh.then_some("enter your hosts and your store in the first two");
    Ok(print_next_step(args, files[0].0, steps.as_slice()))
}

fn init_gate(args: &InitArgs) -> Result<u8> {
    let cluster_file = args.out.join(DEFAULT_FILE);
    let mut next = SquallCommand::new("gate").path(args.out.join(GATE_FILE));
    if cluster_file.is_file() {
        // The paths in a gate file are relative to the current directory.
        let path = shell_quote_path(cluster_file.strip_prefix(".").unwrap_or(&cluster_file));
        let path = path.replace('\\', "\\\\").replace('"', "\\\"");
        let text = include_str!("init/cluster-file-gate.toml").replace(DEFAULT_FILE, &path);
        write_files(args, &[(GATE_FILE, &text)])?;
        let store = ClusterFile::from_toml(&fs::read_to_string(cluster_file).unwrap_or_default());
        if store.is_ok_and(|it| it.describes_existing_cluster()) {
            next = next.arg("--live");
        }
    } else {
        write_files(args, &template_files(Some(InitTemplate::Gate)))?;
    }
    stdout::print(&format!("next, run: {next}\n"));
    Ok(exit::VALID)
}

fn init_from_compose(args: &InitArgs, path: &Path) -> Result<u8> {
    let converted = compose::convert(path, &args.out)?;
    // The user may have completed the driver already.
    let driver = converted.driver.filter(|(name, _)| !args.out.join(name).exists());
    write_files(
        args,
        &Vec::from_iter([(DEFAULT_FILE, &*converted.text)].into_iter().chain(driver)),
    )?;
    let notes = converted.notes.iter().map(|note| format!("note: {note}"));
    for line in converted.summary.iter().cloned().chain(notes) {
        stdout::print(&format!("  {}\n", printable(&line, usize::MAX)));
    }
    match converted.refusal {
        Some(error) => Err(error),
        None => Ok(print_next_step(args, DEFAULT_FILE, &converted.steps)),
    }
}

/// Prints the table `[grpc]`, and writes a cluster file with it unless there is one.
fn init_from_proto(args: &InitArgs, path: &Path) -> Result<u8> {
    let path = normalize(&std::path::absolute(path)?);
    let shown = relative_path(&path, &normalize(&std::path::absolute(&args.out)?));
    let table =
        propose_grpc_table(&path, &shown.to_string_lossy()).map_err(|why| usage(why, ""))?;
    stdout::print(&format!("{table}\n"));
    if args.out.join(DEFAULT_FILE).exists() {
        return Ok(print_next_step(args, DEFAULT_FILE, &["add this table to your cluster file"]));
    }
    write_files(args, &[(DEFAULT_FILE, &format!("{GRPC_NODES}\n{table}"))])?;
    Ok(print_next_step(args, DEFAULT_FILE, &["check its requests, set its `port` and `run`"]))
}

/// Prints how to run the cluster file `name` after the `steps`, and returns the exit code.
fn print_next_step(args: &InitArgs, name: &str, steps: &[&str]) -> u8 {
    let mut run = SquallCommand::new("run");
    if name != DEFAULT_FILE || args.out != Path::new(".") {
        run = run.path(args.out.join(name));
    }
    if args.kind == Some(InitSource::Template(InitTemplate::Ssh)) {
        run = run.arg("--live");
    }
    let first: String = steps.iter().flat_map(|step| [step, ", "]).collect();
    stdout::print(&format!(
        "next, {first}{}run: {run}\n",
        if steps.is_empty() { "" } else { "and " }
    ));
    exit::VALID
}

fn write_files(args: &InitArgs, files: &[(&str, &str)]) -> Result<()> {
    let path = |name: &str| args.out.join(name);
    // An identical file, perhaps from another template, is not a conflict.
    let differs = |(name, text): &&(&str, &str)| {
        let exists = path(name).symlink_metadata().is_ok();
        exists && !fs::read(path(name)).is_ok_and(|existing| existing == text.as_bytes())
    };
    if let Some((name, _)) = files.iter().find(differs) {
        return Err(usage(
            format!("{} already exists and will not be overwritten", path(name).display()),
            "choose another directory with `--out DIR`",
        ));
    }
    fs::create_dir_all(&args.out).map_err(|error| cannot_write_error(&args.out, &error))?;
    for (name, text) in files {
        write_if_missing(&path(name), text)?;
    }
    let names: Vec<String> =
        files.iter().map(|(name, _)| path(name).display().to_string()).collect();
    stdout::print(&format!("wrote {}\n", names.join(" and ")));
    Ok(())
}

fn write_if_missing(path: &Path, text: &str) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    files::replace(path, text).map_err(|error| cannot_write_error(path, &error))
}

fn cannot_write_error(path: &Path, error: &std::io::Error) -> anyhow::Error {
    usage(
        format!("cannot write {}: {error}", path.display()),
        "choose another directory with `--out DIR`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::cluster_file::ClusterFileSettings;

    #[test]
    fn every_template_is_a_cluster_file_with_all_that_it_names() {
        let templates = InitTemplate::value_variants().iter().copied().map(Some).chain([None]);
        for template in templates.filter(|it| *it != Some(InitTemplate::Gate)) {
            let folder = tempfile::tempdir().unwrap();
            let args = InitArgs {
                kind: template.map(InitSource::Template),
                out: folder.path().into(),
                schema: false,
            };
            assert_eq!(run_init(&args).unwrap(), exit::VALID, "{template:?}");
            let (name, text) = template_files(template)[0];
            let path = folder.path().join(name);
            let settings = ClusterFileSettings::read(&path, text, 3).expect("it can be read");
            for (file, _) in &template_files(template)[1..] {
                let is_named = settings
                    .cluster
                    .command_files(folder.path())
                    .iter()
                    .any(|it| it.ends_with(file));
                assert!(is_named, "{name} does not use {file}");
            }
            assert_eq!(run_init(&args).unwrap(), exit::VALID, "what is the same may stay");
            fs::write(&path, "mine").unwrap();
            assert!(run_init(&args).unwrap_err().to_string().contains("will not be overwritten"));
            assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
        }
    }
}
