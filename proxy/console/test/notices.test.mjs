// The states of failing servers, and the servers' sentences in Chinese.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ADMIN, open, startCluster, startReplicas, until } from "./harness/index.mjs";
import { importSource } from "./harness/source.mjs";

const [replicated, source, target] = await Promise.all([
  startReplicas({ minInSyncReplicas: 2 }),
  startCluster({ auth: true }),
  startCluster({ proxy: { eventTargetNetworks: "127.0.0.1" } }),
]);

const savePassword = (secretKey) =>
  target.api("PUT", "/v1/connections/keys", { auth: { type: "rocketmq", accessKey: ADMIN.user, secretKey } });
const problems = async () => (await target.api("GET", "/v1/mirrors/copy")).status.problems;

test("a script gets the code and the values of a sentence if it asks for them", async () => {
  const draft = { source: { type: "bus", config: { bus: "shop" } }, targets: [{ type: "topic", config: {} }] };
  const refusal = async (headers) => {
    const request = { method: "PUT", headers, body: JSON.stringify({ ...draft, steps: [{ filter: 1 }] }) };
    return (await fetch(`http://${target.proxy}/v1/flows/draft`, request)).json();
  };
  const plain = await refusal({ "content-type": "application/json" });
  const { notices, ...rest } = await refusal({ "content-type": "application/json", "x-ferromq-notices": "true" });
  assert.deepEqual(rest, plain);
  assert.match(notices[plain.error].zh, /^数据流 `draft`/);
  assert.match(notices[plain.values.reason].code, /^must/);
});

test("every table, column and function of SQL has a Chinese description", async () => {
  const { descriptions } = await importSource("texts/sqlServer.zh.ts");
  const { tables, functions } = await target.api("GET", "/v1/sql/schema");
  const all = [...tables, ...tables.flatMap(({ columns }) => columns), ...functions];
  assert.deepEqual(
    all.map(({ description }) => description).filter((text) => !descriptions.has(text)),
    [],
  );
});

test("a mirror's problems are in Chinese, end with a corrected password, and name the side that is down", async (t) => {
  await source.api("PUT", "/v1/topics/orders", { queues: 1 });
  await source.api("POST", "/v1/topics/orders/messages", [{ body: "text" }]);
  await savePassword(ADMIN.password);
  const from = { site: "beijing", nameserver: source.nameserver, connection: "keys" };
  await target.api("PUT", "/v1/mirrors/copy", { from, to: { site: "singapore" }, topics: ["orders"] });
  await until("the copy", async () => (await target.api("GET", "/v1/mirrors/copy")).status.copiedMessages === 1);

  await savePassword("a-wrong-password");
  await until("the refusal", async () => (await problems()).some(({ kind }) => kind === "source"));
  const tab = await open(t, target, "#/mirrors/copy");
  await tab.click("中文");
  await tab.see("用户 admin 不存在或已被禁用，或者密钥错误");

  await savePassword(ADMIN.password);
  await until("no problems", async () => (await problems()).length === 0);
  await source.stop();
  await tab.see(/对站点.*beijing.*的请求失败|无法从源 Broker/);
  assert.ok((await problems()).every(({ kind }) => kind !== "target"));
});

test("a relative time advances without new data", async (t) => {
  const tab = await open(t, target, "#/brokers");
  await tab.see("Serves this console");
  await tab.page.route("**/v1/**", () => {});
  await tab.page.clock.setSystemTime(Date.now() + 30 * 86_400_000);
  await tab.page.getByRole("cell", { name: "30 d ago" }).waitFor();
});

test("a master that refuses sends is not serving, and a cluster without brokers is not new", async (t) => {
  const { replicas } = await until("two replicas in sync", async () => {
    const group = await replicated.api("GET", "/v1/brokers/broker-a");
    return group.replicas.some(({ electable }) => electable) && group;
  });
  const [master, slave] = replicas.map(({ address }) => replicated.servers.get(address));
  await slave.stop();
  const tab = await open(t, replicated);
  await tab.see("Refuses sends");
  await tab.go("#/brokers/broker-a");
  await tab.see("in-sync replicas not enough");
  await tab.click("中文");
  await tab.see("拒绝写入：同步副本不足");
  await tab.click(tab.page.locator(".language").first());

  await master.stop();
  await until("no broker", async () => (await replicated.api("GET", "/v1/brokers")).total === 0);
  await tab.go("#/brokers");
  await tab.see("The controllers are unknown");
  await tab.go("#/overview");
  await tab.see("No broker is registered");
  await tab.loaded();
  assert.equal(await tab.page.getByText("First steps").count(), 0);
});
