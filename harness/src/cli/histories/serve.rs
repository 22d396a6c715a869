//! Implements `squall serve`, a web interface to runs, campaigns, comparisons and release gates.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;

use crate::jobs::trends;
use crate::report::serve::{self, SiteSources};
use crate::support::console::stdout;
use crate::support::exit;

/// Arguments of `squall serve`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ServeArgs {
    /// Directory that contains the saved runs
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Address and port to listen on. Unless this is a loopback address, other machines can read
    /// the runs
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7070")]
    listen: SocketAddr,
}

/// Serves the results directory over HTTP until Ctrl-C.
pub(in crate::cli) fn run_serve(args: &ServeArgs) -> Result<u8> {
    let dir = args.out.display();
    if !args.out.is_dir() {
        stdout::print_note(&format!(
            "the directory {dir} does not exist yet; runs will appear as soon as they are \
             saved there"
        ));
    }
    let sources = SiteSources {
        trends_page: trends::render_trend_page,
        archive: super::pack::default_archive,
    };
    serve::serve(&args.out, sources, args.listen, |address| {
        stdout::print(&format!("serving the runs in {dir} at http://{address}/\n"));
    })?;
    Ok(exit::VALID)
}
