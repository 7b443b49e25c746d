//! The definition of a table in an event, as the member `tableChanges` of Debezium's schema change messages.

use connector::{ColumnKind, ColumnShape, Shape};
use serde_json::{Value, json};

/// The attribute of a definition that precedes all rows of its table, and its value.
pub(crate) const ALL_ROWS: (&str, &str) = ("rows", "all");

const KINDS: [(ColumnKind, &str); 10] = [
    (ColumnKind::Text, "text"),
    (ColumnKind::PaddedText, "paddedText"),
    (ColumnKind::Bytes, "bytes"),
    (ColumnKind::Number, "number"),
    (ColumnKind::Float32, "float32"),
    (ColumnKind::Float64, "float64"),
    (ColumnKind::Boolean, "boolean"),
    (ColumnKind::Bits, "bits"),
    (ColumnKind::Time, "time"),
    (ColumnKind::Json, "json"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaChange {
    /// The first description of a table, or the one before a new snapshot.
    Create,
    /// The definition is unchanged, and the table has had rows before.
    Repeat,
    Alter,
}

impl SchemaChange {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Create | Self::Repeat => "CREATE",
            Self::Alter => "ALTER",
        }
    }
}

pub(crate) fn write(table: &str, change: SchemaChange, shape: &Shape) -> Value {
    let column = |(at, it): (usize, &ColumnShape)| {
        let kind = KINDS.iter().find(|(kind, _)| *kind == it.kind).map(|(_, name)| name);
        let mut column = json!({"name": it.name, "typeName": base_type(&it.type_name).to_uppercase(),
            "typeExpression": it.type_name, "position": at + 1, "optional": it.is_nullable,
            "kind": kind, "looseCollation": it.loose_collation});

        if let Some(id) = it.id {
            column["id"] = id.into();
        }
        if let Some(name) = &it.former_name {
            column["formerName"] = name.as_str().into();
        }
        column
    };
    let columns: Vec<Value> = shape.columns.iter().enumerate().map(column).collect();
    json!([{"type": change.name(), "id": table, "engine": shape.engine,
        "table": {"primaryKeyColumnNames": shape.key, "identityColumnNames": shape.identity, "columns": columns}}])
}

/// Reads the definition in the data of an event of the type `postgres.schema` or `mysql.schema`.
pub fn read_schema(data: &[u8]) -> Option<Shape> {
    let message: Value = serde_json::from_slice(data).ok()?;
    let change = message.get("tableChanges")?.get(0)?;
    let text = |it: &Value| it.as_str().map(str::to_owned);
    let names =
        |name: &str| change["table"][name].as_array()?.iter().map(text).collect::<Option<Vec<_>>>();
    let column = |it: &Value| {
        Some(ColumnShape {
            name: text(&it["name"])?,
            type_name: text(&it["typeExpression"])?,
            kind: KINDS
                .iter()
                .find(|(_, name)| it["kind"] == *name)
                .map(|it| it.0)
                .unwrap_or_default(),
            is_nullable: it["optional"].as_bool()?,
            fills_rows: false,
            loose_collation: text(&it["looseCollation"]),
            id: it["id"].as_u64(),
            former_name: text(&it["formerName"]),
        })
    };
    Some(Shape {
        engine: text(&change["engine"])?,
        key: names("primaryKeyColumnNames")?,
        identity: names("identityColumnNames")?,
        columns: change["table"]["columns"]
            .as_array()?
            .iter()
            .map(column)
            .collect::<Option<_>>()?,
    })
}

/// Whether a change of a table's definition can have changed its rows, for which the log has no events.
pub(crate) fn changes_rows(old: &Shape, new: &Shape) -> bool {
    // A renamed column looks like a dropped one and a new one.
    let has_lost_column = old.columns.iter().any(|it| new.column(&it.name).is_none());
    // Only their order shows that columns have exchanged names. PostgreSQL adds columns only at the end.
    let places =
        new.columns.iter().map(|column| old.columns.iter().position(|it| it.name == column.name));
    let is_in_order = match new.engine.as_str() {
        "postgresql" => places.map(|it| it.unwrap_or(usize::MAX)).is_sorted(),
        _ => places.flatten().is_sorted(),
    };
    old.key != new.key
        || !is_in_order
        || new.columns.iter().any(|column| match old.column(&column.name) {
            // Outside its strict mode, MySQL replaces the nulls.
            Some(before)
                if before.is_nullable && !column.is_nullable && new.engine != "postgresql" =>
            {
                true
            }
            // Another column can have taken the name of the dropped one.
            Some(before) if has_lost_column && before.id != column.id => true,
            Some(before) => !keeps_values(&before.type_name, &column.type_name),
            None => column.fills_rows || has_lost_column,
        })
}

/// Whether the second type is the first one, or a longer or larger form of it.
pub(crate) fn keeps_values(old: &str, new: &str) -> bool {
    const LADDERS: [&[&str]; 3] = [
        &["tinyint", "smallint", "mediumint", "int", "integer", "bigint"],
        &["varchar", "character varying", "tinytext", "text", "mediumtext", "longtext"],
        &["varbinary", "tinyblob", "blob", "mediumblob", "longblob"],
    ];
    let sizes = |name: &str| -> Vec<u32> {
        name.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok()).collect()
    };
    let before = base_type(old);
    let after = base_type(new);
    if before == after && !matches!(&*before, "enum" | "set" | "binary") {
        let old = sizes(old);
        let new = sizes(new);
        // In MySQL, a time without a precision has no fraction.
        return new.is_empty()
            && (old.is_empty() || !matches!(&*before, "datetime" | "timestamp" | "time"))
            || !old.is_empty()
                && !new.is_empty()
                && old.iter().zip(&new).all(|(old, new)| old <= new);
    }
    let rank = |ladder: &[&str], name: &str| ladder.iter().position(|it| *it == name);
    old == new
        || new.starts_with(&format!("{},", old.trim_end_matches(')'))) && before != "binary"
        || LADDERS
            .iter()
            .any(|it| rank(it, &before).zip(rank(it, &after)).is_some_and(|(a, b)| a < b))
}

/// A type without its lengths and labels.
fn base_type(name: &str) -> String {
    match name.split_once('(').zip(name.rsplit_once(')')) {
        Some(((first, _), (_, last))) => [first, last].concat(),
        None => name.to_owned(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// `columns` has the form `id:int name:text=`, in which `=` marks a default. The first column is the key.
    pub(crate) fn shape(columns: &str) -> Shape {
        let column = |text: &str| {
            let (name, type_name) = text.trim_end_matches('=').split_once(':').unwrap();
            let name = name.to_owned();
            let type_name = type_name.to_owned();
            ColumnShape {
                name,
                type_name,
                fills_rows: text.ends_with('='),
                ..ColumnShape::default()
            }
        };
        let columns: Vec<_> = columns.split(' ').map(column).collect();
        let key = vec![columns[0].name.clone()];
        Shape { engine: "postgresql".into(), identity: key.clone(), key, columns }
    }

    #[test]
    fn only_changes_that_keep_all_values_need_no_snapshot() {
        for (old, new, expected) in [
            ("id:int", "id:int a:text", false),
            ("id:int a:text", "id:bigint", false),
            ("id:int a:varchar(5)", "id:int a:varchar(9)", false),
            ("id:int a:varchar(5)", "id:int a:text", false),
            ("id:int a:enum('x')", "id:int a:enum('x','y')", false),
            ("id:int", "id:int a:text=", true),
            ("id:int a:text", "id:int b:text", true),
            ("id:int a:text", "a:text id:int", true),
            ("id:int a:text b:text", "id:int b:text a:text", true),
            ("id:int a:text", "id:int b:text a:text", true),
            ("id:int a:text", "id:int a:int", true),
            ("id:int a:datetime(6)", "id:int a:datetime", true),
            ("id:int a:numeric(9,2)", "id:int a:numeric(9,1)", true),
            ("id:int a:numeric", "id:int a:numeric(9,1)", true),
            ("id:int a:enum('x','y')", "id:int a:enum('y','x')", true),
        ] {
            assert_eq!(changes_rows(&shape(old), &shape(new)), expected, "{old} to {new}");
        }
    }

    #[test]
    fn a_column_that_takes_the_name_of_a_dropped_one_needs_a_snapshot() {
        let mut old = shape("id:int a:text b:text");
        let mut new = shape("id:int a:text");
        old.columns[1].id = Some(2);
        new.columns[1].id = Some(3);
        assert!(changes_rows(&old, &new));
    }

    #[test]
    fn a_definition_is_read_back() {
        let mut shape = shape("id:int name:varchar(20)");
        shape.columns[0].id = Some(7);
        shape.columns[1].former_name = Some("title".into());
        (shape.columns[0].kind, shape.columns[1].loose_collation) =
            (ColumnKind::Number, Some("ci".into()));
        let message = json!({"tableChanges": write("shop.t", SchemaChange::Alter, &shape)});
        assert_eq!(message["tableChanges"][0]["table"]["columns"][1]["typeName"], "VARCHAR");
        assert_eq!(read_schema(message.to_string().as_bytes()), Some(shape));
        assert_eq!(read_schema(b"{}"), None);
    }
}
