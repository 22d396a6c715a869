//! Generates small histories from a store that is careless in a random way, and damages some.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::TestTransaction;

/// Maps the first write of a row to `[key, value, trail]`, or to null once it is deleted.
type SimulatedTable = BTreeMap<i64, Value>;

struct CarelessStore {
    rng: ChaCha8Rng,
    tables: Vec<SimulatedTable>,
    n_keys: i64,
    n_writes: i64,
    /// The percentages of reads and of writes that take a new snapshot, and of rows that a statement
    /// takes from some other snapshot.
    percents: [u32; 3],
    /// Whether an own write of a key hides the key's other rows, as in InnoDB.
    hides_keys: bool,
    /// Whether most statements insert or delete, and some inserts are refused for no reason.
    churns_keys: bool,
}

fn id(row: &Value) -> i64 {
    row[2][0].as_i64().unwrap()
}

impl CarelessStore {
    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    fn request(&mut self, kinds: &[&str]) -> Value {
        let kind = kinds[self.rng.random_range(0..kinds.len())];
        let (mut statement, low) = (json!({"f": kind}), self.rng.random_range(0..self.n_keys));
        let column = if self.chance(30) { "k" } else { "v" };
        match kind {
            "insert" | "upsert" => statement["k"] = low.into(),
            _ => statement["where"] = json!([column, low, low + self.rng.random_range(0..3)]),
        }
        if matches!(kind, "insert" | "upsert" | "update") {
            statement["v"] = self.rng.random_range(0..self.n_keys).into();
        }
        if matches!(kind, "insert" | "upsert" | "update" | "delete") {
            self.n_writes += 1;
            statement["w"] = self.n_writes.into();
        }
        statement
    }

    fn answer(&mut self, statement: &mut Value, snapshot: usize, own: &mut SimulatedTable) {
        let mut table = self.tables[snapshot].clone();
        let other = self.tables
            [self.rng.random_range(snapshot.saturating_sub(1)..self.tables.len())]
        .clone();
        table.extend(other.into_iter().filter(|_| self.chance(self.percents[2])));
        table.retain(|_, row| !self.hides_keys || own.values().all(|it| it[0] != row[0]));
        table.extend(own.clone());
        let bound = |end: usize| statement["where"][end].as_i64().or(statement["k"].as_i64());
        let column = usize::from(statement["where"][0] == "v");
        let mut rows: Vec<Value> = table.into_values().filter(|row| !row.is_null()).collect();
        rows.retain(|row| (bound(1)..=bound(2)).contains(&row[column].as_i64()));
        let kind = statement["f"].as_str().unwrap().to_owned();
        match &*kind {
            "insert" if self.churns_keys && self.n_writes > 3 && self.chance(25) => rows.clear(),
            "count" => return statement["n"] = rows.len().into(),
            "keys" => return statement["keys"] = rows.iter().map(|row| row[0].clone()).collect(),
            "insert" | "upsert" if rows.is_empty() => rows.push(json!([statement["k"], 0, []])),
            "insert" => rows.clear(),
            "upsert" => rows.truncate(1),
            _ => {}
        }
        for row in rows.iter_mut().filter(|_| !statement["v"].is_null()) {
            row[1] = statement["v"].clone();
            row[2].as_array_mut().unwrap().push(statement["w"].clone());
        }
        if !statement["w"].is_null() && self.chance(5) {
            statement["undone"] = true.into();
        } else if !statement["w"].is_null() {
            own.extend(
                rows.iter()
                    .map(|row| (id(row), if kind == "delete" { Value::Null } else { row.clone() })),
            );
        }
        statement["rows"] = rows.into();
    }

    fn transaction(&mut self, number: u64, is_last: bool) -> TestTransaction {
        let is_final = is_last && self.chance(40);
        let kinds: &[&str] = match number {
            0 => &["insert"],
            _ if is_final => &["select", "select", "keys", "count"],
            _ if self.churns_keys => &["select", "insert", "insert", "insert", "delete", "delete"],
            _ => &[
                "select", "select", "count", "keys", "insert", "upsert", "update", "update",
                "delete",
            ],
        };
        let latest = self.tables.len() - 1;
        let (mut snapshot, mut own) =
            (latest.saturating_sub(self.rng.random_range(0..3)), BTreeMap::new());
        let (mut statements, mut is_stale) = (Vec::new(), false);
        for _ in 0..self.rng.random_range(1..=3) {
            let mut statement = self.request(kinds);
            let is_write = !statement["w"].is_null();
            if !is_write && self.chance(self.percents[0]) {
                snapshot = self.rng.random_range(snapshot..=latest);
            }
            let source = if is_write && self.chance(self.percents[1]) { latest } else { snapshot };
            self.answer(&mut statement, source, &mut own);
            let mut written =
                statement["rows"].as_array().into_iter().flatten().filter(|_| is_write);
            is_stale |= written
                .any(|row| self.tables[source].get(&id(row)) != self.tables[latest].get(&id(row)));
            if is_final {
                statement["final"] = true.into();
            }
            statements.push(statement);
        }
        let (outcome, commits) = match self.rng.random_range(0..100) {
            _ if is_stale && self.chance(90) => ("fail", false),
            0..80 => ("ok", !self.chance(2)),
            80..95 => ("info", self.chance(50)),
            _ => ("fail", self.chance(10)),
        };
        if commits {
            self.tables.push(self.tables[latest].clone().into_iter().chain(own).collect());
        }
        let time = 30 + 10 * number;
        let (begin, end) =
            (time - self.rng.random_range(0..25), time + self.rng.random_range(0..5));
        TestTransaction { outcome, begin, end, statements }
    }

    fn damage(&mut self, transactions: &mut [TestTransaction]) {
        let mut all: Vec<&mut Value> =
            transactions.iter_mut().flat_map(|it| &mut it.statements).collect();
        let rows: Vec<Value> =
            all.iter().filter_map(|it| it["rows"].as_array()).flatten().cloned().collect();
        let (choice, number) = (self.rng.random_range(0..5), self.rng.random_range(0..4));
        let statement = all.swap_remove(self.rng.random_range(0..all.len()));
        if !statement["n"].is_null() {
            return statement["n"] = number.into();
        }
        let field = if statement["keys"].is_null() { "rows" } else { "keys" };
        let items = statement[field].as_array_mut().unwrap();
        match (choice, items.first_mut()) {
            (0 | 1, Some(_)) => drop(items.remove(0)),
            _ if field == "keys" => items.push(number.into()),
            (2, Some(row)) => row[self.rng.random_range(0..2)] = number.into(),
            (3, Some(row)) => row[2].as_array_mut().unwrap().insert(0, (number + 1).into()),
            _ => items.extend(rows.get(self.rng.random_range(0..rows.len().max(1))).cloned()),
        }
    }
}

/// Returns a history of up to `n_max` transactions.
pub(super) fn history(seed: u64, n_max: u64) -> Vec<TestTransaction> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let styles = [[0, 20, 0], [0, 0, 0], [100, 100, 0], [60, 90, 0], [50, 100, 30]];
    let (percents, n) = (styles[rng.random_range(0..styles.len())], rng.random_range(3..=n_max));
    let (n_keys, hides_keys) = (rng.random_range(2..=4), rng.random_bool(0.5));
    let churns_keys = seed % 3 == 2;
    let n_keys = if churns_keys { 2 } else { n_keys };
    let mut store = CarelessStore {
        rng,
        tables: vec![BTreeMap::new()],
        n_keys,
        n_writes: 0,
        percents,
        hides_keys,
        churns_keys,
    };
    let mut transactions: Vec<_> = (0..n).map(|it| store.transaction(it, it + 1 == n)).collect();
    if store.chance(25) {
        store.damage(&mut transactions);
    }
    transactions
}
