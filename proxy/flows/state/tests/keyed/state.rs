//! `dedupe` and `state` in the order of arrival, expiry, and failing functions.

use flow_state::{
    Dedupe, Error, ID_BYTES_MAX, Join, KEY_STATE_BYTES_MAX, Output, Side, State, Task, Within,
    payload,
};

use crate::common::{Debounce, END, advance, data, error, event, origin, send, stamp};

fn debounce(ttl_ms: Option<i64>) -> Task {
    Task::state(origin(), State { ttl_ms, ordered: false }, Box::new(Debounce { delay_ms: 100 }))
}

#[test]
fn dedupe_passes_the_first_copy_at_once_and_forgets_it_after_the_ttl() {
    let mut task = Task::dedupe(origin(), Dedupe { ttl_ms: 100, ordered: false });
    let passed = [("1", 500), ("1", 599), ("1", 401), ("2", 500), ("1", 600), ("1", 400)]
        .map(|(key, time_ms)| data(&send(&mut task, key, time_ms, "1")).len());
    assert_eq!(passed, [1, 0, 0, 1, 1, 1]);
    advance(&mut task, 600);
    assert_eq!(task.keys("", 9), [r#"{"key":1,"seen":"1970-01-01T00:00:00.6Z"}"#]);
    assert!(matches!(error(&send(&mut task, "2", 500, "1")), Error::Late { .. }));
    assert_eq!(send(&mut task, "3", 501, "1").len(), 1);
    advance(&mut task, END);
    assert_eq!(task.state_bytes(), 0);
}

#[test]
fn dedupe_needs_little_memory_for_keys_of_any_length() {
    for length in [8, 36, 46, 500] {
        let start = || Task::dedupe(origin(), Dedupe { ttl_ms: 86_400_000, ordered: false });
        let mut task = start();
        let key = |id: i64| format!("\"{id:0length$}\"");
        assert!((0..20_000).all(|id| send(&mut task, &key(id), id * 100, "1").len() == 1));
        assert!(
            task.state_bytes() as u64 <= 20_000 * ID_BYTES_MAX,
            "{length}: {}",
            task.state_bytes()
        );
        let mut restored = start();
        restored.restore(&task.take_changes()).unwrap();
        assert!((0..20_000).all(|id| send(&mut restored, &key(id), 0, "1").is_empty()));
        assert_eq!(restored.keys("0", 3).len(), 3);
        advance(&mut restored, END);
        assert_eq!(restored.state_bytes(), 0);
    }
}

#[test]
fn an_event_with_many_partners_meets_each_once_in_bounded_calls() {
    let within = Some(Within { before_ms: 10, after_ms: 10 });
    let mut task = Task::join(origin(), Join { within });
    let mut outputs = Vec::new();
    let sides = [(Side::Right, 3000), (Side::Left, 2), (Side::Right, 5)];
    for (id, side) in sides.into_iter().flat_map(|(side, count)| vec![side; count]).enumerate() {
        let payload = side.encode(&event(&id.to_string(), "1"), &stamp(0), false);
        task.process(b"1", &payload, &mut outputs);
    }
    assert!(outputs.len() < 100);
    outputs.extend(advance(&mut task, END));
    let id = |output: &Output| match output {
        Output::Joined { event, partner: Some(_), .. } => event.id.clone(),
        other => panic!("{other:?} is not a pair"),
    };
    let ids: std::collections::BTreeSet<_> = outputs.iter().map(id).collect();
    assert_eq!((outputs.len(), ids.len(), task.state_bytes()), (6010, 6010, 0));
}

#[test]
fn an_event_passes_the_shuffle_unchanged() {
    let mut original = event("1790000000000000001", "");
    original.data = Some(vec![0, 255, 128].into());
    original.subject = Some("中文".to_owned());
    original.extensions.push(("tags".to_owned(), String::new()));
    original.others.push(("orderId".to_owned(), "7".to_owned()));
    let mut task = Task::dedupe(origin(), Dedupe { ttl_ms: 1, ordered: false });
    let mut outputs = Vec::new();
    task.process(b"1", &payload::encode_event(&original, &stamp(-7)), &mut outputs);
    assert_eq!(outputs, [Output::Event { event: original, stamp: stamp(-7) }]);
}

#[test]
fn a_failing_event_leaves_value_and_timers_as_they_were() {
    let mut task = debounce(Some(1000));
    send(&mut task, "1", 0, "1");
    task.take_changes();
    assert!(matches!(error(&send(&mut task, "1", 50, "null")), Error::Code { line: Some(3), .. }));
    let large = "1".repeat(KEY_STATE_BYTES_MAX);
    assert!(matches!(error(&send(&mut task, "1", 60, &large)), Error::TooLarge { .. }));
    assert_eq!(task.changes_bytes(), 0);
    assert_eq!(data(&advance(&mut task, 100)), [r#"{"key":1,"at":100,"list":[1]}"#]);
}

#[test]
fn a_failing_timer_is_a_dead_letter_and_does_not_fire_again() {
    let mut task = debounce(None);
    send(&mut task, "1", 0, "false");
    assert!(matches!(error(&advance(&mut task, 100)), Error::Code { line: Some(7), .. }));
    assert_eq!(task.next_deadline(), None);
    assert_eq!(task.keys("", 9), [r#"{"key":1,"state":[false],"timers":{}}"#]);
}

#[test]
fn the_ttl_removes_the_value_and_timers_still_fire() {
    let mut task = debounce(Some(30));
    send(&mut task, "1", 0, "1");
    send(&mut task, "1", 20, "2");
    advance(&mut task, 49);
    assert!(task.keys("", 1)[0].contains(r#""state":[1,2]"#));
    assert_eq!(data(&advance(&mut task, END)), [r#"{"key":1,"at":120,"list":null}"#]);
    assert_eq!(task.state_bytes(), 0);
}

#[test]
fn a_timer_in_the_past_fires_after_the_watermark() {
    let mut task = debounce(None);
    advance(&mut task, 5000);
    assert_eq!(send(&mut task, "1", 0, "1"), []);
    assert_eq!(task.next_deadline(), Some(5001));
}
