//! The `ferromq user` commands, which manage users and their permissions.

use std::io::Write;
use std::net::IpAddr;

use admin::policies::UserSpec;
use admin::users::{Grant, UserChange};
use admin::{Admin, Partial};
use auth::{Action, Secret};
use serde_json::json;

use super::common::{Common, Output};
use crate::failure::Failure;
use crate::output::Table;
use crate::terminal::{self, notice, report};

/// Manage users and their permissions.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List users
    #[command(visible_alias = "ls")]
    List,
    /// Show the permissions of a user
    Show(UserName),
    /// Create a user; the password is read from the first line of standard input
    Create {
        #[command(flatten)]
        name: UserName,
        /// Make the user an administrator, who has all permissions
        #[arg(long)]
        admin: bool,
    },
    /// Change the password of a user; it is read from the first line of standard input
    Password(UserName),
    /// Enable or disable a user, or change whether the user is an administrator
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true), alias = "set")]
    Update {
        #[command(flatten)]
        name: UserName,
        /// Whether the user may connect
        #[arg(long, group = "change")]
        enabled: Option<bool>,
        /// Whether the user is an administrator, who has all permissions
        #[arg(long, group = "change")]
        admin: Option<bool>,
    },
    /// Delete a user
    #[command(visible_alias = "rm")]
    Delete(UserName),
    /// Allow actions on resources, replacing the user's existing permissions and denials for those resources
    Allow(GrantArgs),
    /// Deny actions on resources. The user loses existing permissions for those resources; existing denials remain
    Deny(GrantArgs),
    /// Remove the permissions and the denials of a user for resources
    Revoke {
        #[command(flatten)]
        name: UserName,
        /// Resources, as `ferromq user show` lists them
        #[arg(required = true, value_delimiter = ',')]
        resources: Vec<String>,
    },
    /// Show whether a user has a permission, and which entry decides
    Check(CheckArgs),
}

#[derive(Debug, clap::Args)]
struct CheckArgs {
    /// User name
    user: String,
    /// One resource, such as Topic:orders or Group:billing
    resource: String,
    /// Pub, Sub, Get, List, Create, Update or Delete
    #[arg(value_parser = action)]
    action: Action,
    /// IP address of the user's client
    #[arg(long, default_value = "127.0.0.1")]
    from: IpAddr,
}

fn action(text: &str) -> Result<Action, &'static str> {
    let action = Action::named(text).filter(|it| *it != Action::All);
    action.ok_or("expected Pub, Sub, Get, List, Create, Update or Delete")
}

#[derive(Debug, clap::Args)]
struct UserName {
    /// User name
    user: String,
}

#[derive(Debug, clap::Args)]
struct GrantArgs {
    /// User name
    user: String,
    /// Resources, such as Topic:orders, Topic:or* or Group:*
    #[arg(required = true, value_delimiter = ',')]
    resources: Vec<String>,
    /// Actions, separated by commas: Pub, Sub, Get, List, Create, Update, Delete or All
    #[arg(short, long, value_delimiter = ',', default_value = "Pub,Sub")]
    actions: Vec<String>,
    /// Apply the permission or denial only to clients with these IP addresses
    #[arg(long, value_delimiter = ',')]
    from: Option<Vec<String>>,
}

impl GrantArgs {
    fn grant(&self) -> Grant {
        let (resources, actions) = (self.resources.clone(), self.actions.clone());
        Grant { resources, actions, source_ips: self.from.clone() }
    }
}

pub async fn run(args: Args, out: &mut dyn Write) -> Result<(), Failure> {
    let Args { common, command } = args;
    let password = Secret::new(match command {
        Command::Create { .. } | Command::Password(_) if !common.dry_run => terminal::first_line()?,
        _ => String::new(),
    });
    let execute = async |admin: &Admin| {
        let (user, change) = match &command {
            Command::List => {
                let Partial { value, warnings, .. } = admin.users().await?;
                return Ok(Output::Table(Table::of("name admin enabled", &value), warnings));
            }
            Command::Show(it) => return show(admin, &it.user).await,
            Command::Check(it) => return check(admin, it).await,
            Command::Update { name, enabled, admin: super_user } => {
                let spec =
                    UserSpec { enabled: *enabled, super_user: *super_user, ..UserSpec::default() };
                return save(admin, &common, &name.user, &spec).await;
            }
            Command::Revoke { name, resources } => {
                let spec = UserSpec { revoked: resources.clone(), ..UserSpec::default() };
                return save(admin, &common, &name.user, &spec).await;
            }
            Command::Create { name, admin } => {
                (&name.user, UserChange::Create { password: password.clone(), admin: *admin })
            }
            Command::Password(it) => (&it.user, UserChange::SetPassword(password.clone())),
            Command::Delete(it) => (&it.user, UserChange::Delete),
            Command::Allow(it) => (&it.user, UserChange::Allow(it.grant())),
            Command::Deny(it) => (&it.user, UserChange::Deny(it.grant())),
        };
        apply(admin, &common, user, change).await
    };
    common.run(out, execute).await
}

async fn apply(
    admin: &Admin,
    common: &Common,
    user: &str,
    change: UserChange,
) -> Result<Output, Failure> {
    let description = match &change {
        UserChange::Create { .. } => format!("created the user {user}"),
        UserChange::SetPassword(_) => format!("changed the password of {user}"),
        UserChange::Delete => format!("deleted {user}"),
        UserChange::Allow(it) => format!("allowed {user} access to {}", it.resources.join(" ")),
        UserChange::Deny(it) => format!("denied {user} access to {}", it.resources.join(" ")),
    };
    let deletion = matches!(change, UserChange::Delete).then(|| format!("delete the user {user}"));
    let plan = admin.plan_user_change(user, change).await?;
    let description = format!("{description} on {} brokers", plan.masters.len());
    if !common.guard(deletion.as_deref(), &plan.hazards)? {
        plan.validate().await?;
        return Ok(Output::dry_run(&format!("would have {description}"), &plan.hazards));
    }
    report(plan.apply().await)?;
    Ok(Output::Change(description))
}

async fn save(
    admin: &Admin,
    common: &Common,
    name: &str,
    spec: &UserSpec,
) -> Result<Output, Failure> {
    let user = admin.stored_user(name).await?;
    user.existing()?;
    user.changed(spec)?;
    let description = format!("changed the user {name} on {} brokers", user.copies.len());
    if !common.guard(None, &user.hazards())? {
        return Ok(Output::dry_run(&format!("would have {description}"), &user.hazards()));
    }
    report(user.save(spec).await)?;
    Ok(Output::Change(description))
}

async fn check(admin: &Admin, args: &CheckArgs) -> Result<Output, Failure> {
    let CheckArgs { user, resource, action, from } = args;
    let named = auth::single_resource(resource).ok_or_else(|| {
        Failure::Wrong(format!("expected one resource, such as Topic:orders, not `{resource}`"))
    })?;
    let stored = admin.stored_user(user).await?;
    let decision = stored.existing()?.decide(named, *action, *from);
    let mut table = Table::new("allowed reason resource actions from");
    let entry = decision.entry.as_ref();
    table.row([
        json!(decision.allowed),
        json!(decision.reason),
        json!(entry.map(|it| &it.resource)),
        json!(entry.map(|it| &it.actions)),
        json!(entry.map(|it| &it.source_ips)),
    ]);
    let differs =
        |broker| format!("the user `{user}` differs on {broker}, which may decide otherwise");
    Ok(Output::Table(table, stored.differing().into_iter().map(differs).collect()))
}

async fn show(admin: &Admin, user: &str) -> Result<Output, Failure> {
    let Partial { value, warnings, mut errors } = admin.user(user).await?;
    let Some(details) = value else {
        // Print the warnings first: the user may exist on a broker that could not be read.
        for warning in &warnings {
            notice(warning);
        }
        return Err(errors.pop().unwrap_or_else(|| admin::Error::no_such("user", user)).into());
    };
    let mut table = Table::new("resource actions decision from");
    for it in details.permissions {
        table.row([
            json!(it.resource),
            json!(it.actions),
            json!(it.decision),
            json!(it.source_ips),
        ]);
    }
    Ok(Output::Table(table, warnings))
}
