//! Opens a connection: TLS, the startup message and authentication.

use std::time::Duration;

use connector::{Dialer, Stream, Verification};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::frontend;
use remoting::blocking::spawn_blocking;
use ring::digest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use x509_parser::signature_algorithm::SignatureAlgorithm;

use crate::client::{Client, Cursor, Error, Result, within};
use crate::endpoint::{Endpoint, SslMode};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The errors with which PostgreSQL and PgBouncer refuse a connection for its encryption.
const REFUSALS: [&str; 2] = ["28000", "08P01"];

const OK: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// `None` stands for a connection without TLS.
type Encryption = Option<Verification>;

/// What authentication needs to know about the transport.
struct Channel {
    is_encrypted: bool,
    /// The hash of the server's certificate, if its algorithm defines one.
    binding: Option<Vec<u8>>,
}

/// Connects with further startup parameters, such as `replication`.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    dialer: Dialer,
    parameters: &[(&str, &str)],
) -> Result<Client> {
    let login = async {
        let (first, second) = attempts(endpoint.ssl_mode, &dialer);
        let is_optional = second.is_some();
        let error = match Box::pin(log_in(endpoint, &dialer, parameters, first, is_optional)).await
        {
            Err(error) if may_depend_on_tls(&error) => error,
            done => return done,
        };
        let Some(second) = second else {
            return Err(if first.is_none() { with_tls_hint(error) } else { error });
        };
        Box::pin(log_in(endpoint, &dialer, parameters, second, false)).await.map_err(|next| {
            let way = if second.is_some() { "with" } else { "without" };
            let message = format!("{}; {way} TLS: {}", error.message, next.message);
            if next.message == error.message { next } else { Error { message, ..next } }
        })
    };
    let connected = within(LOGIN_TIMEOUT, Box::pin(login)).await;
    connected.map_err(|error| {
        // The dialer's own error names the server.
        if is_unreachable(&error) {
            return error;
        }
        error.during(&format!("connect to {}", endpoint.address))
    })
}

fn is_unreachable(error: &Error) -> bool {
    error.message.starts_with("cannot connect to ")
}

/// Any other error, such as a lack of connections, must not end in a session without TLS.
fn may_depend_on_tls(error: &Error) -> bool {
    REFUSALS.contains(&error.code.as_str()) || (error.code.is_empty() && !is_unreachable(error))
}

/// The first way to connect, and the way that follows its failure.
fn attempts(mode: Option<SslMode>, dialer: &Dialer) -> (Encryption, Option<Encryption>) {
    // As in libpq, an authority is used in every mode.
    let has_authority = !dialer.tls_settings().authority.is_empty();
    let tls = Some(if has_authority { Verification::Authority } else { Verification::Nothing });
    let usual = if dialer.wants_tls() { SslMode::VerifyFull } else { SslMode::Prefer };
    match mode.unwrap_or(usual) {
        SslMode::Disable => (None, None),
        SslMode::Allow if !dialer.wants_tls() => (None, Some(tls)),
        SslMode::Prefer if !dialer.wants_tls() => (tls, Some(None)),
        SslMode::Allow | SslMode::Prefer | SslMode::Require => (tls, None),
        SslMode::VerifyCa => (Some(Verification::Authority), None),
        SslMode::VerifyFull => (Some(Verification::Identity), None),
    }
}

/// Adds advice if the server's rules may have refused the connection because it has no TLS.
fn with_tls_hint(mut error: Error) -> Error {
    let names_tls = ["SSL", "no encryption"].iter().any(|words| error.message.contains(words));
    if names_tls && !error.code.is_empty() {
        error.message += "; if the server requires TLS, add `sslmode=verify-full`, `verify-ca` or `require` to the URL";
    }
    error
}

async fn log_in(
    endpoint: &Endpoint,
    dialer: &Dialer,
    parameters: &[(&str, &str)],
    encryption: Encryption,
    is_optional: bool,
) -> Result<Client> {
    let user = dialer.user().map(|(user, _)| user).or(endpoint.user.as_deref());
    let missing =
        "no user is set; use a connection of the type `basic`, or add `?user=NAME` to the URL";
    let user = user.ok_or_else(|| Error::new(missing))?;
    let (stream, channel) = open(endpoint, dialer, encryption, is_optional).await?;
    let mut client = Client::new(stream, dialer.clone());
    let mut all = vec![
        ("user", user),
        ("database", endpoint.database()),
        ("client_encoding", "UTF8"),
        ("application_name", "ferromq"),
    ];
    all.extend_from_slice(parameters);
    frontend::startup_message(all, &mut client.output)?;
    authenticate(&mut client, endpoint, user, channel).await?;
    client.finish().await?;
    Ok(client)
}

/// With `is_optional`, the session continues unencrypted if the server does not offer TLS.
async fn open(
    endpoint: &Endpoint,
    dialer: &Dialer,
    encryption: Encryption,
    is_optional: bool,
) -> Result<(Box<dyn Stream>, Channel)> {
    let host = &endpoint.address.host;
    let port = endpoint.address.port;
    let Some(verification) = encryption else {
        let stream = dialer.connect(host, port, false).await?;
        return Ok((stream, Channel { is_encrypted: false, binding: None }));
    };
    let mut stream = dialer.tcp(host, port).await?;
    let mut request = bytes::BytesMut::new();
    frontend::ssl_request(&mut request);
    stream.write_all(&request).await?;
    // Exactly one byte is read, so that no unencrypted input can pass as part of the session.
    let answer = stream.read_u8().await?;
    if answer == b'N' && is_optional {
        return Ok((Box::new(stream), Channel { is_encrypted: false, binding: None }));
    }
    if answer != b'S' {
        return Err(Error::new("the server does not offer TLS; set `ssl = on` in postgresql.conf"));
    }
    let stream = dialer.secure_with(stream, host, verification).await.map_err(|error| {
        let is_misnamed = error.message.contains("not valid for name");
        let hint = "; use a host that the certificate names, or `sslmode=verify-ca` with `tls.authority` in the connection";
        Error::new(error.message + if is_misnamed { hint } else { "" })
    })?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let binding = certificate.and_then(|certificate| certificate_hash(certificate));
    Ok((Box::new(stream), Channel { is_encrypted: true, binding }))
}

/// The channel binding `tls-server-end-point` of RFC 5929, which uses the hash function of the certificate's signature.
fn certificate_hash(der: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let signature = &certificate.signature_algorithm;
    let oid = match SignatureAlgorithm::try_from(signature) {
        Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => {
            parameters.hash_algorithm_oid().to_id_string()
        }
        _ => signature.algorithm.to_id_string(),
    };
    let algorithm = match oid.as_str() {
        "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" | "2.16.840.1.101.3.4.2.1" => {
            &digest::SHA256
        }
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" | "2.16.840.1.101.3.4.2.2" => {
            &digest::SHA384
        }
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" | "2.16.840.1.101.3.4.2.3" => {
            &digest::SHA512
        }
        _ => return None,
    };
    Some(digest::digest(algorithm, der).as_ref().to_vec())
}

async fn authenticate(
    client: &mut Client,
    endpoint: &Endpoint,
    user: &str,
    channel: Channel,
) -> Result<()> {
    let (method, data) = request(client).await?;
    let offers = |name: &str| {
        method == SASL && data.split(|byte| *byte == 0).any(|it| it == name.as_bytes())
    };
    let can_bind = channel.binding.is_some() && offers(SCRAM_SHA_256_PLUS);
    if endpoint.requires_channel_binding && !can_bind {
        return Err(Error::new(
            "the URL requires channel binding, which needs TLS and the method scram-sha-256",
        ));
    }
    if method == OK {
        return Ok(());
    }
    let missing = "the server asks for a password; use a connection of the type `basic`";
    let password = client.dialer.user().ok_or_else(|| Error::new(missing))?.1.as_bytes().to_vec();
    // By default, TLS does not verify the server, so it does not justify revealing the password.
    let is_chosen = endpoint.ssl_mode.is_some() || client.dialer.wants_tls();
    match method {
        CLEARTEXT
            if (channel.is_encrypted && is_chosen)
                || endpoint.ssl_mode == Some(SslMode::Disable) =>
        {
            frontend::password_message(&password, &mut client.output)?;
        }
        CLEARTEXT => {
            return Err(Error::new(
                "the server asks for the password in clear text; set `sslmode=verify-full`, or allow this with \
                 `sslmode=require` or `disable`",
            ));
        }
        MD5 => {
            let hash = md5_hash(user.as_bytes(), &password, Cursor(&data).u32()?.to_be_bytes());
            frontend::password_message(hash.as_bytes(), &mut client.output)?;
        }
        SASL if can_bind || offers(SCRAM_SHA_256) => {
            let (mechanism, binding) = match channel.binding {
                Some(hash) if can_bind => {
                    (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
                }
                Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
                None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
            };
            scram(client, mechanism, ScramSha256::new(&password, binding)).await?;
        }
        _ => {
            return Err(Error::new(
                "the server asks for an unsupported authentication method; choose scram-sha-256, md5, password or \
                 cert in pg_hba.conf",
            ));
        }
    }
    expect(client, OK).await.map(drop)
}

async fn scram(client: &mut Client, mechanism: &str, mut exchange: ScramSha256) -> Result<()> {
    frontend::sasl_initial_response(mechanism, exchange.message(), &mut client.output)?;
    let challenge = expect(client, SASL_CONTINUE).await?;
    // The server chooses how many rounds of hashing this takes.
    let hashing = spawn_blocking(move || exchange.update(&challenge).map(|()| exchange));
    let mut exchange = hashing.await.map_err(Error::new)??;
    frontend::sasl_response(exchange.message(), &mut client.output)?;
    Ok(exchange.finish(&expect(client, SASL_FINAL).await?)?)
}

async fn expect(client: &mut Client, step: u32) -> Result<Vec<u8>> {
    let (found, data) = request(client).await?;
    if found == step { Ok(data) } else { Err(Error::malformed()) }
}

/// Sends the output and reads the next authentication request.
async fn request(client: &mut Client) -> Result<(u32, Vec<u8>)> {
    client.flush().await?;
    loop {
        let message = client.receive().await?;
        let mut cursor = Cursor(&message.body);
        match message.tag {
            b'R' => return Ok((cursor.u32()?, cursor.0.to_vec())),
            b'N' => {}
            _ => return Err(Error::malformed()),
        }
    }
}
