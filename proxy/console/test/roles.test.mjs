// Roles: their page, their commands, and the limits of the built-in ones.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { connect, newFolder } from "./harness/cluster.mjs";
import { ADMIN, open, startCluster, until } from "./harness/index.mjs";

const MEMBERS = { accessKey: "cluster", secretKey: "CANARY-cluster" };
const cluster = await startCluster({
  auth: true,
  settings: { innerClientAuthenticationCredentials: JSON.stringify(MEMBERS) },
});

/** Creates a user with a role, and returns the ways to call the cluster as this user. */
async function member(user, role) {
  const password = "CANARY-password";
  await cluster.cli(["user", "create", user], password);
  await cluster.cli(["user", "role", "grant", role, "--user", user]);
  const own = await connect(cluster.nameserver, cluster.proxy);
  await own.cli(
    ["context", "create", "test", "-n", own.nameserver, "--proxy", own.proxy, "--access-key", user],
    password,
  );
  const headers = { authorization: `Basic ${btoa(`${user}:${password}`)}` };
  return {
    user,
    password,
    headers,
    cli: (words) => own.cli(words.split(" "), "secret"),
    api: (method, path, body) => own.api(method, path, body, headers),
  };
}

function file(content) {
  const path = `${newFolder()}/file.json`;
  writeFileSync(path, JSON.stringify(content));
  return path;
}

// Every kind of object has the name `pay`, and every body and secret contains CANARY.
const failing = (name, onError) => ({
  name,
  onError,
  source: { type: "rocketmq", config: { topic: "pay", start: "earliest" } },
  steps: [{ js: "export default (event) => { throw new Error(JSON.stringify(event.data)); }" }],
  targets: [{ name: "out", type: "rocketmq", config: { topic: "out" } }],
});
await cluster.cli([
  "apply",
  "-f",
  file({
    topics: [{ name: "pay" }, { name: "out" }],
    groups: [{ name: "pay", retries: 0 }],
    buses: [{ name: "pay" }],
    connections: [{ name: "pay", auth: { type: "bearer", token: "CANARY" } }],
    destinations: [{ name: "pay", url: `http://${cluster.proxy}/CANARY` }],
    rules: [
      {
        bus: "pay",
        name: "pay",
        targets: [{ name: "pay", type: "http", config: { url: `http://${cluster.proxy}/none` } }],
      },
    ],
    flows: [failing("pay", "deadLetter"), failing("pay-stopped", "stop")],
  }),
]);
const event = { specversion: "1.0", id: "pay", source: "pay", type: "pay", data: { card: "CANARY" } };
await cluster.api("POST", "/v1/buses/pay/events", JSON.stringify(event), {
  "content-type": "application/cloudevents+json",
});
await cluster.cli(["pub", "pay", '{"card":"CANARY"}', "--key", "pay"]);
await cluster.cli(["pub", "pay", "CANARY", "--delay", "1h"]);
const [viewer, reader] = [await member("vera", "viewer"), await member("rita", "reader")];

/** Calls every GET route and the POST routes that read, and returns those whose response contains CANARY. */
async function revealing({ headers }) {
  const { paths } = await cluster.api("GET", "/v1/openapi.json");
  const [{ id }] = (await cluster.api("GET", "/v1/topics/pay/messages")).items;
  const [{ name: broker }] = (await cluster.api("GET", "/v1/brokers")).items;
  const value = (name) => ({ id, broker, channel: "bus:pay", user: "vera", role: "viewer" })[name] ?? "pay";
  const requests = Object.entries(paths)
    .filter(([, { get }]) => get)
    .map(([path, { get }]) => {
      const required = (get.parameters ?? []).filter((it) => it.in === "query" && (it.required || it.name === "type"));
      return [
        `${path.replace(/\{(\w+)\}/g, (_, name) => value(name))}?${required.map(({ name }) => `${name}=${value(name)}`).join("&")}`,
      ];
    });
  const rule = await cluster.api("GET", "/v1/buses/pay/rules/pay");
  requests.push(
    ["/v1/flows/pay-stopped"],
    [`/v1/search?q=${id}`],
    ["/v1/topics/%25DLQ%25pay/messages"],
    ["/v1/topics/rmq_sys_wheel_timer/messages"],
    ...["topic", "bus", "dead_letters"].map((table) => ["/v1/sql", { sql: `SELECT * FROM ${table}('pay')` }]),
    ["/v1/flows/pay/preview", {}],
    ["/v1/flows/pay/check", {}],
    ["/v1/buses/pay/preview", { rule }],
    ["/v1/catalog/validation", { channel: "bus:pay", type: "pay" }],
  );
  const found = [];
  for (const [path, body] of requests) {
    const options = {
      method: body ? "POST" : "GET",
      headers: { ...headers, "content-type": "application/json" },
      body: JSON.stringify(body),
    };
    const response = await fetch(`http://${cluster.proxy}${path}`, options);
    // A tail never ends, so opening it counts.
    const isTail = response.ok && path.includes("/tail");
    if (isTail) await response.body.cancel();
    if (isTail || /CANARY|admin-secret/.test(await response.text())) found.push(path.split("?")[0].replace(id, "ID"));
  }
  return found;
}

test("no route shows a body or a secret to a viewer", async () => {
  await until("dead letters", async () => {
    await cluster.api("POST", "/v1/groups/pay/receive?topic=pay&invisibleMs=10000&waitMs=0");
    return (await viewer.api("GET", "/v1/dead-letters")).items.length === 3;
  });
  await until("the finding", async () => JSON.stringify(await cluster.api("GET", "/v1/findings")).includes("CANARY"));
  const shown = await revealing(reader);
  for (const path of [
    "sql",
    "topics/pay/messages/ID/body",
    "groups/pay/dead-letters",
    "flows/pay/preview",
    "catalog/samples",
    "flows/pay-stopped",
  ]) {
    assert.ok(shown.includes(`/v1/${path}`), `${path} is not among ${shown}`);
  }
  assert.doesNotMatch(shown.join(), /connections|destinations|settings|users/);
  assert.deepEqual(await revealing(viewer), []);
});

test("a viewer sees lag and settings with the command line, and a reader also sees messages", async (t) => {
  for (const words of [
    "status",
    "topic list",
    "topic show pay",
    "group lag pay",
    "group show pay",
    "tools admin getBrokerConfig -c DefaultCluster",
  ]) {
    assert.doesNotMatch(await viewer.cli(words), /CANARY/);
  }
  for (const words of ["message find pay --key pay", "tools admin printMsg -t pay"]) {
    assert.match(await reader.cli(words), /CANARY/);
    assert.doesNotMatch(await viewer.cli(words).catch(({ stdout }) => stdout), /CANARY/);
  }
  for (const words of ["pub pay x", "pub %RETRY%pay x", "topic delete out --yes", "group delete pay --yes"]) {
    await assert.rejects(reader.cli(words), /no permission/, words);
  }
  await assert.rejects(reader.api("POST", "/v1/groups/pay/receive?topic=pay"), / 403 /);
  const tab = await open(t, cluster, "#/", { account: viewer });
  await tab.see("Throughput");
  await tab.picture("viewer-overview");
  await tab.go("#/topics/pay");
  await tab.loaded();
  assert.match(await tab.page.locator(".tabs [aria-current]").innerText(), /Groups/);
  await tab.picture("viewer-topic");
  assert.doesNotMatch(await tab.page.content(), /CANARY/);
  for (const page of ["#/catalog", "#/graph"]) {
    await tab.go(page);
    await tab.see("whose messages you may read");
  }
});

test("the buttons follow Kafka's ACLs", async (t) => {
  const account = await member("kai", "viewer");
  const tab = await open(t, cluster, "#/topics/pay/groups", { account });
  for (const [command, maySend] of [
    ["user allow kai Topic:* --actions KafkaRead", false],
    ["user allow kai Topic:* --actions KafkaWrite", true],
    ["user allow kai Topic:pay --actions Pub", true],
    ["user deny kai Topic:p* --actions KafkaWrite", false],
  ]) {
    await cluster.cli(command.split(" "));
    await tab.page.reload();
    await tab.loaded();
    const isDisabled = (await tab.control("Import").getAttribute("aria-disabled")) === "true";
    assert.equal(!isDisabled, maySend, command);
  }
});

test("a limited role cannot widen itself", async () => {
  await cluster.cli(["user", "role", "create", "team", "--base", "admin", "--names", "team-*"]);
  const [team, operator] = [await member("tom", "team"), await member("olga", "operator")];
  for (const words of [
    "topic create team-a",
    "group create team-a",
    "pub team-a x",
    "group delete team-a --yes",
    "topic delete team-a --yes",
    "event bus create team-bus",
  ]) {
    await team.cli(words);
  }
  for (const user of [team, operator]) {
    for (const words of [
      "user role grant admin --user tom",
      "user role update team --names p*",
      "user allow tom *",
      "user create new",
      "user password rita",
      "topic delete out --yes",
      "pub EVENTBRIDGE_RULES x --key k",
    ]) {
      await assert.rejects(user.cli(words), /no permission/, words);
    }
    for (const path of ["roles/team", "users/tom", "mirrors/team-m"])
      await assert.rejects(user.api("PUT", `/v1/${path}`, {}), / 403 /);
  }
  await assert.rejects(team.api("PUT", "/v1/buses/team-b", { topic: "pay" }), / 403 /);
  await assert.rejects(team.api("PUT", "/v1/flows/team-f", failing("team-f", "stop")), / 403 /);
  assert.deepEqual(await revealing(team), []);

  // The permission to change users does not reach a user who is a super user through a role.
  await (await member("ada", "admin")).cli("user allow olga Cluster:* --actions All");
  await operator.cli("user create helper");
  for (const words of ["user password ada", "user delete ada --yes", "user role grant admin --user olga"])
    await assert.rejects(operator.cli(words), /super user/);
  await assert.rejects(operator.api("PUT", "/v1/users/ada", { password: "taken" }), /superUserRequired/);
});

test("a role is created, changed and deleted in the console", async (t) => {
  const tab = await open(t, cluster, "#/users", { account: ADMIN });
  await tab.click("Roles");
  await tab.click("Create role");
  await tab.fill("Name", "shop");
  await tab.page.getByLabel("Based on").selectOption("operator");
  await tab.fill("Limited to names", "r*");
  await tab.see("also matches the internal names");
  await tab.fill("Limited to names", "shop-*, orders");
  await tab.fill("Users", "vera\nsso:ann@example.com");
  await tab.fill("Provider groups", "cn=Shop team,dc=example");
  await tab.see("+ group cn=Shop team,dc=example");
  await tab.audit("role-create");
  await tab.click("Create");
  await tab.see("The role shop was saved.");
  await tab.see("operator: shop-*, orders");
  await tab.audit("roles");

  await tab.go("#/users/vera?resource=orders");
  await tab.see("This entry of the role shop decides:");
  await tab.audit("user-roles");
  await tab.click("shop");
  await tab.see("Role shop");
  await cluster.cli(["user", "role", "revoke", "shop", "--user", "vera"]);
  await tab.fill("Provider groups", "shop");
  await tab.fill("Limited to names", "");
  await tab.see("+ operator: *");
  await tab.picture("role-edit");
  await cluster.shell(await tab.command());
  const { users, groups, names } = await cluster.api("GET", "/v1/roles/shop");
  assert.deepEqual([users, groups, names], [["sso:ann@example.com"], ["shop"], []]);
  await tab.click("Delete role");
  await tab.see("− group shop");
  await tab.page.locator("dialog[open] input").fill("shop");
  await tab.enter();
  await tab.see("The role shop was deleted.");
});

test("files carry roles to another cluster, and a mirror copies their permissions", async () => {
  const policies = [{ resource: "Topic:pay", actions: ["Sub", "Get"], allow: false }];
  await cluster.cli(["apply", "-f", file({ roles: [{ name: "support", base: "reader", policies }] })]);
  const support = await member("sue", "support");
  await assert.rejects(support.api("GET", "/v1/topics/pay/messages"), / 403 /);
  await assert.rejects(support.api("GET", "/v1/dead-letters/flows/pay"), / 403 /);
  const delayed = "tools admin printMsg -t rmq_sys_wheel_timer";
  assert.match(await reader.cli(delayed), /CANARY/);
  assert.doesNotMatch(await support.cli(delayed).catch(({ stdout }) => stdout), /CANARY/);
  const other = await startCluster({ auth: true, settings: { brokerClusterName: "Other" } });
  for (const name of ["all.yaml", "all.json"]) {
    const path = `${newFolder()}/${name}`;
    await cluster.cli(["export", "--out", path, "--no-events"]);
    assert.match(readFileSync(path, "utf8"), /support/);
    await other.cli(["apply", "-f", path]);
    assert.deepEqual(await other.api("GET", "/v1/roles"), await cluster.api("GET", "/v1/roles"));
    await other.cli(["apply", "--prune", "--yes", "-f", file({ roles: [] })]);
    await assert.rejects(other.api("GET", "/v1/roles/support"), / 404 /);
  }
  const from = { site: "first", nameserver: cluster.nameserver, connection: "first" };
  await other.cli([
    "apply",
    "-f",
    file({
      connections: [{ name: "first", auth: { type: "rocketmq", ...MEMBERS } }],
      mirrors: [{ name: "copy", from, to: { site: "second" }, topics: ["out"], users: ["sue"] }],
    }),
  ]);
  const read = (topic) => other.api("GET", `/v1/topics/${topic}/messages`, undefined, support.headers);
  await until("the copied user", () => read("out"));
  await assert.rejects(read("pay"), / 403 /);
  await cluster.cli(["user", "role", "revoke", "support", "--user", "sue"]);
  await until("the revocation", async () => (await other.api("GET", "/v1/users/sue")).policies.length === 0);
});
