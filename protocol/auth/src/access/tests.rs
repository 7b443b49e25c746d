//! Tests roles and temporary keys together.

use super::*;
use crate::need::Kind;
use crate::policy::{self, Decision};
use crate::role::InvalidRole;

fn limited(name: &str, base: &str, pattern: &str) -> Role {
    let base = Some(base.to_owned());
    let names = vec![pattern.to_owned()];
    Role { name: name.to_owned(), base, names, groups: [name.to_owned()].into(), ..Role::default() }
}

fn cluster() -> Access {
    let mut access = Access::new(Some(Credentials::new("cluster", "secret"))).with_clock(|| 100);
    access.put_role(limited("a", "operator", "a-*"));
    access.put_role(limited("b", "reader", "b"));
    access
}

fn may(access: &Access, who: &Principal, name: &str, action: Action) -> bool {
    access.still_allows(who, Named { kind: Kind::Topic, name }, &[action], [10, 0, 0, 1].into())
}

#[test]
fn a_person_has_the_current_roles_of_all_groups_until_the_expiry() {
    let mut access = cluster();
    let keys = access.issue("李 ~,=:/", &["a", "b", "c"].map(str::to_owned), 101).unwrap();
    assert!(!keys.access_key.contains([',', '=', ':', ' ', '/']));
    assert_eq!(access.credentials_of(&keys.access_key).as_ref(), Some(&keys));
    let who = access.log_in(&keys.access_key, &keys.secret).unwrap();
    assert_eq!(who.name(), "sso:李 ~,=:/");
    assert!(may(&access, &who, "a-1", Action::Pub) && may(&access, &who, "b", Action::Sub));
    assert!(!may(&access, &who, "b", Action::Pub) && !may(&access, &who, "b2", Action::Sub));
    access.remove_role("a");
    assert!(!may(&access, &who, "a-1", Action::Pub) && may(&access, &who, "b", Action::Sub));
    let later = access.with_clock(|| 101);
    assert!(!may(&later, &who, "b", Action::Sub));
    assert_eq!(later.log_in(&keys.access_key, &keys.secret), Err(Wrong::Expired));
}

fn with_members(name: &str, users: &[&str]) -> Role {
    let users = users.iter().map(|user| (*user).to_owned()).collect();
    Role { name: name.to_owned(), users, ..Role::default() }
}

fn denial(topic: &str) -> Vec<policy::Entry> {
    let resource = format!("Topic:{topic}");
    let actions = vec!["All".to_owned()];
    vec![policy::Entry { resource, actions, source_ips: Vec::new(), decision: Decision::Deny }]
}

fn sign_in(access: &Access, name: &str, marks: Marks) -> Result<Principal, Wrong> {
    let keys = access.issue_marked(name, &[], 500, marks)?;
    access.log_in(&keys.access_key, &keys.secret)
}

#[test]
fn grants_denials_and_blocks_reach_the_issued_keys_of_an_address_in_any_letter_case() {
    let mut access = cluster();
    access.put_role(with_members("reader", &["sso:ann@example.com", "sso:ANN@example.com"]));
    let ann = sign_in(&access, "Ann@Example.com", Marks::default()).unwrap();
    assert_eq!(ann.name(), "sso:Ann@Example.com");
    assert_eq!(access.role_names(&ann), ["reader"]);

    access.put_role(Role { entries: denial("pay"), ..with_members("c", &["sso:aNN@example.com"]) });
    assert_eq!(["pay", "b"].map(|topic| may(&access, &ann, topic, Action::Sub)), [false, true]);

    access.put_role(with_members("blocked", &["sso:ann@EXAMPLE.com"]));
    assert!(!may(&access, &ann, "b", Action::Sub));
    access.put_role(with_members("blocked", &[]));
    assert!(may(&access, &ann, "b", Action::Sub));
    access.put_role(with_members("reader", &[]));
    assert!(!may(&access, &ann, "b", Action::Sub));
}

#[test]
fn ids_that_differ_in_letter_case_are_different_persons() {
    let ids = [("aB", "Ab", false), ("aB@clients", "Ab@clients", true)];
    for (one, other, is_id) in ids {
        let mut access = cluster();
        let marks = Marks { is_id, lacks_groups: false };
        access.put_role(with_members("admin", &[&format!("sso:{one}")]));
        assert_eq!(sign_in(&access, other, marks), Err(Wrong::NoRole(format!("sso:{other}"))));

        access.put_role(with_members("blocked", &[&format!("sso:{other}")]));
        assert!(sign_in(&access, one, marks).unwrap().is_super());
    }
}

#[test]
fn a_person_with_unknown_groups_needs_an_own_role_and_passes_no_denial_of_a_group() {
    let mut access = cluster();
    let marks = Marks { is_id: false, lacks_groups: true };
    let unknown = Err(Wrong::UnknownGroups("sso:ann".to_owned()));
    assert_eq!(sign_in(&access, "ann", marks), unknown);

    access.put_role(with_members("reader", &["sso:ann"]));
    let ann = sign_in(&access, "ann", marks).unwrap();
    assert!(may(&access, &ann, "pay", Action::Sub));

    access.put_role(Role { entries: denial("pay"), ..limited("c", "viewer", "c") });
    assert!(!may(&access, &ann, "pay", Action::Sub));
    assert_eq!(sign_in(&access, "ann", marks), unknown);

    access.put_role(with_members("admin", &["sso:ann"]));
    assert!(sign_in(&access, "ann", marks).unwrap().is_super());
    access.put_role(with_members("blocked", &["sso:ann"]));
    assert_eq!(sign_in(&access, "ann", marks), Err(Wrong::NoRole("sso:ann".to_owned())));
}

#[test]
fn no_character_of_a_temporary_key_can_be_changed() {
    let access = cluster();
    let Credentials { access_key, secret, .. } =
        access.issue("ann", &["a".to_owned()], 500).unwrap();
    assert!(access.log_in(&access_key, &Secret::new("wrong")).is_err());
    for (at, old) in access_key.char_indices() {
        let mut changed = access_key.clone();
        changed.replace_range(at..=at, if old == '9' { "8" } else { "9" });
        for key in [&changed[..], &access_key[..at]] {
            assert!(
                access.log_in(key, &secret).is_err() && access.credentials_of(key).is_none(),
                "{key}"
            );
        }
    }
}

#[test]
fn the_longest_name_with_the_most_groups_gets_keys() {
    let mut access = cluster();
    let name = "n".repeat(251);
    let groups = Vec::from_iter((0..=temporary::GROUPS_MAX).map(|it| it.to_string()));
    groups.iter().for_each(|it| access.put_role(limited(it, "viewer", "x")));
    let keys = access.issue(&name, &groups[1..], i64::MAX).unwrap();
    assert!(access.log_in(&keys.access_key, &keys.secret).is_ok());
    assert_eq!(access.issue(&name, &groups, 500), Err(Wrong::UnusablePerson));
    assert_eq!(access.issue(&(name + "n"), &[], 500), Err(Wrong::UnusablePerson));
}

#[test]
fn a_deleted_user_leaves_its_roles() {
    let mut access = cluster();
    access.put_role(Role {
        users: ["ann", "bob"].map(str::to_owned).into(),
        ..limited("a", "reader", "a")
    });
    access.remove_user("ann");
    assert_eq!(["ann", "bob"].map(|it| access.roles_of_user(it).len()), [0, 1]);
}

#[test]
fn a_pattern_cannot_reach_internal_topics() {
    for pattern in
        ["*", "r*", "%DLQ%*", ".*", ".DLQ.a", "E*", "EVENTBRIDGE_RULES", "FLOW_STATE_a", "SCH*"]
    {
        assert!(
            matches!(limited("a", "reader", pattern).check(), Err(InvalidRole::Reserved(..))),
            "{pattern}"
        );
    }
    assert_eq!(limited("a", "reader", "*-eu").check(), Err(InvalidRole::Pattern("*-eu".into())));
    assert_eq!(limited("admin", "viewer", "a").check(), Err(InvalidRole::BuiltIn));
    assert_eq!(limited("a", "blocked", "a").check(), Err(InvalidRole::Base));
    assert_eq!(limited("a", "admin", "r").check(), Ok(()));
}

#[test]
fn a_role_covers_the_stored_names_of_its_kafka_names() {
    let mut access = cluster();
    access.put_role(Role { entries: denial("shop.cards"), ..limited("shop", "reader", "shop.*") });
    // A new role cannot have these names, but a stored one can.
    access.put_role(limited("dots", "reader", ".*"));
    access.put_role(limited("dead", "reader", ".DLQ.*"));
    let keys = access.issue("ann", &["shop", "dots", "dead"].map(str::to_owned), 500).unwrap();
    let ann = access.log_in(&keys.access_key, &keys.secret).unwrap();

    for (topic, expected) in [
        ("shop%orders", true),
        ("shop|orders", true),
        ("shop%cards", false),
        ("shopping", false),
        ("%DLQ%shop%billing", false),
    ] {
        assert_eq!(may(&access, &ann, topic, Action::Sub), expected, "{topic}");
    }
}

#[test]
fn a_refusal_names_the_actions_that_would_allow_the_request() {
    let ann = Principal::new("ann".into(), Rank::Normal);
    let named = Named { kind: Kind::Topic, name: "orders" };
    for (any, names) in
        [(&[Action::Update][..], "Update"), (&[Action::Sub, Action::Get], "Sub or Get")]
    {
        let denied = cluster().authorize(&ann, named, any, [10, 0, 0, 1].into()).unwrap_err();
        let expected = format!(
            "User:ann has no permission to access Topic:orders from 10.0.0.1, no matched policies. \
             The request needs the action {names}."
        );
        assert_eq!(denied.to_string(), expected);
    }
}

#[test]
fn both_secrets_of_a_rotation_are_valid_while_the_user_is_enabled() {
    let secrets = ["new", "old", "other"].map(Secret::new);
    let user = User::new("shop", secrets[0].clone(), UserType::Normal);
    let rotating = User { old_secret: Some(secrets[1].clone()), ..user.clone() };
    let disabled = User { status: UserStatus::Disable, ..rotating.clone() };
    for (user, valid) in
        [(rotating, [true, true, false]), (user, [true, false, false]), (disabled, [false; 3])]
    {
        let mut access = cluster();
        access.put_user(user);
        assert_eq!(secrets.each_ref().map(|it| access.log_in("shop", it).is_ok()), valid);
    }
}

#[test]
fn administrators_are_the_enabled_super_users_and_the_members_of_the_role() {
    let mut access = cluster();
    let user = |name: &str, kind| User::new(name, Secret::new("secret"), kind);
    access.put_user(user("root", UserType::Super));
    access.put_user(user("ann", UserType::Normal));
    access.put_user(User { status: UserStatus::Disable, ..user("off", UserType::Super) });
    let role = |name: &str, member: &str| Role {
        name: name.to_owned(),
        users: [member.to_owned()].into(),
        ..Role::default()
    };
    access.put_role(role(role::BLOCKED, "sso:eve"));

    for (member, is_last) in
        [("ann", false), ("sso:bob", false), ("off", true), ("absent", true), ("sso:eve", true)]
    {
        access.put_role(role(role::ADMIN, member));
        assert_eq!(access.is_last_administrator("root"), is_last, "{member}");
        assert!(!access.is_last_administrator("off"));
    }
}

#[test]
fn ended_keys_and_their_streams_stay_ended_and_a_new_sign_in_works() {
    let mut access = cluster();
    let sign_in = |access: &Access| access.issue("ann", &["a".to_owned()], 500).unwrap();
    let keys = sign_in(&access);
    let ann = access.log_in(&keys.access_key, &keys.secret).unwrap();
    let stream = access.begin(ann.clone(), 200);
    assert_eq!(access.resume(&stream).as_ref(), Ok(&ann));

    access.ended_sessions.merge(&EndedSessions::one(ann.name(), ann.begun_ms().unwrap()), 100);
    assert_eq!(access.log_in(&keys.access_key, &keys.secret), Err(Wrong::Ended));
    assert_eq!(access.resume(&stream), Err(Wrong::Ended));

    let keys = sign_in(&access);
    assert!(access.log_in(&keys.access_key, &keys.secret).is_ok());
}
