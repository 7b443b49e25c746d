// The list of topics, and the tabs and changes of one topic.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { newFolder } from "./harness/cluster.mjs";
import { freePort, open, startCluster, startProcess, until } from "./harness/index.mjs";
import { importSource } from "./harness/source.mjs";

const cluster = await startCluster();
const names = async () => (await cluster.json(["topic", "list"])).map((it) => it.name);

test("a topic is created in three clicks, and a bad or taken name keeps the form", async (t) => {
  const tab = await open(t, cluster);
  await tab.visit("Topics");
  await tab.see("This cluster has no topics yet.");
  await tab.picture("topics-empty");
  await tab.click("Create topic");
  await tab.fill("Name", "orders eu");
  await tab.see("A name can contain only");
  await tab.fill("Name", "orders|eu%1");
  await tab.page.getByRole("dialog").getByLabel("Type").selectOption("fifo");
  await tab.fill("Queues on each broker", "3");
  await tab.page.getByLabel("Retention", { exact: true }).selectOption("limited");
  await tab.fill("Keep messages for", "30");
  await tab.see("Enter a duration above 0");
  await tab.fill("Keep messages for", "30d");
  await tab.fill("Size limit of each queue", "10GiB");
  await tab.click("Add an attribute");
  await tab.fill("Value", "100000");
  await tab.page.locator(".pair-list").getByLabel("Name").fill("max.message.bytes");
  await tab.audit("topic-create");
  const command = await tab.command();
  await tab.click("Create");
  await tab.see("This topic has no messages yet.");
  await tab.see("kept for 30 d, up to 10 GiB in each queue");
  // The attribute is optional, and took one more click.
  assert.equal(tab.clicks, 3 + 1);

  await cluster.shell(command.replace("orders|eu%1", "twin"));
  const [made, twin] = await Promise.all(
    ["orders%7Ceu%251", "twin"].map((name) => cluster.api("GET", `/v1/topics/${name}`)),
  );
  assert.deepEqual([made.kind, made.queues, made.brokers], ["fifo", 3, twin.brokers]);
  assert.ok((await names()).includes("orders|eu%1"));

  await tab.visit("Topics");
  await tab.click("Create topic");
  await tab.fill("Name", "twin");
  await tab.click("Create");
  await tab.see("already exists");
  assert.equal(await tab.page.getByLabel("Name", { exact: true }).inputValue(), "twin");
});

test("unused topics are two clicks away", async (t) => {
  await cluster.cli(["topic", "create", "forgotten"]);
  await cluster.cli(["pub", "busy"], "one\ntwo\n");
  const tab = await open(t, cluster);
  await tab.visit("Topics");
  await tab.see("busy");
  await tab.audit("topics");
  await tab.click("Only unused");
  await tab.gone("busy");
  await tab.see("forgotten");
  assert.equal(tab.clicks, 2);
  await tab.click("forgotten");
  await tab.click("Groups 0");
  await tab.see("No group consumes this topic.");
  await cluster.cli(["group", "create", "GROUP"]);
  assert.deepEqual(JSON.parse(await cluster.shell(await tab.command())).messages, []);
});

test("the tabs show groups, queues and traffic, and a change that hides messages says so first", async (t) => {
  await cluster.cli(["topic", "create", "stock", "--queues", "4"]);
  await cluster.cli(["group", "create", "warehouse"]);
  // This key selects queue 2. Messages in queue 0 would not be hidden.
  await cluster.cli(["pub", "stock", "--order-by", "b"], "item\n".repeat(40));
  await cluster.api("POST", "/v1/groups/warehouse/reset", { topic: "stock", to: "start" });
  const tab = await open(t, cluster, "#/topics/stock/groups");
  await tab.page.getByRole("row", { name: /warehouse.* 40 / }).waitFor();
  await tab.audit("topic-groups");
  await tab.click("Traffic");
  await tab.see("127.0.0.1");
  await tab.audit("topic-traffic");
  await tab.click("Queues 4");
  await tab.audit("topic-queues");
  const queues = async () => (await cluster.api("GET", "/v1/topics/stock")).queueList;
  const queue = await until("the figures", async () => (await queues()).find((it) => it.messages === 40));
  await tab.click(`${queue.broker} / ${queue.queue}`);
  await until(
    "the queue's messages",
    async () => (await tab.page.locator(".rows tbody tr").count()) === queue.messages,
  );

  await tab.click("Settings");
  await tab.audit("topic-settings");
  await tab.click("Edit settings");
  await tab.fill("Queues on each broker", "1");
  await tab.see("Consumers could no longer read these messages of stock");
  assert.ok(await tab.control("Save").isDisabled(), "hiding messages needs the user's consent");
  await tab.audit("topic-edit");
  await tab.fill("Queues on each broker", "6");
  await tab.gone("Consumers could no longer read these messages");
  await tab.see("Changes the topic on");
  const command = await tab.command();
  await tab.click("Save");
  await tab.control("Queues 6").waitFor();
  assert.equal((await cluster.json(["topic", "show", "stock"])).length, 6);
  await cluster.shell(command.replace("6", "7"));
  assert.equal((await cluster.json(["topic", "show", "stock"])).length, 7);
});

test("a shorter retention needs consent, and a stored one waits for it", async (t) => {
  const retentionOf = async (topic) => (await cluster.api("GET", `/v1/topics/${encodeURIComponent(topic)}`)).retention;
  // A topic of the type LITE only stores the attribute, as RocketMQ does.
  await cluster.api("PUT", "/v1/topics/moved", { kind: "lite", attributes: { "reserve.time": "2" } });
  await cluster.api("PUT", "/v1/topics/moved", { kind: "normal" });
  await cluster.cli(["pub", "moved"], "one\ntwo\nthree\n");
  const tab = await open(t, cluster, "#/topics/moved/settings");
  const isBlocked = async () => (await tab.control("Save").getAttribute("aria-disabled")) === "true";
  await tab.see("The stored limit of 2 h (reserve.time) is not in effect.");
  await tab.audit("topic-unapplied");

  await tab.click("Review the limit");
  await tab.see("delete 0 of its 3 stored messages now");
  await tab.audit("topic-retention");
  assert.ok(await isBlocked());
  await tab.click("I accept these consequences");
  await tab.click("Save");
  await tab.gone("is not in effect");
  await tab.see("kept for 2 h");

  await tab.click("Edit settings");
  await tab.fill("Keep messages for", "1h");
  await tab.see("limit the retention of moved to 1h");
  await tab.click("I accept these consequences");
  await tab.fill("Keep messages for", "10m");
  await tab.see("limit the retention of moved to 10m");
  await tab.audit("topic-shorter");
  assert.ok(await isBlocked());
  await tab.click("I accept these consequences");
  await tab.click("Save");
  await tab.see("kept for 10 min");
  assert.equal((await retentionOf("moved")).timeMs, 600_000);

  await cluster.cli(["group", "create", "audit"]);
  await tab.go("#/groups/audit");
  await tab.click("More actions");
  await tab.click("Retention of dead letters");
  await tab.page.getByLabel("Retention", { exact: true }).selectOption("unlimited");
  await tab.see("Changes the topic on");
  const command = await tab.command();
  await tab.click("Save");
  await tab.see("The retention was saved.");
  assert.equal((await retentionOf("%DLQ%audit")).timeMs, null);
  await cluster.shell(command.replace("unlimited", "30d"));
  assert.equal((await retentionOf("%DLQ%audit")).timeMs, 30 * 86_400_000);
});

test("deduplication and recorded deliveries are settings, not attributes", async (t) => {
  const attributes = async (name) => (await cluster.api("GET", `/v1/topics/${name}`)).brokers[0].attributes;
  const stored = async (name) => {
    const all = await attributes(name);
    return [all["dedup.window.ms"], all["dedup.key"], all["record.deliveries"]];
  };
  const tab = await open(t, cluster, "#/topics");
  await tab.click("Create topic");
  await tab.fill("Name", "charges");
  await tab.fill("Deduplication window", "10");
  await tab.see("Enter a duration above 0");
  await tab.fill("Deduplication window", "10m");
  await tab.fill("Deduplication key", "KEYS");
  await tab.click("Record deliveries");
  await tab.audit("topic-deduplication");
  await cluster.shell((await tab.command()).replace("charges", "refunds"));
  await tab.click("Create");
  await tab.see("This topic has no messages yet.");
  assert.deepEqual(await stored("charges"), ["600000", "KEYS", "true"]);
  assert.deepEqual(await attributes("refunds"), await attributes("charges"));

  await tab.click("Settings");
  const facts = tab.page.locator(".facts");
  await facts.getByText("10 min").waitFor();
  assert.match(await facts.innerText(), /Deduplication key\s+KEYS\s+Record deliveries\s+On/);
  assert.doesNotMatch(await tab.page.getByRole("main").innerText(), /dedup\.|record\./);
  await tab.audit("topic-deduplication-settings");

  await tab.click("Edit settings");
  assert.equal(await tab.page.locator(".pair-list input").count(), 0);
  await tab.fill("Deduplication key", "");
  await cluster.shell((await tab.command()).replace("charges", "refunds"));
  await tab.click("Save");
  await facts.getByText("Message id").waitFor();
  assert.deepEqual(await stored("charges"), ["600000", undefined, "true"]);
  assert.deepEqual(await attributes("refunds"), await attributes("charges"));

  await tab.click("Edit settings");
  await tab.fill("Deduplication window", "");
  await tab.click("Record deliveries");
  assert.equal(await tab.command(), "ferromq topic update charges --dedup-window off --record-deliveries false");
  await tab.click("Save");
  await tab.gone("Deduplication key");
  assert.deepEqual(await stored("charges"), [undefined, undefined, undefined]);
});

test("a window that closes a broker group to senders needs consent", async (t) => {
  const wide = await startCluster();
  const ports = { listenPort: await freePort(), haListenPort: await freePort(), httpPort: "off" };
  const store = { storePathRootDir: newFolder(), mappedFileSizeCommitLog: 64 << 20 };
  const keys = { namesrvAddr: wide.nameserver, brokerName: "broker-b", brokerIP1: "127.0.0.1", ...ports, ...store };
  const second = startProcess(["server", "broker", ...Object.entries(keys).map((pair) => `--set=${pair.join("=")}`)]);
  await until("two broker groups", async () => (await wide.api("GET", "/v1/brokers")).total === 2);
  await wide.cli(["topic", "create", "charges"]);

  const tab = await open(t, wide, "#/topics/charges/settings");
  await tab.click("Edit settings");
  await tab.fill("Deduplication window", "1h");
  await tab.see("make charges read-only on broker-b");
  assert.ok(await tab.control("Save").isDisabled());
  await tab.picture("topic-confined");
  await tab.click("I accept these consequences");
  await tab.click("Save");
  await tab.page.getByRole("row", { name: /broker-b.*Read only/ }).waitFor();
  assert.equal(await tab.page.getByRole("main").locator(".notice").count(), 0);
  await Promise.all([second.stop(), wide.stop()]);
});

test("a topic is deleted in five clicks, after a dry run and its typed name", async (t) => {
  await cluster.cli(["topic", "create", "old", "--queues", "2"]);
  await cluster.cli(["pub", "old"], "one\ntwo\nthree\n");
  const tab = await open(t, cluster);
  await tab.visit("Topics");
  await tab.click("old");
  await tab.click("More actions");
  await tab.click("Delete topic");
  await tab.see("Deletes 3 messages in 2 queues.");
  await tab.see("This topic received a message");
  assert.equal(await tab.control("Delete").getAttribute("aria-disabled"), "true");
  await tab.page.getByRole("dialog").getByRole("textbox").fill("old");
  await tab.picture("topic-delete");
  const command = await tab.command();
  await tab.click("Delete");
  await tab.see("The topic old was deleted.");
  assert.equal(tab.clicks, 5);
  assert.ok(!(await names()).includes("old"));
  await tab.go("#/topics/old");
  await tab.see("The topic old does not exist.");
  await cluster.shell(await tab.command());
  await cluster.shell(`${command} --yes`);
});

test("a pattern selects topics, which are downloaded, closed and deleted together", async (t) => {
  for (const name of ["tmp-a", "tmp-b", "tmp-kept", "my-tmp-c"])
    await cluster.api("PUT", `/v1/topics/${name}`, { queues: 1 });
  await cluster.api("PUT", "/v1/buses/kept", { topic: "tmp-kept" });
  await cluster.api("PUT", "/v1/archives/kept", { bus: "kept", retentionDays: 1 });
  for (const name of ["tmp-a", "tmp-kept"]) await cluster.cli(["pub", name, "one"]);
  await until("the list", async () => (await cluster.api("GET", "/v1/topics?q=tmp-")).total === 4);
  const tab = await open(t, cluster, "#/topics?q=TMP-*");
  await tab.see("3 in total");
  const [file] = await Promise.all([tab.page.waitForEvent("download"), tab.click("Download CSV")]);
  const lines = (await readFile(await file.path(), "utf8")).trim().split("\r\n");
  assert.deepEqual(
    lines.map((line) => line.split(",")[0]),
    ["name", "tmp-a", "tmp-b", "tmp-kept"],
  );

  await tab.click("Select tmp-b");
  await tab.audit("topics-selected");
  await tab.click("Change access");
  await tab.see("Sends to 1 topic will fail.");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.click("Save");
  await tab.see("Changed 1 topic.");
  assert.equal((await cluster.api("GET", "/v1/topics/tmp-b")).access, "read");

  await tab.click("Select tmp-a");
  await tab.click("Select all 3");
  await tab.see("3 selected");
  await tab.click("Delete");
  await tab.see("1 topic cannot be part of this change.");
  await tab.see("1 topic received messages in the last five minutes.");
  await tab.fill("Type 3 to confirm", "3");
  assert.equal(await tab.control("Delete").getAttribute("aria-disabled"), "true");
  await tab.audit("topics-delete");
  await tab.click("Leave out");
  await tab.fill("Type 2 to confirm", "2");
  await tab.see("Deletes 1 message in 2 topics.");
  const refuse = (route) =>
    route.request().method() === "DELETE"
      ? route.fulfill({ status: 503, json: { error: "no master" } })
      : route.fallback();
  await tab.page.route("**/v1/topics/tmp-b", refuse);
  await tab.enter();
  await tab.see("The change failed for 1 of 2 topics, and only these remain selected. tmp-b: No master");
  await tab.page.unroute("**/v1/topics/tmp-b");
  await tab.fill("Type 1 to confirm", "1");
  await tab.enter();
  await tab.see("Deleted 1 topic.");
  assert.deepEqual((await names()).filter((name) => name.includes("tmp-")).sort(), ["my-tmp-c", "tmp-kept"]);
});

test("topics show their size and are purged, and the loss of archived events needs consent", async (t) => {
  for (const name of ["log-a", "log-b", "log-kept"]) await cluster.api("PUT", `/v1/topics/${name}`, { queues: 1 });
  await cluster.api("PUT", "/v1/buses/log-kept", {});
  await cluster.api("PUT", "/v1/archives/logs", { bus: "log-kept", retentionDays: 1 });
  for (const name of ["log-a", "log-b", "log-kept"]) await cluster.cli(["pub", name, "x".repeat(2100)]);
  await cluster.api("PUT", "/v1/groups/auditor", {});
  await cluster.api("POST", "/v1/groups/auditor/reset", { topic: "log-a", to: "start" });
  const tab = await open(t, cluster, "#/topics?q=log-*");
  await tab.page.getByRole("row", { name: /log-a.* 2\.\d+\sKi?B/i }).waitFor();
  await tab.click("Select log-a");
  await tab.click("Select all 3");
  await tab.see("3 selected");
  await tab.click("Purge");
  await tab.see("Not yet consumed by 1 group: auditor (1)");
  await tab.audit("topics-purge");
  await tab.click("Leave out");
  await tab.fill("Type 2 to confirm", "2");
  await tab.enter();
  await tab.see("Purged 2 topics.");
  await tab.page.getByRole("row", { name: /log-a.* 0\sB/ }).waitFor();

  await tab.click("log-kept");
  const confirm = async (item, action) => {
    await tab.click("More actions");
    await tab.click(item);
    await tab.see("empty the archive “logs”");
    await tab.fill("Type log-kept to confirm", "log-kept");
    assert.equal(await tab.control(action).getAttribute("aria-disabled"), "true");
    await tab.click("I accept these consequences");
    await tab.audit(`topic-${action.toLowerCase()}-archived`);
    await tab.click(action);
  };
  await confirm("Purge messages", "Purge");
  await tab.see("Removed 1 message from log-kept.");
  await tab.see("All messages of this topic have expired or were purged.");
  await cluster.cli(["pub", "log-kept", "again"]);
  await confirm("Delete topic", "Delete");
  await tab.see("The topic log-kept was deleted.");
});

test("a spreadsheet reads every name as text", async () => {
  const { topicsCsv } = await importSource("topics/csv.ts");
  const cell = (name) => topicsCsv([{ name }])[1].split(",")[0];
  for (const name of ["-1", "-cmd|calc", "007", "1e5", "2024-01", "MAR-1", "1-Mar", "50%", "true"])
    assert.equal(cell(name), `'${name}`);
  for (const name of ["orders", "2fa-codes", "%DLQ%billing", "markets"]) assert.equal(cell(name), name);
});

test("a rule and a flow appear among the groups of a topic under their own names and states", async (t) => {
  await cluster.cli(["topic", "create", "sales", "--queues", "1"]);
  await cluster.api("PUT", "/v1/buses/sales", {});
  const targets = [{ name: "log", type: "stdout" }];
  await cluster.api("PUT", "/v1/buses/sales/rules/audit.v2", { targets });
  const source = { type: "rocketmq", config: { topic: "sales", start: "earliest" } };
  await cluster.api("PUT", "/v1/flows/totals", { source, targets });
  await cluster.cli(["pub", "sales", "{}"]);
  await cluster.cli(["rule", "pause", "audit.v2", "--bus", "sales"]);
  const tab = await open(t, cluster, "#/topics/sales/groups");
  await tab.page.getByRole("row", { name: /^Rule audit\.v2 .*Paused$/ }).waitFor();
  await tab.control("Flow totals").waitFor();
  assert.doesNotMatch(await tab.page.getByRole("table").innerText(), /EVENTBRIDGE|FLOW_GROUP|No members/);
  await tab.audit("topic-readers");
  await tab.click("Rule audit.v2");
  await tab.page.getByRole("heading", { name: "Rules / audit.v2" }).waitFor();
});

test("a topic with dots is created, found and deleted without its stored name", async (t) => {
  const tab = await open(t, cluster, "#/topics");
  const hidesStoredName = async () => assert.doesNotMatch(await tab.page.locator("body").innerText(), /shop%/);
  await tab.click("Create topic");
  await tab.fill("Name", "shop.orders");
  await tab.enter();
  await tab.page.getByRole("heading", { name: "Topics / shop.orders" }).waitFor();
  await tab.click(/^Partitions/);
  await tab.page.getByRole("columnheader", { name: "Partition" }).waitFor();
  await tab.audit("topic-partitions");
  await tab.click("Settings");
  await tab.see("retention.ms");
  assert.match(tab.page.url(), /#\/topics\/shop\.orders\/settings$/);
  await hidesStoredName();

  await tab.go("#/topics?q=shop.o");
  await tab.control("shop.orders").waitFor();
  await hidesStoredName();

  await cluster.api("POST", "/v1/topics/shop%25orders/purge");
  await tab.go("#/changes?q=shop.orders");
  await tab.see("POST /v1/topics/shop.orders/purge");
  await hidesStoredName();

  await tab.go("#/topics/shop%25orders/settings");
  await tab.page.getByRole("heading", { name: "Topics / shop.orders" }).waitFor();
  await tab.click("Delete topic");
  assert.equal(await tab.command(), "ferromq topic delete shop.orders");
  await tab.page.getByRole("dialog").getByRole("textbox").fill("shop.orders");
  await tab.enter();
  await tab.page.getByRole("heading", { name: "Topics", exact: true }).waitFor();
  assert.equal((await cluster.api("GET", "/v1/topics?q=shop.orders")).total, 0);
});
