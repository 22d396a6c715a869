//! Implements `squall clean`, which removes the tables or keys that live runs have kept.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::live::confirm_servers;
use crate::plan::options::plan::{cluster_file_path, read_plan, with_cluster_file};
use crate::results::{self, RunDirectory};
use crate::run::live::existing_cluster_settings;
use crate::run::live::servers::{LockHolder, NodeLocks};
use crate::stores::cluster_file::ClusterFile;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::server_url::credentials::{look_up, password_variable};

/// Arguments of `squall clean`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CleanArgs {
    /// A live run with a built-in client (its directory, its name or `latest`), or a directory with
    /// several such runs
    #[arg(value_name = "RUN")]
    input: PathBuf,

    /// Name the run's servers, so that they get the password in this URL or in an environment
    /// variable such as `PGPASSWORD`. Among several runs, select those of these servers
    #[arg(long, value_name = "URL")]
    server: Option<String>,

    /// Results directory in which to look for RUN
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,
}

pub(in crate::cli) fn run_clean(args: &CleanArgs) -> Result<u8> {
    let opened = results::open(&args.input, &args.out);
    if let Some(run) = opened.as_ref().ok().and_then(|input| input.run_dir()) {
        return clean_run(run, args).map(|()| exit::VALID);
    }
    if !args.input.is_dir() {
        let message = format!("`{}` is not a run directory", args.input.display());
        return Err(usage(message, "name a run, or a directory with runs"));
    }
    let mut runs = RunDirectory::find_with_live_data(&args.input);
    let is_selected = |plan| confirm_servers(&plan, args.server.as_deref()).is_ok();
    runs.retain(|run| read_plan(&run.plan()).is_ok_and(is_selected));
    if runs.is_empty() {
        let server = args.server.as_deref().unwrap_or("a server");
        stdout::print(&format!("no run in {} has data on {server}\n", args.input.display()));
    }
    runs.iter().try_for_each(|run| clean_run(run, args)).map(|()| exit::VALID)
}

fn clean_run(run: &RunDirectory, args: &CleanArgs) -> Result<()> {
    let plan = read_plan(&run.plan())?;
    let settings = existing_cluster_settings(&plan.system).ok();
    let Some((settings, data)) =
        settings.and_then(|it| Some((it, it.cluster.describe_live_data()?)))
    else {
        let hint = "only a `--live` run with a built-in client has tables or keys to remove";
        return Err(usage(format!("{} has no data that Squall can remove", run.name()), hint));
    };
    confirm_servers(&plan, args.server.as_deref())?;
    if let Some(file) = cluster_file_path(&plan) {
        // Reading the file makes its password known.
        let _ = with_cluster_file(plan.clone(), Path::new(&file));
    }
    let _claim = NodeLocks::acquire(&settings.cluster, LockHolder::Run)
        .map_err(|error| usage(format!("{error:#}"), "wait for that run to finish"))?;
    settings.clean_up_running_servers()?;
    let _ = std::fs::remove_file(run.live_data_marker());
    stdout::print(&format!("removed {data} from {}\n", settings.cluster.nodes.join(", ")));
    Ok(())
}

/// Says how to remove the data that the runs in `dir` have on the servers of `cluster`.
pub(in crate::cli) fn removal_advice(dir: &Path, cluster: &ClusterFile) -> String {
    let (Some(url), Some(login)) = (cluster.server_url(), cluster.login()) else {
        return String::new();
    };
    let command = SquallCommand::new("clean").path(dir).option("--server", url);
    let variable = password_variable(login.0);
    let has_password = cluster.server_addresses().iter().any(|it| !look_up(login, it).is_empty());
    match has_password && std::env::var_os(variable).is_none() {
        true if login.0 == crate::support::server_url::WireProtocol::S3 => {
            format!("remove them with `{command}`, with `AWS_ACCESS_KEY_ID` and `{variable}` set")
        }
        true => {
            format!("remove them with `{command}`, and the password in that URL or in `{variable}`")
        }
        false => format!("remove them with `{command}`"),
    }
}

/// Tells the user about the data of runs in `dir` whose own output was not shown.
pub(in crate::cli) fn mention_kept_data(dir: &Path) {
    let mut n_runs: BTreeMap<String, u64> = BTreeMap::new();
    for run in RunDirectory::find_with_live_data(dir) {
        let Ok(plan) = read_plan(&run.plan()) else { continue };
        let Ok(settings) = existing_cluster_settings(&plan.system) else { continue };
        *n_runs.entry(removal_advice(dir, &settings.cluster)).or_default() += 1;
    }
    for (advice, n) in n_runs {
        stdout::print_note(&format!(
            "{} kept tables or keys on the server; {advice}",
            plural(n, "run")
        ));
    }
}
