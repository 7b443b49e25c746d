//! The input of all rows, and the results that it must give.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Result, bail};
use remoting::clock;
use serde::Deserialize;
use serde::de::DeserializeOwned;

const EVENT_BYTES: usize = 1024;
/// Order `n` has the event time `FIRST_MS + n`.
const FIRST_MS: u64 = 1_700_000_000_000;
const FIRST_ID: u64 = 1_000_000_000;
pub(crate) const WINDOW_MS: u64 = 10_000;
/// The number of keys in all rows except `takeover`.
pub(crate) const CUSTOMERS: u64 = 1000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Order {
    pub(crate) number: u64,
    pub(crate) customer: u64,
}

/// The result of filtering and projecting.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Projection {
    id: u64,
    customer: u64,
    country: String,
    total: u64,
    currency: String,
    at: u64,
}

/// The result of a window.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Sum {
    key: u64,
    start: String,
    sum: u64,
}

/// The result of the job with state: an order and the same customer's order before it, or -1.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Succession {
    id: u64,
    previous: i64,
}

pub(crate) fn range(numbers: Range<u64>, customers: u64) -> Vec<Order> {
    numbers.map(|number| Order { number, customer: number % customers }).collect()
}

impl Order {
    /// Four of five orders pass the filter.
    fn is_paid(self) -> bool {
        !self.number.is_multiple_of(5)
    }

    fn total(self) -> u64 {
        100 + self.number * 7919 % 90_000
    }

    fn country(self) -> &'static str {
        ["DE", "CN", "US"][self.customer as usize % 3]
    }

    /// Exactly 1 KiB of JSON, with nested objects and a list. The fields that the jobs use are spread over the whole text.
    pub(crate) fn json(self) -> String {
        let Self { number, customer } = self;
        let id = FIRST_ID + number;
        let at = FIRST_MS + number;
        let total = self.total();
        let status = if self.is_paid() { "paid" } else { "created" };
        let country = self.country();
        let items = [0, 1, 2, 3].map(|line| {
            let sku = 10_000 + (number + line * 31) % 5000;
            let quantity = 1 + (number + line) % 5;
            format!(
                r#"{{"sku":"SKU-{sku}","name":"Stainless steel water bottle","category":"kitchen","quantity":{quantity},"price":19.99,"gift":false}}"#
            )
        });
        let items = items.join(",");
        let start = format!(
            concat!(
                r#"{{"orderId":{},"channel":"web","customer":{{"id":{},"name":"Erika Mustermann","#,
                r#""email":"erika@example.com","country":"{}","tier":"gold"}},"status":"{}","items":[{}],"#,
                r#""shipping":{{"street":"Heidestrasse 17","city":"Cologne","zip":"51147","express":true}},"#,
                r#""payment":{{"method":"card","card":"4111111111111111"}},"total":{},"currency":"EUR","at":{},"note":""#
            ),
            id, customer, country, status, items, total, at
        );
        format!("{start}{}\"}}", "x".repeat(EVENT_BYTES - start.len() - 2))
    }
}

impl Projection {
    pub(crate) fn number(&self) -> u64 {
        self.id - FIRST_ID
    }
}

pub(crate) fn projections(orders: &[Order]) -> Vec<Projection> {
    let paid = orders.iter().filter(|order| order.is_paid());
    paid.map(|order| Projection {
        id: FIRST_ID + order.number,
        customer: order.customer,
        country: order.country().to_owned(),
        total: order.total(),
        currency: "EUR".to_owned(),
        at: FIRST_MS + order.number,
    })
    .collect()
}

pub(crate) fn sums(orders: &[Order]) -> Vec<Sum> {
    let mut sums = BTreeMap::<(u64, u64), u64>::new();
    for order in orders {
        *sums.entry((order.customer, order.number / WINDOW_MS)).or_default() += order.total();
    }
    let start = |window: u64| clock::rfc3339((FIRST_MS + window * WINDOW_MS).cast_signed());
    sums.into_iter().map(|((key, window), sum)| Sum { key, start: start(window), sum }).collect()
}

pub(crate) fn successions(orders: &[Order], customers: u64) -> Vec<Succession> {
    let succession = |order: &Order| Succession {
        id: FIRST_ID + order.number,
        previous: order
            .number
            .checked_sub(customers)
            .map_or(-1, |it| (FIRST_ID + it).cast_signed()),
    };
    orders.iter().map(succession).collect()
}

/// The results of the join: the successions whose earlier order is not paid.
pub(crate) fn pairs(orders: &[Order], customers: u64) -> Vec<Succession> {
    let follows_unpaid = |order: &&Order| {
        order
            .number
            .checked_sub(customers)
            .is_some_and(|number| !Order { number, ..**order }.is_paid())
    };
    successions(&orders.iter().filter(follows_unpaid).copied().collect::<Vec<_>>(), customers)
}

/// Fails unless `bodies` are exactly the expected results, in any order.
pub(crate) fn verify<'a, T>(
    side: &str,
    bodies: impl IntoIterator<Item = &'a str>,
    mut expected: Vec<T>,
) -> Result<()>
where
    T: DeserializeOwned + Ord + std::fmt::Debug,
{
    let mut found = bodies.into_iter().map(serde_json::from_str).collect::<Result<Vec<T>, _>>()?;
    found.sort_unstable();
    expected.sort_unstable();
    if let Some((found, expected)) = found.iter().zip(&expected).find(|(one, other)| one != other) {
        bail!("{side} wrote {found:?} instead of {expected:?}");
    }
    if found.len() != expected.len() {
        bail!("{side} wrote {} results instead of {}", found.len(), expected.len());
    }
    Ok(())
}
