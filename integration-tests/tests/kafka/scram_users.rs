//! Users that Kafka's tools create with SCRAM credentials.

use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::*;
use kafka_wire::sasl::{Mechanism, Scram, salted_password};

use crate::access::{secured, signed_in};
use crate::client::{Answer, Client, answer, text};
use crate::clients::{java, run};
use crate::setup::Site;

const MECHANISMS: [Mechanism; 2] = [Mechanism::ScramSha256, Mechanism::ScramSha512];

impl Client {
    /// The mechanisms have the numbers 1 and 2. Without a password, the credential is deleted.
    fn alter_scram(&mut self, user: &str, mechanism: i8, password: Option<&str>) -> Answer<()> {
        let mut request = AlterUserScramCredentialsRequest::default();
        if let Some(password) = password {
            let rounds = 5000.try_into().unwrap();
            let salted =
                salted_password(MECHANISMS[mechanism as usize - 1], password, b"s", rounds);
            let new = ScramCredentialUpsertion::default().with_name(text(user));
            let new = new.with_mechanism(mechanism).with_iterations(5000).with_salt("s".into());
            request.upsertions.push(new.with_salted_password(salted.into()));
        } else {
            let old = ScramCredentialDeletion::default().with_name(text(user));
            request.deletions.push(old.with_mechanism(mechanism));
        }
        answer(self.call(0, &request).results[0].error_code, ())
    }

    /// Each user with the mechanisms and the iterations of its credentials.
    fn scram_users(&mut self, names: &[&str]) -> Answer<Vec<Answer<String>>> {
        let user = describe_user_scram_credentials_request::UserName::default();
        let users = names.iter().map(|name| user.clone().with_name(text(name))).collect();
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(users));
        let response = self.call(0, &request);
        let results = response.results.iter().map(|result| {
            let infos = result.credential_infos.iter().map(|it| (it.mechanism, it.iterations));
            answer(result.error_code, format!("{} {:?}", result.user, Vec::from_iter(infos)))
        });
        answer(response.error_code, results.collect())
    }
}

/// Whether a password is accepted with each mechanism of SCRAM, and with PLAIN.
fn logins(site: &Site, user: &str, password: &str) -> [bool; 3] {
    let [first, second] = MECHANISMS.map(|mechanism| {
        let mut client = site.client();
        client.call(1, &SaslHandshakeRequest::default().with_mechanism(text(mechanism.name())));
        let mut step = |token: String| {
            client.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(token.into()))
        };

        let scram = Scram::new(mechanism, user, "n").unwrap();
        let challenge = String::from_utf8(step(scram.first_message()).auth_bytes.into()).unwrap();
        let (proof, expected) = scram.answer(password, &challenge).unwrap();
        step(proof).auth_bytes == expected
    });
    [first, second, site.client().log_in(user, password).is_ok()]
}

#[test]
fn every_user_with_a_password_has_both_credentials() {
    let site = secured(&[]);
    site.shell.ok("user create shop", "secret");
    let root = &mut signed_in(&site, "root");

    let both = |user| Ok(format!("{user} [(1, 4096), (2, 4096)]"));
    assert_eq!(root.scram_users(&[]).unwrap(), [both("root"), both("shop")]);
    assert_eq!(root.scram_users(&["absent"]).unwrap(), [Err(ResourceNotFound)]);
    assert_eq!(signed_in(&site, "shop").scram_users(&[]), Err(ClusterAuthorizationFailed));
}

#[test]
fn each_credential_is_created_replaced_and_deleted_by_itself() {
    let site = secured(&[]);
    let root = &mut signed_in(&site, "root");

    root.alter_scram("shop", 2, Some("first")).unwrap();
    assert_eq!(root.scram_users(&["shop"]).unwrap(), [Ok("shop [(2, 5000)]".to_owned())]);
    assert_eq!(logins(&site, "shop", "first"), [false, true, true]);

    root.alter_scram("shop", 1, Some("second")).unwrap();
    assert_eq!(logins(&site, "shop", "second"), [true, false, true]);
    root.alter_scram("shop", 2, Some("second")).unwrap();
    assert_eq!(logins(&site, "shop", "first"), [false; 3]);

    for mechanism in [1, 2] {
        root.alter_scram("shop", mechanism, None).unwrap();
        assert_eq!(root.alter_scram("shop", mechanism, None), Err(ResourceNotFound));
    }
    assert_eq!(logins(&site, "shop", "second"), [false; 3]);
    assert_eq!(root.scram_users(&["shop"]).unwrap(), [Err(ResourceNotFound)]);
    assert_eq!(root.alter_scram("a b", 1, Some("first")), Err(UnacceptableCredential));
}

#[test]
fn the_same_password_stays_valid_for_other_protocols() {
    let site = secured(&[]);
    site.shell.ok("user create shop --admin", "secret");
    let shop = site.shell.signed_in("shop", "secret");
    let root = &mut signed_in(&site, "root");

    root.alter_scram("shop", 1, Some("secret")).unwrap();
    shop.ok("topic list", "");
    root.alter_scram("shop", 1, Some("other")).unwrap();
    assert!(!shop.run("topic list", "").status.success());
}

#[test]
fn only_a_super_user_changes_the_credentials_of_a_super_user() {
    let site = secured(&[]);
    site.shell.ok("user create ann", "secret");
    let ann = &mut signed_in(&site, "ann");
    assert_eq!(ann.alter_scram("shop", 1, Some("new")), Err(ClusterAuthorizationFailed));

    site.shell.ok("user allow ann Cluster:* --actions KafkaAlter", "");
    assert_eq!(ann.alter_scram("shop", 1, Some("new")), Ok(()));
    assert_eq!(ann.alter_scram("root", 1, Some("new")), Err(ClusterAuthorizationFailed));
    assert_eq!(logins(&site, "root", "secret"), [true; 3]);
}

#[test]
#[ignore = "needs Kafka's tools"]
fn kafka_configs_creates_a_user_with_a_quota_that_can_sign_in() {
    let site = secured(&[]);
    let home = site.data.path();
    let as_user = |user: &str, password: &str, arguments: &str| {
        let file = home.join("client.properties");
        let settings = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{user}\" password=\"{password}\";\n"
        );
        std::fs::write(&file, settings).unwrap();
        let line = format!(
            "org.apache.kafka.tools.ConfigCommand --bootstrap-server {} --command-config {} \
             --entity-type users --entity-name shop {arguments}",
            site.shell.proxy,
            file.display()
        );
        run(java(home, "connectors/target/kafka"), &line, "")
    };

    for setting in ["SCRAM-SHA-512=[iterations=8192,password=s3cret]", "producer_byte_rate=1048576"]
    {
        as_user("root", "secret", &format!("--alter --add-config {setting}"));
    }
    site.shell.ok("user allow shop Cluster:* --actions Get", "");
    let described = as_user("shop", "s3cret", "--describe");
    for part in ["SCRAM-SHA-512=iterations=8192", "producer_byte_rate=1048576"] {
        assert!(described.contains(part), "{described}");
    }

    as_user("root", "secret", "--alter --delete-config SCRAM-SHA-512");
    assert_eq!(logins(&site, "shop", "s3cret"), [false; 3]);
}
