//! The source and the target for MySQL, against MariaDB and MySQL.

mod applying;
mod binlog;
mod case;
mod consumers;
mod copy;
mod definitions;
mod earlier_release;
mod evolving;
mod exchange;
mod random;
mod server;
mod snapshots;
mod takeover;
mod target;
mod types;
mod unlogged;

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
    ("replaced", snapshots::a_replaced_table_leaves_no_old_rows),
    ("rewritten", snapshots::statements_without_row_events_reach_the_copy),
    ("unreported", snapshots::a_copy_follows_replaced_nulls_and_unreported_truncations),
    ("reused", snapshots::a_copy_follows_a_reused_column_name_and_a_renumbered_row),
    ("shards", snapshots::a_snapshot_keeps_the_rows_of_another_flow),
    ("migration", snapshots::an_online_migration_causes_no_truncation),
    ("options", definitions::events_have_the_chosen_columns_keys_and_schemas),
    ("hidden", definitions::hidden_columns_are_left_out),
    ("verified", snapshots::verify_finds_and_repairs_rows_by_keys_of_all_types),
    ("sessions", target::a_session_ends_without_a_warning),
    ("upserts", target::upserts_keep_absent_columns_and_alter_nothing),
];
/// These scenarios change the server's settings or kill the proxy.
const EXCLUSIVE: &[Scenario] = &[
    ("privileges", binlog::check_names_the_statements_that_fix_it),
    ("prepared", binlog::a_prepared_transaction_survives_a_kill),
    ("locked", snapshots::a_locked_table_does_not_stop_the_stream),
    ("beside", snapshots::a_snapshot_beside_the_stream_survives_writes_and_kills),
    ("starts", takeover::a_flow_starts_at_a_given_place),
    ("purged", binlog::a_purged_or_reset_binlog_is_a_gap),
    ("random_writes", copy::a_copy_equals_its_source_despite_kills),
    ("large_row", snapshots::a_row_of_sixteen_mebibytes_arrives_whole),
];
/// These scenarios need a server that logs no column names.
const NAMELESS: &[Scenario] = &[
    ("nameless", definitions::rows_are_never_read_with_another_definition),
    ("types", types::values_are_the_same_in_snapshot_binlog_and_copy),
    ("hidden", definitions::hidden_columns_are_left_out),
    ("replaced", snapshots::a_replaced_table_leaves_no_old_rows),
];
const MINIMAL: Scenario =
    ("minimal", |case| drop(case.sql("SET GLOBAL binlog_row_metadata = MINIMAL")));
const FAILOVER: Scenario = ("failover", takeover::a_flow_follows_a_failover);

mod mariadb {
    use super::server::{Database, Flavor};
    use super::{CONCURRENT, EXCLUSIVE, case};
    use crate::contract::Contract;
    use crate::support::is_whole;

    const SAMPLE: &[&str] =
        &["types", "rollbacks", "later_tables", "upserts", "random_writes", "rewritten"];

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

    #[test]
    #[ignore = "needs MariaDB"]
    fn changes_are_captured_without_names_and_after_a_failover() {
        case::run(
            Flavor::MariaDb,
            &[super::MINIMAL],
            &[super::NAMELESS, &[super::FAILOVER]].concat(),
        );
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

    #[test]
    #[ignore = "needs MySQL"]
    fn changes_are_captured_without_names_and_after_a_failover() {
        case::run(
            Flavor::MySqlWithGtids,
            &[super::MINIMAL],
            &[super::NAMELESS, &[super::FAILOVER]].concat(),
        );
    }
}

mod old {
    use super::server::Flavor;
    use super::{EXCLUSIVE, NAMELESS, case};

    #[test]
    #[ignore = "needs MySQL 5.7"]
    fn changes_are_captured_from_mysql_5_7() {
        let is_wanted = |it: &&case::Scenario| ["beside", "starts", "prepared"].contains(&it.0);
        case::run(
            Flavor::MySql57,
            NAMELESS,
            &EXCLUSIVE.iter().filter(is_wanted).copied().collect::<Vec<_>>(),
        );
    }

    #[test]
    #[ignore = "needs MySQL 8.0.20"]
    fn values_are_captured_from_mysql_8_0_20() {
        case::run(Flavor::MySql80, &NAMELESS[1..3], &[]);
    }
}
