//! `ferromq cluster balance` with the topics of Kafka's clients.

use crate::client::{numbered, retry};
use crate::setup::Site;

#[test]
fn partitions_spread_over_a_new_group_with_their_offsets() {
    let mut site = Site::cluster(1, 1);
    let client = &mut site.client();
    retry(|| client.create("a.t", 4, &[]));
    retry(|| client.create("prices", 2, &[("cleanup.policy", "compact")]));
    let producer = retry(|| client.producer_id());
    let mut send_to_all = |sequence: i32| {
        for partition in 0..4 {
            let offset = retry(|| client.produce("a.t", partition, numbered(producer, sequence)));
            assert_eq!(offset, i64::from(sequence));
        }
    };
    send_to_all(0);

    site.brokers.push(site.start_broker(1));
    site.shell.ok("cluster broker add broker-1 --skip-ordered", "");
    for command in ["cluster balance --dry-run", "cluster balance"] {
        let printed = integration_tests::shell::printed(&site.shell.run(command, ""));
        assert_eq!(printed.matches("from broker-0 to broker-1").count(), 2, "{printed}");
        assert!(printed.contains("a.t") && !printed.contains("prices"), "{printed}");
    }
    site.wait_for_text("cluster balance", "are balanced");

    // The first batch is a repetition.
    send_to_all(0);
    send_to_all(1);
    for partition in 0..4 {
        assert_eq!(client.values("a.t", partition), ["0", "1"]);
    }
}
