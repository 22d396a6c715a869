//! How Squall identifies the program under test.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::earlier_files::small_redis;
use crate::readme::run;

/// Writes a start script that erases `data` whatever its arguments, by a relative and an absolute path.
const WRITE_SCRIPT: &str = r#"mkdir data && touch data/mine && cat >start <<END && chmod +x start
#!/bin/sh
rm -rf data "$PWD/data"
[ "\$1" = --version ] && exec echo store 1.2
cd "\$HOME" && exec python3 -u "\$FILES/store.py"
END"#;

#[test]
fn asking_a_start_script_for_its_version_deletes_nothing() {
    let Some(squall) = small_redis("run = './start'\nusual.nodes = 1") else { return };
    let written = Command::new("sh").args(["-c", WRITE_SCRIPT]).current_dir(squall.dir()).status();
    assert!(written.unwrap().success());
    run(&squall, "plan --upgrade-from ./start", 0);
    if !crate::common::has_sandbox() {
        assert!(squall.dir().join("data/mine").exists());
        return crate::common::skip("only the sandbox keeps a node from erasing files");
    }
    run(&squall, "run --program ./start --faults none --time 2s --workload register", 0);
    assert!(squall.dir().join("data/mine").exists());
    let program = fs::read_to_string(squall.latest().join("program.json")).unwrap();
    let program: Value = serde_json::from_str(&program).unwrap();
    assert_eq!(program["version"], "store 1.2");
    assert!(program["starts"]["script"].as_str().unwrap().ends_with("/store.py"), "{program}");
}
