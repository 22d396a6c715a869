//! Implements `squall pack`, which archives a run in one file for replay on another machine.

use std::path::PathBuf;

use anyhow::Result;

use crate::exact;
use crate::exit::{self, usage};
use crate::options::history_file;
use crate::pack;
use crate::report::stdout;
use crate::results::CheckInput;

/// Arguments of `squall pack`.
#[derive(Debug, clap::Args)]
pub(super) struct PackArgs {
    /// Run directory; `latest` is the most recent run
    #[arg(value_name = "RUN")]
    run: PathBuf,

    /// Archive to write [default: the name of the run, followed by `.tar.gz`]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,
}

/// Archives a run directory, except for the nodes' data and the packet captures.
pub(super) fn run_pack(args: &PackArgs) -> Result<u8> {
    let input = history_file::resolve_input(&args.run, &args.out)?;
    let CheckInput::Folder(dir) = &input else {
        let message = format!("{} is not a run directory", args.run.display());
        return Err(usage(
            message,
            "a history file needs no packing: pass it directly to `squall replay`",
        ));
    };
    for (path, what) in [(dir.plan(), "plan.json"), (dir.verdict(), "verdict.json")] {
        if !path.is_file() {
            stdout::print_note(&format!("this run has no {what}; packing the remaining files"));
        }
    }
    let run = dir.display_path();
    let name = run.file_name().unwrap_or_default().display().to_string();
    let to = args.to.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let bytes = exact::with_snapshot_in_run_dir(dir, &args.out, || pack::pack(dir, &to))?;
    stdout::print(&format!("{}: {} kB\n", to.display(), bytes.div_ceil(1_000)));
    stdout::print_note(&format!(
        "to replay the run on another machine, copy the archive there and run `squall replay {}`",
        to.display()
    ));
    Ok(exit::VALID)
}
