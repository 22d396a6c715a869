//! The `squall-node` binary, which is equivalent to `squall node`.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use clap::Parser;
use squall_node::cli::{self, RunNodeCommand};

/// A node of Squall's own stores.
#[derive(Parser)]
#[command(name = "squall-node", version)]
struct NodeCli {
    #[command(flatten)]
    command: RunNodeCommand,
}

fn main() -> ExitCode {
    let program = NodeCli::parse();
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .init();
    match cli::run(&program.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let code = error.exit_code();
            // If stderr is closed, the error cannot be reported anywhere.
            let _ = writeln!(std::io::stderr(), "error: {:#}", anyhow::Error::from(error));
            ExitCode::from(code)
        }
    }
}
