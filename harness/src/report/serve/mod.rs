//! `squall serve`: the runs of a folder in a browser.
//!
//! Only GET, and no path is taken from the address: a run is looked up among those that the folder
//! has, a file among those that a run may have. [`runs`] knows the runs, [`answer`] what each
//! address shows, [`download`] a run as one file.

mod answer;
mod download;
mod jobs;
mod query;
mod runs;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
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

use crate::exit::usage;

pub(super) use self::answer::FILES;
use self::answer::Site;

/// Makes the page of all nights in a folder; none if there are no nights. Many runs are no matter of this
/// module, so its caller knows how.
pub(crate) type NightsPage = fn(&Path) -> Result<Option<String>>;

/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the runs in this folder until the process ends. `ready` hears the address.
pub(crate) fn serve(
    folder: &Path,
    nights: NightsPage,
    listen: SocketAddr,
    ready: impl FnOnce(SocketAddr),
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
        let site = Arc::new(Site::of(folder, nights, address));
        site.prepare();
        ready(address);
        loop {
            // A client that is gone again is no reason to end.
            let Ok((stream, _)) = listener.accept().await else { continue };
            let site = site.clone();
            tokio::spawn(async move {
                let answer = service_fn(move |request| {
                    let site = site.clone();
                    async move { Ok::<_, Infallible>(site.answer(&request).await) }
                });
                // What goes wrong with one connection, its client sees.
                let _ = http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(REQUEST_TIMEOUT)
                    .serve_connection(TokioIo::new(stream), answer)
                    .await;
            });
        }
    })
}
