//! The commands in RocketMQ's `bin` folder, such as `mqbroker`, with their flags, defaults and output.
//!
//! The program runs one of them if it is started under that name, or as `ferromq NAME FLAGS`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use remoting::tls;

use crate::config::java::{self, JavaOptions};
use crate::{log, roles};

mod arguments;
mod brokers;
mod container;
mod host;
mod launch;
mod program;
mod servers;
mod shutdown;

use arguments::Arguments;
use launch::Launch;
use program::Program;

/// RocketMQ's servers exit with this status if a flag is wrong.
const USAGE_STATUS: u8 = 255;

/// Runs the RocketMQ command that the command line names, if it names one.
pub(crate) fn run() -> Option<ExitCode> {
    let words: Vec<String> =
        std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let (program, rest) = Program::of_command_line(&words)?;
    Some(match program {
        Program::Admin => match admin_target() {
            Ok(target) => cli::run_mqadmin(rest, &target),
            Err(error) => log::failure(&error),
        },
        Program::Shutdown => shutdown::run(rest),
        _ => run_server(program, Path::new(&words[0]), rest),
    })
}

fn run_server(program: Program, path: &Path, words: &[String]) -> ExitCode {
    let arguments = match Arguments::parse(program, words) {
        Ok(arguments) if arguments.has("h") => {
            launch::print(&arguments::usage(program));
            return ExitCode::SUCCESS;
        }
        Ok(arguments) => arguments,
        Err(error) => {
            cli::notice(&format!("{}: {error}", program.name()));
            launch::print(&arguments::usage(program));
            return ExitCode::from(USAGE_STATUS);
        }
    };
    let ended = roles::run(Box::pin(async {
        let launch = Launch::new(arguments, path)?;
        match program {
            Program::Nameserver => Box::pin(servers::nameserver(&launch)).await,
            Program::Controller => Box::pin(servers::controller(&launch)).await,
            Program::Container => Box::pin(container::run(&launch)).await,
            Program::Broker if !launch.arguments.has(arguments::ENABLE_PROXY) => {
                Box::pin(brokers::alone(&launch)).await
            }
            _ => Box::pin(servers::proxy(&launch)).await,
        }
    }));
    ended.map_or_else(|error| log::failure(&error), |()| ExitCode::SUCCESS)
}

/// The cluster and the TLS settings in the options of `mqadmin`'s JVM. Its script does not read `$JAVA_OPT_EXT`.
fn admin_target() -> Result<cli::Target> {
    let java = JavaOptions::of_variables(&["JAVA_TOOL_OPTIONS", "JAVA_OPT"])?;
    let namesrv = java.get(java::NAMESERVERS).map(str::to_owned);
    let mut target = cli::Target { namesrv, ..cli::Target::default() };
    if java.get("tls.enable").is_some() {
        let settings = tls::Settings::read(java.tls_pairs())?;
        let client = settings.client;
        if settings.client_enabled {
            target.encryption = cli::Encryption {
                tls: true,
                trust: client.trust_path.filter(|_| client.verify),
                insecure: !client.verify,
                tls_server_name: java.get("tls.client.serverName").map(str::to_owned),
                tls_cert: client.cert_path,
                tls_key: client.key_path,
                tls_key_password: client.key_password,
                nameservers: None,
            };
        }
    }
    Ok(target)
}
