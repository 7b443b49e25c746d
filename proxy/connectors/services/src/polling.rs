//! The source `http`, which polls a URL and follows its pages.

mod page;
mod position;
mod request;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use connector::{
    Answer, CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Context, Finding, HTTP_CREDENTIALS, Outlet,
    Parameter, Reading, Settings, Source, SourceConnector, SourceError, SourceSetup, ValueKind,
    check_header_name, check_header_value, check_url,
};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use json::path::Path;
use remoting::clock;

use self::page::{Layout, Page};
use self::position::{PAGES_REMEMBERED, Position};
use self::request::Requests;
use crate::text;

pub const SOURCE: SourceConnector = SourceConnector {
    name: "http",
    title: "HTTP polling",
    help: "Requests a URL periodically, and emits the new or changed items of the response.",
    page: "connectors/http-polling.md",
    promise: "at least once",
    parameters: PARAMETERS,
    identifying: &["url", "cursor", "cursorParameter"],
    credentials: HTTP_CREDENTIALS,
    check,
    open,
};

const PARAMETERS: &[Parameter] = &[
    Parameter::setting("url", ValueKind::Text, "The URL of the first page.")
        .required()
        .checked(|url| match url.split('/').nth(2).is_some_and(|host| host.contains('@')) {
            true => Err("must not contain a user or a password; put them into a connection".to_owned()),
            false => check_url(url),
        })
        .with_example("https://api.example.com/orders"),
    Parameter::setting("interval", ValueKind::Duration(100, 86_400_000), "The pause between two polls.")
        .with_default("1m"),
    Parameter::setting("body", ValueKind::LongText, "A JSON body. With it, the method is POST instead of GET."),
    Parameter::setting("header.NAME", ValueKind::Text, "A request header.")
        .name_checked(check_header_name)
        .checked(check_header_value),
    path("items", "The path of the array of items in a JSON response. Without it, the response is one item.")
        .with_example("$.orders"),
    Parameter::setting(
        "omitsEmpty",
        ValueKind::Boolean,
        "Whether the API leaves out `items` in an empty page. Otherwise, the flow waits at such a page rather than skip it.",
    )
    .with_default("false"),
    path("id", "The path of the event's id in an item. Without it, the id is a hash of the item."),
    path("cursor", "The path of the cursor in a response, such as `$.next` or `$.orders[-1].id`."),
    Parameter::setting("cursorParameter", ValueKind::Text, "The query parameter that takes the cursor."),
    Parameter::setting(
        "next",
        ValueKind::Text,
        "Instead of `cursor`: the path of the next page's URL in a response, or `link` for the header `Link`.",
    )
    .checked(|next| if next == "link" { Ok(()) } else { check_path(next) }),
    Parameter::setting(
        "pagesMax",
        ValueKind::Integer(1, 100_000),
        "The maximum number of requests in one poll. The next poll continues with the remaining pages.",
    )
    .with_default("1000"),
    Parameter::setting("responseBytesMax", ValueKind::Integer(1, 64 << 20), "The size limit of a response.")
        .with_default("8388608"),
    Parameter::setting("timeout", ValueKind::Duration(100, 300_000), "The time limit of a request.")
        .with_default("30s"),
];

/// A longer `Retry-After` is shortened to this time.
const RETRY_AFTER_MS_MAX: i64 = 3_600_000;

#[derive(Debug)]
struct Poller {
    requests: Requests,
    layout: Layout,
    interval: Duration,
    pages_max: i64,
    /// No request is sent before this time. It outlives a failed `read`, so an error does not speed up the polling.
    due_ms: AtomicI64,
}

impl Source for Poller {
    fn read(&self, reading: Reading, mut outlet: Outlet) -> BoxFuture<'_, SourceError> {
        Box::pin(async move {
            let mut position = match Position::parse(reading.position.as_deref()) {
                Ok(position) => position,
                Err(error) => return error,
            };
            let mut visited = HashSet::new();
            loop {
                let pause_ms = self.due_ms.load(Ordering::Relaxed) - clock::now_ms();
                tokio::time::sleep(Duration::from_millis(pause_ms.max(0).unsigned_abs())).await;
                if let Err(error) =
                    self.poll(&mut position, &mut visited, &reading, &mut outlet).await
                {
                    return error;
                }
                self.pause(self.interval.as_millis() as i64);
            }
        })
    }

    fn check(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(async {
            match self.first_page().await {
                Err(error) => vec![Finding::error(error)],
                Ok(page) if page.lacks_items && !self.layout.omits_empty => {
                    vec![Finding::warning("the response has no value at the path `items`")]
                }
                Ok(page) => {
                    let reason = page.items.into_iter().find_map(|item| item.problem);
                    reason.map(Finding::warning).into_iter().collect()
                }
            }
        })
    }

    fn sample(&self, count: usize) -> BoxFuture<'_, Result<Vec<Event>, SourceError>> {
        Box::pin(async move {
            let page = self.first_page().await?;
            Ok(page.items.iter().take(count).map(|item| self.layout.event(&page, item)).collect())
        })
    }

    fn describe(&self, position: &str) -> String {
        // The query of a link may be signed, so it is not shown.
        match Position::parse(Some(position)) {
            Ok(Position { cursor: Some(cursor), .. }) => format!("cursor {cursor:?}"),
            Ok(Position { link: Some(_), .. }) => "a later page".to_owned(),
            _ => "the first page".to_owned(),
        }
    }
}

impl Poller {
    /// Reads pages until there is no further one, or `pagesMax` is reached.
    async fn poll(
        &self,
        position: &mut Position,
        visited: &mut HashSet<String>,
        reading: &Reading,
        outlet: &mut Outlet,
    ) -> Result<(), SourceError> {
        for _ in 0..self.pages_max {
            // A page can get a link to another one while its body, and so its validator, stay the same.
            position.condition.take_if(|_| self.layout.follows_header);
            let (url, answer) = self.requests.fetch(position).await?;
            if visited.len() >= 100 * PAGES_REMEMBERED {
                visited.clear();
            }
            visited.insert(text::hash(url.as_str().as_bytes()));
            let is_gone = matches!(answer.status, 400 | 404 | 410);
            // A signed link gets the status 403 when it has expired.
            let has_dead_link = position.link.is_some() && (is_gone || answer.status == 403);
            if has_dead_link || (is_gone && position.cursor.is_some() && reading.skips_gaps) {
                position.restart();
                outlet.send(Chunk { position: position.text(), ..Chunk::default() }).await;
                return Err(self.failure(&answer, "; reading continues at the first page"));
            }
            let mut chunk = Chunk::default();
            let mut has_more = false;
            if answer.status != 304 {
                let hint = "; if the cursor has expired, reset the flow or set `onGap: skip`";
                let hint = if is_gone && position.cursor.is_some() { hint } else { "" };
                let page = self.page(&url, &answer, hint)?;
                self.layout.check_items(&page, position.cursor.as_deref()).map_err(SourceError)?;
                chunk = self.emit(&page, position, outlet).await;
                has_more = position.advance(&page, &answer.headers);
            }
            let next = self.requests.url(position)?;
            let is_loop = has_more && visited.contains(&text::hash(next.as_str().as_bytes()));
            if is_loop && position.link.is_some() {
                position.restart();
            }
            outlet.send(Chunk { position: position.text(), is_at_end: !has_more, ..chunk }).await;
            if is_loop {
                self.pause(self.interval.as_millis() as i64);
                return Err(SourceError::new("the pages form a loop; check `next` or `cursor`"));
            }
            if !has_more {
                visited.clear();
                break;
            }
        }
        Ok(())
    }

    /// Sends the new items of a page in chunks, except for the last chunk, which it returns.
    async fn emit(&self, page: &Page, position: &mut Position, outlet: &mut Outlet) -> Chunk {
        let mut partial = position.clone();
        let mut chunk = Chunk::default();
        let mut bytes = 0;
        for at in position.new_items(page) {
            let item = &page.items[at];
            if bytes >= CHUNK_BYTES_MAX
                || chunk.events.len() + chunk.rejected.len() >= CHUNK_EVENTS_MAX
            {
                partial.partial = Some((page.digest, at));
                outlet.send(Chunk { position: partial.text(), ..std::mem::take(&mut chunk) }).await;
                bytes = 0;
            }
            partial.items.add_earlier(item.fingerprint);
            bytes += item.data.len();
            let event = self.layout.event(page, item);
            match &item.problem {
                None => chunk.events.push(event),
                Some(problem) => chunk.rejected.push((event, problem.clone())),
            }
        }
        chunk
    }

    async fn first_page(&self) -> Result<Page, SourceError> {
        let (url, answer) = self.requests.fetch(&Position::default()).await?;
        self.page(&url, &answer, "")
    }

    fn page(&self, url: &reqwest::Url, answer: &Answer, hint: &str) -> Result<Page, SourceError> {
        if !(200..300).contains(&answer.status) {
            return Err(self.failure(answer, hint));
        }
        let mut page = self.layout.page(answer).map_err(SourceError)?;
        page.link =
            page.link.take().map(|link| self.requests.resolve(url, &link)).transpose()?.flatten();
        Ok(page)
    }

    fn failure(&self, answer: &Answer, hint: &str) -> SourceError {
        if let Some(pause_ms) = answer.retry_after_ms() {
            self.pause(pause_ms.min(RETRY_AFTER_MS_MAX));
        }
        let hint =
            if (300..400).contains(&answer.status) { "; redirects are not followed" } else { hint };
        let body = self.requests.quote(&String::from_utf8_lossy(&answer.body));
        SourceError(format!("the server answered with status {}{hint}: {body}", answer.status))
    }

    fn pause(&self, pause_ms: i64) {
        self.due_ms.store(clock::now_ms() + pause_ms, Ordering::Relaxed);
    }
}

fn open(setup: SourceSetup, context: Arc<Context>) -> Result<Box<dyn Source>, Invalid> {
    let requests = Requests::new(&setup, context)?;
    Ok(Box::new(Poller {
        layout: Layout::new(&setup.settings, requests.source())?,
        requests,
        interval: setup.settings.duration("interval").unwrap_or_default(),
        pages_max: setup.settings.integer("pagesMax").unwrap_or(1),
        due_ms: AtomicI64::new(0),
    }))
}

fn check(settings: &Settings) -> Result<(), Invalid> {
    let has = |key| settings.text(key).is_some();
    if has("cursor") != has("cursorParameter") {
        return Err(Invalid::new(
            "config.cursor",
            "set both `cursor` and `cursorParameter`, or neither",
        ));
    }
    if has("cursor") && has("next") {
        return Err(Invalid::new("config.next", "cannot be combined with `cursor`"));
    }
    Ok(())
}

const fn path(name: &'static str, help: &'static str) -> Parameter {
    Parameter::setting(name, ValueKind::Text, help).checked(check_path)
}

fn check_path(path: &str) -> Result<(), String> {
    Path::parse(path).map(drop).map_err(|error| error.to_string())
}
