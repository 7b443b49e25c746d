//! Measures the CPU time and the bytes that identical batches cost Kafka and FerroMQ.

use std::collections::BTreeMap;

use integration_tests::cluster::use_default_log_files;
use integration_tests::samples;
use protocol::kafka::codec::Codec;

use super::given;
use super::load::{Load, PARTITIONS, Transactions, read};
use super::sides::{Side, used_bytes};

/// The measures of [`disk`]. `tools/performance/rows.py` has their names too.
const DISK_MEASURES: [(&str, Option<Transactions>); 5] = [
    ("disk", None),
    ("disk in transactions of 100", Some(Transactions { batches: 100, partitions: PARTITIONS })),
    ("disk in transactions of 5", Some(Transactions { batches: 5, partitions: 1 })),
    ("disk in transactions of 1", Some(Transactions { batches: 1, partitions: 1 })),
    ("disk in spread transactions", Some(Transactions { batches: 5, partitions: PARTITIONS })),
];
/// Limits the duration of a measure.
const TRANSACTIONS_MAX: usize = 2000;

/// The values of all rounds, by measure and then by server, in the order of the servers.
#[derive(Default)]
pub(super) struct Table(BTreeMap<String, Vec<(String, Vec<f64>)>>);

impl Table {
    pub(super) fn add(&mut self, load: &Load, measure: &str, side: &str, value: f64) {
        let measure = format!("{}: {measure}", load.name);
        samples::record(&measure, side, value).unwrap();
        let sides = self.0.entry(measure).or_default();
        match sides.iter_mut().find(|(name, _)| name == side) {
            Some((_, values)) => values.push(value),
            None => sides.push((side.to_owned(), vec![value])),
        }
    }

    /// Prints the medians, and their ratios to the first server.
    #[expect(clippy::print_stdout, reason = "this is the result of the benchmark")]
    pub(super) fn print(self) {
        for (measure, sides) in self.0 {
            let mut first = None;
            let cells = sides.into_iter().map(|(name, mut values)| {
                values.sort_by(f64::total_cmp);
                let median = values[values.len() / 2];
                format!("{name} {median:.2} = {:.2}×", median / *first.get_or_insert(median))
            });
            println!("| {measure} | {} |", Vec::from_iter(cells).join(" | "));
        }
    }
}

pub(super) fn loads() -> Vec<Load> {
    let sizes = [150, 1024].into_iter();
    let codecs = [Codec::None, Codec::Lz4, Codec::Zstd];
    sizes.flat_map(|bytes| codecs.map(|codec| Load::new(bytes, codec))).collect()
}

pub(super) fn number(variable: &str, default: &str) -> usize {
    given(variable, default).parse().unwrap_or_else(|_| panic!("{variable} must be a number"))
}

#[test]
#[ignore = "needs Kafka, an optimized program and an idle machine"]
fn cpu_time() {
    use_default_log_files();
    let batches = number("FERROMQ_KAFKA_BATCHES", "8000");
    let warm_ups = number("FERROMQ_KAFKA_WARM_UPS", "1");
    let rounds = number("FERROMQ_KAFKA_ROUNDS", "5");
    let names = given("FERROMQ_KAFKA_SERVERS", "kafka,standalone,cluster,separate");
    let sides = Vec::from_iter(names.split(',').map(Side::start));
    let loads = loads();

    let mut table = Table::default();
    for round in 0..warm_ups + rounds {
        for (index, load) in loads.iter().enumerate() {
            for side in &sides {
                let topic = format!("orders-{round}-{index}");
                let mut client = side.create(&topic);
                let replicated = side.has_replicas().then(|| side.replica_bytes());
                let before = side.cpu_seconds();
                let records = load.produce(&mut client, &topic, batches, None);
                let produced = side.cpu_seconds();
                let fetched = read(&mut client, &topic, records);
                let read_once = side.cpu_seconds();
                for _ in 1..5 {
                    read(&mut client, &topic, records);
                }
                let read_five_times = side.cpu_seconds();
                if round < warm_ups {
                    continue;
                }

                let mut add =
                    |measure, sum: f64| table.add(load, measure, &side.name, sum / records as f64);
                add("producing, us", (produced - before) * 1e6);
                add("with one reader, us", (read_once - before) * 1e6);
                add("with five readers, us", (read_five_times - before) * 1e6);
                add("bytes to a consumer", fetched as f64);
                if let Some(before) = replicated {
                    add("bytes to a replica", side.replica_bytes() - before);
                }
            }
        }
    }
    table.print();
}

/// All files of a new FerroMQ count, after its stop. Of Kafka, only the folders of the partitions
/// count, and the growth of its transaction log.
#[test]
#[ignore = "needs Kafka"]
fn disk() {
    let batches = number("FERROMQ_KAFKA_BATCHES", "8000");
    let kafka = Side::start("kafka");
    let folder = |name: String| kafka.data.path().join("log").join(name);
    let transaction_log = folder("__transaction_state-0".to_owned());
    let logged = || if transaction_log.exists() { used_bytes(&transaction_log) } else { 0 };

    let mut table = Table::default();
    for (index, load) in loads().iter().enumerate() {
        for (column, (measure, transactions)) in DISK_MEASURES.into_iter().enumerate() {
            let topic = format!("orders-{index}-{column}");
            let batches =
                transactions.map_or(batches, |each| batches.min(each.batches * TRANSACTIONS_MAX));
            let fill = |side: &Side| {
                let mut client = side.create(&topic);
                let records = load.produce(&mut client, &topic, batches, transactions);
                read(&mut client, &topic, records);
                records as f64
            };

            let before = logged();
            let records = fill(&kafka);
            let partitions = (0..PARTITIONS)
                .map(|partition| used_bytes(&folder(format!("{topic}-{partition}"))));
            let bytes = partitions.sum::<usize>() + logged() - before;
            table.add(load, measure, &kafka.name, bytes as f64 / records);

            let mut ours = Side::start("standalone");
            fill(&ours);
            ours.processes[0].terminate().unwrap();
            ours.processes[0].ended().unwrap();
            table.add(load, measure, &ours.name, used_bytes(ours.data.path()) as f64 / records);
        }
    }
    table.print();
}
