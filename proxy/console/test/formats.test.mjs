// Protobuf bodies: declaring a format on the page of a type, and reading its messages.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

const cluster = await startCluster();
const golden = (name) => readFile(new URL(`../../events/formats/tests/golden/${name}`, import.meta.url));
// The message `Refund` with the `order_id` 2^53 + 1, and the start of another.
const BODIES = { whole: "088180808080808010", cut: "0881" };
const NAMES = { english: /^(Protobuf|Avro)$/ };

await cluster.api("PUT", "/v1/topics/refunds", { queues: 1 });
const draft = ([key, hex]) => ({ tag: "paid", keys: [key], bodyBase64: Buffer.from(hex, "hex").toString("base64") });
await cluster.api("POST", "/v1/topics/refunds/messages", Object.entries(BODIES).map(draft));
await until("the type", async () => (await cluster.api("GET", "/v1/catalog/types")).items.length > 0);

async function choose(tab, control, name) {
  const [chooser] = await Promise.all([tab.page.waitForEvent("filechooser"), tab.click(control)]);
  await chooser.setFiles({ name: name.split("/").at(-1), buffer: await golden(name), mimeType: "text/plain" });
}

test("a type gets a Protobuf file, and its messages are shown as JSON or as damaged", async (t) => {
  const tab = await open(t, cluster, "#/catalog/topic:refunds/types/paid?tab=schema");
  await tab.click("Add a format");
  await choose(tab, "Choose a file", "order.proto");
  await choose(tab, "Add an import", "shop/money.proto");
  await tab.fill("Import path", "shop/money.proto");
  await tab.fill("Message", "Refund");
  await tab.audit("format-dialog", NAMES);
  await tab.click("Save");
  await tab.see("$.order_id");
  await tab.see("message Refund");
  await tab.audit("format", NAMES);
  await tab.click("Samples");
  await tab.see("9007199254740993");
  await tab.see("the body ends in the middle of a value");

  await tab.go("#/topics/refunds");
  await tab.see('{"order_id":9007199254740993}');
  await tab.click("Export");
  await tab.click("CSV");
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.click("Download")]);
  assert.match(await readFile(await download.path(), "utf8"), /,"{""order_id"":9007199254740993}",CIGAgICAgIAQ\r\n/);
  const { items } = await cluster.api("GET", "/v1/topics/refunds/messages");
  const show = (key) => tab.go(`#/topics/refunds?message=${items.find(({ keys }) => keys[0] === key).position}`);
  await show("whole");
  await tab.control("Decoded Protobuf").waitFor();
  assert.match(await tab.page.locator(".message .body-text").innerText(), /"order_id": 9007199254740993/);
  await tab.audit("message-decoded", NAMES);
  await tab.click("Stored bytes");
  assert.match(await tab.page.locator(".message .body-text").innerText(), /08 81 80/);
  await show("cut");
  await tab.see("The body is not valid Protobuf");

  await tab.go("#/catalog/topic:refunds/types/paid?tab=schema");
  await tab.click("Remove the format");
  await tab.click("Delete");
  await tab.control("Add a format").waitFor();
  assert.deepEqual((await cluster.api("GET", "/v1/catalog/formats")).items, []);
});
