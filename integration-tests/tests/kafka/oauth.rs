//! OAUTHBEARER, with a provider that only publishes its key. `keycloak.test.mjs` has real clients.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;
use remoting::clock;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::json;

use crate::access::{secured, signed_in};
use crate::client::{Answer, Client, answer, plain, record, retry, text};
use crate::setup::Site;

struct Provider {
    issuer: String,
    key: EcdsaKeyPair,
}

impl Provider {
    fn start() -> Self {
        let random = SystemRandom::new();
        let stored = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(&ES256, stored.as_ref(), &random).unwrap();
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        // One document serves for the discovery and as the set of keys.
        let keys =
            json!([{"kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y)}]);
        let body = json!({"issuer": issuer, "jwks_uri": issuer, "keys": keys}).to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut head = BufReader::new(&stream).lines().map_while(Result::ok);
                head.find(String::is_empty);
                let _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        Self { issuer, key }
    }

    /// A token that expires after this many seconds.
    fn token(&self, name: &str, audience: &str, seconds: i64) -> String {
        let expiry = clock::now_ms() / 1000 + seconds;
        let claims = json!({"iss": self.issuer, "aud": audience, "email": name, "exp": expiry});
        let parts = [json!({"alg": "ES256"}), claims].map(|part| BASE64.encode(part.to_string()));
        let signed = parts.join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature))
    }
}

/// A server with the topic `t`, on which `ann` is an operator and `bob` a viewer.
fn start() -> (Site, Provider) {
    let provider = Provider::start();
    let site = secured(&[
        ("FERROMQ_PROXY__OIDC_ISSUER", &provider.issuer),
        ("FERROMQ_PROXY__OIDC_CLIENT_ID", "mq"),
    ]);
    site.shell.ok("user role grant operator --user sso:ann", "");
    site.shell.ok("user role grant viewer --user sso:bob", "");
    retry(|| signed_in(&site, "root").create("t", 1, &[]));
    (site, provider)
}

/// Returns the lifetime of the session in seconds.
fn sign_in_as(client: &mut Client, acting_as: &str, token: &str) -> Answer<i64> {
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("OAUTHBEARER"));
    answer(client.call(1, &handshake).error_code, ())?;
    let message = format!("n,{acting_as},\x01auth=Bearer {token}\x01trace=1\x01\x01");
    let response =
        client.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into()));
    answer(response.error_code, response.session_lifetime_ms / 1000)
}

fn sign_in(client: &mut Client, token: &str) -> Answer<i64> {
    sign_in_as(client, "", token)
}

fn send(client: &mut Client) -> Answer<i64> {
    client.produce("t", 0, plain(&[record(1)]))
}

#[test]
fn a_token_has_the_roles_of_its_name_and_is_renewed_on_the_connection() {
    let (site, provider) = start();
    let ann = &mut site.client();
    assert!((200..=300).contains(&sign_in(ann, &provider.token("ann", "mq", 300)).unwrap()));
    assert_eq!(send(ann), Ok(0));

    // A sign-in lasts an hour at most.
    let lifetime = sign_in_as(ann, "a=ann", &provider.token("ann", "mq", 90_000)).unwrap();
    assert!((3500..=3600).contains(&lifetime), "{lifetime}");
    assert_eq!(send(ann), Ok(1));

    assert_eq!(sign_in(ann, &provider.token("bob", "mq", 300)), Err(SaslAuthenticationFailed));
    assert!(ann.is_closed());

    let bob = &mut site.client();
    sign_in(bob, &provider.token("bob", "mq", 300)).unwrap();
    assert_eq!(send(bob), Err(TopicAuthorizationFailed));
}

#[test]
fn a_wrong_token_closes_the_connection() {
    let (site, provider) = start();
    let forger = Provider { issuer: provider.issuer.clone(), ..Provider::start() };
    for (acting_as, token) in [
        ("", provider.token("ann", "other", 300)),
        ("", provider.token("ann", "mq", -300)),
        ("", provider.token("without-a-role", "mq", 300)),
        ("", forger.token("ann", "mq", 300)),
        ("", "no.token".to_owned()),
        ("a=root", provider.token("ann", "mq", 300)),
    ] {
        let client = &mut site.client();
        assert_eq!(sign_in_as(client, acting_as, &token), Err(SaslAuthenticationFailed), "{token}");
        assert!(client.is_closed());
    }

    let token = provider.token("ann", "mq", 300);
    assert_eq!(sign_in(&mut signed_in(&site, "root"), &token), Err(IllegalSaslState));
    assert_eq!(sign_in(&mut secured(&[]).client(), &token), Err(UnsupportedSaslMechanism));
}

#[test]
fn a_connection_ends_with_its_token_and_with_a_block() {
    let (site, provider) = start();
    // Tokens are accepted for a minute after their expiry.
    let mut expiring = site.client();
    assert_eq!(sign_in(&mut expiring, &provider.token("ann", "mq", -50)), Ok(1));
    let mut blocked = site.client();
    sign_in(&mut blocked, &provider.token("bob", "mq", 3000)).unwrap();
    site.shell.ok("user role grant blocked --user sso:bob", "");

    assert!(blocked.is_closed() && expiring.is_closed());
}
