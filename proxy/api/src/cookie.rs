//! The cookie of a sign-in. Every proxy of a cluster can check it, so no proxy stores sessions. The
//! brokers know those that have ended; see [`auth::sessions`].
//!
//! A browser sends a cookie to all ports of a host, so another console there overwrites it. Each sign-in therefore
//! also sets a copy whose name has the port, and that copy takes precedence.

use auth::Secret;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use remoting::http::header::{COOKIE, HOST, SET_COOKIE};
use remoting::http::{HeaderMap, Reply};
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
        // Most requests come from programs, which send no cookie.
        headers.get(COOKIE)?;
        let value = find(headers, &name_with_port(headers)).or_else(|| find(headers, NAME))?;
        let [user, expires_ms, code] = value.splitn(3, '.').collect::<Vec<_>>().try_into().ok()?;
        Some(Self {
            user: String::from_utf8(URL_SAFE_NO_PAD.decode(user).ok()?).ok()?,
            expires_ms: expires_ms.parse().ok()?,
            code: URL_SAFE_NO_PAD.decode(code).ok()?,
        })
    }

    /// The time of a sign-in with a password. Temporary keys have their own.
    pub(crate) fn begun_ms(&self) -> i64 {
        self.expires_ms.saturating_sub(LIFETIME_SECONDS * 1000)
    }

    pub(crate) fn is_valid(&self, secret: &Secret, cluster: &Secret, now_ms: i64) -> bool {
        let signed = signed(&self.user, self.expires_ms);
        now_ms < self.expires_ms
            && hmac::verify(&key(secret, cluster), signed.as_bytes(), &self.code).is_ok()
    }

    /// Makes the reply to a request with these headers store the cookie.
    pub(crate) fn store(
        &self,
        reply: Reply,
        request: &HeaderMap,
        is_secure: bool,
        now_ms: i64,
    ) -> Reply {
        let code = URL_SAFE_NO_PAD.encode(&self.code);
        let value = format!("{}.{code}", signed(&self.user, self.expires_ms));
        set(reply, request, &value, (self.expires_ms - now_ms + 999) / 1000, is_secure)
    }
}

/// Makes the reply to a request with these headers remove the cookie.
pub(crate) fn remove(reply: Reply, request: &HeaderMap, is_secure: bool) -> Reply {
    set(reply, request, "", 0, is_secure)
}

/// Without `Path`, the cookie applies to the folder of the sign-in route, which is also correct behind a path prefix.
fn set(reply: Reply, request: &HeaderMap, value: &str, seconds: i64, is_secure: bool) -> Reply {
    let secure = if is_secure { "; Secure" } else { "" };
    let header = |name: &str| {
        format!("{name}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
    };
    reply
        .with_header(SET_COOKIE, &header(NAME))
        .with_header(SET_COOKIE, &header(&name_with_port(request)))
}

/// The port is the one in the browser's address, which a tunnel or a reverse proxy makes differ from the proxy's own.
fn name_with_port(request: &HeaderMap) -> String {
    let host = request.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    match host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok()) {
        Some(port) => format!("{NAME}-{port}"),
        None => format!("{NAME}-default"),
    }
}

fn find<'a>(request: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    // Cookies of other applications on the same host may contain any bytes.
    let pairs = request.get_all(COOKIE).iter().flat_map(|it| it.as_bytes().split(|b| *b == b';'));
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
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
    use remoting::http::StatusCode;

    use super::*;

    /// The pairs that a browser stores after a sign-in at this host.
    fn stored(cookie: &Cookie, host: &str) -> Vec<String> {
        let request = HeaderMap::from_iter([(HOST, host.parse().unwrap())]);
        let reply = cookie.store(Reply::empty(StatusCode::OK), &request, false, 0);
        let headers = reply.headers.get_all(SET_COOKIE).iter();
        headers
            .map(|header| header.to_str().unwrap().split(';').next().unwrap().to_owned())
            .collect()
    }

    #[test]
    fn each_port_of_a_host_keeps_its_own_sign_in() {
        let secret = Secret::new("secret");
        let sign_in = |user, host| stored(&Cookie::new(user, &secret, &secret, 0), host);
        let ann = sign_in("ann", "[::1]");
        let bob = sign_in("bob", "[::1]:8081");
        let cy = sign_in("cy", "[::1]:8082");
        // The last sign-in has replaced the cookie without a port.
        let sent = format!("{}; {}; {}; {}", cy[0], ann[1], bob[1], cy[1]);

        for (host, user) in
            [("[::1]", "ann"), ("[::1]:8081", "bob"), ("[::1]:8082", "cy"), ("[::1]:8083", "cy")]
        {
            let request = HeaderMap::from_iter([
                (HOST, host.parse().unwrap()),
                (COOKIE, sent.parse().unwrap()),
            ]);
            assert_eq!(Cookie::read(&request).unwrap().user, user, "{host}");
        }
    }

    #[test]
    fn a_cookie_is_valid_for_its_user_secret_cluster_and_time() {
        let [secret, cluster, other] = ["secret", "cluster", "other"].map(Secret::new);
        let set = stored(&Cookie::new("李;.", &secret, &cluster, 0), "mq.test");
        let sent = format!("theme=dark; {}", set[0]);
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
