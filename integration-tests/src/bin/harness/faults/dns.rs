//! Names for hosts, which the system's resolver reads from a hosts file that exists only in this mount namespace.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::faults::hosts::{is_isolated, run};

/// The file always has this size and is overwritten in place, so that no reader finds it empty.
const FILE_BYTES: usize = 4000;

#[derive(Debug)]
pub(crate) struct Dns {
    file: File,
    /// By host: its address, and the headless service that it belongs to.
    hosts: BTreeMap<String, (Ipv4Addr, String)>,
}

impl Dns {
    /// Mounts files of `folder` over the resolver's.
    pub(crate) fn mount(folder: &Path) -> Result<Self> {
        ensure!(is_isolated(), "the hosts file is replaced only in a private mount namespace");
        let files =
            [("hosts", ""), ("nsswitch.conf", "hosts: files\n"), ("host.conf", "multi on\n")];
        for (name, text) in files {
            std::fs::write(folder.join(name), text)?;
            if Path::new("/etc").join(name).exists() {
                run(&format!("mount --bind {} /etc/{name}", folder.join(name).display()))?;
            }
        }
        let file = File::options().write(true).open(folder.join("hosts"))?;
        Ok(Self { file, hosts: BTreeMap::new() })
    }

    /// Gives `host` this address. The name of `service` resolves to the addresses of all its hosts.
    pub(crate) fn publish(&mut self, host: &str, service: &str, ip: Ipv4Addr) -> Result<()> {
        self.hosts.insert(host.to_owned(), (ip, service.to_owned()));
        let lines =
            self.hosts.iter().map(|(host, (ip, service))| format!("{ip} {host} {service}\n"));
        let text = lines.collect::<String>() + "127.0.0.1 localhost\n";
        Ok(self.file.write_all_at(format!("{text:FILE_BYTES$}\n").as_bytes(), 0)?)
    }
}
