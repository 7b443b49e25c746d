// The pages of mirrors, in the console of the target cluster. The source is a second server with access control.
import assert from "node:assert/strict";
import { before, test } from "node:test";
import { ADMIN, open, startCluster, until } from "./harness/index.mjs";

let source, target;
before(async () => {
  const proxy = { eventTargetNetworks: "127.0.0.1" };
  [source, target] = await Promise.all([startCluster({ auth: true }), startCluster({ proxy })]);
  const fill = async (topic) => {
    await source.api("PUT", `/v1/topics/${topic}`, { queues: 1 });
    await publish(topic, 3);
  };
  const auth = { type: "rocketmq", accessKey: ADMIN.user, secretKey: ADMIN.password };
  await Promise.all([...["orders", "stock", "audit"].map(fill), target.api("PUT", "/v1/connections/keys", { auth })]);
  const from = { site: "beijing", nameserver: source.nameserver, connection: "keys" };
  const create = (name, topic) =>
    target.api("PUT", `/v1/mirrors/${name}`, { from, to: { site: "singapore" }, topics: [topic], groups: [] });
  await Promise.all([
    create("planned", "stock"),
    create("spare", "audit"),
    source.cli(["sub", "orders", "--group", "billing", "--limit", "2"]),
    source.cli(["pub", "orders", "--delay", "1h"], "later\n"),
  ]);
  for (const name of ["planned", "spare"]) await reaches(name, "the copies", (status) => status.copiedMessages === 3);
  await target.api("POST", "/v1/mirrors/planned/pause");
});

const publish = (topic, count) =>
  source.api("POST", `/v1/topics/${topic}/messages`, Array(count).fill({ body: "text" }));
const reaches = (name, what, check) =>
  until(what, async () => check((await target.api("GET", `/v1/mirrors/${name}`)).status));
/** Loads the page's data now instead of after five seconds. */
const refresh = (tab) => tab.page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
const rows = (tab) => tab.page.locator("tbody tr");

test("the graph of the catalogue leads from a site to the page of its mirror", async (t) => {
  const tab = await open(t, target, "#/graph?focus=site:beijing");
  await tab.page.locator('.node[title="topic:audit"]').waitFor();
  await tab.audit("catalog-graph-mirrors");
  await tab.click(tab.page.locator(".graph").getByRole("link", { name: "Mirror spare" }));
  await tab.page.locator(".node[aria-current]", { hasText: "spare" }).waitFor();
  await tab.click(tab.page.getByRole("link", { name: "Open" }));
  await tab.page.waitForURL(/#\/mirrors\/spare$/);
});

test("one form creates a mirror and its connection, and the page shows what is copied", async (t) => {
  const tab = await open(t, target, "#/mirrors");
  await tab.click("New mirror");
  await tab.click("Create mirror");
  await tab.see("Enter a name for the site.");
  await tab.fill("Source site", "beijing");
  await tab.fill("Source nameservers", source.nameserver);
  await tab.fill("Target site", "singapore");
  await tab.fill("Topics", "order[0-9]*");
  await tab.click("Check connections");
  await tab.page.getByLabel("Topics", { exact: true }).and(tab.page.locator("[aria-invalid=true]:focus")).waitFor();
  await tab.fill("Topics", "order*");
  await tab.click("Create: Source connection");
  await tab.fill("Name", "beijing");
  await tab.fill("Access key", ADMIN.user);
  await tab.fill("Secret key", ADMIN.password);
  await tab.click("Create");
  await tab.see('"connection": "beijing"');
  await tab.audit("mirror-editor");
  await tab.click("Check connections");
  await tab.page.getByRole("img", { name: "Passed" }).first().waitFor();
  assert.equal(await tab.page.getByRole("img", { name: "Failed" }).count(), 0);
  await tab.picture("mirror-check");
  await tab.click("Close");
  await tab.click("Create mirror");
  await tab.see("The mirror beijing-to-singapore has been created.");

  const isComplete = ({ copiedMessages, held, groups }) => copiedMessages === 3 && held.messages === 1 && groups[0];
  await reaches("beijing-to-singapore", "the copies", isComplete);
  await refresh(tab);
  await tab.see("3 messages in total");
  await tab.see(/^Held delayed messages1a switch/);
  await tab.audit("mirror");
  await tab.click("orders");
  await tab.see("Queues of orders");
  await tab.picture("mirror-queues");
  await tab.click("Groups 1");
  await tab.see("billing");
  await tab.picture("mirror-groups");
  await tab.click("Edit");
  await tab.fill("Bandwidth", "2MiB");
  await tab.click("Save mirror");
  await tab.see("The mirror beijing-to-singapore has been saved.");
  assert.equal((await target.api("GET", "/v1/mirrors/beijing-to-singapore")).definition.bandwidth, "2MiB");
  await tab.click("Pause");
  await tab.see("they can no longer be copied");
  await tab.click("Pause");
  await tab.see("The mirror beijing-to-singapore is paused.");
});

test("a finding leads to a paused mirror, whose promotion waits until a gap is skipped, and which is restarted", async (t) => {
  // The pause takes effect a moment after its request, so the first messages may still be copied.
  await until("messages that are deleted before they are copied", async () => {
    await publish("stock", 2);
    await source.cli(["topic", "purge", "stock", "--yes"]);
    return (await target.api("GET", "/v1/mirrors/planned")).status.lagMessages > 0;
  });
  const tab = await open(t, target, "#/overview/findings");
  await tab.click(tab.page.locator("[data-code=mirrorPaused]", { hasText: "planned" }).getByRole("link"));
  await tab.click("Resume");
  await tab.click("Resume");
  await reaches("planned", "the gap", (status) => status.state === "stopped");
  await tab.click("Promote");
  await tab.see("The promotion would wait for these reasons:");
  await tab.page.locator(".dry-run", { hasText: /The source deleted the offsets .* “stock”/ }).waitFor();
  await tab.click(/^Do not wait for producers/);
  await tab.picture("mirror-promote");
  await tab.click("Promote");
  await tab.see("The promotion is in progress.");
  await tab.page.locator(".notice", { hasText: "stock" }).first().waitFor();
  await tab.click(/^Problems/);
  await tab.picture("mirror-promoting");
  await tab.click("Skip the gap");
  await tab.see("The target will never have these messages.");
  await tab.click("Skip");
  await tab.see("The mirror has been promoted.");
  await tab.click("Mirror back");
  assert.equal(await tab.page.getByLabel("Target nameservers").inputValue(), source.nameserver);

  // A second mirror of the same topic causes a warning in the dry run.
  const { definition } = await target.api("GET", "/v1/mirrors/planned");
  await target.api("PUT", "/v1/mirrors/twin?paused=true", { ...definition, name: "twin" });
  await tab.go("#/mirrors/planned/report");
  await tab.click("Restart");
  await tab.see("The mirror “twin” copies some of the same topics");
  await tab.picture("mirror-restart");
  const { copiedMessages } = (await target.api("GET", "/v1/mirrors/planned")).status;
  await publish("stock", 2);
  await tab.click("Restart");
  await tab.see("The mirror planned is running again.");
  await reaches("planned", "new copies", (status) => status.copiedMessages === copiedMessages + 2);
  await refresh(tab);
  await tab.page.getByRole("button", { name: "Pause" }).waitFor();
  assert.equal(await tab.page.getByRole("link", { name: "Switch report" }).count(), 0);

  // The server deletes the mirror. Only its warning is simulated, which needs a broker that is down.
  const warnings = ["the topics MIRROR_HELD_1 may remain at the site `singapore` (no answer); delete them yourself"];
  await tab.page.route("**/v1/mirrors/twin", async (route) => {
    if (route.request().method() !== "DELETE") return route.continue();
    await route.fetch();
    await route.fulfill({ status: 200, json: { losses: [], warnings } });
  });
  await tab.go("#/mirrors/twin");
  await tab.click("More actions");
  await tab.click("Delete");
  await tab.fill("Type twin to confirm", "twin");
  await tab.click("Delete");
  await tab.see("The topics MIRROR_HELD_1 may remain at the site “singapore”");
  await tab.click("Close");
  await tab.see("beijing → singapore");
});

test("the lists show one page of 2,000 topics, with the largest lag first", async (t) => {
  const tab = await open(t, target, "#/mirrors");
  await tab.see("beijing → singapore");
  await tab.audit("mirrors");
  const mirror = await target.api("GET", "/v1/mirrors/spare");
  const [real] = mirror.status.topics;
  mirror.status.topics = Array.from({ length: 2000 }, (_, lagMessages) => {
    const topic = `topic-${lagMessages}`;
    const queues = [0, 1, 2, 3].map((queueId) => ({ ...real.queues[0], topic, queueId }));
    return { ...real, topic, lagMessages, queues };
  });
  await tab.page.route("**/v1/mirrors/spare", (route) => route.fulfill({ json: mirror }));
  await tab.go("#/mirrors/spare/topics");
  await tab.see("1–50 of 2,000");
  assert.match(await rows(tab).first().innerText(), /^topic-1999/);
  await tab.picture("mirror-topics");
  await tab.click("Queues 8,000");
  await tab.fill("Filter by name", "topic-1234");
  assert.equal(await rows(tab).count(), 4);
});

test("the search box finds a mirror, which fails over without its source and is deleted", async (t) => {
  await source.stop();
  const tab = await open(t, target, "#/mirrors");
  await tab.see("beijing → singapore");
  await tab.page.keyboard.press("Control+k");
  await tab.page.getByRole("combobox").fill("spare");
  await tab.enter();
  await tab.click("Fail over");
  await tab.fill("Type spare to confirm", "spare");
  await tab.loaded();
  await tab.picture("mirror-failover");
  await tab.click("Fail over");
  await tab.see("The mirror has failed over.");
  await tab.see("Messages that it stored later are not counted.");
  assert.match(await rows(tab).first().innerText(), /^audit/);
  await tab.audit("mirror-report");

  await tab.click("More actions");
  await tab.click("Delete");
  await tab.see("The deletion drops:");
  await tab.see("Keep this mirror if the applications may return to beijing.");
  await tab.fill("Type spare to confirm", "spare");
  await tab.click("Delete");
  await tab.see("The mirror spare has been deleted.");
  const { mirrors } = await target.api("GET", "/v1/mirrors?status=false");
  assert.ok(!mirrors.some(({ name }) => name === "spare"));
});
