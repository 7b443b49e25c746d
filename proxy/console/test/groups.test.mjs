// Consumer groups: the cause of a lag, pausing, resetting offsets, and settings.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { open, startCluster, until } from "./harness/index.mjs";

const cluster = await startCluster();
const receive = async (group, topic, invisibleMs) => {
  const path = `/v1/groups/${group}/receive?topic=${topic}&max=1&waitMs=0&invisibleMs=${invisibleMs}`;
  return (await cluster.api("POST", path)).messages;
};
const lagOf = async (group) => (await cluster.json(["group", "lag", group])).reduce((sum, it) => sum + it.lag, 0);
async function openGroup(t, group) {
  const tab = await open(t, cluster);
  await tab.visit("Groups");
  await tab.click(group);
  return tab;
}

// A consumer of an ordered topic fails on one message. A queue counts as stuck after 20 seconds, so it starts first.
await cluster.cli(["topic", "create", "parcels", "--kind", "fifo", "--queues", "1"]);
await cluster.cli(["group", "create", "shipping", "--ordered", "true", "--retries", "1000"]);
await cluster.cli(["pub", "parcels", "--order-by", "a", "--key", "parcel-7", '{"address":null}']);
await cluster.cli(["pub", "parcels", "--order-by", "a"], "good\n".repeat(4));
await cluster.api("POST", "/v1/groups/shipping/reset", { topic: "parcels", to: "start" });
// This group holds a message without order, which is no reason to skip it.
await cluster.cli(["group", "create", "labels"]);
await cluster.api("POST", "/v1/groups/labels/reset", { topic: "parcels", to: "start" });
await cluster.api("POST", "/v1/groups/labels/receive?topic=parcels&max=5&waitMs=5000&invisibleMs=3600000");
let consuming = true;
const consumer = (async () => {
  while (consuming) {
    const good = (await receive("shipping", "parcels", 10_000).catch(() => [])).filter((it) => it.body === "good");
    if (good.length > 0)
      await cluster.api("POST", "/v1/groups/shipping/ack", { receipts: good.map((it) => it.receipt) });
    await pause(300);
  }
})();
after(() => {
  consuming = false;
  return consumer;
});

test("a group is created, changed and deleted", async (t) => {
  const tab = await open(t, cluster, "#/groups");
  await tab.click("Create group");
  await tab.fill("Name", "audit|eu");
  await tab.picture("group-create");
  await tab.click("Create");
  await tab.see("Consumes no topic yet");
  await tab.picture("group-empty");
  await tab.click("Settings");
  await tab.click("Edit settings");
  await tab.fill("Retries", "3");
  assert.equal(await tab.command(), "ferromq group update 'audit|eu' --retries 3");
  await tab.click("Save");
  await tab.see("3, then a message becomes a dead letter");
  assert.equal((await cluster.json(["group", "show", "audit|eu"]))[0].retries, 3);
  await tab.audit("group-settings");
  await tab.click("Delete group");
  await tab.see("Deletes the settings and offsets of the group.");
  await tab.page.getByRole("dialog").getByRole("textbox").fill("audit|eu");
  const command = await tab.command();
  await tab.click("Delete");
  await tab.see("The group audit|eu was deleted.");
  assert.ok(!(await cluster.json(["group", "list"])).some((it) => it.name === "audit|eu"));

  await tab.go("#/groups/audit%7Ceu/members");
  await tab.see("The group audit|eu does not exist.");
  await cluster.shell(await tab.command());
  await tab.page.reload();
  await tab.see("No consumer is connected.");
  await cluster.shell(`${command} --yes`);
});

test("a group begins to broadcast after a consent, and shows the lag of each instance", async (t) => {
  await cluster.cli(["topic", "create", "prices", "--queues", "1"]);
  await cluster.cli(["group", "create", "caches"]);
  await cluster.cli(["pub", "prices"], "old\n".repeat(2));
  await cluster.api("POST", "/v1/groups/caches/reset", { topic: "prices", to: "start" });
  const tab = await open(t, cluster, "#/groups/caches/settings");
  await tab.see("Each message goes to one consumer.");
  await tab.gone(/^(Broadcasting|Instances|Instance expiry)$/);
  await tab.click("Edit settings");
  await tab.page.getByLabel("Message model").selectOption("broadcasting");
  await tab.fill("Instance expiry", "1h");
  await tab.see("skip 2 unread messages of the group caches");
  assert.ok(await tab.control("Save").isDisabled());
  assert.equal(await tab.command(), "ferromq group update caches --model broadcasting --instance-expiry 1h");
  await tab.audit("group-broadcast-dialog");
  await tab.click("I accept these consequences");
  await tab.click("Save");
  await tab.control("Instances").waitFor();
  assert.match(await tab.page.locator(".facts").innerText(), /every instance\.\s+Instance expiry\s+1h/);
  await tab.gone("Add a lane");
  await tab.audit("group-broadcast-settings");
  await tab.click("Instances");
  await tab.see("An instance appears here");

  const receiveAs = (instance, waitMs) =>
    cluster.api("POST", `/v1/groups/caches/receive?topic=prices&max=32&waitMs=${waitMs}&instance=${instance}`);
  for (const instance of ["web-1", "web-2"]) await receiveAs(instance, 0);
  await cluster.api("POST", "/v1/topics/prices/messages", [{ body: "a" }, { body: "b" }, { body: "c" }]);
  const { messages } = await receiveAs("web-1", 5000);
  await cluster.api("POST", "/v1/groups/caches/ack", { receipts: [messages[0].receipt] });
  await tab.click(tab.page.getByRole("main").getByRole("link", { name: "Overview" }));
  await tab.picture("group-broadcast");
  await tab.click("Show the instances");
  await tab.page.getByRole("row", { name: /^web-1 prices 2 / }).waitFor();
  await tab.page.getByRole("row", { name: /^web-2 prices 3 0 / }).waitFor();
  await tab.audit("group-instances");
});

test("a group is created as a broadcasting group", async (t) => {
  const tab = await open(t, cluster, "#/groups");
  await tab.click("Create group");
  await tab.fill("Name", "screens");
  await tab.page.getByLabel("Message model").selectOption("broadcasting");
  assert.equal(await tab.command(), "ferromq group create screens --model broadcasting");
  await tab.click("Create");
  await tab.control("Instances").waitFor();
  const { model, instanceExpiry } = (await cluster.api("GET", "/v1/groups/screens")).settings;
  assert.deepEqual([model, instanceExpiry], ["broadcasting", "10m"]);
});

test("lanes are added, changed and deleted", async (t) => {
  const lanes = async (group) => (await cluster.api("GET", `/v1/groups/${group}`)).settings.lanes;
  for (const group of ["checkout", "twin"]) await cluster.cli(["group", "create", group]);
  const tab = await open(t, cluster, "#/groups/checkout/settings");
  const submit = async (action) => {
    const command = await tab.page.locator("dialog .command code").innerText();
    await cluster.shell(command.replace("checkout", "twin"));
    await tab.click(action);
    await tab.page.getByRole("dialog").waitFor({ state: "detached" });
    assert.deepEqual(await lanes("twin"), await lanes("checkout"));
  };
  await tab.click("Add a lane");
  await tab.fill("Name", "canary");
  assert.ok(await tab.control("Save").isDisabled(), "a lane needs a user or a client id");
  await tab.fill("Users", "checkout-v2\n tester-* \n");
  await tab.see("Changes the group on broker-a.");
  await tab.audit("group-lane");
  await submit("Save");
  await tab.page.getByRole("row", { name: /^main 95% of the keys/ }).waitFor();

  await tab.click("Add a lane");
  await tab.fill("Name", "canary");
  await tab.see("already has a lane with this name");
  await tab.fill("Name", "europe");
  await tab.click("By filter");
  await tab.fill("Filter", "region =");
  await tab.fill("Client ids", "eu-*");
  await tab.see(/filter of the lane .europe. is invalid/);
  await tab.fill("Filter", "region IN ('fr', 'de')");
  await submit("Save");

  await tab.click("Actions for the lane canary");
  await tab.click("Edit lane");
  await tab.fill("Share of the keys (%)", "25");
  await submit("Save");
  const europe = { name: "europe", filter: "region IN ('fr', 'de')", clients: ["eu-*"] };
  assert.deepEqual(await lanes("checkout"), [
    { name: "canary", share: 25, users: ["checkout-v2", "tester-*"] },
    europe,
  ]);
  await tab.page.getByRole("row", { name: /^main 75% of the keys/ }).waitFor();
  await tab.audit("group-lanes");

  await tab.click("Actions for the lane canary");
  await tab.click("Delete lane");
  await tab.see("No message is lost.");
  await submit("Delete");
  assert.deepEqual(await lanes("checkout"), [europe]);
});

test("members show their users and lanes, and each lane counts its members", async (t) => {
  await cluster.api("PUT", "/v1/groups/search", { lanes: [{ name: "canary", share: 5, users: ["search-v2"] }] });
  // The tests of the servers cover these fields with real consumers.
  const member = { address: "10.0.0.7:4100", language: "JAVA", version: "V5_2_0", subscriptions: { orders: "*" } };
  const memberList = [
    { ...member, client: "pod-1", user: "search-v2", lane: "canary" },
    { ...member, client: "pod-2", user: "search-v1", lane: "main" },
    { ...member, client: "pod-3", user: null, lane: "main" },
  ];
  const json = { ...(await cluster.api("GET", "/v1/groups/search")), memberList };
  const tab = await open(t, cluster);
  await tab.page.route("**/v1/groups/search", (route) => route.fulfill({ json }));
  await tab.go("#/groups/search/members");
  await tab.page.getByRole("row", { name: /^pod-1 search-v2 canary / }).waitFor();
  await tab.page.getByRole("row", { name: /^pod-3 – main / }).waitFor();
  await tab.audit("group-members");
  await tab.click("Settings");
  await tab.page.getByRole("row", { name: /^canary 5% of the keys search-v2 – 1/ }).waitFor();
  await tab.page.getByRole("row", { name: /^main 95% of the keys – – 2/ }).waitFor();
});

test("a group is paused in three clicks, and resumed", async (t) => {
  await cluster.cli(["group", "create", "mailer"]);
  const enabled = async () => (await cluster.json(["group", "show", "mailer"]))[0].enabled;
  const tab = await openGroup(t, "mailer");
  await tab.click("Pause");
  await tab.see("The group mailer was paused.");
  assert.deepEqual([tab.clicks, await enabled()], [3, false]);
  await tab.control("Resume").waitFor();
  await tab.picture("group-paused");
  await tab.click("Resume");
  await tab.see("The group mailer was resumed.");
  assert.equal(await enabled(), true);

  await tab.click("Settings");
  await tab.see("Pausing stops delivery");
  await cluster.shell(await tab.command());
  assert.equal(await enabled(), false);
});

test("offsets are reset to a time after a dry run, and the reset can be undone", async (t) => {
  await cluster.cli(["topic", "create", "invoices", "--queues", "1"]);
  await cluster.cli(["group", "create", "billing"]);
  await cluster.cli(["pub", "invoices"], "early\n".repeat(7));
  const second = Math.floor(Date.now() / 1000) * 1000 + 1000;
  await until("the next second", () => Date.now() > second);
  await cluster.cli(["pub", "invoices"], "late\n".repeat(3));
  await cluster.api("POST", "/v1/groups/billing/reset", { topic: "invoices", to: "start" });

  const tab = await openGroup(t, "billing");
  await tab.see("Consumes invoices");
  await tab.click("Reset offsets");
  const local = new Date(second).toLocaleString("sv-SE", { timeZone: "Europe/Paris" }).replace(" ", "T");
  await tab.page.getByLabel(/^Time/).fill(local.replace(/(T\d\d:\d\d):00$/, "$1"));
  await tab.see("Skips 7 messages in 1 queue.");
  await tab.audit("group-reset");
  const command = await tab.command();
  assert.equal(await lagOf("billing"), 10);
  await tab.click("Reset");
  await tab.see("7 skipped");
  assert.deepEqual([tab.clicks, await lagOf("billing")], [4, 3]);
  await tab.page.reload();
  await tab.see(/The offsets in invoices were reset at .*: 7 skipped/);
  await tab.picture("group-undo");
  await tab.click("Undo");
  await tab.see("Repeats 7 messages in 1 queue.");
  assert.equal(
    await tab.command(),
    "ferromq group reset billing --topic invoices --broker broker-a --queue 0 --offset 0",
  );
  await tab.audit("group-undo-dialog");
  await tab.click("Undo");
  await tab.see("The previous offsets of billing were restored.");
  await tab.gone("The offsets in invoices were reset");
  assert.equal(await lagOf("billing"), 10);
  await cluster.shell(`${command} --yes`);
  assert.equal(await lagOf("billing"), 3);
});

test("a stuck group shows the message that blocks it, which can be skipped", async (t) => {
  await until("a stuck queue", async () => (await cluster.api("GET", "/v1/groups/shipping")).state === "stuck");
  const tab = await open(t, cluster, "#/groups");
  await tab.see("Stuck in 1 queue");
  await tab.audit("groups");
  await tab.click("shipping");
  await tab.see("A failing message blocks queue 0 of parcels");
  await tab.see('{"address":null}');
  await tab.audit("group");
  await tab.click(/parcel-7/);
  await tab.page.locator(".trace").getByRole("link", { name: "shipping" }).first().waitFor();
  await tab.picture("group-message");
  await tab.click("Queues 1 stuck");
  await tab.see("Stuck for");
  await tab.audit("group-queues");
  await tab.click(/^In flight/);
  await tab.see("parcel-7");
  await tab.audit("group-in-flight");

  await tab.click(tab.page.getByRole("main").getByRole("link", { name: "Overview" }));
  await tab.click("Skip this message");
  await tab.see("One message becomes a dead letter");
  assert.equal(await tab.command(), "ferromq message reject parcels broker-a:0:0 --group shipping");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.click("Move");
  await until("an empty queue", async () => (await cluster.api("GET", "/v1/groups/shipping")).lag === 0);
  await tab.gone("A failing message blocks");
  assert.equal((await cluster.api("GET", "/v1/groups/shipping/dead-letters")).items.length, 1);
});

test("a message that is only unacknowledged is shown without the offer to skip it", async (t) => {
  const tab = await open(t, cluster, "#/groups/labels");
  await tab.see("The consumer may be busy with other messages");
  await tab.see("parcel-7");
  await tab.gone("Skip this message");
  await tab.audit("group-unacknowledged");
});

test("a group behind a Kafka transaction names it under Kafka's names, and can abort it", async (t) => {
  await cluster.api("PUT", "/v1/topics/shop.orders", {});
  await cluster.api("PUT", "/v1/groups/shop.billing", {});
  const [id, topic, beginMs] = ["billing-tx-0", "shop%orders", Date.now() - 90_000];
  // The tests of the Kafka protocol cover these answers with a real transaction.
  const waiting = {
    ...(await cluster.api("GET", "/v1/groups/shop.billing")),
    state: "stuck",
    lag: 20,
    cause: { code: "openTransaction", text: "", topic, blocks: false },
    transactions: [{ id, state: "Ongoing", beginMs, overdue: true, topics: [topic] }],
  };
  const aborts = [];
  const tab = await open(t, cluster);
  await tab.page.route("**/v1/groups/shop.billing", (route) => route.fulfill({ json: waiting }));
  await tab.page.route("**/v1/transactions/abort*", (route) => {
    const query = Object.fromEntries(new URL(route.request().url()).searchParams);
    if (!query.dryRun) aborts.push(query);
    return route.fulfill({ json: { id, beginMs, topics: [topic], groups: ["shop%billing"] } });
  });

  await tab.go("#/groups/shop.billing");
  await tab.see("The open transaction billing-tx-0 holds the offsets in shop.orders");
  await tab.audit("group-transaction");
  await tab.click("Abort transaction");
  await tab.see("The consumers of shop.billing continue at their last committed offsets.");
  await tab.see("ferromq message transaction abort billing-tx-0");
  assert.deepEqual(aborts, []);
  await tab.click("Abort transaction");
  await tab.see("Aborted the transaction billing-tx-0.");
  assert.deepEqual(aborts, [{ id, beginMs: String(beginMs), topic }]);
});
