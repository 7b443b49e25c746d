//! Runs a third-party server on loopback, in a folder of its own.

use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result, bail};
use integration_tests::foreign;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, geteuid, kill_process, kill_process_group};
use tempfile::TempDir;

use super::{run, try_wait};

/// Linux gives no port of this range to outgoing connections, so a port stays free while its server restarts.
const PORTS: std::ops::Range<u16> = 21_000..29_000;
const LOG_LINES_SHOWN: usize = 30;
/// Runs a program, and kills its process group when the standard input closes. That also happens if the test is killed.
const GUARD: &str =
    r#"exec 3<&0; (cat <&3; kill -KILL 0) >/dev/null 2>&1 & exec "$@" </dev/null 3<&-"#;

/// A loopback port that no other test gets before this process ends.
pub(crate) fn free_port() -> u16 {
    static LOCKS: Mutex<Vec<File>> = Mutex::new(Vec::new());
    let folder = std::env::temp_dir().join(format!("ferromq-ports-{}", geteuid().as_raw()));
    fs::create_dir_all(&folder).unwrap();
    for port in PORTS {
        let lock = File::create(folder.join(port.to_string())).unwrap();
        if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok()
            && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            LOCKS.lock().unwrap().push(lock);
            return port;
        }
    }
    panic!("no port in {PORTS:?} is free")
}

/// A temporary folder, and the user who runs programs in it.
pub(crate) struct Folder {
    folder: TempDir,
    /// The user and group ids, if they differ from those of the test.
    owner: Option<(u32, u32)>,
}

impl Folder {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        Self { folder, owner: None }
    }

    /// For a server that does not run as root. If the test is not root, it keeps its own user.
    pub(crate) fn owned_by(user: &str) -> Self {
        let id = |flag| run(Command::new("id").args([flag, user]), "").trim().parse().unwrap();
        let owner = geteuid().is_root().then(|| (id("-u"), id("-g")));
        let folder = Self { owner, ..Self::new() };
        folder.give_to_owner(folder.path());
        folder
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// Writes a file that only the folder's user can read, and returns its path.
    pub(crate) fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.join(name);
        fs::write(&path, contents).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        self.give_to_owner(&path);
        path
    }

    /// A command that runs in this folder, as its user.
    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.path());
        if let Some((user, group)) = self.owner {
            command.uid(user).gid(group);
        }
        command
    }

    fn give_to_owner(&self, path: &Path) {
        if let Some((user, group)) = self.owner {
            chown(path, Some(user), Some(group)).unwrap();
        }
    }
}

/// A server process. It is killed with its children when this value is dropped, and a failing test shows its log.
pub(crate) struct Daemon {
    running: Mutex<Option<Running>>,
    command: Command,
    port: u16,
    stop_signal: Signal,
    pub(crate) folder: Folder,
}

struct Running {
    child: Child,
    /// See [`GUARD`].
    _guard: ChildStdin,
}

impl Daemon {
    /// Runs the program of `command` with its arguments and variables, and waits until `port` accepts connections. The
    /// program must stay in the foreground.
    pub(crate) fn start(folder: Folder, command: Command, port: u16) -> Self {
        let daemon =
            Self { running: Mutex::new(None), command, port, stop_signal: Signal::TERM, folder };
        daemon.start_again();
        daemon
    }

    /// Sets the signal for [`Self::stop`]. The default is SIGTERM.
    pub(crate) fn stopped_by(mut self, signal: Signal) -> Self {
        self.stop_signal = signal;
        self
    }

    /// Shuts the server down and starts it with the same ports and files.
    pub(crate) fn restart(&self) {
        self.stop();
        self.start_again();
    }

    /// Shuts the server down and waits until it has ended.
    pub(crate) fn stop(&self) {
        let mut running = self.running().take().expect("the server runs");
        kill_process(Pid::from_child(&running.child), self.stop_signal).unwrap();
        let status = try_wait(|| running.child.try_wait().unwrap());
        assert!(status.is_some(), "{:?} does not stop", self.command.get_program());
    }

    /// Sends SIGKILL to the server and its children.
    pub(crate) fn kill(&self) {
        drop(self.running().take());
    }

    /// Starts the server after [`Self::stop`] or [`Self::kill`].
    pub(crate) fn start_again(&self) {
        let name = self.command.get_program().to_string_lossy();
        let running = foreign::start(&name, || self.launch()).unwrap();
        *self.running() = Some(running);
    }

    /// Starts the server, and waits until its port accepts connections.
    fn launch(&self) -> Result<Running> {
        let log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let mut command = self.folder.command("sh");
        command.args(["-c", GUARD, "sh"]).arg(self.command.get_program());
        command.args(self.command.get_args()).process_group(0);
        for (name, value) in self.command.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut child = command.spawn().unwrap();
        let mut running = Running { _guard: child.stdin.take().unwrap(), child };

        let mut exit_status = None;
        let waited = try_wait(|| {
            exit_status = running.child.try_wait().unwrap();
            exit_status.is_some() || TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_ok()
        });
        if let Some(status) = exit_status {
            bail!("the server ended with {status}:\n{}", self.log_tail());
        }
        waited.with_context(|| format!("the server does not listen on port {}", self.port))?;
        Ok(running)
    }

    /// Everything that the server has printed.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    fn log_tail(&self) -> String {
        tail(&self.log())
    }

    fn log_path(&self) -> PathBuf {
        self.folder.join("daemon.log")
    }

    fn running(&self) -> MutexGuard<'_, Option<Running>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "-- the log of {:?} ends with:\n{}",
                self.command.get_program(),
                self.log_tail()
            );
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The guard is still in the group, so no other process can have this id.
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
    }
}

/// The last lines of a log.
pub(super) fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
}
