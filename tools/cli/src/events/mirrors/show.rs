//! Prints mirrors with their topics, groups and the report of a switch.

use std::cmp::Reverse;

use admin::text::counted;
use anyhow::Result;
use mirror::api::{Mirror, MirrorList, Outline, Site};
use mirror::report::{
    FollowerStatus, GroupState, GroupStatus, Phase, Problem, ProblemKind, QueueStatus, State,
    Status, SwitchReport, SwitchStep, TopicStatus,
};
use remoting::clock::rfc3339;
use serde_json::Value;

use crate::events::named;
use crate::events::print::{self, or_empty, say, words};
use crate::events::server::{Server, read};
use crate::output::Format;
use crate::terminal::notice;

pub(super) const ROWS_DEFAULT: usize = 20;

/// The state of a running mirror, and the phase of any other.
fn state(mirror: &Mirror) -> String {
    match (mirror.phase, &mirror.status) {
        (Some(Phase::Running), None) => "stopped".to_owned(),
        (Some(Phase::Running), Some(status)) => words(status.state),
        (phase, _) => words(phase),
    }
}

pub(super) fn mirrors(server: &Server) -> Result<()> {
    let response = server.get("/v1/mirrors?visible=true")?;
    let head = ["MIRROR", "FROM", "TO", "STATE", "TOPICS", "LAG", "BACKLOG", "COPIED", "PROBLEM"];
    let rows = read::<MirrorList>(&response)?.mirrors.into_iter().map(|mirror| {
        let Outline { from, to, .. } = mirror.outline();
        let state = state(&mirror);
        let status = mirror.status.as_ref();
        let topics = or_empty(mirror.topic_count);
        let lag = status.filter(|it| it.state != State::Ended).map(|it| {
            let mark = if it.is_lag_current { "" } else { "?" };
            (format!("{}s{mark}", it.lag_seconds), format!("{}{mark}", it.lag_messages))
        });
        let (lag, backlog) = lag.unwrap_or_default();
        let copied = or_empty(status.map(|it| it.copied_messages));
        let mut problem =
            or_empty(mirror.error.or_else(|| Some(status?.problems.first()?.message.clone())));
        named::show(server, vec![&mut problem]);
        [mirror.name, from.site, to.site, state, topics, lag, backlog, copied, problem]
    });
    server.out.listing(head, &response["mirrors"], rows)
}

fn side(side: &Site) -> String {
    let address = side.nameserver.as_deref().or(side.proxy.as_deref()).unwrap_or("this cluster");
    let namespace = side.namespace.as_ref().map(|it| format!(", namespace {it}"));
    format!("{} ({address}{})", side.site, namespace.unwrap_or_default())
}

fn patterns(included: &[String], excluded: &[String]) -> String {
    let except = if excluded.is_empty() { "" } else { ", except " };
    format!("{}{except}{}", included.join(", "), excluded.join(", "))
}

/// The lag, which is only a lower bound while the source does not answer.
pub(super) fn lag(status: &Status) -> String {
    let lag = format!(
        "{}, {}",
        counted(status.lag_messages, "message"),
        counted(status.lag_seconds, "second")
    );
    match (status.is_lag_current, status.source_seen_ms.map(rfc3339)) {
        (true, _) => lag,
        (false, None) => "unknown, because the source has not answered".to_owned(),
        (false, Some(seen)) => format!("at least {lag}; the source last answered at {seen}"),
    }
}

pub(super) fn severity(problem: &Problem) -> &'static str {
    if problem.kind == ProblemKind::Warning { "warning" } else { "problem" }
}

pub(super) fn mirror(server: &Server, response: &Value, all: bool, limit: usize) -> Result<()> {
    if server.out.format() == Format::Csv {
        let status = read::<Mirror>(response)?.status.unwrap_or_default();
        return topics(server, status.topics, true, usize::MAX);
    }
    server.out.tell(response, || {
        let mirror: Mirror = read(response)?;
        let line = |label: &str, value: &str| say(&format!("{:10}{value}", format!("{label}:")));
        let outline = mirror.outline();
        let modified = rfc3339(mirror.modified_ms);
        line(
            "mirror",
            &format!("{} (revision {}, changed {modified})", mirror.name, mirror.revision),
        )?;
        line("from", &side(&outline.from))?;
        line("to", &side(&outline.to))?;
        line("topics", &patterns(&outline.topics, &outline.exclude_topics))?;
        line("groups", &patterns(&outline.groups, &outline.exclude_groups))?;
        line("state", &state(&mirror))?;
        if let Some(error) = &mirror.error {
            return line("problem", error);
        }
        let mut status = mirror.status.unwrap_or_default();
        let problems = status.problems.iter_mut().take(limit);
        named::show(server, problems.map(|problem| &mut problem.message).collect());
        if status.state != State::Ended {
            line("lag", &lag(&status))?;
        }
        let Status { copied_messages: copied, skipped_messages: skipped, held, .. } = status;
        line("messages", &format!("{copied} copied, {skipped} skipped, {} held", held.messages))?;
        for it in status.problems.iter().take(limit) {
            line(severity(it), &format!("{} (since {})", it.message, rfc3339(it.since_ms)))?;
        }
        note_omitted(status.problems.len(), limit, "problems");
        topics(server, status.topics, all, limit)?;
        groups(server, &status.groups, limit)?;
        followers(server, status.followers, limit)?;
        let Some(switch) = &status.switch else { return Ok(()) };
        say("")?;
        report(server, switch, limit)?;
        followers(server, switch.followers.clone(), limit)
    })
}

fn note_omitted(count: usize, limit: usize, noun: &str) {
    if count > limit {
        notice(&format!(
            "{} more {noun} are not shown; `ferromq mirror show` has --limit and `-o json`",
            count - limit
        ));
    }
}

/// Prints the first rows of a table after an empty line. For people, an empty table is left out.
fn table<T, const N: usize>(
    server: &Server,
    (items, limit): (Vec<T>, usize),
    head: [&str; N],
    row: impl Fn(T) -> [String; N],
) -> Result<()> {
    let format = server.out.format();
    let count = items.len();
    if format.is_for_people() {
        if count == 0 {
            return Ok(());
        }
        say("")?;
    }

    let mut rows = Vec::from_iter(items.into_iter().take(limit).map(row));
    named::show(server, rows.iter_mut().flatten().collect());
    print::table(format, head, rows)?;
    note_omitted(count, limit, "rows");
    Ok(())
}

fn topics(server: &Server, mut topics: Vec<TopicStatus>, all: bool, limit: usize) -> Result<()> {
    topics.retain(|it| {
        all || !mirror::map::is_of_group(&it.topic) || it.is_stopped || it.lag_messages > 0
    });
    topics.sort_by_key(|it| Reverse((it.is_stopped, it.lag_messages)));
    let head = ["TOPIC", "QUEUES", "LAG", "BACKLOG", "COPIED", "SKIPPED", "STOPPED"];
    table(server, (topics, limit), head, |it| {
        let [backlog, copied, skipped] =
            [it.lag_messages, it.copied_messages, it.skipped_messages].map(|it| it.to_string());
        let queues = it.queues.len().to_string();
        let lag = format!("{}s", it.lag_seconds);
        let stopped = if it.is_stopped { "yes" } else { "no" };
        [it.topic, queues, lag, backlog, copied, skipped, stopped.to_owned()]
    })
}

pub(super) fn groups(server: &Server, groups: &[GroupStatus], limit: usize) -> Result<()> {
    let mut groups = groups.to_vec();
    groups.sort_by_key(|it| (it.state == GroupState::Synchronized, it.note.is_none()));
    table(server, (groups, limit), ["GROUP", "STATE", "TOPICS", "UPDATED", "NOTE"], |it| {
        let updated = or_empty(it.updated_ms.map(rfc3339));
        [it.group, words(it.state), it.topics.len().to_string(), updated, or_empty(it.note)]
    })
}

/// The notes of the groups as lines of a plan, beginning with the groups that are not synchronized.
pub(super) fn notes(groups: &[GroupStatus], limit: usize) -> Vec<String> {
    let mut noted: Vec<_> = groups.iter().filter_map(|it| Some((it, it.note.as_ref()?))).collect();
    noted.sort_by_key(|(it, _)| it.state == GroupState::Synchronized);
    let line =
        |(it, note): &(&GroupStatus, &String)| format!("warning: group `{}`: {note}", it.group);
    let more = noted.len().saturating_sub(limit);
    let rest =
        format!("warning: {more} more groups have notes; `ferromq mirror show --all` lists them");
    noted.iter().take(limit).map(line).chain((more > 0).then_some(rest)).collect()
}

pub(super) fn followers(server: &Server, mut all: Vec<FollowerStatus>, limit: usize) -> Result<()> {
    all.sort_by_key(|it| (it.note.is_none(), Reverse(it.unprocessed)));
    table(server, (all, limit), ["FOLLOWER", "KIND", "UNPROCESSED", "NOTE"], |it| {
        [it.name, words(it.kind), it.unprocessed.to_string(), or_empty(it.note)]
    })
}

/// Prints the queues that have uncopied messages. With `all`, only the queues that are known to be empty are left out.
fn queues(server: &Server, mut queues: Vec<QueueStatus>, all: bool, limit: usize) -> Result<()> {
    queues.retain(|it| all && it.source_end != Some(0) || it.lag_messages > 0);
    queues.sort_by_key(|it| {
        (Reverse((it.lag_messages, it.copied_messages)), it.topic.starts_with('%'))
    });
    let head = ["TOPIC", "BROKER", "QUEUE", "COPIED UP TO", "SOURCE END", "KNOWN AT", "NOT COPIED"];
    table(server, (queues, limit), head, |it| {
        let [position, end] = [it.position, it.source_end].map(or_empty);
        let id = it.queue_id.to_string();
        let known = or_empty(it.source_end_ms.map(rfc3339));
        [it.topic, it.broker, id, position, end, known, it.lag_messages.to_string()]
    })
}

/// Prints the progress or the result of a switch.
pub(super) fn report(server: &Server, report: &SwitchReport, limit: usize) -> Result<()> {
    let kind = if report.is_failover { "failover" } else { "promotion" };
    say(&format!("{kind} requested at {}: {}", rfc3339(report.requested_ms), words(report.step)))?;

    let blockers = report.blockers.iter().map(|text| format!("blocked by: {text}"));
    let warnings = report.warnings.iter().map(|text| format!("warning:    {text}"));
    let mut lines = Vec::from_iter(blockers.chain(warnings));
    named::show(server, lines.iter_mut().collect());
    lines.iter().try_for_each(|line| say(line))?;

    if report.step != SwitchStep::Done {
        return Ok(());
    }
    let uncopied = report.uncopied_messages;
    say(&match (report.is_failover, report.source_seen_ms.map(rfc3339)) {
        (false, _) => format!("not copied: {}", counted(uncopied, "message")),
        (true, None) => "not copied: unknown, because the source has never answered".to_owned(),
        (true, Some(seen)) => {
            format!(
                "not copied: {}, and any that the source stored after {seen}",
                counted(uncopied, "message")
            )
        }
    })?;
    say(&format!("scheduled:  {} delayed messages", report.scheduled_messages))?;
    queues(server, report.queues.clone(), report.is_failover, limit)?;
    if let omitted @ 1.. = report.queues_omitted {
        notice(&format!(
            "the report omits {omitted} queues; `ferromq mirror show -o json` lists all under `topics`"
        ));
    }
    Ok(())
}
