//! The environment of a RocketMQ server: its folders, JVM options, log files and signals.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use remoting::process::Shutdown;
use remoting::settings::file;
use tokio::signal::unix::{SignalKind, signal};
use tracing::warn;

use super::arguments::Arguments;
use crate::config::Given;
use crate::config::java::JavaOptions;
use crate::log;

const USER_HOME: &str = "user.home";
const INSTALLATION: &str = "rocketmq.home.dir";
const PROXY_HOME: &str = "RMQ_PROXY_HOME";
pub(super) const PROXY_FILE: &str = "com.rocketmq.proxy.configPath";

/// Everything that a server gets from its command line and its environment.
#[derive(Debug)]
pub(super) struct Launch {
    pub(super) arguments: Arguments,
    pub(super) java: JavaOptions,
    /// Data and logs are in this folder by default.
    pub(super) user_home: PathBuf,
    /// The folder that contains `bin` and `conf`.
    pub(super) installation: PathBuf,
    pub(super) shutdown: Shutdown,
}

impl Launch {
    /// `program` is the path under which this process was started.
    pub(super) fn new(arguments: Arguments, program: &Path) -> Result<Self> {
        let java = JavaOptions::of_server_jvm()?;
        let folder =
            |property, name| java.get(property).map(PathBuf::from).or_else(|| variable(name));
        let user_home = folder(USER_HOME, "HOME").or_else(std::env::home_dir).context(
            "cannot find the home folder, which holds the data; set $HOME, or -Duser.home in $JAVA_OPT",
        )?;
        let bin = program.parent().filter(|bin| !bin.as_os_str().is_empty());
        let installation = folder(INSTALLATION, "ROCKETMQ_HOME").or_else(|| Some(bin?.join("..")));
        let installation = installation.unwrap_or_else(|| PathBuf::from("."));
        Ok(Self { arguments, java, user_home, installation, shutdown: shutdown_on_signal()? })
    }

    /// Copies the log to these files in RocketMQ's log folder, and then reports the parts of the launch that have no effect.
    /// `script` is the file in `bin` that starts the JVM of this role.
    pub(super) fn begin(&self, log_files: &[&str], script: &str) -> Result<()> {
        for name in log_files.iter().filter(|_| !self.arguments.prints_settings()) {
            let path = self.user_home.join("logs/rocketmqlogs").join(name);
            if let Err(error) = log::files::add(&path) {
                warn!(path = %path.display(), %error, "cannot open the log file; logging only to standard error");
            }
        }
        self.java.warn_of_unused(&[USER_HOME, INSTALLATION, PROXY_HOME, PROXY_FILE]);
        if !self.arguments.ignored.is_empty() {
            warn!(arguments = self.arguments.ignored.join(" "), "these arguments are ignored");
        }
        if !self.arguments.settings.is_empty() {
            let keys: Vec<_> = self.arguments.settings.iter().map(|it| it.0.as_str()).collect();
            warn!(
                keys = keys.join(" "),
                "these settings on the command line override the configuration file; RocketMQ ignores them"
            );
        }
        self.check_script(&self.installation.join("bin").join(script))
    }

    /// RocketMQ's guides have users add options to its scripts. Ignoring these could disable TLS or hide the data.
    fn check_script(&self, path: &Path) -> Result<()> {
        let text = file::text_of(path).unwrap_or_default();
        let mut options = JavaOptions::default();
        let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        for line in lines.filter(|line| line.contains("-D")) {
            options.add(&line.replace(['"', '\'', '@'], " "), &path.display().to_string())?;
        }
        let mut important =
            options.keys().filter(|key| key.starts_with("tls.") || *key == USER_HOME);
        if let Some(key) = important.find(|key| self.java.get(key).is_none()) {
            bail!(
                "{} sets -D{key}, but FerroMQ does not run that script; set the option in $JAVA_OPT_EXT",
                path.display()
            );
        }
        Ok(())
    }

    /// The settings of a role from its file, the JVM options, the environment and `settings` from the command line.
    pub(super) fn settings(
        &self,
        path: Option<&Path>,
        section: &'static str,
        settings: &[(String, String)],
    ) -> Result<Given> {
        let mut given = load(path, section)?;
        given.override_leniently(settings, section)?;
        self.complete(&mut given, section)?;
        Ok(given)
    }

    /// Adds the JVM options and the nameservers to the settings of a role.
    pub(super) fn complete(&self, given: &mut Given, section: &str) -> Result<()> {
        self.java.apply(given, section)?;
        given.find_nameservers(section);
        if let Some(addresses) = self.arguments.value("n").filter(|_| section != "nameserver") {
            given.say("namesrvAddr".to_owned(), addresses.to_owned(), "-n".to_owned());
        }
        Ok(())
    }

    /// The file that a flag names.
    pub(super) fn file(&self, flag: &str) -> Option<PathBuf> {
        self.arguments.value(flag).map(PathBuf::from)
    }

    /// A file in the folder in which a proxy finds its default files.
    pub(super) fn proxy_default(&self, name: &str) -> PathBuf {
        let home = variable(PROXY_HOME).or_else(|| self.java.get(PROXY_HOME).map(PathBuf::from));
        home.as_ref().unwrap_or(&self.installation).join("conf").join(name)
    }
}

/// The settings in the file of a role. Without a file, RocketMQ's defaults apply.
pub(super) fn load(path: Option<&Path>, section: &'static str) -> Result<Given> {
    let mut given = Given::load(path, section)?;
    given.is_of_rocketmq |= path.is_none();
    Ok(given)
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Prints one of the lines that scripts and health checks wait for, and appends it to the log files.
pub(super) fn announce(line: &str) {
    let line = format!("{line}\n");
    log::files::append(line.as_bytes());
    print(&line);
}

/// Writes to standard output. A server keeps running if the reader has closed it.
pub(super) fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// A token that SIGTERM and SIGINT cancel. A second SIGTERM does not interrupt the shutdown, because Kubernetes sends one
/// after a `preStop` hook has run `mqshutdown`.
fn shutdown_on_signal() -> Result<Shutdown> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let token = Shutdown::new();
    let terminated = token.clone();
    let interrupted = token.clone();
    tokio::spawn(async move {
        terminate.recv().await;
        terminated.cancel();
    });
    tokio::spawn(async move {
        interrupt.recv().await;
        interrupted.cancel();
        interrupt.recv().await;
        warn!("second interrupt; not waiting for requests in flight");
        std::process::exit(1);
    });
    Ok(token)
}
