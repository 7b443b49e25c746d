// The frame: navigation, languages, themes, and the loading and error states of every page.
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

/** The entries of the menu, with the addresses and the titles of their pages. */
const MENU = {
  Overview: { overview: "Overview" },
  Topics: { topics: "Topics", delayed: "Delayed" },
  Groups: { groups: "Groups" },
  "Dead letters": { "dead-letters": "Dead letters" },
  Schemas: { schemas: "Schemas", catalog: "Catalogue" },
  SQL: { sql: "SQL" },
  Pipelines: {
    flows: "Flows",
    rules: "Rules",
    mirrors: "Mirrors",
    buses: "Buses",
    archives: "Archives",
    connectors: "Connectors",
    connections: "Connections",
    graph: "Graph",
  },
  Cluster: { brokers: "Brokers", clients: "Clients", changes: "Recent changes" },
  Access: { users: "Users", roles: "Roles", quotas: "Quotas" },
};
const PAGES = Object.values(MENU).flatMap(Object.keys);
const heading = (tab, name) => tab.page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
const cluster = await startCluster();
const data = (url) => url.pathname.startsWith("/v1/") && url.pathname !== "/v1/sign-in";

test("an unknown address leads back to the overview", async (t) => {
  const tab = await open(t, cluster, "#/nowhere/%DLQ%");
  await tab.see("The console has no page at this address.");
  await tab.see("Access control is off");
  await tab.click(tab.page.getByRole("main").getByRole("link", { name: "Overview" }));
  await tab.see("Throughput");
});

test("the whole menu fits a small window, and every page has its address, its entry and its tab", async (t) => {
  const tab = await open(t, cluster, "#/nowhere", { viewport: { width: 1366, height: 657 } });
  const side = tab.page.locator(".side");
  await side.waitFor();
  assert.deepEqual(await side.locator(".side-pages a").allInnerTexts(), Object.keys(MENU));
  assert.equal(await side.evaluate((bar) => bar.scrollHeight - bar.clientHeight), 0);

  for (const [entry, pages] of Object.entries(MENU)) {
    const titles = Object.values(pages);
    for (const [id, title] of Object.entries(pages)) {
      await tab.go(`#/${id}`);
      await heading(tab, title);
      assert.equal(await side.locator("[aria-current]").innerText(), entry);
      const tabs = await tab.page.locator(".page-tabs a").allInnerTexts();
      assert.deepEqual(tabs, titles.length > 1 ? titles : []);
    }
  }
});

test("a tab of an entry keeps the focus, so that the keyboard reaches the next one", async (t) => {
  const tab = await open(t, cluster);
  await tab.visit("Pipelines", "Rules");
  await heading(tab, "Rules");
  await tab.page.keyboard.press("Tab");
  await tab.enter();
  await heading(tab, "Mirrors");
  await tab.audit("pipelines");
});

test("an entry opens its first page that the proxy offers", async (t) => {
  const plain = await startCluster({ proxy: { enableEventBridge: false } });
  const tab = await open(t, plain);
  await tab.visit("Schemas");
  await heading(tab, "Catalogue");
  await tab.visit("Pipelines", "Rules");
  await tab.see("Start it with enableEventBridge=true");
  await plain.stop();
});

test("language and theme follow the browser, and a choice survives a reload", async (t) => {
  const tab = await open(t, cluster, "#/", { locale: "zh-CN", colorScheme: "dark" });
  const ground = () => tab.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  await tab.see("吞吐量");
  const dark = await ground();
  await tab.click("EN");
  await tab.click("Switch between light and dark");
  await tab.page.reload();
  await tab.see("Throughput");
  assert.notEqual(await ground(), dark);
  assert.equal(await tab.page.getAttribute("html", "lang"), "en");
});

test("on a narrow screen, the side bar is a menu", async (t) => {
  const tab = await open(t, cluster, "#/", { viewport: { width: 390, height: 800 } });
  await tab.click("Menu");
  await tab.picture("menu");
  assert.equal(await tab.page.locator(".side-pages").evaluate((it) => it.scrollHeight - it.clientHeight), 0);
  await tab.visit("Groups");
  await tab.page.getByRole("heading", { level: 1, name: "Groups" }).waitFor();
  assert.equal(await tab.page.locator(".side-pages").isVisible(), false);
});

test("the first key press offers to skip the side bar, and / reaches the filter", async (t) => {
  const tab = await open(t, cluster, "#/topics");
  await tab.page.getByRole("searchbox").waitFor();
  const focused = () => tab.page.evaluate(() => document.activeElement.localName);
  await tab.page.keyboard.press("Tab");
  await tab.enter();
  assert.equal(await focused(), "main");
  await tab.page.keyboard.press("/");
  assert.equal(await focused(), "input");
});

test("every page shows that it is loading, shows an error as text, and recovers", async (t) => {
  const tab = await open(t, cluster, "#/nowhere");
  const error = "<img src=x> the broker is away";
  // Without access control, the page of users loads nothing.
  for (const id of PAGES.filter((id) => id !== "users")) {
    let release;
    const held = new Promise((done) => {
      release = done;
    });
    const fail = (route) => held.then(() => route.fulfill({ status: 503, json: { error, code: "unavailable" } }));
    await tab.page.route(data, fail);
    await tab.go(`#/${id}`);
    await tab.page.locator(`:is(.side-pages, .page-tabs) [aria-current][href="#/${id}"]`).first().waitFor();
    await tab.page.locator("main:has(h1) .skeleton").first().waitFor();
    await tab.picture(`${id}-loading`);
    release();
    await tab.see(error);
    await tab.picture(`${id}-error`);
    await tab.page.unroute(data);
    await until(`the recovery of ${id}`, async () => {
      await tab.page.evaluate(() => {
        for (const button of document.querySelectorAll("[role=alert] button")) button.click();
      });
      return (await tab.page.locator("main [role=alert], main .skeleton").count()) === 0;
    });
    await tab.picture(`${id}-empty`);
  }
});

test("when the server stops, the old figures stay with their age", async (t) => {
  const own = await startCluster();
  const tab = await open(t, own);
  await tab.see("Throughput");
  await own.stop();
  await tab.see(/The server cannot be reached.*The data below was loaded/);
  await tab.see("Throughput");
  await tab.audit("overview-stale");
});
