// The list of archives, the browser of their events, and their replay.
import assert from "node:assert/strict";
import { test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

test("an archive is browsed, queried and replayed, and its deletion says what is lost", async (t) => {
  const cluster = await startCluster();
  const tab = await open(t, cluster, "#/archives");
  await tab.see("There are no archives yet");
  await tab.click("New archive");
  await tab.fill("Name", "all");
  await tab.audit("archive-new");
  await tab.click("Create");
  await tab.see("3 days");
  await cluster.cli(["event", "archive", "create", "audit", "--days", "2", "--pattern", '{"type": ["order.paid"]}']);
  await cluster.cli(["event", "put", "--type", "order.paid", "--id", "e1", '{"total": 1249.90}']);
  await cluster.cli(["event", "put", "--type", "order.sent", "--id", "e2", '{"total": 7}']);
  await until("the copy", async () => (await cluster.api("GET", "/v1/archives/audit/status")).events === 1);
  await tab.go("#/archives?name=audit");
  await tab.see("Browse");
  await tab.audit("archives");
  await tab.click("Browse");
  await tab.see("1 message");
  await tab.page.getByRole("table").getByRole("link").first().click();
  await tab.see("CE_source=");
  await tab.audit("archive-browser");
  await tab.click("Query with SQL");
  await tab.see("archive('audit')");
  await tab.go("#/archives?name=audit");
  await tab.click("Replay");
  await tab.click("Start the replay");
  await until(
    "the replay",
    async () => (await cluster.api("GET", "/v1/buses/default/replays")).replays[0]?.archive === "audit",
  );
  await tab.go("#/archives?name=audit");
  await tab.click("Delete");
  await tab.see("Archived events that this drops: 1.");
});

test("the form of an archive shows and changes its condition", async (t) => {
  const cluster = await startCluster();
  await cluster.api("PUT", "/v1/archives/large", { bus: "default", retentionDays: 1, expr: "$.data.total > 100" });
  const tab = await open(t, cluster, "#/archives?name=large");
  await tab.see("$.data.total > 100");
  await tab.click("Edit");
  await tab.fill("Expression", "$.data.total > 200");
  // The result of a dry run keeps the language in which it arrived.
  await tab.audit("archive-condition", { english: /^No archived events/ });
  await tab.enter();
  await tab.see("large has been saved.");
  assert.equal((await cluster.api("GET", "/v1/archives/large")).expr, "$.data.total > 200");
});
