//! The `ferromq context` commands: those for saved contexts, and those that sign in and out.

use std::io::Write;

use crate::context::{Saved, manage};
use crate::login;
use crate::output::Format;

/// Manage contexts, which store the addresses and credentials of a cluster under a name.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t)]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

impl Args {
    pub(crate) fn signs_in(&self) -> bool {
        matches!(self.command, Command::Login(_))
    }
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    #[command(flatten)]
    Saved(Saved),
    /// Sign in through the identity provider, and save temporary keys
    Login(login::Login),
    /// End the temporary keys of a context, including all copies, and remove them
    Logout(login::Logout),
}

pub async fn run(args: Args, out: &mut dyn Write) -> anyhow::Result<()> {
    match args.command {
        Command::Saved(command) => Ok(manage(command, args.output, out)?),
        Command::Login(args) => login::login(args, out).await,
        Command::Logout(args) => login::logout(args),
    }
}
