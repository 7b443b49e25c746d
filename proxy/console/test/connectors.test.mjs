// The generated forms of sources and targets, and the connections that they use.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { before, test } from "node:test";
import { freePort, open, startCluster, until } from "./harness/index.mjs";
import { importSource } from "./harness/source.mjs";

let cluster;
before(async () => {
  cluster = await startCluster();
});

const stage = (tab, name) => tab.page.getByRole("region", { name, exact: true });

/** Starts an HTTP server that answers with two orders, and records the paths of its requests. */
async function startOrders(t) {
  const paths = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    response.setHeader("content-type", "application/json").end('[{"id": 1790000000000000001}, {"id": 2}]');
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return { paths, address: `127.0.0.1:${server.address().port}` };
}

async function chooseType(tab, part, search) {
  await tab.click(stage(tab, part).getByRole("button", { name: "Other system…" }));
  await tab.fill("Search the types", search);
  await tab.loaded();
  await tab.enter();
}

test("every generated form has Chinese texts", async () => {
  const { default: zh } = await importSource("texts/connectors.zh.ts");
  const catalog = await cluster.api("GET", "/v1/connectors");
  const ownForms = { sources: ["rocketmq", "bus"], targets: ["http", "rocketmq", "bus", "file", "stdout"] };
  const missing = Object.entries(ownForms).flatMap(([role, own]) =>
    catalog[role]
      .filter(({ type }) => !own.includes(type))
      .flatMap(({ type, parameters }) =>
        parameters.filter(({ name }) => !zh[role][type]?.parameters[name]).map(({ name }) => `${role}.${type}.${name}`),
      ),
  );
  assert.deepEqual(missing, []);
});

test("a polling source is read only on request, and its flow shows its position", async (t) => {
  const { paths, address } = await startOrders(t);
  const tab = await open(t, cluster, "#/flows/new");
  await chooseType(tab, "Source", "http");
  await tab.see("Enter a value for url.");
  await tab.fill("url", `http://${address}/orders`);
  await tab.fill("Target topic", "polled");
  await tab.fill("Flow name", "polled");
  await tab.see("The form contacts this source only when you ask.");
  await tab.loaded();
  assert.deepEqual(paths, []);
  await tab.click("Read samples");
  await tab.see("1790000000000000001");
  await tab.audit("connector-source");
  await tab.click("Create flow");
  await tab.see("Positions in the source");
  await until("the events", async () =>
    /1790000000000000001/.test(await cluster.cli(["sub", "polled", "--no-follow"])),
  );
  await tab.audit("connector-flow");
});

test("a rule gets a PostgreSQL target with a connection of a fitting type", async (t) => {
  const { address } = await startOrders(t);
  await cluster.api("PUT", "/v1/connections/token", { auth: { type: "bearer", token: "secret" } });
  await cluster.api("PUT", "/v1/connections/etl", { auth: { type: "basic", username: "etl", password: "secret" } });
  const tab = await open(t, cluster, "#/rules/new");
  await tab.click("Other system…");
  await tab.see("PostgreSQL");
  await tab.audit("connector-types");
  await tab.fill("Search the types", "postgres");
  await tab.enter();
  const connection = tab.page.getByLabel("Connection", { exact: true });
  await connection.selectOption("etl");
  assert.deepEqual(await connection.locator("option").allInnerTexts(), ["None", "etl"]);
  await tab.fill("url", `postgres://${address}/shop`);
  await tab.fill("table", "orders");
  await tab.page.getByLabel("mode", { exact: true }).selectOption("upsert");
  await tab.fill("key", "region, id");
  await tab.fill("Rule name", "store");
  await tab.audit("connector-target");
  await tab.click("Create rule");
  await tab.see(`postgres://${address}/shop orders`);
  const [target] = (await cluster.api("GET", "/v1/buses/default/rules/store")).targets;
  assert.deepEqual([target.type, target.connection, target.config.mode], ["postgres", "etl", "upsert"]);
  await tab.click("Edit");
  assert.equal(await tab.page.getByLabel("key", { exact: true }).inputValue(), "region, id");
});

test("a fix can be copied, and a flow whose server is gone is deleted only on request", async (t) => {
  const url = `postgres://127.0.0.1:${await freePort()}/shop?user=etl`;
  await cluster.api("PUT", "/v1/flows/changes", {
    source: { type: "postgres", config: { url, tables: ["public.*"] } },
    targets: [{ name: "out", type: "rocketmq", config: { topic: "changes" } }],
  });
  const tab = await open(t, cluster, "#/flows/changes/edit");
  assert.equal(await tab.page.getByLabel("tables", { exact: true }).inputValue(), "public.*");
  // Only a running PostgreSQL server causes this finding.
  const fix = "ALTER SYSTEM SET wal_level = logical;";
  const checks = [{ subject: "source `postgres`", ok: false, detail: "`wal_level` is `replica`", fix }];
  await tab.page.route("**/check", (route) => route.fulfill({ json: { checks } }));
  await tab.click("Check connections");
  await tab.click("Copy the fix");
  await until("the copy", async () => (await tab.page.evaluate(() => navigator.clipboard.readText())) === fix);
  await tab.audit("connector-check");
  await tab.click("Close");

  await tab.go("#/flows/changes");
  await tab.click("More actions");
  await tab.click("Delete");
  await tab.see("anything that it has created at that server");
  await tab.fill("Type changes to confirm", "changes");
  await tab.audit("connector-delete");
  await tab.click("Delete");
  await tab.see("was not deleted");
  await tab.click("Delete even if a server cannot be reached");
  await tab.click("Delete");
  await tab.see("The flow changes has been deleted.");
});

test("the secrets of a connection appear neither in its command nor in its panel", async (t) => {
  const tab = await open(t, cluster, "#/connections?create=true&type=aws");
  await tab.fill("Name", "lake");
  await tab.fill("Access key id", "AKIDLAKE");
  await tab.fill("Secret access key", "very-secret");
  await tab.click(tab.page.getByText("TLS settings", { exact: true }));
  await tab.fill("Private key (PEM)", "also-secret");
  await tab.audit("connection-tls");
  assert.doesNotMatch(await tab.command(), /-secret/);
  await tab.fill("Private key (PEM)", "");
  await tab.click("Create");
  await tab.see("AKIDLAKE");
  await tab.see("********");
  assert.equal((await cluster.api("GET", "/v1/connections/lake")).auth.type, "aws");
});
