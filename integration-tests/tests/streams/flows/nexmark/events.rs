//! Generates the persons, auctions and bids of an online marketplace.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

/// Midnight in UTC, long ago.
const DAY_MS: i64 = 1_704_067_200_000;
const HOUR_MS: i64 = 3_600_000;
/// Each burst of events crosses one of these hours, at which the time of day of q14 or the date changes.
const HOURS: [i64; 5] = [7, 8, 19, 20, 24];
const BURST_EVENTS: usize = 600;
/// The `lateness` of the flows.
const DISORDER_MS: i64 = 4000;
const FIRST_ID: i64 = 1000;

/// Returns the bursts, each in the order in which it is sent. No two events have the same time.
pub(super) fn bursts(random: &mut StdRng) -> [Vec<String>; 5] {
    let mut last_person = FIRST_ID;
    let mut last_auction = FIRST_ID;
    HOURS.map(|hour| {
        let mut at = DAY_MS + hour * HOUR_MS - 60_000;
        let mut events = Vec::new();
        for number in 0..BURST_EVENTS {
            // With coarse times, many events are exactly at the end of a window, a session or an auction.
            at += 100 * random.random_range(1..=3);
            let event = match number % 20 {
                0 => {
                    last_person += 1;
                    person(random, last_person, at)
                }
                1 | 7 | 14 => {
                    last_auction += 1;
                    let seller = recent(random, last_person);
                    auction(random, last_auction, seller, at)
                }
                _ => {
                    let ids = [last_auction, last_person].map(|last| recent(random, last));
                    bid(random, ids, at)
                }
            };
            events.push((at + random.random_range(0..DISORDER_MS), event.to_string()));
        }
        events.sort();
        events.into_iter().map(|(_, event)| event).collect()
    })
}

/// Returns events with the id 0 that pass the filters of all stateful flows, and close all earlier windows.
pub(super) fn final_events(random: &mut StdRng) -> [String; 3] {
    let at = DAY_MS + 30 * 24 * HOUR_MS;
    let mut events = [person(random, 0, at), auction(random, 0, 0, at), bid(random, [0, 0], at)];
    events[0]["state"] = json!("OR");
    events[1]["category"] = json!(10);
    events.map(|event| event.to_string())
}

/// Returns the side input of q13, which has values for two thirds of the auctions.
pub(super) fn side_input() -> impl Iterator<Item = (i64, String)> {
    (FIRST_ID..FIRST_ID + 450).filter(|key| key % 3 != 1).map(|key| (key, format!("value-{key}")))
}

/// Chooses an id near the last one. Every tenth id is popular, and some ids are used before they exist.
fn recent(random: &mut StdRng, last: i64) -> i64 {
    if random.random() { last - last % 10 } else { last + random.random_range(-15..=2) }
}

fn word(random: &mut StdRng) -> String {
    (0..random.random_range(3..9)).map(|_| random.random_range('a'..='f')).collect()
}

/// Prices are often equal, and often at the limit of a range of q15.
fn price(random: &mut StdRng) -> i64 {
    random.random_range(1..=9) * 10_i64.pow(random.random_range(2..=7)) - random.random_range(0..=1)
}

fn person(random: &mut StdRng, id: i64, at: i64) -> Value {
    let state = ["AZ", "CA", "ID", "OR", "WA", "WY"].choose(random);
    json!({"kind": "person", "id": id, "name": word(random), "city": word(random), "state": state, "at": at})
}

fn auction(random: &mut StdRng, id: i64, seller: i64, at: i64) -> Value {
    json!({
        "kind": "auction",
        "id": id,
        "name": word(random),
        "reserve": price(random),
        "seller": seller,
        "category": random.random_range(10..15),
        "at": at,
        "expires": at + 1000 * random.random_range(1..=30),
    })
}

fn bid(random: &mut StdRng, [auction, bidder]: [i64; 2], at: i64) -> Value {
    let channel = ["Apple", "Google", "Facebook", "Baidu", "mail", "radio"].choose(random);
    let folders = [word(random), word(random), word(random)].join("/");
    let parameter = if random.random() { "channel_id" } else { "old_channel_id" };
    let url = format!("https://example.com/{folders}/item?page=1&{parameter}={}", word(random));
    json!({
        "kind": "bid",
        "auction": auction,
        "bidder": bidder,
        "price": price(random),
        "channel": channel,
        "url": url,
        "at": at,
        "extra": word(random),
    })
}
