//! Servers that answer from a script: rare errors, and replies that no real server sends.

use std::sync::Mutex;

use WireProtocol::{Mysql, Postgres, Redis, S3};
use rand::RngExt;
use squall_workloads::{ClientFunction, ClientOperation, OperationArgument};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::support::seed::generator;

type ReplyScript = Vec<Vec<u8>>;

const SECRET: &str = "tangerine-47";

/// What a client did against a scripted server.
struct ScriptedExchange {
    result: RequestResult,
    /// Everything that the server received.
    received: String,
}

impl ScriptedExchange {
    fn outcome(&self) -> String {
        match &self.result.0 {
            ClientOutcome::Ok(_) => "ok".into(),
            ClientOutcome::Failed(error) => format!("failed {error}"),
            ClientOutcome::Unknown(error) => format!("unknown {error}"),
        }
    }
}

/// Accepts one connection, answers each request with the next reply, and then closes.
async fn serve(
    listener: &TcpListener,
    protocol: WireProtocol,
    script: ReplyScript,
    log: &Mutex<String>,
) {
    let mut stream = listener.accept().await.unwrap().0;
    for (index, reply) in script.into_iter().enumerate() {
        if index > 0 || protocol != Mysql {
            let mut request = [0; 8192];
            let length = stream.read(&mut request).await.unwrap_or(0);
            *log.lock().unwrap() += &String::from_utf8_lossy(&request[..length]);
        }
        let _ = stream.write_all(&reply).await;
    }
    let (_, mut rest) = (stream.shutdown().await, Vec::new());
    let _ = stream.read_to_end(&mut rest).await;
    *log.lock().unwrap() += &String::from_utf8_lossy(&rest);
}

async fn exchange(
    settings: ProtocolSettings,
    script: ReplyScript,
    request: &StoreRequest,
) -> ScriptedExchange {
    let (listener, log) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Mutex::default());
    let protocol = settings.protocol;
    let password = protocol.is_sql().then(|| SECRET.to_owned());
    let credentials = ServerCredentials { password, ..ServerCredentials::default() };
    let server = endpoint(listener.local_addr().unwrap(), &credentials);
    let client = async {
        send(&mut ProtocolClient::new(settings.into(), "c", ("n1", server)), request).await
    };
    let (result, ()) = tokio::join!(client, serve(&listener, protocol, script, &log));
    ScriptedExchange { result, received: log.into_inner().unwrap() }
}

fn postgres(messages: &[(char, &str)]) -> Vec<u8> {
    let encode = |(tag, body): &(char, &str)| {
        [&[*tag as u8][..], &(body.len() as u32 + 4).to_be_bytes(), body.as_bytes()].concat()
    };
    messages.iter().flat_map(encode).collect()
}

/// Returns the replies up to the `COMMIT` of two appends, and then `commit`.
fn postgres_script(commit: &[(char, &str)]) -> ReplyScript {
    let in_transaction = |tag| postgres(&[('C', tag), ('Z', "T")]);
    vec![
        postgres(&[('R', "\0\0\0\0"), ('S', "a\0b\0"), ('Z', "I")]),
        postgres(&[('C', "ROLLBACK\0"), ('Z', "I")]),
        in_transaction("BEGIN\0"),
        postgres(&[('D', "\0\x01\0\0\0\x017"), ('C', "INSERT 0 1\0"), ('Z', "T")]),
        in_transaction("INSERT 0 1\0"),
        postgres(&[commit, &[('Z', "I")]].concat()),
    ]
}

fn mysql(first_sequence: u8, packets: &[&[u8]]) -> Vec<u8> {
    let encode = |(sequence, body): (u8, &&[u8])| {
        [&(body.len() as u32).to_le_bytes()[..3], &[sequence], body].concat()
    };
    (first_sequence..=u8::MAX).zip(packets).flat_map(encode).collect()
}

fn mysql_greeting(plugin: &str) -> Vec<u8> {
    let fixed = b"\x0a8.0.0\0\x01\0\0\0aaaaaaaa\0\xff\xf7\x2d\x02\0\x08\0\x15\
                  \0\0\0\0\0\0\0\0\0\0bbbbbbbbbbbb\0";
    mysql(0, &[&[fixed, plugin.as_bytes(), b"\0"].concat()])
}

fn mysql_ok(is_in_transaction: bool) -> Vec<u8> {
    mysql(1, &[&[0, 1, 0, 2 | u8::from(is_in_transaction), 0, 0, 0]])
}

fn mysql_error(code: u16) -> Vec<u8> {
    mysql(1, &[&[&[0xff][..], &code.to_le_bytes(), b"#HY000no"].concat()])
}

/// Returns the replies up to `BEGIN`, and then `rest`.
fn mysql_script(rest: &[Vec<u8>]) -> ReplyScript {
    let login = [mysql_greeting("mysql_native_password"), mysql(2, &[&[0, 0, 0, 2, 0, 0, 0]])];
    [&login[..], &[mysql_ok(false), mysql_ok(false), mysql_ok(true)], rest].concat()
}

fn lines(replies: &[&str]) -> ReplyScript {
    replies.iter().map(|reply| (reply.replace('|', "\r\n") + "\r\n").into_bytes()).collect()
}

fn http(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

fn s3_error(status: u16, code: &str) -> Vec<u8> {
    http(status, &format!("<Error><Code>{code}</Code></Error>"))
}

fn write() -> StoreRequest {
    ClientOperation::write("k", 7).into()
}

#[tokio::test]
async fn a_postgres_commit_fails_only_if_the_server_guarantees_it() {
    let error = |code| format!("SERROR\0C{code}\0Mno\0\0");
    let cancelled = "SWARNING\0C01000\0Mcanceling wait for synchronous replication\0\0";
    for (commit, expected) in [
        (vec![('C', "COMMIT\0")], "ok"),
        (vec![('C', "ROLLBACK\0")], "failed"),
        (vec![('E', &*error("40001"))], "failed conflict"),
        (vec![('E', "C40001\0MOperation expired\0\0")], "unknown"),
        (vec![('E', &*error("23505"))], "failed"),
        (vec![('E', &*error("40003"))], "unknown"),
        (vec![('E', &*error("08P01"))], "unknown"),
        (vec![('E', &*error("57014"))], "unknown"),
        (vec![('C', "COMMIT\0"), ('E', &*error("40001"))], "unknown"),
        (vec![('N', cancelled), ('C', "COMMIT\0")], "unknown"),
        (vec![], "unknown"),
    ] {
        let seen = exchange(settings(Postgres), postgres_script(&commit), &two_appends("k")).await;
        assert!(seen.outcome().starts_with(expected), "{commit:?}: {}", seen.outcome());
    }
}

#[tokio::test]
async fn a_mysql_transaction_rolls_back_after_any_error_and_sends_nothing_more() {
    for code in [1213, 1205, 1020, 1180] {
        let script = mysql_script(&[mysql_error(code), mysql_ok(false)]);
        let seen = exchange(settings(Mysql), script, &two_appends("k")).await;
        assert!(seen.outcome().starts_with("failed"), "{}", seen.outcome());
        assert!(seen.received.ends_with("rollback") && !seen.received.contains("'kb'"), "{code}");
    }
    for (code, expected) in
        [(1213, "failed"), (3101, "failed"), (1180, "unknown"), (1205, "unknown")]
    {
        let script =
            mysql_script(&[mysql_ok(true), mysql_ok(true), mysql_error(code), mysql_ok(false)]);
        let seen = exchange(settings(Mysql), script, &two_appends("k")).await;
        assert!(seen.outcome().starts_with(expected), "{code}: {}", seen.outcome());
    }
    let seen = exchange(settings(Mysql), mysql_script(&[mysql_ok(false)]), &two_appends("k")).await;
    assert!(seen.outcome().starts_with("unknown"), "an implicit commit: {}", seen.outcome());
}

#[tokio::test]
async fn another_product_gets_no_credit_for_the_errors_of_the_one_it_imitates() {
    let deadlock = [mysql_ok(true), mysql_ok(true), mysql_error(1213), mysql_ok(false)];
    for (protocol, script, request) in [
        (Postgres, postgres_script(&[('E', "C40001\0Mno\0\0")]), two_appends("k")),
        (Mysql, mysql_script(&deadlock), two_appends("k")),
        (Redis, lines(&["-OOM no"]), write()),
    ] {
        for (is_other, expected) in [(false, "failed"), (true, "unknown")] {
            let settings = settings(protocol);
            settings.shared.is_other_product.store(is_other, Ordering::Relaxed);
            let outcome = exchange(settings, script.clone(), &request).await.outcome();
            assert!(outcome.starts_with(expected), "{protocol:?}: {outcome}");
        }
    }
}

#[tokio::test]
async fn a_login_that_must_bind_the_channel_accepts_no_other_method() {
    for first in ["\0\0\0\0", "\0\0\0\x03", "\0\0\0\x0aSCRAM-SHA-256\0\0"] {
        let settings = settings(Postgres);
        let settings = ProtocolSettings { binds_channel: true, allows_cleartext: true, ..settings };
        let seen = exchange(settings, vec![postgres(&[('R', first)])], &write()).await;
        assert!(seen.outcome().contains("no channel binding") && !seen.received.contains(SECRET));
    }
}

/// Sets up a bucket whose ETags are `first` in the probe, and then reads 7 with the ETag of 0.
async fn read_with_wrong_etag(first: &str) -> ObservedValue {
    let tagged = |etag: &str, body: &str| {
        let head = format!("HTTP/1.1 200 X\r\netag: \"{etag}\"\r\ncontent-length: {}", body.len());
        format!("{head}\r\n\r\n{body}").into_bytes()
    };
    let (listener, log) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Mutex::default());
    let server = endpoint(listener.local_addr().unwrap(), &ServerCredentials::default());
    let (settings, ok) = (Arc::new(settings(S3)), http(200, ""));
    let probe =
        vec![tagged(first, ""), tagged(first, "0"), listing_page(&[], None), ok.clone(), ok];
    let (done, ()) =
        tokio::join!(server.set_up(&settings, PATIENT), serve(&listener, S3, probe, &log));
    done.unwrap();
    let read = ClientOperation::read("k").into();
    let client =
        async { send(&mut ProtocolClient::new(settings, "c", ("n1", server)), &read).await };
    let served = serve(&listener, S3, vec![tagged(MD5_OF_ZERO, "7")], &log);
    match tokio::join!(client, served).0.0 {
        ClientOutcome::Ok(value) => value,
        other => panic!("{other:?}"),
    }
}

const MD5_OF_ZERO: &str = "cfcd208495d565ef66e7dff9f98764da";

#[tokio::test]
async fn an_etag_must_match_its_body_only_where_the_probe_saw_digests() {
    assert!(matches!(read_with_wrong_etag(MD5_OF_ZERO).await, ObservedValue::Foreign(_)));
    assert_eq!(read_with_wrong_etag("opaque").await, ObservedValue::Number(7));
}

#[tokio::test]
async fn a_clean_up_goes_on_after_an_error_and_is_retried() {
    let (listener, log) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Mutex::default());
    let server = endpoint(listener.local_addr().unwrap(), &ServerCredentials::default());
    let served = async {
        let both = listing_page(&[("k1", "e"), ("k2", "e")], None);
        serve(&listener, S3, vec![both, s3_error(503, "SlowDown"), http(204, "")], &log).await;
        serve(&listener, S3, vec![listing_page(&[("k1", "e")], None), http(204, "")], &log).await;
    };
    let settings = Arc::new(settings(S3));
    tokio::join!(server.clean_up(&settings, PATIENT), served).0.unwrap();
    assert_eq!(log.into_inner().unwrap().matches("DELETE").count(), 3);
}

#[tokio::test]
async fn a_small_reply_with_countless_values_is_an_error() {
    let columns = [&[&b"\xfc\0\x10"[..]][..], &[&b"x"[..]; 4096], &[b"\xfe\0\0\x02\0"]].concat();
    let packets = columns.into_iter().chain([&[0xfb; 4096][..]; 1100]).zip(1_u32..);
    let rows = packets.flat_map(|(packet, number)| mysql(number as u8, &[packet]));
    let seen = exchange(settings(Mysql), mysql_script(&[rows.collect()]), &two_appends("k")).await;
    assert!(seen.outcome().contains("256 MiB"), "{}", seen.outcome());
    let page = format!("<L><IsTruncated>false</IsTruncated>{}</L>", "<a/>".repeat(60_000));
    let seen = exchange(settings(S3), vec![http(200, &page)], &listing()).await;
    assert!(seen.outcome().contains("malformed-reply"), "{}", seen.outcome());
}

#[tokio::test]
async fn a_password_is_sent_in_clear_text_only_on_request() {
    let switch = mysql(2, &[b"\xfemysql_clear_password\0"]);
    for (protocol, script) in [
        (Postgres, vec![postgres(&[('R', "\0\0\0\x03")])]),
        (Mysql, vec![mysql_greeting("mysql_clear_password"), switch]),
    ] {
        for allows_cleartext in [false, true] {
            let settings = ProtocolSettings { allows_cleartext, ..settings(protocol) };
            let seen = exchange(settings, script.clone(), &write()).await;
            assert_eq!(seen.received.contains(SECRET), allows_cleartext, "{}", seen.outcome());
        }
    }
}

#[tokio::test]
async fn a_server_that_repeats_the_password_does_not_get_it_into_the_history() {
    let script = vec![postgres(&[('E', &format!("C28P01\0Mwrong: {SECRET}\0\0"))])];
    let outcome = exchange(settings(Postgres), script, &write()).await.outcome();
    assert!(outcome.ends_with("wrong: ***"), "{outcome}");
}

#[tokio::test]
async fn a_redis_write_fails_only_if_it_was_refused_before_it_ran() {
    for (request, wait, replies, expected) in [
        (write(), 0, &["-OOM no"][..], "failed"),
        (write(), 0, &["-MOVED 1 :7001"], "failed redirect: 127.0.0.1:7001"),
        (write(), 0, &["-MOVED 1 ::1:7001"], "failed redirect: [::1]:7001"),
        (write(), 0, &["-ERR anything"], "unknown"),
        (write(), 2, &["+OK", ":2"], "ok"),
        (write(), 2, &["+OK", ":1"], "unknown"),
        (write(), 2, &["+OK", "-READONLY now a replica"], "unknown"),
        (two_appends("k"), 0, &["+OK", "+QUEUED|+QUEUED|*2|:1|:1"], "ok"),
        (two_appends("k"), 0, &["+OK", "+QUEUED|+QUEUED|*-1"], "failed"),
        (
            two_appends("k"),
            0,
            &["+OK", "-MOVED 1 h:1|+QUEUED|-EXECABORT no"],
            "failed redirect: h:1",
        ),
        (two_appends("k"), 0, &["+OK", "+QUEUED|+QUEUED|*2|:1|-OOM no"], "unknown"),
        (write(), 0, &["-MOVED 10.0.0.2:7001"], "failed redirect: 10.0.0.2:7001"),
    ] {
        let seen =
            exchange(ProtocolSettings { wait, ..settings(Redis) }, lines(replies), &request).await;
        assert!(seen.outcome().starts_with(expected), "{replies:?}: {}", seen.outcome());
    }
}

#[tokio::test]
async fn a_number_acknowledges_set_only_if_the_server_never_says_ok() {
    for (says_ok, expected) in [(true, "unknown"), (false, "ok")] {
        let settings = settings(Redis);
        settings.shared.answers_set_with_ok.store(says_ok, std::sync::atomic::Ordering::Relaxed);
        let seen = exchange(settings, lines(&[":7"]), &ClientOperation::write("k", 1).into()).await;
        assert!(seen.outcome().starts_with(expected), "{}", seen.outcome());
    }
}

#[tokio::test]
async fn no_command_follows_a_refused_multi() {
    let seen = exchange(settings(Redis), lines(&["-NOPERM multi"]), &two_appends("k")).await;
    assert!(seen.outcome().starts_with("failed"), "{}", seen.outcome());
    assert!(seen.received.ends_with("MULTI\r\n"), "{}", seen.received);
}

#[tokio::test]
async fn a_redis_replica_answers_reads_only_on_request() {
    let read = ClientOperation::read("k").into();
    let cluster = || ProtocolSettings { has_several_nodes: true, ..settings(Redis) };
    for (replies, expected) in [
        ("*1|$5|slave|$1|7|*1|$6|master", "failed refused"),
        ("*1|$6|master|$1|7|*1|$5|slave", "failed refused"),
        ("*1|$6|master|$1|7|*1|$6|master", "ok"),
    ] {
        let seen = exchange(cluster(), lines(&[replies]), &read).await;
        assert!(seen.outcome().starts_with(expected), "{replies}: {}", seen.outcome());
        assert!(!seen.received.contains("MULTI"));
    }
    let allowed = ProtocolSettings { reads_replicas: true, ..cluster() };
    assert_eq!(exchange(allowed, lines(&["+OK", "$1|7"]), &read).await.outcome(), "ok");
}

#[tokio::test]
async fn a_request_that_follows_ask_is_announced() {
    let (listener, log) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Mutex::default());
    let server = endpoint(listener.local_addr().unwrap(), &ServerCredentials::default());
    let client = async {
        let mut client = ProtocolClient::new(settings(Redis).into(), "c", ("n1", server));
        for _ in 0..3 {
            send(&mut client, &write()).await;
        }
    };
    tokio::join!(
        client,
        serve(&listener, Redis, lines(&["-ASK 1 h:1", "+OK", "+OK", "+OK"]), &log)
    );
    let log = log.into_inner().unwrap();
    let commands: Vec<_> = log.lines().filter(|it| ["SET", "ASKING"].contains(it)).collect();
    assert_eq!(commands, ["SET", "ASKING", "SET", "SET"]);
}

#[tokio::test]
async fn a_conditional_put_is_a_mismatch_only_if_the_condition_was_false() {
    let cas = ClientOperation::new(ClientFunction::Cas, "k", OperationArgument::Pair(Some(1), 2));
    for (reply, expected) in [
        (http(200, ""), "ok"),
        (s3_error(412, "PreconditionFailed"), "failed mismatch"),
        (s3_error(404, "NoSuchKey"), "failed mismatch"),
        (s3_error(404, "NoSuchBucket"), "failed refused"),
        (s3_error(409, "ConditionalRequestConflict"), "failed conflict"),
        (s3_error(409, "OperationAborted"), "unknown"),
        (s3_error(500, "InternalError"), "unknown"),
        (s3_error(503, "SlowDown"), "unknown"),
    ] {
        let seen = exchange(settings(S3), vec![reply], &cas.clone().into()).await;
        assert!(seen.outcome().starts_with(expected), "{expected}: {}", seen.outcome());
        assert!(seen.received.contains("if-match: \"c4ca4238a0b923820dcc509a6f75849b\""));
    }
}

fn listing_page(objects: &[(&str, &str)], token: Option<&str>) -> Vec<u8> {
    let entry = |(key, etag): &(&str, &str)| {
        format!("<Contents><Key>squall-1-{key}</Key><ETag>&quot;{etag}&#34;</ETag></Contents>")
    };
    let next = token.map(|it| format!("<NextContinuationToken>{it}</NextContinuationToken>"));
    let (entries, more) = (objects.iter().map(entry).collect::<String>(), token.is_some());
    let next = next.unwrap_or_default();
    http(200, &format!("<L><IsTruncated>{more}</IsTruncated>{next}{entries}</L>"))
}

fn listing() -> StoreRequest {
    ClientTransaction::listing(["k1".into(), "k2".into()]).into()
}

#[tokio::test]
async fn a_listing_reads_all_pages_and_guesses_nothing() {
    let known = || {
        let settings = settings(S3);
        settings.shared.objects.learn("squall-1-k2", "e".into(), 5);
        settings
    };
    let first = listing_page(&[("k10", "x")], Some("a/b"));
    let seen =
        exchange(known(), vec![first.clone(), listing_page(&[("k2", "e")], None)], &listing())
            .await;
    assert_eq!(seen.result.1, [ObservedValue::Nothing, ObservedValue::Number(5)]);
    assert!(
        seen.received
            .contains("continuation-token=a%2Fb&list-type=2&max-keys=8&prefix=squall-1-k ")
    );
    let unwritten = vec![listing_page(&[("k1", &"0".repeat(32))], None)];
    let values = exchange(known(), unwritten, &listing()).await.result.1;
    assert!(matches!(values[0], ObservedValue::Foreign(_)), "{values:?}");
    for last in
        [listing_page(&[("k2", "new")], None), http(200, "<L><IsTruncated>false"), http(200, "")]
    {
        let seen = exchange(known(), vec![first.clone(), last], &listing()).await;
        assert!(seen.outcome().starts_with("failed"), "{}", seen.outcome());
    }
}

#[tokio::test]
async fn a_connection_that_timed_out_is_closed_and_only_a_commit_is_unknown() {
    for (n_replies, expected) in [(3, "Failed"), (4, "Unknown")] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = endpoint(listener.local_addr().unwrap(), &ServerCredentials::default());
        let mut client = ProtocolClient::new(settings(Postgres).into(), "c", ("n1", server));
        let mut script = postgres_script(&[]).into_iter();
        let log_in = async {
            let mut stream = listener.accept().await.unwrap().0;
            stream
                .write_all(&script.by_ref().take(n_replies).flatten().collect::<Vec<_>>())
                .await
                .unwrap();
            stream
        };
        // The replies are all there before the transaction begins, so only the last wait is long.
        let (connected, mut stream) = tokio::join!(client.connect(PATIENT), log_in);
        connected.unwrap();
        let transaction =
            ClientTransaction::new([ClientMicroOp::Write { key: "k".into(), value: 1 }]);
        let transaction = if n_replies == 3 { two_appends("k") } else { transaction.into() };
        let outcome = client.perform(&transaction, Duration::from_millis(50)).await.0;
        assert!(format!("{outcome:?}").starts_with(expected), "{outcome:?}");
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    }
}

#[tokio::test]
async fn a_huge_reply_is_an_error() {
    let endless = |head: &str| [head.as_bytes(), &vec![b'1'; 17 << 20]].concat();
    for (protocol, reply) in [
        (Postgres, b"R\x7f\xff\xff\xff".to_vec()),
        (Mysql, (0..2).flat_map(|it| mysql(it, &[&vec![10; 0xff_ffff]])).collect()),
        (Redis, b"$9999999999\r\n".to_vec()),
        (Redis, b"*9999999999\r\n".to_vec()),
        (Redis, b"*1\r\n".repeat(100_000)),
        (Redis, endless("+")),
        (S3, endless("HTTP/1.1 200 OK\r\ncontent-length: 99999999999\r\n\r\n")),
    ] {
        let outcome = exchange(settings(protocol), vec![reply], &write()).await.outcome();
        assert!(outcome.contains("malformed-reply"), "{protocol:?}: {outcome}");
    }
}

/// Returns a MySQL login in which the server sends `der` as its public key.
fn mysql_key_exchange(der: &[u8]) -> ReplyScript {
    use base64::Engine;
    let body = base64::engine::general_purpose::STANDARD.encode(der);
    let pem = format!("\x01-----BEGIN RSA PUBLIC KEY-----\n{body}\n-----END RSA PUBLIC KEY-----");
    vec![mysql_greeting("caching_sha2_password"), mysql(2, &[&[1, 4]]), mysql(4, &[pem.as_bytes()])]
}

#[tokio::test]
#[ignore = "a long sweep"]
async fn damaged_replies_never_cause_a_panic() {
    let eof: &[u8] = &[0xfe, 0, 0, 3, 0];
    let rows = mysql(1, &[&[1], b"column", eof, b"\x017", &[0xfb], eof]);
    let scram = vec![
        postgres(&[('R', "\0\0\0\x0aSCRAM-SHA-256\0\0")]),
        postgres(&[('R', "\0\0\0\x0br=a,s=QQ==,i=1")]),
    ];
    let valid = [
        (
            Postgres,
            postgres_script(&[('N', "SNOTICE\0Mx\0\0"), ('C', "COMMIT\0")]),
            two_appends("k"),
        ),
        (Postgres, scram, write()),
        (Mysql, mysql_script(&[rows, mysql_ok(true), mysql_error(1213)]), two_appends("k")),
        (Redis, lines(&["+OK", "+QUEUED|+QUEUED|*2|$1|7|*1|:1"]), two_appends("k")),
        (S3, vec![listing_page(&[("k1", "e")], None)], listing()),
    ];
    let key = [&[0x30, 0x81, 0x86, 2, 0x81, 0x80][..], &[0xc1; 0x80], &[2, 1, 3]].concat();
    let mut rng = generator(7, "damaged replies");
    let mut damage = |bytes: &mut Vec<u8>, reach: usize| {
        let at = rng.random_range(0..bytes.len().min(reach));
        bytes[at] = [0, 0x80, 0xff, rng.random()][rng.random_range(0..4)];
    };
    for round in 0..300 {
        for (protocol, script, request) in &valid {
            let mut script = script.clone();
            let last = round % script.len();
            damage(&mut script[last], usize::MAX);
            // The client may wait for the rest of a message, so the server closes after this one.
            script.truncate(last + 1);
            exchange(settings(*protocol), script, request).await;
        }
        let mut der = key.clone();
        damage(&mut der, 8);
        let seen = exchange(settings(Mysql), mysql_key_exchange(&der), &write()).await;
        assert!(seen.outcome().starts_with("failed") && !seen.received.contains(SECRET));
    }
}
