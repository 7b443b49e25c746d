//! Tests against the requests, replies and files of release 0.5.0's Raft, which `golden.txt` holds.

use std::path::Path;
use std::sync::Arc;

use openraft::raft::{AppendError, SnapshotResponse, VoteResponse};
use openraft::storage::RaftStateMachine as _;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::chunks::{self, CHUNK_BYTES_MAX};
use super::messages::{AppendReply, Asked, Envelope, Hello, Reply};
use super::storage::{Applied, Machine, Record};
use super::types::Types;
use super::{Agreement, LOG, Members, SNAPSHOT};
use crate::journal::{self, Journal};

/// The recorded lines of one kind, in their order.
fn recorded(kind: &str) -> Vec<&'static str> {
    let lines = include_str!("golden.txt").lines();
    let found: Vec<_> = lines.filter_map(|it| it.strip_prefix(kind)?.strip_prefix(' ')).collect();
    assert!(!found.is_empty(), "no line is a {kind}");
    found
}

/// Parses `json`, and checks that the value is written as the same bytes.
fn round_trip<T: Serialize + DeserializeOwned>(json: &str) -> T {
    let value = serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"));
    assert_eq!(serde_json::to_string(&value).unwrap(), json);
    value
}

/// Opens the recorded follower's directory. It never stands for election, however slowly the test runs.
async fn follower(folder: &Path) -> Arc<Agreement> {
    std::fs::write(folder.join("id"), recorded("id")[0]).unwrap();
    let all = ["n0", "n1", "n2"].map(|name| (name.to_owned(), String::new())).into();
    let members = Members { group: "group1".into(), own: "n2".into(), all, is_jraft: false };
    let pool = Arc::new(Pool::new(Shutdown::new()));
    let agreement = Agreement::open(folder, members, pool).await.unwrap();
    agreement.raft.runtime_config().elect(false);
    agreement
}

#[test]
fn every_request_and_reply_keeps_its_bytes() {
    for (request, reply) in recorded("request").into_iter().zip(recorded("reply")) {
        match round_trip::<Envelope>(request).asked {
            Asked::Hello => _ = round_trip::<Hello>(reply),
            Asked::Vote { .. } => _ = round_trip::<Reply<VoteResponse<Types>>>(reply),
            Asked::Install(_) => _ = round_trip::<Reply<SnapshotResponse<Types>>>(reply),
            Asked::Append(append) => {
                let parsed = round_trip::<Reply<AppendReply>>(reply).unwrap();
                match parsed.into_result(append.prev_log_id, append.last_log_id()).unwrap() {
                    Ok(matched) => assert_eq!(matched, append.last_log_id()),
                    Err(AppendError::HigherVote(vote)) => assert!(vote > append.vote),
                    Err(AppendError::Conflict { log_id, .. }) => {
                        assert_eq!(Some(log_id), append.prev_log_id);
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn a_follower_replies_and_stores_what_the_recorded_one_did() {
    let folder = tempfile::tempdir().unwrap();
    let follower = follower(folder.path()).await;
    for (request, reply) in recorded("request").into_iter().zip(recorded("reply")) {
        let ours = follower.serve(request.as_bytes()).await.unwrap();
        assert_eq!(String::from_utf8(ours).unwrap(), reply, "{request}");
    }
    follower.raft.try_shutdown().await.unwrap();

    // How often the committed position is stored depends on timing.
    let is_compared = |record: &&str| !record.starts_with(r#"{"Committed""#);
    let records = journal::read(&folder.path().join(LOG)).unwrap();
    let ours = records.iter().map(|record| str::from_utf8(record).unwrap());
    assert_eq!(
        ours.filter(is_compared).collect::<Vec<_>>(),
        recorded("record").into_iter().filter(is_compared).collect::<Vec<_>>()
    );
    let snapshot = std::fs::read_to_string(folder.path().join(SNAPSHOT)).unwrap();
    assert_eq!(snapshot, recorded("snapshot")[0]);
}

#[tokio::test]
async fn the_recorded_files_open_and_keep_their_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let (mut journal, _) = Journal::open(&folder.path().join(LOG)).unwrap();
    for record in recorded("record") {
        round_trip::<Record>(record);
        journal.append(&[record.into()], false).unwrap();
    }
    let snapshot = recorded("snapshot")[0];
    round_trip::<Applied>(snapshot);
    std::fs::write(folder.path().join(SNAPSHOT), snapshot).unwrap();

    let follower = follower(folder.path()).await;
    let address = follower.read(|groups| groups.get("g").unwrap().replicas[&1].address.clone());
    assert_eq!(address, "after-the-snapshot");
}

#[tokio::test]
async fn a_leader_sends_its_snapshot_as_the_recorded_one_did() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(SNAPSHOT);
    std::fs::write(&path, recorded("snapshot")[0]).unwrap();
    let (mut machine, _) = Machine::open(&path).unwrap();
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();

    let request = recorded("request").into_iter().rfind(|it| it.contains("Install")).unwrap();
    let Asked::Install(theirs) = round_trip::<Envelope>(request).asked else { panic!("{request}") };
    let ours: Vec<_> = chunks::split(theirs.vote, &snapshot, CHUNK_BYTES_MAX).collect();
    assert_eq!(serde_json::to_string(&ours).unwrap(), serde_json::to_string(&[theirs]).unwrap());
}
