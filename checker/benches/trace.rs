//! Benchmarks reading and checking Raft traces: `cargo bench -p squall-checker --bench trace`. The
//! goal is a million events per second per core.

use std::fmt::Write;
use std::hint::black_box;

use divan::Bencher;
use divan::counter::{BytesCount, ItemsCount};
use squall_checker::trace::raft::RaftRules;
use squall_checker::trace::{NodeTraces, TraceCheckRunInfo};

fn main() {
    divan::main();
}

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Number of log entries in the generated run. Each produces about 25 events.
const ENTRIES: u64 = 40_000;

/// Builds the trace text of one node.
struct BenchTraceBuilder {
    name: &'static str,
    text: String,
    seq: u64,
    stamp: u64,
}

impl BenchTraceBuilder {
    fn write_event(&mut self, stamp: u64, rest: &str) {
        self.stamp = stamp;
        let BenchTraceBuilder { name, seq, .. } = self;
        writeln!(
            self.text,
            r#"{{"node":"{name}","incarnation":1,"seq":{seq},"mono_ns":{},"lamport":{},{rest}}}"#,
            1_000_000_000 + stamp * 1_000,
            (1u64 << 32) + stamp
        )
        .expect("a text can grow");
        self.seq += 1;
    }
}

/// Generates the traces of a correct three-node run, as pairs of node name and text. Each entry is
/// appended, replicated, synced, committed, applied and acknowledged; every fourth is also read.
fn generate_traces() -> Vec<(String, String)> {
    let mut nodes =
        NODES.map(|name| BenchTraceBuilder { name, text: String::new(), seq: 0, stamp: 0 });
    for node in &mut nodes {
        let name = node.name;
        node.write_event(1, &format!(
            r#""kind":"raft_start","member":"{name}","term":0,"vote":null,"base":[0,0],"last":[0,0],"commit":0,"applied":0,"state_hash":"0000000000000000","members":["n1","n2","n3"],"voters":["n1","n2","n3"],"voters_old":null,"learners":[],"reads":"read-index","sessions":true,"election_ms":150,"heartbeat_ms":30,"snapshot_every":1000,"mono_offset_ns":0"#
        ));
        node.write_event(2, r#""kind":"hard","term":1,"vote":"n1""#);
    }
    nodes[0].write_event(3, r#""kind":"role","role":"leader","term":1,"last":[0,0]"#);
    for index in 1..=ENTRIES {
        write_entry_events(&mut nodes, index);
    }
    nodes.map(|node| (node.name.to_owned(), node.text)).into()
}

fn write_entry_events(nodes: &mut [BenchTraceBuilder; 3], index: u64) {
    let stamp = 20 * index;
    let hash = index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let client = format!(r#""client":"c{}","sequence":{index},"session":1"#, index % 64);
    let append = format!(
        r#""kind":"append","index":{index},"term":1,"digest":"{hash:016x}","entry":"command",{client}"#
    );
    let fsync = format!(r#""kind":"fsync","upto":{index},"term_at":1"#);
    let apply = format!(
        r#""kind":"apply","index":{index},"term_at":1,"digest":"{hash:016x}","state_hash":"{:016x}",{client},"effect":true"#,
        !hash
    );
    nodes[0].write_event(stamp, &append);
    for (peer, at) in [("n2", stamp + 1), ("n3", stamp + 2)] {
        let id = format!("n1/1/{}", (1u64 << 32) + at);
        let before = index - 1;
        nodes[0].write_event(
            at,
            &format!(
                r#""kind":"send","to":"{peer}","id":"{id}","m":"append","term":1,"prev":[{before},1],"last":[{index},1],"commit":{before}"#
            ),
        );
    }
    nodes[0].write_event(stamp + 3, &fsync);
    for (follower, sent) in [(1, stamp + 1), (2, stamp + 2)] {
        let id = format!("n1/1/{}", (1u64 << 32) + sent);
        let name = nodes[follower].name;
        nodes[follower].write_event(
            stamp + 4,
            &format!(r#""kind":"receive","from":"n1","id":"{id}","m":"append","term":1"#),
        );
        if index > 1 {
            nodes[follower].write_event(
                stamp + 4,
                &format!(
                    r#""kind":"commit","to":{},"term_at":1,"by":"leader","term":1"#,
                    index - 1
                ),
            );
        }
        nodes[follower].write_event(stamp + 5, &append);
        nodes[follower].write_event(stamp + 6, &fsync);
        let id = format!("{name}/1/{}", (1u64 << 32) + stamp + 7);
        nodes[follower].write_event(
            stamp + 7,
            &format!(r#""kind":"send","to":"n1","id":"{id}","m":"append_reply","term":1,"last":[{index},1],"ok":true"#),
        );
        nodes[0].write_event(
            stamp + 8,
            &format!(r#""kind":"receive","from":"{name}","id":"{id}","m":"append_reply","term":1"#),
        );
        if index > 1 {
            let hash = (index - 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let before =
                format!(r#""client":"c{}","sequence":{},"session":1"#, (index - 1) % 64, index - 1);
            nodes[follower].write_event(
                stamp + 9,
                &format!(
                    r#""kind":"apply","index":{},"term_at":1,"digest":"{hash:016x}","state_hash":"{:016x}",{before},"effect":true"#,
                    index - 1,
                    !hash
                ),
            );
        }
    }
    nodes[0].write_event(
        stamp + 9,
        &format!(r#""kind":"commit","to":{index},"term_at":1,"by":"count","term":1"#),
    );
    nodes[0].write_event(stamp + 9, &apply);
    nodes[0].write_event(
        stamp + 10,
        &format!(r#""kind":"ack",{client},"index":{index},"term_at":1,"digest":"{hash:016x}","outcome":"ok","f":"put""#),
    );
    if index.is_multiple_of(4) {
        nodes[0].write_event(stamp + 11, &format!(
            r#""kind":"read","client":"c1","sequence":{index},"key":"k1","index":{index},"applied":{index},"basis":"read-index","begun_ns":{},"term":1"#,
            1_000_000_000 + stamp * 1_000
        ));
    }
}

/// Parses in-memory traces and evaluates every rule.
#[divan::bench(sample_count = 5)]
fn from_bytes_to_verdict(bencher: Bencher<'_, '_>) {
    let texts = generate_traces();
    let n_events = texts.iter().map(|(_, text)| text.lines().count()).sum::<usize>();
    let n_bytes = texts.iter().map(|(_, text)| text.len()).sum::<usize>();
    let sources = || texts.iter().map(|(node, text)| (node.clone(), Ok(text.as_bytes())));
    let conditions = TraceCheckRunInfo { settled: true, ..TraceCheckRunInfo::default() };
    let traces = NodeTraces::read(sources());
    assert_eq!(traces.raft().map(RaftRules::n_events), Some(n_events as u64));
    assert_eq!(traces.check(&conditions), [], "the run is correct");
    bencher
        .counter(ItemsCount::new(n_events))
        .counter(BytesCount::new(n_bytes))
        .bench_local(|| black_box(NodeTraces::read(sources()).check(&conditions)));
}
