use super::*;

/// The documents as JSON, or the error.
fn json(text: &str) -> String {
    match read(text) {
        Ok(nodes) => nodes.iter().map(Node::to_json).collect::<Vec<_>>().join(" "),
        Err(error) => error.to_string(),
    }
}

#[test]
fn only_decimal_numbers_and_the_core_words_are_not_strings() {
    let exact = "[12345678901234567890.123,123456789012345678901234,1.10,1e3,-0]";
    for (text, expected) in [
        (exact, exact),
        ("[+5, .5, ~, Null, True, tRUE]", r#"[5,0.5,null,null,true,"tRUE"]"#),
        ("[yes, NO, on, off, 01067, 12:30]", r#"["yes","NO","on","off","01067","12:30"]"#),
        ("[0xZ, 0x+1, 1__0, 1_, 0_1, 1_0.5]", r#"["0xZ","0x+1","1__0","1_","0_1","1_0.5"]"#),
        ("[., 1.e, 1.2.3, .e3, nan]", r#"[".","1.e","1.2.3",".e3","nan"]"#),
        (r#"[!!str 5, !!int "5", !!bool "true", "5"]"#, r#"["5",5,true,"5"]"#),
        ("{1: a, true: b, 1.50: c, 0x10: d}", r#"{"1":"a","true":"b","1.50":"c","0x10":"d"}"#),
        ("a: 1\r\n---\r\nb: |\r\n  x\r\n  y\r\n", r#"{"a":1} {"b":"x\ny\n"}"#),
        ("a: >-\n  x\n  y\n", r#"{"a":"x y"}"#),
        ("[&a {a: 1}, {<<: [*a, {a: 2, b: 2}], c: 3}]", r#"[{"a":1},{"c":3,"a":1,"b":2}]"#),
        (r#"{<<: null, "<<": {a: 1}}"#, r#"{"<<":{"a":1}}"#),
        ("1: a\n\"1\": b", "line 2: the key `1` appears twice"),
        ("[0x1F, -0o17, 0b11, 1_000]", r#"["0x1F","-0o17","0b11","1_000"]"#),
        ("[1., 1.e3, 01.5, -.inf]", r#"["1.","1.e3","01.5","-.inf"]"#),
        ("{True: a, +5: b}", r#"{"true":"a","5":"b"}"#),
    ] {
        assert_eq!(json(text), expected, "{text}");
    }
}

#[test]
fn an_unknown_tag_is_refused() {
    assert!(json("a: 1\nb: !env B").starts_with("line 2: YAML tags are not supported"));
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % limit
    }

    fn text(&mut self) -> String {
        let pieces = "a|名|😀| |no|Null|y|1e3|0x1F|1_0|007|.inf|~|<<|---|...|- |? |: | #|,|[|{|&a|*a|!|%|@|'|\"|\\|$.a|/|\
                      \n|\r\n|\t|\0|\u{1b}|\u{7f}|\u{85}|\u{a0}|\u{2028}|\u{feff}|\u{ffff}";
        let pieces: Vec<&str> = pieces.split('|').chain(["|"]).collect();
        let text: String = (0..self.below(4)).map(|_| pieces[self.below(pieces.len())]).collect();
        text.repeat(if self.below(50) == 0 { 600 } else { 1 })
    }

    fn node(&mut self, depth: usize) -> Node {
        let numbers =
            ["-0", "1.10", "1e3", "1E-400", "12345678901234567890.123", "123456789012345678901234"];
        Node::from(match self.below(if depth == 0 { 5 } else { 12 }) {
            0 => Value::Null,
            1 => Value::Bool(self.below(2) == 0),
            2 => Value::Number(numbers[self.below(numbers.len())].to_owned()),
            3 | 4 => Value::Text(self.text()),
            5..8 => Value::List((0..self.below(4)).map(|_| self.node(depth - 1)).collect()),
            _ => {
                let mut entries: Vec<_> =
                    (0..self.below(5)).map(|_| (self.text(), self.node(depth - 1))).collect();
                let mut keys = HashSet::new();
                entries.retain(|(key, _)| keys.insert(key.clone()));
                Value::Map(entries)
            }
        })
    }
}

#[test]
fn written_yaml_is_read_back_unchanged() {
    for seed in 0..2000 {
        let node = Random(seed).node(3);
        let text = write(&node);
        assert_eq!(read(&text), Ok(vec![node]), "seed {seed}: {text}");
    }
}

#[test]
fn yaml_is_written_in_block_style() {
    let node = Node::from_json(r#"{"a":[{"b":"no","c":[]},["x y",1e3]],"":{"d":"1\n"}}"#).unwrap();
    let text = "a:\n  - b: \"no\"\n    c: []\n  - - x y\n    - 1e3\n\"\":\n  d: \"1\\n\"\n";
    assert_eq!(write(&node), text);
}
