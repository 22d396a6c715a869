//! Implements `--no-sandbox`, and refuses the runs that cannot or may not start without the sandbox.

use anyhow::{Result, bail};

use super::unsupported_faults::FaultRequestSource;
use crate::host::sandbox::availability::{self, NO_SANDBOX_VARIABLE};
use crate::plan::RunPlan;
use crate::plan::options::plan::Planner;
use crate::plan::options::run_options::RunOptions;
use crate::support::command_line::repeat_no_sandbox_flag;
use crate::support::exit::usage;

/// The `--no-sandbox` option. It is no part of `RunOptions`, which files can set.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cli) struct NoSandboxArgs {
    /// Run without namespaces, as an ordinary container requires; the nodes can then read and change
    /// all that you can [env: SQUALL_NO_SANDBOX=1]
    #[arg(long, help_heading = None)]
    no_sandbox: bool,
}

/// Applies the option of the subcommand in `matches`. Call this before any thread is started.
#[allow(unsafe_code, reason = "all runs of a job must inherit the choice")]
pub(in crate::cli) fn apply_flag(matches: &clap::ArgMatches) {
    let Some((_, options)) = matches.subcommand() else { return };
    if let Ok(Some(true)) = options.try_get_one::<bool>("no_sandbox") {
        // SAFETY: this process has one thread.
        unsafe { std::env::set_var(NO_SANDBOX_VARIABLE, "1") };
    }
    if availability::is_turned_off() {
        repeat_no_sandbox_flag();
    }
}

/// Checks that `plan` can start on this machine. `has_program` says that a program was named for it.
pub(in crate::cli) fn check_plan(plan: &RunPlan, has_program: bool) -> Result<()> {
    if plan.system.spec().is_existing_cluster || !availability::is_unconfined() {
        return Ok(());
    }
    if let Some(why) = plan.why_sandbox_is_needed() {
        return Err(usage(why, ""));
    }
    if !plan.has_built_in_store()
        && let Some(why) = availability::why_interception_fails()
    {
        bail!(
            "without the sandbox, only the built-in stores can run here: Squall must intercept the \
             socket calls of other programs, but cannot install a seccomp listener ({why}); {}",
            availability::remedy("")
        );
    }
    let runs_only_squall = plan.has_built_in_store() && !has_program && plan.upgrade.is_none();
    if runs_only_squall || availability::is_turned_off() {
        return Ok(());
    }
    bail!(
        "this machine refuses the sandbox ({}). To run without it, add `--no-sandbox` or set \
         {NO_SANDBOX_VARIABLE}=1: the store's programs can then read and change all that you can, \
         and faults of disks and packets are not tested. To get the sandbox instead, {}",
        availability::why_unavailable().unwrap_or_default(),
        availability::remedy("")
    )
}

/// Checks that the options ask for nothing that needs the sandbox, unless there is one.
pub(in crate::cli) fn check_options(planner: &Planner, plan: &RunPlan) -> Result<()> {
    let options = &planner.options;
    let is_elsewhere = options.mode.exact || plan.system.spec().is_existing_cluster;
    if is_elsewhere || !availability::is_unconfined() {
        return Ok(());
    }
    if options.plan.is_none() {
        if let Some(network) = planner.network {
            let remedy = availability::remedy(" --device /dev/net/tun");
            return Err(usage(format!("`--network {network}` needs the sandbox"), remedy));
        }
        if !plan.has_built_in_store() && planner.faults_spec() == "crash-points" {
            let remedy = availability::remedy(" --device /dev/fuse");
            return Err(usage("`--faults crash-points` needs the sandbox", remedy));
        }
        let source = FaultRequestSource::Flag(planner.faults_spec());
        let mut adapted = plan.clone();
        let unsupported = plan.faults_that_need_sandbox();
        adapted.kill_where_power_is_unsupported(&unsupported);
        source.refusal(&adapted, &unsupported).map_or(Ok(()), Err)?;
    }
    plan.why_sandbox_is_needed().map_or(Ok(()), |why| Err(usage(why, "")))
}

/// Checks a typical run of a job before the job starts. The job itself reports invalid options.
pub(in crate::cli) fn check_job_run(run: &RunOptions) -> Result<()> {
    if availability::is_unconfined()
        && let Ok(planner) = run.planner()
        && let Ok(plan) = planner.plan(1)
    {
        check_options(&planner, &plan)?;
        if !run.mode.exact {
            check_plan(&plan, planner.options.program.program.is_some())?;
        }
    }
    Ok(())
}

/// Says what runs on a machine that refuses the sandbox, for `squall doctor`.
pub(in crate::cli) fn describe_fallback() -> String {
    let others = match availability::why_interception_fails() {
        None => "other programs need `--no-sandbox`",
        Some(_) => "other programs cannot, as seccomp listeners are unavailable",
    };
    let clocks =
        if availability::why_unconfined_clocks_fail().is_none() { "clock faults, " } else { "" };
    format!(
        "OK  without the sandbox: partitions, delays, resets, {clocks}kills and pauses work.\nThe built-in \
         stores run that way by themselves; {others}.\nThe rest of this report is about the sandbox.\n\n"
    )
}
