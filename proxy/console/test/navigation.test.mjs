// The menu, the search box, and the pages that join several kinds of objects.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";
import { importSource } from "./harness/source.mjs";

const receiver = createServer((_, response) => response.writeHead(500).end());
await once(receiver.listen(0, "127.0.0.1"), "listening");
after(() => receiver.close().closeAllConnections());
const url = `http://127.0.0.1:${receiver.address().port}/`;

const cluster = await startCluster({ proxy: { consoleLinks: `上海 <b>=${url}console/,Staging=${url}staging/` } });
const { api } = cluster;
await api("PUT", "/v1/buses/acme-shop", { topic: "sales", description: "Orders and refunds" });
await api("PUT", "/v1/connections/acme-key", { auth: { type: "bearer", token: "secret" } });
await api("PUT", "/v1/destinations/acme-hook", { url });
await api("PUT", "/v1/archives/acme-audit", { bus: "acme-shop", retentionDays: 1 });
await api("PUT", "/v1/buses/acme-shop/webhooks/acme-repo", { verify: { type: "github", secret: "a-long-secret" } });
await api("PUT", "/v1/buses/acme-shop/replays/acme-again", { fromMs: 1, untilMs: 2 });
await api("PUT", "/v1/buses/acme-shop/rules/notify", {
  targets: [{ name: "crm", type: "http", connection: "acme-key", config: { url } }],
});
await api("PUT", "/v1/catalog/teams", { name: "acme-team" });
await api("PUT", "/v1/catalog/services", { name: "acme-billing" });
await api("PUT", "/v1/catalog/channels", { channel: "bus:acme-shop", owner: "acme-team" });
await api("PUT", "/v1/catalog/types", { channel: "bus:acme-shop", type: "acme.paid", schema: { type: "object" } });
await cluster.cli(["event", "put", "--bus", "acme-shop", "--type", "acme.paid", '{"id": 1}']);
await api("PUT", "/v1/topics/idle", { queues: 1 });
await cluster.cli(["pub", "clicks", "--tag", "home", "{}"]);

const address = (tab) => decodeURIComponent(new URL(tab.page.url()).hash);
const heading = (tab, name) => tab.page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
const openTab = (tab, name) => tab.click(tab.page.locator(".tabs").getByRole("link", { name }));

test("the address of a channel leads to its topic, and Back leaves it", async (t) => {
  const tab = await open(t, cluster, "#/buses?name=acme-shop");
  await heading(tab, "Buses");
  for (const [channel, topic, title] of [
    ["#/catalog/bus:acme-shop", "#/topics/sales/about", "Topics / sales"],
    ["#/catalog/topic:idle", "#/topics/idle/about", "Topics / idle"],
  ]) {
    await tab.go(channel);
    await heading(tab, title);
    assert.equal(address(tab), topic);
    await tab.back();
    await heading(tab, "Buses");
  }
});

test("the search box finds every kind of object and page, and names a list that failed", async (t) => {
  const tab = await open(t, cluster, "#/nowhere");
  const find = async (text) => {
    await tab.click(/^Name, key or id/);
    await tab.page.getByRole("combobox").last().fill(text);
  };
  const option = (name) => tab.page.getByRole("option", { name });
  for (const [text, result, expected] of [
    ["acme", /^acme-shop Bus$/, "#/buses?name=acme-shop"],
    ["acme", /^acme-audit Archive$/, "#/archives?name=acme-audit"],
    ["acme", /^acme-key Connection$/, "#/connections?name=acme-key"],
    ["acme", /^acme-hook API destination$/, "#/connections?tab=destinations&name=acme-hook"],
    ["acme", /^acme-repo .*Webhook source$/, "#/buses?tab=webhooks&name=acme-shop/acme-repo"],
    ["acme", /^acme-again .*Replay$/, "#/archives?tab=replays&name=acme-shop/acme-again"],
    ["acme", /^acme.paid .*Type$/, "#/catalog/bus:acme-shop/types/acme.paid"],
    ["acme", /^acme-billing Service$/, "#/catalog/services/acme-billing"],
    ["acme", /^acme-team Team$/, "#/catalog/teams/acme-team"],
    ["postgres", /^PostgreSQL Source Connector$/, "#/connectors?name=sources/postgres"],
    ["pipelines", /^Mirrors Pipelines Page$/, "#/mirrors"],
    ["roles", /^Roles Access Page$/, "#/roles"],
    ["replays", /^Replays Archives Page$/, "#/archives?tab=replays"],
  ]) {
    await find(text);
    await option(result).click();
    assert.equal(address(tab), expected);
  }
  await find("acme");
  await option(/^acme-again/).waitFor();
  await tab.audit("search-kinds");
  await tab.page.keyboard.press("Escape");
  await tab.page.route("**/v1/archives?*", (route) => route.fulfill({ status: 503, json: { error: "away" } }));
  await find("no-such-name");
  await tab.see("These kinds of objects could not be searched: Archive.");
  assert.equal(await tab.page.getByText("No name contains").count(), 0);
});

test("the page of a topic has its owner, types, schemas and graph", async (t) => {
  const tab = await open(t, cluster, "#/catalog?tab=channels");
  await tab.click("acme-shop Bus");
  await heading(tab, "Topics / sales");
  await tab.see("owned by acme-team");
  await tab.control("acme.paid").waitFor();
  await tab.audit("topic-about");
  await openTab(tab, "Schemas");
  await tab.control("bus:acme-shop:acme.paid").waitFor();
  await tab.audit("topic-schemas", { english: /^Subject$/ });
  await openTab(tab, "Graph");
  await tab.page.locator('.node[title="rule:acme-shop/notify"]').waitFor();
  await tab.audit("topic-graph");

  await tab.go("#/topics/idle/about");
  await tab.click("Edit the registration");
  await tab.fill("Owner", "acme-team");
  await tab.click("Save");
  await tab.see("owned by acme-team");
  await api("PUT", "/v1/catalog/channels", { channel: "topic:planned", description: "Comes next year." });
  await tab.go("#/catalog/topic:planned");
  await tab.see("The topic planned does not exist.");
  await tab.see("Comes next year.");
});

test("the graph opens with the whole cluster, and a name becomes its focus", async (t) => {
  await until("the traffic", async () => (await api("GET", "/v1/catalog/channels?q=clicks")).total);
  const tab = await open(t, cluster);
  await tab.visit("Pipelines", "Graph");
  const left = async (id) => (await tab.page.locator(`.node[title="${id}"]`).boundingBox()).x;
  assert.equal(await left("topic:clicks"), await left("bus:acme-shop"));
  assert.ok((await left("bus:acme-shop")) < (await left("rule:acme-shop/notify")));
  await tab.audit("graph");
  await tab.fill("Topic, bus or service", "clicks");
  await tab.click("Show");
  await tab.page.locator(".node[aria-current]", { hasText: "clicks" }).waitFor();
  assert.equal(await tab.page.locator('.node[title="bus:acme-shop"]').count(), 0);
});

test("a bus has figures, and a connector names its users and starts a flow", async (t) => {
  const tab = await open(t, cluster);
  await tab.visit("Pipelines", "Buses");
  await tab.page.getByRole("row", { name: /^acme-shop sales Orders and refunds .*\/s .*\/s .*\/s 1 1$/ }).waitFor();
  await tab.click("acme-shop");
  await tab.audit("buses");
  await tab.visit("Pipelines", "Connectors");
  await tab.click(tab.page.getByRole("row", { name: /^HTTP Target .* 1$/ }).getByRole("link"));
  await tab.control("notify").waitFor();
  await tab.click(tab.page.getByRole("row", { name: /^PostgreSQL Source/ }).getByRole("link"));
  await tab.see("Exactly once");
  await tab.audit("connectors");
  await tab.click("New flow");
  await tab.page.getByRole("button", { name: "PostgreSQL", pressed: true }).waitFor();
});

test("the side bar links to the consoles of other clusters", async (t) => {
  const tab = await open(t, cluster, "#/topics");
  await tab.click("Other clusters");
  assert.equal(await tab.control("上海 <b>").getAttribute("href"), `${url}console/`);
  await tab.audit("other-clusters");
});

test("a change through the API is one row, and a similar change through another client is another", async (t) => {
  const tab = await open(t, cluster, "#/changes?q=idle");
  await tab.page.locator("tr", { hasText: /PUT \/v1\/topics\/idle.*Requests to brokers \(1\)/ }).waitFor();
  assert.equal(await tab.page.getByRole("row", { name: "Topic saved" }).count(), 1);
  await tab.go("#/changes");
  await tab.audit("changes");

  const { fold } = await importSource("changes/fold.ts");
  const change = (time, operation, object = "") => ({ time, operation, object, outcome: "done", servers: [] });
  const rows = fold([
    change(9000, "UpdateTopic", "topic=a|b"),
    change(30, "DeleteTopic", "topic=a|b"),
    change(20, "PUT /v1/topics/a%7Cb"),
    change(15, "UpdateTopic", "topic=a"),
    change(10, "UpdateTopic", "topic=a|b"),
  ]);
  assert.deepEqual(
    rows.map(({ time, parts }) => [time, parts.length]),
    [
      [9000, 0],
      [30, 0],
      [20, 1],
      [15, 0],
    ],
  );
});

test("the overview shows five findings in full, and counts the others", async (t) => {
  const tab = await open(t, cluster, "#/nowhere");
  const overview = await api("GET", "/v1/overview");
  const items = [..."abcdefg"].map((name) => ({
    code: "other",
    severity: "warning",
    subject: `the group ${name} has a fault`,
    evidence: "the evidence of this finding is long enough to need a second line in the card",
    action: { open: "group", name },
  }));
  overview.findings = { ...overview.findings, items, total: items.length };
  await tab.page.route("**/v1/overview*", (route) => route.fulfill({ json: overview }));
  await tab.visit("Overview");
  await tab.see("2 more findings");
  const list = tab.page.locator(".findings");
  assert.deepEqual(await list.evaluate((it) => [it.children.length, it.scrollHeight - it.clientHeight]), [5, 0]);
  await tab.audit("overview-findings", { english: /The group|has a fault|The evidence/ });
});

test("on a phone, the current tab and the main columns are in view, and an empty error ends without a colon", async (t) => {
  const tab = await open(t, cluster, "#/topics/sales/graph", { viewport: { width: 390, height: 800 } });
  const fits = async (name) => {
    const table = tab.page.locator(".table", { has: tab.page.getByRole("table", { name }) });
    assert.equal(await table.evaluate((it) => it.scrollWidth - it.clientWidth), 0, name);
  };
  await fits("Connections");
  const { x, width } = await tab.page.locator(".tabs [aria-current]").boundingBox();
  assert.ok(x >= 0 && x + width <= 390, `${x}`);
  await cluster.cli(["pub", "clicks", "--key", "a-key-that-is-longer-than-its-column", "{}"]);
  for (const [to, table] of [
    ["#/topics/clicks", "Messages"],
    ["#/brokers", "Proxies"],
    ["#/catalog/bus:acme-shop/types/acme.paid?tab=schema", "Fields"],
  ]) {
    await tab.go(to);
    await fits(table);
    await tab.picture(`phone-${table.toLowerCase()}`);
  }
  await tab.go("#/rules/acme-shop/notify");
  await tab.see(/the target answered 500[^:]*$/);
});
