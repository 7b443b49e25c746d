// The pages of rules, the form that creates them, and the objects that rules refer to.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, before, test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";
import { importSource } from "./harness/source.mjs";

const received = [];
const receiver = createServer(async (request, response) => {
  let body = "";
  for await (const chunk of request) body += chunk;
  received.push({ path: request.url, authorization: request.headers.authorization, body });
  response.end();
});
const EXAMPLES = [
  ["#/rules", "audit"],
  ["#/connections", "crm"],
  ["#/connections?tab=destinations", "hook"],
  ["#/buses?tab=webhooks", "repo"],
  ["#/archives?tab=replays", "yesterday"],
];
let cluster;
let url;

const publish = (id, data) => cluster.cli(["event", "put", "--type", "order.paid", "--id", id, data]);
const shows = (tab, name, text) =>
  tab.page.getByRole("region", { name, exact: true }).getByText(text).filter({ visible: true }).first().waitFor();
const rule = (name) => cluster.api("GET", `/v1/buses/default/rules/${name}`);

before(async () => {
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  url = `http://127.0.0.1:${receiver.address().port}`;
  cluster = await startCluster();
  await publish("large", '{"id": 9007199254740993, "total": 1249.90}');
  await publish("small", '{"id": 2, "total": 19.90, "note": "<b>gift</b>"}');
});
after(() => receiver.close().closeAllConnections());

test("the command of each empty list creates what it says", async (t) => {
  const own = await startCluster();
  const tab = await open(t, own, "#/nowhere");
  for (const [address, name] of EXAMPLES) {
    await tab.go(address);
    await tab.page.locator(".empty").getByText(name).waitFor();
    await tab.picture(`${address.match(/\w+$/)}-empty`);
    await own.shell(await tab.command());
    await tab.page.reload();
    await tab.page.getByRole("table").getByRole("link", { name }).waitFor();
  }
  await own.stop();
});

test("a rule is created in five clicks, with its matches and its request shown while typing", async (t) => {
  const tab = await open(t, cluster);
  await tab.visit("Pipelines", "Rules");
  await tab.see("There are no rules yet");
  await tab.audit("rules-empty");
  await tab.click("New rule");
  await tab.see("The 2 newest messages");
  await tab.fill("Field 1", "$.data.total");
  await tab.page.getByLabel("Comparison 1").selectOption(">");
  await tab.fill("Value 1", "many");
  await tab.see("can be compared only with a number");
  await tab.fill("Value 1", "100");
  await shows(tab, "Filter", "1 of 2 match");
  await tab.fill("URL", "example.com");
  await shows(tab, "Target", "does not begin with http://");
  await tab.fill("URL", `${url}/orders/\${{ $.data.id }}`);
  await shows(tab, "Target", `POST ${url}/orders/9007199254740993`);
  await tab.click(tab.page.getByText("Body, headers and edits"));
  await tab.page.getByRole("textbox", { name: "Body" }).fill(`{"sum": \${{ $.data.total }}}`);
  await shows(tab, "Target", '"sum": 1249.90');
  await tab.audit("rule-editor");
  assert.deepEqual(received, []);
  await tab.click("Create rule");
  await tab.see("The rule to-orders has been created.");
  assert.equal(tab.clicks, 5);

  await publish("next", '{"id": 7, "total": 200.50}');
  const { path, body } = await until("the delivery", () => received[0]);
  assert.deepEqual([path, body], ["/orders/7", '{"sum": 200.50}']);
});

test("the form writes a condition and values as they are typed", async (t) => {
  const tab = await open(t, cluster, "#/rules/new");
  const languages = tab.page.getByRole("group", { name: "Filter language" }).getByRole("button");
  await tab.see(/The \d newest messages/);
  assert.deepEqual(await languages.allInnerTexts(), ["Conditions", "Pattern", "Expression"]);
  await tab.click("Expression");
  await tab.fill("Expression", "$.data.total * 2 > 2000");
  await shows(tab, "Filter", /^1 of \d match/);
  const config = { url: `${url}/\${{ $.data.id }}`, body: { id: "$.data.id", net: `\${{ $.data.total - 0.9 }}` } };
  await tab.fill("URL", config.url);
  await tab.click(tab.page.getByText("Body, headers and edits"));
  await tab.page.getByRole("textbox", { name: "Body" }).fill(JSON.stringify(config.body));
  await shows(tab, "Target", /"net": ?1249\b/);
  await tab.fill("Rule name", "computed");
  await tab.audit("rule-expression");
  await tab.click("Create rule");
  await tab.see("The rule computed has been created.");
  const saved = await rule("computed");
  assert.deepEqual([saved.expr, saved.targets[0].config], ["$.data.total * 2 > 2000", config]);
  await cluster.cli(["rule", "delete", "computed", "--yes"]);
});

test("the text of a parameter stands for the same value again", async () => {
  const { parameterOf, parameterText } = await importSource("editor/parameter.ts");
  const expression = `\${{ $.data.a + 1 }}`;
  const escaped = { form: "CONSTANT", value: "$.id" };
  const texts = ["19.90", '{"a": 1.50}', '"quoted"', "$", '{"a": "$.id"}', `{"a": "${expression}"}`, expression];
  for (const value of [...texts, { a: ["$.id", expression] }, escaped, { form: "ORIGINAL" }]) {
    assert.deepEqual(parameterOf(parameterText(value)), value);
  }
  assert.equal(parameterText('{"a": 1.50}'), '{"a": 1.50}');
  assert.equal(parameterText({ form: "JSONPATH", value: "$.data.id" }), "$.data.id");
});

test("the form offers the fields of real events, and corrects a field that they lack", async (t) => {
  const tab = await open(t, cluster, "#/rules/new");
  const field = (number) => tab.page.getByLabel(`Field ${number}`, { exact: true }).first().inputValue();
  await tab.click("data.id");
  await tab.page.keyboard.type("2");
  await shows(tab, "Filter", /^1 of \d match/);
  await tab.page.getByRole("group", { name: "All of these conditions" }).getByLabel("Field 2").fill("total");
  await tab.see("These events have no such field.");
  // A mistake keeps the language in which it was made.
  await tab.audit("rule-fields", { english: /^Enter a value/ });
  await tab.click("data.total");
  assert.deepEqual([await field(1), await field(2)], ["$.data.id", "$.data.total"]);
});

test("earlier events that match become the samples, and a request shows its ce- headers", async (t) => {
  await cluster.api("PUT", "/v1/buses/rare", {});
  const put = (type, data) => cluster.cli(["event", "put", "--bus", "rare", "--type", type, data]);
  await put("refund", '{"id": 9007199254740993}');
  await cluster.cli(["pub", "rare"], "{}\n".repeat(10));
  const tab = await open(t, cluster, `#/rules/new?bus=rare&pattern=${encodeURIComponent('{"type":["refund"]}')}`);
  await tab.fill("URL", `${url}/refunds`);
  await shows(tab, "Filter", "0 of 10 match");
  await tab.click("Count the matches of the last 24 hours");
  await tab.click("Use matching events as samples");
  await shows(tab, "Source", "1 event that matched the filter");
  await shows(tab, "Target", "9007199254740993");
  await shows(tab, "Target", "ce-type refund");
  await tab.audit("rule-matches");
  await tab.click("Use the newest messages");
  await shows(tab, "Filter", "0 of 10 match");
});

test("four clicks show why an event did not match", async (t) => {
  const pattern = JSON.stringify({ type: ["order.paid"], data: { total: [{ numeric: [">", 100] }] } });
  await cluster.cli(["rule", "create", "big", "--pattern", pattern, "--http", `${url}/big`, "--earliest"]);
  const tab = await open(t, cluster);
  await tab.visit("Pipelines", "Rules");
  await tab.see("data.total > 100");
  await tab.audit("rules");
  await tab.click("big");
  await tab.click(tab.page.getByRole("row", { name: "No match" }).getByRole("link"));
  await shows(tab, "small", "The rule does not match this event");
  await shows(tab, "small", "the event has 19.90");
  await shows(tab, "small", "<b>gift</b>");
  assert.equal(tab.clicks, 4);
  await tab.audit("rule");

  await tab.fill("Event id, then Enter", "large");
  await tab.enter();
  await shows(tab, "large", "Attempt 1 for “target”");
  await tab.click("Pause");
  await tab.see("The rule big is paused.");
  assert.equal((await rule("big")).state, "paused");
});

test("removing a target or deleting a rule first counts the waiting events", async (t) => {
  const targets = ["one", "two"].map((name) => ({ name, type: "http", config: { url: `${url}/${name}` } }));
  await cluster.api("PUT", "/v1/buses/default/rules/both", { state: "paused", labels: { team: "sales" }, targets });
  await publish("waits", "{}");
  const waiting = async () => (await cluster.api("GET", "/v1/buses/default/rules/both/waiting")).targets;
  await until("the waiting event", async () => (await waiting()).two === 1);
  const tab = await open(t, cluster, "#/rules/default/both");
  await tab.click("Edit");
  await tab.click("Remove: Target 2");
  await tab.click("Save rule");
  await tab.see("Drops 1 event that waits for both/two.");
  await tab.click("Save anyway");
  await tab.see("The rule both has been saved.");
  const saved = await rule("both");
  assert.deepEqual([saved.state, saved.labels, saved.targets.length], ["paused", { team: "sales" }, 1]);

  await tab.click("More actions");
  await tab.click("Delete");
  await tab.see("Drops 1 event that waits for both/one.");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.fill("Type both to confirm", "both");
  await tab.click("Delete");
  await tab.see("The rule both has been deleted.");
  await assert.rejects(rule("both"), /404/);
});

test("an edit changes only what the user typed, and keeps every digit", async (t) => {
  const config = {
    url: { form: "TEMPLATE", value: '{"order": "$.data.id"}', template: `${url}/\${order}` },
    "header.x-count": 5,
    "header.x-literal": { form: "CONSTANT", value: "$.data.id" },
    "header.x-team": "north",
  };
  const edits = [
    { op: "insert", path: "$.data.note", value: "" },
    { op: "insert", path: "$.data.limit", value: "ID" },
    { op: "mask", path: "$.data.card", keep: 4 },
  ];
  const target = { name: "crm", type: "http", config, edits, batch: { count: 9, bytes: 4096 }, retry: { attempts: 3 } };
  const pattern = { data: { id: ["LONG", "7"], "a.b": [{ prefix: " x" }], total: [{ numeric: [">", 1, "<=", 5] }] } };
  const text = JSON.stringify({ description: "one\ntwo", labels: { empty: "" }, pattern, targets: [target] });
  const path = "/v1/buses/default/rules/rich";
  await cluster.api("PUT", path, text.replace('"LONG"', "123456789012345678901234567890").replace('"ID"', 2n ** 63n));
  const stored = async () =>
    (await (await fetch(`http://${cluster.proxy}${path}`)).text()).replace(/"modifiedMs":\d+/, "");
  const before = await stored();

  const tab = await open(t, cluster, "#/rules/default/rich/edit");
  const input = (part, label) => tab.page.getByRole("group", { name: part, exact: true }).getByLabel(label);
  await input("All of these conditions", "Value 4").fill("6");
  await input("Headers", "Value 3").fill("south");
  await tab.fill("Characters to keep 3", "2");
  await shows(tab, "Filter", "0 of");
  const limit = input("Edits for this target", "Value 2");
  await limit.fill("19.90");
  await tab.see("A rule stores the number 19.90 as 19.9.");
  await tab.picture("rule-rounding");
  await limit.fill(String(2n ** 63n));
  await tab.gone("A rule stores the number");
  await tab.picture("rule-editor-full");
  const command = await tab.command();
  await tab.click("Save rule");
  await tab.see("The rule rich has been saved.");
  const expected = before.replace(",5]", ",6]").replace("north", "south").replace('"keep":4', '"keep":2');
  assert.match(expected, /123456789012345678901234567890.*9223372036854775808/);
  assert.equal(await stored(), expected);
  await cluster.cli(["rule", "delete", "rich", "--yes"]);
  await cluster.shell(command);
  assert.equal(...[await stored(), expected].map((text) => text.replace(/"createdMs":\d+/, "")));
});

test("a schedule shows its next times, and a new rule does not replace another", async (t) => {
  await cluster.cli(["rule", "create", "noon", "--stdout", "--tags", "none"]);
  const tab = await open(t, cluster, "#/rules/new");
  await tab.click("Schedule");
  await tab.fill("Schedule", "cron(0 12 * * ? *)");
  await shows(tab, "Source", "12:00:00+0");
  await tab.click("Standard output");
  await tab.fill("Rule name", "noon");
  await tab.click("Create rule");
  await tab.see("The rule noon already exists");
  await tab.picture("rule-schedule");
  await tab.fill("Rule name", "daily");
  await cluster.shell(await tab.command());
  const { schedule, timeZone } = await rule("daily");
  assert.deepEqual([schedule, timeZone], ["cron(0 12 * * ? *)", "Europe/Paris"]);
});

test("a connection keeps its secret out of the page, and a replay uses it", async (t) => {
  const tab = await open(t, cluster, "#/connections");
  await tab.click("New connection");
  await tab.fill("Name", "crm");
  await tab.fill("Token", "open-sesame");
  assert.doesNotMatch(await tab.command(), /open-sesame/);
  await tab.click("Create");
  await tab.click("Edit");
  await tab.fill("Description", "Sales");
  await tab.audit("connection-dialog", { english: /^Sales$/ });
  await tab.click("Save");
  await shows(tab, "crm", "Sales");

  const targets = [{ name: "crm", type: "http", connection: "crm", config: { url: `${url}/crm` } }];
  await cluster.api("PUT", "/v1/buses/default/rules/sales", { pattern: { id: ["small"] }, targets });
  await tab.click("Delete");
  await tab.see("It cannot be deleted while these use it: default/sales");
  await tab.click("Cancel");
  await shows(tab, "crm", "Used by");
  await tab.visit("Pipelines", "Archives");
  await tab.click("Replays");
  await tab.click("New replay");
  await tab.fill("Rules", "sales");
  await tab.see(/The replay offers \d events/);
  await tab.picture("replay-dialog");
  await tab.click("Start the replay");
  const replayed = await until("the replay", () => received.find(({ path }) => path === "/crm"));
  assert.equal(replayed.authorization, "Bearer open-sesame");
});

test("a webhook source on a new bus accepts requests at the displayed address", async (t) => {
  const tab = await open(t, cluster, "#/buses");
  await tab.click("New bus");
  await tab.fill("Name", "partners");
  await tab.click("Create");
  await tab.see("partners has been saved.");
  await tab.click("Webhook sources");
  await tab.click("New webhook source");
  await tab.fill("Name", "shipper");
  await tab.page.getByRole("dialog").getByLabel("Bus", { exact: true }).selectOption("partners");
  await tab.page.getByLabel("Sender").selectOption("token");
  await tab.fill("Secret", "a-long-token");
  await tab.click("Create");
  await shows(tab, "shipper", "/v1/hooks/partners/shipper");
  await tab.audit("webhooks");
  const response = await fetch(`${await tab.command()}?token=a-long-token`, { method: "POST", body: "parcel 7" });
  assert.equal(response.status, 200);
  for (const action of ["Edit", "Delete"]) {
    await tab.click(action);
    await cluster.shell((await tab.page.locator("dialog code").innerText()).replace(/apply|delete/, "$& --dry-run"));
    await tab.click("Cancel");
  }
  await tab.click("New rule");
  await shows(tab, "Filter", "1 of 1 match");
});
