// Delayed messages and open transactions. Only the shop of `ferromq demo` leaves transactions open.
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, startShop, until } from "./harness/index.mjs";

const cluster = await startShop();

test("a delayed message is cancelled in five clicks", async (t) => {
  await cluster.cli(["topic", "create", "offers", "--kind", "delay"]);
  for (const key of ["offer-1", "offer-2"]) await cluster.cli(["pub", "offers", "--delay", "2h", "--key", key, key]);
  const tab = await open(t, cluster);
  await tab.visit("Topics", "Delayed");
  await tab.see("reminders");
  await tab.picture("delayed");
  await tab.fill("Topic", "offers");
  await tab.click(tab.page.getByRole("row", { name: "offer-1" }).getByRole("link").first());
  await tab.see("Due at");
  await tab.audit("delayed-message");
  await tab.click("Cancel delivery");
  await tab.see("Cancels 1 message of the topic offers.");
  assert.match(await cluster.shell(`${await tab.command()} --dry-run`), /\b1\b/);
  await tab.picture("delayed-cancel");
  await tab.click("Cancel delivery");
  await tab.see("Cancelled 1 message.");
  assert.equal(tab.clicks, 5);
  await tab.gone("offer-1");
  assert.deepEqual((await cluster.cli(["message", "timer", "list", "--topic", "offers"])).match(/offer-\d/g), [
    "offer-2",
  ]);
});

test("an open transaction is checked again in five clicks", async (t) => {
  // Most payments are open for a moment only. The oldest one, which the page lists first, stays open for minutes.
  const oldest = async () => (await cluster.api("GET", "/v1/transactions")).items[0].beginMs;
  await until("a slow payment", async () => Date.now() - (await oldest()) > 3000);
  const tab = await open(t, cluster);
  await tab.visit("Topics", "Delayed");
  await tab.click("Open transactions");
  await tab.click(tab.page.getByRole("row", { name: "payments" }).getByRole("link").first());
  await tab.see("The producer has not committed or rolled back this message.");
  await tab.see('"startedMs"');
  await tab.audit("transactions");
  await tab.click("Check again");
  await tab.see(/The broker has asked a producer of \S+ for the outcome./);
  assert.equal(tab.clicks, 5);
  const command = await tab.command();
  await cluster.shell(command);
  assert.ok((await cluster.cli(["message", "transaction", "list"])).includes(command.split(" ")[4]));
});

test("a Kafka transaction shows why it cannot complete", async (t) => {
  const page = await cluster.api("GET", "/v1/transactions");
  const item = { topic: "totals", id: "job-1", keys: [], beginMs: Date.now(), kafkaState: "PrepareCommit" };
  const json = { ...page, items: [{ ...item, problem: "topic totals is not writable" }] };
  const tab = await open(t, cluster);
  await tab.page.route("**/v1/transactions*", (route) => route.fulfill({ json }));
  await tab.visit("Topics", "Delayed");
  await tab.click("Open transactions");
  await tab.click(tab.page.getByRole("row", { name: "Kafka: PrepareCommit" }).getByRole("link").first());
  await tab.see("topic totals is not writable");
  assert.match(await tab.command(), /transaction list job-1/);
});
