//! Conditional changes: a change applies to the state that its caller has seen, or it fails with status 412.
//!
//! A read or a dry run answers with a version in `ETag`, and a change names that version in `If-Match`. The first part
//! of a version is a hash of the object. A dry run adds one part for each effect that it reports. A change compares only
//! the parts that it was given, so the version of a read is valid for every change of the object.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::fnv;
use remoting::http::header::ETAG;
use remoting::http::{Method, Reply, Request, StatusCode};
use serde::Serialize;

use crate::error::{Error, Result};
use crate::owners::Owners;
use crate::route::{Effect, IF_MATCH, IF_NONE_MATCH, Input, Route, Versioning};

/// Limit (HTTP API): Parts of a version in `If-Match`.
const PARTS_MAX: usize = 8;

/// Brokers compare no versions, so a proxy makes the conditional changes of one of their objects in turn.
static TURNS: [tokio::sync::Mutex<()>; 64] = [const { tokio::sync::Mutex::const_new(()) }; 64];

tokio::task_local! {
    static COMPARISON: Arc<Mutex<Comparison>>;
}

/// The state that a request expects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Expectation {
    #[default]
    Any,
    Absent,
    Present,
    Version(Vec<String>),
}

/// The comparison of one request's expectation with the state that its handler finds.
#[derive(Debug, Default)]
struct Comparison {
    expectation: Expectation,
    /// The answer has a version.
    is_read: bool,
    kind: &'static str,
    name: String,
    /// The parts of the current version that have been compared.
    parts: Vec<String>,
    /// The key and the revision of the object's record, until the request has written it.
    record: Option<(String, Option<i64>)>,
}

/// Whether the request asks for a version or names one. Otherwise its handler need not read the object for [`check`].
pub fn is_needed() -> bool {
    let is_needed = |it: &Comparison| it.is_read || it.expectation != Expectation::Any;
    COMPARISON.try_with(|it| is_needed(&it.lock())).unwrap_or(false)
}

/// Fails unless the object, which is `None` if it does not exist, is as the request expects. `state` must have no secret.
///
/// The handler of a [versioned](Route::versioned) route calls this after its permission checks, and before any change.
pub fn check(kind: &'static str, name: &str, state: Option<impl Serialize>) -> Result<()> {
    compare(|it| it.object(kind, name, state.is_some(), hash(&(kind, &state))))
}

/// Fails unless an effect of the change is the one that its dry run had. It does nothing before [`check`].
pub fn check_effect(effect: impl Serialize) -> Result<()> {
    compare(|it| it.effect(hash(&effect)))
}

/// [`check`] and [`check_effect`] for an action that does not depend on the settings of its object.
pub fn check_action(kind: &'static str, name: &str, effect: impl Serialize) -> Result<()> {
    check(kind, name, Some("action"))?;
    check_effect(effect)
}

/// Like [`check`], for a record of the configuration store. [`check_write`] repeats the comparison when it is written.
pub fn check_record(
    kind: &'static str,
    name: &str,
    key: &str,
    revision: Option<i64>,
) -> Result<()> {
    check(kind, name, revision)?;
    compare(|it| {
        it.record = (it.expectation != Expectation::Any).then(|| (key.to_owned(), revision));
        Ok(())
    })
}

/// Fails if a write would replace another revision than the one that [`check_record`] has accepted.
pub fn check_write(key: &str, revision: Option<i64>) -> Result<()> {
    compare(|it| it.write(key, revision))
}

/// Ends the comparisons for a record that the request has written.
pub fn written(key: &str) {
    let _ = COMPARISON.try_with(|it| it.lock().record.take_if(|(known, _)| known.as_str() == key));
}

/// The error for an object that has changed, or has been deleted, since the caller read it.
pub fn outdated(kind: &str, name: &str, exists: bool) -> Error {
    let (code, message) = match exists {
        true => (
            "changed",
            format!(
                "the {kind} `{name}` has changed since it was read, so nothing was done; read it again"
            ),
        ),
        false => (
            "deleted",
            format!("the {kind} `{name}` has been deleted since it was read, so nothing was done"),
        ),
    };
    failure(code, kind, name, message)
}

fn failure(code: &'static str, kind: &str, name: &str, message: String) -> Error {
    let error = Error::new(StatusCode::PRECONDITION_FAILED, message);
    error.code(code).with("kind", kind).with("name", name)
}

fn compare(step: impl FnOnce(&mut Comparison) -> Result<()>) -> Result<()> {
    COMPARISON.try_with(|it| step(&mut it.lock())).unwrap_or(Ok(()))
}

fn hash(value: &impl Serialize) -> String {
    format!("{:016x}", fnv::hash64(serde_json::to_vec(value).unwrap_or_default()))
}

impl Comparison {
    fn object(&mut self, kind: &'static str, name: &str, exists: bool, part: String) -> Result<()> {
        self.kind = kind;
        name.clone_into(&mut self.name);
        self.parts.clear();
        let is_same = self.add(part);

        match self.expectation {
            Expectation::Absent if exists => {
                let message = format!("the {kind} `{name}` already exists");
                Err(failure("alreadyExists", kind, name, message))
            }
            Expectation::Present if !exists => Err(outdated(kind, name, false)),
            _ if is_same => Ok(()),
            _ => Err(outdated(kind, name, exists)),
        }
    }

    fn effect(&mut self, part: String) -> Result<()> {
        if self.parts.is_empty() || self.add(part) {
            return Ok(());
        }

        let kind = self.kind;
        let name = &self.name;
        let message = format!(
            "the effect on the {kind} `{name}` has changed since the dry run, so nothing was done; repeat the dry run"
        );
        Err(failure("effectChanged", kind, name, message))
    }

    fn write(&mut self, key: &str, revision: Option<i64>) -> Result<()> {
        let is_overtaken = |(known, seen): &(String, Option<i64>)| {
            // An object that exists without a record has a negative revision.
            known == key && seen.filter(|seen| *seen >= 0) != revision
        };
        if !self.record.as_ref().is_some_and(is_overtaken) {
            return Ok(());
        }

        let name = self.name.clone();
        self.object(self.kind, &name, revision.is_some(), hash(&(self.kind, revision)))
    }

    /// Adds a part of the current version. Returns false if the request expects another one in its place.
    fn add(&mut self, part: String) -> bool {
        let expected = match &self.expectation {
            Expectation::Version(parts) => parts.get(self.parts.len()),
            _ => None,
        };
        let is_same = expected.is_none_or(|expected| *expected == part);
        self.parts.push(part);
        is_same
    }
}

impl Expectation {
    fn parse(if_match: Option<&str>, if_none_match: Option<&str>) -> Result<Self> {
        match (if_match.map(str::trim), if_none_match.map(str::trim)) {
            (None, None) => Ok(Self::Any),
            (None, Some("*")) => Ok(Self::Absent),
            (Some("*"), None) => Ok(Self::Present),
            (Some(tag), None) => Self::of_tag(tag),
            (_, Some(_)) => Err(Error::invalid(
                "`If-None-Match` must be `*`, and cannot be combined with `If-Match`",
            )),
        }
    }

    fn of_tag(tag: &str) -> Result<Self> {
        // A reverse proxy that compresses an answer marks its tag as weak.
        let parts = tag.trim_start_matches("W/").trim_matches('"').split('.');
        let parts = Vec::from_iter(parts.take(PARTS_MAX + 1).map(str::to_owned));
        if parts.len() > PARTS_MAX || parts.iter().any(|it| it.is_empty() || it.contains(',')) {
            return Err(Error::invalid(
                "`If-Match` must be `*`, or the `ETag` of one read or one dry run",
            ));
        }
        Ok(Self::Version(parts))
    }

    fn of(request: &Request) -> Result<Self> {
        // A value that is not text must be refused, and not be taken for a missing header.
        let header = |name: &str| Some(request.headers.get(name)?.to_str().unwrap_or_default());
        match request.method == Method::GET {
            true => Ok(Self::Any),
            false => Self::parse(header(IF_MATCH), header(IF_NONE_MATCH)),
        }
    }
}

/// Refuses a condition that the route would ignore.
pub(crate) fn check_support(route: &Route, request: &Request) -> Result<()> {
    let ignores =
        route.effect == Effect::Change && route.versioning.is_none() && !route.has_foreign_query();
    if ignores && Expectation::of(request)? != Expectation::Any {
        return Err(Error::invalid(
            "this route compares no versions, so nothing was changed; omit `If-Match` and `If-None-Match`",
        ));
    }
    Ok(())
}

/// Runs the handler of a route with versions. `owners` has the records of the configuration store.
pub(crate) async fn serve(
    route: Arc<Route>,
    owners: Option<Arc<dyn Owners>>,
    input: Input,
) -> Result<Reply> {
    let expectation = Expectation::of(&input.request)?;
    let is_read = input.dry_run || input.request.method == Method::GET;
    let is_conditional = !is_read && expectation != Expectation::Any;
    let comparison = Comparison { expectation, is_read, ..Comparison::default() };
    let comparison = Arc::new(Mutex::new(comparison));

    let handling = async move {
        let mut turn = None;
        match (&route.versioning, owners) {
            (Some(Versioning::Record { kind, path }), Some(owners)) if is_needed() => {
                owners.catch_up().await;
                let name = record_name(path, &input.request);
                let key = format!("{kind}/{name}");
                check_record(kind, &name, &key, owners.revision(&key))?;
            }
            _ if is_conditional => turn = Some(TURNS[turn_of(&input.request)].lock().await),
            _ => {}
        }
        let answer = (route.handler)(input).await;
        drop(turn);
        answer
    };
    let reply = COMPARISON.scope(comparison.clone(), handling).await?;

    let version = comparison.lock().parts.join(".");
    Ok(match is_read && !version.is_empty() {
        true => reply.with_header(ETAG, &format!("\"{version}\"")),
        false => reply,
    })
}

/// The values of the parameters in the path of an object, such as `BUS/RULE`.
fn record_name(path: &str, request: &Request) -> String {
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    Vec::from_iter(names.map(|name| request.param(name))).join("/")
}

/// The first parameter of a path names the object.
fn turn_of(request: &Request) -> usize {
    let name = request.params.first().map_or("", |(_, name)| name.as_str());
    fnv::hash32(name.bytes()) as usize % TURNS.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expecting(if_match: Option<&str>, if_none_match: Option<&str>) -> Comparison {
        let expectation = Expectation::parse(if_match, if_none_match).unwrap();
        Comparison { expectation, ..Comparison::default() }
    }

    #[test]
    fn a_change_compares_the_parts_that_it_was_given() {
        for (if_match, if_none_match, exists, code) in [
            (None, None, true, None),
            (Some(r#""a""#), None, true, None),
            (Some(r#"W/"a.b""#), None, true, None),
            (Some("a.x"), None, true, Some("effectChanged")),
            (Some("x.b"), None, true, Some("changed")),
            (Some("x"), None, false, Some("deleted")),
            (Some("*"), None, true, None),
            (Some("*"), None, false, Some("deleted")),
            (None, Some("*"), false, None),
            (None, Some("*"), true, Some("alreadyExists")),
        ] {
            let mut comparison = expecting(if_match, if_none_match);
            let object = comparison.object("topic", "orders", exists, "a".to_owned());
            let outcome = object.and_then(|()| comparison.effect("b".to_owned()));
            assert_eq!(outcome.err().map(|it| it.code), code, "{if_match:?} {if_none_match:?}");
        }
    }

    #[test]
    fn a_record_that_changes_after_the_check_is_not_written() {
        let mut comparison = expecting(Some(&hash(&("rule", Some(7)))), None);
        comparison.kind = "rule";
        comparison.record = Some(("rule/shop/paid".to_owned(), Some(7)));

        assert_eq!(comparison.write("rule/shop/paid", Some(7)), Ok(()));
        assert_eq!(comparison.write("rule/shop/other", Some(8)), Ok(()));
        assert_eq!(comparison.write("rule/shop/paid", Some(8)).unwrap_err().code, "changed");
        assert_eq!(comparison.write("rule/shop/paid", None).unwrap_err().code, "deleted");
    }

    #[test]
    fn an_unclear_condition_is_refused() {
        for (if_match, if_none_match) in [
            (Some(""), None),
            (Some(r#""a", "b""#), None),
            (Some("a.b.c.d.e.f.g.h.i"), None),
            (None, Some(r#""a""#)),
            (Some("*"), Some("*")),
        ] {
            assert!(Expectation::parse(if_match, if_none_match).is_err(), "{if_match:?}");
        }
    }
}
