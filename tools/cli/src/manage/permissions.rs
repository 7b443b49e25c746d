//! The arguments with which `allow` and `deny` write a permission, for users and roles alike.

use admin::policies::UserPolicyEntry;

#[derive(Debug, clap::Args)]
pub(super) struct Permissions {
    /// Resources, such as Topic:orders, Topic:or* or Group:*
    #[arg(required = true, value_delimiter = ',')]
    pub(super) resources: Vec<String>,
    /// Actions, separated by commas: Pub, Sub, Get, List, View, Create, Update, Delete or All
    #[arg(long, value_delimiter = ',', default_value = "Pub,Sub")]
    pub(super) actions: Vec<String>,
    /// Apply the permission or denial only to clients with these IP addresses
    #[arg(long = "source-ip", value_name = "IP", value_delimiter = ',')]
    source_ips: Vec<String>,
}

impl Permissions {
    pub(super) fn entries(&self, allow: bool) -> Vec<UserPolicyEntry> {
        let entry = |resource: &String| UserPolicyEntry {
            resource: resource.clone(),
            actions: self.actions.clone(),
            allow,
            source_ips: self.source_ips.clone(),
            default: false,
        };
        self.resources.iter().map(entry).collect()
    }
}
