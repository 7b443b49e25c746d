use super::*;

/// Encodes a template in which each `$` stands for the string `value`.
fn encode(place: Place<'_>, template: &str, value: &str) -> Option<String> {
    let mut draft = Draft::default();
    for (at, literal) in template.split('$').enumerate() {
        if at > 0 {
            draft.push(Kind::Text, value);
        }
        if !literal.is_empty() {
            draft.push(Kind::Literal, literal);
        }
    }
    draft.encode(place).ok()
}

/// An empty expectation means that the value is refused.
fn check(content_type: &str, cases: &[(&str, &str, &str)]) {
    for (template, value, expected) in cases {
        let encoded = encode(Place::Body(content_type), template, value);
        assert_eq!(encoded.unwrap_or_default(), *expected, "{content_type} {template} {value}");
    }
}

#[test]
fn a_value_stays_one_field_of_a_form() {
    check(
        " Application/X-WWW-Form-URLEncoded ; charset=UTF-8",
        &[
            ("a=5&n=$", "tea&a=500", "a=5&n=tea%26a%3D500"),
            ("n=$&a=5", "1+1 %41 茶;", "n=1%2B1%20%2541%20%E8%8C%B6%3B&a=5"),
            ("$=1", "a=2&b", "a%3D2%26b=1"),
            (r#"p={"t":"$"}&a=5"#, "\"&", r#"p={"t":"%5C%22%26"}&a=5"#),
            ("p=%7B%22t%22:+$%7D", "x", "p=%7B%22t%22:+%22x%22%7D"),
            ("p=[$]", "x", "p=[x]"),
            ("$", "a=1&b=2", "a=1&b=2"),
        ],
    );
}

#[test]
fn a_value_stays_one_json_value() {
    for content_type in ["application/json", "application/vnd.a+JSON; v=1", "application/x-ndjson"]
    {
        check(
            content_type,
            &[
                (
                    "{\"a\":\"$\"}\n{\"b\":$}\n",
                    "\"\n",
                    "{\"a\":\"\\\"\\n\"}\n{\"b\":\"\\\"\\n\"}\n",
                ),
                (r#""\" $""#, "\\", r#""\" \\""#),
                ("note: $", "\"", "note: \""),
            ],
        );
    }
    check("", &[(r#"{"a":"$"}"#, "\"", r#"{"a":"\""}"#), ("[$] <a>&", "\"<&", "[\"<&] <a>&")]);
}

#[test]
fn a_value_adds_no_markup() {
    for content_type in ["text/xml", "application/soap+xml; action=\"a\"", "TEXT/HTML"] {
        check(
            content_type,
            &[
                ("<a>$</a>", "</a>&'\n", "<a>&lt;/a&gt;&amp;&#39;\n</a>"),
                ("<a b='>' c=\"$\"/>", "\"\n", "<a b='>' c=\"&quot;&#10;\"/>"),
                ("<!-- ' $ --><a>$</a>", "-->", "<!-- ' &#45;&#45;&gt; --><a>--&gt;</a>"),
                ("<a>1 < 2 $</a>", "<", "<a>1 < 2 &lt;</a>"),
                ("<$>1</$>", "sum", "<sum>1</sum>"),
                ("<a b=$ c=d>", "1 e=2", ""),
                ("<a b=$ c=d>", "", ""),
                ("$\n", "<a/>", "<a/>\n"),
            ],
        );
    }
    check(
        "application/xml",
        &[
            ("<a><![CDATA[$]]>$</a>", "<&", "<a><![CDATA[<&]]>&lt;&amp;</a>"),
            ("<![CDATA[$]]>", "]]><b>", "<![CDATA[]]]]><![CDATA[><b>]]>"),
            ("<![CDATA[$>]]>", "]]", "<![CDATA[]]]]><![CDATA[>]]>"),
            ("<![CDATA[]]$]]>", ">", "<![CDATA[]]]]><![CDATA[>]]>"),
            ("<a>$</a>", "\u{1}", ""),
        ],
    );
    check(
        "text/html",
        &[
            ("<SCRIPT>f('$')</script>$", "'<", "<SCRIPT>f('\\u0027\\u003c')</script>&#39;&lt;"),
            ("<script>f($)</script>", "g()", "<script>f(\"g\\u0028\\u0029\")</script>"),
            ("<style>a{color:$}</style>", "#fff", "<style>a{color:#fff}</style>"),
            ("<style>a{color:$}</style>", "red}", ""),
        ],
    );
    check("application/graphql", &[(r#"{a(b:"$")}"#, "\")", r#"{a(b:"\u0022\u0029")}"#)]);
}

#[test]
fn a_value_stays_one_cell_of_a_table() {
    check(
        "text/csv; header=absent",
        &[
            ("5,$,x\r\n", "tea", "5,tea,x\r\n"),
            ("5,$,x\r\n", "a,\"b\"\n", "5,\"a,\"\"b\"\"\n\",x\r\n"),
            ("5,Dear $!", "a,b", "5,\"Dear a,b!\""),
            ("\"a,\"\"$\",5", "\",", "\"a,\"\"\"\",\",5"),
            ("5;$;\"a,b,c,d\"", "a;b", "5;\"a;b\";\"a,b,c,d\""),
            ("$\n", "a,b", "\"a,b\"\n"),
            ("\"a\"$", ",", ""),
        ],
    );
    check("text/tab-separated-values", &[("5\t$", "a,b", "5\ta,b"), ("5\t$", "a\tb", "")]);
}

#[test]
fn a_value_stays_one_yaml_scalar() {
    check(
        "application/yaml",
        &[
            ("a: $\nb: it's $\n", "x, y", "a: x, y\nb: it's x, y\n"),
            ("a: $\nb: 5", "x\nb: 500", "a: \"x\\nb: 500\"\nb: 5"),
            ("- $", "*x", "- \"*x\""),
            ("a: [$, 1]", "x, y", "a: [\"x, y\", 1]"),
            ("a: \"$\"\nb: '$'", "\"'", "a: \"\\\"'\"\nb: '\"'''"),
            ("- a: |\n    $\n  b: $\n", "x\ny", "- a: |\n    x\n    y\n  b: \"x\\ny\"\n"),
            ("a: Dear $", "x\nb: 500", ""),
            ("a: '$'", "\n", ""),
        ],
    );
}

#[test]
fn a_value_stays_in_its_part_and_follows_the_type_of_the_part() {
    let body = |head: &str, content: &str| {
        format!("--b1\r\nContent-Disposition: form-data; {head}\r\n\r\n{content}\r\n--b1--\r\n")
    };
    let plain = "name=n";
    let xml = "name=n\r\ncontent-type: text/xml";
    for content_type in ["Multipart/Form-Data; Boundary=\"b1\"", "multipart/mixed"] {
        check(
            content_type,
            &[
                (&body(plain, "$"), "a&\"\r\n--b2 --b1", &body(plain, "a&\"\r\n--b2 --b1")),
                (&body(plain, "$"), "a\r\n--b1\r\n", ""),
                (&body(plain, "$"), "--b1--", ""),
                (&body(plain, "-$"), "-b1", ""),
                (&body("name=\"$\"", "$"), "\"; a=\\", &body(r#"name="\"; a=\\""#, "\"; a=\\")),
                (&body("name=\"$\"", "1"), "a\r\n", ""),
                (&body(xml, "<a>$</a>"), "<", &body(xml, "<a>&lt;</a>")),
                (&body(xml, "$"), "<a/>", &body(xml, "<a/>")),
                (&body(plain, "{\"a\":$}"), "\"", &body(plain, r#"{"a":"\""}"#)),
            ],
        );
    }
}

#[test]
fn a_value_adds_no_parameter_to_a_header() {
    for (name, template, value, expected) in [
        ("Cookie", "a=$; b=1", "x; b=2", "a=x%3B%20b=2; b=1"),
        ("cookie", "$", "a=1; b=2", "a=1; b=2"),
        ("content-disposition", "inline; filename=\"$\"", "\"; a", r#"inline; filename="\"; a""#),
        ("x-order", "a=5, n=$", "x, a=6", "a=5, n=x%2C a=6"),
        ("x-order", "n=$", "Doe, Jo & Co", "n=Doe, Jo & Co"),
        ("authorization", "Bearer $", "a;b=\"", "Bearer a;b=\""),
    ] {
        assert_eq!(encode(Place::Header(name), template, value).unwrap(), expected);
    }
}

#[test]
fn json_that_is_declared_as_a_form_has_no_further_fields() {
    let protect = |kind| Place::Body(kind).protect_json(r#"{"a":"&b=1"}"#.to_owned());
    assert_eq!(protect("application/x-www-form-urlencoded"), r#"{"a":"\u0026b=1"}"#);
    assert_eq!(protect("application/json"), r#"{"a":"&b=1"}"#);
}
