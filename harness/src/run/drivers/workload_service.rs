//! Records the end of a service whose own process is the workload.

use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use squall_checker::history::driver_events::{
    DRIVER_SOURCE_PREFIX, DriverCommand, DriverEnding, DriverExit,
};
use squall_checker::history::mark::HarnessEvent;

use super::execution::{DriverContext, NOT_EXECUTABLE_CODES};
use super::output::HiddenErrors;
use super::process::STOP_GRACE;
use crate::run::cluster::NodeCluster;
use crate::run::crashes::CrashScanner;
use crate::stores::cluster_file::ClusterService;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until `service` exits, or stops it when `stop` completes.
pub(super) async fn supervise_workload(
    (cluster, service): (Arc<NodeCluster>, ClusterService),
    context: &DriverContext,
    stop: impl Future<Output = ()>,
) -> DriverExit {
    let ClusterService { name, id, .. } = service;
    let exited = async {
        while cluster.is_running(&id) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! { () = exited => {}, () = stop => {} }
    let is_stopped = cluster.is_running(&id);
    let mut n_lines_before_stop = 0;
    cluster.read_log(&id, |_| n_lines_before_stop += 1);
    cluster.stop_service(&id, STOP_GRACE).await;
    let killed = 128 + Signal::SIGKILL as i32;
    let code = cluster.exit_code(&id).unwrap_or(killed);
    let ending = match code {
        _ if is_stopped => DriverEnding::Stopped,
        _ if code == killed => DriverEnding::Killed,
        _ if NOT_EXECUTABLE_CODES.contains(&code) => DriverEnding::NotStarted,
        _ => DriverEnding::Exited,
    };
    let source = format!("{DRIVER_SOURCE_PREFIX}{name}");
    let mut scanner = CrashScanner::default();
    let mut reports = Vec::new();
    // The scanner takes the lines after the stop for one nanosecond later than the others.
    let seen_ns = context.history.clock().now_ns();
    let mut n_lines = 0;
    cluster.read_log(&id, |line| {
        let is_after_stop = is_stopped && n_lines >= n_lines_before_stop;
        reports.extend(scanner.read_line(seen_ns + u64::from(is_after_stop), line));
        n_lines += 1;
    });
    reports.extend(scanner.finish());
    let mut exit = DriverExit::new(DriverCommand::Run, source, 0, ending, code);
    if is_stopped || code == 0 {
        context.record_hidden_errors(
            HiddenErrors::from_reports(&reports, Some(seen_ns + 1)),
            &mut exit,
        );
    } else {
        exit.output = cluster.log_tail(&id);
        exit.crash = Some(scanner.explain_exit(code, seen_ns).identity);
    }
    exit.service = Some(name);
    context.history.record(HarnessEvent::DriverExit(exit.clone()));
    exit
}
