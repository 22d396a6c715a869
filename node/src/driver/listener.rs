//! The accept loop for connections from clients and peers.

use std::rc::Rc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::client;
use super::shared::DriverState;
use crate::message::PeerMessage;

/// Maximum number of open connections, each of which buffers at most one partial frame. Further
/// connections wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 1024;

/// Delay after a failed accept. The usual cause is a lack of descriptors, which takes time to
/// clear.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections and serves each in its own task. Never returns.
pub(super) async fn accept_connections<M: PeerMessage>(
    listener: TcpListener,
    shared: Rc<DriverState<M>>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, _)) => {
                    connections.spawn_local(client::serve_connection(Rc::clone(&shared), socket));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}
