//! Implements `squall serve`, a web interface to runs, campaigns, comparisons and release gates.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;

use crate::campaign::nights;
use crate::exit;
use crate::report::serve;
use crate::report::stdout;

/// What `squall serve` takes.
#[derive(Debug, clap::Args)]
pub(super) struct ServeArgs {
    /// Directory that contains the saved runs
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    /// Address and port to listen on. Unless this is a loopback address, other machines can read
    /// the runs
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7070")]
    listen: SocketAddr,
}

/// Serves the results directory over HTTP until Ctrl-C.
pub(super) fn serve(args: &ServeArgs) -> Result<u8> {
    let folder = args.out.display();
    if !args.out.is_dir() {
        stdout::note(&format!(
            "the directory {folder} does not exist yet; runs will appear as soon as they are \
             saved there"
        ));
    }
    serve::serve(&args.out, nights::html, args.listen, |address| {
        stdout::print(&format!("serving the runs in {folder} at http://{address}/\n"));
    })?;
    Ok(exit::VALID)
}
