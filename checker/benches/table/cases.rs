//! Defines the histories of the benchmark table. `histgen` generates the same histories from the
//! same flags and seed.

use super::files::BenchFormat;
use super::simulate::{HistgenOptions, InjectedAnomaly};

/// A benchmark history with its time and memory goals.
pub(super) struct BenchCase {
    pub(super) name: &'static str,
    pub(super) flags: HistgenOptions,
    pub(super) format: BenchFormat,
    /// The unit of the file's times. An operation takes a millisecond on average.
    pub(super) tick_ns: u64,
    /// Goal for the wall time of the whole process, in milliseconds.
    pub(super) goal_ms: f64,
    /// Goal for the peak resident memory in MB, if there is one.
    pub(super) goal_mb: Option<u64>,
}

impl BenchCase {
    pub(super) fn is_fault_free(&self) -> bool {
        self.flags.fault == InjectedAnomaly::None
    }

    pub(super) fn goal_text(&self) -> String {
        let memory = self.goal_mb.map_or(String::new(), |goal_mb| format!(", {goal_mb} MB"));
        format!("{} ms{memory}", self.goal_ms)
    }
}

fn case(
    name: &'static str,
    flags: HistgenOptions,
    goal_ms: f64,
    goal_mb: Option<u64>,
) -> BenchCase {
    let flags = HistgenOptions { seed: 7, ..flags };
    BenchCase { name, flags, format: BenchFormat::Operations, tick_ns: 1, goal_ms, goal_mb }
}

/// Returns all benchmark cases in table order.
pub(super) fn cases() -> Vec<BenchCase> {
    let sized = |operations: f64, clients: usize| HistgenOptions {
        operations: operations as usize,
        clients,
        ..HistgenOptions::default()
    };
    let a = HistgenOptions {
        unknown: 0.001,
        // With fifty clients on one register, a lost or duplicated write is rarely observable, and
        // ten million operations are slow to generate.
        seeds: 1,
        ..sized(1e7, 50)
    };
    let with_cas = |flags: HistgenOptions| HistgenOptions { read: 0.4, cas: 0.3, ..flags };
    let with_five_values = |flags: HistgenOptions| HistgenOptions { domain: 5, ..flags };
    let faulty = |flags: HistgenOptions, fault: InjectedAnomaly| HistgenOptions { fault, ..flags };
    let d = HistgenOptions { unknown: 0.01, ..sized(1e4, 5) };
    let in_format = |name, format, goal_ms| BenchCase {
        format,
        ..case(name, HistgenOptions { keys: 100, ..sized(1e6, 10) }, goal_ms, None)
    };
    vec![
        case("A", a, 2_000.0, Some(1_229)),
        case("A-stale", faulty(a, InjectedAnomaly::Stale), 2_000.0, Some(1_229)),
        case("A-lost", faulty(a, InjectedAnomaly::Lost), 2_000.0, Some(1_229)),
        case("A-double", faulty(a, InjectedAnomaly::Double), 2_000.0, Some(1_229)),
        case("B", with_cas(HistgenOptions { unknown: 0.001, ..sized(1e6, 50) }), 350.0, None),
        case("C", sized(1e3, 20), 10.0, None),
        case("D", d, 30.0, None),
        case("D-stale", faulty(d, InjectedAnomaly::Stale), 30.0, None),
        case("E", with_five_values(sized(1e4, 50)), 300.0, Some(50)),
        case("F", with_five_values(with_cas(sized(1e4, 20))), 300.0, Some(50)),
        case("G", HistgenOptions { keys: 1_000, unknown: 0.01, ..sized(1e6, 50) }, 250.0, None),
        case("H", sized(1e5, 5), 30.0, None),
        case(
            "I",
            with_five_values(with_cas(HistgenOptions { unknown: 0.01, ..sized(1e3, 10) })),
            20.0,
            None,
        ),
        // Absent from the comparisons with other checkers: none of them decides a history a tenth
        // as long.
        case(
            "J",
            with_five_values(HistgenOptions { unknown: 0.01, ..sized(1e5, 20) }),
            10_000.0,
            None,
        ),
        in_format("native", BenchFormat::Native, 900.0),
        in_format("csv", BenchFormat::Csv, 1_800.0),
        in_format("edn", BenchFormat::Edn, 1_800.0),
        BenchCase { tick_ns: 1_000_000, ..in_format("native-ms", BenchFormat::Native, 1_200.0) },
        BenchCase { tick_ns: 1_000_000, ..in_format("csv-ms", BenchFormat::Csv, 2_400.0) },
    ]
}
