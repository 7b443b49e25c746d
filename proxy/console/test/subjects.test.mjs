// The schema registry: subjects, their versions and settings, and the links to them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

const cluster = await startCluster();
const { api } = cluster;
const NAMES = { english: /^(Protobuf|Avro|JSON Schema|Subject( \d)?|Schema)$/ };
const subject = (name, body) => api(body ? "PUT" : "GET", `/v1/subjects/${encodeURIComponent(name)}`, body);
const record = (name, fields) =>
  JSON.stringify({ type: "record", name, fields: Object.entries(fields).map(([name, type]) => ({ name, type })) });
const marks = async (tab) => (await tab.page.locator(".schema-text mark").allInnerTexts()).map((it) => it.trim());
const select = (tab, label, value) => tab.page.getByLabel(label, { exact: true }).selectOption(value);

test("a topic gets a subject with a reference, whose versions are checked, compared and deleted", async (t) => {
  await api("PUT", "/v1/topics/orders", { queues: 1 });
  await subject("shop/money", { format: "avro", schema: record("Money", { cents: "long" }) });
  const order = (count) => record("Order", { id: "long", shop: "int", count, total: "Money" });
  const tab = await open(t, cluster, "#/topics/orders");
  await tab.click(tab.page.locator(".tabs").getByRole("link", { name: "Schemas" }));
  await tab.see("No subject of the schema registry describes this topic.");
  await tab.click("Create a subject");
  await select(tab, "Format", "avro");
  await tab.fill("Schema", order("int"));
  await tab.fill("Name 1", "Money");
  await tab.fill("Subject 1", "shop/money");
  await tab.click("Save the version");
  await tab.click("New version");
  await tab.fill("Schema", order("string"));
  await tab.see("The compatibility backward refuses this schema");
  assert.ok(await tab.control("Save the version").isDisabled());
  await tab.audit("subject-version", NAMES);
  await tab.fill("Schema", order("long"));
  await tab.click("Save the version");
  await tab.control("Delete version 2").waitFor();
  assert.deepEqual(await marks(tab), ['{ "name": "count", "type": "int" },', '{ "name": "count", "type": "long" },']);
  await tab.see(String((await subject("orders-value")).versions[1].id));

  await tab.click("Settings");
  await select(tab, "Compatibility", "full");
  await select(tab, "Enforcement", "reject");
  await tab.audit("subject-settings", NAMES);
  await tab.click("Save");
  await tab.see("Compatibility: full · Enforcement: Reject invalid messages");
  await tab.click("Delete version 1");
  await tab.click("Delete");
  await tab.control("Delete version 1 permanently").waitFor();
  await tab.audit("subject", NAMES);
  await tab.click("shop/money v1");
  await tab.click("Delete version 1");
  await tab.see("orders-value");
  await tab.click("Cancel");
  await tab.back();
  await tab.click(/^More/);
  await tab.click("Delete the subject");
  await tab.click("Delete");
  await tab.control("Delete version 2 permanently").waitFor();
  await tab.click(/^More/);
  await tab.click("Delete the subject permanently");
  await tab.see("can no longer be decoded");
  await tab.audit("subject-delete", NAMES);
  await tab.page.locator("dialog input").fill("orders-value");
  await tab.click("Delete");
  await tab.see("/v1/schema-registry");
  assert.deepEqual((await api("GET", "/v1/subjects?q=orders")).items, []);
});

test("a Protobuf subject is found from its type, the list and the search box", async (t) => {
  await api("PUT", "/v1/topics/refunds", { queues: 1 });
  const fields = ["  int64 id = 1;", "  string reason = 2;", "  bool full = 3;"];
  for (const count of [1, 2, 3]) {
    const schema = ['syntax = "proto3";', "message Refund {", ...fields.slice(0, count), "}"].join("\n");
    await subject("refunds-value", { format: "protobuf", schema });
  }
  await api("POST", "/v1/topics/refunds/messages", [{ tag: "paid", bodyBase64: "CAE=" }]);
  await until("the type", async () => (await api("GET", "/v1/catalog/types")).items.some((it) => it.type === "paid"));
  const tab = await open(t, cluster, "#/catalog/topic:refunds/types/paid?tab=schema");
  await tab.see("These fields come from the Protobuf subject refunds-value");
  assert.equal(await tab.control(/^(Edit the schema|Adopt as schema|Add a format)$/).count(), 0);
  await tab.audit("subject-type", NAMES);
  await tab.click("Show in the schema registry");
  await select(tab, "Version to compare with", "1");
  await until("both new fields", async () => (await marks(tab)).join(" ") === "string reason = 2; bool full = 3;");

  for (let at = 10; at < 61; at++) await subject(`stock-${at}-value`, { format: "json", schema: {} });
  await tab.visit("Schemas");
  await tab.see("stock-10-value");
  await tab.audit("subjects", NAMES);
  await tab.click("Next");
  await tab.see("stock-60-value");
  await tab.page.keyboard.press("Control+k");
  await tab.page.locator("dialog input").fill("refunds-v");
  await tab.control(/refunds-value/).click();
  await tab.see("message Refund");
});

test("JSON after a schema id is shown without the prefix", async (t) => {
  await api("PUT", "/v1/topics/notes", { queues: 1 });
  const body = Buffer.from('\0....{"text":"hello"}');
  body.writeUInt32BE((await subject("notes-value", { format: "json", schema: {} })).versions[0].id, 1);
  await api("POST", "/v1/topics/notes/messages", [{ bodyBase64: body.toString("base64") }]);
  const { items } = await api("GET", "/v1/topics/notes/messages");
  const tab = await open(t, cluster, `#/topics/notes?message=${items[0].position}`);
  await tab.control("Decoded JSON").waitFor();
});
