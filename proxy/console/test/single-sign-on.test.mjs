// Single sign-on with a real provider, in a cluster of separate processes with several proxies.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { connect, newFolder } from "./harness/cluster.mjs";
import { ADMIN, freePort, open, startCluster, startProcess, until } from "./harness/index.mjs";
import { newKey, newProvider } from "./harness/provider.mjs";

const SHOP = "cn=Shop team,dc=example";
const provider = await newProvider({
  ann: ["staff", SHOP],
  bob: ["staff"],
  cy: ["guests"],
  dan: [SHOP],
  root: ["platform"],
  robot: [SHOP],
});
const MEMBERS = { accessKey: "cluster", secretKey: "cluster-secret" };

async function start(words, keys) {
  const all = {
    httpPort: "off",
    "auth.enabled": true,
    innerClientAuthenticationCredentials: JSON.stringify(MEMBERS),
    ...keys,
  };
  const server = startProcess([
    "server",
    ...words,
    ...Object.entries(all).map(([key, value]) => `--set=${key}=${value}`),
  ]);
  return { ...server, address: await server.line(new RegExp(`${words[0]}(?: is)? ready.*?(127\\.0\\.0\\.1:\\d+)`)) };
}

const namesrvAddr = (await start(["nameserver", "--data", newFolder()], { listenPort: 0 })).address;
async function brokerKeys(brokerName) {
  // A broker also listens two ports below its own.
  const [, haListenPort, listenPort] = [await freePort(), await freePort(), await freePort()];
  const initAuthenticationUser = JSON.stringify({ username: ADMIN.user, password: ADMIN.password });
  const store = { storePathRootDir: newFolder(), mappedFileSizeCommitLog: 64 << 20 };
  return {
    namesrvAddr,
    brokerName,
    brokerIP1: "127.0.0.1",
    listenPort,
    haListenPort,
    initAuthenticationUser,
    ...store,
  };
}
const firstKeys = await brokerKeys("broker-a");
let broker = await start(["broker"], firstKeys);

async function startProxy(keys) {
  const server = await start(["proxy"], {
    namesrvAddr,
    grpcServerPort: 0,
    remotingListenPort: 0,
    ...provider.settings,
    ...keys,
  });
  return { ...server, ...(await connect(namesrvAddr, server.address, true)), otherOrigin: provider.issuer };
}

// The proxies start while the provider is down.
const [first, second, brief] = [await startProxy(), await startProxy(), await startProxy({ oidcSessionSeconds: 15 })];
provider.redirects = [first.url, second.url, brief.url];
await provider.start();
await until("the broker", () => first.cli(["user", "role", "grant", "viewer", "--sso-group", "staff"]));
await first.shell(`ferromq user role grant admin --sso-group platform &&
  ferromq user role create shop --base operator --names 'shop-*' --sso-group '${SHOP}' &&
  ferromq topic create shop-orders && ferromq topic create salaries`);

const bearer = (token) => ({ authorization: `Bearer ${token}` });
const basic = ({ accessKey, secretKey }) => ({ authorization: `Basic ${btoa(`${accessKey}:${secretKey}`)}` });
const topics = async (proxy, headers) =>
  (await proxy.api("GET", "/v1/topics", undefined, headers)).items.map(({ name }) => name);
const keysOf = (token, proxy = first) => proxy.api("POST", "/v1/credentials", undefined, bearer(token));
const refused = (request, pattern) => until(`${pattern}`, () => assert.rejects(request, pattern).then(() => true));

/** Runs a program with a key pair, and returns its output. */
async function run({ accessKey, secretKey }, words, { program, env } = {}) {
  const keys = { NAMESRV_ADDR: namesrvAddr, FERROMQ_ACCESS_KEY: accessKey, FERROMQ_SECRET_KEY: secretKey };
  const running = startProcess(words, { program, env: { ...env, ...keys } });
  assert.equal((await once(running.child, "close"))[0], 0, running.output());
  return running.output();
}

async function enterAccount({ page }, name) {
  await page.getByLabel("Account").fill(name);
  await page.keyboard.press("Enter");
}

async function signIn(tab, name) {
  await tab.control("Sign in with single sign-on").click();
  if (name) await enterAccount(tab, name);
}

test("a shared link opens after the sign-in, at every proxy, until the person signs out", async (t) => {
  const tab = await open(t, first, "#/topics?q=sal");
  await tab.see("Sign in with single sign-on");
  await tab.audit("single-sign-on");
  await signIn(tab, "ann");
  await tab.see("salaries");
  assert.equal(tab.page.url(), `${first.url}#/topics?q=sal`);
  await tab.picture("single-sign-on-person");
  const { value, httpOnly } = (await tab.page.context().cookies()).find(({ name }) => name === "ferromq");
  const cookie = { authorization: "", cookie: `ferromq=${value}`, "x-ferromq": "console" };
  const { user, roles } = await second.api("GET", "/v1/sign-in", undefined, cookie);
  assert.deepEqual([httpOnly, user, roles], [true, "sso:ann@example.com", ["shop", "viewer"]]);
  await second.api("PUT", "/v1/topics/shop-new", {}, cookie);
  await second.line(/(user="sso:ann@example.com".*PUT \/v1\/topics\/shop-new.*done)/);
  await assert.rejects(second.api("PUT", "/v1/topics/other", {}, cookie), / 403 /);
  await assert.rejects(second.api("POST", "/v1/credentials", undefined, cookie), / 401 /);

  await tab.click("Sign out");
  await tab.see("Sign in to FerroMQ");
  await tab.page.reload();
  await signIn(tab, "bob");
  await tab.see("bob@example.com");
});

test("another proxy finishes a sign-in, but only once and with its own state", async (t) => {
  const tab = await open(t, first);
  const begin = () => first.api("POST", "/v1/sign-in/browser", { redirectUri: first.url });
  const [own, other] = [await begin(), await begin()];
  await tab.page.goto(own.url);
  const returned = tab.page.waitForRequest(/code=/);
  await enterAccount(tab, "ann");
  await tab.see("This sign-in was not started in this tab.");
  const { code, state } = Object.fromEntries(new URL((await returned).url()).searchParams);
  const finish = ({ verifier }) => second.api("PUT", "/v1/sign-in", { redirectUri: first.url, verifier, code, state });
  await assert.rejects(finish(other), /belongs to another sign-in/);
  await finish(own);
  await assert.rejects(finish(own), /providerRefused/);
});

test("a person without a role sees the reason, and a blocked person loses all access", async (t) => {
  const tab = await open(t, first, "#/topics");
  await signIn(tab, "cy");
  await tab.see(/cy@example.com has no role.*guests/);
  await tab.picture("single-sign-on-no-role");
  await signIn(tab, "dan");
  await tab.see("shop-orders");
  const keys = await keysOf(provider.token("dan"));
  await first.cli(["user", "role", "grant", "blocked", "--user", "sso:dan@example.com"]);
  await assert.rejects(run(keys, ["pub", "shop-orders", "x"]), /is blocked/);
  await refused(() => topics(second, basic(keys)), /is blocked/);
  await refused(() => keysOf(provider.token("dan")), /noRole/);
  await tab.see("Your sign-in has ended.");
  await tab.audit("single-sign-on-ended");
});

test("sign-ins and keys expire, and a disabled account gets no new ones", async (t) => {
  provider.accounts.eve = [SHOP];
  const keys = await keysOf(provider.token("eve"), brief);
  await run(keys, ["pub", "shop-orders", "x"]);
  const tab = await open(t, brief, "#/topics");
  await signIn(tab, "eve");
  await tab.see("Your sign-in has ended.");
  await assert.rejects(topics(first, basic(keys)), /keys have expired/);
  await assert.rejects(run(keys, ["pub", "shop-orders", "x"]), /keys have expired/);
  await assert.rejects(run(keys, ["tools", "admin", "brokerStatus", "-b", broker.address]), /keys have expired/);
  // The provider still has its session, so one click is enough.
  await signIn(tab);
  await tab.gone("Your sign-in has ended.");
  await tab.click("Sign out");
  delete provider.accounts.eve;
  await tab.page.context().clearCookies();
  await signIn(tab, "eve");
  await tab.see("the account is disabled");
});

test("a page keeps its input while another tab renews the sign-in, even after a failure", async (t) => {
  const tab = await open(t, first, "#/topics/shop-orders");
  await signIn(tab, "ann");
  await tab.click("Send message");
  await tab.fill("Tag", "draft");
  await tab.page.context().clearCookies();
  await tab.see("Your sign-in has ended.");
  for (const key of ["a", "Space", "Enter", "Escape", "Escape"]) await tab.page.keyboard.press(key);

  const renewal = await tab.opened(() => signIn(tab));
  await enterAccount(renewal, "nobody");
  await renewal.see("the account is disabled");
  assert.equal(await renewal.page.evaluate(() => window.opener), null);
  await signIn(renewal, "ann");
  await until("the other tab to close", () => renewal.page.isClosed());
  await tab.gone("Your sign-in has ended.");
  assert.equal(await tab.page.getByLabel("Tag", { exact: true }).inputValue(), "draft");
});

test("an address has its roles and its block in any letter case, but an id does not", async (t) => {
  const token = provider.token("", { email: "Fay.Lee@Example.com" });
  const check = () => first.json(["user", "check", "sso:FAY.LEE@example.com", "Topic:salaries", "Sub"]);
  const both = ["--user", "sso:fay.lee@example.com", "--user", "sso:Fay.Lee@example.com"];
  await first.cli(["user", "role", "grant", "reader", ...both]);
  const keys = await until("the role", () => keysOf(token));
  assert.deepEqual([keys.user, keys.roles], ["sso:Fay.Lee@Example.com", ["reader"]]);
  assert.equal((await check())[0].allowed, true);

  const ids = await startProxy({ oidcNameClaim: "sub" });
  t.after(() => ids.stop());
  const keysOfId = (sub) => keysOf(provider.token("", { sub }), ids);
  await until("the id", () => keysOfId("fay.lee@example.com"));
  await assert.rejects(keysOfId("FAY.lee@example.com"), /noRole/);

  await first.cli(["user", "role", "grant", "blocked", ...both]);
  await assert.rejects(run(keys, ["topic", "list"]), /is blocked/);
  await refused(() => topics(second, basic(keys)), /is blocked/);
  assert.equal((await check())[0].reason, "disabled");

  // Removing one of two spellings in the console leaves the person blocked.
  const members = async (role) => (await first.api("GET", `/v1/roles/${role}`)).users.filter((it) => /fay/i.test(it));
  const tab = await open(t, first, "#/roles");
  await signIn(tab, "root");
  await tab.click("blocked");
  await tab.fill("Users", "sso:fay.lee@example.com");
  await tab.click("Save");
  await until("the change", async () => (await members("blocked")).length < 2);
  assert.deepEqual(await members("blocked"), ["sso:fay.lee@example.com"]);

  await first.cli(["user", "role", "revoke", "reader", "--user", "sso:FAY.LEE@EXAMPLE.COM"]);
  assert.deepEqual(await members("reader"), []);
});

test("a person whose groups the provider has left out is told so, and passes no denial of a group", async (t) => {
  const tokens = [{ _claim_names: { groups: "src1" } }, { hasgroups: true }].map((it) => provider.token("gil", it));
  for (const token of tokens) await assert.rejects(keysOf(token), /403.*left out the groups of sso:gil@example.com/);
  await assert.rejects(keysOf(provider.token("gil", { _claim_names: { address: "src1" } })), /noRole/);

  await first.cli(["user", "role", "grant", "reader", "--user", "sso:gil@example.com"]);
  const keys = await until("the role", () => keysOf(tokens[0]));
  const policies = [{ resource: "Topic:salaries", actions: ["All"], allow: false }];
  await first.api("PUT", "/v1/roles/interns", { policies, grant: { groups: ["interns"] } });
  t.after(() => first.api("DELETE", "/v1/roles/interns"));
  await assert.rejects(run(keys, ["topic", "list"]), /left out the groups/);
  await refused(() => topics(second, bearer(tokens[1])), /unknownGroups/);
});

test("a bearer token needs the provider's signature, issuer, audience and period", async () => {
  for (const key of provider.keys)
    assert.ok((await topics(first, bearer(provider.token("bob", {}, key)))).includes("salaries"));
  const [now, [key]] = [Date.now() / 1000, provider.keys];
  for (const [claims, header, reason] of [
    [{ exp: now - 61 }, {}, /expired/],
    [{ exp: undefined }, {}, /expired/],
    [{ nbf: now + 600 }, {}, /not valid yet/],
    [{ aud: ["another"] }, {}, /`aud`/],
    [{ iss: `${provider.issuer}/` }, {}, /`iss`/],
    [{ email_verified: false }, {}, /not verified/],
    [{ email: undefined }, {}, /lacks the claim/],
    [{ email: "a\nb" }, {}, /control characters/],
    [{ email: "admin", groups: [] }, {}, /sso:admin has no role/],
    [{}, { alg: "none" }, /algorithm/],
    [{}, { alg: "HS256" }, /algorithm/],
    [{}, { crit: ["b64"] }, /extension/],
    [{}, { key: newKey().key }, /signature/],
  ]) {
    await assert.rejects(topics(first, bearer(provider.token("root", claims, { ...key, ...header }))), reason);
  }
  await assert.rejects(topics(first, bearer("opaque")), /not a signed JSON Web Token/);
  const robot = bearer(await provider.serviceToken());
  assert.ok(!(await topics(second, robot)).includes("salaries"));
  await second.api("PUT", "/v1/groups/shop-robot", {}, robot);
  await second.line(/(user="sso:robot".*shop-robot.*done)/);
  await assert.rejects(
    first.api("POST", "/v1/credentials", undefined, basic(await keysOf(provider.token("ann")))),
    / 401 /,
  );
});

test("the proxies follow a rotation of the provider's keys", async (t) => {
  const old = bearer(await provider.serviceToken());
  for (const proxy of [first, second]) await topics(proxy, old);
  provider.keys = [newKey()];
  await provider.start();
  const tab = await open(t, first, "#/topics");
  await signIn(tab, "ann");
  await tab.see("salaries");
  const fresh = bearer(await provider.serviceToken());
  await until("the new key", () => topics(second, fresh));
  const [before, began] = [provider.keyRequests, Date.now()];
  for (let round = 0; round < 20; round++) await assert.rejects(topics(second, old), /signature/);
  assert.ok(provider.keyRequests - before <= 1 + (Date.now() - began) / 10_000);
});

test("during an outage of the provider, sessions, tokens and passwords still work", async (t) => {
  const tab = await open(t, first, "#/topics");
  await signIn(tab, "ann");
  await tab.see("salaries");
  const token = await provider.serviceToken();
  await provider.stop();
  t.after(() => provider.start());
  await tab.page.reload();
  await tab.see("salaries");
  await assert.rejects(topics(first, bearer(provider.token("ann", {}, newKey()))), /signature/);
  await run(await keysOf(token), ["pub", "shop-orders", "x"]);
  await assert.rejects(first.cli(["context", "login", "--print"]), /identity provider is not available/);

  await tab.click("Sign out");
  await signIn(tab);
  await tab.see("The identity provider is not available");
  await tab.click("Sign in with a password");
  await tab.signIn(ADMIN);
  const late = await startProxy();
  await assert.rejects(topics(late, bearer(token)), / 503 /);
  await provider.start();
  await topics(late, bearer(token));
  await late.stop();
});

test("a standalone server verifies the certificate of the provider", async () => {
  const [key, cert] = ["key", "cert"].map((name) => `${newFolder()}/${name}.pem`);
  const request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost";
  execFileSync(
    "openssl",
    [...request.split(" "), "-addext", "basicConstraints=CA:FALSE", "-keyout", key, "-out", cert],
    { stdio: "pipe" },
  );
  const secure = await newProvider({}, { key: readFileSync(key), cert: readFileSync(cert) });
  await secure.start();
  const token = secure.token("ann", { realm: { roles: ["staff"] } });
  const proxy = { ...secure.settings, oidcTrustCertPath: cert, oidcGroupsClaim: "realm.roles" };
  const [trusting, doubting] = [await startCluster({ auth: true, proxy }), await startProxy(secure.settings)];
  await trusting.cli(["user", "role", "grant", "viewer", "--sso-group", "staff"]);
  await trusting.cli(["context", "login", "--dry-run", "--token-file", "-"], token);
  // The context still has the keys of the super user.
  await trusting.cli(["user", "role", "grant", "viewer", "--sso-group", "guests"]);
  await trusting.cli(["context", "login", "--yes", "--token-file", "-"], token);
  assert.match(await trusting.cli(["user", "role", "list"]), /staff/);
  await assert.rejects(keysOf(token, doubting), /certificate/);
  await assert.rejects(topics(first, basic(await keysOf(token, trusting))), / 401 /);
  await assert.rejects(startCluster({ proxy }), /oidcIssuer requires auth.enabled=true/);
  await Promise.all([trusting.stop(), doubting.stop(), secure.stop()]);
});

test("ferromq context login saves keys, and the broker's audit log names the person", async (t) => {
  await assert.rejects(first.cli(["context", "login"]), /replace the saved secret key/);
  const person = await connect(namesrvAddr, second.address);
  const login = startProcess(["context", "login"], { env: person.env });
  const tab = await open(t, first);
  const { deviceCode } = await first.api("POST", "/v1/sign-in/device");
  await assert.rejects(second.api("POST", "/v1/credentials", { deviceCode }), / 409 /);
  await tab.page.goto(await login.line(/open (\S+) in a browser/));
  await tab.control("Confirm").click();
  await enterAccount(tab, "ann");
  await login.line(/(signed in as sso:ann@example.com .* roles: shop, viewer)/);
  await person.cli(["topic", "create", "shop-by-ann"]);
  await broker.line(/(user="sso:ann@example.com".*topic=shop-by-ann.*done)/);
  await until("the change", async () => {
    const { items } = await first.api("GET", "/v1/changes");
    return items.some(({ user, object }) => user === "sso:ann@example.com" && object.includes("shop-by-ann"));
  });
  assert.deepEqual(provider.namedTwice, []);
  await person.cli(["context", "logout"]);
  await assert.rejects(person.cli(["topic", "list"]), /not signed/);
});

test("official clients and mqadmin work with a temporary pair", { timeout: 600_000 }, async () => {
  const clients = fileURLToPath(new URL("../../../integration-tests/clients", import.meta.url));
  const keys = await keysOf(await provider.serviceToken());
  for (const [index, words] of [
    `java-exchange 4.9.8 ${namesrvAddr} --producer shop --pull`,
    `java-exchange 5.5.0 ${second.address} --producer shop --pull`,
    `java5-exchange 5.2.0 --endpoints ${second.address} --simple`,
  ].entries()) {
    const groups = [`shop-pull${index}`, `shop-push${index}`];
    for (const group of groups) await run(keys, ["group", "create", group]);
    const all = `${words} ${groups.join(" --push ")} --topic shop-orders --send a --tags a`;
    await run(keys, all.split(" "), { program: `${clients}/run`, env: process.env });
  }

  await run(keys, ["build"], { program: `${clients}/mqadmin/run`, env: process.env });
  const mqadmin = (pair, words) => {
    const home = newFolder();
    mkdirSync(`${home}/conf`);
    writeFileSync(`${home}/conf/tools.yml`, `accessKey: ${pair.accessKey}\nsecretKey: ${pair.secretKey}\n`);
    const java = [
      "-XX:+UseSerialGC",
      "-XX:TieredStopAtLevel=1",
      `-Duser.home=${home}`,
      "-cp",
      `${clients}/target/mqadmin/lib/*`,
    ];
    const command = `org.apache.rocketmq.tools.command.MQAdminStartup ${words} -n ${namesrvAddr} -c DefaultCluster`;
    return run(pair, [...java, ...command.split(" ")], { program: "java", env: { ROCKETMQ_HOME: home } });
  };
  assert.match(await mqadmin(keys, "updateTopic -t shop-by-mqadmin"), /success/);
  assert.match(await mqadmin(keys, "updateTopic -t salaries"), /sso:robot has no permission/);
  await first.shell("echo secret | ferromq user create app && ferromq user role grant shop --user app");
  const root = await keysOf(provider.token("root"));
  for (const words of [
    "updateUser -u app -p changed",
    "createAcl -s User:app -r Topic:a -a Pub -d Allow",
    "deleteAcl -s User:app",
  ]) {
    assert.match(await mqadmin(root, words), /success/);
  }
  assert.match(await mqadmin(root, "listUser"), /app +.*Normal/);
  const app = { accessKey: "app", secretKey: "changed" };
  await run(app, ["pub", "shop-orders", "x"]);
  assert.ok((await topics(second, basic(app))).includes("shop-orders"));
});

test("roles survive a crash and reach a new broker group, and a revocation ends issued keys", async () => {
  const [roles, keys] = [await first.json(["user", "role", "list"]), await keysOf(provider.token("robot"))];
  await broker.stop();
  broker = await start(["broker"], firstKeys);
  assert.deepEqual(await until("the restart", () => first.json(["user", "role", "list"])), roles);
  const added = await start(["broker"], await brokerKeys("broker-b"));
  const status = () => run(keys, ["tools", "admin", "brokerStatus", "-b", added.address]);
  await status();
  await first.cli(["user", "role", "revoke", "shop", "--sso-group", SHOP]);
  await assert.rejects(status, /has no role/);
  await refused(() => topics(second, basic(keys)), /has no role/);
});
