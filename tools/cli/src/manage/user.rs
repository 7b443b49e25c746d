//! The `ferromq user` commands, which manage users and their permissions.

use std::io::Write;
use std::net::IpAddr;

use admin::Admin;
use admin::entries::Revocation;
use admin::masters::MissingBroker;
use admin::policies::UserSpec;
use admin::text::counted;
use admin::users::UserChange;
use auth::{Action, Secret};
use protocol::reply::ReplyCode;
use serde_json::json;

use super::common::{Args, Common, Output};
use super::permissions::Permissions;
use super::readers::warn_of_readers;
use super::{definitions, role};
use crate::failure::Failure;
use crate::output::Table;
use crate::secret;
use crate::terminal::report;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    #[command(flatten)]
    User(UserCommand),
    /// Manage the roles of users and of an identity provider's groups
    #[command(subcommand)]
    Role(role::Command),
}

#[derive(Debug, clap::Subcommand)]
pub enum UserCommand {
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
    Password {
        #[command(flatten)]
        name: UserName,
        /// Keep the replaced password valid until --end-old, so that clients can change over one by one
        #[arg(long)]
        keep_old: bool,
        /// End the old password that --keep-old has kept; no password is read
        #[arg(long, conflicts_with = "keep_old")]
        end_old: bool,
    },
    /// Enable or disable a user, or change whether the user is an administrator
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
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
    /// Delete a user, and list the running rules and flows that the user has saved
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        name: UserName,
        /// Pause these rules and flows, which otherwise keep running
        #[arg(long)]
        pause: bool,
    },
    /// Allow actions on resources. The user's existing permissions and denials remain
    Allow(GrantArgs),
    /// Deny actions on resources. A denial overrides a permission for the same resource
    Deny(GrantArgs),
    /// Remove the permissions and the denials of a user for resources
    Revoke {
        #[command(flatten)]
        name: UserName,
        /// Resources, as `ferromq user show` lists them
        #[arg(required = true, value_delimiter = ',')]
        resources: Vec<String>,
        /// Remove only these actions, separated by commas [default: the whole entries]
        #[arg(long, value_delimiter = ',')]
        actions: Vec<String>,
    },
    /// Show whether a user has a permission, and which entry decides
    Check(CheckArgs),
}

#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    /// User name, or a person as sso:NAME
    user: String,
    /// One resource, such as Topic:orders or Group:billing
    resource: String,
    /// Pub, Sub, Get, List, Create, Update or Delete
    #[arg(value_parser = action)]
    action: Action,
    /// IP address of the user's client
    #[arg(long = "source-ip", value_name = "IP", default_value = "127.0.0.1")]
    from: IpAddr,
}

fn action(text: &str) -> Result<Action, &'static str> {
    let action = Action::named(text).filter(|it| *it != Action::All);
    action.ok_or("expected Pub, Sub, Get, List, Create, Update or Delete")
}

#[derive(Debug, clap::Args)]
pub struct UserName {
    /// User name
    user: String,
}

#[derive(Debug, clap::Args)]
pub struct GrantArgs {
    /// User name
    user: String,
    #[command(flatten)]
    permissions: Permissions,
}

impl GrantArgs {
    fn change(&self, allow: bool) -> (&String, UserChange, String) {
        let granted = self.permissions.entries(allow);
        let verb = if allow { "allowed" } else { "denied" };
        let text =
            format!("{verb} {} access to {}", self.user, self.permissions.resources.join(" "));
        (&self.user, UserChange::Update(UserSpec { granted, ..UserSpec::default() }), text)
    }
}

pub async fn run(
    Args { common, command }: Args<Command>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    match command {
        Command::User(command) => manage(&common, command, out).await,
        Command::Role(command) => role::run(Args { common, command }, out).await,
    }
}

async fn manage(common: &Common, command: UserCommand, out: &mut dyn Write) -> Result<(), Failure> {
    let password = match &command {
        UserCommand::Password { end_old: true, .. } => None,
        UserCommand::Create { .. } | UserCommand::Password { .. } if common.dry_run => {
            Some(Secret::new(""))
        }
        UserCommand::Create { name, .. } | UserCommand::Password { name, .. } => {
            Some(Secret::new(secret::read(Some(&name.user))?))
        }
        _ => None,
    };
    let execute = async |admin: &Admin| {
        let spec = UserSpec { password: password.clone(), ..UserSpec::default() };
        let (user, change, text) = match &command {
            UserCommand::List => {
                let list = admin.users().await?;
                let warnings = [unread(&list.missing), list.differences].concat();
                return Ok(Output::Table(Table::of("name admin enabled", &list.users), warnings));
            }
            UserCommand::Show(it) => return show(admin, &it.user).await,
            UserCommand::Check(it) => return check(admin, it).await,
            UserCommand::Create { name: UserName { user }, admin } => {
                let spec = UserSpec { super_user: Some(*admin), ..spec };
                (user, UserChange::Create(spec), format!("created the user {user}"))
            }
            UserCommand::Password { name: UserName { user }, keep_old, end_old } => {
                let spec = UserSpec { keep_old_password: Some(*keep_old), ..spec };
                let verb = if *end_old { "ended the old" } else { "changed the" };
                (user, UserChange::Update(spec), format!("{verb} password of {user}"))
            }
            UserCommand::Update { name: UserName { user }, enabled, admin } => {
                let spec = UserSpec { enabled: *enabled, super_user: *admin, ..spec };
                (user, UserChange::Update(spec), format!("changed the user {user}"))
            }
            UserCommand::Revoke { name: UserName { user }, resources, actions } => {
                let revoked = Revocation { resources: resources.clone(), actions: actions.clone() };
                let spec = UserSpec { revoked, ..spec };
                (user, UserChange::Update(spec), format!("changed the user {user}"))
            }
            UserCommand::Delete { name: UserName { user }, .. } => {
                (user, UserChange::Delete, format!("deleted {user}"))
            }
            UserCommand::Allow(it) => it.change(true),
            UserCommand::Deny(it) => it.change(false),
        };
        let plan = admin.plan_user_change(user, change).await?;
        let text = format!("{text} on {}", counted(plan.masters.len(), "broker"));
        let deletion = plan.after.is_none().then(|| format!("delete the user {user}"));
        let proceeds = common.guard(deletion.as_deref(), &plan.hazards)?;
        // This precedes the deletion, because a caller can delete itself. A refused deletion must pause nothing.
        if let UserCommand::Delete { pause, .. } = &command
            && !plan.validate().await.is_err_and(|error| error.is(ReplyCode::InvalidParameter))
        {
            Box::pin(definitions::settle(admin, common, user, *pause)).await?;
        }
        if !proceeds {
            plan.validate().await?;
            return Ok(Output::dry_run(&format!("would have {text}"), &plan.hazards));
        }
        report(plan.apply().await)?;
        if let UserCommand::Revoke { resources, actions, .. }
        | UserCommand::Deny(GrantArgs {
            permissions: Permissions { resources, actions, .. },
            ..
        }) = &command
        {
            Box::pin(warn_of_readers(admin, &common.target, resources, actions)).await;
        }
        Ok(Output::Change(text))
    };
    common.run(out, execute).await
}

fn unread(missing: &[MissingBroker]) -> Vec<String> {
    let warning =
        |it: &MissingBroker| format!("cannot read the users of {}: {}", it.broker, it.error);
    missing.iter().map(warning).collect()
}

async fn check(admin: &Admin, args: &CheckArgs) -> Result<Output, Failure> {
    let CheckArgs { user, resource, action, from } = args;
    let named = auth::single_resource(resource).ok_or_else(|| {
        Failure::Wrong(format!("expected one resource, such as Topic:orders, not `{resource}`"))
    })?;
    let stored = admin.user_or_person(user).await?;
    let account = stored.existing()?;
    let decision = stored.decide(named, *action, *from).await?;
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
        |(broker, _)| format!("the user `{user}` differs on {broker}, which may decide otherwise");
    let role = decision.role.map(|it| format!("this entry belongs to the role `{it}`"));
    let groups = (account.enabled && auth::temporary::is_of_person(user)).then(|| {
        "only the roles that name this person were checked; the roles of the person's groups may decide otherwise".to_owned()
    });
    let warnings = stored.differing().into_iter().map(differs).chain(role).chain(groups);
    Ok(Output::Table(table, warnings.collect()))
}

async fn show(admin: &Admin, user: &str) -> Result<Output, Failure> {
    let stored = admin.stored_user(user).await?;
    let mut table = Table::new("resource actions decision from");
    for it in &stored.existing()?.policies {
        let decision = if it.allow { "Allow" } else { "Deny" };
        let from = Some(&it.source_ips).filter(|all| !all.is_empty());
        table.row([json!(it.resource), json!(it.actions), json!(decision), json!(from)]);
    }
    let mut warnings = unread(&stored.copies.missing);
    warnings.extend(stored.existing()?.has_old_password.then(|| {
        format!(
            "the old password is still valid; end it with `ferromq user password {user} --end-old`"
        )
    }));
    warnings.extend(stored.existing()?.roles.iter().map(|it| {
        format!("the user also has the role `{0}`; see `ferromq user role show {0}`", it.name)
    }));
    warnings.extend(stored.differing().into_iter().map(|(_, sentence)| sentence));
    Ok(Output::Table(table, warnings))
}
