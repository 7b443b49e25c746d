//! `ferromq mirror promote` and `failover`, which follow the work of a proxy, and `restart`, which continues after them.

use std::time::Duration;

use admin::text::counted;
use anyhow::{Result, bail};
use mirror::api::{Mirror, Outline};
use mirror::report::{Phase, State, Status, SwitchStep};
use remoting::clock;
use serde_json::Value;

use super::mirror_path;
use super::show::{self, ROWS_DEFAULT};
use crate::events::named;
use crate::events::print::{say, words};
use crate::events::server::{DryRun, JSON, Server, has_status, read};
use crate::progress::Progress;
use crate::terminal::notice;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the command waits for a proxy that does not answer, or for any proxy to begin the switch.
const PATIENCE: Duration = Duration::from_secs(90);

pub(super) fn promote(server: &Server, name: &str, timeout: Duration, force: bool) -> Result<()> {
    let seconds = timeout.as_millis().div_ceil(1000);
    let request = format!("{}/promote?timeoutSeconds={seconds}&force={force}", mirror_path(name));
    let effect =
        "as soon as nothing lags; messages that are sent to the source later will not be copied";
    switch(server, name, &request, ("promote", Phase::Promoted), effect)
}

pub(super) fn failover(server: &Server, name: &str) -> Result<()> {
    let request = format!("{}/failover", mirror_path(name));
    let effect = "without waiting; messages that have not been copied will stay at the source";
    switch(server, name, &request, ("fail over", Phase::FailedOver), effect)
}

pub(super) fn restart(server: &Server, name: &str) -> Result<()> {
    let request = format!("{}/restart", mirror_path(name));
    let response = validate(server, &request)?;
    let mirror: Mirror = read(&response)?;
    if mirror.phase == Some(Phase::Running) {
        return server.out.tell(&response, || say(&format!("the mirror `{name}` already runs")));
    }
    let Outline { from, to, .. } = mirror.outline();
    let from = from.site;
    let to = to.site;
    let status = mirror.status.unwrap_or_default();
    let scheduled = status.switch.map_or(0, |it| it.scheduled_messages);
    let mut plan = vec![
        format!(
            "copy from {from} to {to} again, including the messages that the switch left at {from}"
        ),
        format!("move the offsets at {to} forward for the groups that have no consumers there"),
        format!(
            "the {scheduled} delayed messages that the switch has scheduled at {to} are stored there a second time when {from} delivers them"
        ),
    ];
    plan.extend(status.problems.iter().map(|problem| format!("warning: {}", problem.message)));
    let action = format!("restart the mirror `{name}`");
    let effect = format!("{action} and discard the report of its switch");
    let restarted = send(server, &request, DryRun { action, details: plan }, &effect)?;
    server.out.tell(&restarted, || say(&format!("restarted the mirror `{name}`")))
}

/// Lets the proxy validate a request, and returns the mirror as it is now.
fn validate(server: &Server, request: &str) -> Result<Value> {
    server.validate("POST", request, JSON, "")
}

/// Prints the plan, asks for confirmation of the `effect`, and sends the request. A dry run ends with the plan.
fn send(server: &Server, request: &str, plan: DryRun, effect: &str) -> Result<Value> {
    if server.is_dry_run() {
        return Err(plan.into());
    }
    plan.details.iter().for_each(|line| notice(line));
    server.confirm(effect)?;
    server.ask("POST", request, JSON, "")
}

/// `goal` is the phase after the switch. A command that is repeated follows the same switch, or prints its report.
fn switch(
    server: &Server,
    name: &str,
    request: &str,
    (verb, goal): (&str, Phase),
    effect: &str,
) -> Result<()> {
    let progress = Progress::start("reading the state of the mirror");
    let mut response = validate(server, request)?;
    drop(progress);
    let before: Mirror = read(&response)?;
    if before.phase != Some(goal) {
        let plan = DryRun {
            action: format!("{verb} the mirror `{name}`"),
            details: plan(server, before, goal),
        };
        let begun = send(server, request, plan, &format!("end the mirror `{name}` {effect}"))?;
        response = follow(server, &read(&begun)?)?;
    }
    let Mirror { phase, status, .. } = read(&response)?;
    let report = status.and_then(|it| it.switch);
    let has_ended = phase.is_some_and(Phase::has_ended);
    server.out.tell(&response, || {
        if has_ended {
            say(&format!("{} the mirror `{name}`", words(phase)))?;
        }
        let Some(report) = &report else { return Ok(()) };
        show::report(server, report, ROWS_DEFAULT)?;
        show::groups(server, &report.groups, ROWS_DEFAULT)?;
        show::followers(server, report.followers.clone(), ROWS_DEFAULT)
    })?;
    if !has_ended {
        let blockers: String =
            report.unwrap_or_default().blockers.iter().map(|it| format!("; {it}")).collect();
        bail!(
            "the promotion has timed out or was cancelled, and the mirror `{name}` continues to run{blockers}"
        );
    }
    if phase != Some(goal) {
        bail!("another request has made the mirror `{name}` fail over, so messages may be missing");
    }
    Ok(())
}

/// Describes the state from which a switch would begin, and the reasons why a promotion would wait.
fn plan(server: &Server, mirror: Mirror, goal: Phase) -> Vec<String> {
    let Outline { from, to, .. } = mirror.outline();
    let status = mirror.status.unwrap_or_default();
    let topics = counted(mirror.topic_count.unwrap_or(0), "topic");
    let groups = counted(mirror.group_count.unwrap_or(0), "group");
    let mut lines = vec![
        format!("switch {topics} and {groups} from {} to {}", from.site, to.site),
        format!("lag: {}", show::lag(&status)),
        format!("delayed messages to schedule at {}: {}", to.site, status.held.messages),
    ];
    let problems = status.problems.iter().take(ROWS_DEFAULT);
    lines.extend(problems.map(|it| format!("{}: {}", show::severity(it), it.message)));
    lines.extend(show::notes(&status.groups, ROWS_DEFAULT));
    let noted = status.followers.iter().filter_map(|it| Some((&it.name, it.note.as_ref()?)));
    lines.extend(noted.take(ROWS_DEFAULT).map(|(name, it)| format!("warning: `{name}`: {it}")));
    if let Some(report) = status.switch.filter(|it| it.is_failover != (goal == Phase::Promoted)) {
        lines.extend(report.blockers.iter().map(|it| format!("blocked by: {it}")));
        lines.extend(report.warnings.iter().map(|it| format!("warning: {it}")));
    }

    named::show(server, lines.iter_mut().collect());
    lines
}

/// Waits until the switch that `begun` describes has ended or timed out, and returns the last response.
fn follow(server: &Server, begun: &Mirror) -> Result<Value> {
    let progress = Progress::start("waiting for a proxy to begin");
    let mut label = String::new();
    let name = &begun.name;
    let mut seen = clock::instant();
    let pending =
        format!("the request stays in effect, and `ferromq mirror show {name}` follows it");
    loop {
        let asked = clock::instant();
        let (mirror, response) =
            match server.get(&mirror_path(name)).and_then(|it| Ok((read::<Mirror>(&it)?, it))) {
                Ok((mirror, response)) if mirror.id == begun.id => (mirror, response),
                Ok(_) => bail!("the mirror `{name}` was deleted during the switch"),
                Err(error) if has_status(&error, &[401, 403, 404]) || seen.elapsed() > PATIENCE => {
                    return Err(error.context(format!("cannot follow the switch; {pending}")));
                }
                // The switch survives the restart of a proxy.
                Err(_) => {
                    std::thread::sleep(POLL_INTERVAL);
                    continue;
                }
            };
        let Status { state, switch, problems, .. } = mirror.status.unwrap_or_default();
        let report = switch.filter(|it| Some(it.requested_ms) == mirror.switch_requested_ms);
        let step = report.as_ref().map(|it| it.step);
        let is_switching = state == State::Switching;
        let is_final = matches!(step, Some(SwitchStep::Done | SwitchStep::TimedOut));
        if !is_switching && (is_final || seen.elapsed() > PATIENCE) {
            return Ok(response);
        }
        let reason = report.as_ref().and_then(|it| it.blockers.first());
        let reason = reason.or_else(|| problems.first().map(|it| &it.message));
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        if let Some(step) = step.filter(|_| is_switching) {
            seen = clock::instant();
            let now = format!("{}{reason}", activity(step));
            if now != label {
                progress.label(&now);
                label = now;
            }
        } else if seen.elapsed() > PATIENCE {
            bail!(
                "no proxy has begun the switch{reason}; make sure that a proxy runs with enableMirrors=true; {pending}"
            );
        }
        // The status of a large mirror takes time to compute.
        std::thread::sleep(POLL_INTERVAL.max(asked.elapsed().min(POLL_INTERVAL * 8)));
    }
}

fn activity(step: SwitchStep) -> &'static str {
    match step {
        SwitchStep::Draining => "waiting until nothing lags",
        SwitchStep::Fencing => "stopping the queues",
        SwitchStep::Groups => "setting the offsets of the groups",
        SwitchStep::Scheduling => "scheduling the delayed messages",
        SwitchStep::Done | SwitchStep::TimedOut => "storing the result",
        SwitchStep::Unknown => "switching",
    }
}
