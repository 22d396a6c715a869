//! Runs each fault and each workload against the simplest stores that it exists to catch, and against
//! a correct one. Most are `tests/data/control_store.py` with different switches.
//!
//! A control names its fault or workload, and leaves the seed and other options at their defaults.

#![expect(clippy::print_stderr, reason = "a long table reports each control as it ends")]

mod applications;
mod default_runs;
mod descriptors;
mod faults;
mod members;
mod pairs;
mod recovery;
mod stops;
mod workloads;

use std::fs;
use std::sync::Mutex;

use crate::common::{CapturedOutput, Squall, exit_code, is_long, require_python};
use crate::modes::run_in_both_modes;

/// How many controls run at once. Many spend most of their time waiting for the recovery bound.
const JOBS: usize = 3;

/// Writes the store with these `switches`, and with `fields` in its cluster file.
pub(crate) fn write_store(squall: &Squall, switches: &str, fields: &str) {
    require_python();
    let write = |name, text: &str| fs::write(squall.dir().join(name), text).expect("a test file");
    write("store.py", include_str!("../data/control_store.py"));
    let run = format!("exec python3 -S $FILES/store.py node $IP $PEERS {switches}");
    let client = "python3 -S $FILES/store.py client";
    write("store.toml", &format!("port = 7000\nrun = '{run}'\nclient = '{client}'\n{fields}"));
}

fn run_control(squall: &Squall, switches: &str, fields: &str, options: &str) -> CapturedOutput {
    write_store(squall, switches, fields);
    let seed = rand::random::<u32>();
    let args = format!("run store.toml --seed {seed} {options}");
    run_in_both_modes(squall, &Vec::from_iter(args.split_whitespace()))
}

/// Returns a complaint unless the run has the exit `code`, and prints `text`.
fn expect(output: &CapturedOutput, code: i32, text: &str) -> Result<(), String> {
    let printed = Vec::from_iter(output.stdout.split_whitespace()).join(" ");
    match exit_code(output) == code && printed.contains(text) {
        true => Ok(()),
        false => Err(format!("expected {code} and `{text}`, got {}", output.text())),
    }
}

/// Tries all named `controls`, and reports all that fail. `SQUALL_CONTROLS` selects those whose names
/// contain it. A short night tries every seventh.
fn try_all<T: Send>(controls: Vec<(String, T)>, run: impl Fn(T) -> Result<(), String> + Sync) {
    let wanted = std::env::var("SQUALL_CONTROLS").ok();
    let chosen =
        controls.into_iter().filter(|it| wanted.as_ref().is_none_or(|name| it.0.contains(name)));
    let queue = Mutex::new(chosen.step_by(if is_long() || wanted.is_some() { 1 } else { 7 }));
    let failures = Mutex::new(Vec::new());
    let next = || queue.lock().expect("no panic").next();
    std::thread::scope(|scope| {
        for _ in 0..JOBS {
            scope.spawn(|| {
                while let Some((name, control)) = next() {
                    let result = run(control);
                    eprintln!("{name}: {}", result.as_ref().err().map_or("ok", String::as_str));
                    failures.lock().expect("no panic").extend(result.err().map(|_| name));
                }
            });
        }
    });
    assert_eq!(failures.into_inner().expect("no panic"), [""; 0]);
}
