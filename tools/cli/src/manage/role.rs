//! The `ferromq user role` commands.

use std::io::Write;

use admin::Admin;
use admin::entries::Revocation;
use admin::roles::{RoleChange, RoleMembers, RoleUpdate};
use serde_json::json;

use super::common::{Args, Output};
use super::permissions::Permissions;
use super::readers::warn_of_readers;
use crate::failure::Failure;
use crate::output::Table;
use crate::terminal::report;

const BASES: [&str; 4] = ["viewer", "reader", "operator", "admin"];

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List roles with their members
    #[command(visible_alias = "ls")]
    List,
    /// Show the policy entries that a role gives to its members
    Show(RoleName),
    /// Create a role that limits a built-in role to some names
    Create {
        /// Built-in role whose permissions this role has
        #[arg(long, value_parser = BASES)]
        base: String,
        /// Names, or prefixes such as 'shop-*', separated by commas [default: all names]
        #[arg(long, value_delimiter = ',')]
        names: Option<Vec<String>>,
        #[command(flatten)]
        members: Members,
    },
    /// Change the permissions of a role
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Update {
        /// Role name
        role: String,
        /// Built-in role whose permissions this role has
        #[arg(long, group = "change", value_parser = BASES)]
        base: Option<String>,
        /// Replace the names and prefixes; separate them by commas
        #[arg(long, group = "change", value_delimiter = ',')]
        names: Option<Vec<String>>,
        /// Apply the role to all names
        #[arg(long, group = "change", conflicts_with = "names")]
        all_names: bool,
    },
    /// Allow actions on resources. The role's existing permissions and denials remain
    Allow(EntryArgs),
    /// Deny actions on resources. A denial overrides a permission for the same resource
    Deny(EntryArgs),
    /// Give a role to users, or to persons and groups of the identity provider
    #[command(group = any_member())]
    Grant(Members),
    /// Take a role from users, persons or groups, or remove its permissions and denials for resources
    Revoke {
        #[command(flatten)]
        members: Members,
        /// Resources of earlier `allow` and `deny` commands
        #[arg(value_delimiter = ',', required_unless_present_any = ["users", "provider_groups"])]
        resources: Vec<String>,
        /// Remove only these actions, separated by commas [default: the whole entries]
        #[arg(long, value_delimiter = ',', requires = "resources")]
        actions: Vec<String>,
    },
    /// Delete a role
    #[command(visible_alias = "rm")]
    Delete(RoleName),
}

#[derive(Debug, clap::Args)]
pub struct RoleName {
    /// Role name
    role: String,
}

#[derive(Debug, clap::Args)]
pub struct EntryArgs {
    /// Role name
    role: String,
    #[command(flatten)]
    permissions: Permissions,
}

#[derive(Debug, clap::Args)]
pub struct Members {
    /// Role name
    role: String,
    /// A user of the cluster, or a person as sso:NAME; can be repeated
    #[arg(long = "user", value_name = "NAME")]
    users: Vec<String>,
    /// A group of the identity provider; can be repeated
    #[arg(long = "sso-group", value_name = "NAME")]
    provider_groups: Vec<String>,
}

fn any_member() -> clap::ArgGroup {
    clap::ArgGroup::new("member").args(["users", "provider_groups"]).required(true).multiple(true)
}

impl From<&Members> for RoleMembers {
    fn from(it: &Members) -> Self {
        Self {
            users: it.users.iter().cloned().collect(),
            groups: it.provider_groups.iter().cloned().collect(),
        }
    }
}

pub async fn run(
    Args { common, command }: Args<Command>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let execute = async |admin: &Admin| {
        let same = RoleUpdate::default();
        let (role, change) = match &command {
            Command::List => return read(admin, None).await,
            Command::Show(it) => return read(admin, Some(&it.role)).await,
            Command::Create { base, names, members } => {
                let base = Some(base.clone());
                let names = names.clone();
                let grant = members.into();
                (&members.role, RoleChange::Create(RoleUpdate { base, names, grant, ..same }))
            }
            Command::Update { role, base, names, all_names } => {
                let names = if *all_names { Some(Vec::new()) } else { names.clone() };
                (role, RoleChange::Update(RoleUpdate { base: base.clone(), names, ..same }))
            }
            Command::Grant(it) => {
                (&it.role, RoleChange::Update(RoleUpdate { grant: it.into(), ..same }))
            }
            Command::Allow(args) | Command::Deny(args) => {
                let granted_entries =
                    args.permissions.entries(matches!(command, Command::Allow(_)));
                (&args.role, RoleChange::Update(RoleUpdate { granted_entries, ..same }))
            }
            Command::Revoke { members, resources, actions } => {
                let revoke = members.into();
                let revoked_entries =
                    Revocation { resources: resources.clone(), actions: actions.clone() };
                (&members.role, RoleChange::Update(RoleUpdate { revoke, revoked_entries, ..same }))
            }
            Command::Delete(it) => (&it.role, RoleChange::Delete),
        };
        let plan = admin.plan_role_change(role, change).await?;
        let deletion = plan.after.is_none().then(|| format!("delete the role {role}"));
        let text =
            format!("{} the role {role}", if deletion.is_some() { "deleted" } else { "saved" });
        if !common.guard(deletion.as_deref(), &plan.hazards)? {
            return Ok(Output::dry_run(&format!("would have {text}"), &plan.hazards));
        }
        report(plan.apply().await)?;
        if let Command::Revoke { resources, actions, .. }
        | Command::Deny(EntryArgs {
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

/// Lists all roles, or the entries of one.
async fn read(admin: &Admin, only: Option<&str>) -> Result<Output, Failure> {
    let (mut roles, missing) = admin.roles().await?;
    roles.retain(|it| only.is_none_or(|name| it.name == name));
    let differing = roles.iter().filter(|it| !it.differing.is_empty());
    let warnings = differing
        .map(|it| {
            format!("the role `{}` is missing or differs on {}", it.name, it.differing.join(", "))
        })
        .chain(missing.iter().map(|it| format!("cannot read {}: {}", it.broker, it.error)))
        .collect();
    let Some(name) = only else {
        let mut table = Table::new("name base names users groups");
        for (name, it) in roles.iter().map(|it| (&it.name, &it.spec)) {
            table.row([
                json!(name),
                json!(it.base),
                json!(it.names),
                json!(it.users),
                json!(it.groups),
            ]);
        }
        return Ok(Output::Table(table, warnings));
    };
    let unknown = || Failure::NotFound(format!("the role `{name}` does not exist"));
    let mut table = Table::new("resource actions decision from");
    for it in roles.first().ok_or_else(unknown)?.spec.stored(name)?.policy().entries {
        table.row([
            json!(it.resource),
            json!(it.actions),
            json!(it.decision),
            json!(it.source_ips),
        ]);
    }
    Ok(Output::Table(table, warnings))
}
