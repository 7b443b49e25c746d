//! The stock `mqadmin` sees no difference between a stock cluster and ours, and our tool prints of either what the
//! stock one does. Runs with `FERROMQ_CLIENT_SUITES=1`.

use auth::Credentials;
use integration_tests::access::of_broker;
use integration_tests::cluster::{Standalone, ferromq};
use integration_tests::stock;

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn mqadmin_prints_of_ours_what_it_prints_of_stock() {
    let said = compare().unwrap_or_else(|error| panic!("{error:#}"));
    let (_, table) = said.split_once("| command |").unwrap();
    println!("| command |{table}");
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn mqadmin_manages_users_of_ours_as_those_of_stock() {
    let data = tempfile::tempdir().unwrap();
    let admin = Credentials::new("admin", "the secret of the first user");
    let settings = stock::access_settings(&admin);
    let settings: Vec<_> = settings.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let stock = ["stock", "stock-again"].map(|name| {
        let home = data.path().join(name);
        let (name_server, namesrv) = stock::nameserver(&home).unwrap();
        let (broker_process, _) =
            stock::broker_with(&home, namesrv, "broker-a", &settings).unwrap();
        (namesrv, [name_server, broker_process])
    });
    let first = of_broker(&admin);
    let first: Vec<_> = first.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let ours = ["ours", "ours-again"]
        .map(|name| Standalone::start(&data.path().join(name), &first).unwrap());
    let program = std::path::PathBuf::from(ferromq().get_program());
    let [of_stock_tool, of_ours] = [0, 1].map(|at| [stock[at].0, ours[at].nameserver]);
    let compared = stock::compare_mqadmin_as(Some(&admin), &program, of_stock_tool, of_ours);
    println!("{}", compared.unwrap_or_else(|error| panic!("{error:#}")));
}

fn compare() -> anyhow::Result<String> {
    let data = tempfile::tempdir().unwrap();
    let stock = |name: &str| {
        let home = data.path().join(name);
        let (name_server, namesrv) = stock::nameserver(&home).unwrap();
        let (broker_process, _) = stock::broker(&home, namesrv, "broker-a").unwrap();
        ([name_server, broker_process], namesrv)
    };
    let ours = |name: &str| Standalone::start(&data.path().join(name), &[]).unwrap();
    let (_first, first) = stock("stock");
    let (_second, second) = stock("stock-again");
    let ours = [ours("ours"), ours("ours-again")];
    let program = std::path::PathBuf::from(ferromq().get_program());
    let compared =
        stock::compare_mqadmin(&program, [first, ours[0].nameserver], [second, ours[1].nameserver]);
    for ours in &ours {
        assert!(!ours.process.said().contains("panicked"), "{}", ours.process.said());
    }
    compared
}
