//! The `sql` workload can find an index that disagrees with its table only if the server uses it.

use squall_workloads::{SqlColumn, SqlIndex, SqlPlanner, SqlShape, SqlStatement, SqlStatementKind};

use super::servers::{ServerKind, TestServer};
use crate::stores::protocols::RowStatements;

#[test]
#[ignore = "needs PostgreSQL"]
fn each_predicate_uses_its_own_index_even_after_analyze() {
    let Some(server) = TestServer::start(ServerKind::Postgres) else { return };
    for index in [SqlIndex::GroupValue, SqlIndex::GroupValueKey, SqlIndex::ValueGroupKey] {
        let mut shape = SqlShape::default();
        (shape.index, shape.filler, shape.planner) = (index, 8_000, SqlPlanner::Index);
        let sql = RowStatements { table: "t", shape: &shape, is_mysql: false };
        for statement in
            sql.schema().into_iter().chain(sql.filler()).chain(sql.disable_statistics())
        {
            server.ask(&statement);
        }
        server.ask("vacuum analyze t");
        for (column, expected) in [(SqlColumn::Key, "t_pkey"), (SqlColumn::Value, "t_by_value")] {
            for high in [1, 2] {
                let select = SqlStatement::read(SqlStatementKind::Select, (column, 1, high));
                let settings = sql.planner_settings().join("; ");
                let plan =
                    server.ask(&format!("{settings}; explain {}", sql.statement(5, &select)));
                assert!(plan.contains(expected), "{index:?}: {plan}");
            }
        }
        server.ask("drop table t");
    }
}
