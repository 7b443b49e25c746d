use super::*;

const IDLE_MS: i64 = 5000;
/// The time of the clock, which is unrelated to the event times in these tests.
const NOW: i64 = 1_000_000;

fn queue(watermark_ms: i64, stored_ms: i64, drained_ms: i64) -> Progress {
    Progress { watermark_ms, stored_ms, drained_ms }
}

fn empty(drained_ms: i64) -> Progress {
    queue(i64::MIN, i64::MIN, drained_ms)
}

fn watermark(inputs: &[Progress]) -> i64 {
    Watermarks::new(IDLE_MS, inputs, i64::MIN).advance()
}

#[test]
fn a_queue_promises_its_newest_time_minus_the_lateness() {
    let mut progress = Progress::default();
    progress.observe(900, NOW, 100);
    progress.observe(850, NOW + 1, 100);
    assert_eq!(progress, queue(800, NOW + 1, i64::MIN));
}

#[test]
fn the_slowest_input_decides() {
    assert_eq!(watermark(&[queue(700, NOW, NOW), queue(300, NOW, NOW)]), 300);
    assert_eq!(watermark(&[Progress::of_stage(5), Progress::of_stage(9)]), 5);
    assert_eq!(watermark(&[queue(700, NOW, NOW), Progress::default()]), i64::MIN);
    assert_eq!(watermark(&[empty(NOW), empty(NOW)]), i64::MIN);
}

#[test]
fn an_empty_queue_does_not_hold_back_a_backlog() {
    assert_eq!(watermark(&[empty(NOW), queue(700, NOW - 60_000, i64::MIN)]), 700);
}

#[test]
fn an_empty_queue_follows_live_input_at_the_distance_of_idle() {
    let mut watermarks = Watermarks::new(IDLE_MS, &[Progress::default(); 2], i64::MIN);
    for second in 0..600 {
        let now = NOW + second * 1000;
        watermarks.update(0, empty(now));
        watermarks.update(1, queue(second, now, now));
        assert_eq!(watermarks.advance(), if second < 6 { i64::MIN } else { second - 6 });
    }
}

#[test]
fn the_first_queue_to_report_a_burst_does_not_make_the_others_late() {
    let mut watermarks = Watermarks::new(IDLE_MS, &[empty(NOW), empty(NOW)], i64::MIN);
    watermarks.update(0, queue(3_600_000, NOW + 10, NOW + 20));
    assert_eq!(watermarks.advance(), i64::MIN);
    watermarks.update(1, queue(100, NOW + 900, NOW));
    assert_eq!(watermarks.advance(), 100);
}

#[test]
fn when_all_inputs_are_silent_the_watermark_moves_with_the_clock() {
    let at = |now| watermark(&[queue(700, NOW, now), queue(300, NOW - 50, now), empty(now)]);
    assert_eq!(at(NOW + IDLE_MS), 700);
    assert_eq!(at(NOW + IDLE_MS + 60_000), 60_700);
}

#[test]
fn an_input_that_stops_reporting_holds_the_watermark_back() {
    let unreachable = queue(300, NOW, NOW + IDLE_MS);
    assert_eq!(watermark(&[unreachable, queue(900_000, NOW + 900_000, NOW + 999_000)]), 300);
}

#[test]
fn the_watermark_never_decreases() {
    let mut watermarks = Watermarks::new(IDLE_MS, &[queue(700, NOW, NOW + 15_000)], i64::MIN);
    assert_eq!(watermarks.advance(), 10_700);
    watermarks.update(0, queue(800, NOW + 16_000, NOW + 15_000));
    assert_eq!(watermarks.advance(), 10_700);
}

#[test]
fn a_queue_waits_while_too_many_of_its_bytes_are_ahead() {
    let mut lead = Lead::new(u64::MAX, 1);
    lead.sent(2000, LEAD_BYTES_MAX);
    assert!(!lead.must_wait(100));
    lead.sent(3000, 1);
    assert!(lead.must_wait(100));
    assert!(!lead.must_wait(2000));
    lead.sent(4000, 2 * LEAD_BYTES_MAX);
    assert!(!lead.must_wait(4000));
}
