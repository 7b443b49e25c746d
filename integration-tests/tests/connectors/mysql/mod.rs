//! The source and the target for MySQL, against MariaDB and MySQL.

mod applying;
mod binlog;
mod case;
mod consumers;
mod copy;
mod exchange;
mod server;
mod target;
mod types;

use self::case::Scenario;

/// These scenarios can share a server.
const CONCURRENT: &[Scenario] = &[
    ("types", types::values_are_the_same_in_snapshot_binlog_and_copy),
    ("canal", types::values_pass_canals_envelope),
    ("key_types", copy::a_snapshot_pages_through_keys_of_all_types),
    ("rollbacks", binlog::only_committed_changes_become_events),
    ("unreadable", binlog::a_change_without_rows_stops_the_flow),
    ("added_table", binlog::an_added_table_gets_its_own_snapshot),
    ("later_tables", binlog::later_tables_partitions_and_foreign_keys_are_copied),
    ("sessions", target::a_session_ends_without_a_warning),
    ("upserts", target::upserts_keep_absent_columns_and_alter_nothing),
];
/// These scenarios change the server's settings or kill the proxy.
const EXCLUSIVE: &[Scenario] = &[
    ("privileges", binlog::check_names_the_statements_that_fix_it),
    ("prepared", binlog::a_prepared_transaction_survives_a_kill),
    ("purged", binlog::a_purged_or_reset_binlog_is_a_gap),
    ("random_writes", copy::a_copy_equals_its_source_despite_kills),
];

mod mariadb {
    use super::server::{Database, Flavor};
    use super::{CONCURRENT, EXCLUSIVE, case};
    use crate::contract::Contract;
    use crate::support::is_whole;

    const SAMPLE: &[&str] = &["types", "rollbacks", "later_tables", "upserts", "random_writes"];

    #[test]
    #[ignore = "needs MariaDB"]
    fn mysql_fulfils_the_contract() {
        Contract::of(&Database::start(Flavor::MariaDb)).source().target().run();
    }

    /// Only the whole test run has time for all scenarios.
    #[test]
    #[ignore = "needs MariaDB"]
    fn changes_are_captured_and_applied() {
        let selected = |all: &[case::Scenario]| -> Vec<_> {
            all.iter().copied().filter(|it| is_whole() || SAMPLE.contains(&it.0)).collect()
        };
        case::run(Flavor::MariaDb, &selected(CONCURRENT), &selected(EXCLUSIVE));
    }
}

mod mysql8 {
    use super::server::{Database, Flavor};
    use super::{CONCURRENT, EXCLUSIVE, binlog, case};
    use crate::contract::Contract;

    #[test]
    #[ignore = "needs MySQL"]
    fn mysql_fulfils_the_contract() {
        Contract::of(&Database::start(Flavor::MySqlWithGtids)).source().target().run();
    }

    #[test]
    #[ignore = "needs MySQL"]
    fn changes_are_captured_and_applied_by_gtid() {
        case::run(Flavor::MySqlWithGtids, CONCURRENT, EXCLUSIVE);
    }

    #[test]
    #[ignore = "needs MySQL"]
    fn changes_are_captured_and_applied_by_file_and_offset() {
        let slow_commit: case::Scenario =
            ("slow_commit", binlog::a_snapshot_waits_for_a_logged_commit);
        case::run(Flavor::MySql, CONCURRENT, &[&[slow_commit], EXCLUSIVE].concat());
    }
}
