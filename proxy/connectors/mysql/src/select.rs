//! Builds the statements that read the rows of a table in the order of its key, or by their keys.

use mysql_async::Value;

use crate::column::{Column, Kind, TableName};
use crate::schema::Definition;
use crate::session::{Failure, RawRow, quote};
use crate::target::value::bind;

/// The columns of a key with their types, and their values in hexadecimal.
pub(crate) type Key = Vec<(String, String)>;

/// The columns to read from a table. Each row of a result has these columns, and then the values of its key.
#[derive(Debug)]
pub(crate) struct Select {
    table: String,
    definitions: Vec<Definition>,
    pub columns: Vec<Column>,
    /// The columns of the key in the order of its index. It is empty if the table has no key.
    pub key: Vec<usize>,
}

impl Select {
    pub(crate) fn new(
        table: &TableName,
        definitions: Vec<Definition>,
        key: &[String],
    ) -> Result<Self, Failure> {
        let columns: Result<_, _> = definitions.iter().map(Definition::column).collect();
        let place = |name: &String| {
            let found = definitions.iter().position(|it| it.name == *name);
            found.ok_or_else(|| Failure::new(format!("{table} has no column `{name}`")))
        };
        let key = key.iter().map(place).collect::<Result<_, _>>()?;
        Ok(Self {
            table: table.quoted(),
            columns: columns.map_err(Failure::new)?,
            definitions,
            key,
        })
    }

    pub(crate) fn rows(&self, condition: &str, limit: usize) -> String {
        let keys = self.key.iter().map(|index| match is_labelled(&self.columns[*index]) {
            true => format!("{} + 0", self.name(*index)),
            false => expression(&self.columns[*index]),
        });
        let list = self.columns.iter().map(expression).chain(keys).collect::<Vec<_>>().join(", ");
        let order: Vec<String> =
            self.key.iter().map(|it| format!("t.{}", self.name(*it))).collect();
        let order = if order.is_empty() { "NULL".to_owned() } else { order.join(", ") };
        format!(
            "SELECT {list} FROM {} AS t WHERE {condition} ORDER BY {order} LIMIT {limit}",
            self.table
        )
    }

    /// The result is the number of rows and the sum of their hashes.
    pub(crate) fn checksum(&self, condition: &str) -> String {
        let part = |column: &Column| match (column.kind, expression(column)) {
            (Kind::Text(_) | Kind::Json, it) => format!("SHA2(CONVERT({it} USING utf8mb4), 224)"),
            (Kind::Binary, it) => format!("SHA2({it}, 224)"),
            (Kind::Geometry | Kind::Uuid | Kind::Inet, it) => format!("SHA2(HEX({it}), 224)"),
            (_, it) => format!("CAST({it} AS CHAR)"),
        };
        let parts: Vec<String> =
            self.columns.iter().map(|it| format!("IFNULL({}, 'n')", part(it))).collect();
        format!(
            "SELECT COUNT(*), SUM(CAST(CONV(LEFT(SHA2(CONCAT_WS(',', {}), 224), 16), 16, 10) AS UNSIGNED)) \
             FROM {} WHERE {condition}",
            parts.join(", "),
            self.table
        )
    }

    /// The condition for the rows behind a key, or with `is_until` for all other rows.
    pub(crate) fn range(&self, literals: &[String], is_until: bool) -> String {
        let mut equal = String::new();
        let mut cases = Vec::new();
        for (index, literal) in self.key.iter().zip(literals) {
            let name = self.name(*index);
            cases.push(format!("({equal}{name} {} {literal})", if is_until { '<' } else { '>' }));
            equal.push_str(&format!("{name} = {literal} AND "));
        }
        cases.extend(is_until.then(|| self.equal(literals)));
        format!("({})", cases.join(" OR "))
    }

    /// The condition for the rows with these keys.
    pub(crate) fn any<'k>(&self, keys: impl Iterator<Item = &'k Vec<String>>) -> String {
        let cases: Vec<String> = keys.map(|it| self.equal(it)).collect();
        if cases.is_empty() { "FALSE".to_owned() } else { cases.join(" OR ") }
    }

    fn equal(&self, literals: &[String]) -> String {
        let parts =
            self.key.iter().zip(literals).map(|(at, it)| format!("{} = {it}", self.name(*at)));
        format!("({})", parts.collect::<Vec<_>>().join(" AND "))
    }

    /// The condition for the rows behind a stored key. If the key has been altered, these are all rows.
    pub(crate) fn behind(&self, after: &Key) -> Result<String, Failure> {
        if after.is_empty() || !self.key_labels().eq(after.iter().map(|(label, _)| label.clone())) {
            return Ok("TRUE".to_owned());
        }
        let literals = self
            .key
            .iter()
            .zip(after)
            .map(|(at, (_, it))| self.literal(*at, &const_hex::decode(it).ok()?));
        let literals: Option<Vec<String>> = literals.collect();
        let literals =
            literals.ok_or_else(|| Failure::new("the stored key is invalid; reset the flow"))?;
        Ok(self.range(&literals, false))
    }

    pub(crate) fn key_of(&self, row: &RawRow) -> Key {
        let values = row.iter().skip(self.columns.len()).flatten().map(const_hex::encode);
        self.key_labels().zip(values).collect()
    }

    /// The key of a row, for the id of its event.
    pub(crate) fn key_text(&self, row: &RawRow) -> String {
        let values = row.iter().skip(self.columns.len()).flatten().map(const_hex::encode);
        values.collect::<Vec<_>>().join("-")
    }

    /// The literals of a key that is given as a JSON object, or `None` if the columns cannot hold it. The spellings that
    /// different databases have for one value give the same literal.
    pub(crate) fn literals(&self, key: &str) -> Option<Vec<String>> {
        let mut fields =
            cdc::parse_row(key.as_bytes()).ok().filter(|it| it.len() == self.key.len())?;
        fields.iter_mut().for_each(|it| it.envelope = Some(cdc::Envelope::Debezium));
        let literal = |(index, field): (&usize, &cdc::Field<'_>)| {
            let definition = &self.definitions[*index];
            let column = &self.columns[*index];
            let mut bytes = bytes_of(bind(definition, field).ok()?)?;
            let has_fraction = matches!(
                column.kind,
                Kind::Decimal | Kind::Time | Kind::DateTime | Kind::Timestamp
            ) && bytes.contains(&b'.');
            while bytes
                .pop_if(|it| {
                    has_fraction && *it == b'0' || column.type_name == "char" && *it == b' '
                })
                .is_some()
            {}
            bytes.pop_if(|it| has_fraction && *it == b'.');
            let Definition { charset, collation, .. } = definition;
            match column.kind {
                _ if is_labelled(column) => {
                    definition.label_number(field.value.text()?).map(|it| it.to_string())
                }
                Kind::Text(_) => {
                    let text = const_hex::encode(bytes);
                    Some(format!("CONVERT(_utf8mb4 X'{text}' USING {charset}) COLLATE {collation}"))
                }
                Kind::Uuid | Kind::Inet => Some(format!("'{}'", only(&bytes, "-:.abcdefABCDEF")?)),
                _ => self.literal(*index, &bytes),
            }
        };
        self.key.iter().zip(&fields).map(literal).collect()
    }

    /// Appends a value of a copy in the form that the events of the column at `index` have. If the
    /// column cannot hold exactly this value, nothing is appended.
    pub(crate) fn write_as_own(
        &self,
        index: usize,
        field: &cdc::Field<'_>,
        row: &mut cdc::Row,
    ) -> Option<()> {
        let definition = &self.definitions[index];
        let kind = self.columns[index].kind;
        let field = cdc::Field { envelope: Some(cdc::Envelope::Debezium), ..field.clone() };
        let mut bytes = bytes_of(bind(definition, &field).ok()?)?;

        match kind {
            Kind::Text(_) | Kind::Uuid | Kind::Inet => {
                let text = field.value.text()?;
                row.text(if definition.data_type == "char" {
                    text.trim_end_matches(' ')
                } else {
                    text
                });
                return Some(());
            }
            Kind::Decimal | Kind::Time | Kind::DateTime | Kind::Timestamp => {
                bytes = with_scale(only(&bytes, "-:. ")?, definition.scale)?.into_bytes();
            }
            Kind::Flag if !matches!(bytes[..], [b'0' | b'1']) => return None,
            _ => {}
        }
        kind.write(&bytes, row)
    }

    fn name(&self, index: usize) -> String {
        quote(&self.columns[index].name)
    }

    fn key_labels(&self) -> impl Iterator<Item = String> {
        let columns = self.key.iter().map(|index| &self.definitions[*index]);
        columns.map(|it| {
            format!("{} {} {}", it.name, it.data_type, it.collation).trim_end().to_owned()
        })
    }

    /// A literal of the column's own type. The server would compare a string with a large number as two floats.
    fn literal(&self, index: usize, bytes: &[u8]) -> Option<String> {
        let column = &self.columns[index];
        match column.kind {
            _ if is_labelled(column) => only(bytes, "").map(str::to_owned),
            Kind::Integer | Kind::Decimal | Kind::Flag | Kind::Bits => {
                only(bytes, "-.").filter(|it| it.parse::<f64>().is_ok()).map(str::to_owned)
            }
            Kind::Float | Kind::Double => {
                Some(format!("{:e}", only(bytes, "-+.e")?.parse::<f64>().ok()?))
            }
            Kind::Date | Kind::DateTime | Kind::Timestamp if bytes.get(4) != Some(&b'-') => None,
            Kind::Date | Kind::Time | Kind::DateTime | Kind::Timestamp => {
                Some(format!("'{}'", only(bytes, "-:. ")?))
            }
            Kind::Uuid | Kind::Inet => Some(format!("'{}'", column.kind.address_text(bytes)?)),
            Kind::Text(_) => Some(format!(
                "_{} X'{}'",
                self.definitions[index].charset,
                const_hex::encode(bytes)
            )),
            Kind::Binary | Kind::Json | Kind::Geometry => {
                Some(format!("X'{}'", const_hex::encode(bytes)))
            }
        }
    }
}

fn bytes_of(value: Value) -> Option<Vec<u8>> {
    Some(match value {
        Value::NULL => return None,
        Value::Bytes(bytes) => bytes,
        Value::Double(number) => format!("{number:e}").into_bytes(),
        number => number.as_sql(true).into_bytes(),
    })
}

/// A decimal or a time with this number of fractional digits, unless that would round it.
fn with_scale(text: &str, scale: usize) -> Option<String> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = fraction.trim_end_matches('0');
    let point = if scale == 0 { "" } else { "." };
    (fraction.len() <= scale).then(|| format!("{whole}{point}{fraction:0<scale$}"))
}

/// The text, if it has nothing but digits and these signs.
fn only<'b>(bytes: &'b [u8], signs: &str) -> Option<&'b str> {
    let text = std::str::from_utf8(bytes).ok().filter(|it| !it.is_empty())?;
    text.chars().all(|it| it.is_ascii_digit() || signs.contains(it)).then_some(text)
}

/// An `ENUM` or a `SET` is sorted by its number and not by its text.
fn is_labelled(column: &Column) -> bool {
    matches!(column.type_name.as_str(), "enum" | "set")
}

fn expression(column: &Column) -> String {
    let name = quote(&column.name);
    match column.kind {
        // Without this, the server rounds a `FLOAT` to six digits.
        Kind::Float | Kind::Double => format!("{name} * 1e0"),
        Kind::Flag | Kind::Bits => format!("CAST({name} AS UNSIGNED)"),
        Kind::Inet if column.type_name == "inet4" => format!("CAST({name} AS BINARY(4))"),
        Kind::Uuid | Kind::Inet => format!("CAST({name} AS BINARY(16))"),
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_a_copy_gets_the_form_of_the_sources_events() {
        for (data_type, scale, of_copy, own) in [
            ("bigint", 0, r#""990""#, Some("990")),
            ("tinyint", 0, "true", Some("1")),
            ("decimal", 2, "9.9", Some(r#""9.90""#)),
            ("decimal", 2, r#""9.999""#, None),
            ("char", 0, r#""ab  ""#, Some(r#""ab""#)),
            ("varchar", 0, "7", Some(r#""7""#)),
            ("datetime", 3, r#""2026-01-31T08:15:00.5""#, Some(r#""2026-01-31T08:15:00.500""#)),
            ("timestamp", 0, r#""2026-01-31T08:15:00""#, Some(r#""2026-01-31T08:15:00Z""#)),
        ] {
            let definition = Definition {
                data_type: data_type.into(),
                charset: "utf8mb4".into(),
                scale,
                ..Definition::default()
            };
            let table = TableName { database: "d".into(), table: "t".into() };
            let select = Select::new(&table, vec![definition], &[]).unwrap();
            let key = format!(r#"{{"k":{of_copy}}}"#);

            let mut row = cdc::Row::new(cdc::Envelope::Debezium);
            select.write_as_own(0, &cdc::parse_row(key.as_bytes()).unwrap()[0], &mut row);
            assert_eq!(row.get(0), own, "{data_type}");
        }
    }

    #[test]
    fn a_page_continues_behind_a_key_which_cannot_contain_sql() {
        let definition = |name: &str, data_type: &str, charset: &str| Definition {
            name: name.into(),
            data_type: data_type.into(),
            charset: charset.into(),
            ..Definition::default()
        };
        let definitions = vec![definition("a`", "varchar", "gbk"), definition("b", "decimal", "")];
        let table = TableName { database: "d".into(), table: "t".into() };
        let select = Select::new(&table, definitions, &["b".into(), "a`".into()]).unwrap();
        let behind = |label: &str, number: &[u8]| {
            select.behind(&vec![
                (label.into(), const_hex::encode(number)),
                ("a` varchar".into(), "27".into()),
            ])
        };
        assert_eq!(
            select.rows(&behind("b decimal", b"-7").unwrap(), 5),
            "SELECT `a```, `b`, `b`, `a``` FROM `d`.`t` AS t WHERE ((`b` > -7) OR (`b` = -7 AND `a``` > _gbk X'27')) \
             ORDER BY t.`b`, t.`a``` LIMIT 5"
        );
        assert!(behind("b decimal", b"1 OR 1").is_err());
        assert_eq!(behind("b int", b"7").unwrap(), "TRUE");
        assert!(select.literals(r#"{"b":"1.5","a`":"'"}"#).is_some());
        assert_eq!(select.literals(r#"{"b":"1--","a`":"'"}"#), None);
    }
}
