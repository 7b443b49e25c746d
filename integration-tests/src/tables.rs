//! Creates, lists, exports, backs up, copies and deletes many topics and groups, checks each result, and reports the times.

use std::time::Duration;

use anyhow::{Result, ensure};
use remoting::clock;
use serde_json::{Value, json};

use crate::cluster::{self, Standalone, ferromq, until_ok};

/// Runs the commands against an empty server. Returns the time of each, or the first wrong result.
pub fn exercise(
    server: &Standalone,
    topics: usize,
    groups: usize,
) -> Result<Vec<(&'static str, Duration)>> {
    let folder = tempfile::tempdir()?;
    let run = |line: &str| -> Result<String> {
        let mut command = ferromq();
        command.args(line.split(' ')).env("NAMESRV_ADDR", server.nameserver.to_string());
        let output = command.current_dir(folder.path()).output()?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        // `apply` names its changes on standard error.
        let changes = if line.starts_with("apply") { output.stderr } else { Vec::new() };
        Ok(String::from_utf8([output.stdout, changes].concat())?)
    };
    let check = |line: &str, marker: &str, expected: usize| {
        let found = run(line)?.lines().filter(|it| it.contains(marker)).count();
        ensure!(
            found == expected,
            "`{line}` printed {found} lines with `{marker}`, not {expected}"
        );
        Ok(())
    };
    for (kind, count) in [("topics", topics), ("groups", groups)] {
        let entries = (0..count).map(|at| json!({"name": format!("many-{kind}-{at:07}")}));
        let file = json!({kind: Value::from_iter(entries)});
        std::fs::write(folder.path().join(format!("{kind}.json")), file.to_string())?;
    }
    std::fs::write(folder.path().join("nothing.json"), r#"{"topics": [], "groups": []}"#)?;

    let mut times = Vec::new();
    let mut timed = |name, line: &str, marker: &str, expected: usize| {
        let started = clock::instant();
        check(line, marker, expected).map(|()| times.push((name, started.elapsed())))
    };
    timed("apply --dry-run", "apply -f topics.json --dry-run", "many-topics-", topics)?;
    timed("apply of the topics", "apply -f topics.json", "many-topics-", topics)?;
    timed("apply of the groups", "apply -f groups.json", "many-groups-", groups)?;
    timed("topic list", "topic list", "many-topics-", topics)?;
    timed("group list", "group list", "many-groups-", groups)?;
    timed("topic list --all", "topic list --all", "many-topics-", topics)?;
    timed("dead list", "dead list", "many-", 0)?;
    timed("cluster broker list", "cluster broker list", "master", 1)?;
    timed("cluster clients", "cluster clients", "many-", 0)?;
    timed("export", "export", "name: many-topics-", topics)?;
    check("export", "name: many-groups-", groups)?;
    timed("apply without a difference", "apply -f topics.json", "many-", 0)?;
    // `apply` waits only a limited time for the nameservers.
    until_ok("the nameserver to have every topic", || {
        check("tools admin topicList", "many-topics-", topics)
    })?;
    timed("tools admin topicList", "tools admin topicList", "many-topics-", topics)?;
    timed("status", "status", "many-topics-", 0)?;
    timed("backup create", "backup create backups", "many-", 0)?;
    // The exit status of `doctor` also depends on the machine, for example on its free disk space.
    let started = clock::instant();
    let doctor = ferromq().args(["doctor", "-n", &server.nameserver.to_string()]).output()?;
    ensure!(matches!(doctor.status.code(), Some(0 | 1)) && !doctor.stdout.is_empty(), "{doctor:?}");
    let of_doctor = ("doctor", started.elapsed());
    let names = server.nameserver.to_string();
    let settings = [("brokerName", "added"), ("httpPort", "off")];
    let _added = cluster::broker(&folder.path().join("added"), &names, &settings)?;
    until_ok("the new broker to register", || check("cluster broker list", "added", 1))?;
    timed(
        "cluster broker add",
        "cluster broker add added --yes",
        &format!("{topics} topics and {groups} groups"),
        1,
    )?;
    timed("deletion of all", "apply -f nothing.json --prune --yes", "` deleted", topics + groups)?;
    check("export", "many-", 0)?;
    times.push(of_doctor);
    Ok(times)
}
