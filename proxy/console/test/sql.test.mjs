// The SQL page.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { open, startCluster, until } from "./harness/index.mjs";

const cluster = await startCluster();
const orders = [
  '{"id":9007199254740993,"city":"Oslo","total":19.90}',
  '{"id":2,"city":"=1+1","total":-5}',
  '{"id":3,"city":"<img src=x>","total":7}',
];
await cluster.cli(["pub", "orders"], `${orders.join("\n")}\n`);

const address = (q) => `#/sql?${new URLSearchParams({ q })}`;
const editor = (tab) => tab.page.getByRole("textbox", { name: "Query" });

async function run(tab, sql) {
  await editor(tab).press("Control+a");
  await tab.page.keyboard.insertText(sql);
  await editor(tab).press("Control+Enter");
}

async function downloaded(tab, format) {
  await tab.click("Download");
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.click(format)]);
  return readFile(await download.path(), "utf8");
}

test("a query is completed, run, downloaded and saved with its exact values", async (t) => {
  const tab = await open(t, cluster, "#/topics/orders");
  await tab.click("Query with SQL");
  await editor(tab).press("Control+a");
  const complete = async (typed, option) => {
    await tab.page.keyboard.insertText(typed);
    await tab.page.getByRole("option", { name: option }).and(tab.page.locator("li")).first().click();
  };
  await complete("SELECT body ->> '$.id' AS id, body FROM topic('or", "orders");
  await complete(" ORDER BY cit", /^city/);
  await editor(tab).press("Control+Enter");
  await tab.see("3 rows");
  await tab.page.getByRole("cell", { name: "9007199254740993", exact: true }).waitFor();
  await tab.see("<img src=x>");
  await tab.audit("sql");
  assert.equal((await downloaded(tab, "JSON lines")).split("\n")[2], `{"id":9007199254740993,"body":${orders[0]}}`);

  await run(tab, "SELECT body ->> '$.city' AS city, body ->> '$.total' AS total FROM topic('orders') ORDER BY 2");
  await tab.page.getByRole("columnheader", { name: "total" }).waitFor();
  assert.equal(await downloaded(tab, "CSV"), "\ufeffcity,total\r\n'=1+1,-5\r\n<img src=x>,7\r\nOslo,19.9\r\n");
  await tab.click("Bars");
  await tab.page.getByRole("table", { name: "Bars" }).waitFor();
  await tab.click("Save");
  await tab.fill("Name", "Totals");
  await tab.enter();
  await tab.go("#/sql?tab=saved");
  await tab.page.reload();
  await tab.click("Totals");
  await tab.page.getByRole("table", { name: "Bars" }).getByText("Oslo").waitFor();
});

test("a link runs nothing, and a result that is not complete says so", async (t) => {
  const numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";
  const tab = await open(t, cluster, address(`${numbers} SELECT 1790000000000 + i * 1000 AS at, -i AS value FROM n`));
  await tab.see("The newest messages");
  await tab.click("Run");
  await tab.see("The result has more than 10,000 rows.");
  await tab.page.getByLabel("Page", { exact: true }).selectOption({ label: "100" });
  await tab.see("-10000");
  await tab.click("Line");
  await tab.page.getByRole("img", { name: /^value/ }).waitFor();

  await run(tab, `${numbers} SELECT i FROM n WHERE i < 2`);
  await tab.see("Incomplete");
  await tab.click("Cancel");
  await tab.see("The query was cancelled");
  assert.equal(await tab.control("Download").count(), 0);

  await run(tab, "SELECT tag,\n  nothing_here FROM topic('orders')");
  await tab.see(/Line 2, column 3: No such column: nothing_here; topic\(\) has the columns/);
  await tab.click("Go to the error");
  await tab.page.keyboard.insertText("1 AS ");
  await until("the address", () => tab.page.url().includes("++1+AS+nothing_here"));

  const body = '{"columns":[{"name":"n","type":"any"}]}\n{"rows":[[1]]}\n';
  await tab.page.route("**/v1/sql", (route) => route.fulfill({ body }));
  await tab.click("Run");
  await tab.see("The connection ended before the result was complete.");
  await tab.see("Incomplete");
  assert.equal(await tab.control("Download").count(), 0);
});

test("a query that fails after many rows shows its error, also in a page that reads slowly", async (t) => {
  const sql = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)
    SELECT i, printf('%.500c', 'x'), CASE WHEN i > 9000 THEN json('{') END FROM n`;
  const tab = await open(t, cluster, address(sql));
  const devTools = await tab.page.context().newCDPSession(tab.page);
  await tab.control("Run").waitFor();
  await devTools.send("Emulation.setCPUThrottlingRate", { rate: 2 });
  await tab.click("Run");
  assert.match(await tab.page.locator(".sql-result .notice").innerText(), /The query failed: malformed JSON/);
});
