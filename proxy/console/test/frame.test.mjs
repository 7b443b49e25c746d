// The frame: navigation, languages, themes, and the loading and error states of every page.
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

const PAGES = [
  "overview",
  "topics",
  "groups",
  "dead-letters",
  "delayed",
  "sql",
  "catalog",
  "graph",
  "buses",
  "rules",
  "archives",
  "flows",
  "connectors",
  "connections",
  "brokers",
  "clients",
  "users",
  "changes",
];
const cluster = await startCluster();
const data = (url) => url.pathname.startsWith("/v1/") && url.pathname !== "/v1/sign-in";

test("an unknown address leads back to the overview", async (t) => {
  const tab = await open(t, cluster, "#/nowhere/%DLQ%");
  await tab.see("The console has no page at this address.");
  await tab.see("Access control is off");
  await tab.click(tab.page.getByRole("main").getByRole("link", { name: "Overview" }));
  await tab.see("Throughput");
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
    await tab.page.locator(`.side-pages [aria-current][href="#/${id}"]`).waitFor();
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
