// Serves a fresh build of the page in front of a proxy, so that a change of the page needs no Rust build.
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer, request } from "node:http";
import { extname, join } from "node:path";

export const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; connect-src 'self'; " +
  "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";
const TYPES = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml" };

/** Returns the address of the console: that of the proxy itself, unless CONSOLE_FILES names a build. */
export async function consoleAddress(proxy) {
  const folder = process.env.CONSOLE_FILES;
  if (!folder) return `http://${proxy}/console/`;
  const server = createServer((incoming, outgoing) => {
    const file = incoming.url.match(/^\/console\/([\w.-]*)(\?|$)/);
    if (file) serve(join(folder, file[1] || "index.html"), outgoing);
    else forward(proxy, incoming, outgoing);
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${server.address().port}/console/`;
}

async function serve(path, outgoing) {
  const bytes = await readFile(path).catch(() => undefined);
  const type = TYPES[extname(path)] ?? "application/octet-stream";
  outgoing.writeHead(bytes ? 200 : 404, { "content-type": type, "content-security-policy": POLICY }).end(bytes);
}

function forward(proxy, incoming, outgoing) {
  const { method, headers, url: path } = incoming;
  const upstream = request(`http://${proxy}`, { method, headers, path, agent: false }, (answer) => {
    outgoing.writeHead(answer.statusCode, answer.headers).flushHeaders();
    answer.on("error", () => outgoing.destroy()).pipe(outgoing);
  });
  upstream.on("error", () => outgoing.destroy());
  outgoing.on("close", () => upstream.destroy());
  incoming.pipe(upstream);
}
