//! Sets up logging: everything goes to a file in the run directory, and warnings also to stderr.

use std::fs::OpenOptions;
use std::path::Path;

use anyhow::{Context, Result};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Initialises logging for a node, at level INFO and above, to stderr.
pub(crate) fn to_stderr() {
    tracing_subscriber::registry()
        .with(
            tracing_subscriber::fmt::layer()
                .with_ansi(false)
                .with_writer(std::io::stderr)
                .with_filter(LevelFilter::INFO),
        )
        .init();
}

/// Initialises logging for a run: DEBUG and above to `path`, warnings also to stderr.
///
/// # Errors
/// If the file cannot be opened.
pub(crate) fn to_file(path: &Path) -> Result<()> {
    let file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .with_context(|| format!("cannot open the log file {}", path.display()))?;
    let file = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_writer(std::sync::Mutex::new(file))
        // At DEBUG, the HTTP/2 library logs every frame.
        .with_filter(
            Targets::new().with_default(LevelFilter::DEBUG).with_target("h2", LevelFilter::WARN),
        );
    let terminal = tracing_subscriber::fmt::layer()
        .without_time()
        .with_ansi(anstream::AutoStream::choice(&std::io::stderr()) != anstream::ColorChoice::Never)
        .with_writer(std::io::stderr)
        .with_filter(LevelFilter::WARN);
    tracing_subscriber::registry().with(file).with(terminal).init();
    Ok(())
}
