// The message browser: search, tail, the message panel, sending, export and import.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { newFolder } from "./harness/cluster.mjs";
import { ADMIN, open, startCluster, until } from "./harness/index.mjs";

const cluster = await startCluster();
const send = async (topic, messages) => {
  await cluster.api("PUT", `/v1/topics/${topic}`, { queues: 2 });
  return (await cluster.api("POST", `/v1/topics/${topic}/messages`, messages)).ids;
};
const stored = async (topic) => {
  const lines = await cluster.cli(["sub", "--since", "start", "--no-follow", "-o", "json", "--", topic]);
  return lines
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line));
};
const bytesOf = (message) =>
  message.body === undefined ? Buffer.from(message.bodyBase64, "base64") : Buffer.from(message.body);
const rows = (tab) => tab.page.locator(".rows tbody tr");
const countRows = (tab, count) => until(`${count} rows`, async () => (await rows(tab).count()) === count);
const downloaded = async (tab, control) => {
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.click(control)]);
  return readFile(await download.path());
};
const choose = async (tab, name, buffer) => {
  const [chooser] = await Promise.all([tab.page.waitForEvent("filechooser"), tab.click("Import")]);
  await chooser.setFiles({ name, buffer, mimeType: "application/octet-stream" });
};
/** Runs a command in a folder that has the file messages.txt. */
async function runBeside(text, command) {
  const folder = newFolder();
  await writeFile(join(folder, "messages.txt"), text);
  return cluster.shell(`cd '${folder}' && ${command}`);
}
async function openTopic(t, topic) {
  const tab = await open(t, cluster);
  await tab.visit("Topics");
  await tab.click(topic);
  return tab;
}

const CITIES = ["Lyon", "杭州", "Malmö"];
const order = (n) =>
  `{"total":${n * 10}.90,"city":"${CITIES[n % 3]}","customerId":9007199254740993,"items":[{"sku":"LAMP","count":2}]}`;
await send(
  "orders",
  Array.from({ length: 120 }, (_, n) => ({
    body: order(n),
    tag: n % 2 ? "new" : "paid",
    keys: [`order-${n}`],
    properties: { region: "eu-west" },
  })),
);

test("the newest messages are two clicks away, and a filter is one more", async (t) => {
  const tab = await openTopic(t, "orders");
  await countRows(tab, 50);
  assert.equal(tab.clicks, 2);
  await tab.fill("Filter", "tag:paid $.total > 1100");
  await tab.enter();
  await tab.see("5 matches");
  assert.equal(tab.clicks, 3);
  await tab.page.getByRole("cell", { name: "1180.90", exact: true }).waitFor();

  await tab.click("Columns");
  await tab.click("$.city");
  await tab.page.getByRole("cell", { name: "杭州", exact: true }).first().waitFor();
  await tab.page.reload();
  await tab.page.getByRole("columnheader", { name: "$.city" }).waitFor();
  await tab.click("Remove tag:paid");
  await tab.click("Remove $.total > 1100");
  await tab.click("Show earlier");
  await countRows(tab, 100);

  await tab.fill("Filter", "$.total > cheap");
  await tab.enter();
  await tab.see("is not a number");
  await tab.go("#/topics/orders?q=sofa&period=15m");
  await tab.see("No message matches “sofa”. Period: Last 15 minutes.");
  await tab.picture("messages-no-match");
  await tab.click("Search all time");
  await tab.see("Period: All time.");
});

test("a message shows its exact body and its state in each group", async (t) => {
  await cluster.api("PUT", "/v1/groups/billing", {});
  await cluster.api("POST", "/v1/groups/billing/reset", { topic: "orders", to: "start" });
  const tab = await openTopic(t, "orders");
  await tab.click(rows(tab).filter({ hasText: "order-118" }).getByRole("link"));
  const body = tab.page.locator(".body-text");
  assert.match(await body.innerText(), /"total": 1180\.90,\n.*\n {2}"customerId": 9007199254740993,/);
  assert.equal(tab.clicks, 3);
  await tab.see("billing has not reached it");
  await tab.audit("message");

  await tab.click("Copy as command");
  await tab.see(/^Copied$/);
  assert.match(await cluster.shell(await tab.page.evaluate(() => navigator.clipboard.readText())), /order-118/);
  await body.getByText('"杭州"').click();
  await tab.click("Filter by value");
  await tab.see("40 matches");
  await tab.click("Earlier message");
  await body.getByText("1180.90").waitFor({ state: "detached" });
  await tab.page.keyboard.press("Escape");
  await tab.page.locator(".detail").waitFor({ state: "detached" });
});

test("a message shows each recorded delivery with its client, user, attempt and outcome", async (t) => {
  const secured = await startCluster({ auth: true });
  const { api } = secured;
  await api("PUT", "/v1/topics/charges", { queues: 1, recordDeliveries: true });
  await api("PUT", "/v1/groups/ledger", {});
  const { ids } = await api("POST", "/v1/topics/charges/messages", [{ body: "19.90" }]);
  await api("POST", "/v1/groups/ledger/reset", { topic: "charges", to: "start" });
  const receiptsOf = async (instance) => {
    const path = `/v1/groups/ledger/receive?topic=charges&waitMs=1000&instance=${instance}`;
    return [await until("a delivery", async () => (await api("POST", path)).messages[0]?.receipt)];
  };
  await api("POST", "/v1/groups/ledger/change-invisible", { receipts: await receiptsOf("pod-1"), invisibleMs: 0 });
  const receipts = await receiptsOf("pod-2");

  const tab = await open(t, secured, `#/topics/charges?message=${ids[0]}`, { account: ADMIN });
  const entry = (text) => tab.page.locator(".trail li").filter({ hasText: text }).waitFor();
  await entry(/ledger received it, and asked for a retry\s*Attempt 1 · client pod-1 · user admin/);
  await entry(/ledger received it, and has not answered\s*Attempt 2 · client pod-2 · user admin/);
  await api("POST", "/v1/groups/ledger/ack", { receipts });
  await entry(/ledger received and acknowledged it\s*Attempt 2 · client pod-2 · user admin/);
  await tab.audit("message-deliveries");
  await secured.stop();
});

test("a message is sent in four clicks, and an edited copy in five", async (t) => {
  await cluster.api("PUT", "/v1/topics/letters", { kind: "fifo" });
  const tab = await openTopic(t, "letters");
  await tab.see("This topic has no messages yet.");
  await tab.picture("messages-empty");
  await tab.click("Send message");
  await tab.fill("Body", `{"price": 19.90, "note": "it's"}`);
  await tab.fill("Tag", "first");
  await tab.fill("Keys", "a b");
  await tab.fill("Order key", "customer-1");
  await tab.audit("send");
  const command = await tab.command();
  await tab.click("Send");
  await countRows(tab, 1);
  assert.equal(tab.clicks, 4);

  tab.clicks = 2;
  await tab.click(rows(tab).getByRole("link"));
  await tab.click("Edit and send");
  await tab.fill("Tag", "second");
  await tab.click("Send");
  await countRows(tab, 2);
  assert.equal(tab.clicks, 5);
  await cluster.shell(command);
  const messages = await stored("letters");
  assert.deepEqual(messages.map((it) => it.tag).sort(), ["first", "first", "second"]);
  for (const { body, keys, properties } of messages) {
    assert.deepEqual(
      [body, keys, properties.__SHARDINGKEY],
      [`{"price": 19.90, "note": "it's"}`, ["a", "b"], "customer-1"],
    );
  }
  // A notice with a button disappears, too.
  await tab.page.mouse.move(0, 0);
  await tab.page.locator(".toast").first().waitFor({ state: "detached" });
});

test("the form and the commands send the messages that each type of topic needs", async (t) => {
  const tab = await open(t, cluster);
  const cases = [
    ["-lite", { kind: "lite" }, { "Lite topic": "-chat" }, ({ properties }) => properties.__LITE_TOPIC === "-chat"],
    ["ranked", { kind: "priority" }, { Priority: "3" }, ({ properties }) => properties._SYS_MSG_PRIORITY_ === "3"],
    ["later", { kind: "delay" }, { Delay: "1" }, ({ properties }) => properties.TIMER_DELAY_MS === "1000"],
    ["latest", { compacted: true }, { Keys: "-k" }, ({ keys }) => keys[0] === "-k"],
  ];
  for (const [topic, settings, fields] of cases) {
    await cluster.api("PUT", `/v1/topics/${topic}`, { queues: 4, ...settings });
    await tab.go(`#/topics/${topic}`);
    await tab.see("0 messages");
    await tab.see("This topic has no messages yet.");
    await cluster.shell(await tab.command());
    await tab.click("Send message");
    for (const [label, text] of Object.entries({ Body: "-1", ...fields })) await tab.fill(label, text);
    await cluster.shell(await tab.command());
    await tab.click("Send");
    await tab.page.getByRole("dialog").waitFor({ state: "detached" });
  }
  for (const [topic, { compacted }, , fits] of cases) {
    const sent = async () => (await stored(topic)).filter((it) => it.body === "-1" && fits(it));
    await until(`the messages in ${topic}`, async () => (await sent()).length === (compacted ? 1 : 2));
  }

  await tab.click("Send message");
  await tab.click("Add a property");
  for (const [label, text] of Object.entries({ Keys: "k", Name: "DELAY", Value: "3" })) await tab.fill(label, text);
  await tab.click("Send");
  await tab.see("set these properties themselves: DELAY");
});

test("a tail shows new matching messages, holds still under the pointer, and keeps its rows when stopped", async (t) => {
  await send("ticks", [{ body: "tick old" }]);
  const tab = await openTopic(t, "ticks");
  await tab.click("Follow live");
  assert.equal(tab.clicks, 3);
  await tab.see("0 received live");
  await cluster.cli(["pub", "ticks", "tick one"]);
  await countRows(tab, 2);

  await tab.fill("Filter", "tick");
  await tab.enter();
  await tab.see("0 received live");
  await tab.loaded();
  await rows(tab).last().hover();
  await cluster.cli(["pub", "ticks"], "tock\ntick two\n");
  await tab.see("1 received live");
  await tab.see("Held while you read");
  assert.equal(await rows(tab).count(), 2);
  await tab.page.mouse.move(0, 0);
  await countRows(tab, 3);

  await send(
    "ticks",
    Array.from({ length: 5000 }, (_, n) => ({ body: `tick ${n}` })),
  );
  await tab.see("left out because they arrived too fast");
  await until("the new rows", async () => (await rows(tab).count()) > 3);
  await tab.picture("messages-live");
  await tab.click("Follow live");
  await tab.gone(/^Live$/);
  const kept = await rows(tab).count();
  assert.ok(kept > 3 && kept <= 200, `${kept} rows`);
});

test("unusual bodies are shown, downloaded, exported and imported byte for byte", async (t) => {
  const markup = '<img src=x onerror="alert(1)"><b>bold</b>';
  const bodies = {
    markup: [Buffer.from(markup), markup],
    formula: [Buffer.from("=1+1\r\nsecond"), "=1+1\\r\nsecond"],
    invalid: [Buffer.from("caf\xe9 \xff", "latin1"), "caf\\xe9 \\xff"],
    gbk: [Buffer.from("babcd6dd", "hex"), "杭州"],
    large: [Buffer.concat([Buffer.alloc(8), randomBytes((4 << 20) - 8)]), "000000  00 00 00 00"],
  };
  const messages = Object.entries(bodies).map(([key, [bytes]]) => ({
    bodyBase64: bytes.toString("base64"),
    keys: [key],
    tag: markup,
    properties: { [markup]: markup },
  }));
  await send("unusual", messages);
  await cluster.api("PUT", "/v1/topics/copies", {});
  const tab = await openTopic(t, "unusual");
  await tab.click("Export");
  await tab.audit("export");
  const command = await tab.command();
  const exported = await downloaded(tab, "Download");
  assert.equal(tab.clicks, 4);
  assert.ok(String(exported) === (await runBeside("", `${command} && cat unusual.jsonl`)));

  for (const [key, [bytes, shown]] of Object.entries(bodies)) {
    await tab.click(
      rows(tab)
        .filter({ has: tab.page.getByRole("cell", { name: key, exact: true }) })
        .getByRole("link"),
    );
    await tab.page.getByRole("heading", { name: key }).waitFor();
    assert.ok((await tab.page.locator(".body-text").textContent()).startsWith(shown), key);
    assert.ok(bytes.equals(await downloaded(tab, "Download the body")), key);
    assert.equal(await tab.page.locator("main img").count(), 0);
  }
  await tab.picture("message-hex");

  await tab.go("#/topics/unusual?q=key:formula");
  await tab.click("Export");
  await tab.click("CSV");
  assert.match(String(await downloaded(tab, "Download")), /^\ufefftopic,.*\r\nunusual,.*,"'=1\+1\r\nsecond",\r\n$/);

  tab.clicks = 0;
  await tab.visit("Topics");
  await tab.click("copies");
  await choose(tab, "unusual.jsonl", exported);
  await tab.see("Sends 5 messages");
  await tab.audit("import");
  await tab.click("Import");
  await tab.see("Imported 5 messages into copies.");
  assert.equal(tab.clicks, 4);
  const copies = await stored("copies");
  assert.deepEqual(copies.map((it) => it.keys[0]).sort(), Object.keys(bodies).sort());
  for (const copy of copies) {
    assert.ok(bodies[copy.keys[0]][0].equals(bytesOf(copy)), copy.keys[0]);
    assert.deepEqual([copy.tag, copy.properties[markup]], [markup, markup]);
  }
});

test("an import sends nothing from a file with a bad line, and takes arrays and plain lines", async (t) => {
  await cluster.api("PUT", "/v1/topics/imports", {});
  const tab = await open(t, cluster, "#/topics/imports");
  await choose(tab, "broken.jsonl", Buffer.from(`${'{"body":"fine"}\n'.repeat(600)}\n{"body":`));
  await tab.see("Line 602 is not a JSON object");
  assert.equal(await tab.control("Import").getAttribute("aria-disabled"), "true");
  await tab.click("Cancel");
  await tab.page.getByRole("dialog").waitFor({ state: "detached" });
  for (const text of ['\ufeff[\r\n  { "body": "one" },\r\n  { "body": "two" }\r\n]', '\ufeff{"n":1.0}\r\n\r\nfour']) {
    await choose(tab, "messages.txt", Buffer.from(text));
    await tab.see("Sends 2 messages");
    await runBeside(text, await tab.command());
    await tab.click("Import");
    await tab.page.getByRole("dialog").waitFor({ state: "detached" });
  }
  // The form and its command have each sent every message.
  const expected = ["four", "one", "two", '{"n":1.0}'].flatMap((body) => [body, body]);
  assert.deepEqual((await stored("imports")).map((it) => it.body).sort(), expected);
});

test("the browser reads from the oldest message or an offset, excludes terms, and resends to one group", async (t) => {
  await cluster.api("PUT", "/v1/topics/parcels", { queues: 1 });
  const parcel = (_, n) => ({ body: `parcel-${n}.`, tag: n % 10 ? "web" : "shop" });
  await cluster.api("POST", "/v1/topics/parcels/messages", Array.from({ length: 60 }, parcel));
  for (const group of ["courier", "customs"]) {
    await cluster.api("PUT", `/v1/groups/${group}`, {});
    await cluster.api("POST", `/v1/groups/${group}/reset`, { topic: "parcels", to: "end" });
  }
  const tab = await openTopic(t, "parcels");
  const first = (text) => rows(tab).first().getByText(text).waitFor();
  await tab.click("Newest first");
  await tab.click("Oldest first");
  await first("parcel-0.");
  await tab.click("Show later");
  await countRows(tab, 60);
  await tab.click("Oldest first");
  await tab.click("Go to an offset…");
  await tab.fill("Offset", "25");
  await tab.audit("messages-offset");
  await tab.click("Show messages");
  await first("parcel-25.");
  await tab.fill("Filter", "-tag:web");
  await tab.enter();
  await tab.see("3 matches");

  await tab.click(rows(tab).first().getByRole("link"));
  await tab.audit("messages-oldest-first");
  await tab.click("Resend");
  await tab.page.getByLabel("Group", { exact: true }).selectOption("courier");
  await tab.see("Delivers one message to courier.");
  await tab.audit("messages-resend");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.click("Send");
  await tab.see("The message was resent to courier.");
  const receive = async (group) => (await cluster.api("POST", `/v1/groups/${group}/receive?topic=parcels`)).messages;
  assert.equal((await until("the copy", async () => (await receive("courier"))[0])).body, "parcel-30.");
  assert.deepEqual(await receive("customs"), []);

  await tab.go("#/topics/parcels?q=web%20OR%20shop");
  await tab.see("The search does not understand");
  await tab.click("中文");
  await tab.see("无法识别“OR”");
  await tab.click("EN");
});

test("a Kafka record is shown with its parts, and its copy keeps them", async (t) => {
  const headers = [
    { name: "trace", value: { base64: "AQI=" } },
    { name: "a", value: "1" },
    { name: "trace", value: null },
  ];
  const record = { key: { base64: "AGlk/w==" }, headers, timestampMs: 1_700_000_000_000 };
  await send("records", [{ tombstone: true, record }]);
  const tab = await openTopic(t, "records");
  await tab.page.getByRole("cell", { name: "\\x00id\\xff", exact: true }).waitFor();
  await tab.see("(tombstone)");
  await rows(tab).first().click();
  await tab.see("trace=\\x01\\x02");
  await tab.see("trace=null");

  await tab.click("Edit and send");
  const request = tab.page.waitForRequest((sent) => sent.method() === "POST" && sent.url().includes("/messages"));
  await tab.page.getByRole("dialog").getByRole("button", { name: "Send", exact: true }).click();
  const [copy] = (await request).postDataJSON();
  assert.deepEqual([copy.record, copy.tombstone], [record, true]);
  assert.equal((await (await request).response()).status(), 200);
});

test("the form encodes the JSON of a record with a subject", async (t) => {
  const schema = { type: "record", name: "Order", fields: [{ name: "item", type: "string" }] };
  await cluster.api("PUT", "/v1/topics/encoded", { queues: 1 });
  await cluster.api("PUT", "/v1/subjects/encoded-value", { format: "avro", schema });
  await cluster.api("POST", "/v1/topics/encoded/messages?subject=encoded-value", [{ body: '{"item":"hat"}' }]);
  const tab = await openTopic(t, "encoded");
  await rows(tab).first().click();
  await tab.click("Edit and send");

  const dialog = tab.page.getByRole("dialog");
  const submit = () => dialog.getByRole("button", { name: "Send", exact: true }).click();
  await dialog.getByLabel("Subject of the value").fill("encoded-value");
  await dialog.getByRole("textbox", { name: "Key", exact: true }).fill("New York");
  await dialog.locator("textarea").fill('{"item":"coat"}');
  await submit();
  await until("the copy", async () => (await stored("encoded")).length === 2);
  const [, copy] = await stored("encoded");
  assert.deepEqual([copy.record.key, copy.decoded.json], ["New York", '{"item":"coat"}']);
});
