//! Implements `squall plan`, which prints the plan of a run without executing it.

use anyhow::Result;

use crate::exit;
use crate::options::plan::{PLAN_ARGUMENTS, PlanArgs, say_doubts};
use crate::options::program::ProgramArgs;
use crate::plan::Plan;
use crate::report::stdout;
use crate::seed::draw_seed;

/// What `squall plan` takes.
#[derive(Debug, clap::Args)]
pub(super) struct PrintArgs {
    #[command(flatten)]
    plan_args: PlanArgs,

    #[command(flatten)]
    program: ProgramArgs,

    /// Print the plan as TOML, which is easier to edit than JSON
    #[arg(long)]
    toml: bool,

    /// Print the JSON schema of plan files instead, for use in editors
    #[arg(long, conflicts_with_all = PLAN_ARGUMENTS)]
    schema: bool,
}

/// Prints the plan that `squall run` would execute, or the schema of all plans.
pub(super) fn print(args: &PrintArgs) -> Result<u8> {
    if args.schema {
        stdout::print(&Plan::schema());
        return Ok(exit::VALID);
    }
    let (as_toml, program, args) = (args.toml, &args.program, &args.plan_args);
    let seed = args.seed.map_or_else(draw_seed, Ok)?;
    let plan = args.plan(seed)?;
    program.of(&plan.system)?;
    args.say_length(&plan);
    args.say_short_faults(&plan);
    args.say_left_out(&plan);
    say_doubts(&plan);
    stdout::print(&if as_toml { plan.to_toml() } else { plan.to_json() });
    Ok(exit::VALID)
}
