//! Calls every route, every reading command and every remoting request as the member of a team. No answer may have a
//! name of the other team. The files in `teams/` classify them, and a new one fails until it is listed there.

mod apply;
mod cluster;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use integration_tests::shell::{Shell, printed};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::reply::ReplyCode;
use protocol::request::{RequestCode, Server};
use serde_json::{Value, json};

use crate::client::Api;
use cluster::{FOREIGN, OWN, Teams};

/// How a call ended, and all that its caller got.
struct Answer {
    outcome: Outcome,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Success,
    Failure,
    Refusal,
}

/// The rows of a table, each with its class.
fn rows(table: &'static str) -> Vec<(&'static str, &'static str)> {
    let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_once(' ').unwrap())
        .map(|(class, row)| (class, row.trim()))
        .collect()
}

/// The faults of all calls, so that one run reports them together.
#[derive(Default)]
struct Faults(Vec<String>);

impl Faults {
    /// The classes:
    /// - `list`: the member gets its own names, and a super user also gets those of the other team;
    /// - `works`: the call succeeds;
    /// - `reports`: the member is permitted, but the call may fail, because a group of the fixture stalls after a while;
    /// - `refused`: the member lacks the permission;
    /// - `any`: the outcome does not matter, as for a name that does not exist.
    fn check(&mut self, class: &str, row: &str, answer: &Answer, of_root: impl FnOnce() -> Answer) {
        let Answer { outcome, text } = answer;
        let is_expected = match class {
            "list" => *outcome == Outcome::Success && text.contains(OWN),
            "works" => *outcome == Outcome::Success,
            "reports" => *outcome != Outcome::Refusal && !text.contains("no permission"),
            "refused" => *outcome == Outcome::Refusal,
            "any" => true,
            _ => panic!("{row} has the unknown class {class}"),
        };

        if let Some(at) = text.find(FOREIGN) {
            let around = &text.as_bytes()[at.saturating_sub(200)..text.len().min(at + 100)];
            self.0.push(format!("{row} shows the other team: {}", String::from_utf8_lossy(around)));
        } else if !is_expected {
            self.0.push(format!("{row} is not `{class}`: {outcome:?}: {text:.400}"));
        } else if class == "list" && !of_root().text.contains(FOREIGN) {
            self.0.push(format!(
                "{row} proves nothing, because it has no foreign name for a super user"
            ));
        }
    }

    fn require_row(&mut self, is_listed: bool, name: &str, file: &str) {
        if !is_listed {
            self.0.push(format!("{name} is missing in teams/{file}"));
        }
    }

    #[track_caller]
    fn assert_none(self) {
        assert!(self.0.is_empty(), "{}", self.0.join("\n"));
    }
}

/// `row` has a method, a path, and optionally a body.
fn call(api: &Api, row: &str) -> Answer {
    let mut words = row.splitn(3, ' ');
    let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
    let response = api.open(method, path, "application/json", body.into());
    let outcome = match response.status().as_u16() {
        200..300 => Outcome::Success,
        403 => Outcome::Refusal,
        _ => Outcome::Failure,
    };
    // This stream has no end.
    let text = if path.ends_with("/tail") { String::new() } else { response.text().unwrap() };
    Answer { outcome, text }
}

/// The path of a route with the names of a team's objects.
fn path_of(pattern: &str, team: &str) -> String {
    let segment = |part: &str| match part {
        "{topic}" => format!("{team}-orders"),
        "{group}" => format!("{team}-billing"),
        "{broker}" => "broker-a".to_owned(),
        "{user}" | "{role}" => team.to_owned(),
        "{subject}" => format!("{team}-out-value"),
        "{type}" => format!("{team}.paid"),
        _ if part.starts_with('{') => format!("{team}-{}", part.trim_matches(['{', '}'])),
        _ => part.to_owned(),
    };
    Vec::from_iter(pattern.split('/').map(segment)).join("/")
}

#[test]
fn no_route_shows_a_team_the_names_of_another() {
    let teams = Teams::start();
    let [root, member] = [teams.root, teams.member].map(|shell| {
        let (name, secret) = shell.user.unwrap();
        Api::new(shell.proxy).as_user(name, secret)
    });
    let mut faults = Faults::default();

    let table = rows(include_str!("teams/routes.txt"));
    for (class, row) in &table {
        faults.check(class, row, &call(&member, row), || call(&root, row));
    }

    let document: Value = serde_json::from_str(&call(&root, "GET /v1/openapi.json").text).unwrap();
    for (pattern, methods) in document["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().iter();
        let reading =
            methods.filter(|(_, it)| it["x-effect"] == "read" && it["x-permission"] != "none");
        for (method, operation) in reading {
            let method = method.to_uppercase();
            let body = if operation["requestBody"].is_null() { "" } else { "{}" };
            let [own, foreign] =
                [OWN, FOREIGN].map(|team| format!("{method} {} {body}", path_of(pattern, team)));
            if own == foreign {
                let route = format!("{method} {}", path_of(pattern, OWN));
                let is_row = |row: &str| {
                    row.strip_prefix(&route)
                        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['?', ' ']))
                };
                faults.require_row(table.iter().any(|(_, row)| is_row(row)), &route, "routes.txt");
                continue;
            }

            faults.check("any", &own, &call(&member, &own), || unreachable!());
            if call(&member, &foreign).outcome == Outcome::Success {
                faults.0.push(format!("{foreign} is served to the other team"));
            }
        }
    }
    faults.assert_none();
}

fn run(shell: Shell, line: &str, input: &str) -> Answer {
    let (words, argument) = line.split_once(" '").unwrap_or((line, ""));
    let output = if argument.is_empty() {
        shell.run(words, input)
    } else {
        let mut command = integration_tests::cluster::ferromq();
        command.args([words, argument.trim_end_matches('\'')]);
        shell.run_with(command, &format!("--proxy {}", shell.proxy), input)
    };
    let outcome = match output.status.code() {
        Some(0) => Outcome::Success,
        Some(5) => Outcome::Refusal,
        _ => Outcome::Failure,
    };
    Answer { outcome, text: printed(&output) }
}

#[test]
fn no_command_shows_a_team_the_names_of_another_and_the_everyday_commands_work() {
    let teams = Teams::start();
    let mut faults = Faults::default();

    let table = rows(include_str!("teams/commands.txt"));
    let file = teams.member.ok("export", "");
    assert!(teams.member.ok("rule list", "").contains("adverts-rule"));
    for (class, line) in &table {
        faults.check(class, line, &run(teams.member, line, &file), || run(teams.root, line, ""));
    }

    let commands = include_str!("../../../../tools/src/help/commands.txt").lines();
    for entry in commands.filter(|line| line.contains("--watch") && !line.starts_with(['#', ' '])) {
        let name = entry.split(" --").next().unwrap();
        let is_row = |line: &str| {
            line.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        faults.require_row(table.iter().any(|(_, line)| is_row(line)), name, "commands.txt");
    }
    faults.assert_none();
}

/// Sends a request without names, and then with a topic and a group of the team. The outcome is the better one.
fn send(address: SocketAddr, user: &str, code: RequestCode) -> Answer {
    let [topic, group] = ["orders", "billing"].map(|name| format!("{OWN}-{name}"));
    let common = [("maxNum", "100"), ("isOrder", "false"), ("cluster", "DefaultCluster")];
    let named = [
        ("topic", topic.as_str()),
        ("consumerGroup", group.as_str()),
        ("group", group.as_str()),
        ("producerGroup", "shared-producers"),
        ("username", user),
    ];
    let bodies =
        [json!({"max": 100}), json!({"topic": topic, "group": group, "max": 100, "limit": 100})];

    let mut wire = cluster::connect(address, user);
    let mut answer = Answer { outcome: Outcome::Refusal, text: String::new() };
    for (names, body) in [&named[..0], &named[..]].into_iter().zip(bodies) {
        let pairs = common.iter().chain(names);
        let fields = pairs.fold(Fields::default(), |all, (name, value)| all.with(name, value));
        // A broker would read a body as changed settings.
        let body =
            if code == RequestCode::GetBrokerConfig { String::new() } else { body.to_string() };
        let request = Command { fields, ..Command::request(code.to_wire(), &Empty {}) };
        let reply = wire.call(request.with_body(body)).unwrap();

        answer.outcome = answer.outcome.min(match ReplyCode::from_wire(reply.code) {
            Some(ReplyCode::Success) => Outcome::Success,
            Some(ReplyCode::NoPermission) => Outcome::Refusal,
            _ => Outcome::Failure,
        });
        let values = reply.fields.iter().map(|(_, value)| value).chain([&reply.body[..]]);
        answer.text.extend(values.map(String::from_utf8_lossy));
        answer.text += reply.remark.as_deref().unwrap_or_default();
    }
    answer
}

#[test]
fn no_remoting_request_shows_a_team_the_names_of_another() {
    let teams = Teams::start();
    let mut faults = Faults::default();

    let table = rows(include_str!("teams/requests.txt"));
    let mut unknown = BTreeSet::from_iter(table.iter().flat_map(|(_, names)| names.split(' ')));
    for code in RequestCode::ALL.iter().copied() {
        // A proxy asks the nameservers under its own name.
        let addresses = match code.server() {
            Server::Broker => vec![teams.broker],
            Server::NameServer => vec![teams.root.nameserver, teams.root.proxy],
            _ => continue,
        };
        let name = format!("{code:?}");
        let row = table.iter().find(|(_, names)| names.split(' ').any(|listed| listed == name));
        faults.require_row(row.is_some(), &name, "requests.txt");
        unknown.remove(name.as_str());

        // A reader changes nothing, whatever it sends.
        for address in addresses {
            let answer = send(address, cluster::READER, code);
            faults.check(row.map_or("any", |it| it.0), &name, &answer, || {
                send(address, "root", code)
            });
        }
    }
    faults.0.extend(unknown.iter().map(|name| format!("{name} is no request")));
    faults.assert_none();
}

#[test]
fn the_file_of_the_manual_separates_two_teams() {
    let manual = include_str!("../../../../docs/operate/teams.md");
    let (_, rest) = manual.split_once("```yaml\n").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("teams.yaml");
    std::fs::write(&file, rest.split_once("```").unwrap().0).unwrap();
    for team in ["ads", "shop"] {
        std::fs::write(folder.path().join(format!("{team}.password")), "sesame").unwrap();
    }

    let (_server, root) = cluster::secured();
    root.ok(&format!("apply -f {}", file.display()), "");
    let [ads, shop] = ["ads", "shop"].map(|team| Shell { user: Some((team, "sesame")), ..root });

    for line in ["topic list", "cluster quota list", "user role list", "export"] {
        let shown = ads.ok(line, "");
        assert!(shown.contains("ads") && !shown.contains("shop"), "{line}: {shown}");
    }
    ads.ok("pub ads-clicks click", "");
    ads.fails("pub shop-orders order", "", &["no permission"]);
    ads.fails("cluster quota delete Team:ads --yes", "", &[]);
    ads.fails("topic create ads-wide --queues 100", "", &["the queue quota of Team:ads"]);
    shop.ok("topic create shop-wide --queues 100", "");
}

#[test]
fn a_member_learns_of_its_archives_and_a_revocation_names_the_readers() {
    let teams = Teams::start();
    let said = |shell: Shell, line: &str| {
        let answer = run(shell, line, "");
        assert_eq!(answer.outcome, Outcome::Success, "{line}: {}", answer.text);
        answer.text
    };

    for change in ["delete", "purge", "update --retention 1h"] {
        let text = said(teams.member, &format!("topic {change} adverts-bus --dry-run"));
        assert!(text.contains("the archive `adverts-archive`"), "{change}: {text}");
        let text = said(teams.member, &format!("topic {change} adverts-out --dry-run"));
        assert!(!text.contains("archive"), "{change}: {text}");
    }

    let text = said(teams.root, "user role deny adverts Topic:payroll-*");
    assert!(text.contains("`ferromq rule pause payroll-rule -b payroll-bus`"), "{text}");
    teams.root.ok("user allow adverts Topic:payroll-orders --actions Sub", "");
    let text = said(teams.root, "user revoke adverts Topic:payroll-orders");
    assert!(text.contains("`ferromq flow pause payroll-flow`"), "{text}");
    assert!(!text.contains("rule pause") && !text.contains("adverts-flow"), "{text}");
}
