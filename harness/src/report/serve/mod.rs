//! Implements `squall serve`, an HTTP server for browsing a results directory.
//!
//! The server is read-only and never uses a URL as a file path: runs are looked up in the directory
//! listing, and files in a fixed allowlist. [`runs`] indexes the runs, and [`routes`] handles
//! requests.

mod jobs;
mod listing;
mod query;
mod routes;
mod runs;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::fs::File;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;

use crate::results::RunDirectory;
use crate::support::exit::usage;

pub(super) use self::routes::RUN_FILES;
use self::routes::ResultsSite;

/// The parts of the site that the caller supplies, so that this module depends on neither campaigns
/// nor archives.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SiteSources {
    /// Renders the page of failures across all campaigns in a directory, if it has any.
    pub(crate) trends_page: fn(&Path) -> Result<Option<String>>,
    pub(crate) archive: fn(&RunDirectory) -> Result<File>,
}

/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the runs in `dir` until the process exits. `on_ready` receives the bound address.
pub(crate) fn serve(
    dir: &Path,
    sources: SiteSources,
    listen: SocketAddr,
    on_ready: impl FnOnce(SocketAddr),
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the server")?;
    runtime.block_on(async {
        let listener = TcpListener::bind(listen).await.map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => usage(
                format!("the address {listen} is already in use"),
                format!(
                    "choose another port, or use `--listen {}:0` to pick a free one",
                    listen.ip()
                ),
            ),
            _ => anyhow::Error::new(error).context(format!("cannot listen on {listen}")),
        })?;
        let address = listener.local_addr().context("cannot determine the listening address")?;
        let site = Arc::new(ResultsSite::new(dir, sources, address));
        site.warm_cache();
        on_ready(address);
        loop {
            // A client that has already disconnected must not stop the server.
            let Ok((stream, _)) = listener.accept().await else { continue };
            let site = site.clone();
            tokio::spawn(async move {
                let service = service_fn(move |request| {
                    let site = site.clone();
                    async move { Ok::<_, Infallible>(site.response(&request).await) }
                });
                // A connection error affects only that client, which notices it anyway.
                let _ = http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(REQUEST_TIMEOUT)
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            });
        }
    })
}
