//! The services that Maelstrom offers its nodes: `lin-kv`, `seq-kv`, `lww-kv` and `lin-tso`.
//!
//! They run in the first node's bridge and persist every change in that node's directory. All are
//! linearizable, which also satisfies the weaker guarantees of `seq-kv` and `lww-kv`.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::error_body;
use crate::support::codec;

/// The services' write-ahead log, in the node's directory.
const LOG_FILE: &str = "maelstrom-services.jsonl";

const SERVICE_NAMES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

pub(super) fn is_service(name: &str) -> bool {
    SERVICE_NAMES.contains(&name)
}

pub(super) struct MaelstromServices {
    /// Stored values, keyed by the service name and the key's JSON text.
    values: HashMap<String, Value>,
    log: File,
}

impl MaelstromServices {
    /// Starts the services, and restores their stored values by replaying the write-ahead log if
    /// there is one.
    pub(super) fn open() -> Result<MaelstromServices> {
        let mut values = HashMap::new();
        if let Ok(file) = File::open(LOG_FILE) {
            // Skip unparsable lines: a crash may have truncated the last one.
            for line in BufReader::new(file).lines().map_while(Result::ok) {
                if let Ok((key, value)) = serde_json::from_str::<(String, Value)>(&line) {
                    values.insert(key, value);
                }
            }
        }
        let log = File::options().create(true).append(true).open(LOG_FILE);
        Ok(MaelstromServices {
            values,
            log: log.context("cannot open the log file of the Maelstrom services")?,
        })
    }

    /// Handles a request to `service` and returns the reply body.
    pub(super) fn handle_request(&mut self, service: &str, body: &Value) -> Result<Value> {
        let key = format!("{service} {}", body["key"]);
        let current = self.values.get(&key);
        let (value, answer) = match (body["type"].as_str().unwrap_or_default(), current) {
            ("read", Some(value)) => return Ok(json!({ "type": "read_ok", "value": value })),
            ("read", None) => return Ok(error_body(20, "key does not exist")),
            ("write", _) => (body["value"].clone(), "write_ok"),
            ("cas", Some(value)) if *value == body["from"] => (body["to"].clone(), "cas_ok"),
            ("cas", Some(value)) => {
                return Ok(error_body(22, &format!("expected {}, but had {value}", body["from"])));
            }
            ("cas", None) if body["create_if_not_exists"] == true => (body["to"].clone(), "cas_ok"),
            ("cas", None) => return Ok(error_body(20, "key does not exist")),
            ("ts", _) => {
                let next = current.and_then(Value::as_u64).unwrap_or(0) + 1;
                self.persist(key, next.into())?;
                return Ok(json!({ "type": "ts_ok", "ts": next }));
            }
            (other, _) => {
                return Ok(error_body(10, &format!("{service} does not support `{other}`")));
            }
        };
        self.persist(key, value)?;
        Ok(json!({ "type": answer }))
    }

    fn persist(&mut self, key: String, value: Value) -> Result<()> {
        let line = codec::to_json(&(&key, &value));
        self.log.write_all(format!("{line}\n").as_bytes())?;
        self.log.sync_data()?;
        self.values.insert(key, value);
        Ok(())
    }
}
