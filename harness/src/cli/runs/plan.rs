//! Implements `squall plan`, which prints the plan of a run without executing it.

use anyhow::Result;

use crate::cli::exact;
use crate::plan::options::plan::{
    PlanArgs, Planner, UsualScope, plan_argument_ids, print_plan_warnings,
};
use crate::plan::options::program::ProgramArgs;
use crate::plan::options::run_options::RunOptions;
use crate::plan::options::upgrade::UpgradeArgs;
use crate::plan::{RunPlan, RunWorkload};
use crate::support::console::stdout;
use crate::support::exit;
use crate::support::parse::duration::format_time_ms;

/// Arguments of `squall plan`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PrintPlanArgs {
    #[command(flatten)]
    plan_args: PlanArgs,

    #[command(flatten)]
    program: ProgramArgs,

    #[command(flatten)]
    upgrade: UpgradeArgs,

    /// Print the plan as TOML, which is easier to edit than JSON
    #[arg(long)]
    toml: bool,

    /// Print the nodes, the workload, the faults and the duration instead, each with its reason
    #[arg(long, conflicts_with_all = ["toml", "schema"])]
    explain: bool,

    /// Print the JSON schema of plan files instead, for use in editors
    #[arg(long, conflicts_with_all = plan_argument_ids())]
    schema: bool,
}

/// Prints the plan that `squall run` would execute, or the schema of all plans.
pub(in crate::cli) fn print_plan(args: &PrintPlanArgs) -> Result<u8> {
    if args.schema {
        stdout::print(&RunPlan::schema());
        return Ok(exit::VALID);
    }
    let (test, program) = (args.plan_args.clone(), args.program.clone());
    let given =
        RunOptions { test, program, upgrade: args.upgrade.clone(), ..RunOptions::default() };
    let planner = Planner::new(&given, UsualScope::All)?;
    let mut plan = planner.plan_with_upgrade(planner.first_seed()?)?;
    if planner.options.mode.exact && given.test.rate.is_none() {
        exact::lower_default_rate(&mut plan);
    }
    planner.options.program.program_from_flag(&plan.system)?;
    planner.print_notes(&plan);
    planner.print_omitted_faults_with_reasons(&plan);
    print_plan_warnings(&plan);
    stdout::print(&match (args.explain, args.toml) {
        (true, _) => explain(&planner, &plan)?,
        (_, true) => plan.to_toml(),
        _ => plan.to_json(),
    });
    Ok(exit::VALID)
}

fn explain(planner: &Planner, plan: &RunPlan) -> Result<String> {
    let workloads = match &plan.workload {
        RunWorkload::Mixed(mixed) => mixed.labels().collect(),
        single => vec![single.name().to_owned()],
    };
    let kinds = Vec::from_iter(plan.fault_kinds());
    let choices = [
        ("nodes", plan.system.nodes().to_string()),
        ("workloads", workloads.join(", ")),
        ("faults", if kinds.is_empty() { "none".into() } else { kinds.join(", ") }),
        ("duration", format_time_ms(plan.expected_ms())),
    ];
    let lines = choices.iter().zip(planner.choose(plan.seed)?.1);
    let lines = lines.map(|((name, choice), why)| format!("{name:<10} {choice}\n{:11}{why}\n", ""));
    let upgrade = plan.upgrade.iter().map(|it| {
        let stages: Vec<String> = it.stages.iter().map(|stage| stage.name.to_string()).collect();
        format!(
            "{:<10} {}\n{:11}the upgrade variant `{}`\n",
            "stages",
            stages.join(", "),
            "",
            it.variant
        )
    });
    Ok(lines.chain(upgrade).collect())
}
