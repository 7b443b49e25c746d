//! The diagnoses of groups and messages with the official Java clients. The scenes of one client share a server and a JVM.

mod groups;
mod stage;
mod traces;

use stage::{Client, Play};

const SCENES: [Play; 18] = [
    ("slow", groups::slow_consumers_fall_behind_and_catch_up),
    ("uneven", groups::one_full_queue_limits_only_consumers_that_pull),
    ("replay", groups::a_replay_is_never_stuck),
    ("absent", groups::a_group_lacks_members_only_with_a_lag),
    ("moved", groups::a_group_that_changed_its_topic_has_members),
    ("paused", groups::a_paused_or_forbidden_group_is_not_stuck),
    ("suspended", groups::a_suspended_consumer_receives_nothing),
    ("blocked", groups::a_failing_message_blocks_an_ordered_queue),
    ("starved", groups::a_message_that_waits_for_a_thread_is_not_blamed),
    ("prefetching", groups::prefetched_messages_are_not_blamed),
    ("differing", groups::subscriptions_differ_by_content_only),
    ("split", groups::members_with_other_topics_strand_only_assigned_queues),
    ("selective", groups::messages_that_sql_excludes_are_no_lag),
    ("changed", traces::a_new_filter_does_not_change_the_past),
    ("hanging", traces::a_skipped_message_is_not_consumed),
    ("failing", traces::a_failed_message_is_retrying),
    ("dead", traces::a_message_is_dead_until_it_is_purged),
    ("unknown", traces::broadcasts_and_extensions_prove_nothing),
];

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn diagnoses_are_true_for_the_remoting_client_4_9() {
    stage::play(Client::Remoting, &SCENES);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn diagnoses_are_true_for_the_grpc_client_5() {
    stage::play(Client::Grpc, &SCENES);
}
