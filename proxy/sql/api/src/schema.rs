//! Lists the tables, columns and functions, for completion in editors.

use api::{Call, Json, Result};

use crate::types::{SqlColumn, SqlFunction, SqlSchema, SqlTable};

pub(crate) async fn schema(_: Call) -> Result<Json<SqlSchema>> {
    let column = |column: &sql::Column| SqlColumn {
        name: column.name,
        kind: column.kind.into(),
        hidden: column.is_hidden,
        indexed: column.is_indexed(),
        description: column.description,
    };
    let table = |table: &sql::Table| SqlTable {
        name: table.name,
        argument: table.argument,
        description: table.description,
        columns: table.columns().map(column).collect(),
    };
    let function = |function: &sql::Function| SqlFunction {
        name: function.name(),
        example: function.example,
        description: function.description,
    };
    Ok(Json(SqlSchema {
        tables: sql::TABLES.iter().map(table).collect(),
        functions: sql::FUNCTIONS.iter().map(function).collect(),
    }))
}
