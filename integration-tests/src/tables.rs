//! Imports, lists, exports, backs up, copies and deletes many topics and groups, checks each result, and reports the times.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use remoting::clock;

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
        Ok(String::from_utf8(output.stdout)?)
    };
    let check = |line: &str, marker: &str, expected: usize| {
        let found = run(line)?.lines().filter(|it| it.contains(marker)).count();
        ensure!(
            found == expected,
            "`{line}` printed {found} lines with `{marker}`, not {expected}"
        );
        Ok(())
    };
    for (kind, count) in [("topics", topics), ("groups", groups), ("nothing", 0)] {
        let mut text = String::new();
        (0..count).try_for_each(|at| writeln!(text, "[{kind}.many-{kind}-{at:07}]"))?;
        std::fs::write(folder.path().join(kind), text)?;
    }
    let mut times = Vec::new();
    let mut timed = |name, line: &str, marker: &str, expected: usize| {
        let started = clock::instant();
        check(line, marker, expected).map(|()| times.push((name, started.elapsed())))
    };
    timed("import --dry-run", "import topics --dry-run", "many-topics-", topics)?;
    timed("import of the topics", "import topics", "many-topics-", topics)?;
    timed("import of the groups", "import groups", "many-groups-", groups)?;
    timed("topic list", "topic list", "many-topics-", topics)?;
    timed("group list", "group list", "many-groups-", groups)?;
    timed("topic list --all", "topic list --all", "many-topics-", topics)?;
    timed("group dead", "group dead", "many-", 0)?;
    timed("broker list", "broker list", "master", 1)?;
    timed("cluster clients", "cluster clients", "many-", 0)?;
    timed("export", "export", "[topics.many-", topics)?;
    check("export", ".retryPolicy]", groups)?;
    timed("import without a difference", "import topics", "many-", 0)?;
    // An import waits only a limited time for the nameservers.
    until_ok("the nameserver to have every topic", || {
        check("admin topicList", "many-topics-", topics)
    })?;
    timed("admin topicList", "admin topicList", "many-topics-", topics)?;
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
    until_ok("the new broker to register", || check("broker list", "added", 1))?;
    timed("broker add", "broker add added --yes", &format!("{topics} topics, {groups} groups"), 1)?;
    timed("deletion of all", "import nothing --prune --yes", "many-", topics + groups)?;
    check("export", ".many-", 0)?;
    times.push(of_doctor);
    Ok(times)
}
