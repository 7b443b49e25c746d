//! Exports and imports, with a catalogue in memory.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::collections::BTreeMap;

use asyncapi::{Format, Options, Plan, Scope, Syntax};
use catalog::declaration::Declarations;
use catalog::view::TypeSchema;
use catalog::viewer::Unrestricted;
use catalog::{Catalog, Channel, Inputs};
use events::rule::Bus;
use events::schema::Checker;
use serde_json::{Value, json};

const CORPUS: [&str; 2] = [
    include_str!("../../../../integration-tests/bindings/schemas.jsonl"),
    include_str!("../../../../integration-tests/asyncapi/schemas.jsonl"),
];
const HEAD: &str = "asyncapi: 3.0.0\ninfo: {title: app}\n";

/// A catalogue with the bus `shop`.
fn assemble(mut declarations: Declarations) -> Catalog {
    let mut schemas = BTreeMap::new();
    for it in &mut declarations.types {
        let schema = it.schema.take();
        let compatibility = it.compatibility.take();
        let Some(schema) = schema.filter(|it| Checker::new(it).is_ok()) else { continue };
        let level = compatibility.unwrap_or_default().name();
        let text = format!(
            r#"{{"bus": "", "type": "", "compatibility": "{level}", "versions": [{{"version": 1, "id": "", "schema": {schema}}}]}}"#
        );
        schemas.insert(
            (it.channel.clone(), it.name.clone()),
            TypeSchema::new(serde_json::from_str(&text).unwrap()),
        );
    }
    let inputs = Inputs { declarations, buses: vec![Bus::named("shop")], ..Inputs::default() };
    Catalog::assemble_with(inputs, &mut |channel, _, name| {
        schemas.get(&(channel.clone(), name.to_owned())).cloned()
    })
}

fn declared(manifest: &Value) -> Catalog {
    assemble(serde_json::from_str(&manifest.to_string()).unwrap())
}

fn import(text: &str, options: &Options, stored: &Catalog) -> Result<Plan, String> {
    let plan = asyncapi::import(("a.yaml", text), &BTreeMap::new(), options, stored, &|_| true);
    plan.map_err(|error| error.to_string())
}

fn fresh(text: &str) -> Plan {
    import(text, &Options::default(), &declared(&json!({}))).unwrap()
}

fn notes(plan: &Plan) -> Vec<String> {
    plan.notes.iter().map(|it| format!("{:?} {}", it.kind, it.subject)).collect()
}

fn shop() -> Channel {
    Channel::Bus("shop".to_owned())
}

/// A document with one message, which has these fields.
fn with_message(fields: &str) -> String {
    format!("{HEAD}channels: {{c: {{address: c, messages: {{m: {{{fields}}}}}}}}}\n")
}

#[test]
fn awkward_schemas_keep_their_verdicts_and_their_documents() {
    let cases: Vec<Value> = CORPUS
        .iter()
        .flat_map(|it| it.lines())
        .map(|it| serde_json::from_str(it).unwrap())
        .collect();
    let texts =
        |case: &Value| -> Vec<String> { serde_json::from_value(case["examples"].clone()).unwrap() };
    let types = cases.iter().map(|case| {
        let examples = Vec::from_iter(texts(case).iter().map(|it| format!(r#"{{"data":{it}}}"#)));
        let name = &case["type"];
        let schema = &case["schema"];
        let examples = examples.join(",");
        format!(
            r#"{{"channel":"bus:shop","type":{name},"schema":{schema},"examples":[{examples}]}}"#
        )
    });
    let manifest = format!(r#"{{"types":[{}]}}"#, types.collect::<Vec<_>>().join(","));
    let first = assemble(serde_json::from_str(&manifest).unwrap());
    let data: Vec<Value> =
        cases.iter().flat_map(texts).map(|it| serde_json::from_str(&it).unwrap()).collect();
    for form in [(Format::AsyncApi30, Syntax::Yaml), (Format::OpenApi, Syntax::Json)] {
        let export = |from: &Catalog| {
            let scope = Scope::Channel(shop());
            asyncapi::export(from, &Unrestricted, &BTreeMap::new(), &scope, form).unwrap().content
        };
        let document = export(&first);
        let plan = fresh(&document);
        assert_eq!(notes(&plan), [""; 0]);
        for (case, it) in cases.iter().map(|case| {
            (case, plan.declarations.types.iter().find(|it| case["type"] == it.name).unwrap())
        }) {
            // OpenAPI 3.1 cannot ask for formats to be checked.
            if form.0 == Format::OpenApi && it.name == "format.checked" {
                continue;
            }
            let [old, new] = [&case["schema"], it.schema.as_deref().unwrap()]
                .map(|it| Checker::new(it).unwrap());
            for value in data.iter().chain([&json!({"day": "soon"})]) {
                let [old, new] = [&old, &new].map(|it| it.check_data(value).is_empty());
                assert_eq!(old, new, "{}: {value}", it.name);
            }
        }
        let second = assemble(plan.declarations);
        let again = export(&second);
        assert_eq!(document.lines().zip(again.lines()).find(|it| it.0 != it.1), None);
        assert_eq!(document.len(), again.len());
        for stored in [&first, &second] {
            let plan = import(&document, &Options::default(), stored).unwrap();
            assert_eq!((&plan.declarations, &plan.notes), (&Declarations::default(), &Vec::new()));
        }
    }
}

#[test]
fn schemas_keep_every_digit_through_an_export_and_an_import() {
    let schema = r#"{"default":123456789012345678901234,"enum":[1.1,123456789012345678901234],"minimum":-12345678901234567890.123}"#;
    let manifest =
        format!(r#"{{"types":[{{"channel":"bus:shop","type":"a","schema":{schema}}}]}}"#);
    let stored = assemble(serde_json::from_str(&manifest).unwrap());
    for form in [(Format::AsyncApi30, Syntax::Yaml), (Format::OpenApi, Syntax::Json)] {
        let scope = Scope::Channel(shop());
        let exported = asyncapi::export(&stored, &Unrestricted, &BTreeMap::new(), &scope, form);
        let document = exported.unwrap().content;
        let found = fresh(&document).declarations.types.remove(0).schema.unwrap();
        assert_eq!(found.to_string(), schema);
        let plan = |text: &str| import(text, &Options::default(), &stored).unwrap();
        assert_eq!(notes(&plan(&document)), [""; 0]);
        assert_eq!(notes(&plan(&document.replace("890.123", "890.124"))), ["Kept schema"]);
    }
}

#[test]
fn a_document_has_only_the_teams_that_it_names() {
    let edge = json!([{"channel": "bus:shop", "type": "paid"}]);
    let first = declared(&json!({
        "teams": [{"name": "sales"}],
        "services": [{"name": "checkout", "owner": "sales", "sends": edge}, {"name": "billing", "receives": edge}],
    }));
    for (scope, format, has_team) in [
        (Scope::Channel(shop()), Format::AsyncApi30, true),
        (Scope::Channel(shop()), Format::OpenApi, false),
        (Scope::Service("billing".to_owned()), Format::AsyncApi30, false),
    ] {
        let export = |from: &Catalog| {
            let form = (format, Syntax::Yaml);
            asyncapi::export(from, &Unrestricted, &BTreeMap::new(), &scope, form).unwrap().content
        };
        let document = export(&first);
        assert_eq!(document.contains("sales"), has_team, "{document}");
        assert_eq!(export(&assemble(fresh(&document).declarations)), document);
    }
}

#[test]
fn each_version_has_its_direction() {
    let old = "asyncapi: 2.6.0\ninfo: {title: app}\nchannels:
      in: {publish: {message: {oneOf: [{name: ask}]}}}
      out: {subscribe: {message: {$ref: '#/components/messages/tell'}}}\ncomponents: {messages: {tell: {}}}";
    let channels = "channels: {i: {address: in, messages: {ask: {}}}, o: {address: out, messages: {tell: {}}}}";
    let receive = "action: receive, channel: {$ref: '#/channels/i'}";
    let out = "channel: {$ref: '#/channels/o'}";
    let two =
        format!("{HEAD}{channels}\noperations: {{a: {{{receive}}}, b: {{action: send, {out}}}}}");
    let reply = format!("{HEAD}{channels}\noperations: {{a: {{{receive}, reply: {{{out}}}}}}}");
    for text in [old, &two, &two.replace("3.0.0", "3.1.0"), &reply] {
        let expected = json!([{
            "name": "app", "revision": 0,
            "receives": [{"channel": "topic:in", "type": "ask"}], "sends": [{"channel": "topic:out", "type": "tell"}],
        }]);
        assert_eq!(json!(fresh(text).declarations.services), expected, "{text}");
    }
}

#[test]
fn a_trait_wins_in_version_2_and_loses_in_version_3() {
    let fields = "name: m, summary: own, traits: [{summary: first, description: first}, {description: last}]";
    let old = format!(
        "asyncapi: 2.6.0\ninfo: {{title: app}}\nchannels: {{c: {{publish: {{message: {{{fields}}}}}}}}}"
    );
    for (text, summary) in [(old, "first"), (with_message(fields), "own")] {
        let it = fresh(&text).declarations.types.remove(0);
        assert_eq!((&*it.summary, &*it.description), (summary, "last"));
    }
}

#[test]
fn payloads_are_read_in_their_dialects() {
    let components = "components: {schemas: {Node: {properties: {next: {$ref: '#/components/schemas/Link'}}}, \
        Link: {items: {$ref: '#/components/schemas/Node'}}}}";
    for (payload, expected) in [
        (
            "{$ref: '#/components/schemas/Node'}",
            json!({"properties": {"next": {"$ref": "#/$defs/Link"}}, "$defs": {"Link": {"items": {"$ref": "#"}}}}),
        ),
        (
            "{schemaFormat: 'application/vnd.oai.openapi;version=3.0.0', schema: {type: number, nullable: true, minimum: 1, exclusiveMinimum: true}}",
            json!({"type": ["number", "null"], "exclusiveMinimum": 1}),
        ),
        (
            "{$ref: '#/definitions/a', definitions: {a: {items: [{$ref: '#b'}]}, b: {$id: '#b', type: string}}}",
            json!({"prefixItems": [{"$ref": "#/$defs/b"}], "$defs": {"b": {"type": "string"}}}),
        ),
        (
            "{anyOf: [&a {maximum: 1.50}, {<<: *a}]}",
            json!({"anyOf": [{"maximum": 1.5}, {"maximum": 1.5}]}),
        ),
    ] {
        let text = format!("\u{feff}{}{components}", with_message(&format!("payload: {payload}")));
        let plan = fresh(&text.replace('\n', "\r\n"));
        assert_eq!(plan.declarations.types[0].schema, Some(expected.into()), "{payload}");
    }
}

#[test]
fn the_parts_that_are_left_out_are_named() {
    for (fields, expected) in [
        ("bindings: {kafka: {}}", "Field bindings"),
        (
            "payload: {schemaFormat: application/vnd.apache.avro, schema: {$ref: a.avsc}}",
            "SchemaFormat application/vnd.apache.avro",
        ),
        ("contentType: text/xml, payload: {}", "ContentType text/xml"),
        ("payload: {pattern: '(a'}", "InvalidSchema "),
    ] {
        let plan = fresh(&with_message(fields));
        assert!(
            matches!(&notes(&plan)[..], [only] if only.starts_with(expected)),
            "{:?}",
            plan.notes
        );
        assert!(plan.notes[0].places[0].starts_with("a.yaml#/channels/c/messages/m"));
        assert_eq!(plan.declarations.types[0].schema, None);
    }
    let plan = fresh(&format!(
        "{HEAD}channels: {{c: {{address: 'lamps.1/{{id}}/dim', parameters: {{id: {{}}}}}}}}"
    ));
    assert_eq!(notes(&plan), ["Renamed topic:lamps_1_dim", "Field parameters"]);
}

#[test]
fn a_refusal_has_the_place_and_the_reason() {
    let payload =
        |reference: &str| with_message(&format!("payload: {{items: {{$ref: '{reference}'}}}}"));
    let place = "a.yaml#/channels/c/messages/m";
    let level =
        |at: usize| format!("a{at}: &a{at} [{}]\n", vec![format!("*a{}", at - 1); 9].join(","));
    let bomb =
        format!("a0: &a0 {}\n{}", "x".repeat(1 << 20), (1..9).map(level).collect::<String>());
    for (text, expected) in [
        (
            payload("https://schemas.invalid/a.json"),
            [&format!("{place}/payload/items"), "nothing is fetched"],
        ),
        (payload("/a.json"), [place, "nothing is fetched"]),
        (payload("b.yaml#/a"), [place, "a file that is missing"]),
        (payload("#/components/a"), [place, "leads nowhere"]),
        (with_message("$ref: '#/channels/c/messages/m'"), [place, "cycle"]),
        (with_message("payload: {$ref: '#/channels/c/messages/m/payload'}"), [place, "cycle"]),
        (with_message(&format!("name: {}", "n".repeat(300))), [place, "256 bytes"]),
        (
            format!("{HEAD}operations: {{a: {{action: publish}}}}"),
            ["#/operations/a", "`send` or `receive`"],
        ),
        ("asyncapi: 1.2.0".to_owned(), ["a.yaml", "1.2.0 is not supported"]),
        ("openapi: 3.1.0".to_owned(), ["a.yaml", "--bus"]),
        ("a: [".to_owned(), ["a.yaml: line", "not valid YAML"]),
        (bomb, ["a.yaml: line", "aliases expanded"]),
    ] {
        let error = import(&text, &Options::default(), &Catalog::default()).unwrap_err();
        assert!(expected.iter().all(|it| error.contains(it)), "{error}");
    }
}

#[test]
fn stored_values_are_replaced_only_on_request_and_never_removed() {
    let stored = declared(&json!({
        "services": [{"name": "app", "users": ["ada"], "sends": [{"channel": "topic:other"}], "revision": 4}],
        "types": [{
            "channel": "topic:c", "type": "m", "summary": "mine", "owner": "sales", "revision": 2,
            "schema": {"type": "object"}, "examples": [{"name": "a", "data": 1}, {"name": "b", "data": 2}],
        }],
    }));
    let text = with_message(
        "summary: theirs, description: new, payload: {}, examples: [{name: a, payload: 3}]",
    ) + "operations: {a: {action: send, channel: {$ref: '#/channels/c'}}}";
    let careful = import(&text, &Options::default(), &stored).unwrap();
    assert_eq!(notes(&careful), ["Kept examples", "Kept schema", "Kept summary"]);
    let mut expected = json!({
        "channel": "topic:c", "type": "m", "summary": "mine", "description": "new", "owner": "sales", "state": "active",
        "revision": 2, "examples": [{"name": "a", "data": 1}, {"name": "b", "data": 2}],
    });
    assert_eq!(json!(careful.declarations.types[0]), expected);
    let sends = json!([{"channel": "topic:other"}, {"channel": "topic:c", "type": "m"}]);
    let service = json!([{"name": "app", "users": ["ada"], "sends": sends, "revision": 4}]);
    assert_eq!(json!(careful.declarations.services), service);

    let forced =
        import(&text, &Options { overwrite: true, ..Options::default() }, &stored).unwrap();
    (expected["summary"], expected["schema"]) = (json!("theirs"), json!({}));
    expected["examples"][0]["data"] = 3.into();
    assert_eq!(json!(forced.declarations.types[0]), expected);
}

#[test]
fn openapi_gives_the_bodies_of_requests_or_else_its_schemas() {
    let options = Options { channel: Some(shop()), ..Options::default() };
    let read = |rest: &str| {
        let text = format!("openapi: 3.0.3\ninfo: {{title: app}}\n{rest}");
        import(&text, &options, &declared(&json!({}))).unwrap().declarations
    };
    let body =
        "requestBody: {content: {application/json: {schema: {type: string, nullable: true}}}}";
    let found = read(&format!(
        "paths: {{/orders: {{post: {{operationId: order, {body}, callbacks: {{done: {{url: {{post: {{{body}}}}}}}}}}}}}}}"
    ));
    let service = json!(found.services[0]);
    assert_eq!([&service["receives"][0]["type"], &service["sends"][0]["type"]], ["order", "done"]);
    assert_eq!(found.types[0].schema, Some(json!({"type": ["string", "null"]}).into()));

    let found = read(
        "paths: {}\ncomponents: {schemas: {Paid: {type: object}, AWSEvent: {x-amazon-events-detail-type: Order Paid, \
         properties: {detail: {$ref: '#/components/schemas/Paid'}}}}}",
    );
    let types = Vec::from_iter(found.types.iter().map(|it| (it.name.as_str(), it.schema.clone())));
    assert_eq!(types, [("Order Paid", Some(json!({"type": "object"}).into()))]);
}

#[test]
fn a_nullable_schema_of_an_openapi_file_accepts_null() {
    for fields in [
        "type: string, nullable: true",
        "type: string, enum: [a], nullable: true",
        "$ref: '#/Text', nullable: true",
        "type: string, allOf: [{$ref: '#/Text'}], nullable: true",
        "allOf: [{$ref: '#/Text'}, {nullable: true}]",
        "oneOf: [{$ref: '#/Text'}, {type: object, nullable: true}], nullable: true",
        "$ref: part.yaml",
    ] {
        let api = format!("openapi: 3.0.3\nText: {{type: string}}\nNote: {{{fields}}}");
        let files = [("api.yaml", &*api), ("part.yaml", "type: string\nnullable: true")];
        let files = files.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
        let text = with_message("payload: {$ref: 'api.yaml#/Note'}");
        let stored = declared(&json!({}));
        let plan =
            asyncapi::import(("a.yaml", &text), &files, &Options::default(), &stored, &|_| true);
        let schema = plan.unwrap().declarations.types.remove(0).schema.unwrap();
        let checker = Checker::new(&schema.marked()).unwrap();
        let fits = [json!(null), json!("a"), json!(1)].map(|it| checker.check_data(&it).is_empty());
        assert_eq!(fits, [true, true, false], "{fields}");
    }
}
