//! A proxy cuts the connection before and inside every message of a write, and the client's outcome
//! must agree with what the real server did.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;

use squall_workloads::{ClientFunction, ClientOperation, OperationArgument};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::servers::{PASSWORD, ServerKind, TestServer, USER};
use super::*;

/// The proxy forwards everything until the client has logged in.
const UNARMED: usize = usize::MAX;

/// Returns the length of the first message in `bytes`. A message of Redis or HTTP is a line.
fn message_length(protocol: WireProtocol, bytes: &[u8]) -> usize {
    let length = match (protocol, bytes) {
        (WireProtocol::Postgres, &[_, a, b, c, d, ..]) => 1 + u32::from_be_bytes([a, b, c, d]),
        (WireProtocol::Mysql, &[a, b, c, _, ..]) => 4 + u32::from_le_bytes([a, b, c, 0]),
        _ => bytes.iter().position(|byte| *byte == b'\n').map_or(u32::MAX, |at| at as u32 + 1),
    };
    bytes.len().min(length as usize)
}

/// Relays one connection, and cuts it after `halves` half messages. Returns whether it was cut. It
/// returns once the server has closed its side, and so has done all that it will do.
async fn relay(
    listener: &TcpListener,
    (protocol, server): (WireProtocol, SocketAddr),
    halves: &AtomicUsize,
) -> bool {
    let (mut client, mut server) =
        (listener.accept().await.unwrap().0, TcpStream::connect(server).await.unwrap());
    let (mut request, mut reply) = ([0; 8192], [0; 8192]);
    let is_cut = loop {
        let (bytes, to) = tokio::select! {
            length = client.read(&mut request) => (&request[..length.unwrap_or(0)], &mut server),
            length = server.read(&mut reply) => (&reply[..length.unwrap_or(0)], &mut client),
        };
        if bytes.is_empty() {
            break false;
        }
        let (mut left, mut end) = (halves.load(Ordering::Relaxed), 0);
        while left != UNARMED && left > 0 && end < bytes.len() {
            let length = message_length(protocol, &bytes[end..]);
            end += if left == 1 { length / 2 } else { length };
            left = left.saturating_sub(2);
        }
        let end = if left == UNARMED { bytes.len() } else { end };
        halves.store(left, Ordering::Relaxed);
        if to.write_all(&bytes[..end]).await.is_err() || end < bytes.len() {
            break true;
        }
    };
    drop(client);
    let _ = server.shutdown().await;
    let _ = server.read_to_end(&mut Vec::new()).await;
    is_cut
}

/// Returns a write of the given kind, a request that reads its effect, and that effect.
fn write_and_read(kind: &str, key: &str) -> (StoreRequest, StoreRequest, ObservedValue) {
    let operation = |f, argument| StoreRequest::from(ClientOperation::new(f, key, argument));
    let read = ClientOperation::read(key).into();
    match kind {
        "write" => (ClientOperation::write(key, 7).into(), read, ObservedValue::Number(7)),
        "cas" => {
            let cas = operation(ClientFunction::Cas, OperationArgument::Pair(None, 7));
            (cas, read, ObservedValue::Number(7))
        }
        "transfer" => {
            let keys = [format!("{key}a").into(), format!("{key}b").into()];
            let read = ClientTransaction::read_balances(keys.clone(), 7);
            let [from, to] = keys;
            (
                ClientTransaction::transfer(from, to, 0, 7).into(),
                read.into(),
                ObservedValue::Number(7),
            )
        }
        _ => {
            let read = |suffix| ClientMicroOp::ReadList { key: format!("{key}{suffix}").into() };
            let read = ClientTransaction::new([read("a"), read("b")]).into();
            (two_appends(key), read, ObservedValue::List(vec![7]))
        }
    }
}

async fn cut_every_message(kind: ServerKind, protocol: WireProtocol, writes: &[&str]) {
    let Some(server) = TestServer::start(kind) else { return };
    let is_s3 = protocol == WireProtocol::S3;
    let settings = Arc::new(ProtocolSettings { user: Some(USER.into()), ..settings(protocol) });
    let credentials = ServerCredentials {
        password: Some(PASSWORD.into()),
        access_key: is_s3.then(|| USER.into()),
        session_token: None,
    };
    let direct = endpoint(server.address, &credentials);
    direct.set_up(&settings, PATIENT).await.unwrap();
    let new_client = |endpoint| ProtocolClient::new(Arc::clone(&settings), "c", ("n1", endpoint));
    let (mut reader, listener) =
        (new_client(direct), TcpListener::bind("127.0.0.1:0").await.unwrap());
    for kind in writes {
        let mut seen = BTreeSet::new();
        for cut in 0.. {
            let (write, read, effect) = write_and_read(kind, &format!("{kind}{cut}"));
            let halves = AtomicUsize::new(UNARMED);
            let attempt = async {
                let mut client = new_client(endpoint(listener.local_addr().unwrap(), &credentials));
                client.connect(PATIENT).await.unwrap();
                halves.store(cut, Ordering::Relaxed);
                client.perform(&write, PATIENT).await.0
            };
            let (outcome, is_cut) =
                tokio::join!(attempt, relay(&listener, (protocol, server.address), &halves));
            let (ClientOutcome::Ok(value), mut values) = send(&mut reader, &read).await else {
                panic!("cannot read after {kind}, cut {cut}");
            };
            values.extend(values.is_empty().then_some(value));
            let is_applied = values[0] == effect;
            assert!(values.iter().all(|it| *it == values[0]), "{kind}, cut {cut}: {values:?}");
            let name = match &outcome {
                ClientOutcome::Ok(_) => "ok",
                ClientOutcome::Failed(_) => "failed",
                ClientOutcome::Unknown(_) => "unknown",
            };
            assert_ne!(
                name,
                if is_applied { "failed" } else { "ok" },
                "{kind}, cut {cut}: {outcome:?}"
            );
            seen.insert((name, is_applied));
            if !is_cut {
                break;
            }
        }
        let mut expected = BTreeSet::from([("ok", true), ("unknown", false), ("unknown", true)]);
        let has_several_steps = match *kind {
            "append" => protocol.is_sql(),
            "cas" => protocol == WireProtocol::Redis,
            kind => kind == "transfer",
        };
        expected.extend(has_several_steps.then_some(("failed", false)));
        assert_eq!(seen, expected, "{kind}");
    }
}

const ALL_WRITES: [&str; 4] = ["write", "cas", "append", "transfer"];

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn outcomes_agree_with_postgres_wherever_the_connection_is_cut() {
    cut_every_message(ServerKind::Postgres, WireProtocol::Postgres, &ALL_WRITES).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn outcomes_agree_with_mariadb_wherever_the_connection_is_cut() {
    cut_every_message(ServerKind::Mariadb, WireProtocol::Mysql, &ALL_WRITES).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn outcomes_agree_with_redis_wherever_the_connection_is_cut() {
    cut_every_message(ServerKind::Redis, WireProtocol::Redis, &ALL_WRITES).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn outcomes_agree_with_minio_wherever_the_connection_is_cut() {
    cut_every_message(ServerKind::Minio, WireProtocol::S3, &ALL_WRITES[..2]).await;
}
