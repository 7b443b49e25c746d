//! The context of a running command: its options, the brokers that they name, and its output.

use std::io::Write;
use std::str::FromStr;

use admin::Error;
use admin::cluster::Cluster;
use admin::query::{masters, members};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use serde::de::DeserializeOwned;

use super::exception::print_failure;
use super::java;
use super::options::{self, Given, Opt};
use crate::failure::Failure;

/// The message of `mqadmin` for an unknown cluster.
pub(super) const NO_CLUSTER: &str =
    "Make sure the specified clusterName exists or the name server connected to is correct.";

/// The definition of an `mqadmin` command.
#[derive(Debug, Clone, Copy)]
pub struct Command {
    pub name: &'static str,
    pub class: &'static str,
    pub options: &'static str,
    pub about: &'static str,
}

/// A running command with its options, its cluster and its output streams.
pub(crate) struct Call<'a> {
    pub(super) cluster: Cluster,
    pub(super) command: &'static Command,
    pub(super) given: Given,
    pub(super) out: &'a mut dyn Write,
    /// Standard error, for the exceptions that do not end the command.
    pub(super) err: &'a mut dyn Write,
}

impl Call<'_> {
    /// The value of an option, without surrounding whitespace.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.given.get(name).map(|value| value.trim().to_owned())
    }

    /// The value of a required option.
    pub(super) fn need(&self, name: &str) -> String {
        self.get(name).unwrap_or_default()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    pub(super) fn number<N: FromStr>(&self, name: &str) -> Result<Option<N>, Failure> {
        let read = |text: String| {
            text.parse().map_err(|_| Failure::Wrong(format!("For input string: \"{text}\"")))
        };
        self.get(name).map(read).transpose()
    }

    pub(super) fn truth(&self, name: &str) -> Option<bool> {
        self.get(name).map(|text| java::truth(&text))
    }

    /// The entries of the JSON file given with `-f`. For a missing file, this prints an error and returns an empty list.
    pub(super) fn entries_of_file<T: DeserializeOwned>(&mut self) -> Result<Vec<T>, Failure> {
        let file = self.need("f");
        let Ok(bytes) = std::fs::read(&file) else {
            writeln!(self.out, "the file path {file} does not exists")?;
            return Ok(Vec::new());
        };
        let wrong = |error: &dyn std::fmt::Display| Failure::Wrong(format!("{file}: {error}"));
        let text = protocol::text::decode(&bytes).map_err(|error| wrong(&error))?;
        protocol::json::read(text.as_bytes()).map_err(|error| wrong(&error))
    }

    /// Prints the usage. Commands call this if they need one of two options and got neither.
    pub(super) fn usage(&mut self) -> Result<(), Failure> {
        usage(self.command, &options::options(self.command.options), self.out)
    }

    /// Prints an error that does not end the command.
    pub(super) fn complain(&mut self, failure: impl Into<Failure>) -> Result<(), Failure> {
        print_failure(&failure.into(), self.err)
    }

    /// The masters of a cluster. For an unknown cluster, this prints an error and returns an empty list.
    pub(super) async fn masters(&mut self, cluster: &str) -> Result<Vec<String>, Failure> {
        let found = masters(&self.cluster.info().await?, cluster);
        self.or_no_cluster(found)
    }

    /// Like [`Self::masters`], but includes replicas.
    pub(super) async fn members(&mut self, cluster: &str) -> Result<Vec<String>, Failure> {
        let found = members(&self.cluster.info().await?, cluster);
        self.or_no_cluster(found)
    }

    pub(super) fn or_no_cluster<T>(&mut self, found: Option<Vec<T>>) -> Result<Vec<T>, Failure> {
        if found.is_none() {
            write!(self.out, "[error] {NO_CLUSTER}")?;
        }
        Ok(found.unwrap_or_default())
    }

    /// The broker given with `-b`, or the masters of the cluster given with `-c`; `None` without either option.
    pub(super) async fn aimed(&mut self) -> Result<Option<Vec<String>>, Failure> {
        if let Some(address) = self.get("b") {
            return Ok(Some(vec![address]));
        }
        match self.get("c") {
            Some(cluster) => self.masters(&cluster).await.map(Some),
            None => Ok(None),
        }
    }

    /// The masters of a cluster, each with its replicas.
    pub(super) async fn groups_of_brokers(
        &mut self,
        cluster: &str,
    ) -> Result<Vec<(Option<String>, Vec<String>)>, Failure> {
        let info = self.cluster.info().await?;
        let split = |name: &String| {
            let mut addresses = info.broker_addr_table.get(name)?.broker_addrs.clone();
            let master = addresses.remove(&0);
            Some((master, addresses.into_values().collect()))
        };
        let found = info.cluster_addr_table.get(cluster);
        let found = found.map(|names| names.iter().filter_map(split).collect());
        self.or_no_cluster(found)
    }

    /// Prints the settings that each of these servers returns for the request `code`.
    pub(super) async fn print_settings(
        &mut self,
        addresses: &[String],
        code: RequestCode,
    ) -> Result<(), Failure> {
        for address in addresses {
            let settings = self.cluster.settings(address, code).await?;
            writeln!(self.out, "============{address}============")?;
            for (key, value) in settings {
                writeln!(self.out, "{key:<50}=  {value}")?;
            }
        }
        Ok(())
    }

    /// Runs `act` on one broker or on all masters of a cluster. In a cluster, it prints each error and continues.
    pub(super) async fn each_master(
        &mut self,
        act: impl AsyncFn(&Cluster, &str) -> Result<(), Error>,
        said: impl Fn(&str) -> String,
    ) -> Result<(), Failure> {
        let Some(addresses) = self.aimed().await? else { return self.usage() };
        self.each(addresses, act, said).await
    }

    /// Like [`Self::each_master`], for a request that has only a body.
    pub(super) async fn send_to_masters(
        &mut self,
        code: RequestCode,
        body: &[u8],
        said: impl Fn(&str) -> String,
    ) -> Result<(), Failure> {
        self.each_master(async |it, at| it.plain(at, code, body.to_vec()).await.map(drop), said)
            .await
    }

    /// Runs `act` on these brokers. Unless `-b` has selected one, it prints each error and continues.
    pub(super) async fn each(
        &mut self,
        addresses: Vec<String>,
        act: impl AsyncFn(&Cluster, &str) -> Result<(), Error>,
        said: impl Fn(&str) -> String,
    ) -> Result<(), Failure> {
        for address in addresses {
            match act(&self.cluster, &address).await {
                Ok(()) => writeln!(self.out, "{}", said(&address))?,
                Err(failure) if self.has("b") => return Err(failure.into()),
                Err(failure) => self.complain(failure)?,
            }
        }
        Ok(())
    }
}

/// A client-side error that has no reply code of its own.
pub(super) fn plain(text: impl Into<String>) -> Failure {
    Error::refusal(ReplyCode::SystemError, text).into()
}

pub(super) fn usage(command: &Command, known: &[Opt], out: &mut dyn Write) -> Result<(), Failure> {
    write!(out, "usage: mqadmin {}", command.name)?;
    for option in known {
        let dashes = if option.short.is_empty() { "--" } else { "-" };
        let value = if option.takes_value { " <arg>" } else { "" };
        let text = format!("{dashes}{}{value}", option.name());
        if option.required { write!(out, " {text}")? } else { write!(out, " [{text}]")? }
    }
    writeln!(out, "\n{}", command.about)?;
    for option in known {
        let short =
            if option.short.is_empty() { String::new() } else { format!("-{},", option.short) };
        let value = if option.takes_value { " <arg>" } else { "" };
        writeln!(out, " {short}--{}{value}", option.long)?;
    }
    Ok(())
}
