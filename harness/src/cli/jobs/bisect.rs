//! Implements `squall bisect`, which finds the revision that introduced a violation.

use std::path::PathBuf;

use anyhow::Result;
use squall_checker::verdict::Verdict;

use crate::cli::no_sandbox;
use crate::jobs::bisect::{self, BisectOptions, BisectOutcome};
use crate::jobs::checking::history_file::{self, HistoryArgs};
use crate::jobs::replay::levels;
use crate::jobs::replay::location::{ClusterDirArgs, ClusterDirNeeds};
use crate::jobs::replay::original::RunToReplay;
use crate::jobs::{TargetArgs, TargetFailure};
use crate::plan::options::program::ProgramArgs;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::support::console::formatting::{escape_text, plural};
use crate::support::exit::{self, usage};

/// Arguments of `squall bisect`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct BisectArgs {
    /// Run directory, run archive or history file that shows the violation; `latest` is the most
    /// recent run
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,

    /// A revision that does not have the bug
    #[arg(long, value_name = "REV")]
    good: String,

    /// A later revision that has the bug
    #[arg(long, value_name = "REV", default_value = "HEAD")]
    bad: String,

    /// Shell command that builds the store; it runs in a separate Git worktree. A script needs none
    #[arg(long, value_name = "COMMAND")]
    build: Option<String>,

    /// Path of the built binary, relative to the worktree [default: the newest of bin/etcd,
    /// target/release/squall and target/debug/squall; otherwise the files that the cluster file starts
    /// from its own directory]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,

    #[command(flatten)]
    cluster_dir: ClusterDirArgs,

    #[command(flatten)]
    target: TargetArgs,

    /// Git repository of the store
    #[arg(long, value_name = "DIR", default_value = ".")]
    repository: PathBuf,

    /// Directory for the worktree and the test runs [default: results/bisect-RUN]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    #[command(flatten)]
    history: HistoryArgs,

    #[command(flatten)]
    sandbox: no_sandbox::NoSandboxArgs,
}

/// Bisects and prints the first bad revision. Returns 0 if it was found, or 2 if the violation
/// reproduces too rarely or also on the good revision, or if several candidates are left.
pub(in crate::cli) fn run_bisect(args: &BisectArgs) -> Result<u8> {
    let input = history_file::resolve_input(&args.input, &args.out)?;
    let target = TargetFailure::from_run_or_usage_error(&input, (&args.history, &args.target))?;
    super::job::announce_target(&target, &input);
    let mut original = RunToReplay::load(&input, &args.history, &[])?;
    if original.plan.system.spec().is_existing_cluster {
        return Err(usage(
            "this run tested an already running cluster, whose program Squall cannot replace",
            "bisect a run of a cluster file that starts its nodes",
        ));
    }
    let needs = ClusterDirNeeds { has_own_program: true, ..ClusterDirNeeds::default() };
    original.locate_cluster_dir(&args.cluster_dir, &input, needs)?;
    original.show_commands(&input, &ProgramArgs::default());
    crate::cli::network::adapt_replay_to_host(&mut original, true)?;
    if let Some(episodes) = levels::episode_plan(&original.plan, &input, &args.history) {
        original.plan = episodes;
    }
    original.omissions.print();
    let run = input.run_dir().map_or_else(|| args.input.clone(), |dir| dir.display_path());
    let run = run.file_name().unwrap_or_default().display().to_string();
    let options = BisectOptions {
        target,
        plan: original.plan,
        repository: args.repository.clone(),
        good: args.good.clone(),
        bad: args.bad.clone(),
        build: args.build.clone().unwrap_or_default(),
        program: args.program.clone(),
        out_dir: args.to.clone().unwrap_or_else(|| args.out.join(format!("bisect-{run}"))),
    };
    let outcome = bisect::run_bisection(&options)?;
    let is_interrupted = matches!(outcome, BisectOutcome::Interrupted { .. });
    let code = summarize(outcome).conclude();
    Ok(if is_interrupted { exit::INTERRUPTED } else { code })
}

fn summarize(outcome: BisectOutcome) -> ResultSummary {
    let unknown =
        |why: &str| ResultSummary::verbatim(Verdict::Unknown, "unknown", escape_text(why));
    match outcome {
        BisectOutcome::Interrupted { runs, oldest_bad } => {
            let found = match oldest_bad {
                Some(revision) => format!(
                    "the oldest revision that has shown the violation is {}; go on with `--bad {}`",
                    revision.label(),
                    revision.hash
                ),
                None => "the violation has not reproduced yet".to_owned(),
            };
            unknown(&format!("interrupted after {}: {found}", plural(runs.into(), "run")))
        }
        BisectOutcome::NotReproduced(why) => unknown(&why),
        BisectOutcome::Found { candidates, certainty, runs, skipped } => {
            let mut facts = Vec::new();
            let mut summary = if let [one] = &candidates[..] {
                let headline = format!("The violation was introduced by {}", one.label());
                ResultSummary::verbatim(Verdict::Valid, "", escape_text(&headline))
            } else {
                facts.extend(candidates.iter().map(|it| it.label()));
                unknown("the violation was introduced by one of these commits:")
            };
            let percent = (certainty * 1_000.0).floor() / 10.0;
            facts.push(format!("confidence {percent} %, after {runs} runs"));
            for (revision, why) in skipped {
                facts.push(format!("skipped {}: {why}", revision.label()));
            }
            summary.explanation =
                facts.iter().map(|it| SummaryLine::verbatim(escape_text(it))).collect();
            summary
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::bisect::GitRevision;

    #[test]
    fn a_skipped_revision_makes_the_result_unknown_only_if_it_is_a_candidate() {
        let revision = |hash: &str| GitRevision { hash: hash.into(), subject: "a change".into() };
        let code_for = |candidates| {
            let skipped = vec![(revision("b"), "it does not build".to_owned())];
            let outcome = BisectOutcome::Found { candidates, certainty: 0.99, runs: 9, skipped };
            summarize(outcome).conclude()
        };
        assert_eq!(code_for(vec![revision("b"), revision("c")]), exit::UNKNOWN);
        assert_eq!(code_for(vec![revision("d")]), exit::VALID);
    }

    #[test]
    fn an_interrupted_search_says_how_to_go_on() {
        let oldest_bad = Some(GitRevision { hash: "1a2b".into(), subject: "a change".into() });
        let summary = summarize(BisectOutcome::Interrupted { runs: 4, oldest_bad });
        assert!(summary.headline.contains("go on with `--bad 1a2b`"));
    }
}
