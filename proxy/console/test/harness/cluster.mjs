// Starts real FerroMQ processes on free ports, and calls them with the command line and over HTTP.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { consoleAddress } from "./files.mjs";

export const ADMIN = { user: "admin", password: "admin-secret-1" };
export const BINARY =
  process.env.FERROMQ ?? fileURLToPath(new URL("../../../../target/debug/ferromq", import.meta.url));
const scratch = mkdtempSync(join(tmpdir(), "ferromq-console-"));
const children = new Set();

// The developer's own contexts and credentials must not reach a test.
const environment = { PATH: process.env.PATH, HOME: scratch, FERROMQ_CONTEXTS: join(scratch, "contexts.toml") };

export function stopAll() {
  for (const child of children) {
    try {
      process.kill(-child.pid, "SIGKILL");
    } catch {
      // The process has already ended.
    }
  }
  children.clear();
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
}
process.on("exit", stopAll);
for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => process.exit(1));

/** Calls `check` until it returns a true value without throwing, and returns that value. */
export async function until(what, check, limitMs = 60_000) {
  const deadline = Date.now() + limitMs;
  for (;;) {
    let cause;
    try {
      const value = await check();
      if (value) return value;
    } catch (error) {
      cause = error;
    }
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${what}`, { cause });
    await pause(100);
  }
}

let nextPort = 12_000 + (process.pid % 900) * 20;

/** Returns a port below the range that the kernel assigns, so that no other socket gets it before the server starts. */
export async function freePort() {
  for (;;) {
    const port = nextPort++;
    const server = createServer().listen(port, "127.0.0.1");
    try {
      await once(server, "listening");
    } catch (error) {
      if (error.code === "EADDRINUSE") continue;
      throw error;
    }
    await new Promise((done) => server.close(done));
    return port;
  }
}

export const newFolder = () => mkdtempSync(join(scratch, "data-"));

/** Starts `ferromq` with the arguments. `line(pattern)` waits for output and returns the pattern's first group. */
export function startProcess(words, { env = {}, program = BINARY } = {}) {
  const child = spawn(program, words, { cwd: newFolder(), env: { ...environment, ...env }, detached: true });
  children.add(child);
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.on("data", (bytes) => {
      output = (output + bytes).slice(-200_000);
    });
  }
  const line = async (pattern) => {
    await until(`${pattern} from ${words[0]}`, () => pattern.test(output) || child.exitCode !== null, 120_000);
    const match = output.match(pattern);
    if (!match) throw new Error(`${words.join(" ")} ended:\n${output}`);
    return match[1];
  };
  const stop = async () => {
    children.delete(child);
    if (child.exitCode !== null || child.signalCode !== null) return;
    process.kill(-child.pid, "SIGKILL");
    await once(child, "exit");
  };
  return { child, line, stop, output: () => output };
}

/**
 * Starts `ferromq server standalone`. `settings` are keys of the broker, and `proxy` are keys of the proxy.
 * With `auth`, access control is on, and `cli` and `api` act as the user ADMIN.
 */
export async function startCluster({ settings = {}, proxy = {}, auth = false, command = "server standalone" } = {}) {
  const account = JSON.stringify({ username: ADMIN.user, password: ADMIN.password });
  const keys = { httpPort: "off", ...(auth && { "auth.enabled": true, initAuthenticationUser: account }), ...settings };
  const variable = (key) => `FERROMQ_PROXY__${key.replace(/[A-Z]/g, "_$&").toUpperCase()}`;
  const env = Object.fromEntries(Object.entries(proxy).map(([key, value]) => [variable(key), String(value)]));
  const ports = ["--nameserver-port", "0", "--broker-port", "0", "--proxy-port", "0"];
  const sets = Object.entries(keys).flatMap(([key, value]) => ["--set", `${key}=${value}`]);
  const server = startProcess([...command.split(" "), ...ports, "--data", newFolder(), ...sets], { env });
  const nameserver = await server.line(/^ {2}nameserver +(\S+)/m);
  return { ...server, ...(await connect(nameserver, await server.line(/^ {2}proxy +(\S+)/m), auth)) };
}

/** Starts `ferromq demo`, the shop with traffic and faults. */
export async function startShop() {
  const shop = await startCluster({ command: "demo" });
  await shop.line(/(The shop is open)/);
  return shop;
}

/**
 * Starts a nameserver with a controller, two replicas of broker-a whose `fileReservedTime` differs, and a proxy.
 * `settings` are further keys of the brokers. `servers` has the processes by their addresses.
 */
export async function startReplicas(settings = {}) {
  const servers = new Map();
  const start = async (words, keys) => {
    const sets = Object.entries({ httpPort: "off", ...keys }).map(([key, value]) => `--set=${key}=${value}`);
    const server = startProcess(["server", ...words, ...sets]);
    const address = await server.line(new RegExp(`${words[0]}(?: is)? ready.*?(127\\.0\\.0\\.1:\\d+)`));
    servers.set(address, server);
    return address;
  };
  const controllerAddr = `127.0.0.1:${await freePort()}`;
  const controller = {
    enableControllerInNamesrv: true,
    controllerDLegerSelfId: "n0",
    controllerDLegerPeers: `n0-${controllerAddr}`,
  };
  const namesrvAddr = await start(["nameserver", "--data", newFolder()], { listenPort: 0, ...controller });
  for (const fileReservedTime of [48, 49]) {
    const ports = {
      listenPort: await freePort(),
      haListenPort: await freePort(),
      brokerIP1: "127.0.0.1",
      brokerIP2: "127.0.0.1",
    };
    const role = { brokerName: "broker-a", brokerRole: "SLAVE", brokerId: -1, enableControllerMode: true };
    const store = { storePathRootDir: newFolder(), mappedFileSizeCommitLog: 64 << 20, fileReservedTime };
    await start(["broker"], { namesrvAddr, controllerAddr, ...ports, ...role, ...store, ...settings });
  }
  const proxy = await start(["proxy"], { namesrvAddr, grpcServerPort: 0, remotingListenPort: 0 });
  return { ...(await connect(namesrvAddr, proxy)), servers };
}

/** Returns the ways to call a running cluster. */
export async function connect(nameserver, proxy, auth = false) {
  const env = { ...environment, FERROMQ_CONTEXTS: join(newFolder(), "contexts.toml") };
  const run = async (program, words, input = "") => {
    const running = promisify(execFile)(program, words, { env, timeout: 60_000, maxBuffer: 1 << 26 });
    running.child.stdin.on("error", () => {}).end(input);
    return (await running).stdout;
  };
  // With a context, no command falls back to the default ports.
  const key = auth ? ["--access-key", ADMIN.user] : [];
  await run(BINARY, ["context", "create", "test", "-n", nameserver, "--proxy", proxy, ...key], ADMIN.password);
  await run(BINARY, ["context", "use", "test"]);
  const basic = auth ? { authorization: `Basic ${btoa(`${ADMIN.user}:${ADMIN.password}`)}` } : {};
  return {
    nameserver,
    proxy,
    env,
    url: await consoleAddress(proxy),
    /** Runs `ferromq` and returns its output: `cli(["pub", "orders"], "one\ntwo\n")`. */
    cli: (words, input) => run(BINARY, words, input),
    /** Runs `ferromq … -o json` and parses its output. */
    json: async (words) => JSON.parse(await run(BINARY, [...words, "-o", "json"])),
    /** Runs a command that the console displayed. */
    shell: (command) => run("sh", ["-c", `ferromq() { "$0" "$@"; }; ${command}`, BINARY]),
    /** Calls the HTTP API. A string or a buffer is sent unchanged, and any other body as JSON. */
    async api(method, path, body, headers = {}) {
      const raw = body === undefined || typeof body === "string" || body instanceof Uint8Array;
      const response = await fetch(`http://${proxy}${path}`, {
        method,
        headers: { ...basic, ...(!raw && { "content-type": "application/json" }), ...headers },
        body: raw ? body : JSON.stringify(body),
      });
      const text = await response.text();
      if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
      return text ? JSON.parse(text) : undefined;
    },
  };
}
