//! Validates the credentials and TLS settings of a connection before it is saved.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use events::rule::{Auth, Connection, Invalid, Tls};
use rustls::RootCertStore;
use serde_json::Value;

use crate::{signature, syntax, tls};

/// Limit (Connectors): TLS settings of a connection together. A bundle of all public authorities
/// fits.
const TLS_BYTES_MAX: usize = 512 * 1024;
/// Limit (Connectors): Each field of an `aws`, `azure`, `google` or `url` connection.
const FIELD_BYTES_MAX: usize = 16 * 1024;

/// Validates a connection. No error quotes a secret.
pub fn check_connection(connection: &Connection) -> Result<(), Invalid> {
    connection.check()?;
    check_auth(&connection.auth).map_err(|reason| Invalid::new("auth", reason))?;
    check_tls(connection).map_err(|reason| Invalid::new("tls", reason))
}

fn check_auth(auth: &Auth) -> Result<(), String> {
    match auth {
        Auth::Hmac { secret } => signature::check_secret(secret),
        Auth::Certificate(client) if client.certificate.is_empty() => {
            Err("`certificate` must contain certificates in PEM format".to_owned())
        }
        Auth::Certificate(client) => {
            let certificate = client.certificate.clone();
            let private_key = client.private_key.clone();
            let settings = Tls { certificate, private_key, ..Tls::default() };
            tls::config(&settings, RootCertStore::empty).map(drop)
        }
        Auth::ApiKey { name, value } => {
            syntax::check_header_name(name).and_then(|()| syntax::check_header_value(value))
        }
        Auth::Bearer { token } => syntax::check_header_value(token),
        Auth::Oauth { endpoint, .. } => syntax::check_url(endpoint),
        Auth::Aws { access_key_id, secret_access_key, session_token } => {
            check_line("accessKeyId", access_key_id, true)?;
            check_line("secretAccessKey", secret_access_key, true)?;
            check_line("sessionToken", session_token, false)
        }
        Auth::Azure { account, key, signature } => check_azure(account, key, signature),
        Auth::Google { service_account_key } => check_google(service_account_key),
        Auth::Url { url, secret } => {
            check_line("url", url, true)?;
            check_line("secret", secret, false)?;
            syntax::check_url(url)
                .map_err(|_| "`url` must be a valid http:// or https:// URL".to_owned())
        }
        Auth::Basic { .. } | Auth::Rocketmq { .. } | Auth::None => Ok(()),
    }
}

fn check_line(field: &str, value: &str, is_required: bool) -> Result<(), String> {
    if is_required && value.is_empty() {
        return Err(format!("`{field}` must not be empty"));
    }
    if value.len() > FIELD_BYTES_MAX || value.contains(char::is_control) {
        return Err(format!("`{field}` must be one line of at most {FIELD_BYTES_MAX} bytes"));
    }
    Ok(())
}

fn check_azure(account: &str, key: &str, signature: &str) -> Result<(), String> {
    // The name becomes part of a host name.
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if !(3..=24).contains(&account.len()) || !account.chars().all(is_allowed) {
        return Err("`account` must have 3 to 24 lower-case letters and digits".to_owned());
    }
    if key.is_empty() == signature.is_empty() {
        return Err("set either `key` or `signature`".to_owned());
    }
    check_line("key", key, false)?;
    check_line("signature", signature, false)?;
    BASE64
        .decode(key)
        .map(drop)
        .map_err(|_| "`key` must be in Base64, as Azure shows it".to_owned())
}

fn check_google(key: &str) -> Result<(), String> {
    if key.len() > FIELD_BYTES_MAX {
        return Err(format!("`serviceAccountKey` must have at most {FIELD_BYTES_MAX} bytes"));
    }
    let file: Value = serde_json::from_str(key).unwrap_or_default();
    if !file["private_key"].is_string() || !file["client_email"].is_string() {
        return Err("`serviceAccountKey` must be the text of a JSON key file, with `private_key` and `client_email`"
            .to_owned());
    }
    Ok(())
}

fn check_tls(connection: &Connection) -> Result<(), String> {
    let Tls { authority, certificate, private_key } = &connection.tls;
    if connection.tls.is_empty() {
        return Ok(());
    }
    if authority.len() + certificate.len() + private_key.len() > TLS_BYTES_MAX {
        return Err(format!(
            "the certificates and the key must have at most {TLS_BYTES_MAX} bytes together"
        ));
    }
    // These two fields are shown and exported.
    if [authority, certificate]
        .iter()
        .any(|pem| protocol::text::pem(pem.as_bytes()).contains("PRIVATE KEY-----"))
    {
        return Err("`authority` and `certificate` are not secret, so they must not contain a private key; put the \
                    key into `privateKey` only"
            .to_owned());
    }
    let reason = match &connection.auth {
        Auth::Rocketmq { .. } => "a connection of the type `rocketmq` cannot have TLS settings",
        Auth::Certificate(_) if !certificate.is_empty() || !private_key.is_empty() => {
            "a connection of the type `certificate` has its client certificate in `auth`; set only `authority` here"
        }
        Auth::Oauth { endpoint: url, .. } | Auth::Url { url, .. }
            if url.get(..5).is_some_and(|it| it.eq_ignore_ascii_case("http:")) =>
        {
            "TLS settings require an https:// URL in `auth`"
        }
        _ => return tls::config(&connection.tls, RootCertStore::empty).map(drop),
    };
    Err(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn error(auth: &Value, tls: &Value) -> String {
        let connection = serde_json::from_value(json!({"name": "c", "auth": auth, "tls": tls}));
        check_connection(&connection.expect("the fields exist"))
            .err()
            .map(|it| it.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn unusable_credentials_are_rejected_without_quoting_them() {
        let file = json!({"private_key": "s3cret", "client_email": "a@example.com"}).to_string();
        for (auth, expected) in [
            (json!({"type": "aws", "accessKeyId": "a", "secretAccessKey": "s3cret"}), ""),
            (json!({"type": "aws", "accessKeyId": "a", "secretAccessKey": "s3cret\n"}), "one line"),
            (
                json!({"type": "aws", "accessKeyId": "", "secretAccessKey": "s3cret"}),
                "`accessKeyId`",
            ),
            (json!({"type": "azure", "account": "shop", "key": "AAAA"}), ""),
            (json!({"type": "azure", "account": "shop", "key": "s3cret!"}), "Base64"),
            (json!({"type": "azure", "account": "a.example.com/", "key": "AAAA"}), "`account`"),
            (json!({"type": "azure", "account": "shop"}), "either"),
            (json!({"type": "google", "serviceAccountKey": file}), ""),
            (json!({"type": "google", "serviceAccountKey": "s3cret"}), "JSON key file"),
            (json!({"type": "url", "url": "https://example.com/s3cret"}), ""),
            (json!({"type": "url", "url": "example.com/s3cret"}), "https://"),
            (
                json!({"type": "url", "url": "https://a/", "secret": "s3cret".repeat(3000)}),
                "at most",
            ),
            (json!({"type": "certificate", "certificate": "", "privateKey": ""}), "PEM"),
        ] {
            let error = error(&auth, &json!({}));
            assert_eq!(error.is_empty(), expected.is_empty(), "{auth}: {error}");
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn tls_settings_must_be_usable() {
        let pair = || {
            let made = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
            (made.cert.pem(), made.signing_key.serialize_pem())
        };
        let (certificate, key) = pair();
        let (other, _) = pair();
        let joined = format!("\u{feff}{}{}", certificate.replace('\n', "\r\n").trim_end(), other);
        let none = json!({"type": "none"});
        for (auth, tls, expected) in [
            (
                &none,
                json!({"authority": joined, "certificate": certificate, "privateKey": key}),
                "",
            ),
            (&none, json!({"authority": "ca.pem"}), "`authority` must contain certificates"),
            (&none, json!({"certificate": certificate}), "`privateKey`"),
            (&none, json!({"privateKey": key}), "`certificate`"),
            (&none, json!({"certificate": other, "privateKey": key}), "cannot use"),
            (
                &none,
                json!({"certificate": format!("{certificate}{key}"), "privateKey": key}),
                "not secret",
            ),
            (&none, json!({"authority": certificate.repeat(2000)}), "at most"),
            (&json!({"type": "url", "url": "http://a/"}), json!({"authority": other}), "https://"),
            (
                &json!({"type": "rocketmq", "accessKey": "a", "secretKey": "b"}),
                json!({"authority": other}),
                "cannot have",
            ),
        ] {
            let error = error(auth, &tls);
            assert!(
                error.is_empty() == expected.is_empty() && error.contains(expected),
                "{expected}: {error}"
            );
        }
    }
}
