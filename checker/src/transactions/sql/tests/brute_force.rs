//! Decides the levels by their definitions: it tries every order of commits and every choice of
//! snapshots, and executes the statements. It shares no code with the checker or the verifier.

use serde_json::{Value, json};

use super::TestTransaction;

#[derive(Debug, Clone, PartialEq)]
struct OracleRow {
    key: i64,
    value: i64,
    trail: Vec<i64>,
    is_deleted: bool,
}

/// Every row that was ever inserted, in its latest version.
type OracleTable = Vec<OracleRow>;

struct SqlOracle<'a> {
    isolation: &'a str,
    is_real_time: bool,
}

pub(super) fn holds(transactions: &[TestTransaction], level: &str) -> bool {
    let isolation = level.trim_start_matches("strong-");
    let rest: Vec<&TestTransaction> =
        transactions.iter().filter(|it| it.outcome != "fail").collect();
    SqlOracle { isolation, is_real_time: isolation != level }.extend(&[], &[Vec::new()], &rest)
}

fn is_final(transaction: &TestTransaction) -> bool {
    transaction.statements.iter().any(|it| it["final"] == true)
}

fn selects(statement: &Value, row: &OracleRow) -> bool {
    let tested = if statement["where"][0] == "v" { row.value } else { row.key };
    let bound = |end: usize| statement["where"][end].as_i64().or(statement["k"].as_i64()).unwrap();
    !row.is_deleted && bound(1) <= tested && tested <= bound(2)
}

fn version<'a>(table: &'a OracleTable, row: &OracleRow) -> Option<&'a OracleRow> {
    table.iter().find(|it| it.trail[0] == row.trail[0])
}

fn store(table: &mut OracleTable, row: OracleRow) {
    table.retain(|it| it.trail[0] != row.trail[0]);
    table.push(row);
}

fn sorted(items: impl Iterator<Item = Value>) -> Vec<String> {
    let mut items: Vec<String> = items.map(|it| it.to_string()).collect();
    items.sort();
    items
}

/// Executes `statement` on the rows that it `found`. If that gives its answer, returns the rows that
/// it wrote.
fn execute(statement: &Value, found: &[&OracleRow]) -> Option<Vec<OracleRow>> {
    let number = |name: &str| statement[name].as_i64().unwrap();
    let kind = statement["f"].as_str().unwrap();
    let changed = |row: &&OracleRow| OracleRow {
        value: if kind == "delete" { row.value } else { number("v") },
        trail: [&row.trail[..], &[number("w")]].concat(),
        is_deleted: kind == "delete",
        ..**row
    };
    let written = match (kind, found) {
        ("count", _) => return (number("n") == found.len() as i64).then(Vec::new),
        ("keys", _) => {
            let keys = sorted(statement["keys"].as_array()?.iter().cloned());
            return (keys == sorted(found.iter().map(|it| it.key.into()))).then(Vec::new);
        }
        ("insert" | "upsert", []) => {
            let trail = vec![number("w")];
            vec![OracleRow { key: number("k"), value: number("v"), trail, is_deleted: false }]
        }
        ("upsert", [_, _, ..]) => return None,
        ("select" | "insert", _) => Vec::new(),
        _ => found.iter().map(changed).collect(),
    };
    let returned: Vec<&OracleRow> =
        if matches!(kind, "select" | "delete") { found.to_vec() } else { written.iter().collect() };
    let returned = sorted(returned.iter().map(|it| json!([it.key, it.value, it.trail])));
    (returned == sorted(statement["rows"].as_array()?.iter().cloned())).then_some(written)
}

/// Returns whether each row of a statement that was rolled back is new, or follows from a version
/// that one of the `committed` transactions wrote.
fn undone_rows_were_written(committed: &[&TestTransaction]) -> bool {
    let statements = || committed.iter().flat_map(|it| &it.statements);
    let rows = |statement: &Value| statement["rows"].as_array().cloned().unwrap_or_default();
    let writes = statements().filter(|it| it["undone"] != true && !it["v"].is_null());
    let written: Vec<Value> = writes.flat_map(rows).collect();
    statements().filter(|it| it["undone"] == true).all(|undone| {
        let after = |before: &Value| match undone["v"].is_null() {
            true => before.clone(),
            false => {
                let trail = [before[2].as_array().unwrap(), &[undone["w"].clone()][..]].concat();
                json!([before[0], undone["v"], trail])
            }
        };
        let new = json!([undone["k"], 0, []]);
        rows(undone).iter().all(|row| written.iter().chain([&new]).any(|it| after(it) == *row))
    })
}

impl SqlOracle<'_> {
    fn precedes(&self, first: &TestTransaction, second: &TestTransaction) -> bool {
        (self.is_real_time || is_final(second)) && first.outcome == "ok" && first.end < second.begin
    }

    /// `tables[i]` is the table after the first `i` of the commits that are `done`.
    fn extend(
        &self,
        done: &[&TestTransaction],
        tables: &[OracleTable],
        rest: &[&TestTransaction],
    ) -> bool {
        let commits_next = |index: usize| {
            let next = rest[index];
            if rest.iter().any(|other| self.precedes(other, next)) {
                return false;
            }
            let mut others = rest.to_vec();
            others.remove(index);
            self.commit(next, done, tables).is_some_and(|table| {
                self.extend(&[done, &[next]].concat(), &[tables, &[table]].concat(), &others)
            })
        };
        rest.iter().all(|it| it.outcome == "info") && undone_rows_were_written(done)
            || (0..rest.len()).any(commits_next)
    }

    fn commit(
        &self,
        transaction: &TestTransaction,
        done: &[&TestTransaction],
        tables: &[OracleTable],
    ) -> Option<OracleTable> {
        let oldest =
            done.iter().rposition(|it| self.precedes(it, transaction)).map_or(0, |it| it + 1);
        let latest = tables.len() - 1;
        let first = if matches!(self.isolation, "si" | "statement") { oldest } else { latest };
        let own = (first..=latest)
            .find_map(|snapshot| self.run(transaction, snapshot, (done, tables)))?;
        let mut table = tables[latest].clone();
        own.into_iter().for_each(|row| store(&mut table, row));
        let live = || table.iter().filter(|it| !it.is_deleted);
        live().all(|row| live().filter(|it| it.key == row.key).count() == 1).then(|| table.clone())
    }

    /// Returns the rows that `transaction` writes, if it can start with this snapshot.
    fn run(
        &self,
        transaction: &TestTransaction,
        mut snapshot: usize,
        (done, tables): (&[&TestTransaction], &[OracleTable]),
    ) -> Option<OracleTable> {
        let (mut own, latest) = (OracleTable::new(), tables.len() - 1);
        for statement in &transaction.statements {
            let mut table = tables[latest].clone();
            own.iter().for_each(|row| store(&mut table, row.clone()));
            table.retain(|row| statement["k"] == row.key);
            if statement["f"] == "insert" && statement["rows"] == json!([]) {
                self.may_refuse(statement, transaction, snapshot, (done, tables), &own)
                    .then_some(())?;
            }
            if statement["undone"] == true {
                continue;
            }
            let inserts = statement["k"].is_number() && statement["rows"][0][2][1].is_null();
            if inserts && statement["rows"] != json!([]) && table.iter().any(|it| !it.is_deleted) {
                return None;
            }
            if self.isolation == "statement"
                && statement["w"].is_number()
                && statement["k"].is_null()
            {
                let is_skipped = |row: &OracleRow| {
                    let mut returned = statement["rows"].as_array().unwrap().iter();
                    selects(statement, row)
                        && tables[snapshot..].iter().all(|table| version(table, row) == Some(row))
                        && own.iter().all(|it| it.key != row.key)
                        && returned.all(|it| it[2][0] != row.trail[0])
                };
                (!tables[snapshot].iter().any(is_skipped)).then_some(())?;
            }
            let source = match (self.isolation, statement["w"].is_null()) {
                ("pl-2" | "rr", true) => {
                    self.reads_each_row(statement, transaction, (done, tables), &own)
                        .then_some(())?;
                    continue;
                }
                ("statement", true) => {
                    let fits = |it: &usize| self.answer(statement, &tables[*it], &own).is_some();
                    snapshot = (snapshot..=latest).find(fits)?;
                    tables[snapshot].clone()
                }
                ("si", _) => tables[snapshot].clone(),
                _ => tables[latest].clone(),
            };
            for row in self.answer(statement, &source, &own)? {
                let is_current = version(&source, &row) == version(&tables[latest], &row);
                (is_current || version(&own, &row).is_some()).then_some(())?;
                store(&mut own, row);
            }
        }
        Some(own)
    }

    /// Tries every moment at which `insert` can have found its key taken.
    fn may_refuse(
        &self,
        insert: &Value,
        transaction: &TestTransaction,
        snapshot: usize,
        (done, tables): (&[&TestTransaction], &[OracleTable]),
        own: &OracleTable,
    ) -> bool {
        if own.iter().any(|row| insert["k"] == row.key) {
            return own.iter().any(|row| selects(insert, row));
        }
        let has_snapshot = matches!(self.isolation, "si" | "statement") && insert["undone"] != true;
        let is_long_gone = |row: &OracleRow| {
            let is_deleted =
                |table: &OracleTable| version(table, row).is_some_and(|it| it.is_deleted);
            let deleter = tables.iter().position(is_deleted).map(|it| done[it - 1]);
            self.isolation != "pl-2" && deleter.is_some_and(|it| self.precedes(it, transaction))
        };
        let mut rows = tables[if has_snapshot { snapshot } else { 0 }..].iter().flatten();
        rows.any(|row| selects(insert, row) && !is_long_gone(row))
    }

    /// Tries every way in which a read without a snapshot can see each row, or leave it out.
    fn reads_each_row(
        &self,
        statement: &Value,
        reader: &TestTransaction,
        (done, tables): (&[&TestTransaction], &[OracleTable]),
        own: &OracleTable,
    ) -> bool {
        let latest = &tables[tables.len() - 1];
        let mut outcomes: Vec<Vec<&OracleRow>> =
            vec![own.iter().filter(|it| selects(statement, it)).collect()];
        for row in latest.iter().filter(|it| version(own, it).is_none()) {
            // A final read sees the row no earlier than its last acknowledged write.
            let is_acknowledged = |it: &usize| {
                is_final(reader)
                    && done[*it].outcome == "ok"
                    && done[*it].end < reader.begin
                    && version(&tables[*it], row) != version(&tables[*it + 1], row)
            };
            let since = (0..done.len()).rfind(is_acknowledged).map_or(0, |it| it + 1);
            let seen = |table| version(table, row).filter(|it| selects(statement, it));
            let mut choices: Vec<Option<&OracleRow>> = tables[since..].iter().map(seen).collect();
            let is_protected = self.isolation == "rr" && statement["f"] != "count";
            choices.retain(|it| !is_protected || it.is_none_or(|it| it == row));
            choices.dedup();
            let with_each = |rows: &Vec<_>| {
                choices.iter().map(|it| [rows, it.as_slice()].concat()).collect::<Vec<_>>()
            };
            outcomes = outcomes.iter().flat_map(with_each).collect();
        }
        outcomes.iter().any(|rows| execute(statement, rows).is_some())
    }

    /// Tries every set of rows that `statement` may find in `source` and in its `own` writes.
    fn answer(
        &self,
        statement: &Value,
        source: &OracleTable,
        own: &OracleTable,
    ) -> Option<Vec<OracleRow>> {
        let (is_read, has_key) = (statement["w"].is_null(), !statement["k"].is_null());
        let is_exact = match self.isolation {
            "ser" => true,
            "si" => !has_key,
            "statement" => is_read,
            _ => false,
        };
        let mine = || own.iter().filter(|it| selects(statement, it));
        // An insert may be refused for a row that no snapshot has.
        if !is_exact && statement["f"] == "insert" && statement["rows"] == json!([]) {
            return Some(Vec::new());
        }
        let (mut must, mut may): (Vec<&OracleRow>, Vec<&OracleRow>) =
            (mine().collect(), Vec::new());
        for row in source.iter().filter(|it| selects(statement, it) && version(own, it).is_none()) {
            let is_hidden = self.isolation != "ser" && own.iter().any(|it| it.key == row.key);
            if is_exact && !is_hidden { must.push(row) } else { may.push(row) }
        }
        (0..1_u32 << may.len()).find_map(|chosen| {
            let some = may.iter().enumerate().filter(|(bit, _)| chosen >> bit & 1 == 1);
            execute(statement, &must.iter().chain(some.map(|it| it.1)).copied().collect::<Vec<_>>())
        })
    }
}
