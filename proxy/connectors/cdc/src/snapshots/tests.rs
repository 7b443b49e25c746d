//! Tests of the order of steps, and of the events that are held.

use connector::{Asked, Cascade, KeyPage};
use futures_util::FutureExt as _;

use super::*;
use crate::schema::tests::shape;

/// The targets `a` and `b`, each with one key, which is its name.
struct TwoCopies;

impl Copies for TwoCopies {
    fn await_room<'a>(&'a self, _: &'a TableName) -> Asked<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn targets<'a>(&'a self, _: &'a TableName, _: &'a [String], _: bool) -> Asked<'a, Vec<String>> {
        Box::pin(async { Ok(vec!["b".into(), "a".into()]) })
    }

    fn unlisted<'a>(
        &'a self,
        _: &'a TableName,
        _: &'a [String],
        is_confirmed: bool,
    ) -> Asked<'a, Option<String>> {
        Box::pin(async move { Ok((!is_confirmed).then(|| "unconfirmed".into())) })
    }

    fn have_cascade<'a>(&'a self, _: &'a TableName, _: &'a Cascade) -> Asked<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    fn keys<'a>(
        &'a self,
        target: &'a str,
        _: &'a TableName,
        _: &'a [String],
        after: Option<&'a str>,
        _: usize,
    ) -> Asked<'a, KeyPage> {
        let key = after.is_none().then(|| target.to_owned());
        Box::pin(async move { Ok((Vec::from_iter(key.clone()), key)) })
    }
}

fn table() -> TableName {
    TableName("shop".into(), "t".into())
}

fn request(number: i64, removal: Removal) -> SnapshotRequest {
    SnapshotRequest { number, table: table(), keys: Vec::new(), removal, is_automatic: false }
}

fn open(stored: &str, requests: &[SnapshotRequest], has_copies: bool) -> Snapshots {
    let reading = Reading {
        partition: "0".into(),
        position: None,
        skips_gaps: false,
        snapshots: requests.to_vec(),
        copies: Arc::new(TwoCopies),
    };
    Snapshots::new(serde_json::from_str(stored).unwrap(), &reading, has_copies)
}

fn stored(snapshots: &Snapshots) -> String {
    serde_json::to_string(snapshots.progress()).unwrap()
}

fn next(snapshots: &mut Snapshots) -> Option<Step> {
    while snapshots.table().is_some() {
        if let Some(step) = snapshots.next(&["id".into()]).now_or_never().unwrap().unwrap() {
            return Some(step);
        }
    }
    None
}

fn page(after: Option<&str>, truncates: bool) -> Option<Step> {
    Some(Step::Page { after: after.map(str::to_owned), truncates })
}

fn event(subject: &str, kind: &str, key: &str) -> Event {
    let extensions = vec![(PARTITION_KEY.to_owned(), key.to_owned())];
    Event { subject: Some(subject.into()), extensions, ..Event::new(key, "db", kind) }
}

#[test]
fn a_request_reads_pages_and_then_the_keys_of_each_copy_across_restarts() {
    let keys = |key: &str| Some(Step::Keys { keys: vec![key.into()], writes_rows: false });
    let requests = [request(4, Removal::Deletes)];
    let mut text = "{}".to_owned();
    for (step, last_key) in [
        (page(None, false), Some("7")),
        (page(Some("7"), false), None),
        (keys("a"), None),
        (keys("b"), None),
    ] {
        let mut snapshots = open(&text, &requests, true);
        assert!(snapshots.is_pending(&table()));
        assert_eq!(next(&mut snapshots), step);
        snapshots.hold(Vec::new(), last_key.map(str::to_owned));
        snapshots.release();
        text = stored(&snapshots);
    }
    let mut snapshots = open(&text, &requests, true);
    assert_eq!((next(&mut snapshots), snapshots.is_pending(&table())), (None, false));
    assert_eq!(stored(&snapshots), r#"{"finished":4}"#);
}

#[test]
fn a_change_replaces_its_held_row_and_a_truncation_repeats_the_step() {
    let mut snapshots = open("{}", &[request(1, Removal::Truncation)], false);
    let rows = || vec![event("shop.t", "x.snapshot", "1"), event("shop.t", "x.snapshot", "2")];
    assert_eq!(next(&mut snapshots), page(None, true));
    snapshots.hold(rows(), Some("2".into()));
    snapshots.observe(&event("shop.t", "x.truncate", "shop.t"));
    assert!(snapshots.release().is_empty());
    assert_eq!(next(&mut snapshots), page(None, true));
    snapshots.hold(rows(), Some("2".into()));
    snapshots.observe(&event("shop.t", "x.delete", "1"));
    snapshots.observe(&event("shop.other", "x.delete", "2"));
    assert_eq!(snapshots.release(), rows()[1..]);
    assert_eq!(next(&mut snapshots), page(Some("2"), false));
}

#[test]
fn only_a_definition_that_can_have_altered_rows_gives_copies_a_snapshot() {
    for (has_copies, is_recalled, columns, expected) in [
        (true, true, "id:int a:text", false),
        (true, true, "id:int a:text=", true),
        (true, false, "id:int a:text", true),
        (false, true, "id:int a:text=", false),
    ] {
        let mut first = open("{}", &[], has_copies);
        assert_eq!(first.describe(&table(), &shape("id:int")), Some(SchemaChange::Create));
        let mut second = open(&stored(&first), &[], has_copies);
        second.recall(&table(), &shape(if is_recalled { "id:int" } else { columns }));
        assert_eq!(second.describe(&table(), &shape(columns)), Some(SchemaChange::Alter));
        assert_eq!(second.describe(&table(), &shape(columns)), None);
        assert_eq!(second.is_pending(&table()), expected, "{columns}");
    }
}

#[test]
fn a_snapshot_begins_again_when_the_key_changes() {
    let mut snapshots = open("{}", &[request(1, Removal::None)], false);
    snapshots.describe(&table(), &shape("id:int a:text"));
    next(&mut snapshots);
    snapshots.hold(Vec::new(), Some("7".into()));
    snapshots.release();
    snapshots.describe(&table(), &shape("a:text id:int"));
    assert_eq!(next(&mut snapshots), page(None, false));
}

#[test]
fn the_stored_form_does_not_change() {
    let text = r#"{"finished":1,"jobs":[{"table":["shop","t"],"request":2,"sweeps":true,"target":"a","after":"{}","rows":9}],"shapes":"jhp0FyZs6ao="}"#;
    let mut snapshots = open(text, &[], true);
    assert_eq!(snapshots.describe(&table(), &shape("id:int")), None);
    assert_eq!(stored(&snapshots), text);
    snapshots.remove(&table());
    assert_eq!(stored(&snapshots), r#"{"finished":2}"#);
}

#[test]
fn only_the_users_request_for_the_whole_table_settles_a_loss() {
    let lose = |before: &str, requests: &[SnapshotRequest]| {
        let mut snapshots = open(before, requests, true);
        snapshots.note_loss(&table());
        snapshots.sweep(&table());
        let ended = snapshots.end_sweep(&table(), &[]).now_or_never().unwrap();
        ended.ok().map(|()| stored(&snapshots))
    };
    let keeping = || request(1, Removal::None);
    assert_eq!(lose("{}", &[SnapshotRequest { is_automatic: true, ..keeping() }]), None);
    assert_eq!(lose("{}", &[SnapshotRequest { keys: vec!["1".into()], ..keeping() }]), None);
    let kept = lose("{}", &[keeping()]).unwrap();
    assert_eq!(lose(&kept, &[]), None);
    let deleted = lose("{}", &[request(1, Removal::Deletes)]).unwrap();
    assert!(lose(&deleted, &[]).is_some(), "the confirmation holds for later losses");
}

#[test]
fn a_table_that_has_only_lost_rows_is_not_read_again() {
    let mut snapshots = open("{}", &[], true);
    assert!(!snapshots.try_sweep(&table()), "its key is unknown");

    snapshots.describe(&table(), &shape("id:int"));
    assert!((0..3).all(|_| snapshots.try_sweep(&table())));
    let targets = snapshots.progress.jobs.iter().map(|job| job.target.as_deref());
    assert_eq!(Vec::from_iter(targets), [Some(""); 2]);
}

#[test]
fn a_job_that_waits_goes_behind_those_of_other_tables() {
    let other = TableName("shop".into(), "other".into());
    let mut snapshots = open("{}", &[], true);
    snapshots.note_loss(&table());
    snapshots.sweep(&table());
    snapshots.add(&other, true);

    // The user has not confirmed the loss, so the sweep cannot end.
    snapshots.progress.jobs[0].target = Some(BEHIND_TARGETS.to_owned());
    assert!(snapshots.next(&[]).now_or_never().unwrap().is_err());
    assert_eq!(snapshots.table(), Some(other));
    assert!(snapshots.is_pending(&table()));
}

#[test]
fn the_hash_that_positions_store_never_changes() {
    assert_eq!(hash(&["orders", "", "上海"].map(String::from)), 0xdf03_5d70);
}
