//! Compiles the generated code of all schemas in `bindings/schemas.jsonl` with each language's compiler, and runs it.

use std::fs;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use integration_tests::cluster::{ferromq, wait_until, workspace};
use integration_tests::shell::{Shell, printed};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Debug, Deserialize)]
struct Case {
    #[serde(rename = "type")]
    kind: String,
    schema: Value,
    /// JSON text, so that numbers stay exact.
    examples: Vec<String>,
    /// The languages that cannot keep the numbers of the examples.
    #[serde(default)]
    rounds: Vec<String>,
}

/// The command lines of the round trip, the producer and the consumer.
type Programs = [String; 3];

/// Compiles a project, and fails on any warning.
type Compile = fn(&Project) -> Programs;

/// The tests share the folder of the Rust programs.
static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());

const LANGUAGES: [(&str, Compile); 5] =
    [("java", java), ("go", go), ("python", python), ("typescript", typescript), ("rust", rust)];

#[test]
#[ignore = "needs the compilers of five languages; run integration-tests/bindings/install"]
fn the_code_of_awkward_schemas_compiles_keeps_values_and_exchanges_events() {
    let _turn = TURN.lock();
    let text = fs::read_to_string(sources().join("schemas.jsonl")).unwrap();
    let cases: Vec<Case> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(cases.len() >= 50);
    let (_server, boss, ada) = super::start();
    let schema = |case: &Case| json!({"bus": "shop", "type": case.kind, "schema": case.schema});
    boss.apply(&json!({"schemas": cases.iter().map(schema).collect::<Vec<_>>()}).to_string());
    for permission in
        ["Bus:shop --actions Pub", "Topic:sales --actions Sub", "Group:* --actions Sub"]
    {
        boss.ok(&format!("user allow ada {permission}"), "");
    }
    let root = tempfile::tempdir().unwrap();
    let projects = Vec::from_iter(languages().map(|(language, compile)| {
        let project = Project::generate(language, root.path(), &cases, boss, ada);
        let programs = compile(&project);
        project.round_trip(&programs[0], &cases);
        (project, programs)
    }));
    assert!(!projects.is_empty(), "FERROMQ_LANGUAGES names no known language");

    // The examples use the first type. The consumers must skip events of other types.
    let first = &cases[0];
    let mut strict = schema(first);
    strict["enforce"] = "reject".into();
    strict["schema"]["properties"]["status"] = json!({"type": "string"});
    strict["compatibility"] = "none".into();
    boss.apply(&json!({ "schemas": [strict] }).to_string());
    wait_until("the permission", || {
        ada.run("event put --bus shop --type other {}", "").status.success()
    });
    let mut sent = Vec::new();
    for (project, [_, producer, _]) in &projects {
        let ids = project.run(producer, &(first.examples.join("\n") + "\n"));
        assert_eq!(ids.lines().count(), first.examples.len(), "{}", project.language);
        sent.extend(ids.lines().map(str::to_owned).zip(&first.examples));
        // Only the version from which the code was generated refuses this status.
        let refused = project.output(producer, "{\"id\":1,\"status\":\"lost\"}\n");
        let error = printed(&refused);
        assert!(!refused.status.success() && error.contains("version 1 of"), "{error}");
    }
    sent.sort();
    for (project, [_, _, consumer]) in &projects {
        let lines = project.run(&format!("{consumer} {} {}", project.language, sent.len()), "");
        let mut received: Vec<_> = lines.lines().map(|it| it.split_once(' ').unwrap()).collect();
        received.sort_unstable();
        assert!(received.iter().map(|it| it.0).eq(sent.iter().map(|it| &it.0)), "{lines}");
        project.compare(sent.iter().zip(received).map(|(sent, received)| (&**sent.1, received.1)));
    }
}

#[test]
#[ignore = "needs the compilers of five languages; run integration-tests/bindings/install"]
fn the_code_for_an_avro_topic_exchanges_messages() {
    let _turn = TURN.lock();
    let (_server, boss, _) = super::start();
    let root = tempfile::tempdir().unwrap();
    for (language, compile) in languages() {
        let schema =
            json!({"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]});
        let subject = json!({"name": format!("{language}-value"), "format": "avro", "schema": schema, "enforce": "reject"});
        boss.apply(&json!({"topics": [{"name": language}], "subjects": [subject]}).to_string());
        let folder = root.path().join(language);
        boss.ok(
            &format!(
                "schema code --topic {language} --language {language} --out {} --proxy {}",
                folder.display(),
                boss.proxy
            ),
            "",
        );
        std::os::unix::fs::symlink(sources().join("target"), folder.join("_tools")).unwrap();
        let project = Project { language, folder, constants: Vec::new(), shell: boss };
        let [_, producer, consumer] = compile(&project);
        let id = project.run(&producer, "{\"id\":7}\n");
        assert_eq!(
            project.run(&format!("{consumer} {language} 1"), ""),
            format!("{} {{\"id\":7}}\n", id.trim())
        );
    }
}

/// The languages that `FERROMQ_LANGUAGES` selects.
fn languages() -> impl Iterator<Item = (&'static str, Compile)> {
    let chosen = std::env::var("FERROMQ_LANGUAGES").ok();
    LANGUAGES.into_iter().filter(move |(name, _)| {
        chosen.as_ref().is_none_or(|all| all.split(',').any(|it| it == *name))
    })
}

fn sources() -> PathBuf {
    workspace().join("integration-tests/bindings")
}

/// The folder with the code of one language.
#[derive(Debug)]
struct Project {
    language: &'static str,
    folder: PathBuf,
    /// The constants of the event types, in the order of the cases. Empty for the code of another schema.
    constants: Vec<String>,
    /// The programs run as this user.
    shell: Shell,
}

impl Project {
    fn generate(
        language: &'static str,
        root: &Path,
        cases: &[Case],
        boss: Shell,
        user: Shell,
    ) -> Self {
        let folder = root.join(language);
        let (name, secret) = boss.user.unwrap();
        let types: Vec<_> = cases.iter().map(|case| &case.kind).collect();
        let mut command = ferromq();
        command.args(super::schema(&boss, &format!("code --language {language}")).split(' '));
        command.args(&types).arg("--out").arg(&folder).env("FERROMQ_CONTEXTS", "/nonexistent");
        let output = command
            .env("FERROMQ_ACCESS_KEY", name)
            .env("FERROMQ_SECRET_KEY", secret)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", printed(&output));
        std::os::unix::fs::symlink(sources().join("target"), folder.join("_tools")).unwrap();

        // This fails only if a provider is already installed.
        let _ = remoting::tls::crypto_provider().install_default();
        let http = reqwest::blocking::Client::builder().no_proxy().build().unwrap();
        let request = http.post(format!("http://{}/v1/buses/shop/code", boss.proxy));
        let request = request.body(json!({"language": language, "types": types}).to_string());
        let answer = request.basic_auth(name, Some(secret)).send().unwrap().text().unwrap();
        let answer: Value = serde_json::from_str(&answer).unwrap();
        let constant = |kind: &String| {
            let found = answer["types"].as_array().unwrap().iter().find(|it| it["type"] == *kind);
            found.unwrap()["constant"].as_str().unwrap().to_owned()
        };
        Self { language, folder, constants: types.into_iter().map(constant).collect(), shell: user }
    }

    /// Copies a program into the project. Its line with `@@event@@` is repeated for each event type.
    fn add_round_trip(&self, path: &str) {
        // The programs also name types of the cases.
        if self.constants.is_empty() {
            return;
        }
        let name = path.rsplit('/').next().unwrap();
        let template = fs::read_to_string(sources().join(format!("programs/{name}.in"))).unwrap();
        let expand = |line: &str| match line.contains("@@event@@") {
            true => self.constants.iter().map(|it| line.replace("@@event@@", it)).collect(),
            false => line.to_owned(),
        };
        let path = self.folder.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, template.split_inclusive('\n').map(expand).collect::<String>()).unwrap();
    }

    fn output(&self, line: &str, input: &str) -> Output {
        let mut stdin = tempfile::tempfile().unwrap();
        stdin.write_all(input.as_bytes()).and_then(|()| stdin.rewind()).unwrap();
        let (name, secret) = self.shell.user.unwrap();
        let mut command = Command::new("timeout");
        command.args(["10m", "sh", "-c", line]).current_dir(&self.folder).stdin(stdin);
        command
            .env("FERROMQ_URL", format!("http://{}", self.shell.proxy))
            .env("no_proxy", "127.0.0.1");
        command.env("FERROMQ_ACCESS_KEY", name).env("FERROMQ_SECRET_KEY", secret);
        command.env_remove("JAVA_TOOL_OPTIONS").output().unwrap()
    }

    /// Runs a shell command that must succeed without warnings, and returns its standard output.
    #[track_caller]
    fn run(&self, line: &str, input: &str) -> String {
        let output = self.output(line, input);
        let is_clean = output.status.success() && output.stderr.is_empty();
        assert!(is_clean, "{}: {line}: {}", self.language, printed(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    fn round_trip(&self, program: &str, cases: &[Case]) {
        let exact = cases
            .iter()
            .enumerate()
            .filter(|(_, case)| !case.rounds.iter().any(|it| it == self.language));
        let examples: Vec<_> = exact
            .flat_map(|(index, case)| case.examples.iter().map(move |it| (index, &**it)))
            .collect();
        let input: String =
            examples.iter().map(|(index, text)| format!("{index} {text}\n")).collect();
        let output = self.run(program, &input);
        assert_eq!(output.lines().count(), examples.len(), "{}", self.language);
        self.compare(examples.iter().map(|(_, text)| *text).zip(output.lines()));
    }

    fn compare<'a>(&self, pairs: impl Iterator<Item = (&'a str, &'a str)>) {
        let input: String =
            pairs.map(|(expected, actual)| format!("{expected}\n{actual}\n")).collect();
        self.run(&format!("python3 '{}/compare.py'", sources().display()), &input);
    }
}

fn java(project: &Project) -> Programs {
    project.add_round_trip("RoundTrip.java");
    let flags = "--release 25 -Xlint:all -Werror -encoding UTF-8 -cp '_tools/jars/*' -d classes";
    project.run(&format!("javac {flags} $(find . -name '*.java')"), "");
    ["RoundTrip", "events.ExampleProducer", "events.ExampleConsumer"]
        .map(|class| format!("java -cp 'classes:_tools/jars/*' {class}"))
}

fn go(project: &Project) -> Programs {
    project.add_round_trip("cmd/round_trip/round_trip.go");
    project
        .run("go vet -trimpath ./... && go build -trimpath -buildvcs=false -o bin/ ./cmd/...", "");
    ["round_trip", "producer", "consumer"].map(|name| format!("bin/{name}"))
}

fn python(project: &Project) -> Programs {
    project.add_round_trip("round_trip.py");
    project.run("_tools/python/bin/python -m mypy --strict events *.py", "");
    ["round_trip", "producer", "consumer"].map(|name| format!("python3 -W error {name}.py"))
}

fn typescript(project: &Project) -> Programs {
    project.add_round_trip("src/round_trip.ts");
    project
        .run("ln -s _tools/node_modules . && node_modules/.bin/tsc --strict --noUnusedLocals", "");
    ["round_trip", "producer", "consumer"].map(|name| format!("node dist/{name}.js"))
}

fn rust(project: &Project) -> Programs {
    project.add_round_trip("examples/round_trip.rs");
    project.run(r#"printf '[lints.rust]\nwarnings = "deny"\n[workspace]\n' >>Cargo.toml"#, "");

    // The tests share a build folder, in which Cargo takes their packages for one and rebuilds only newer sources.
    let lock = fs::File::create(sources().join("target/rust.lock")).unwrap();
    lock.lock().unwrap();
    project.run("find . -name '*.rs' -exec touch {} +", "");

    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // The TLS library would double the time of the build.
    cargo.args(["build", "--examples", "--no-default-features"]);
    cargo.arg("--manifest-path").arg(project.folder.join("Cargo.toml"));
    let output = cargo.arg("--target-dir").arg(sources().join("target/rust")).output().unwrap();
    assert!(output.status.success(), "{}", printed(&output));

    let copy = "for it in examples/*.rs; do cp _tools/rust/debug/${it%.rs} . || exit; done";
    project.run(copy, "");
    ["round_trip", "producer", "consumer"].map(|name| format!("./{name}"))
}
