//! Writes files, and reads them with the reader of the crate `parquet`.

use bytes::Bytes;
use parquet::data_type::Decimal;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::Field;

use crate::*;

/// Returns the number of row groups, and all rows.
fn read(file: Vec<u8>) -> (usize, Vec<Vec<Field>>) {
    let reader = SerializedFileReader::new(Bytes::from(file)).expect("the file has a footer");
    let rows = reader.get_row_iter(None).expect("the file has a schema").map(|row| {
        row.expect("the row is valid").into_columns().into_iter().map(|it| it.1).collect()
    });
    (reader.num_row_groups(), rows.collect())
}

#[test]
fn every_type_keeps_its_values_and_nulls() {
    let decimal = |bytes: &[u8], precision| {
        Field::Decimal(Decimal::from_bytes(bytes.to_vec().into(), precision, 2))
    };
    let lowest = 1 - 10_i128.pow(38);
    let cases = [
        (Kind::Boolean, Value::Boolean(true), Field::Bool(true)),
        (Kind::Integer, Value::Integer(i64::MIN), Field::Long(i64::MIN)),
        (Kind::Double, Value::Double(0.1), Field::Double(0.1)),
        (Kind::Decimal { precision: 3, scale: 2 }, Value::Decimal(-2), decimal(&[255, 254], 3)),
        (
            Kind::Decimal { precision: 38, scale: 2 },
            Value::Decimal(lowest),
            decimal(&lowest.to_be_bytes(), 38),
        ),
        (Kind::Text, Value::Text(""), Field::Str(String::new())),
        (Kind::Json, Value::Json("[\"é\"]"), Field::Str("[\"é\"]".to_owned())),
        (Kind::Bytes, Value::Bytes(&[0, 255]), Field::Bytes(vec![0, 255].into())),
        (Kind::Timestamp, Value::Timestamp(-1), Field::TimestampMicros(-1)),
    ];
    for (kind, value, field) in cases {
        let mut writer = Writer::new(Vec::new(), &[Column::new("a b", kind)], 1000).unwrap();
        for value in [Value::Null, value, Value::Null, value] {
            writer.push(&[value]).unwrap();
        }
        let rows = read(writer.finish().unwrap()).1.concat();
        assert_eq!(rows, [Field::Null, field.clone(), Field::Null, field], "{kind}");
    }
}

#[test]
fn row_groups_are_bounded_and_an_invalid_row_leaves_no_trace() {
    let columns = [Column::new("n", Kind::Integer), Column::new("t", Kind::Text)];
    let mut writer = Writer::new(Vec::new(), &columns, 1000).unwrap();
    let text = "x".repeat(300);
    for n in 0..10 {
        writer.push(&[Value::Integer(n), Value::Text(&text)]).unwrap();
        assert!(matches!(writer.push(&[Value::Integer(n); 2]), Err(Error::Invalid(_))));
        assert!(matches!(writer.push(&[Value::Null]), Err(Error::Invalid(_))));
    }
    let expected = (0..10).map(|n| vec![Field::Long(n), Field::Str(text.clone())]);
    assert_eq!(read(writer.finish().unwrap()), (4, expected.collect()));
    assert_eq!(read(Writer::new(Vec::new(), &columns, 1).unwrap().finish().unwrap()), (0, vec![]));
}

#[test]
fn texts_and_nulls_keep_their_rows_in_large_row_groups() {
    let text = |row: usize| (row % 1500 < 400).then(|| format!("text {row}"));
    let mut writer = Writer::new(Vec::new(), &[Column::new("t", Kind::Text)], 60_000).unwrap();
    for text in (0..5000).map(text) {
        writer.push(&[text.as_deref().map_or(Value::Null, Value::Text)]).unwrap();
    }
    let expected = (0..5000).map(|row| vec![text(row).map_or(Field::Null, Field::Str)]);
    assert_eq!(read(writer.finish().unwrap()), (2, expected.collect()));
}

#[test]
fn a_small_row_group_has_small_pages() {
    let mut writer = Writer::new(Vec::new(), &[Column::new("t", Kind::Text)], 4 << 20).unwrap();
    for row in 0..30_000 {
        writer.push(&[Value::Text(&format!("{row:0100}"))]).unwrap();
    }

    let reader = SerializedFileReader::new(Bytes::from(writer.finish().unwrap())).unwrap();
    let pages = reader.get_row_group(0).unwrap().get_column_page_reader(0).unwrap();
    let largest = pages.map(|page| page.unwrap().buffer().len()).max().unwrap();
    assert!(largest < 512 << 10, "{largest}");
}

#[test]
fn invalid_columns_are_rejected() {
    let decimal = |precision, scale| vec![Column::new("d", Kind::Decimal { precision, scale })];
    let twins = vec![Column::new("a", Kind::Text), Column::new("A", Kind::Json)];
    for columns in [vec![], twins, decimal(0, 0), decimal(39, 0), decimal(2, 3)] {
        assert!(Writer::new(Vec::new(), &columns, 1).is_err(), "{columns:?}");
    }
    for precision in 1..=PRECISION_MAX {
        let mut writer = Writer::new(Vec::new(), &decimal(precision, precision), 1).unwrap();
        assert!(writer.push(&[Value::Decimal(10_i128.pow(precision.into()))]).is_err());
    }
}

#[test]
fn decimals_are_exact_or_rejected() {
    let valid =
        [("-12.5", -1250), ("+.01", 1), ("0999.9900", 99_999), ("1e2", 10_000), ("0e99", 0)];
    for (text, expected) in valid {
        assert_eq!(parse_decimal(text, 5, 2), Ok(expected), "{text}");
    }
    for text in ["", "-", ".", "1.001", "1000", "1e", "1e2147483647", "1e-3", "--1", "1.2.3", "NaN"]
    {
        assert!(parse_decimal(text, 5, 2).is_err(), "{text}");
    }
    assert_eq!(parse_decimal(&"9".repeat(38), 38, 0), Ok(10_i128.pow(38) - 1));
}
