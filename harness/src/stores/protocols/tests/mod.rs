//! Tests the built-in clients against scripted servers, and against real ones behind a proxy.

mod cuts;
mod query_plans;
#[path = "../../../../tests/common/requirements.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with the end-to-end tests")]
mod requirements;
mod scripted;
#[path = "../../../../tests/common/servers.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with the end-to-end tests")]
mod servers;

use squall_workloads::{ClientMicroOp, ClientOutcome, ClientTransaction, RequestResult};

use super::*;

/// Long enough that no test depends on it.
const PATIENT: Duration = Duration::from_secs(60);

fn settings(protocol: WireProtocol) -> ProtocolSettings {
    ProtocolSettings {
        protocol,
        user: None,
        database: (protocol != WireProtocol::Redis).then(|| "test".into()),
        region: "us-east-1".into(),
        tls: None,
        allows_cleartext: false,
        run_id: Some("1".into()),
        live: None,
        binds_channel: false,
        isolation: SqlIsolation::Serializable,
        session: Vec::new(),
        has_several_nodes: false,
        reads_replicas: false,
        wait: 0,
        wait_aof: (0, 0),
        lease_ms: None,
        shared: SharedClientState::default(),
    }
}

fn endpoint(address: SocketAddr, credentials: &ServerCredentials) -> ServerEndpoint {
    ServerEndpoint { address, host: address.ip().to_string(), credentials: credentials.clone() }
}

async fn send(client: &mut ProtocolClient, request: &StoreRequest) -> RequestResult {
    match client.connect(PATIENT).await {
        Ok(()) => client.perform(request, PATIENT).await,
        Err(error) => (ClientOutcome::Failed(error), Vec::new()),
    }
}

/// Returns a transaction that appends 7 to two lists.
fn two_appends(key: &str) -> StoreRequest {
    let append = |suffix| ClientMicroOp::Append { key: format!("{key}{suffix}").into(), value: 7 };
    ClientTransaction::new([append("a"), append("b")]).into()
}
