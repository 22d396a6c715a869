//! Finds out which protocol a port speaks, after a login got no usable answer.

use std::net::SocketAddr;
use std::time::Duration;

use super::transport::BufferedTransport;
use super::{ProtocolSettings, within};
use crate::support::server_url::WireProtocol;

const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// PostgreSQL's `SSLRequest`, which a server answers with one letter.
const POSTGRES_PROBE: &[u8] = &[0, 0, 0, 8, 4, 210, 22, 47];

/// A command for Redis, a bad request for an HTTP server, and a bad record for a TLS server.
const TEXT_PROBE: &[u8] = b"PING\r\n\r\n";

/// Returns the first bytes that the server sends after `probe`.
async fn first_reply(address: SocketAddr, probe: &[u8]) -> Vec<u8> {
    let exchange = async {
        let mut transport = BufferedTransport::connect(address).await?;
        transport.output.extend_from_slice(probe);
        transport.send().await?;
        transport.receive().await?;
        Ok(transport.input.to_vec())
    };
    within(PROBE_TIMEOUT, Box::pin(exchange)).await.unwrap_or_default()
}

async fn identify(address: SocketAddr) -> Option<WireProtocol> {
    for probe in [TEXT_PROBE, POSTGRES_PROBE] {
        match first_reply(address, probe).await[..] {
            [_, _, 0, 0, 10, ..] => return Some(WireProtocol::Mysql),
            [b'S' | b'N'] => return Some(WireProtocol::Postgres),
            [b'+' | b'-', ..] => return Some(WireProtocol::Redis),
            [b'H', b'T', b'T', b'P', ..] => return Some(WireProtocol::S3),
            _ => {}
        }
    }
    None
}

/// Returns the cause and the fix if the server at `address` does not speak the expected protocol.
pub(in crate::stores) async fn explain_wrong_protocol(
    settings: &ProtocolSettings,
    address: SocketAddr,
) -> Option<(String, String)> {
    let expected = settings.protocol.name();
    let found = match identify(address).await {
        Some(found) if found == settings.protocol => {
            let expects_handshake = settings.tls.is_some() && !found.is_sql();
            let cause = "the server does not offer TLS on this port".to_owned();
            return expects_handshake.then(|| (cause, "set `tls=off`".into()));
        }
        Some(found) => found,
        None => {
            let may_need_tls = settings.tls.is_none() && !settings.protocol.is_sql();
            let tls = if may_need_tls { "; if the port expects TLS, set `tls=verify`" } else { "" };
            let cause = format!("the server does not answer in the {expected} protocol");
            return Some((cause, format!("check the port{tls}")));
        }
    };
    let spoken = if found == WireProtocol::S3 { "HTTP" } else { found.name() };
    Some((
        format!("the server speaks {spoken}, not {expected}"),
        format!("check the port, or use the protocol `{}`", found.name()),
    ))
}
