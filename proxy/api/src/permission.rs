//! The permissions that routes require.

use std::fmt;
use std::sync::Arc;

use auth::{Action, Kind, Named};
use remoting::http::Request;

pub const GET: &[Action] = &[Action::Get];
pub const LIST: &[Action] = &[Action::List, Action::Get];
/// Reading messages without consuming them.
pub const READ: &[Action] = &[Action::Sub, Action::Get];
/// Counting messages without seeing their contents.
pub const VIEW: &[Action] = &[Action::Sub, Action::Get, Action::View];
pub const SAVE: &[Action] = &[Action::Create, Action::Update];
pub const UPDATE: &[Action] = &[Action::Update];
pub const DELETE: &[Action] = &[Action::Delete];
pub const PUBLISH: &[Action] = &[Action::Pub];
pub const SUBSCRIBE: &[Action] = &[Action::Sub];

/// One of the actions on the resource with this kind and name. The empty name stands for all resources of the kind, so
/// only a policy for `*` grants it.
pub type Need = (Kind, String, &'static [Action]);

type Compute = dyn Fn(&Request) -> Option<Vec<Need>> + Send + Sync;

/// The permission of a route.
///
/// The name of a resource comes from the path parameter for its kind, such as `{topic}`, or else from the query
/// parameter with that name. A request that has neither needs the permission for all resources of the kind.
#[derive(Clone)]
pub enum Permission {
    /// The route needs no authentication.
    Public,
    /// Every authenticated user may call the route. Its handler shows only the objects that the caller may see.
    AnyUser,
    SuperUser,
    /// One of the actions on the resource of this kind. A permission on the cluster is not enough for the member of a
    /// team, because the answer could have the names of other teams.
    On(Kind, &'static [Action]),
    /// One of the actions on the cluster, for an answer that has only the names in [`crate::Caller::sight`].
    ForTeams(&'static [Action]),
    /// Several such permissions together.
    All(&'static [(Kind, &'static [Action])]),
    /// The permissions depend on the body. The text describes them, and the function returns `None` if the request
    /// requires a super user.
    Computed(&'static str, Arc<Compute>),
}

impl Permission {
    pub fn computed(
        description: &'static str,
        needs: impl Fn(&Request) -> Option<Vec<Need>> + Send + Sync + 'static,
    ) -> Self {
        Self::Computed(description, Arc::new(needs))
    }

    /// Any user may call the route, and its handler checks the permission that the text describes.
    pub fn of_handler(description: &'static str) -> Self {
        Self::computed(description, |_| Some(Vec::new()))
    }

    /// The permission of a list whose clients take it to be complete, as an export does. With `visible=true`, any user
    /// may call the route. Its handler shows only the objects that the caller may see.
    pub fn all_or_visible(kind: Kind) -> Self {
        let description = "List or Get on all objects of this kind; with visible=true, any user";
        Self::computed(description, move |request| match request.query("visible") {
            Some("true") => Some(Vec::new()),
            _ => Some(vec![(kind, String::new(), LIST)]),
        })
    }

    /// Returns all permissions that the request needs, or `None` if it requires a super user.
    pub(crate) fn needs(
        &self,
        request: &Request,
        cluster: &str,
        uses_query: bool,
    ) -> Option<Vec<Need>> {
        let need = |&(kind, any): &(Kind, &'static [Action])| {
            let given = |parameter: &str| match request.param(parameter) {
                "" if uses_query => request.query(parameter).unwrap_or_default().to_owned(),
                name => name.to_owned(),
            };
            (kind, resource(kind, cluster, &given), any)
        };
        match self {
            Self::Public | Self::AnyUser => Some(Vec::new()),
            Self::SuperUser => None,
            Self::On(kind, any) => Some(vec![need(&(*kind, *any))]),
            Self::ForTeams(any) => Some(vec![need(&(Kind::Cluster, *any))]),
            Self::All(all) => Some(all.iter().map(need).collect()),
            Self::Computed(_, needs) => needs(request),
        }
    }

    /// The permission as the OpenAPI document states it. `parameters` are those of the route's path and query.
    pub(crate) fn describe(&self, parameters: &[&str]) -> String {
        let one = |&(kind, any): &(Kind, &[Action])| {
            let placeholder = |parameter: &str| match parameters.contains(&parameter) {
                true => format!("{{{parameter}}}"),
                false => "*".to_owned(),
            };
            let name = resource(kind, "{cluster}", &placeholder);
            let any: Vec<&str> = any.iter().map(|action| action.name()).collect();
            format!("{} on {}", any.join(" or "), Named { kind, name: &name })
        };
        match self {
            Self::Public => "none".to_owned(),
            Self::AnyUser => "any user".to_owned(),
            Self::SuperUser => "super user".to_owned(),
            Self::On(kind, any) => one(&(*kind, *any)),
            Self::ForTeams(any) => one(&(Kind::Cluster, *any)),
            Self::All(all) => all.iter().map(one).collect::<Vec<_>>().join(", and "),
            Self::Computed(description, _) => (*description).to_owned(),
        }
    }
}

impl fmt::Debug for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&[]))
    }
}

/// The name of the resource of this kind. `given` returns the value of a parameter.
fn resource(kind: Kind, cluster: &str, given: &dyn Fn(&str) -> String) -> String {
    match kind {
        Kind::Cluster => cluster.to_owned(),
        Kind::Topic => given("topic"),
        Kind::Group | Kind::GroupAndTopic => given("group"),
        Kind::Bus => given("bus"),
        Kind::Rule => format!("{}/{}", given("bus"), given("rule")),
        Kind::Connection => given("connection"),
        Kind::Destination => given("destination"),
        Kind::Flow | Kind::Function => given("flow"),
        Kind::Mirror => given("mirror"),
        Kind::TransactionalId => given("id"),
    }
}
