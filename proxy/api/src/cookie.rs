//! The cookie of a sign-in. Every proxy of a cluster can check it, so no proxy stores sessions.

use auth::Secret;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use remoting::http::HeaderMap;
use remoting::http::header::COOKIE;
use ring::hmac;

const NAME: &str = "ferromq";
const LIFETIME_SECONDS: i64 = 8 * 3600;

/// The content of a cookie, which is not verified yet.
#[derive(Debug)]
pub(crate) struct Cookie {
    pub(crate) user: String,
    expires_ms: i64,
    code: Vec<u8>,
}

impl Cookie {
    /// Signs a cookie. Its key depends on the user's secret, so a new password ends all sign-ins of the user.
    pub(crate) fn new(user: &str, secret: &Secret, cluster: &Secret, now_ms: i64) -> Self {
        Self::until(user, secret, cluster, now_ms + LIFETIME_SECONDS * 1000)
    }

    pub(crate) fn until(user: &str, secret: &Secret, cluster: &Secret, expires_ms: i64) -> Self {
        let code = hmac::sign(&key(secret, cluster), signed(user, expires_ms).as_bytes());
        Self { user: user.to_owned(), expires_ms, code: code.as_ref().to_vec() }
    }

    pub(crate) fn read(headers: &HeaderMap) -> Option<Self> {
        // Cookies of other applications on the same host may contain any bytes.
        let pairs =
            headers.get_all(COOKIE).iter().flat_map(|it| it.as_bytes().split(|b| *b == b';'));
        let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
        let (_, value) = pairs.find(|(name, _)| *name == NAME)?;
        let [user, expires_ms, code] = value.splitn(3, '.').collect::<Vec<_>>().try_into().ok()?;
        Some(Self {
            user: String::from_utf8(URL_SAFE_NO_PAD.decode(user).ok()?).ok()?,
            expires_ms: expires_ms.parse().ok()?,
            code: URL_SAFE_NO_PAD.decode(code).ok()?,
        })
    }

    pub(crate) fn is_valid(&self, secret: &Secret, cluster: &Secret, now_ms: i64) -> bool {
        let signed = signed(&self.user, self.expires_ms);
        now_ms < self.expires_ms
            && hmac::verify(&key(secret, cluster), signed.as_bytes(), &self.code).is_ok()
    }

    /// The value of the `Set-Cookie` header that stores this cookie.
    pub(crate) fn header(&self, is_secure: bool, now_ms: i64) -> String {
        let code = URL_SAFE_NO_PAD.encode(&self.code);
        let value = format!("{}.{code}", signed(&self.user, self.expires_ms));
        header(&value, (self.expires_ms - now_ms + 999) / 1000, is_secure)
    }
}

/// The value of the `Set-Cookie` header that removes the cookie.
pub(crate) fn removal(is_secure: bool) -> String {
    header("", 0, is_secure)
}

/// Without `Path`, the cookie applies to the folder of the sign-in route, which is also correct behind a path prefix.
fn header(value: &str, seconds: i64, is_secure: bool) -> String {
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{NAME}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
}

fn signed(user: &str, expires_ms: i64) -> String {
    format!("{}.{expires_ms}", URL_SAFE_NO_PAD.encode(user))
}

fn key(secret: &Secret, cluster: &Secret) -> hmac::Key {
    let cluster = hmac::Key::new(hmac::HMAC_SHA256, cluster.reveal().as_bytes());
    let derived = hmac::sign(&cluster, format!("ferromq sign-in\n{}", secret.reveal()).as_bytes());
    hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_is_valid_for_its_user_secret_cluster_and_time() {
        let [secret, cluster, other] = ["secret", "cluster", "other"].map(Secret::new);
        let set = Cookie::new("李;.", &secret, &cluster, 0).header(false, 0);
        let sent = format!("theme=dark; {}", set.split(';').next().unwrap());
        let read =
            || Cookie::read(&HeaderMap::from_iter([(COOKIE, sent.parse().unwrap())])).unwrap();
        let end_ms = LIFETIME_SECONDS * 1000;
        assert_eq!(read().user, "李;.");
        assert!(read().is_valid(&secret, &cluster, end_ms - 1));
        assert!(!read().is_valid(&secret, &cluster, end_ms));
        assert!(!read().is_valid(&other, &cluster, 0) && !read().is_valid(&secret, &other, 0));
        assert!(!Cookie { user: "root".into(), ..read() }.is_valid(&secret, &cluster, 0));
        assert!(!Cookie { expires_ms: end_ms + 1, ..read() }.is_valid(&secret, &cluster, 0));
    }
}
