//! Implements `squall fuzz` and `squall merge`, which run a fuzzing campaign on one or several
//! machines.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::verdict::Verdict;

use super::triage::TriageFileArgs;
use crate::jobs::fuzz::triage::TriageFile;
use crate::jobs::fuzz::{
    self, CampaignRecords, CampaignResult, CampaignShard, FuzzOptions, SHARDS_MAX,
};
use crate::jobs::fuzz::{page as fuzz_page, report};
use crate::jobs::trends::{PriorFailures, find_returned_failures};
use crate::results::OutputFolder;

use crate::cli::live::{LiveJobArgs, allow_environment_credentials};
use crate::cli::no_sandbox;
use crate::host::download::limit_downloads_to;
use crate::plan::options::checking::parse_byte_size;
use crate::plan::options::plan::{is_cluster_file, parse_setting};
use crate::plan::options::program::ProgramArgs;
use crate::plan::options::run_options::RunOptions;
use crate::report::result_summary::{SummaryLength, SummaryLine};
use crate::stores::SYSTEMS;
use crate::stores::identity::DEFAULT_FILE;
use crate::support::codec;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::escape_text;
use crate::support::console::json_output::{self, JsonArgs};
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::parse::database;
use crate::support::parse::duration::parse_time_ms;
use crate::support::seed::random_seed;

/// Arguments of `squall fuzz`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct FuzzArgs {
    /// Cluster files, or names from `squall list systems` [default: ./squall.toml if it exists,
    /// else quorum raft]
    #[arg(value_name = "SYSTEM")]
    systems: Vec<String>,

    /// Deadline for the campaign, including its reruns, shrinking and report. A run that the
    /// deadline cuts off counts only if it has recorded a violation [default: 1h, unless `--runs`
    /// is given]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    budget: Option<u64>,

    /// Number of new runs, across all shards; reruns of failures come on top
    #[arg(long, value_name = "NUM")]
    runs: Option<u64>,

    /// Number of runs to execute in parallel [default: as many as the CPUs and the memory have room for]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,

    /// Faults of every run, as for `squall run` [default: each run draws its own]
    #[arg(long, value_name = "KINDS")]
    faults: Option<String>,

    #[command(flatten)]
    program: ProgramArgs,

    /// For a cluster file: a value of one of its `[settings]`. If the option gives a setting
    /// several values, each run draws one [default: the default of each setting]
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,

    /// For a cluster file: settings for which each run draws one of all their values
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    draw: Vec<String>,

    /// Seed for all random choices [default: a random seed, printed first]
    #[arg(long, value_name = "NUM")]
    seed: Option<u64>,

    /// Run one shard of a campaign that is split across machines, given as INDEX/COUNT with INDEX
    /// starting at 0. `auto` reads both from the environment of GitLab, Kubernetes or Slurm.
    /// Combine the results with `squall merge`
    #[arg(long, value_name = "I/N", requires = "seed")]
    shard: Option<String>,

    /// Use only the simulator, and no real clusters. By default, a fifth of the time is spent in
    /// the simulator, on the systems that it supports
    #[arg(long)]
    sim: bool,

    #[command(flatten)]
    live: LiveJobArgs,

    /// Directory that keeps, across campaigns, the plans that found a failure. Squall reruns the
    /// plans in it and adds new ones
    #[arg(long, value_name = "DIR")]
    corpus: Option<PathBuf>,

    #[command(flatten)]
    triage: TriageFileArgs,

    /// Maximum size of the campaign's files, such as 500MB or 2GiB. To stay within the limit,
    /// Squall deletes saved runs, but leaves one history and plan for each failure
    #[arg(long, value_name = "SIZE", default_value = "2GiB", value_parser = parse_size)]
    keep: u64,

    /// Directory for the results; an interrupted campaign in this directory is resumed [default:
    /// results/fuzz-SEED]
    #[arg(long, visible_alias = "to", value_name = "DIR")]
    out: Option<PathBuf>,

    /// `squall run` options to apply to every run: `squall fuzz raft -- --nodes 5`
    #[arg(last = true, value_name = "OPTIONS")]
    with: Vec<String>,

    /// Also print coverage, failure rates and every way to reproduce a failure
    #[arg(long, help_heading = None)]
    verbose: bool,

    #[command(flatten)]
    json: JsonArgs,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

/// Arguments of `squall merge`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct MergeArgs {
    /// Result directories of the shards
    #[arg(value_name = "DIR", required = true)]
    folders: Vec<PathBuf>,

    /// Expected number of shards; if one is missing, the verdict is unknown [default: the count
    /// recorded in the shards]
    #[arg(long, value_name = "NUM", value_parser = clap::value_parser!(u32).range(..=i64::from(SHARDS_MAX)))]
    expect: Option<u32>,

    #[command(flatten)]
    triage: TriageFileArgs,

    /// Directory to write the merged campaign to: its records, its failed runs, and its summary as
    /// text, Markdown, HTML, JSON and JUnit XML
    #[arg(long, visible_alias = "to", value_name = "DIR")]
    out: Option<PathBuf>,

    /// Also print coverage, failure rates and every way to reproduce a failure
    #[arg(long, help_heading = None)]
    verbose: bool,

    #[command(flatten)]
    json: JsonArgs,
}

/// Runs a fuzzing campaign and returns the exit code for its verdict. With `--shard`, returns 0
/// once this machine has finished its share and had a conclusive run, even if it found violations.
pub(in crate::cli) fn run_fuzz(args: &FuzzArgs) -> Result<u8> {
    args.json.apply()?;
    if args.systems.iter().any(|system| crate::support::server_url::is_url(system)) {
        return Err(usage(
            "a campaign needs a cluster file, not a URL",
            "to repeat runs against a running server, use `squall run URL --live --runs 100`",
        ));
    }
    let (began, triage) = (Instant::now(), args.triage.read()?);
    let seed = args.seed.map_or_else(random_seed, Ok)?;
    stdout::print_note(&format!("seed {seed}"));
    let shard = args.shard.as_deref().map(|text| parse_shard(text, non_empty_env)).transpose()?;
    if let Some(count) = shard.map(|it| it.of).filter(|count| *count > SHARDS_MAX) {
        return Err(usage(
            format!("--shard: {count} shards are too many; the limit is {SHARDS_MAX}"),
            "",
        ));
    }
    let default_budget = || args.runs.is_none().then_some(Duration::from_secs(3_600));
    let budget = args.budget.map(Duration::from_millis).or_else(default_budget);
    if let Some(end) = budget.and_then(|budget| began.checked_add(budget)) {
        limit_downloads_to(end);
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let name = match shard {
        Some(CampaignShard { index, of: n_shards }) => {
            format!("results/fuzz-{seed}-shard-{index}-of-{n_shards}")
        }
        None => format!("results/fuzz-{seed}"),
    };
    let systems = resolve_systems(&args.systems, args.program.program.is_some())?;
    let mut options = FuzzOptions {
        with: args_shared_by_all_runs(&systems, args)?,
        systems,
        budget,
        runs: args.runs,
        jobs: args.jobs.map_or(if args.live.live { 1 } else { cores }, usize::from),
        adapts_jobs: args.jobs.is_none() && !args.live.live && !args.sim,
        seed,
        share: shard.unwrap_or(CampaignShard::ALL),
        out: args.out.clone().unwrap_or_else(|| name.into()),
        simulated: args.sim,
        corpus: args.corpus.clone(),
        keep_bytes: args.keep,
        live_args: Vec::new(),
        triage: triage.clone(),
    };
    options.live_args = live_args(args, &options)?;
    if !args.sim {
        let mut run = RunOptions::parse_for_job(&options.with)?;
        run.test.set.clear();
        for system in &options.systems {
            run.test.system = Some(system.clone());
            no_sandbox::check_job_run(&run)?;
        }
    }
    let folder = fuzz::take_campaign_folder(&options.out, args.corpus.as_deref(), shard.is_none())?;
    let folder = Rc::new(folder);
    let publish = |result: &CampaignResult| match shard {
        Some(_) => Ok(()),
        None => write_summaries(result, &folder),
    };
    let mut campaign = fuzz::run_campaign_since(began, &options, folder.clone(), &publish)?;
    if let Some(shard) = shard {
        json_output::set_document(|| codec::to_pretty_json(&campaign.result));
        report::shard_summary(&campaign.result, &options.out).print();
        let has_no_share = args.runs.is_some_and(|runs| runs <= shard.index.into());
        let is_done = campaign.result.has_conclusive_run() && !campaign.result.account.interrupted;
        let verdict = if has_no_share || is_done { Verdict::Valid } else { Verdict::Unknown };
        return Ok(exit::code_for_verdict(verdict, campaign.interrupted));
    }
    if campaign.interrupted {
        stdout::print_note(&format!("to resume, repeat the command with `--seed {seed}`"));
    }
    if triage.is_some() {
        let mut records = fuzz::read_shards(std::slice::from_ref(&options.out))?;
        records.expected_shards = campaign.interrupted.then_some(0);
        campaign.result = evaluate(records, triage, Some(&options.out));
    }
    let mut has_earlier_campaigns = false;
    if let Some(prior) = PriorFailures::load(std::slice::from_ref(&options.out), None) {
        has_earlier_campaigns = prior.has_earlier_campaigns;
        campaign.result = campaign.result.with_new_failures_marked(|name| prior.contains(name));
    }
    if args.live.live {
        crate::cli::clean::mention_kept_data(&options.out);
    }
    let has_trend = has_earlier_campaigns && campaign.result.verdict == Verdict::Invalid;
    let archive_dir = if has_trend { options.out.parent() } else { None };
    report_campaign_result(&campaign.result, Some(&folder), archive_dir, args.verbose)?;
    Ok(exit::code_for_verdict(campaign.result.effective_verdict(), campaign.interrupted))
}

/// Returns the arguments that the runs need if the campaign tests running clusters.
fn live_args(args: &FuzzArgs, options: &FuzzOptions) -> Result<Vec<String>> {
    if args.live.live && (options.jobs > 1 || args.shard.is_some()) {
        let what = "a running cluster gets one run at a time";
        return Err(usage(what, "remove `--jobs` and `--shard`"));
    }
    let mut run = RunOptions::parse_for_job(&options.with)?;
    run.test.set.clear();
    let mut live_args = Vec::new();
    for system in options.systems.iter().filter(|it| args.live.live || is_cluster_file(it)) {
        run.test.system = Some(system.clone());
        // The campaign reports options that do not fit.
        let Ok(plan) = run.planner().and_then(|it| it.plan(options.seed)) else { continue };
        plan.system.read_secrets()?;
        live_args = args.live.run_args(&plan)?;
        allow_environment_credentials(&plan);
    }
    Ok(live_args)
}

/// Combines the shards of a campaign into one verdict.
pub(in crate::cli) fn run_merge(args: &MergeArgs) -> Result<u8> {
    args.json.apply()?;
    let triage = args.triage.read()?;
    let folder = args.out.as_deref().map(fuzz::take_merge_folder).transpose()?;
    let campaign = fuzz::merge_shards(&args.folders, args.expect, folder.as_ref())?;
    let result = evaluate(campaign, triage, args.out.as_deref());
    let result = match PriorFailures::load(&args.folders, args.out.as_deref()) {
        Some(prior) => result.with_new_failures_marked(|name| prior.contains(name)),
        None => result,
    };
    report_campaign_result(&result, folder.as_ref(), None, args.verbose)?;
    Ok(exit::code_for_verdict(result.effective_verdict(), false))
}

/// Evaluates a campaign that is saved in `out`. Without a corpus, only the campaigns beside it can tell
/// whether an accepted failure had been fixed.
fn evaluate(
    mut records: CampaignRecords,
    triage: Option<TriageFile>,
    out: Option<&Path>,
) -> CampaignResult {
    if let Some(triage) = triage {
        let root = out.filter(|_| records.known.is_none()).and_then(|out| out.parent());
        records.returns_s =
            root.map(|it| find_returned_failures(&it.join("."))).unwrap_or_default();
        records.apply_triage(&triage);
    }
    CampaignResult::from_campaign(&records)
}

/// Prints a campaign's result, writes the summary files to `folder`, and reports to GitHub Actions
/// if running there.
fn report_campaign_result(
    result: &CampaignResult,
    folder: Option<&OutputFolder>,
    archive_dir: Option<&Path>,
    is_verbose: bool,
) -> Result<()> {
    json_output::set_document(|| codec::to_pretty_json(result));
    let markdown = report::render_markdown(result);
    if let Some(folder) = folder {
        write_summaries(result, folder)?;
    }
    if let Some(summary) = std::env::var_os("GITHUB_STEP_SUMMARY") {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(&summary);
        let written = file.and_then(|mut file| file.write_all(markdown.as_bytes()));
        if let Err(error) = written {
            stdout::print_note(&format!("cannot write the GitHub Actions step summary: {error}"));
        }
    }
    if non_empty_env("GITHUB_ACTIONS").is_some() {
        stdout::print(&report::render_github_annotations(result));
    }
    let mut summary = report::summarize(result);
    if let Some(archive_dir) = archive_dir {
        let command = SquallCommand::new("report").path(archive_dir);
        summary.context.push(SummaryLine::new(format!(
            "to see when each failure first appeared: `{command}`"
        )));
    }
    stdout::print(&summary.to_text(SummaryLength::from_verbose_flag(is_verbose)));
    if let Some(folder) = folder {
        stdout::print(&format!(
            "report: {}\n",
            escape_text(&folder.root().join("fuzz.html").display().to_string())
        ));
    }
    Ok(())
}

fn write_summaries(result: &CampaignResult, folder: &OutputFolder) -> Result<()> {
    let contents = [
        report::render_text(result),
        report::render_markdown(result),
        codec::to_pretty_json(result) + "\n",
        report::render_junit(result)?,
        fuzz_page::render_html(result, folder.root()),
    ];
    folder.write_reports(&fuzz::SUMMARY_FILES, &contents)
}

fn parse_size(text: &str) -> Result<u64, String> {
    let refusal =
        || Err(format!("`{text}` is not a size; use a number and a unit, such as 500MB or 2GiB"));
    parse_byte_size(text).unwrap_or_else(refusal)
}

/// Returns the command-line arguments to append to every run of the campaign. If they name a
/// program under test, checks that it can be used with each of `systems`.
fn args_shared_by_all_runs(systems: &[String], args: &FuzzArgs) -> Result<Vec<String>> {
    let mut shared = RunOptions::parse_for_job(&args.with)?;
    shared.refuse_scenario()?;
    if let Some(system) = &shared.test.system {
        return Err(usage(format!("`{system}` is not an option"), "name the systems before `--`"));
    }
    if let Some(faults) = &args.faults
        && shared.test.faults.replace(faults.clone()).is_some()
    {
        return Err(usage("`--faults` is given twice", "remove the one after `--`"));
    }
    let mut run = shared.clone();
    let has_program = args.program.program.is_some() || run.program.program.is_some();
    for system in systems.iter().filter(|_| has_program) {
        run.test.system = Some(system.clone());
        let program = args.program.programs_for_runs(std::slice::from_ref(&run))?.pop().flatten();
        shared.program.program = program.or(shared.program.program);
    }
    shared.test.set.extend(fuzz::setting_choices(systems, &args.set, &args.draw)?);
    Ok(shared.to_args())
}

fn resolve_systems(named: &[String], has_program: bool) -> Result<Vec<String>> {
    if named.is_empty() && Path::new(DEFAULT_FILE).is_file() {
        return Ok(vec![DEFAULT_FILE.to_owned()]);
    }
    if named.is_empty() {
        return Ok(["quorum", "raft"].map(str::to_owned).to_vec());
    }
    for name in named.iter().filter(|name| !is_cluster_file(name)) {
        let known: Vec<&str> = SYSTEMS.iter().map(|system| system.name).collect();
        let Some(system) = SYSTEMS.iter().find(|system| system.name == name) else {
            let message = format!("unknown system `{name}`; choose one of {}", known.join(", "));
            return Err(usage(message, database::unknown_system_hint(name)));
        };
        if !has_program {
            (system.available)().map_err(|why| usage(why, ""))?;
        }
    }
    Ok(named.to_vec())
}

fn non_empty_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Parses `--shard`, which is either like `2/8` or `auto` to read the scheduler's environment.
fn parse_shard(text: &str, env: impl Fn(&str) -> Option<String>) -> Result<CampaignShard> {
    // For each scheduler: the index variable, the count variable and the index of the first
    // machine.
    const SCHEDULERS: [(&str, &str, u32); 3] = [
        ("CI_NODE_INDEX", "CI_NODE_TOTAL", 1),
        ("JOB_COMPLETION_INDEX", "SQUALL_SHARDS", 0),
        ("SLURM_ARRAY_TASK_ID", "SLURM_ARRAY_TASK_COUNT", 0),
    ];
    let parse = |index: &str, n_shards: &str, first: u32| -> Option<CampaignShard> {
        let (index, n_shards) =
            (index.parse::<u32>().ok()?.checked_sub(first)?, n_shards.parse().ok()?);
        (index < n_shards).then_some(CampaignShard { index, of: n_shards })
    };
    if text != "auto" {
        let shard = text.split_once('/').and_then(|(index, n_shards)| parse(index, n_shards, 0));
        return shard.ok_or_else(|| {
            usage(format!("--shard {text}: expected INDEX/COUNT with INDEX starting at 0, such as 0/4 to 3/4"), "")
        });
    }
    for (index_name, count_name, first) in SCHEDULERS {
        let Some(index) = env(index_name) else { continue };
        if index_name.starts_with("SLURM") {
            return slurm_shard(env);
        }
        let count = env(count_name);
        let shard = count.as_deref().and_then(|count| parse(&index, count, first));
        return shard.ok_or_else(|| {
            usage(
                format!(
                    "--shard auto: {index_name} is {index}, but {count_name} is missing, invalid \
                     or too small"
                ),
                format!("set {count_name} to the number of machines"),
            )
        });
    }
    let names: Vec<&str> = SCHEDULERS.iter().map(|(index, ..)| *index).collect();
    Err(usage(
        format!("--shard auto: none of {} is set", names.join(", ")),
        "specify the shard explicitly, such as `--shard 0/4`",
    ))
}

/// Derives the shard from a Slurm job array, which may start anywhere and have a step:
/// `--array=1-7:2` has the tasks 1, 3, 5 and 7 (<https://slurm.schedmd.com/job_array.html>).
fn slurm_shard(env: impl Fn(&str) -> Option<String>) -> Result<CampaignShard> {
    let number = |name: &str| env(&format!("SLURM_ARRAY_TASK_{name}"))?.parse::<u32>().ok();
    let part = || {
        let (task, n_shards) = (number("ID")?, number("COUNT")?);
        let (first, step) = (number("MIN").unwrap_or(0), number("STEP").unwrap_or(1));
        // For a list such as `1,2,7`, a task's position cannot be derived from the environment.
        let is_range = match number("MAX") {
            Some(last) => last.checked_sub(first)?.checked_div(step)? == n_shards.checked_sub(1)?,
            None => true,
        };
        let after = task.checked_sub(first)?;
        let index = after.checked_div(step)?;
        let is_in_step = index * step == after;
        (is_range && is_in_step && index < n_shards)
            .then_some(CampaignShard { index, of: n_shards })
    };
    part().ok_or_else(|| {
        usage(
            "--shard auto: cannot derive the shard, because the task IDs of this Slurm array are \
             not a regular range",
            "use a range such as `--array=0-3`, or specify the shard explicitly, such as `--shard \
             0/4`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_explicit_or_read_from_the_scheduler() {
        let parse = |text: &str, env: &[(&str, &str)]| {
            parse_shard(text, |name| {
                env.iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_string())
            })
            .map_err(|error| format!("{error:#}"))
        };
        assert_eq!(parse("2/8", &[]), Ok(CampaignShard { index: 2, of: 8 }));
        for wrong in ["8/8", "1", "a/b", "-1/4", "0/0"] {
            assert!(parse(wrong, &[]).unwrap_err().contains("INDEX/COUNT"), "{wrong}");
        }
        // GitLab counts from 1.
        let gitlab = [("CI_NODE_INDEX", "1"), ("CI_NODE_TOTAL", "4")];
        assert_eq!(parse("auto", &gitlab), Ok(CampaignShard { index: 0, of: 4 }));
        let kubernetes = [("JOB_COMPLETION_INDEX", "3"), ("SQUALL_SHARDS", "4")];
        assert_eq!(parse("auto", &kubernetes), Ok(CampaignShard { index: 3, of: 4 }));
        assert!(parse("auto", &kubernetes[..1]).unwrap_err().contains("SQUALL_SHARDS"));
        assert!(parse("auto", &[]).unwrap_err().contains("none of"));
    }

    #[test]
    fn an_array_of_slurm_may_begin_anywhere_and_has_no_gaps() {
        let parse = |task: u32, [count, min, max, step]: [u32; 4]| {
            let names = ["ID", "COUNT", "MIN", "MAX", "STEP"];
            let shard = parse_shard("auto", |name| {
                let name = name.strip_prefix("SLURM_ARRAY_TASK_")?;
                let at = names.iter().position(|known| *known == name)?;
                Some([task, count, min, max, step][at].to_string())
            });
            shard.map(|shard| (shard.index, shard.of)).map_err(|error| format!("{error:#}"))
        };
        // `--array=0-3`, `1-4`, `1-7:2` and `1-8:2`.
        for (array, tasks) in [
            ([4, 0, 3, 1], [0, 1, 2, 3]),
            ([4, 1, 4, 1], [1, 2, 3, 4]),
            ([4, 1, 7, 2], [1, 3, 5, 7]),
            ([4, 1, 8, 2], [1, 3, 5, 7]),
        ] {
            for (index, task) in (0..).zip(tasks) {
                assert_eq!(parse(task, array), Ok((index, 4)), "task {task} of {array:?}");
            }
        }
        assert_eq!(parse(9, [1, 9, 9, 1]), Ok((0, 1)));
        // Every task of `--array=1,2,7`, and values that Slurm never sets.
        for (task, array) in [
            (1, [3, 1, 7, 1]),
            (2, [3, 1, 7, 1]),
            (7, [3, 1, 7, 1]),
            (2, [4, 1, 7, 2]),
            (0, [0, 0, 0, 0]),
        ] {
            assert!(
                parse(task, array).unwrap_err().contains("not a regular range"),
                "task {task} of {array:?}"
            );
        }
    }
}
