// The pages of flows, and the form that creates them.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { before, test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

const ORDERS = [
  '{"orderId": 1790000000000000001, "card": "4111111111111111", "total": 1249.90, "city": "<img src=x>", "items": [{"sku": "DESK"}, {"sku": "LAMP"}]}',
  '{"orderId": 2, "card": "5500005555555559", "total": 19.90, "city": "杭州", "items": []}',
  '{"orderId": 3, "card": "4000000000000002", "total": 310, "city": "Graz"}',
];

let cluster;
before(async () => {
  cluster = await startCluster();
  await cluster.cli(["topic", "create", "orders", "--queues", "1"]);
  await cluster.cli(["pub", "orders", "--tag", "paid"], `${ORDERS.join("\n")}\n`);
});

const stage = (tab, name) => tab.page.getByRole("region", { name, exact: true });
const shows = (tab, name, text) => stage(tab, name).getByText(text).filter({ visible: true }).first().waitFor();
const definition = (steps, topic, start = "earliest") => ({
  source: { type: "rocketmq", config: { topic: "orders", start } },
  steps,
  targets: [{ name: "out", type: "rocketmq", config: { topic } }],
});

test("a flow is created in four clicks, with the result of its step shown while typing", async (t) => {
  const tab = await open(t, cluster);
  await tab.visit("Pipelines");
  await tab.see("There are no flows yet");
  await tab.audit("flows-empty");
  await tab.click("New flow");
  await tab.see("Enter a topic to see its newest messages.");
  await tab.picture("flow-new");
  await tab.fill("Source topic", "orders");
  await tab.see("The 3 newest messages");
  await tab.page.getByLabel("Begin with").selectOption("earliest");
  await tab.click("Filter");
  await tab.fill("Expression", "$.data.total > 1000.10");
  await shows(tab, "1. Filter", "3 in, 1 out");
  await tab.fill("Target topic", "large-orders");
  await shows(tab, "Target", "1790000000000000001");
  await shows(tab, "Target", "1249.90");
  await shows(tab, "Target", "<img src=x>");
  await tab.audit("flow-editor");
  await tab.click("Create flow");
  await tab.see("The flow orders-to-large-orders has been created.");
  assert.equal(tab.clicks, 4);

  const written = await until("the result", () => cluster.cli(["sub", "large-orders", "--no-follow"]));
  assert.equal(written.trim().split("\n").length, 1);
  assert.match(written, /1790000000000000001.*1249\.90/);
  const { definition } = await cluster.api("GET", "/v1/flows/orders-to-large-orders");
  assert.deepEqual(definition.steps, [{ filter: { expr: "$.data.total > 1000.10" } }]);
});

test("a new filter is an expression, and a warning about it is in view while typing", async (t) => {
  const tab = await open(t, cluster, "#/flows/new?topic=orders", { viewport: { width: 1366, height: 657 } });
  await tab.see("The 3 newest messages");
  await tab.click("Filter");
  assert.equal(await tab.page.getByRole("group", { name: "Filter language" }).count(), 0);
  assert.equal(await tab.control("data.items.sku").count(), 0);
  await tab.click("data.total");
  await tab.page.keyboard.type("!= NULL");
  const warnings = tab.page.getByRole("region", { name: "Warnings" });
  await warnings.getByText("$.data.total IS NOT NULL").waitFor();
  const { y, height } = await warnings.boundingBox();
  assert.ok(y >= 0 && y + height <= 657, `${y}`);
  await tab.audit("flow-warning");
  await tab.fill("Expression", "$.data.total IS NOT NULL");
  await warnings.waitFor({ state: "detached" });
});

test("a filter in another language is edited in that language, or replaced by an expression", async (t) => {
  const steps = [
    { filter: { tags: "paid" } },
    { filter: { cesql: "tags = 'paid'" } },
    { filter: { expr: "$.data.total > 1\nAND $.data.total < 500" } },
  ];
  const tagged = definition(steps, "tagged");
  tagged.source.config.sql = "TAGS = 'paid'";
  await cluster.api("PUT", "/v1/flows/tagged?paused=true", tagged);
  const tab = await open(t, cluster, "#/flows/tagged/edit");
  const input = (name) => stage(tab, name).getByRole("textbox", { name: "Expression" });
  assert.equal(await tab.page.getByLabel("SQL92 filter on properties").inputValue(), "TAGS = 'paid'");
  await input("1. Filter").fill("paid || sent");
  await tab.click(stage(tab, "2. Filter").getByRole("button", { name: "Expression" }));
  await input("2. Filter").fill("$.tags = 'paid'");
  await input("3. Filter").press("Control+End");
  await tab.page.keyboard.type("0");
  await tab.click("Save flow");
  await tab.see("The flow tagged has been saved.");
  const saved = (await cluster.api("GET", "/v1/flows/tagged")).definition;
  assert.deepEqual(saved.source, tagged.source);
  assert.deepEqual(saved.steps, [
    { filter: { tags: "paid || sent" } },
    { filter: { expr: "$.tags = 'paid'" } },
    { filter: { expr: "$.data.total > 1\nAND $.data.total < 5000" } },
  ]);
});

test("each template works on real messages, and the displayed command saves the same flow", async (t) => {
  const tab = await open(t, cluster, "#/flows/new?topic=orders");
  await tab.see("The 3 newest messages");
  for (const [number, step, result] of [
    [1, "Edit or mask", "************0002"],
    [2, "Select fields", "3 in, 3 out"],
    [3, "Function", "3 in, 3 out"],
    [4, "Deduplicate", "3 in, 3 out"],
    [5, "Split", "1 failed"],
    [6, "Window", '"count"'],
    [7, "Stateful function", '"count": 1'],
  ]) {
    await tab.click(step);
    await shows(tab, `${number}. ${step}`, result);
  }
  await tab.fill("Target topic", "everything");
  await tab.fill("Flow name", "everything");
  await shows(tab, "Target", "The target gets");
  await tab.audit("flow-editor-steps");
  await cluster.shell(await tab.command());
  const { definition } = await cluster.api("GET", "/v1/flows/everything");
  assert.deepEqual(definition.steps.flatMap(Object.keys), ["edits", "map", "js", "dedupe", "split", "window", "state"]);

  await tab.click("Create flow");
  await tab.see("The flow everything already exists.");
  await cluster.cli(["flow", "delete", "everything", "--yes"]);
});

test("a mistake is shown at its input, earlier results stay, and the draft survives a visit to another page", async (t) => {
  const tab = await open(t, cluster, "#/flows/new?topic=orders");
  await tab.see("The 3 newest messages");
  await tab.click("Edit or mask");
  await tab.click("Function");
  const code = tab.page.getByRole("textbox", { name: "Function" });
  await code.fill("export default (e) => {\n  return (;\n}");
  await shows(tab, "2. Function", /SyntaxError.*line 2/);
  await shows(tab, "1. Edit or mask", "3 in, 3 out");
  const script = "export default ({data}) => ({data: data.items.length})";
  await code.press("ControlOrMeta+a");
  await code.pressSequentially(script);
  assert.equal(await code.innerText(), script);
  await tab.loaded();
  await shows(tab, "2. Function", "1 failed");
  await tab.click(stage(tab, "2. Function").getByRole("button", { name: "Message 2 passes" }));
  await tab.page.keyboard.press("ArrowLeft");
  await shows(tab, "2. Function", /becomes a dead letter.*length/);
  await tab.picture("flow-editor-failure");
  await tab.click("Create flow");
  await shows(tab, "Target", "Enter where the target sends its events.");

  await tab.visit("Pipelines");
  await tab.back();
  await tab.see("Your unsaved changes have been restored.");
  await tab.see("data.items.length");
  await tab.click("Discard them");
  await tab.gone("2. Function");
});

test("a function that changes the digits of a number says so", async (t) => {
  const tab = await open(t, cluster, "#/flows/new?topic=orders");
  await tab.see("The 3 newest messages");
  await tab.click("Function");
  await tab.page
    .getByRole("textbox", { name: "Function" })
    .fill("export default ({data}) => ({data: {...data, seen: 1}})");
  await tab.loaded();
  await tab.click(stage(tab, "1. Function").getByRole("button", { name: "Message 1 passes" }));
  await tab.page.keyboard.press("ArrowRight");
  await shows(tab, "1. Function", "JavaScript writes the number 19.90 as 19.9.");
  await tab.picture("flow-digits");
});

test("a step that calls a server sends nothing until the user asks", async (t) => {
  const paths = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    response.end('{"tier": "gold"}');
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const tab = await open(t, cluster, "#/flows/new?topic=orders");
  await tab.click("Call HTTP");
  await tab.fill("URL", `http://127.0.0.1:${server.address().port}/\${{ $.data.orderId }}`);
  await tab.loaded();
  await tab.see("does not run while you type");
  assert.deepEqual(paths, []);
  await tab.click("Send the requests");
  await shows(tab, "1. Call HTTP", "gold");
  assert.deepEqual(paths.sort(), ["/1790000000000000001", "/2", "/3"]);
});

test("a flow shows the figures of its steps, and is paused in three clicks", async (t) => {
  const steps = [{ split: "$.data.items" }, { dedupe: { key: "$.data.sku" } }];
  await cluster.api("PUT", "/v1/flows/lines", definition(steps, "lines"));
  await until("the results", async () => (await cluster.api("GET", "/v1/flows/lines")).status.written === 2);
  const tab = await open(t, cluster);
  await tab.visit("Pipelines");
  await tab.see("Split › Deduplicate");
  await tab.audit("flows");
  await tab.click("lines");
  await tab.see("1. Split");
  const cells = tab.page.getByRole("row", { name: "1. Split" }).getByRole("cell");
  await until("3 in, 2 out and 1 failed", async () => (await cells.allInnerTexts()).slice(3, 6).join() === "3,2,1");
  await tab.audit("flow");
  await tab.click("Pause");
  await tab.see("The flow lines is paused.");
  assert.equal(tab.clicks, 3);
  assert.equal((await cluster.json(["flow", "show", "lines"])).paused, true);

  await tab.click("Stored state");
  await tab.click(/DESK/);
  await tab.audit("flow-state");
  await tab.click(/^Tasks/);
  await tab.see("source/orders/");
  await tab.picture("flow-tasks");
});

test("an edit changes only what the user typed, and keeps every digit", async (t) => {
  const steps = [
    { filter: { pattern: { data: { total: [{ numeric: [">", "A"] }], city: [{ "anything-but": ["x"] }] } } } },
    {
      edits: [
        { op: "insert", path: "$.data.note", value: "" },
        { op: "insert", path: "$.data.fee", value: "B" },
        { op: "hash", path: "$.data.city", salt: "" },
        { op: "mask", path: "$.data.card", keep: 4 },
      ],
    },
    {
      map: { " id": "$.data.orderId", code: "007", fixed: { form: "CONSTANT", value: "$.x" }, none: null, to: "north" },
    },
    { dedupe: {} },
    { window: { count: 5, gap: "1m", fields: { n: "count" } } },
  ];
  const json = JSON.stringify({ name: "rich", ...definition(steps, "rich"), partitions: 2, onGap: "skip" });
  await cluster.api(
    "PUT",
    "/v1/flows/rich?paused=true",
    json.replace('"A"', "0.10").replace('"B"', "1234567890123456789012.50"),
  );
  const stored = async () =>
    (await (await fetch(`http://${cluster.proxy}/v1/flows/rich`)).text()).split('"definition":')[1];
  const before = await stored();

  const tab = await open(t, cluster, "#/flows/rich/edit");
  await stage(tab, "1. Filter").getByLabel("Value 2").fill("y");
  await tab.fill("Characters to keep 4", "2");
  await stage(tab, "3. Select fields").getByLabel("Value 5").fill("south");
  await tab.click("By count");
  await tab.click("JSON");
  await tab.see("1234567890123456789012.50");
  await tab.audit("flow-editor-json");
  await tab.click("Form");
  await tab.click("Save flow");
  await tab.see("The flow rich has been saved.");
  assert.match(before, /0\.10.*1234567890123456789012\.50/);
  assert.equal(await stored(), before.replace('"x"', '"y"').replace("north", "south").replace('"keep":4', '"keep":2'));
  assert.equal((await cluster.json(["flow", "show", "rich"])).paused, true);
});

test("an edit keeps independentTables, and can change it", async (t) => {
  const source = { type: "postgres", config: { url: "postgres://127.0.0.1:1/shop", tables: "public.t" } };
  const flow = { ...definition([], "tables"), source, independentTables: false };
  await cluster.api("PUT", "/v1/flows/tables?paused=true", JSON.stringify(flow));
  const save = async (change) => {
    const tab = await open(t, cluster, "#/flows/tables/edit");
    await change(tab);
    await tab.click("Save flow");
    await tab.see("The flow tables has been saved.");
    return (await cluster.json(["flow", "show", "tables"])).definition.independentTables;
  };

  assert.equal(await save((tab) => tab.fill("Description", "A copy")), false);
  assert.equal(await save((tab) => tab.page.getByLabel("If a table of a copy waits").selectOption("true")), true);
});

test("an edit keeps what the form does not show, and asks before it discards state", async (t) => {
  const tests = [{ in: [{ data: { id: 1 } }], out: [{ data: { id: 1 } }] }];
  const text = JSON.stringify({
    ...definition([{ set: { limit: "N" } }, { dedupe: { key: "$.id" } }], "kept", "latest"),
    tests,
  });
  await cluster.api("PUT", "/v1/flows/kept", text.replace('"N"', "12345678901234567890.120"));
  const tab = await open(t, cluster, "#/flows/kept/edit");
  await tab.fill("Key", "$.data.orderId");
  await tab.click("Save flow");
  await tab.see("Saving discards their state");
  await tab.click("Save anyway");
  await tab.see("The flow kept has been saved.");
  const saved = (await cluster.api("GET", "/v1/flows/kept")).definition;
  assert.deepEqual([saved.steps[1], saved.tests], [{ dedupe: { key: "$.data.orderId" } }, tests]);
  await tab.click("Definition");
  await tab.see("12345678901234567890.120");

  await tab.click("More actions");
  await tab.click("Check connections");
  await tab.see("1 queue can be read");
  await tab.audit("flow-check");
  await tab.click("Close");
  await tab.click("More actions");
  await tab.click("Reset");
  await tab.see("processes all stored messages again");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.click("Reset");
  await until("the results", async () => (await cluster.api("GET", "/v1/flows/kept")).status.written === 3);
  await tab.click("More actions");
  await tab.click("Delete");
  await tab.see("the state of the flow");
  await tab.audit("flow-delete");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.fill("Type kept to confirm", "kept");
  await tab.click("Delete");
  await tab.see("The flow kept has been deleted.");
  await assert.rejects(cluster.cli(["flow", "show", "kept"]));
});

test("a join is created in the form, and shows its table", async (t) => {
  await cluster.cli(["topic", "create", "shop", "--queues", "1"]);
  await cluster.cli(["pub", "shop"], '{"id": 7, "name": "Mei"}\n');
  await cluster.cli(["pub", "shop"], '{"id": 1, "customer": 7, "total": 19.90}\n');
  const tab = await open(t, cluster, "#/flows/new?topic=shop");
  await tab.see("The 2 newest messages");
  await tab.page.getByLabel("Begin with").selectOption("earliest");
  await tab.click("Join");
  await tab.fill("Expression", "$.data.total > 0");
  await tab.page.getByRole("group", { name: "Left side" }).getByLabel("Key", { exact: true }).fill("$.data.customer");
  await shows(tab, "1. Join", "Mei");
  await tab.fill("Target topic", "shop-joined");
  await tab.audit("flow-editor-join");
  await tab.click("Create flow");
  await tab.see("The flow shop-joined has been created.");
  assert.deepEqual((await cluster.api("GET", "/v1/flows/shop-joined")).definition.steps[0].join, {
    left: { when: { expr: "$.data.total > 0" }, key: "$.data.customer" },
    right: { key: "$.data.id" },
    into: "$.data.joined",
  });
  await tab.click("Stored state");
  await tab.see("Mei");
});
