//! The output formats of `ferromq sql`.

use std::process::Command;

use integration_tests::shell::printed;

use super::support::{Sql, with_orders};

#[track_caller]
fn output(sql: &Sql, query: &str, flags: &[&str]) -> String {
    let output = sql.command(query).args(flags).output().unwrap();
    assert!(output.status.success(), "{query}: {}", printed(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn each_format_keeps_text_and_numbers() {
    let (_server, sql) = with_orders(1);
    let query = "SELECT '=1+1' AS a, 'x,\"' || char(10, 27) AS b, -9007199254740993 AS c, NULL AS d, '' AS e, \
                 x'ff00' AS f";
    assert_eq!(
        output(&sql, query, &["-o", "csv"]),
        "a,b,c,d,e,f\n'=1+1,\"x,\"\"\n\u{1b}\",-9007199254740993,,\"\",/wA=\n"
    );
    assert_eq!(
        output(&sql, query, &["-o", "jsonl"]).trim_end(),
        r#"{"a":"=1+1","b":"x,\"\n\u001b","c":-9007199254740993,"d":null,"e":"","f":{"base64":"/wA="}}"#
    );
    let table = output(&sql, query, &[]);
    assert!(
        table.lines().count() == 2
            && table.contains("-9007199254740993")
            && !table.contains('\u{1b}')
    );
    assert!(
        output(&sql, "SELECT body FROM topic('orders')", &["-o", "jsonl"])
            .starts_with(r#"{"body":{"id":0,"#)
    );
    let many = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n";
    let many = sql.command(many).output().unwrap();
    assert!(!many.status.success() && printed(&many).contains("more than 10000 rows"));
}

#[test]
fn a_failed_export_leaves_no_file_that_looks_complete() {
    let (_server, sql) = with_orders(500);
    let folder = tempfile::tempdir().unwrap();
    for columns in ["id, body", "id, body, offset + 1"] {
        let query =
            format!("SELECT {columns} FROM topic('orders') WHERE ago(iif(queue < 3, '1s', 'x'))");
        for format in ["jsonl", "csv", "parquet"] {
            let file = folder.path().join(format!("orders.{format}"));
            std::fs::write(&file, "earlier").unwrap();
            let failed = sql.command(&query).arg("--out").arg(&file).output().unwrap();
            assert!(!failed.status.success() && printed(&failed).contains("not a duration"));
            assert_eq!(std::fs::read_to_string(&file).unwrap(), "earlier");
            std::fs::remove_file(&file).unwrap();
            assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
            let piped = sql.command(&query).args(["-o", format]).output().unwrap();
            let is_marked = match format {
                "parquet" => piped.stdout.len() <= 4 || !piped.stdout.ends_with(b"PAR1"),
                _ => piped.stdout.ends_with(b"this output is incomplete\n"),
            };
            assert!(!piped.status.success() && is_marked, "{format}");
        }
    }
}

#[test]
#[ignore = "needs python3 with the package duckdb"]
fn duckdb_reads_the_exports_with_the_same_counts_and_sums() {
    let (_server, sql) = with_orders(20_000);
    let folder = tempfile::tempdir().unwrap();
    let totals = "SELECT count(*), count(DISTINCT id), sum(offset), sum(body ->> 'total'), max(stored_ms) \
                  FROM topic('orders')";
    let expected = sql.query(totals).ok()[0].to_string();
    let all = "*";
    let computed = "id, offset, stored_ms, body ->> 'total' AS total, x'ff' AS blob";
    for (format, columns, total, time) in [
        ("parquet", all, "(body ->> 'total')::DOUBLE", "epoch_ms(stored_ms)"),
        ("parquet", computed, "total * octet_length(blob)", "epoch_ms(stored_ms)"),
        ("jsonl", all, "body.total", "stored_ms"),
        ("csv", all, "(body ->> 'total')::DOUBLE", "stored_ms"),
    ] {
        let file = folder.path().join(format!("orders.{format}")).display().to_string();
        output(&sql, &format!("SELECT {columns} FROM topic('orders')"), &["--out", &file]);
        let query = format!(
            "SELECT count(*), count(DISTINCT id), sum(\"offset\"), sum({total}), max({time}) FROM '{file}'"
        );
        let script = "import duckdb, json, sys; print(json.dumps(duckdb.connect().execute(sys.argv[1]).fetchone(), separators=',:'))";
        let read = Command::new("python3").args(["-c", script, &query]).output().unwrap();
        assert_eq!(printed(&read).trim_end(), expected, "{format} with {columns}");
    }
}

#[test]
fn a_saved_query_is_read_and_only_a_csv_file_gets_a_byte_order_mark() {
    let (_server, sql) = with_orders(1);
    let folder = tempfile::tempdir().unwrap();
    let saved = folder.path().join("a.sql");
    let result = folder.path().join("a.csv");
    let query = "--Today's cities\nSELECT '上海' AS city;\n-- end\n";
    for text in [
        query.to_owned(),
        format!("\u{feff}{}", query.replace('\n', "\r\n")),
        query.replace('\n', "\r"),
    ] {
        assert_eq!(output(&sql, &text, &["-ocsv"]), "city\n上海\n");
        let marked = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'));
        let wide = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [wide, text.into_bytes()] {
            std::fs::write(&saved, bytes).unwrap();
            let input = std::fs::File::open(&saved).unwrap();
            let done = sql.command("-").arg("--out").arg(&result).stdin(input).output().unwrap();
            assert!(done.status.success(), "{}", printed(&done));
            assert_eq!(std::fs::read_to_string(&result).unwrap(), "\u{feff}city\n上海\n");
        }
    }
}
