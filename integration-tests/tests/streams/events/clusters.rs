//! One address selects a cluster for every command, and no command mixes two clusters.

use std::process::Output;

use integration_tests::cluster::{self, Standalone, ferromq, wait_until};
use integration_tests::shell::{self, Shell, printed};
use tempfile::TempDir;

fn start(settings: &[(&str, &str)]) -> ((Standalone, TempDir), Shell) {
    let (server, mut shell) = shell::start(settings);
    if !settings.is_empty() {
        shell = shell.signed_in("boss", "open-sesame");
    }
    wait_until("the proxy's report", || shell.ok("cluster proxies", "").contains("127.0.0.1"));
    (server, shell)
}

/// A user's machine, with its contexts and a file for `apply`.
struct Desk(TempDir);

impl Desk {
    fn new(contexts: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("contexts"), contexts).unwrap();
        Self(folder)
    }

    /// Runs a command with only these variables. The file `both.yaml` has a topic and a bus that begin with `name`.
    fn run(&self, line: &str, name: &str, variables: &[(&str, &str)]) -> Output {
        let file = format!("topics: [{{name: {name}-topic}}]\nbuses: [{{name: {name}-bus}}]");
        std::fs::write(self.0.path().join("both.yaml"), file).unwrap();

        let mut command = ferromq();
        command.env_clear().envs(variables.iter().copied()).env("FERROMQ_CONTEXTS", "contexts");
        command.current_dir(self.0.path()).args(line.split_whitespace()).output().unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str, name: &str, variables: &[(&str, &str)]) {
        let output = self.run(line, name, variables);
        assert!(output.status.success(), "{line}: {}", printed(&output));
    }
}

/// The topics and buses whose names begin with `name`.
fn objects(shell: &Shell, name: &str) -> Vec<String> {
    let listed = shell.ok("topic list", "") + &shell.ok("event bus list", "");
    let names = listed.lines().filter_map(|line| line.split(' ').next());
    let mut names = Vec::from_iter(names.filter(|it| it.starts_with(name)).map(str::to_owned));
    names.sort();
    names.dedup();
    names
}

#[test]
fn one_address_reaches_its_cluster_with_every_command() {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (_prod, prod) = start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let (_test, test) = start(&[]);
    let keys = "accessKey = 'boss'\nsecretKey = 'open-sesame'";
    let desk = Desk::new(&format!(
        "current = 'test'\n[contexts.test]\nnamesrv = '{}'\nproxy = '{}'\n\
         [contexts.names]\nnamesrv = '{}'\n{keys}\n[contexts.proxy]\nproxy = '{}'\n{keys}",
        test.nameserver, test.proxy, prod.nameserver, prod.proxy
    ));
    let of_prod = prod.nameserver.to_string();
    let of_test = test.nameserver.to_string();
    let user = [("FERROMQ_ACCESS_KEY", "boss"), ("FERROMQ_SECRET_KEY", "open-sesame")];

    for (name, flags, variables) in [
        ("case1", "--context names".to_owned(), vec![("NAMESRV_ADDR", &*of_test)]),
        ("case2", "--context proxy".to_owned(), vec![("NAMESRV_ADDR", &*of_test)]),
        ("case3", format!("--namesrv {of_prod}"), user.to_vec()),
        ("case4", String::new(), [&user[..], &[("NAMESRV_ADDR", &*of_prod)]].concat()),
        ("case5", format!("--context test --namesrv {of_prod}"), user.to_vec()),
    ] {
        for command in
            ["topic create @-own", "event bus create @-events", "apply -f both.yaml", "export"]
        {
            desk.ok(&format!("{} {flags}", command.replace('@', name)), name, &variables);
        }
        let expected = ["bus", "events", "own", "topic"].map(|it| format!("{name}-{it}"));
        assert_eq!(objects(&prod, name), expected);
    }

    Desk::new("").ok(&format!("apply -f both.yaml --proxy {}", prod.proxy), "case6", &user);
    assert_eq!(objects(&prod, "case6"), ["case6-bus", "case6-topic"]);
    assert_eq!(objects(&test, "case"), [""; 0]);
}

#[test]
fn the_addresses_of_two_clusters_are_refused() {
    let (_prod, prod) = start(&[]);
    let (_test, test) = start(&[]);
    let desk = Desk::new(&format!(
        "current = 'test'\n[contexts.test]\nnamesrv = '{0}'\n[contexts.mixed]\nnamesrv = '{0}'\nproxy = '{1}'",
        test.nameserver, prod.proxy
    ));
    for command in ["apply -f both.yaml", "export", "doctor"] {
        for flags in [
            format!("-n {} --proxy {}", test.nameserver, prod.proxy),
            format!("--context test --proxy {}", prod.proxy),
            "--context mixed".to_owned(),
        ] {
            let output = desk.run(&format!("{command} {flags}"), "mixed", &[]);
            let said = printed(&output);
            assert!(
                !output.status.success() && said.contains("different clusters"),
                "{command} {flags}: {said}"
            );
        }
    }
    assert_eq!([objects(&prod, "mixed"), objects(&test, "mixed")].concat(), [""; 0]);
}

#[test]
fn a_command_with_a_proxy_works_on_no_other_cluster() {
    let (_prod, prod) = start(&[]);
    let (_test, test) = start(&[]);
    let desk =
        Desk::new(&format!("current = 'test'\n[contexts.test]\nnamesrv = '{}'", test.nameserver));

    desk.ok(&format!("topic create own-topic --proxy {}", prod.proxy), "own", &[]);
    desk.ok(&format!("event bus create own-bus -n {}", prod.nameserver), "own", &[]);
    assert_eq!(objects(&prod, "own"), ["own-bus", "own-topic"]);

    for command in ["topic create own", "pub own hello", "status", "cluster broker list"] {
        let line = format!("{command} -n {} --proxy {}", test.nameserver, prod.proxy);
        let said = printed(&desk.run(&line, "own", &[]));
        assert!(said.contains("different clusters"), "{line}: {said}");
    }
    assert_eq!(objects(&test, "own"), [""; 0]);
}

#[test]
fn an_address_that_leads_to_no_other_is_refused_with_the_remedy() {
    let data = tempfile::tempdir().unwrap();
    let (_nameserver, address) = cluster::nameserver(data.path()).unwrap();
    let desk = Desk::new(&format!(
        "[contexts.names]\nnamesrv = '{address}'\n[contexts.proxy]\nproxy = '{address}'\n[contexts.empty]"
    ));
    for (line, remedy) in [
        ("event bus list --context names", "add --proxy HOST:PORT"),
        ("topic list --context proxy", "add --namesrv HOST:PORT"),
        ("topic list --context empty", "the context has no address"),
        ("event bus list --context empty", "the context has no address"),
        ("event bus list --proxy=", "the address of the proxy is empty"),
    ] {
        let output = desk.run(line, "none", &[]);
        let said = printed(&output);
        assert!(!output.status.success() && said.contains(remedy), "{line}: {said}");
    }
}
