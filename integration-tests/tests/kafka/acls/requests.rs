//! Sends the requests for ACLs. An ACL is written as `ann Allow Read Topic:or* 10.0.0.1`, where the
//! host may be omitted. In a filter, `_` matches everything, and `Topic:~orders` each pattern that
//! applies to that name.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;

use crate::client::{Client, answer, text};

pub(super) const EVERYTHING: &str = "_ _ _ _:_ _";

/// The names of the numbers from 0 on.
const KINDS: &str = "Unknown _ Topic Group Cluster TransactionalId DelegationToken User";
const OPERATIONS: &str = "Unknown _ All Read Write Create Delete Alter Describe ClusterAction \
    DescribeConfigs AlterConfigs IdempotentWrite";
const PERMISSIONS: &str = "Unknown _ Deny Allow";
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

/// An error has its code and its message.
pub(super) type Explained<T> = Result<T, (ResponseError, String)>;

fn explained<T>(code: i16, message: Option<&StrBytes>, value: T) -> Explained<T> {
    answer(code, value)
        .map_err(|error| (error, message.map_or("", |text| text.as_str()).to_owned()))
}

fn number(names: &str, name: &str) -> i8 {
    names.split(' ').position(|known| known == name).expect(name) as i8
}

fn name(names: &'static str, number: i8) -> &'static str {
    names.split(' ').nth(number as usize).unwrap()
}

fn filter(acl: &str) -> DeleteAclsFilter {
    let words = Vec::from_iter(acl.split(' '));
    let optional = |word: &str| (word != "_").then(|| text::<StrBytes>(word));
    let (kind, written) = words[3].split_once(':').unwrap();
    let (name, pattern) = match (written.strip_prefix('~'), written.strip_suffix('*')) {
        _ if written == "_" => (written, 1),
        (Some(name), _) => (name, 2),
        (_, Some(prefix)) if !prefix.is_empty() => (prefix, PREFIXED),
        _ => (written, LITERAL),
    };
    let principal = match words[0] {
        whole if whole == "_" || whole.contains(':') => whole.to_owned(),
        user => format!("User:{user}"),
    };

    DeleteAclsFilter::default()
        .with_principal_filter(optional(&principal))
        .with_permission_type(number(PERMISSIONS, words[1]))
        .with_operation(number(OPERATIONS, words[2]))
        .with_resource_type_filter(number(KINDS, kind))
        .with_resource_name_filter(optional(name))
        .with_pattern_type_filter(pattern)
        .with_host_filter(optional(words.get(4).copied().unwrap_or("*")))
}

fn creation(acl: &str) -> AclCreation {
    let parts = filter(acl);
    AclCreation::default()
        .with_principal(parts.principal_filter.unwrap())
        .with_permission_type(parts.permission_type)
        .with_operation(parts.operation)
        .with_resource_type(parts.resource_type_filter)
        .with_resource_name(parts.resource_name_filter.unwrap())
        .with_resource_pattern_type(parts.pattern_type_filter)
        .with_host(parts.host_filter.unwrap())
}

fn written(acl: &AclCreation) -> String {
    let text = format!(
        "{} {} {} {}:{}{} {}",
        acl.principal.strip_prefix("User:").unwrap(),
        name(PERMISSIONS, acl.permission_type),
        name(OPERATIONS, acl.operation),
        name(KINDS, acl.resource_type),
        acl.resource_name,
        if acl.resource_pattern_type == PREFIXED { "*" } else { "" },
        acl.host
    );
    text.strip_suffix(" *").unwrap_or(&text).to_owned()
}

pub(super) fn set(acls: &[&str]) -> BTreeSet<String> {
    acls.iter().map(|acl| (*acl).to_owned()).collect()
}

impl Client {
    pub(super) fn create_acls(&mut self, acls: &[&str]) -> Vec<Explained<()>> {
        let creations = acls.iter().map(|acl| creation(acl)).collect();
        let results = self.ask(3, &CreateAclsRequest::default().with_creations(creations)).results;
        let outcome = |result: &AclCreationResult| {
            explained(result.error_code, result.error_message.as_ref(), ())
        };
        results.iter().map(outcome).collect()
    }

    #[track_caller]
    pub(super) fn grant(&mut self, acls: &[&str]) {
        assert_eq!(self.create_acls(acls), vec![Ok(()); acls.len()], "{acls:?}");
    }

    pub(super) fn acls(&mut self, wanted: &str) -> Explained<BTreeSet<String>> {
        let parts = filter(wanted);
        let request = DescribeAclsRequest::default()
            .with_principal_filter(parts.principal_filter)
            .with_permission_type(parts.permission_type)
            .with_operation(parts.operation)
            .with_resource_type_filter(parts.resource_type_filter)
            .with_resource_name_filter(parts.resource_name_filter)
            .with_pattern_type_filter(parts.pattern_type_filter)
            .with_host_filter(parts.host_filter);
        let response = self.ask(3, &request);

        let mut found = BTreeSet::new();
        for resource in response.resources {
            for acl in resource.acls {
                let whole = AclCreation::default()
                    .with_principal(acl.principal)
                    .with_permission_type(acl.permission_type)
                    .with_operation(acl.operation)
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name.clone())
                    .with_resource_pattern_type(resource.pattern_type)
                    .with_host(acl.host);
                assert!(found.insert(written(&whole)), "{whole:?} is listed twice");
            }
        }
        explained(response.error_code, response.error_message.as_ref(), found)
    }

    /// Returns the deleted ACLs.
    pub(super) fn delete_acls(&mut self, wanted: &str) -> Explained<BTreeSet<String>> {
        let request = DeleteAclsRequest::default().with_filters(vec![filter(wanted)]);
        let result = self.ask(3, &request).filter_results.remove(0);

        let deleted = result.matching_acls.into_iter().map(|acl| {
            let whole = AclCreation::default()
                .with_principal(acl.principal)
                .with_permission_type(acl.permission_type)
                .with_operation(acl.operation)
                .with_resource_type(acl.resource_type)
                .with_resource_name(acl.resource_name)
                .with_resource_pattern_type(acl.pattern_type)
                .with_host(acl.host);
            written(&whole)
        });
        explained(result.error_code, result.error_message.as_ref(), deleted.collect())
    }
}
