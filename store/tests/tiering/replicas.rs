//! Several brokers with one log and one object store.

use std::os::unix::fs::FileExt as _;

use super::*;

#[derive(Debug)]
pub(crate) struct Told(pub(crate) Mutex<Role>);

impl Owner for Told {
    fn role(&self) -> Role {
        *self.0.lock()
    }
}

pub(crate) fn member(root: &Path, remote: &Path, role: Role) -> (Arc<Store>, Arc<Told>) {
    let owner = Arc::new(Told(Mutex::new(role)));
    (open_with(root, Settings { owner: owner.clone(), ..settings(remote) }), owner)
}

fn replicate(master: &Store, replica: &Store) {
    replica.follow();
    let mut position = master.min_position();
    while let Some(range) = master.log(position, 1 << 20, Access::Blocking).unwrap() {
        position = replica.append_copied(&range).unwrap();
    }
    replica.flush().unwrap();
}

#[test]
fn what_replicas_have_not_confirmed_is_not_uploaded() {
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let store = open_with(dir.path(), settings(remote.path()));
    store.wait_for_confirmation();
    fill(&store, 300, NOW);
    store.flush().unwrap();
    store.confirm(store.file_bytes() + 1);
    wait_for(|| store.tier_stats().unwrap().end > 0, &store);
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(store.tier_stats().unwrap().end, store.file_bytes());
    store.confirm_always();
    upload(&store);
}

#[test]
fn a_replica_that_has_none_of_the_uploaded_files_goes_on_as_the_master() {
    for joins_late in [false, true] {
        let [one, two, remote] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (master, _) = member(one.path(), remote.path(), Role::Writer { term: 1 });
        let (replica, role) = member(two.path(), remote.path(), Role::Starting);
        fill(&master, 300, NOW);
        upload(&master);
        if joins_late {
            delete_local(&master);
        }
        replicate(&master, &replica);
        drop(master);
        *role.0.lock() = Role::Reader;
        upload(&replica);
        delete_local(&replica);
        replica.lead();
        *role.0.lock() = Role::Writer { term: 2 };
        fill(&replica, 200, NOW);
        upload(&replica);
        delete_local(&replica);
        assert_eq!(bodies(&replica, "apples", 0, 0).len(), 500);
    }
}

#[test]
fn a_log_that_went_another_way_is_not_taken_for_uploaded() {
    for is_elected in [false, true] {
        let [one, two, remote] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let master = open_with(one.path(), settings(remote.path()));
        let term = u64::from(is_elected);
        let (behind, role) = member(two.path(), remote.path(), Role::Starting);
        let mut sent = fill(&master, 200, NOW);
        replicate(&master, &behind);
        fill(&master, 200, NOW);
        upload(&master);
        drop(master);
        behind.lead();
        for (queue, bodies) in fill(&behind, 400, NOW + HOUR_MS) {
            sent.entry(queue).or_default().extend(bodies);
        }
        behind.flush().unwrap();
        *role.0.lock() = Role::Writer { term };
        if is_elected {
            upload(&behind);
        } else {
            wait_for(|| behind.tier_stats().unwrap().trouble.is_some(), &behind);
        }
        assert_eq!(delete_local(&behind) > 0, is_elected);
        assert_all_there(&behind, &sent);
    }
}

#[test]
fn a_damaged_record_is_repaired_before_its_file_is_uploaded() {
    const BODY: u64 = 88;
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let (store, role) = member(dir.path(), remote.path(), Role::Starting);
    let sent = fill(&store, 300, NOW);
    store.flush().unwrap();
    let record = store.message_at(0, Access::Blocking).unwrap().unwrap().to_vec();
    let path = dir.path().join("commitlog/00000000000000000000");
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(b"?", BODY).unwrap();
    store.repairs().offer(true);
    *role.0.lock() = Role::Writer { term: 1 };
    wait_for(|| store.repairs().wanted() == [0], &store);
    store.repair(0, record.into()).unwrap();
    upload(&store);
    assert!(delete_local(&store) > 0);
    assert_all_there(&store, &sent);
}

#[test]
fn a_damaged_body_is_not_delivered_from_the_object_store() {
    const BODY: u64 = 88;
    let dir = tempfile::tempdir().unwrap();
    let remote = tempfile::tempdir().unwrap();
    let (store, role) = member(dir.path(), remote.path(), Role::Starting);
    fill(&store, 300, NOW);
    store.flush().unwrap();
    let bytes = store.message_at(0, Access::Blocking).unwrap().unwrap().to_vec();
    let (record, _) = protocol::record::Record::decode(&bytes).unwrap();
    let queue = store.queue(record.topic, record.queue_id).unwrap();
    let path = dir.path().join("commitlog/00000000000000000000");
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(b"?", BODY).unwrap();
    *role.0.lock() = Role::Writer { term: 1 };
    upload(&store);
    assert!(delete_local(&store) > 0);

    let first = |from| {
        let read = store.read(queue, from, crate::common::PLENTY, Access::Blocking, store::All);
        read.map(|read| read.entries.first().map(|entry| entry.queue_offset))
    };
    assert!(first(0).unwrap_err().to_string().contains("in the object store is damaged"));
    assert!(store.message_at(0, Access::Blocking).is_err());
    assert_eq!(first(1).unwrap(), Some(1));

    store.repairs().skip(&[0].into());
    assert_eq!(first(0).unwrap(), None);
}

/// Keeps everything for 1000 hours, once it has been told of the topics.
#[derive(Debug)]
struct Learns {
    role: Told,
    knows_topics: AtomicBool,
}

impl Owner for Learns {
    fn role(&self) -> Role {
        self.role.role()
    }

    fn reserved_ms(&self, _topic: &str) -> Option<i64> {
        self.knows_topics.load(Ordering::SeqCst).then_some(1000 * HOUR_MS)
    }
}

#[test]
fn a_replica_that_learns_the_time_of_a_topic_late_has_its_old_messages_as_the_master() {
    let [one, two, remote] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let master = open_with(one.path(), Settings { delete: false, ..settings(remote.path()) });
    let role = Told(Mutex::new(Role::Starting));
    let owner = Arc::new(Learns { role, knows_topics: AtomicBool::new(false) });
    let replica =
        open_with(two.path(), Settings { owner: owner.clone(), ..settings(remote.path()) });
    let sent = fill(&master, 300, NOW - 100 * HOUR_MS);
    upload(&master);
    replicate(&master, &replica);
    drop(master);
    *owner.role.0.lock() = Role::Reader;
    upload(&replica);
    delete_local(&replica);
    let queue = replica.queue("apples", 0).unwrap();
    wait_for(|| replica.min_offset(queue) > 0, &replica);
    owner.knows_topics.store(true, Ordering::SeqCst);
    replica.lead();
    *owner.role.0.lock() = Role::Writer { term: 2 };
    let is_whole =
        |(topic, id): &(String, i32)| replica.min_offset(replica.queue(topic, *id).unwrap()) == 0;
    wait_for(|| sent.keys().all(is_whole), &replica);
    assert_all_there(&replica, &sent);
}

#[test]
fn after_their_start_neither_a_master_nor_a_replica_lists_objects() {
    let [one, two, remote] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let hands = Hands::new();
    let counted = Arc::new(Faulty::new(remote.path(), 0, 0));
    let open = |root: &Path, role| {
        let tier = Some(Settings::new(counted.clone(), Arc::new(Told(Mutex::new(role)))));
        open_when_free(&Config { clock: hands.clock(), tier, ..config(root) })
    };
    let master = open(one.path(), Role::Writer { term: 1 });
    let replica = open(two.path(), Role::Reader);
    replica.follow();
    let mut lists = Vec::new();
    for round in 0..4 {
        // A new queue makes a new list of ends.
        for _ in 0..2 {
            send(&master, "t", round, &[0; 40_000]);
        }
        upload(&master);
        while let Some(range) =
            master.log(replica.appended_position(), 1 << 20, Access::Blocking).unwrap()
        {
            replica.append_copied(&range).unwrap();
        }
        hands.set(NOW + i64::from(round + 1) * 60_000);
        upload(&replica);
        lists.push(counted.lists.load(Ordering::SeqCst));
    }
    assert_eq!(lists[1], lists[3]);
    wait_for(|| files(&remote.path().join("ends")) == 1, &master);
}
