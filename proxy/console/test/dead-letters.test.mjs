// The dead letters of groups, rules and flows.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { after, test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

const cluster = await startCluster();
const accepted = [];
let refuses = true;
const receiver = createServer((request, response) => {
  if (!refuses) accepted.push(request.headers["ce-id"]);
  response.writeHead(refuses ? 422 : 200).end(refuses ? "<b>no such customer</b>" : "");
});
await once(receiver.listen(0, "127.0.0.1"), "listening");
after(() => receiver.close().closeAllConnections());

const sources = async () => (await cluster.api("GET", "/v1/dead-letters")).items;
const dies = (name, count) =>
  until(`the dead letters of ${name}`, async () => (await sources()).find((it) => it.name === name)?.count === count);
const receive = async () => (await cluster.api("POST", "/v1/groups/mailer/receive?topic=mails&max=32")).messages;
const keysOfDead = async () =>
  (await cluster.cli(["dead", "list", "--group", "mailer", "-o", "json"])).match(/mail-\d/g) ?? [];

test("one chosen dead letter of a group is redriven in four clicks, and the others are discarded", async (t) => {
  const tab = await open(t, cluster, "#/dead-letters");
  await tab.see("There are no dead letters.");
  await cluster.shell(await tab.command());

  await cluster.cli(["topic", "create", "mails", "--queues", "1"]);
  await cluster.cli(["group", "create", "mailer", "--retries", "0"]);
  await receive();
  for (const number of [1, 2, 3]) {
    await cluster.cli(["pub", "mails", "--key", `mail-${number}`, `{"to": "<i>${number}</i>", "fee": 19.90}`]);
  }
  await until("three dead letters", async () => {
    const receipts = (await receive()).map(({ receipt }) => receipt);
    if (receipts.length) await cluster.api("POST", "/v1/groups/mailer/change-invisible", { receipts, invisibleMs: 1 });
    return (await sources())[0]?.count === 3;
  });

  // The search box lists the message before its copies.
  const copies = async () => (await cluster.api("GET", "/v1/search?q=mail-1")).messages.map(({ topic }) => topic);
  await until("the copy", async () => (await copies()).includes("%DLQ%mailer"));
  await tab.click(/^Name, key or id/);
  await tab.page.getByRole("combobox").fill("mail-1");
  await tab.see("dead letter of mailer");
  await tab.enter();
  await tab.page.waitForURL(/#\/topics\/mails\?message=/);

  await tab.visit("Overview");
  tab.clicks = 0;
  await tab.visit("Dead letters");
  await tab.see('{"to": "<i>2</i>", "fee": 19.90}');
  await tab.click(tab.page.getByRole("row", { name: "mail-2" }).getByRole("checkbox"));
  await tab.click("Redrive 1 selected");
  await tab.see("Redrives 1 dead letter.");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.picture("redrive-dialog");
  await tab.click("Redrive");
  await tab.see("Redrove 1 dead letter.");
  assert.equal(tab.clicks, 4);
  assert.deepEqual([...new Set(await keysOfDead())].sort(), ["mail-1", "mail-3"]);
  assert.deepEqual((await until("the message", async () => (await receive())[0])).keys, ["mail-2"]);

  await tab.click(tab.page.getByRole("row", { name: "mail-1" }).getByRole("link"));
  await tab.see("The group mailer gave up on this message.");
  await tab.audit("dead-letters-of-group");
  await tab.click("Discard all");
  await tab.see("Discards 2 dead letters.");
  await cluster.shell(`${await tab.command()} --dry-run`);
  await tab.fill("Type mailer to confirm", "mailer");
  await tab.click("Discard");
  await tab.see("Discarded 2 dead letters.");
  assert.deepEqual(await keysOfDead(), []);
});

test("the dead letters of a rule and a flow show their reasons, and are redriven in four clicks", async (t) => {
  await cluster.cli(["rule", "create", "crm", "--http", `http://127.0.0.1:${receiver.address().port}/`]);
  const flow = (js) => ({
    source: { type: "bus", config: { bus: "default", start: "earliest" } },
    steps: [{ js: `export default ({data}) => ({data: ${js}})` }],
    targets: [{ name: "out", type: "rocketmq", config: { topic: "names" } }],
  });
  await cluster.api("PUT", "/v1/flows/names", flow("data.customer.name"));
  for (const id of ["one", "two"]) await cluster.cli(["event", "put", "--type", "paid", "--id", id, '{"fee": 19.90}']);
  await Promise.all([dies("crm", 2), dies("names", 2)]);
  refuses = false;

  const tab = await open(t, cluster);
  const source = (name) => tab.page.getByRole("table", { name: "Consumers" }).getByRole("link", { name });
  await tab.visit("Dead letters");
  await tab.see("<b>no such customer</b>");
  await tab.click(source("crm"));
  await tab.see("Rule crm");
  await tab.audit("dead-letters");
  await tab.click("Redrive all");
  await tab.see("Redrives 2 dead letters.");
  const command = await tab.command();
  await tab.click("Redrive");
  await tab.see("Redrove 2 dead letters.");
  assert.equal(tab.clicks, 4);
  await until("the deliveries", () => accepted.length === 2);
  await until("the recorded delivery", async () => /delivered/.test(await cluster.cli(["event", "show", "one"])));
  assert.match(await cluster.shell(command), /\b0\b/);

  const [{ position }] = (await cluster.api("GET", "/v1/topics/default/messages")).items;
  await tab.go(`#/topics/default?message=${encodeURIComponent(position)}`);
  await tab.page.locator("ol.trail").getByText("Flow names").waitFor();
  await tab.page.locator("ol.trail li", { hasText: "Rule crm" }).getByText("delivered").waitFor();
  await tab.picture("timeline");
  const entries = await tab.page.locator("ol.trail li").allInnerTexts();
  assert.match(entries.at(-1), /^Rule crm\s.*delivered/s, "the redriven delivery is later than the flow's failure");
  await tab.click("中文");
  await tab.see("目标返回了 422 Unprocessable Entity：<b>no such customer</b>");
  await tab.click("EN");

  await tab.visit("Dead letters");
  await tab.click(source("names"));
  await tab.click(tab.page.getByRole("row", { name: "1 (js)" }).getByRole("link").first());
  await tab.see("Show the source message");
  await tab.audit("dead-letters-of-flow");
  await cluster.api("PUT", "/v1/flows/names", flow('"unknown"'));
  await until(
    "the new definition",
    async () => (await cluster.api("GET", "/v1/flows/names")).status.state === "running",
  );
  await tab.click("Redrive all");
  await tab.see("Redrives 2 dead letters.");
  await cluster.shell(await tab.command());
  await until("the results", async () => (await cluster.cli(["sub", "names", "--no-follow"])) === "unknown\nunknown\n");
});

test("the dead letter of a deleted rule stays until another rule is chosen", async (t) => {
  await cluster.cli(["event", "bus", "create", "moved"]);
  await cluster.cli(["rule", "create", "former", "-b", "moved", "--stdout", "--body", "$.data.absent"]);
  await cluster.cli(["event", "put", "-b", "moved", "--type", "paid", "7"]);
  await dies("former", 1);
  await cluster.cli(["rule", "delete", "former", "-b", "moved", "--yes"]);
  await cluster.cli(["rule", "create", "heir", "-b", "moved", "--to-topic", "inherited"]);
  await cluster.cli(["topic", "create", "inherited"]);

  const tab = await open(t, cluster);
  await tab.visit("Dead letters");
  await tab.click(tab.page.getByRole("table", { name: "Consumers" }).getByRole("link", { name: "former" }));
  await tab.click("Redrive all");
  await tab.see("because the rule “former” does not exist");
  await tab.page.getByLabel("Deliver to").selectOption("heir / target");
  await tab.see("Redrives 1 dead letter.");
  assert.match(await tab.command(), /--to-rule heir --to-target target/);
  await tab.click("Redrive");
  await until("the delivery", async () => (await cluster.cli(["sub", "inherited", "--no-follow"])) === "7\n");
});

test("dead letters are filtered by topic, time and text, and the selection is exported and redriven", async (t) => {
  await cluster.cli(["group", "create", "billing", "--retries", "0"]);
  const take = async (topic) =>
    (await cluster.api("POST", `/v1/groups/billing/receive?topic=${topic}&max=32`)).messages;
  for (const [index, topic] of ["payments", "refunds"].entries()) {
    await cluster.cli(["topic", "create", topic, "--queues", "1"]);
    await take(topic);
    await cluster.api(
      "POST",
      `/v1/topics/${topic}/messages`,
      [10, 20, 30].map((sum) => ({ body: `{"sum":${sum}}` })),
    );
    await until("the dead letters", async () => {
      const receipts = (await take(topic)).map(({ receipt }) => receipt);
      if (receipts.length)
        await cluster.api("POST", "/v1/groups/billing/change-invisible", { receipts, invisibleMs: 1 });
      return (await sources()).find((it) => it.name === "billing")?.count === 3 * (index + 1);
    });
  }
  const tab = await open(t, cluster, "#/dead-letters?kind=group&name=billing");
  const rows = (count) =>
    until(`${count} rows`, async () => (await tab.page.locator(".dead-letters tbody tr").count()) === count);
  await rows(6);
  await tab.click("All topics");
  await tab.click("refunds");
  await rows(3);
  await tab.click("All time");
  await tab.click("Last hour");
  await tab.click("Discard matching");
  await tab.see("Discards 3 dead letters.");
  assert.match(await cluster.shell(`${await tab.command()} --dry-run`), /purge 3 of the 6/);
  await tab.click("Cancel");

  await tab.fill("Filter the dead letters", "$.sum > 10");
  await tab.enter();
  await rows(2);
  await tab.audit("dead-letters-filtered");
  await tab.click("Export");
  await tab.see("The selection has 2 dead letters.");
  await tab.audit("dead-letters-export");
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.click("Download")]);
  const lines = (await readFile(await download.path(), "utf8")).trim().split("\n");
  assert.deepEqual(lines.map((line) => JSON.parse(line).body).sort(), ['{"sum":20}', '{"sum":30}']);

  await tab.click("Redrive matching");
  await tab.see("Redrives 2 dead letters.");
  await tab.click("Redrive");
  await tab.see("No dead letter matches the filter.");
  await tab.click("Clear the filter");
  await rows(4);
});

test("selected dead letters of a rule and a flow are redriven and discarded", async (t) => {
  await cluster.api("PUT", "/v1/buses/cards", {});
  await cluster.api("PUT", "/v1/topics/masked", { queues: 1 });
  const save = async (edits) => {
    const targets = [{ name: "out", type: "rocketmq", config: { topic: "masked" }, edits }];
    await cluster.api("PUT", "/v1/buses/cards/rules/hide", { targets });
    await cluster.api("PUT", "/v1/flows/cover", {
      source: { type: "bus", config: { bus: "cards", start: "earliest" } },
      targets,
    });
  };
  await save([{ op: "mask", path: "$.data.card" }]);
  await cluster.cli(["pub", "cards"], "amber\nblue\ncyan\ngreen\n");
  await Promise.all([dies("hide", 4), dies("cover", 4)]);
  await save(undefined);
  for (const [kind, name] of Object.entries({ rule: "hide", flow: "cover" })) {
    const tab = await open(
      t,
      cluster,
      `#/dead-letters?kind=${kind}&name=${kind === "rule" ? "cards/" : ""}${name}&match=blue`,
    );
    await tab.click("Redrive matching");
    await tab.see("Redrives 1 dead letter.");
    await tab.click("Redrive");
    await tab.click("Clear the filter");
    await tab.click(tab.page.getByRole("row", { name: "cyan" }).getByRole("checkbox"));
    await tab.audit(`dead-letters-selected-of-${kind}`);
    await tab.click("Discard 1 selected");
    await tab.see("Discards 1 dead letter.");
    assert.match(await cluster.shell(`${await tab.command()} --yes`), /\b1 dead letter\b/);
    await tab.click("Cancel");
    await tab.page.reload();
    await tab.click("Discard all");
    await tab.see("Discards 2 dead letters.");
    await tab.fill(`Type ${name} to confirm`, name);
    await tab.click("Discard");
    await dies(name, undefined);
  }
  await until("the results", async () => (await cluster.cli(["sub", "masked", "--no-follow"])) === "blue\nblue\n");
});
