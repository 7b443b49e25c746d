//! Tests of the rules of archives.

use std::net::SocketAddr;

use admin::archives::retention::{self, BrokerRetention};
use api_types::archives::{Archive, HOUR_MS, Storage};
use events::event::{Event, REPLAY};
use events::pattern::Dialect;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::record::Record;
use protocol::retention::{Retention, Time};
use protocol::{archives, attributes, properties};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::definition::CompiledArchive;

const DAY_MS: i64 = 24 * HOUR_MS;

fn seeded() -> StdRng {
    let seed = std::env::var("FERROMQ_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("FERROMQ_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

fn archive(mut fields: Value) -> Archive {
    fields["name"] = "a.b".into();
    serde_json::from_value(fields).unwrap()
}

fn record<'r>(topic: &'r str, properties: &'r [u8], stored_ms: i64, offset: i64) -> Record<'r> {
    let host = SocketAddr::from(([127, 0, 0, 1], 1));
    Record {
        store_timestamp: stored_ms,
        queue_offset: offset,
        physical_offset: 77,
        topic,
        properties,
        body: b"{}",
        store_host: host,
        born_host: host,
        born_timestamp: 0,
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        sys_flag: 0,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
    }
}

#[test]
fn a_record_without_a_retention_stays_a_pattern_until_it_gets_a_retention() {
    for (pattern, storage) in
        [(json!(r#"{"detail-type": ["a"]}"#), Storage::Copies), (Value::Null, Storage::Bus)]
    {
        let stored =
            json!({"name": "a", "bus": "b", "description": "", "pattern": pattern, "createdMs": 5});
        let old = crate::migration::archive(stored).unwrap();
        assert_eq!(
            (old.storage(), old.dialect, old.oldest_ms(DAY_MS)),
            (Storage::None, Dialect::Aws, 0)
        );
        assert_eq!(old.clone().succeeding(Some(&old), 9), Ok(old.clone()));
        let new = Archive { retention_days: 1, ..old.clone() }.succeeding(Some(&old), 9).unwrap();
        assert_eq!((new.storage(), new.created_ms), (storage, 5));
    }
}

#[test]
fn the_storage_is_chosen_with_the_first_retention() {
    let plain = json!({"retentionDays": 1});
    let paid = json!({"retentionDays": 2, "pattern": {"type": ["paid"]}});
    let save = |fields: &Value, before, now_ms| {
        archive(fields.clone()).succeeding(before, now_ms).unwrap()
    };
    let on_bus = save(&plain, None, 1);
    let copies = save(&paid, None, 1);
    assert_eq!(save(&paid, Some(&on_bus), 2).storage(), Storage::Bus);
    assert_eq!(save(&plain, Some(&copies), 2).copy_topic, copies.copy_topic);
    assert_ne!(save(&paid, None, 2).copy_topic, copies.copy_topic);
    assert_eq!(save(&json!({"retentionDays": 1, "copyTopic": "payroll"}), None, 1), on_bus);
    let longest =
        Archive { name: "x.".repeat(32), ..archive(paid) }.succeeding(None, i64::MAX).unwrap();
    let topic = longest.copy_topic.unwrap();
    let checkpoints = archives::checkpoint_topic(&topic, &"北京".repeat(40));
    assert_ne!(checkpoints, archives::checkpoint_topic(&topic, "broker-b"));
    assert!(protocol::name::check_topic(&checkpoints).is_ok());
    assert!(archives::is_of_archives(&checkpoints) && !archives::has_copies(&checkpoints));
}

#[test]
fn an_invalid_change_names_its_field() {
    let before = archive(json!({"retentionDays": 7}));
    for (fields, field) in [
        (json!({"retentionDays": -1}), "retentionDays"),
        (json!({"retentionDays": 36_501}), "retentionDays"),
        (json!({}), "retentionDays"),
        (json!({"retentionDays": 7, "bus": "other"}), "bus"),
        (json!({"retentionDays": 7, "fromMs": 1}), "fromMs"),
        (json!({"retentionDays": 7, "pattern": {"type": "paid"}}), "pattern"),
        (json!({"retentionDays": 7, "description": "x".repeat(300_000)}), "pattern"),
    ] {
        assert_eq!(archive(fields).succeeding(Some(&before), 1).unwrap_err().field, field);
    }
}

#[test]
fn an_archive_leaves_out_old_and_replayed_events() {
    let kept =
        archive(json!({"retentionDays": 2, "fromMs": DAY_MS, "pattern": {"type": ["paid"]}}));
    assert_eq!([0, 4 * DAY_MS].map(|now_ms| kept.oldest_ms(now_ms)), [DAY_MS, 2 * DAY_MS]);
    let compiled = CompiledArchive::new(kept).unwrap();
    let mut event = Event::new("1", "/s", "paid");
    assert!(compiled.selects(&event) && !compiled.selects(&Event::new("1", "/s", "sent")));
    event.set(REPLAY, "monday").unwrap();
    assert!(!compiled.includes(|| Some(&event)) && !compiled.includes(|| None::<Event>));
}

#[test]
fn a_copy_has_the_origin_of_its_message_and_is_not_delayed_again() {
    let given = [("TAGS", "a"), ("DELAY", "3"), ("TRAN_MSG", "true"), ("EB_STORED_MS", "1")];
    let given = [&properties::encode(given)[..], b"bytes\x01\xff\x02"].concat();
    let original = record("orders", &given, 500, 7);
    assert_eq!((archives::stored_ms(&original), archives::original_topic(&original)), (500, None));
    let topic = archives::topic("audit", 1);
    let copied = archives::properties(&original);
    let names: Vec<_> =
        properties::pairs(&copied).map(|it| str::from_utf8(it.0).unwrap()).collect();
    assert_eq!(names, ["TAGS", "UNIQ_KEY", "EB_STORED_MS", "EB_OFFSET", "EB_TOPIC"]);
    let stored = record(&topic, &copied, 900, 0);
    let origin = (
        archives::stored_ms(&stored),
        archives::offset(&stored),
        archives::original_topic(&stored),
    );
    assert_eq!(origin, (500, 7, Some("orders")));
}

#[test]
fn only_an_earlier_broker_needs_tiered_storage_for_a_long_retention() {
    let of = |settings: &str| {
        BrokerRetention::of_reply(
            &Command::reply(&Empty {}).with_body(settings.as_bytes().to_vec()),
        )
    };
    assert_eq!(of("fileReservedTime=48").check("a", 48), Ok(()));
    for settings in ["tieredStoreFilePath=", "objectStoreBucket=b\ntieredStorageLevel=DISABLE"] {
        assert!(of(settings).check("a", 96).unwrap_err().contains("upgrade it"));
        assert_eq!(BrokerRetention { keeps_topics: true, ..of(settings) }.check("a", 96), Ok(()));
    }
    assert_eq!(of("tieredStoreFilePath=/a").check("a", 9600), Ok(()));
}

#[test]
fn changes_of_archives_never_shorten_what_another_archive_or_the_operator_keeps() {
    let mut random = seeded();
    for _ in 0..2000 {
        let tiered = random.random_bool(0.5).then(|| 24 * random.random_range(1..6));
        let keeps_topics = tiered.is_none() || random.random_bool(0.5);
        let broker =
            BrokerRetention { local: 24 * random.random_range(0..4), tiered, keeps_topics };

        let hours: i64 = 24 * random.random_range(0..8);
        let spellings = [
            String::new(),
            format!("+reserve.time={hours}"),
            format!("+retention.ms={}", hours * HOUR_MS + 60_000),
            format!("+reserve.time={hours},+retention.ms={}", hours * HOUR_MS),
            "+retention.ms=-1".to_owned(),
        ];
        let given = attributes::parse(&spellings[random.random_range(0..spellings.len())]).unwrap();
        let chosen = attributes::alter(&attributes::TOPIC, None, &given).unwrap();
        let chosen_ms = broker.time_ms(Retention::of(&chosen).time);

        let mut current = chosen.clone();
        let mut recorded = Time::Default;
        let mut archives = [None; 3];
        for step in (0..20).rev() {
            let managed = archives.into_iter().max().flatten();
            // The last steps delete all archives.
            let is_kept = step >= 3 && random.random_bool(0.6);
            archives[step % 3] = is_kept.then(|| 24 * random.random_range(1..10));
            let wanted = archives.into_iter().max().flatten();

            recorded = retention::own(Retention::of(&current).time, managed, recorded);
            let edits = retention::edits(&current, broker.raised(recorded, wanted));
            let edits = attributes::parse(&edits.join(",")).unwrap();
            current = attributes::alter(&attributes::TOPIC, Some(&current), &edits).unwrap();

            let kept_ms = broker.time_ms(Retention::of(&current).time);
            assert_eq!(kept_ms, chosen_ms.max(wanted.unwrap_or(0) * HOUR_MS), "{chosen:?}");
        }
        assert_eq!(current, chosen);
    }
}

#[test]
fn an_archive_with_a_condition_copies_its_matches_and_the_events_for_which_it_fails() {
    let saved =
        archive(json!({"retentionDays": 2, "expr": "$.data.n > 1"})).succeeding(None, 1).unwrap();
    assert_eq!(saved.storage(), Storage::Copies);

    let compiled = CompiledArchive::new(saved).unwrap();
    for (data, is_kept) in [(r#"{"n":2}"#, true), (r#"{"n":1}"#, false), (r#"{"n":"x"}"#, true)] {
        let event = Event { data: Some(data.into()), ..Event::new("1", "/s", "t") };
        assert_eq!(compiled.selects(&event), is_kept, "{data}");
    }
}
