//! Runs all clients on one dedicated thread with its own async runtime.
//!
//! An operation's completion is timestamped when its client is next polled after the reply. On a
//! shared runtime, that would wait for the nemesis, log copying or probes, and with two workers one
//! must first wake the other. One thread is enough: it records over a million operations per second
//! (`harness/benches/recorder.rs`), ten times what any store under test serves on one machine.

use std::future::Future;
use std::io;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::support::tasks::BoxedTask;

/// A thread that runs client tasks. Dropping it cancels the tasks that are still running.
///
/// Start it from within the clients' network namespace: a thread inherits its parent's namespace,
/// and sockets belong to the namespace of the thread that creates them.
pub struct ClientThread {
    runtime: Handle,
    shutdown: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl ClientThread {
    /// Starts the thread and its runtime.
    ///
    /// # Errors
    /// If the system has run out of threads or file descriptors.
    pub fn start() -> io::Result<ClientThread> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let clients = runtime.handle().clone();
        let (end, ended) = oneshot::channel::<()>();
        let thread = std::thread::Builder::new().name("clients".into()).spawn(move || {
            // Runs until the sender is dropped.
            let _ = runtime.block_on(ended);
        })?;
        Ok(ClientThread { runtime: clients, shutdown: Some(end), thread: Some(thread) })
    }

    pub(super) fn handle(&self) -> Handle {
        self.runtime.clone()
    }

    /// Spawns `client` on this thread. The handle can be awaited from any runtime.
    pub fn spawn<T: Send + 'static>(
        &self,
        client: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let client: BoxedTask<T> = Box::pin(client);
        self.runtime.spawn(client)
    }
}

impl Drop for ClientThread {
    fn drop(&mut self) {
        drop(self.shutdown.take());
        if let Some(thread) = self.thread.take() {
            // A client's panic has already been reported through its own join handle.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::ClientThread;

    #[test]
    fn runs_clients_on_a_thread_of_their_own() {
        let clients = ClientThread::start().expect("a thread can be started");
        let name = clients.spawn(async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            std::thread::current().name().map(str::to_owned)
        });
        let awaiting =
            tokio::runtime::Builder::new_current_thread().build().expect("a runtime can be built");
        assert_eq!(awaiting.block_on(name).expect("it does not panic").as_deref(), Some("clients"));
    }

    #[test]
    fn cancels_what_still_runs_when_it_ends() {
        let clients = ClientThread::start().expect("a thread can be started");
        let endless = clients.spawn(std::future::pending::<()>());
        drop(clients);
        let awaiting =
            tokio::runtime::Builder::new_current_thread().build().expect("a runtime can be built");
        assert!(awaiting.block_on(endless).expect_err("it never ends").is_cancelled());
    }
}
