//! Finds the privileges and tables that a target lacks, without writing anything.

use cdc::Mode;
use connector::Finding;

use super::positions::Positions;
use super::table::{Table, check_engine};
use crate::column::TableName;
use crate::session::{Failure, Session, quote, quote_account};

/// `table` is `None` if its name is computed from the event.
pub(super) async fn check(
    session: &mut Session,
    positions: &Positions,
    table: Option<TableName>,
    mode: Mode,
    key: &[String],
) -> Result<Vec<Finding>, Failure> {
    let [account, is_read_only] = session.one("SELECT CURRENT_USER(), @@read_only", &[]).await?;
    let account = quote_account(&account);
    let grant = |privileges: &[&str], name: &TableName| {
        format!("GRANT {} ON {} TO {account};", privileges.join(", "), name.quoted())
    };
    let mut findings = Vec::new();
    if matches!(is_read_only.as_str(), "1" | "ON") {
        findings.push(Finding::error("the server is read-only; use the URL of the primary server"));
    }
    let all = ["INSERT", "SELECT", "UPDATE", "DELETE"];
    let needed = &all[..match mode {
        Mode::Insert => 1,
        Mode::Upsert => 3,
        Mode::Cdc => 4,
    }];
    if let Some(name) = table {
        let (column, finding) = match Table::read(session, name.clone(), mode, key).await? {
            Ok(table) => {
                (table.columns.into_iter().find(|it| !it.is_generated).map(|it| it.name), None)
            }
            Err(finding) => (None, Some(finding)),
        };
        findings.extend(finding);
        let missing = denied(session, &name, column.as_deref().unwrap_or("id"), needed).await?;
        if !missing.is_empty() {
            let problem = format!("the account cannot write to {name}");
            findings.push(Finding::error(problem).fixed_by(grant(&missing, &name)));
        }
    }
    let name = &positions.name;
    let missing = denied(session, name, "position", &all).await?;
    let is_absent = session.run(&format!("SELECT 1 FROM {} LIMIT 0", name.quoted())).await.is_err();
    if !missing.is_empty() || (is_absent && is_denied(session, &positions.definition()).await?) {
        let problem = format!(
            "the account cannot create or write {name}, in which flows store their positions"
        );
        findings
            .push(Finding::error(problem).fixed_by(grant(&[&["CREATE"][..], &all].concat(), name)));
    }
    findings.extend(check_engine(session, name).await?);
    Ok(findings)
}

/// The privileges on a table that the account lacks.
async fn denied<'p>(
    session: &mut Session,
    table: &TableName,
    column: &str,
    privileges: &[&'p str],
) -> Result<Vec<&'p str>, Failure> {
    let (table, column) = (table.quoted(), quote(column));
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
