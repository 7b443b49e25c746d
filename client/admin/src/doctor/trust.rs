//! Finds TLS connections that accept any server.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::finding::{Finding, FindingCode as Code};

/// A warning about the brokers, given by name and statistics, that do not verify the servers to which they connect.
pub(super) fn of_brokers<'a>(
    brokers: impl Iterator<Item = (&'a str, &'a BTreeMap<String, String>)>,
) -> Option<Finding> {
    let unverified = brokers.filter(|(_, runtime)| runtime.contains_key("tlsAcceptsAnyServer"));
    let mut names: Vec<&str> = unverified.map(|it| it.0).collect();
    names.dedup();
    let message =
        format!("the brokers {} connect with TLS, but trust any server", names.join(", "));
    let advice = "on all servers, remove `tls.client.authServer=false` and `tls.test.mode.enable=true`; for an \
                  authority of your own, set `tls.client.trustCertPath`";
    (!names.is_empty()).then(|| {
        Finding::warning("TLS of brokers", message, advice)
            .coded(Code::TlsUnverified, json!({"client": names.join(", ")}))
    })
}

/// A warning for each side of an item of `GET /v1/mirrors` that has `insecure`.
pub fn unverified_sides(mirror: &Value) -> Vec<Finding> {
    let of_side = |field: &str| {
        let name = mirror["name"].as_str()?;
        let side = &mirror["definition"][field];
        let site = side["site"].as_str().filter(|_| side["insecure"] == true)?;
        let message = format!(
            "connects to the site `{site}` with TLS, but with `insecure` accepts any server"
        );
        let advice = format!(
            "remove `{field}.insecure`; if the site has an authority of its own, set `{field}.trust`"
        );
        Some(
            Finding::warning(format!("mirror {name}"), message, &advice)
                .coded(Code::TlsUnverified, json!({"client": name, "mirror": name})),
        )
    };
    ["from", "to"].into_iter().filter_map(of_side).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tls_without_verification_is_a_warning() {
        let definition = json!({"from": {"site": "a", "tls": true, "insecure": true}, "to": {"site": "b", "tls": true}});
        let found = unverified_sides(&json!({"name": "m", "definition": definition}));
        assert!(matches!(&found[..], [only] if only.advice.contains("from.trust")), "{found:?}");
    }
}
