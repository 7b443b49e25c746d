// The overview, the search box and the clients.
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, startCluster, startShop, until } from "./harness/index.mjs";

// The shop's faults need some time to become findings, so it starts before the tests that do not use it.
const [cluster, shop] = await Promise.all([startCluster(), startShop()]);

/** The search box asks only once, so a test first waits until the server finds what it has just created. */
const findable = (where, q, list, count = 1) =>
  until(`${q} in the search`, async () => {
    const results = await where.api("GET", `/v1/search?q=${encodeURIComponent(q)}`);
    return results[list].length >= count;
  });

test("a new cluster leads through sending and reading a message", async (t) => {
  const tab = await open(t, cluster);
  await tab.see("First steps");
  await tab.audit("overview-new");
  const rule = await tab.page.locator(".first-steps code").last().innerText();
  await tab.click("Send “hello”");
  await tab.see("The message was sent");
  await tab.click("Open the topic");
  await tab.page.getByRole("cell", { name: "hello" }).waitFor();
  assert.match(await cluster.cli(["topic", "list"]), /^demo\b/m);
  await cluster.shell(rule);
  assert.match(await cluster.cli(["rule", "list"]), /\ball\b/);
});

test("the first steps outlast their own message, and leave a cluster that has traffic", async (t) => {
  const fresh = await startCluster();
  const tab = await open(t, fresh);
  await fresh.cli(["pub", "demo", "hello"]);
  await until("the figures", async () => (await fresh.api("GET", "/v1/topics")).items[0].messages === 1);
  await tab.page.reload();
  await tab.see("First steps");
  await fresh.cli(["pub", "demo"], "more\n".repeat(10));
  await tab.gone("First steps");
  await fresh.stop();

  const other = await startCluster();
  await other.cli(["topic", "create", "orders"]);
  const second = await open(t, other);
  await second.see("First steps");
  await other.cli(["pub", "orders", "one"]);
  await second.gone("First steps");
  await other.stop();
});

test("the search box opens a topic, or a message by either id or its key, with one Enter", async (t) => {
  for (const name of ["old-pay|ments", "pay|ments-eu", "pay|ments"]) await cluster.cli(["topic", "create", name]);
  const key = "<b>7/8?#%";
  const printed = await cluster.cli(["pub", "pay|ments", "--key", key, "the-body"]);
  const { items } = await cluster.api("GET", "/v1/topics/pay%7Cments/messages");
  await Promise.all([findable(cluster, "pay|ments", "topics", 3), findable(cluster, key, "messages")]);
  const tab = await open(t, cluster);
  const search = async (text) => {
    await tab.visit("Overview");
    await tab.see("Throughput");
    await tab.page.keyboard.press("Control+k");
    await tab.page.getByRole("combobox").fill(text);
  };
  await search("pay|ments");
  await tab.enter();
  await tab.page.getByRole("heading", { name: "Topics / pay|ments", exact: true }).waitFor();
  for (const text of [printed.match(/[0-9A-F]{32,}/)[0], ` ${items[0].id} `, key]) {
    await search(text);
    await tab.enter();
    await tab.page.locator(".detail").getByText("the-body").waitFor();
  }
  await search("nothing-has-this-name");
  await tab.see("No name contains “nothing-has-this-name”");
  await tab.picture("search-empty");
  await tab.page.keyboard.press("Escape");
  await tab.page.getByRole("combobox").waitFor({ state: "detached" });
});

test("the search box shows the sender of a message, and the state of one that is not in its topic", async (t) => {
  await cluster.cli(["pub", "invoices", "--key", "order-4711", "paid"]);
  for (const topic of ["reminders", "surveys"]) {
    await cluster.cli(["topic", "create", topic, "--kind", "delay"]);
    await cluster.cli(["pub", topic, "--delay", "2h", "--key", "order-4711", "later"]);
  }
  const cancel = () => cluster.api("POST", "/v1/timers/cancel?topic=reminders&key=order-4711");
  await until("the cancellation", async () => (await cancel()).cancelled === 1);
  await Promise.all([findable(cluster, "order-4711", "messages"), findable(cluster, "order-4711", "held", 2)]);

  const tab = await open(t, cluster);
  await tab.click(/^Name, key or id/);
  await tab.page.getByRole("combobox").fill("order-4711");
  const option = (note) => tab.control(new RegExp(`^order-4711 ${note} · .* · from 127\\.0\\.0\\.1`));
  for (const note of ["invoices", "Delayed · surveys", "Cancelled · reminders"]) await option(note).waitFor();
  await tab.audit("search-held");
  await option("Cancelled · reminders").click();
  await tab.see("This message was cancelled, and is not delivered.");
});

test("the search box lists topics, rules and flows, and the arrow keys choose one", async (t) => {
  await findable(shop, "sales-by", "topics");
  const tab = await open(t, shop);
  await tab.click(/^Name, key or id/);
  await tab.page.getByRole("combobox").fill("orders");
  await tab.page.getByRole("option", { name: /^large-orders.*Rule$/ }).waitFor();
  await tab.audit("search");
  assert.doesNotMatch(await tab.page.getByRole("listbox").innerText(), /EVENTBRIDGE/);
  await tab.page.getByRole("combobox").fill("sales-by");
  await tab.page.getByRole("option", { name: /^sales-by-country.*Topic$/ }).waitFor();
  await tab.page.getByRole("option", { name: /^sales-by-country.*Flow$/ }).waitFor();
  await tab.page.keyboard.press("ArrowDown");
  await tab.enter();
  await tab.page.waitForURL(/#\/flows\/sales-by-country$/);
});

test("three clicks list the clients of the oldest SDK", async (t) => {
  const tab = await open(t, shop);
  await tab.visit("Cluster", "Clients");
  await tab.click(tab.page.getByRole("group", { name: "SDKs, oldest first" }).getByRole("button").first());
  await tab.page.waitForURL(/language=RUST/);
  assert.equal(tab.clicks, 3);
  await tab.fill("Filter by id, address, user, group or topic", "shipping");
  await tab.see(/^2 in total/);
  await tab.picture("clients");
  const id = await tab.page.locator(".row-link").first().innerText();
  assert.ok((await shop.cli(["group", "members", "shipping"])).includes(id));
  await tab.click(id);
  await tab.page.locator(".detail").getByRole("link", { name: "shipping", exact: true }).first().waitFor();
  await tab.audit("client");
});

test("the overview shows what is wrong, and one click reaches the cause", async (t) => {
  const isStuck = ({ code, action }) => code === "groupStuck" && action.name === "shipping";
  await until("the stuck group", async () => (await shop.api("GET", "/v1/findings")).items.some(isStuck), 180_000);
  const tab = await open(t, shop);
  const finding = tab.page.locator("[data-code=groupStuck]", { hasText: "shipping" });
  await finding.getByText(/has stopped in \d of 8 queues/).waitFor();
  await tab.see(/Stuck in \d queue/);
  await tab.page.getByRole("img", { name: /^In: latest .* Out: latest/ }).waitFor();
  await tab.audit("overview");
  await tab.click(finding.getByRole("link", { name: "Show it" }));
  await tab.page.waitForURL(/#\/groups\/shipping/);
  assert.equal(tab.clicks, 1);

  await tab.go("#/overview/findings");
  const command = await finding.locator("code").innerText();
  assert.match(await shop.shell(command), /orders/);
  await tab.audit("findings");
  await tab.click("中文");
  await finding.getByText("请修复处理该消息失败的消费者").waitFor();
});

test("dragging in a plot chooses a period that the address keeps", async (t) => {
  const tab = await open(t, shop, "#/?period=1h");
  const area = tab.page.locator(".u-over");
  await area.waitFor();
  await tab.loaded();
  await area.dragTo(area, { sourcePosition: { x: 300, y: 80 }, targetPosition: { x: 500, y: 80 } });
  await tab.page.waitForURL(/period=\d+-\d+$/);
  const [from, to] = tab.page.url().split("=")[1].split("-").map(Number);
  assert.ok(to - from > 10 * 60_000 && to - from < 30 * 60_000, `${to - from} ms`);
  await tab.back();
  await tab.page.getByRole("button", { name: "1 h", pressed: true }).waitFor();
});

test("a refresh does not move the rows under the pointer", async (t) => {
  const tab = await open(t, shop, "#/nowhere");
  const overview = await shop.api("GET", "/v1/overview");
  await tab.page.route("**/v1/overview*", (route) => route.fulfill({ json: overview }));
  await tab.visit("Overview");
  const links = tab.page.getByRole("table", { name: "Groups" }).getByRole("link");
  await links.first().waitFor();
  await tab.loaded();
  await links.first().hover();
  const before = await links.allInnerTexts();
  overview.groups.reverse()[0].lag = 123_456_789;
  await tab.page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
  await tab.see("123,456,789");
  assert.deepEqual(await links.allInnerTexts(), before);
  await tab.page.mouse.move(0, 0);
  await until("the new order", async () => (await links.first().innerText()) === before.at(-1));
});
