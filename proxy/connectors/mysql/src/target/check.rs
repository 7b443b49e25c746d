//! Finds the privileges and tables that a target lacks, without writing anything.

use cdc::{Mode, TargetOptions};
use connector::Finding;

use super::positions::Positions;
use super::table::{INTENDED, TRIGGERS, Table, check_engine};
use crate::column::TableName;
use crate::session::{Failure, Session, quote, quote_account};

const WRITING: [&str; 4] = ["INSERT", "SELECT", "UPDATE", "DELETE"];

pub(super) async fn server(
    session: &mut Session,
    positions: &Positions,
) -> Result<Vec<Finding>, Failure> {
    let [is_read_only] = session.one("SELECT @@read_only", &[]).await?;
    let mut findings = Vec::new();
    if matches!(is_read_only.as_str(), "1" | "ON") {
        findings.push(Finding::error("the server is read-only; use the URL of the primary server"));
    }
    let name = &positions.name;
    let missing = denied(session, name, "position", &WRITING).await?;
    let is_absent = session.run(&format!("SELECT 1 FROM {} LIMIT 0", name.quoted())).await.is_err();
    if !missing.is_empty() || (is_absent && is_denied(session, &positions.definition()).await?) {
        let problem = format!(
            "the account cannot create or write {name}, in which flows store their positions"
        );
        let fix = grant(session, &[&["CREATE"][..], &WRITING].concat(), &name.quoted()).await?;
        findings.push(Finding::error(problem).fixed_by(fix));
    }
    findings.extend(check_engine(session, name).await?);
    Ok(findings)
}

/// Returns the table if it can be written, and what keeps the target from writing to it.
pub(super) async fn table(
    session: &mut Session,
    name: &TableName,
    options: &TargetOptions,
) -> Result<(Option<Table>, Vec<Finding>), Failure> {
    let will_be_created =
        options.evolves && Table::find(session, name.clone(), options).await?.is_none();
    let (table, mut findings) = match Table::read(session, name.clone(), options).await? {
        Ok(table) => (Some(table), Vec::new()),
        Err(finding) => (None, Vec::from_iter((!will_be_created).then_some(finding))),
    };
    let needed = &WRITING[..match options.mode {
        Mode::Insert => 1,
        Mode::Upsert => 3,
        Mode::Cdc => 4,
    }];
    let column = table.iter().flat_map(|it| &it.columns).find(|it| !it.is_generated);
    let missing = denied(session, name, column.map_or("id", |it| &it.name), needed).await?;
    if !missing.is_empty() {
        let problem = format!("the account cannot write to {name}");
        findings.push(
            Finding::error(problem).fixed_by(grant(session, &missing, &name.quoted()).await?),
        );
    }
    if will_be_created
        && is_denied(session, &format!("CREATE TABLE {} (id int)", name.quoted())).await?
    {
        let fix =
            grant(session, &["CREATE", "ALTER"], &format!("{}.*", quote(&name.database))).await?;
        findings.push(Finding::error(format!("the account cannot create {name}")).fixed_by(fix));
    }
    if options.mode == Mode::Cdc {
        let triggers = session.select::<1>(TRIGGERS, &[&name.database, &name.table]).await?;
        for [trigger] in triggers.into_iter().filter(|it| !it[0].starts_with(INTENDED)) {
            let fix = format!("DROP TRIGGER {}.{};", quote(&name.database), quote(&trigger));
            findings.push(cdc::trigger_warning(&name.to_string(), &trigger).fixed_by(fix));
        }
    }
    Ok((table, findings))
}

async fn grant(
    session: &mut Session,
    privileges: &[&str],
    object: &str,
) -> Result<String, Failure> {
    let [account] = session.one("SELECT CURRENT_USER()", &[]).await?;
    Ok(format!("GRANT {} ON {object} TO {};", privileges.join(", "), quote_account(&account)))
}

/// The privileges on a table that the account lacks.
async fn denied<'p>(
    session: &mut Session,
    table: &TableName,
    column: &str,
    privileges: &[&'p str],
) -> Result<Vec<&'p str>, Failure> {
    let table = table.quoted();
    let column = quote(column);
    let mut missing = Vec::new();
    for privilege in privileges {
        let sql = match *privilege {
            "INSERT" => format!("INSERT INTO {table} ({column}) VALUES (?)"),
            "SELECT" => format!("SELECT {column} FROM {table}"),
            "UPDATE" => format!("UPDATE {table} SET {column} = ?"),
            _ => format!("DELETE FROM {table}"),
        };
        if is_denied(session, &sql).await? {
            missing.push(*privilege);
        }
    }
    Ok(missing)
}

/// The server checks privileges when it prepares a statement. The statement is never executed.
async fn is_denied(session: &mut Session, sql: &str) -> Result<bool, Failure> {
    match session.prepare(sql).await {
        Err(failure) if failure.code.is_none() => Err(failure),
        result => Ok(result.is_err_and(|failure| failure.is_denial())),
    }
}
