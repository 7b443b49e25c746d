//! Rules and their targets.

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::flags::{OnBus, ago, with_pattern};
use super::print::{list, say, text};
use super::server::{JSON, Server};

#[derive(Debug, Clone, Args)]
pub struct RuleArgs {
    #[command(flatten)]
    pub(super) on: OnBus,
    #[command(subcommand)]
    command: RuleCommand,
}

/// Which events are meant.
#[derive(Debug, Clone, Args)]
struct Filter {
    /// An event pattern: `{"type": ["order.created"]}`. Without any filter, all events match.
    #[arg(short, long)]
    pattern: Option<String>,
    /// A CloudEvents SQL expression instead: `type LIKE 'order.%'`.
    #[arg(long)]
    cesql: Option<String>,
    /// RocketMQ's SQL92 over attributes and properties instead: `region = 'north' AND sum > 5`.
    #[arg(long)]
    sql: Option<String>,
    /// Types instead, as with RocketMQ's tags: `order.created || order.paid`.
    #[arg(long)]
    tags: Option<String>,
}

impl Filter {
    /// The text of a request: these members and the filter.
    fn request(&self, mut rule: Value) -> Result<String> {
        for (name, text) in [("cesql", &self.cesql), ("sql", &self.sql), ("tags", &self.tags)] {
            if let Some(text) = text {
                rule[name] = text.as_str().into();
            }
        }
        with_pattern(&rule, self.pattern.as_deref())
    }
}

/// When a rule fires by itself.
#[derive(Debug, Clone, Args)]
struct Timing {
    /// `rate(5 minutes)`, `cron(0 12 * * ? *)` or `at(2026-01-31T08:00:00)`.
    #[arg(long)]
    schedule: Option<String>,
    /// Whose clock the schedule follows: `Europe/Berlin`. UTC without one.
    #[arg(long, value_name = "ZONE", requires = "schedule")]
    time_zone: Option<String>,
}

impl Timing {
    fn write(&self, rule: &mut Value) {
        for (name, text) in [("schedule", &self.schedule), ("timeZone", &self.time_zone)] {
            if let Some(text) = text {
                rule[name] = text.as_str().into();
            }
        }
    }
}

/// Who gets events.
#[derive(Debug, Clone, Args)]
#[group(multiple = false)]
struct Receiver {
    /// Requests to this URL.
    #[arg(long, value_name = "URL")]
    http: Option<String>,
    /// Messages in this topic.
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Events on another bus.
    #[arg(long, value_name = "BUS")]
    to_bus: Option<String>,
    /// Lines in a file of the proxy's folder for that.
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// Lines on the proxy's standard output.
    #[arg(long)]
    stdout: bool,
}

#[derive(Debug, Clone, Args)]
struct CreateArgs {
    name: String,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    timing: Timing,
    #[command(flatten)]
    receiver: Receiver,
    /// What the receiver gets, in the place of the event.
    #[arg(long, value_name = "TEXT")]
    body: Option<String>,
    /// Do not make up for a time that was missed while no proxy was there.
    #[arg(long, requires = "schedule")]
    skip_missed: bool,
    /// Begin with the oldest event there is.
    #[arg(long)]
    earliest: bool,
    /// Begin with the events of the last hours.
    #[arg(long, conflicts_with = "earliest")]
    hours: Option<f64>,
}

impl CreateArgs {
    /// The rule in JSON.
    fn rule(&self) -> Result<String> {
        let mut rule = json!({});
        self.timing.write(&mut rule);
        if self.skip_missed {
            rule["missed"] = "skip".into();
        }
        match (self.receiver.target("target"), &self.body) {
            (Some(mut target), body) => {
                if let Some(body) = body {
                    target["config"]["body"] = body.as_str().into();
                }
                rule["targets"] = json!([target]);
            }
            (None, Some(_)) => bail!("--body needs somebody who gets it: --http URL"),
            (None, None) => {}
        }
        if self.earliest {
            rule["start"] = "earliest".into();
        }
        if let Some(hours) = self.hours {
            rule["start"] = json!({"timestamp": ago(hours)});
        }
        self.filter.request(rule)
    }
}

#[derive(Debug, Clone, Subcommand)]
enum RuleCommand {
    List,
    Show {
        name: String,
    },
    /// Make or change a rule.
    Create(CreateArgs),
    Delete {
        name: String,
    },
    Enable {
        name: String,
    },
    /// Let events pass it by.
    Disable {
        name: String,
    },
    /// Let events wait for it.
    Pause {
        name: String,
    },
    Resume {
        name: String,
        /// Pass over what has waited.
        #[arg(long)]
        latest: bool,
    },
    /// When a rule with a schedule fired last, and when it will.
    Times {
        name: String,
        #[arg(short = 'n', long, default_value_t = 5)]
        limit: usize,
    },
    /// Say whether a filter matches an event, and why; or when a schedule fires.
    Test {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        timing: Timing,
        /// The event in JSON.
        #[arg(required_unless_present = "schedule", conflicts_with = "schedule")]
        event: Option<String>,
    },
    /// Count the events of the past that a pattern matches.
    DryRun {
        #[command(flatten)]
        filter: Filter,
        #[arg(long, default_value_t = 24.0)]
        hours: f64,
    },
}

#[derive(Debug, Clone, Args)]
pub struct TargetArgs {
    #[command(flatten)]
    pub(super) on: OnBus,
    /// The rule it belongs to.
    #[arg(short, long, global = true, default_value = "")]
    rule: String,
    #[command(subcommand)]
    command: TargetCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum TargetCommand {
    List,
    /// Make or change a target.
    Create {
        name: String,
        #[command(flatten)]
        receiver: Receiver,
        /// Everything else of it in JSON: `{"order": "key"}`.
        #[arg(long)]
        with: Option<String>,
    },
    Delete {
        name: String,
    },
}

impl Receiver {
    /// The target in JSON; none if nothing was said.
    fn target(&self, name: &str) -> Option<Value> {
        let one = |kind: &str, parameter: &str, value: &Option<String>| {
            value
                .as_ref()
                .map(|value| json!({"name": name, "type": kind, "config": {parameter: value}}))
        };
        one("http", "url", &self.http)
            .or_else(|| one("rocketmq", "topic", &self.topic))
            .or_else(|| one("bus", "bus", &self.to_bus))
            .or_else(|| one("file", "path", &self.file))
            .or_else(|| self.stdout.then(|| json!({"name": name, "type": "stdout"})))
    }
}

pub(super) fn run(args: RuleArgs) -> Result<()> {
    let server = &args.on.server;
    let base = format!("/v1/buses/{}", args.on.bus);
    let state = |name: &str, state: &str| -> Result<()> {
        let rule = server.ask("POST", &format!("{base}/rules/{name}/{state}"), JSON, "")?;
        server
            .out
            .tell(&rule, || say(&format!("{} is {}", text(&rule["name"]), text(&rule["state"]))))
    };
    match args.command {
        RuleCommand::List => list_rules(server, &base),
        RuleCommand::Show { name } => {
            server.out.show(&server.get(&format!("{base}/rules/{name}"))?)
        }
        RuleCommand::Create(args) => {
            let path = format!("{base}/rules/{}", args.name);
            server.out.show(&server.ask("PUT", &path, JSON, &args.rule()?)?)
        }
        RuleCommand::Delete { name } => {
            server.ask("DELETE", &format!("{base}/rules/{name}"), JSON, "").map(|_| ())
        }
        RuleCommand::Enable { name } => state(&name, "enable"),
        RuleCommand::Disable { name } => state(&name, "disable"),
        RuleCommand::Pause { name } => state(&name, "pause"),
        RuleCommand::Resume { name, latest } => {
            state(&name, if latest { "resume?from=latest" } else { "resume" })
        }
        RuleCommand::Times { name, limit } => {
            let times = server.get(&format!("{base}/rules/{name}/times?limit={limit}"))?;
            server.out.tell(&times, || say_times(&times))
        }
        RuleCommand::Test { timing, event: None, .. } => {
            let mut test = json!({});
            timing.write(&mut test);
            let times = server.query("/v1/test-schedule", &test.to_string())?;
            server.out.tell(&times, || {
                if list(&times["next"]).next().is_none() {
                    return say("never");
                }
                list(&times["next"]).try_for_each(|next| say(&text(next)))
            })
        }
        RuleCommand::Test { filter, event: Some(event), .. } => {
            let test = filter.request(json!({ "event": event }))?;
            let answer = server.query("/v1/test-pattern", &test)?;
            let verdict = if answer["matched"] == true { "yes" } else { "no" };
            server.out.tell(&answer, || say(&format!("{verdict}: {}", text(&answer["reason"]))))
        }
        RuleCommand::DryRun { filter, hours } => {
            let path = format!("{base}/dry-run?limit=5&fromMs={}", ago(hours));
            let answer = server.query(&path, &filter.request(json!({}))?)?;
            server.out.tell(&answer, || {
                say(&format!("{} of {} events match", answer["matched"], answer["events"]))?;
                list(&answer["samples"]).try_for_each(|found| say(&found["event"].to_string()))
            })
        }
    }
}

fn list_rules(server: &Server, base: &str) -> Result<()> {
    let answer = server.get(&format!("{base}/rules"))?;
    let row = |rule: &Value| {
        let targets: Vec<String> = list(&rule["targets"]).map(|one| text(&one["name"])).collect();
        let filter = ["pattern", "cesql", "sql", "tags"].iter().find_map(|name| rule.get(name));
        let filter = match (filter, rule["schedule"].as_str()) {
            (None, None) => "all events".to_owned(),
            (None, Some(schedule)) => schedule.to_owned(),
            (Some(filter), None) => text(filter),
            (Some(filter), Some(schedule)) => format!("{schedule} or {}", text(filter)),
        };
        [text(&rule["name"]), text(&rule["state"]), targets.join(" "), filter]
    };
    server.out.table(["RULE", "STATE", "TARGETS", "FILTER"], &answer["rules"], row)
}

fn say_times(times: &Value) -> Result<()> {
    if let Some(last) = times["last"].as_str() {
        say(&format!("last  {last}"))?;
    }
    list(&times["next"]).try_for_each(|next| say(&format!("next  {}", text(next))))
}

pub(super) fn run_target(args: TargetArgs) -> Result<()> {
    let server = &args.on.server;
    ensure!(!args.rule.is_empty(), "say whose target is meant: --rule NAME");
    let rule = format!("/v1/buses/{}/rules/{}", args.on.bus, args.rule);
    match args.command {
        TargetCommand::List => {
            let answer = server.get(&rule)?;
            let row = |target: &Value| {
                let order = target["order"].as_str().unwrap_or("none").to_owned();
                [text(&target["name"]), text(&target["type"]), order, text(&target["config"])]
            };
            server.out.table(["TARGET", "TYPE", "ORDER", "CONFIG"], &answer["targets"], row)
        }
        TargetCommand::Create { name, receiver, with } => {
            let mut target = receiver.target(&name).unwrap_or_else(|| json!({"name": name}));
            if let Some(with) = with {
                let more: Map<String, Value> =
                    serde_json::from_str(&with).context("--with is a JSON object")?;
                for (field, value) in more {
                    match (&mut target[&field], value) {
                        (Value::Object(known), Value::Object(more)) => known.extend(more),
                        (slot, value) => *slot = value,
                    }
                }
            }
            server.out.show(&server.put(&format!("{rule}/targets/{name}"), &target)?)
        }
        TargetCommand::Delete { name } => {
            server.ask("DELETE", &format!("{rule}/targets/{name}"), JSON, "").map(|_| ())
        }
    }
}
