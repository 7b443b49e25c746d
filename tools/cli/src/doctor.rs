//! `ferromq doctor`: prints the results of the cluster checks, and measures a local disk.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use admin::Admin;
use admin::doctor::{Finding, FindingCode as Code, Remedy, Severity};
use remoting::clock;
use serde_json::json;

use crate::background::{Background, CHECK_TIME_MAX};
use crate::events::server::Server;
use crate::failure::{Exit, Failure};
use crate::manage::common::Common;
use crate::output::Table;
use crate::target::Target;

mod flows;
mod standby;

/// Check the addresses, clocks, settings, disks, flows and mirrors of a cluster
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Also measure the time to write and sync 4 KiB in this local folder
    #[arg(long, value_name = "FOLDER")]
    disk: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

/// Prints the findings. The exit status is 1 if any of them is a problem, or if a check did not run.
pub async fn run(
    Args { disk, common }: Args,
    out: &mut dyn Write,
) -> Result<Option<Exit>, Failure> {
    let mut rounds = common.watch.rounds();
    let mut started = clock::instant();
    let mut cluster = common.target.cluster_of_nameservers()?;
    loop {
        let admin = Admin::from(cluster.for_check());
        let mut findings = Box::pin(check(&admin, &common.target, started)).await?;
        if common.target.accepts_any_server()? {
            let message = "this command connects with TLS, but accepts any server";
            let advice = "remove --insecure, also from the environment and the context; for an authority of your own, add --trust FILE";
            findings.push(
                Finding::warning("TLS of the command line", message, advice)
                    .coded(Code::TlsUnverified, json!({"client": "ferromq"})),
            );
        }
        findings.extend(disk.as_deref().map(measure).transpose()?);
        findings.sort_by_key(|it| std::cmp::Reverse(it.severity));
        for finding in &mut findings {
            if let Some(remedy) = &finding.remedy {
                finding.advice += &format!(" ({})", command_for(remedy));
            }
        }
        let mut table = Table::of("result about said todo", &findings);
        table.show_kafka_names(common.output, admin.cluster()).await;
        common.watch.clear(out)?;
        table.print(common.output, out)?;
        let Some(pause) = rounds.pause() else {
            return Ok(findings
                .iter()
                .any(|it| it.severity == Severity::Problem || it.is_incomplete())
                .then_some(Exit::Failed));
        };
        out.flush()?;
        tokio::time::sleep(pause).await;

        // While a server restarts, the addresses of the last round remain, and the findings report the failure.
        started = clock::instant();
        cluster = common.target.cluster_of_nameservers().unwrap_or(cluster);
    }
}

/// Runs the checks of the servers and those that need a proxy at the same time.
async fn check(admin: &Admin, target: &Target, started: Instant) -> Result<Vec<Finding>, Failure> {
    let named = target.clone();
    let verdict = Background::start(move || Server::verify_named(&named));
    let through_proxy = flows::start(admin, target);
    let mut findings = admin.doctor().await;

    // The lists of a large cluster take long, so only a cluster with a server that does not answer has a deadline.
    let deadline = started + CHECK_TIME_MAX;
    let limit = findings.iter().any(Finding::is_incomplete).then_some(deadline);
    let late = || flows::Checked::failed("flows and mirrors", &"no proxy has listed them in time");
    let checked = through_proxy.result(limit).await.transpose()?.unwrap_or_else(late);
    findings.extend(checked.findings);

    let limit = findings.iter().any(Finding::is_incomplete).then_some(deadline);
    verdict.result(limit).await.transpose()?;
    if let Some(proxy) = checked.of_mirrors {
        let mut corrected = findings.clone();
        let correcting = Background::start(move || {
            standby::explain(&proxy, &mut corrected);
            corrected
        });
        findings = correcting.result(limit).await.unwrap_or(findings);
    }
    Ok(findings)
}

fn command_for(remedy: &Remedy) -> String {
    match remedy {
        Remedy::UseAdminCredentials => "`ferromq context create`".to_owned(),
        Remedy::UseTls => "add --tls".to_owned(),
        Remedy::CompareSettings => "`ferromq cluster broker config ADDRESS KEY`".to_owned(),
        Remedy::ShowSyncStateSet => "`ferromq cluster broker replicas`".to_owned(),
        Remedy::ResumeBroker(name) => format!("`ferromq cluster broker resume {name}`"),
    }
}

/// Writes and syncs small blocks, as a broker with `SYNC_FLUSH` does.
fn measure(folder: &Path) -> Result<Finding, Failure> {
    const WRITES: usize = 100;
    let with_path =
        |error: std::io::Error| Failure::Wrong(format!("{}: {error}", folder.display()));
    let path = folder.join(format!(".ferromq-doctor-{}", std::process::id()));
    let mut file =
        std::fs::OpenOptions::new().write(true).create_new(true).open(&path).map_err(with_path)?;
    let mut times = Vec::new();
    let mut write = || -> std::io::Result<()> {
        for _ in 0..WRITES {
            let started = clock::instant();
            file.write_all(&[0x5A; 4096])?;
            file.sync_data()?;
            times.push(started.elapsed());
        }
        Ok(())
    };
    let written = write();
    std::fs::remove_file(&path)?;
    written.map_err(with_path)?;
    times.sort();
    Ok(of_sync_times(folder, times[WRITES / 2], times[WRITES - 1]))
}

fn of_sync_times(folder: &Path, median: Duration, worst: Duration) -> Finding {
    const SLOW: Duration = Duration::from_millis(10);
    let message = format!(
        "syncs 4 KiB in {:.1} ms (median), {:.1} ms at most",
        median.as_secs_f64() * 1e3,
        worst.as_secs_f64() * 1e3
    );
    let subject = format!("disk at {}", folder.display());
    let advice = "use a faster disk for the commit log; without replicas or with SYNC_FLUSH, every send waits this long";
    if median < SLOW {
        Finding::ok(subject, message)
    } else {
        let values =
            json!({"folder": folder.display().to_string(), "syncMs": median.as_secs_f64() * 1e3});
        Finding::warning(subject, message, advice).coded(Code::DiskSlow, values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_sync_does_not_make_a_disk_slow() {
        let code = |ms| {
            of_sync_times(Path::new("d"), Duration::from_millis(ms), Duration::from_secs(1)).code
        };
        assert_eq!([code(9), code(10)], [Code::Other, Code::DiskSlow]);
    }

    #[test]
    fn a_disk_is_measured_and_left_clean() {
        let folder = tempfile::tempdir().unwrap();
        assert!(measure(folder.path()).unwrap().message.starts_with("syncs 4 KiB in"));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        assert!(measure(&folder.path().join("nowhere")).is_err());
    }
}
