//! The traffic of the shop: orders with their payments, mails and reminders; page views; and catalogue imports.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use ferromq_client::{Delivery, Error, Message, Options, Producer, Resolution};
use remoting::clock;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The article number, the name, and the price in cents.
const PRODUCTS: [(&str, &str, u64); 6] = [
    ("KET-110", "Cast iron kettle", 4990),
    ("PAN-280", "Frying pan, 28 cm", 6450),
    ("TEA-021", "Longjing green tea", 1290),
    ("KNF-200", "Chef's knife", 8900),
    ("MUG-035", "Enamel mug", 950),
    ("POT-500", "Dutch oven", 12_900),
];
/// The country, the city and the postcode.
const PLACES: [(&str, &str, &str); 5] = [
    ("CN", "杭州", "310000"),
    ("DE", "München", "80331"),
    ("US", "Portland", "97205"),
    ("BR", "São Paulo", "01310-100"),
    ("JP", "盛岡", "020-0015"),
];
const VIEWS_PER_ORDER: u64 = 8;
const IMPORT_MESSAGES: u64 = 9000;
/// The time between two imports, in which `search-index` catches up.
const IMPORT_PAUSE: Duration = Duration::from_secs(540);
/// The time that the bank needs for a slow payment.
const SLOW_PAYMENT_MS: i64 = 180_000;

pub(super) async fn start(
    options: &Options,
    orders_per_second: u32,
    tasks: &mut JoinSet<()>,
) -> Result<()> {
    let checkout =
        Producer::builder(options.clone()).topic("payments").checker(ask_bank).start().await?;
    let website = Arc::new(Producer::builder(options.clone()).topic("page-views").start().await?);
    tasks.spawn(import_catalogue(website.clone()));
    tasks.spawn(async move {
        // Order numbers continue to grow after a restart.
        let started = clock::instant();
        let first = clock::now_ms().unsigned_abs() / 10 % 1_000_000_000;
        for count in 0..=u64::MAX {
            // Errors are ignored, because the user may delete a topic or stop a broker.
            let _ = place_order(&checkout, first + count, count).await;
            let _ = view_pages(&website, count).await;
            sleep(pause(started, orders_per_second)).await;
        }
    });
    Ok(())
}

/// The time until the next order. Two waves make the rate rise and fall.
fn pause(started: Instant, orders_per_second: u32) -> Duration {
    let seconds = started.elapsed().as_secs_f64();
    let demand = 1.0 + 0.25 * (seconds / 90.0).sin() + 0.1 * (seconds / 11.0).sin();
    Duration::from_secs_f64(1.0 / (demand * f64::from(orders_per_second)))
}

/// A number below `count` that looks random, and depends only on `seed` and `purpose`.
fn pick(seed: u64, purpose: &str, count: usize) -> usize {
    let mut hasher = DefaultHasher::new();
    (seed, purpose).hash(&mut hasher);
    (hasher.finish() % count as u64) as usize
}

/// Sends the messages of the order `number`, which is the `count`th of this run. Each fault comes early in a run.
async fn place_order(producer: &Producer, number: u64, count: u64) -> Result<(), Error> {
    // The bad orders have the same customer, so they all block the same queue.
    let lacks_postcode = count % 5000 == 5;
    let customer = format!(
        "customer-{}",
        if lacks_postcode { 1042 } else { 1000 + pick(number, "customer", 400) }
    );
    let id = format!("order-{number}");
    let (sku, name, cents) = PRODUCTS[pick(number, "product", PRODUCTS.len())];
    let (country, city, postcode) = PLACES[pick(number, "place", PLACES.len())];
    let quantity = 1 + pick(number, "quantity", 3) as u64;
    let total = (cents * quantity) as f64 / 100.0;
    let message = |topic: &str, body: Value| Message::builder(topic, body.to_string()).key(&id);
    let address = json!({"country": country, "city": city, "postcode": (!lacks_postcode).then_some(postcode)});
    let items = json!([{"sku": sku, "name": name, "quantity": quantity}]);
    let order = json!({"orderId": id, "customer": customer, "total": total, "items": items, "address": address});
    let tag = ["web", "web", "app"][pick(number, "channel", 3)];
    let order =
        message("orders", order).tag(tag).property("country", country).message_group(&customer);
    producer.send(&order.build()?).await?;

    let payment =
        message("payments", json!({"orderId": id, "amount": total, "startedMs": clock::now_ms()}));
    let payment = producer.send_in_transaction(&payment.tag("card").build()?).await?;
    // The broker asks `ask_bank` about a payment that is left open.
    if count % 300 != 1 {
        payment.commit().await?;
    }

    let to = if count % 600 < 12 && count % 4 == 2 { "full-mailbox" } else { &customer };
    let mail =
        json!({"to": format!("{to}@example.com"), "orderId": id, "queuedMs": clock::now_ms()});
    producer.send(&message("notifications", mail).tag("confirmation").build()?).await?;

    if count.is_multiple_of(3) {
        let delay = Duration::from_secs(60 + pick(number, "reminder", 1740) as u64);
        let reminder = message("reminders", json!({"orderId": id, "customer": customer}));
        producer.send(&reminder.tag("ask-for-review").deliver_after(delay).build()?).await?;
    }
    Ok(())
}

async fn ask_bank(payment: Delivery) -> Resolution {
    let body: Value = serde_json::from_slice(&payment.body).unwrap_or_default();
    let age_ms = clock::now_ms() - body["startedMs"].as_i64().unwrap_or(0);
    if age_ms < SLOW_PAYMENT_MS { Resolution::Unknown } else { Resolution::Commit }
}

async fn view_pages(producer: &Producer, count: u64) -> Result<(), Error> {
    let view = |seed| {
        let path = format!("/products/{}", PRODUCTS[pick(seed, "page", PRODUCTS.len())].0);
        let body = json!({"path": path, "visitor": pick(seed, "visitor", 5000), "ms": 20 + pick(seed, "ms", 200)});
        Message::builder("page-views", body.to_string()).tag("view").build()
    };
    let views = (count * VIEWS_PER_ORDER..(count + 1) * VIEWS_PER_ORDER).map(view);
    producer.send_batch(&views.collect::<Result<Vec<_>, _>>()?).await.map(drop)
}

/// Sends price changes much faster than `search-index` consumes them.
async fn import_catalogue(producer: Arc<Producer>) {
    const BATCH: u64 = 10;
    let change = |seed| {
        let (sku, _, cents) = PRODUCTS[pick(seed, "product", PRODUCTS.len())];
        let sku = format!("{sku}-{seed:04}");
        let price = cents as f64 / 100.0;
        let body = json!({"sku": sku, "price": price}).to_string();
        Message::builder("catalog-changes", body).tag("price").key(sku).build().ok()
    };
    loop {
        for batch in 0..IMPORT_MESSAGES / BATCH {
            let changes: Vec<_> = (batch * BATCH..(batch + 1) * BATCH).filter_map(change).collect();
            let _ = producer.send_batch(&changes).await;
            sleep(Duration::from_millis(200)).await;
        }
        sleep(IMPORT_PAUSE).await;
    }
}
