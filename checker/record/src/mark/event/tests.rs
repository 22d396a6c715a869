//! Pins the stored form of every event.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::HarnessEvent;

/// The `f` and the `value` of events, as histories store them.
const STORED: &str = r#"
phase {"name":"storm"}
phase {"name":"final","reads_since_ns":5}
ready {"node":"n1","at":"start","ok":false,"after_ms":3,"reason":"no","log_tail":["a"]}
exit {"node":"n1","expected":true,"status":"signal 9 (SIGKILL)"}
stall {"worst_ms":12}
counters {"node":"n1","counters":{"drops":1,"out_of_reach /tmp":2,"shared_out_of_reach /v":3}}
violation {"key":"k","operations":[1,2],"completed_ns":9}
not-checked-online {"reason":"too slow"}
trace-violation {"rule":"trace T14","is_liveness":true,"message":"no leader","evidence":["a"]}
frozen {"node":"n1","ok":true,"init_pid":7,"duration_us":80}
clock-watch {"node":"n1","monotonic_offset_s":0,"n_past":0,"n_calls":4,"n_unreached":0}
end {"reason":"harness-error","detail":"full"}
results-disk-full true
distortion {"since_ns":0,"reason":"why"}
checkpoint {"purpose":"stage","paused_ns":1,"began_ns":2,"ended_ns":3,"unread":0,"lost":1}
upgrade {"event":"planned","variant":"calm","stages":["old"],"first_fault":4}
upgrade {"event":"outage","node":"n1","role":"","was_leader":true,"served_ms":null,"limit_ms":5}
planned-faults [{"id":1}]
planned-operations [{"client":0}]
episode-step {"id":1}
step {"line":2,"step":"kill L","nodes":["n1"],"error":"why"}
step {"line":3,"step":"read x expect 1 or refused","nodes":["n2"],"response":{"result":"refused","value":null,"message":"no","is_answer":true,"operation":[1,20]},"expected":[{"value":1},{"outcome":"refused"}]}
missed-trigger {"fault":1,"trigger":"an fsync"}
unfinished-script true
left-out-workload {"workload":"queue","reason":"why"}
fault-scope {"id":3,"role":"db","cut_from":["proxy"]}
fault-repeat {"fault":"flush","probe":{"ok":true}}
round {"fault":1,"number":2,"began_ns":3,"majority":["n1","n2"],"restarted":"n1","node":"n2","leads":true,"cut":"counted","packets":2,"acknowledged":0,"branch":3,"stopped":9,"ok":true}
may-need-operator {"fault":1}
power-loss {"node":"n1","files":[{"path":"a","bytes":1,"age_ms":2,"lost_name":false}],"scratch":[["b",3]]}
unmoved-deadline {"node":"n1","call":"timerfd_settime"}
not-rejoined ["n2"]
crash-report {"node":"n1","began_ns":1,"context":"exit","crash":{"key":"k","error":"panic"}}
service-restart {"service":"service-1","why":"exit status 1","name":null,"said":"bye"}
logged-never {"node":"n1","expression":"FATAL","line":"FATAL x","may_end":true}
logged-leader {"node":"n1","term":2}
without-sandbox true
no-peer-traffic {"may_have_contact":false}
overlap {"resource":"the file /tmp/log"}
outside-write {"node":"n1","path":"/tmp/log"}
dropped-keys {"node":"n1","cause":"volatile-eviction","keys":2,"since_ns":1}
leader-watch {"takes_over_ms":null,"described":true}
leader-claim {"node":"n1","leads":true}
leader-claim {"node":"n1","leads":false,"group":"g"}
service-probe {"node":"n1","began_ns":1,"reply":"silent","error":"timeout"}
write-probe {"node":"n1","began_ns":1,"reply":"served"}
nodes-that-need-not-serve ["n1"]
nodes-without-clients ["n1"]
session {"process":3,"continues":null}
listing {"reads":[[1,20],[2,21]]}
redirect {"operation":[1,20],"from":"n1","to":"n2"}
redirected-read {"node":"n4","to":"n1"}
response-form {"id":0,"request":"write","example":"OK","count":1,"meaning":"ok","basis":"guessed"}
guess {"operation":[1,20],"form":0}
inferred-rules {"value":"/v"}
client-note "text"
client-shortage {"process":1}
client-crash {"process":1}
assertion {"source":"n1","message":"m","kind":"always","condition":null}
assertions-lost {"source":"n1","reason":"why"}
assertions-omitted {"limit":100}
drivers-begin {}
driver-exit {"command":"check","source":"check","seed":1,"ending":"exited","code":1,"said":"invalid"}
driver-activity {"has_printed":true,"has_heard":false,"is_refused":false}
stack-trace {"source":"driver 1","error":"e"}
test-commands {"commands":["a/b"]}
test-skipped {"test":"a/b","reason":"why"}
"#;

fn stored_events() -> Vec<(String, Value)> {
    let parse = |line: &str| {
        let (name, value) = line.split_once(' ').expect("a line has a name and a value");
        (name.to_owned(), serde_json::from_str(value).expect("the value is JSON"))
    };
    STORED.trim().lines().map(parse).collect()
}

#[test]
fn every_event_is_written_as_it_was_read() {
    let mut names = BTreeSet::new();
    for (name, value) in stored_events() {
        let event = HarnessEvent::parse(&name, &value).unwrap_or_else(|it| panic!("{name}: {it}"));
        assert!(!matches!(event, HarnessEvent::Other { .. }), "{name} is not known");
        assert_eq!(event.to_name_and_value(), (name.clone(), value));
        names.insert(name);
    }
    let missing = Vec::from_iter(HarnessEvent::NAMES.iter().filter(|it| !names.contains(**it)));
    assert!(missing.is_empty(), "add these events to `STORED`: {missing:?}");
}

#[test]
fn a_known_name_with_a_wrong_value_is_an_error() {
    for (name, value) in stored_events() {
        // Flags have no content, and the harness reads the entries of a plan.
        if value != true && name != "episode-step" {
            assert!(HarnessEvent::parse(&name, &json!(7)).is_err(), "{name}");
        }
    }
}

#[test]
fn an_unknown_event_is_kept_whole() {
    for name in ["other", "weather"] {
        let event = HarnessEvent::parse(name, &json!({"rain": 1})).unwrap();
        assert_eq!(event, HarnessEvent::Other { name: name.into(), value: json!({"rain": 1}) });
        assert_eq!(event.to_name_and_value(), (name.into(), json!({"rain": 1})));
    }
}

#[test]
fn fields_that_earlier_releases_lacked_are_optional() {
    for (name, value) in [
        ("service-restart", json!({"service": "service-1", "why": "exit status 1"})),
        ("leader-watch", json!({"takes_over_ms": 5})),
        ("driver-activity", json!({"has_printed": true, "has_heard": true})),
    ] {
        assert!(HarnessEvent::parse(name, &value).is_ok(), "{name}");
    }
}
