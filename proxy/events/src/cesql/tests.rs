use super::*;

fn event() -> Event {
    let mut event = Event::new("A-1", "/shop", "order.paid");
    for (name, value) in [("hop", "5"), ("ttl", "10"), ("region", "north"), ("test", "FALSE")] {
        event.set(name, value).unwrap();
    }
    event
}

#[test]
fn expressions_have_the_values_of_the_specification() {
    let int = |number| (Value::Integer(number), None);
    let text = |text: &'static str| (Value::Text(text.into()), None);
    let truth = |truth| (Value::Boolean(truth), None);
    let fault = |value, fault| (value, Some(fault));
    for (expression, (value, fault)) in [
        ("4 * 2 + 4 / 2", int(10)),
        ("-4 -1", int(-5)),
        ("--'10'", int(10)),
        ("-2147483648", int(i32::MIN)),
        ("5 + TRUE", int(6)),
        ("7 % 0", fault(ZERO, Fault::Math)),
        ("1 / missing", fault(ZERO, Fault::MissingAttribute)),
        ("hop < ttl and INT(hop) < 1000", truth(true)),
        ("hop = 5", truth(true)),
        ("true = 'TRUE'", truth(false)),
        ("'TRUE' = true", truth(true)),
        ("false AND 1 = 1 / 0", truth(false)),
        ("true AND missing = ''", fault(FALSE, Fault::MissingAttribute)),
        ("NOT EXISTS subject AND EXISTS ID", truth(true)),
        ("type LIKE 'order.%' AND region NOT LIKE 'n_rt'", truth(true)),
        ("'a%c' LIKE 'a\\%c' XOR 'abc' LIKE 'a\\%c'", truth(true)),
        ("hop IN (1, 5)", truth(true)),
        ("region NOT IN ('south', CONCAT('no', 'rth'))", truth(false)),
        ("CONCAT_WS('-', id, hop, 1)", text("A-1-5-1")),
        ("SUBSTRING('Sakila', -5, 3)", text("aki")),
        ("SUBSTRING('ab', 3)", fault(EMPTY, Fault::Function)),
        ("RIGHT('äöü', 2)", text("öü")),
        ("UPPER(TRIM(' x '))", text("X")),
        ("ABS(-2147483648)", fault(Value::Integer(i32::MAX), Fault::Math)),
        ("'it''s' = \"it's\"", truth(true)),
    ] {
        let event = event();
        let read = Expression::parse(expression).unwrap();
        assert_eq!(read.evaluate(&event), Outcome { value, fault }, "{expression}");
    }
    assert!(!Expression::parse("subject != 'x'").unwrap().matches(&event()));
    assert!(!Expression::parse("id").unwrap().matches(&event()));
}

#[test]
fn errors_say_where_and_why() {
    for (expression, error) in [
        ("", "character 1: a value is expected here"),
        ("ABC(", "character 1: unknown function `ABC`"),
        ("id = 'x", "character 6: unterminated string"),
        ("id = 'ä' ;", "character 10: unexpected character `;`"),
        ("id LIKE 5", "character 9: `LIKE` requires a quoted string"),
        ("(id", "character 4: `)` is expected here"),
        ("id id", "character 4: `id` is not expected here"),
        ("LEFT('a')", "character 1: function `LEFT` does not take 1 arguments"),
        ("3000000000", "character 1: a number must be between"),
    ] {
        let refused = Expression::parse(expression).unwrap_err().to_string();
        assert!(refused.starts_with(error), "{expression}: {refused}");
    }
    for deep in ["(".repeat(2000), "NOT ".repeat(2000), "1+".repeat(2000), "id AND ".repeat(1000)] {
        assert!(Expression::parse(&deep).is_err());
    }
}
