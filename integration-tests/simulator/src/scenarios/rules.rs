//! Rules with a topic and two unreliable HTTP servers as targets. The operator adds, edits, pauses and scales them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use hyper::StatusCode;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::scaling::Scaling;
use crate::cluster::Site;
use crate::ledger::{Guarantee, Order};
use crate::operator::request;
use crate::traffic::SOURCE;
use crate::world::{Activity, World, create_output};
use crate::{http, verdict};

const FORWARDED: &str = "forwarded";
const HOOK: &str = "hook";
const ORDERED_HOOK: &str = "ordered-hook";
/// The rules that the operator creates under traffic.
const LATER_HOOKS: [&str; 2] = ["later-1", "later-2"];

/// A rule with one target.
#[derive(Debug)]
pub(super) struct Rule {
    name: &'static str,
    target: Value,
}

pub(super) async fn start(world: Rc<World>) -> Result<Activity> {
    let site = world.east();
    let mut scaling = Scaling::create_source(&world).await;
    create_output(site, FORWARDED).await;
    world.expect_in_topic(site, FORWARDED, Guarantee::AT_LEAST_ONCE);

    let config = json!({"topic": FORWARDED, "body": "$.data"});
    let rules = [
        Rule {
            name: FORWARDED,
            target: json!({"name": "out", "type": "rocketmq", "config": config}),
        },
        Rule::with_server(&world, HOOK, Guarantee::AT_LEAST_ONCE).await?,
        Rule::with_server(&world, ORDERED_HOOK, Guarantee::AT_LEAST_ONCE_IN_ORDER).await?,
    ];
    for rule in &rules {
        rule.create(&world).await;
    }
    let mut later_rules = Vec::new();
    for name in LATER_HOOKS {
        later_rules.push(Rule::with_server(&world, name, Guarantee::AT_LEAST_ONCE).await?);
    }

    Ok(Box::pin(async move {
        let operations = async {
            let mut edits = 0;
            while world.next_operation().await {
                let rule = rules.choose(&mut rand::rng()).expect("there are rules");
                edits += 1;
                match rand::random_range(0..6) {
                    0 => rule.save(world.east(), edits).await,
                    1 => rule.pause(world.east()).await,
                    2 | 3 if let Some(rule) = later_rules.pop() => rule.create(&world).await,
                    _ => scaling.change(&world).await,
                }
            }
        };
        world.with_traffic(operations).await
    }))
}

impl Rule {
    /// The server refuses one request in ten, and has outages. It also checks that all attempts for an order have one delivery id.
    pub(super) async fn with_server(
        world: &Rc<World>,
        name: &'static str,
        guarantee: Guarantee,
    ) -> Result<Self> {
        let world = world.clone();
        let ids = RefCell::new(BTreeMap::new());
        let outage_end = Cell::new(Duration::ZERO);
        world.ledger.allow(name, guarantee);

        let url = http::serve(move |request| {
            let order: Order =
                serde_json::from_slice(request.body()).unwrap_or_else(|error| verdict::fail(error));
            let id = &request.headers()["eb-delivery-id"];
            if ids.borrow_mut().entry(order.number).or_insert_with(|| id.clone()) != id {
                verdict::fail(format!("`{name}` has delivered {} with two ids", order.number));
            }

            let now = simulated_os::now();
            if !world.ending.is_cancelled() && now > outage_end.get() && rand::random_ratio(1, 50) {
                outage_end.set(now + Duration::from_secs(rand::random_range(1..40)));
            }
            if now < outage_end.get() || rand::random_ratio(1, 10) {
                return StatusCode::SERVICE_UNAVAILABLE;
            }
            world.ledger.arrive(name, order.number);
            StatusCode::OK
        });

        let mut target =
            json!({"name": "out", "type": "http", "config": {"url": url.await?, "body": "$.data"}});
        if guarantee.is_ordered {
            target["order"] = json!("queue");
        }
        Ok(Self { name, target })
    }

    /// A rule gets every event that is published after it was saved, through whichever proxy.
    pub(super) async fn create(&self, world: &World) {
        self.save(world.east(), 0).await;
        world.ledger.require(self.name);
    }

    /// Each `edit` has another pattern, which still matches all orders.
    async fn save(&self, site: &Site, edit: u32) {
        let pattern = json!({"data": {"number": [{"numeric": [">", -i64::from(edit)]}]}});
        let rule =
            json!({"bus": SOURCE, "name": self.name, "pattern": pattern, "targets": [self.target]});
        request(site, "POST /v1/apply", &json!({"buses": [{"name": SOURCE}], "rules": [rule]}))
            .await;
    }

    async fn pause(&self, site: &Site) {
        let path = format!("/v1/buses/{SOURCE}/rules/{}", self.name);
        request(site, &format!("POST {path}/pause"), &json!({})).await;
        tokio::time::sleep(Duration::from_secs(rand::random_range(0..60))).await;
        request(site, &format!("POST {path}/resume"), &json!({})).await;
    }
}
