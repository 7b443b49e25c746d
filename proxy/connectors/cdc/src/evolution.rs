//! Decides what a target with `evolveSchema` does with a schema event.
//!
//! A copy can have more columns and wider types than an event for two reasons: the source has dropped or narrowed
//! them, or the copy is ahead. The target stores the source's last definition to tell these apart.

use std::collections::BTreeMap;

use connector::{ColumnShape, Remedy, Shape, SinkError};
use events::event::Event;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::alterations::{Alteration, Comparison, CopyShape, has, is_same};
use crate::instructions::Instructions;
use crate::origin::hash;
use crate::parameters::TargetOptions;
use crate::renaming::{Rename, Renaming, swapped};
use crate::schema::{ALL_ROWS, keeps_values, read_schema};
use crate::types::{Engine, SqlType};

/// The table in which a target stores a `history` for each `id`.
pub const SCHEMAS_TABLE: &str = "ferromq_schemas";
/// The number of earlier definitions that are recognized when they recur.
const EARLIER_MAX: usize = 100;

/// The contents of a schema event.
#[derive(Debug, Clone)]
pub struct Description {
    /// The event's attributes `source` and `subject`.
    origin: [String; 2],
    changed_ms: i64,
    is_canal: bool,
    precedes_all_rows: bool,
    shape: Shape,
}

/// The statements that a target runs for a schema event, and the history that it stores after them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evolution {
    pub statements: Vec<String>,
    pub history: String,
}

/// The last definition of a source's table. Targets store this form.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct History {
    changed_ms: i64,
    key: Vec<String>,
    /// The name and the type of each column.
    columns: Vec<(String, String)>,
    /// The hashes of all definitions, with this one at the end.
    hashes: Vec<u64>,
    /// The [`ColumnShape::id`] of each column that had one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    ids: BTreeMap<String, u64>,
    /// The columns of the copy that `followColumns` has kept after the source dropped them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    kept: Vec<String>,
}

impl Description {
    pub(crate) fn read(event: &Event) -> Option<Self> {
        let data = event.readable_data().ok()?;
        let shape = read_schema(data)?;
        let message = serde_json::from_slice::<Value>(data).ok()?;
        // The time of writing follows the order of the events. The time of a commit can precede an earlier snapshot.
        let times = [&message["ts_ms"], &message["ts"], &message["source"]["ts_ms"]];
        Some(Self {
            origin: [event.source.clone(), event.subject.clone().unwrap_or_default()],
            changed_ms: times.into_iter().find_map(Value::as_i64).unwrap_or_default(),
            is_canal: message.get("isDdl").is_some(),
            precedes_all_rows: event.attribute(ALL_ROWS.0) == Some(ALL_ROWS.1),
            shape,
        })
    }

    /// The key of the history for the copy with this name.
    pub fn id(&self, table: &str) -> String {
        format!("{:016x}", hash([table, &self.origin[0], &self.origin[1]]))
    }

    pub fn column_names(&self) -> impl Iterator<Item = &str> {
        self.shape.columns.iter().map(|it| it.name.as_str())
    }

    /// `stored` is the history, which is empty at first. After a destructive change, the error has
    /// the statements that the user must run.
    pub fn evolve(
        &self,
        engine: Engine,
        options: &TargetOptions,
        copy: Option<CopyShape<'_>>,
        stored: &str,
        statement: &dyn Fn(&Alteration) -> String,
    ) -> Result<Evolution, SinkError> {
        let source = &self.shape_for(engine);
        let key = &options.key;
        let comparison =
            Comparison { source, key: if key.is_empty() { &source.key } else { key }, engine };
        let last = copy.and_then(|_| serde_json::from_str::<History>(stored).ok());
        let mut next = self.history();
        let mut alterations =
            copy.map_or_else(|| comparison.creation(), |it| comparison.alterations(it));
        if copy.is_none() && !stored.is_empty() && !self.precedes_all_rows {
            let statements: Vec<_> = alterations.iter().map(statement).collect();
            let error = SinkError::retryable(format!(
                "the copy of {0} has been dropped, and a new table would lack its earlier rows; add the table to the \
                 source's `exclude`, or run: {1}; and then `ferromq flow snapshot FLOW {0}`",
                self.origin[1],
                statements.join("; ")
            ));
            return Err(error.with_remedy(self.remedy(statements, true)));
        }

        let mut renames = Vec::new();
        if let Some((last, copy)) = last.zip(copy) {
            let own = next.hashes[0];
            let is_older = self.changed_ms < last.changed_ms;
            let is_repeated = last.hashes.last() == Some(&own);
            if is_older || is_repeated {
                // The rows that follow an unknown earlier definition need its columns.
                let is_replaced = last.hashes.contains(&own) && !is_repeated;
                alterations.retain(|it| !it.is_destructive() && !is_replaced);

                let ids = if is_older || next.ids.is_empty() { last.ids } else { next.ids };
                next = History { changed_ms: last.changed_ms.max(self.changed_ms), ids, ..last };
            } else {
                if options.follows_columns {
                    if engine == Engine::MySql {
                        self.refuse_swap(&last.renames(source), copy, statement)?;
                    }
                    alterations = last.follow(comparison, copy, key.is_empty(), &mut next.kept);
                } else {
                    last.compare(comparison, copy, key.is_empty(), false, &mut alterations);
                    renames = last.renames(source);
                }
                next.hashes.splice(
                    ..0,
                    last.hashes[last.hashes.len().saturating_sub(EARLIER_MAX)..].to_vec(),
                );
            }
        }

        if let Some(copy) = copy.filter(|_| alterations.iter().any(Alteration::is_destructive)) {
            let Instructions { reason, statements, needs_snapshot } =
                Instructions::new(engine, copy, alterations, &renames, statement);
            return Err(
                SinkError::retryable(reason).with_remedy(self.remedy(statements, needs_snapshot))
            );
        }
        let history = serde_json::to_string(&next).map_err(SinkError::retryable)?;
        Ok(Evolution { statements: alterations.iter().map(statement).collect(), history })
    }

    /// MySQL commits a rename before the history is stored. A copy has the same names before and
    /// after a swap, so a second attempt would undo it.
    fn refuse_swap(
        &self,
        renames: &[Rename],
        copy: CopyShape<'_>,
        statement: &dyn Fn(&Alteration) -> String,
    ) -> Result<(), SinkError> {
        let Some(Rename { from, to }) = swapped(renames, copy.shape) else { return Ok(()) };
        let rename = statement(&Alteration::Rename(from.clone(), format!("{from}_old")));
        let error = SinkError::retryable(format!(
            "the source has swapped the names of columns, among them `{from}` and `{to}`, which \
             the table {} cannot follow safely; run: {}; and then `ferromq flow snapshot FLOW {}`",
            copy.name, rename, self.origin[1]
        ));
        Err(error.with_remedy(self.remedy(vec![rename], true)))
    }

    fn remedy(&self, statements: Vec<String>, needs_snapshot: bool) -> Remedy {
        Remedy { table: self.origin[1].clone(), statements, needs_snapshot }
    }

    /// In Canal's envelope, a geometry is bytes, which PostgreSQL's text cannot hold.
    fn shape_for(&self, engine: Engine) -> Shape {
        let mut shape = self.shape.clone();
        let from = Engine::named(&shape.engine);
        for column in shape.columns.iter_mut().filter(|_| self.is_canal && from != engine) {
            if SqlType::of(from, column) == SqlType::Named("geometry") {
                column.type_name = "longblob".to_owned();
            }
        }
        shape
    }

    fn history(&self) -> History {
        let Shape { key, columns, .. } = &self.shape;
        let texts = columns
            .iter()
            .flat_map(|it| [&*it.name, &*it.type_name, if it.is_nullable { "" } else { "!" }]);
        History {
            changed_ms: self.changed_ms,
            key: key.clone(),
            columns: columns.iter().map(|it| (it.name.clone(), it.type_name.clone())).collect(),
            hashes: vec![hash(texts.chain(key.iter().map(String::as_str)))],
            ids: columns
                .iter()
                .filter_map(|column| Some((column.name.clone(), column.id?)))
                .collect(),
            kept: Vec::new(),
        }
    }
}

impl History {
    /// The columns of this definition that the source is known to have renamed.
    fn renames(&self, source: &Shape) -> Vec<Rename> {
        let rename = |column: &ColumnShape| {
            let former = column.former_name.as_deref().map(str::to_lowercase);
            let is_same_column = |name: &&String| {
                column.id.is_some_and(|id| self.ids.get(*name) == Some(&id))
                    || former.as_ref().is_some_and(|former| *former == name.to_lowercase())
            };
            let from = self.columns.iter().map(|(name, _)| name).find(is_same_column)?;

            let is_renamed = !from.eq_ignore_ascii_case(&column.name);
            is_renamed.then(|| Rename { from: from.clone(), to: column.name.clone() })
        };
        source.columns.iter().filter_map(rename).collect()
    }

    /// The columns whose names can now belong to other columns, with incompatible types. The source
    /// takes a snapshot after such a change of a type.
    fn replaced(&self, source: &Shape, key: &[String]) -> Vec<String> {
        let is_replaced = |(name, type_name): &&(String, String)| {
            let Some(column) = source.column(name).filter(|_| !has(key, name)) else {
                return false;
            };
            column.id.is_some_and(|id| self.ids.get(name) != Some(&id))
                && !keeps_values(type_name, &column.type_name)
        };
        self.columns.iter().filter(is_replaced).map(|(name, _)| name.clone()).collect()
    }

    /// The alterations with `followColumns`. `kept` gets the dropped columns that the copy has
    /// afterwards.
    fn follow(
        &self,
        comparison: Comparison<'_>,
        copy: CopyShape<'_>,
        has_source_key: bool,
        kept: &mut Vec<String>,
    ) -> Vec<Alteration> {
        let source = comparison.source;
        let names: Vec<String> = self.columns.iter().map(|(name, _)| name.clone()).collect();
        let dropped = [self.kept.clone(), self.replaced(source, comparison.key)].concat();
        let renaming = Renaming::plan(copy, source, &self.renames(source), &names, &dropped);
        let copy = renaming.copy();

        let mut last = self.clone();
        let columns = last.columns.iter_mut().map(|(name, _)| name);
        for name in columns.chain(&mut last.key).chain(&mut last.kept) {
            *name = renaming.new_name(name);
        }
        let is_kept =
            |name: &&String| copy.shape.column(name).is_some() && source.column(name).is_none();
        kept.extend(last.kept.iter().filter(is_kept).cloned());

        let mut alterations = comparison.alterations(copy);
        last.compare(comparison, copy, has_source_key, true, &mut alterations);

        let keep = |alteration: Alteration| {
            let Alteration::Drop(column) = alteration else { return Some(alteration) };
            kept.push(column.clone());

            // New rows have no value for the column.
            let needs_value = copy.shape.column(&column).is_some_and(|own| !own.is_nullable);
            let is_widened = needs_value && !has(&copy.shape.key, &column);
            is_widened.then_some(Alteration::Widen { column, sql_type: None, drops_not_null: true })
        };
        renaming.merge(alterations.into_iter().filter_map(keep).collect())
    }

    /// Keeps only those destructive alterations that the source's change since this definition causes, and adds the rest.
    fn compare(
        &self,
        comparison: Comparison<'_>,
        copy: CopyShape<'_>,
        has_source_key: bool,
        converts: bool,
        alterations: &mut Vec<Alteration>,
    ) {
        let source = comparison.source;
        for (name, type_name) in &self.columns {
            let Some(own) = comparison.counterpart(copy.shape, name) else { continue };
            let is_written =
                |it: &&ColumnShape| comparison.counterpart(copy.shape, &it.name) == Some(own);
            let Some(new) = source.columns.iter().find(is_written) else {
                alterations.insert(0, Alteration::Drop(own.name.clone()));
                continue;
            };
            let old = ColumnShape { type_name: type_name.clone(), ..new.clone() };
            let is_retype = |it: &Alteration| matches!(it, Alteration::Retype(column) if column.name == own.name);
            if old == *new {
                alterations.retain(|it| !is_retype(it));
            } else if let Some(needed) = comparison.retyped(copy.shape, own, [&old, new], converts)
            {
                alterations.retain(|it| {
                    !is_retype(it)
                        && !matches!(it, Alteration::Widen { column, .. } if *column == own.name)
                });
                alterations.extend(needed);
            }
        }
        if is_same(&self.key, &source.key) {
            alterations.retain(|it| !matches!(it, Alteration::Rekey(_)));
        } else if has_source_key && source.key.is_empty() && !copy.shape.key.is_empty() {
            alterations.push(Alteration::Rekey(Vec::new()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alterations::NewColumn;
    use crate::parameters::{Mode, UnknownFields};

    /// Reads columns such as `id int*; note#2 text!`. A star marks the key, and `!` a column
    /// without nulls. After a name, `#` precedes the id and `<` the former name.
    fn shape(engine: &str, columns: &str) -> Shape {
        let mut shape = Shape { engine: engine.into(), ..Shape::default() };
        for (name, kind) in columns.split("; ").filter_map(|it| it.split_once(' ')) {
            let (name, id) = name.split_once('#').unwrap_or((name, ""));
            let (name, former) = name.split_once('<').unwrap_or((name, ""));
            shape.key.extend(kind.ends_with('*').then(|| name.to_owned()));
            let type_name = kind.trim_end_matches(['*', '!']).to_owned();
            let is_nullable = type_name == kind;
            shape.columns.push(ColumnShape {
                name: name.into(),
                type_name,
                is_nullable,
                id: id.parse().ok(),
                former_name: (!former.is_empty()).then(|| former.to_owned()),
                ..ColumnShape::default()
            });
        }
        shape
    }

    fn statement(alteration: &Alteration) -> String {
        let column = |it: &NewColumn| format!("{} {}", it.name, it.sql_type.name(Engine::MySql));
        match alteration {
            Alteration::Create { columns, .. } => {
                columns.iter().map(column).collect::<Vec<_>>().join(", ")
            }
            Alteration::Add(new) => format!("add {}", column(new)),
            Alteration::Convert(new) => format!("convert {}", column(new)),
            Alteration::Retype(new) => format!("retype {}", column(new)),
            Alteration::Widen { column, sql_type, drops_not_null } => {
                format!(
                    "widen {column} {} {drops_not_null}",
                    sql_type.as_ref().map_or_else(|| "-".into(), |it| it.name(Engine::MySql))
                )
            }
            other => format!("{other:?}").replace('"', ""),
        }
    }

    fn evolve(
        changed_ms: i64,
        source: &str,
        copy: &str,
        stored: &str,
    ) -> Result<Evolution, SinkError> {
        evolve_with(false, changed_ms, source, copy, stored)
    }

    fn evolve_with(
        follows_columns: bool,
        changed_ms: i64,
        source: &str,
        copy: &str,
        stored: &str,
    ) -> Result<Evolution, SinkError> {
        let options = TargetOptions {
            mode: Mode::Cdc,
            key: Vec::new(),
            unknown: UnknownFields::Wait,
            evolves: true,
            follows_columns,
            replaces: false,
            has_body: false,
            has_edits: false,
        };
        let description = Description {
            origin: Default::default(),
            changed_ms,
            is_canal: false,
            precedes_all_rows: false,
            shape: shape("postgresql", source),
        };
        let shape = &shape("mysql", copy);
        let copy = (!copy.is_empty()).then_some(CopyShape { name: "t", shape, unique: &[] });
        description.evolve(Engine::MySql, &options, copy, stored, &statement)
    }

    #[test]
    fn a_copy_grows_by_itself_and_shrinks_only_by_hand() {
        type Case =
            (&'static [(i64, &'static str)], &'static str, Result<&'static str, &'static str>);
        // The events with their times, the copy at the last event, and the statements that run or are printed.
        #[rustfmt::skip]
        let cases: &[Case] = &[
            (&[(1, "a text*; b uuid*; c text")], "", Ok("a varchar(732), b varchar(36), c longtext")),
            (&[(1, "a varchar(9000); b varchar(9000)")], "", Ok("a longtext, b longtext")),
            (&[(1, "id bigint*; a date")], "ID int*; own text", Ok("widen ID bigint false; add a date")),
            (&[(1, "a varchar(9); b integer")], "a varchar(5)!; b bigint!", Ok("widen a varchar(9) true; widen b - true")),
            (&[(1, "a numeric; id text*")], "a decimal(9,2); id varchar(768)*", Ok("")),
            (&[(1, "a text")], "a int", Err("retype a longtext")),
            (&[(1, "a int*; b int*")], "a int*; b int!", Err("Rekey([a, b])")),
            (&[(1, "a int*"), (2, "a int!")], "a int*", Err("Rekey([])")),
            (&[(1, "a int; b int"), (2, "a int")], "a int; b int", Err("run: Drop(b);")),
            (&[(1, "a int; b int"), (2, "a int")], "a int; b_old int", Ok("")),
            (&[(1, "a int"), (2, "b int")], "a int", Err("Drop(a); add b integer; If the column was renamed, rename it in")),
            (&[(1, "a#1 int; b#2 int"), (2, "c#1 int")], "a int; b int", Err("run: Drop(b); Rename(a, c); With")),
            (&[(1, "a int; b int"), (2, "c<b int")], "a int; b int", Err("run: Rename(b, c); Drop(a); With")),
            (&[(1, "a varchar(9)"), (2, "a varchar(5)")], "a varchar(9)", Ok("")),
            (&[(1, "a varchar(255)"), (2, "a integer")], "a varchar(255)", Ok("")),
            (&[(1, "a varchar(5)"), (2, "a bigint")], "a varchar(5)", Ok("widen a varchar(22) false")),
            (&[(1, "a numeric(5,2)"), (2, "a integer")], "a decimal(5,2)", Ok("widen a numeric(12,2) false")),
            (&[(1, "a timestamp"), (2, "a date")], "a datetime(6)", Ok("")),
            (&[(1, "a varchar(20)*"), (2, "a integer*")], "a varchar(20)*", Err("run: retype a integer;")),
            (&[(1, "a integer"), (2, "a text")], "a int", Err("run: retype a longtext; With `followColumns")),
            (&[(1, "a integer"), (2, "a date")], "a int", Err("run: Drop(a); add a date;")),
            // No statement makes an empty column the key.
            (&[(1, "a int*"), (2, "b int*")], "a int*", Err("run: add b integer; DeleteKeyless([b]); Rekey([b]); Drop(a);")),
            (&[(1, "a#1 int*"), (2, "b#1 int*")], "a int*", Err("run: Rename(a, b); Rekey([b]);")),
            (&[(1, "a int*; b int"), (2, "a int!; b int*")], "a int*; b int", Err("run: DeleteKeyless([b]); Rekey([b]);")),
            (&[(1, "a varchar(9)"), (2, "a varchar(5)")], "a text", Ok("")),
            // Repeated and earlier events, and a copy that is ahead.
            (&[(1, "a int"), (2, "a bigint; b int"), (1, "a int")], "a bigint; b int", Ok("")),
            (&[(1, "a int; b int"), (2, "a int"), (1, "a int; b int")], "a int", Ok("")),
            (&[(2, "a int; b int"), (1, "a int; c int")], "a int; b int", Ok("add c integer")),
            (&[(1, "a int*; b date"), (2, "a int*; b date")], "a int!; b int*", Ok("")),
            (&[(1, "a int*; b date"), (2, "a int*; b date; c int")], "a int!; b int*", Ok("add c integer")),
        ];
        for (events, copy, expected) in cases {
            let ((changed_ms, source), earlier) = events.split_last().unwrap();
            let apply = |stored: String, it: &(i64, &str)| {
                evolve(it.0, it.1, "other int", &stored)
                    .map_or_else(|_| evolve(it.0, it.1, "", "").unwrap().history, |it| it.history)
            };
            match (
                evolve(*changed_ms, source, copy, &earlier.iter().fold(String::new(), apply)),
                expected,
            ) {
                (Ok(found), Ok(expected)) => assert_eq!(found.statements.join("; "), *expected),
                (Err(error), Err(part)) => assert!(error.message.contains(part), "{error}"),
                (found, _) => panic!("{events:?}: {found:?}"),
            }
        }
    }

    #[test]
    fn a_copy_that_follows_columns_renames_them_and_drops_none() {
        // The source's definitions, the copy before the last one, and the statements for that one.
        #[rustfmt::skip]
        let cases: &[(&[&str], &str, &str)] = &[
            (&["a#1 int*; b#2 int!; c#3 int", "k#1 int*; d#3 bigint"], "a int*; b int!; c int",
             "widen b - true; widen c bigint false; Rename(a, k); Rename(c, d)"),
            (&["a int; b int", "c<B int"], "a int; b int", "Rename(b, c)"),
            (&["a int", "b int"], "a int", "add b integer"),
            // A conversion that keeps all values precedes a rename.
            (&["a#1 integer", "b#1 varchar(255)"], "a int", "convert a varchar(255); Rename(a, b)"),
            (&["a integer*", "a varchar(5)*"], "a int*", "convert a varchar(13)"),
            (&["a date!", "a timestamp"], "a date!", "widen a - true; convert a datetime(6)"),
            // A name is used again.
            (&["a#1 int; b#2 int", "a#2 int"], "a int; b int", "Rename(a, a_dropped); Rename(b, a)"),
            (&["a#1 int; b#2 int", "b#2 int", "a#2 int"], "a int; b int", "Rename(a, a_dropped); Rename(b, a)"),
            (&["a int; b int", "a int", "a int; b date"], "a int; b int; b_dropped int",
             "Rename(b, b_dropped_2); add b date"),
            (&["a#1 int; b#2 int", "b#1 int; a#2 int"], "a_old int; b int", "Rename(b, a); add b integer"),
            (&["a text; b int", "a#2 int"], "a text; b int", "Rename(a, a_dropped); add a integer"),
            // An earlier attempt has run the statements.
            (&["a#1 int; b#2 int", "b#2 int", "a#2 int"], "a_dropped int; a int", ""),
            (&["a#1 int", "b#1 int; a#2 int"], "b int; a int", ""),
        ];
        for (sources, copy, expected) in cases {
            let mut evolution = Evolution { statements: Vec::new(), history: String::new() };
            for (at, source) in sources.iter().enumerate() {
                let copy = if at + 1 == sources.len() { copy } else { &sources[0] };
                evolution = evolve_with(true, at as i64, source, copy, &evolution.history).unwrap();
            }
            assert_eq!(evolution.statements.join("; "), *expected, "{sources:?}");
        }
    }

    #[test]
    fn a_swap_of_names_waits_at_mysql() {
        let copy = "a int; b int";
        let first = evolve_with(true, 1, "a#1 int; b#2 int", copy, "").unwrap();
        let error = evolve_with(true, 2, "b#1 int; a#2 int", copy, &first.history).unwrap_err();
        assert!(error.message.contains("run: Rename(a, a_old);"), "{error}");
    }

    #[test]
    fn a_stored_history_is_still_read() {
        let stored =
            r#"{"changedMs":1,"key":["id"],"columns":[["id","int"],["a","int"]],"hashes":[7]}"#;
        assert!(
            evolve(2, "id int*", "id int*; a int", stored).unwrap_err().message.contains("Drop(a)")
        );
    }
}
