use serde_json::json;

use super::*;

fn target(config: &serde_json::Value) -> Target {
    let mut target: Target =
        serde_json::from_value(json!({"name": "t", "type": "http", "config": config})).unwrap();
    target.config.values_mut().for_each(|value| *value = value.interpreted());
    target
}

#[test]
fn a_secret_is_masked_and_comes_back_in_every_form() {
    for config in [
        json!({"url": "http://shop:hunter2@host/hook"}),
        json!({"url": "http://hunter2@host"}),
        json!({"url": "https://host/a?x=1&api_key=hunter2&sig=hunter2#top"}),
        json!({"url": "http://shop:hunter2@host/${{ $.id }}?token=hunter2"}),
        json!({"url": {"form": "CONSTANT", "value": "http://shop:hunter2@host/"}}),
        json!({"url": {"form": "TEMPLATE", "value": "{\"a\":\"$.id\"}", "template": "http://a:hunter2@b/${a}"}}),
        json!({"url": "http://host/", "header.Authorization": "Bearer hunter2", "query.key": "hunter2"}),
        json!({"url": "http://host/", "header.X-API-Key": {"form": "CONSTANT", "value": "hunter2"}}),
    ] {
        let stored = target(&config);
        let mut shown = stored.masked();
        let text = json!(shown).to_string();
        assert!(!text.contains("hunter2") && text.contains(HIDDEN), "{text}");

        // A stored record is sealed as JSON, and must have the same places.
        let record = Node::from_json(&json!({"targets": [stored]}).to_string()).unwrap();
        assert_eq!(record.secrets(), stored.secrets(), "{config}");

        assert!(shown.clone().keep_secrets(None).is_err(), "{config}");
        shown.keep_secrets(Some(&stored)).unwrap();
        assert_eq!(shown, stored);
    }
}

#[test]
fn other_values_are_not_secret() {
    for config in [
        json!({"url": "http://host/a@b?page=1&token=*&key=", "path.1": "x"}),
        json!({"url": "http://a:${{ $.data.password }}@host/?token=${{ $.data.token }}"}),
        json!({"url": "$.data.url", "header.Authorization": "Bearer ${{ $.data.token }}"}),
        json!({"url": "http://host/", "header.Idempotency-Key": "1", "header.Author": "ann"}),
    ] {
        assert_eq!(target(&config).secrets(), [], "{config}");
    }
}

#[test]
fn a_kept_secret_never_goes_to_another_server() {
    let config = |url: &str, path: &str, secret: &str| {
        target(&json!({"url": url, "path.1": path, "header.Authorization": secret}))
    };
    for (old, new, path, is_kept) in [
        ("https://a/*", "https://a/other/*", "changed", true),
        ("https://a/*", "https://b/*", "a", false),
        ("https://a/*", "http://a/*", "a", false),
        ("https://a/*", "https://a:8443/*", "a", false),
        ("https://a/*", "https://a@b/*", "a", false),
        ("https://a/*", "$.data.url", "a", false),
        ("https://*/", "https://*/", "a", true),
        ("https://*/", "https://*/", "b", false),
    ] {
        let kept = config(new, path, HIDDEN).keep_secrets(Some(&config(old, "a", "hunter2")));
        assert_eq!(kept.is_ok(), is_kept, "{old} to {new}");
    }
}

#[test]
fn the_source_the_calls_and_the_targets_of_a_flow_keep_their_own_secrets() {
    let call = |token| json!({"call": {"url": "https://a/${$.id}", "headers": {"X-Token": token}}});
    let flow = json!({"name": "f",
        "source": {"type": "http", "config": {"url": "https://a/?key=s1", "header.Cookie": "s2"}},
        "steps": [call("s3"), call("s4")],
        "targets": [{"type": "http", "config": {"url": "https://me:s5@a/"}}]});
    let stored = Node::from_json(&flow.to_string()).unwrap();

    let mut secrets = Vec::from_iter(stored.secrets().into_iter().map(|(_, secret)| secret));
    secrets.sort();
    assert_eq!(secrets, ["s1", "s2", "s3", "s4", "s5"]);

    let mut shown = stored.masked();
    shown.keep_secrets(Some(&stored)).unwrap();
    assert_eq!(shown, stored);
}
