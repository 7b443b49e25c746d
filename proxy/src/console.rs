//! Serves the web console. Its files are built by Node, committed in `dist`, and embedded in compressed form.

use std::future::ready;
use std::io::Read as _;

use flate2::read::GzDecoder;
use remoting::http::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, ETAG, LOCATION, REFERRER_POLICY,
    VARY, X_CONTENT_TYPE_OPTIONS,
};
use remoting::http::{Reply, Request, Router, StatusCode};

/// The page may load only its own files, may not be framed, and cannot turn text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'";

static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

struct File {
    name: &'static str,
    /// The value of the `ETag` header.
    tag: &'static str,
    gzip: &'static [u8],
}

/// The routes of the console. Its files hold no data of the cluster, so they need no authentication.
pub(crate) fn routes() -> Router {
    // The address is relative, so that it also works behind a path prefix.
    let redirect = |request| {
        let reply = Reply::empty(StatusCode::FOUND).with_header(LOCATION, "console/");
        ready(registry_refusal(&request).unwrap_or(reply))
    };
    Router::new()
        .get("/", redirect)
        .get("/console", redirect)
        .get("/console/", |request| ready(file("index.html", &request)))
        .get("/console/{*file}", |request| ready(file(request.param("file"), &request)))
}

/// The routes of a proxy whose console is switched off.
pub(crate) fn disabled() -> Router {
    let message = "the console is disabled, because this proxy has enableConsole=false";
    let refuse = move |request| {
        let reply = Reply::error(StatusCode::NOT_FOUND, message);
        ready(registry_refusal(&request).unwrap_or(reply))
    };
    ["/", "/console", "/console/"]
        .into_iter()
        .fold(Router::new(), |all, path| all.get(path, refuse))
}

/// The schema registry also serves its paths without its prefix, but `/` belongs to the console.
fn registry_refusal(request: &Request) -> Option<Reply> {
    let message =
        "this is the path of the console; add `/v1/schema-registry` to the registry's URL";
    let error = serde_json::json!({"error_code": 404, "message": message});
    let is_for_registry = request.header("accept")?.contains("vnd.schemaregistry");
    is_for_registry.then(|| Reply::json(StatusCode::NOT_FOUND, &error))
}

fn file(name: &str, request: &Request) -> Reply {
    let Some(file) = FILES.iter().find(|file| file.name == name) else {
        return Reply::error(StatusCode::NOT_FOUND, format!("the console has no file `{name}`"));
    };
    let reply = if request.header("if-none-match").is_some_and(|tags| tags.contains(file.tag)) {
        Reply::empty(StatusCode::NOT_MODIFIED)
    } else if accepts_gzip(request.header("accept-encoding").unwrap_or_default()) {
        Reply::new(StatusCode::OK, media_type(name), file.gzip)
            .with_header(CONTENT_ENCODING, "gzip")
    } else {
        let mut content = Vec::new();
        GzDecoder::new(file.gzip).read_to_end(&mut content).expect("the build wrote valid gzip");
        Reply::new(StatusCode::OK, media_type(name), content)
    };
    reply
        .with_header(ETAG, file.tag)
        .with_header(CACHE_CONTROL, "no-cache")
        .with_header(VARY, "Accept-Encoding")
        .with_header(CONTENT_SECURITY_POLICY, POLICY)
        .with_header(X_CONTENT_TYPE_OPTIONS, "nosniff")
        .with_header(REFERRER_POLICY, "same-origin")
}

fn accepts_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|entry| {
        let (coding, weight) = entry.split_once(';').unwrap_or((entry, ""));
        let is_refused = weight.trim().strip_prefix("q=").is_some_and(|q| q.parse() == Ok(0.0));
        coding.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use ring::digest::{Context, SHA256};

    fn list(root: &Path, folder: &str, paths: &mut Vec<String>) {
        for entry in fs::read_dir(root.join(folder)).unwrap() {
            let path = format!("{folder}/{}", entry.unwrap().file_name().to_str().unwrap());
            if root.join(&path).is_dir() { list(root, &path, paths) } else { paths.push(path) }
        }
    }

    /// `tools/build.mjs` computes the same hash.
    #[test]
    fn dist_was_built_from_the_current_sources() {
        let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/console"));
        let mut paths = vec!["package-lock.json".to_owned(), "tools/build.mjs".to_owned()];
        list(root, "src", &mut paths);
        paths.sort();
        let mut hash = Context::new(&SHA256);
        for path in paths {
            hash.update(format!("{path}\n").as_bytes());
            hash.update(&fs::read(root.join(path)).unwrap());
        }
        let hash = const_hex::encode(hash.finish());
        let built = fs::read_to_string(root.join("dist/sources.sha256")).unwrap();
        assert_eq!(built.trim(), hash, "run `npm ci && npm run build` in proxy/console");
    }
}
