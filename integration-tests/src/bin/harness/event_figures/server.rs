//! The server that is measured: a new process with new data for each run.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use super::Result;

pub(crate) struct Setup {
    pub(crate) binary: PathBuf,
    pub(crate) folder: PathBuf,
}

pub(crate) struct Server {
    pub(crate) proxy: SocketAddr,
    broker: SocketAddr,
    _process: Process,
}

/// It ends when dropped, and its data goes.
struct Process {
    child: Child,
    data: PathBuf,
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.data);
    }
}

impl Setup {
    pub(crate) fn start(&self, with_bridge: bool) -> Result<Server> {
        let data = self.folder.join(format!("server-{}", std::process::id()));
        fs::create_dir(&data)?;
        let config = data.join("proxy.json");
        let log = data.join("log");
        fs::write(&config, format!(r#"{{"enableEventBridge": {with_bridge}}}"#))?;
        let file = File::create(&log)?;
        let mut command = Command::new(&self.binary);
        command.args(["server", "standalone", "--nameserver-port", "0", "--broker-port", "0"]);
        command.args(["--proxy-port", "0", "--data"]).arg(&data).arg("--proxy-config").arg(config);
        let child = command.env("NO_COLOR", "1").stdout(file.try_clone()?).stderr(file).spawn()?;
        let mut process = Process { child, data };
        for _ in 0..600 {
            std::thread::sleep(Duration::from_millis(100));
            let said = fs::read_to_string(&log)?;
            let address = |role: &str| {
                said.lines().find_map(|line| {
                    line.trim().strip_prefix(role)?.split_whitespace().next()?.parse().ok()
                })
            };
            if let (Some(proxy), Some(broker)) = (address("proxy "), address("broker ")) {
                return Ok(Server { proxy, broker, _process: process });
            }
            if process.child.try_wait()?.is_some() {
                break;
            }
        }
        Err(format!("the server did not start: {}", fs::read_to_string(&log)?).into())
    }

    pub(crate) fn sends_per_second(&self, with_bridge: bool) -> Result<f64> {
        let server = self.start(with_bridge)?;
        let load = [
            "tools",
            "bench",
            "send",
            "-o",
            "json",
            "--warmup",
            "1",
            "--duration",
            "2",
            "--broker",
        ];
        let ran = Command::new(&self.binary).args(load).arg(server.broker.to_string()).output()?;
        let said = String::from_utf8(ran.stdout)?;
        let rate =
            said.rsplit_once("\"per_second\":").and_then(|(_, rest)| rest.split([',', '}']).next());
        let failed = || format!("`bench send` failed: {}", String::from_utf8_lossy(&ran.stderr));
        Ok(rate.ok_or_else(failed)?.trim().parse()?)
    }
}
