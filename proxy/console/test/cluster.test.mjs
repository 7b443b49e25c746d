// The pages of brokers and users.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ADMIN, open, startCluster, startReplicas, until } from "./harness/index.mjs";

const [replicated, secured] = await Promise.all([startReplicas(), startCluster({ auth: true })]);
const group = () => replicated.api("GET", "/v1/brokers/broker-a");
const candidate = () => until("two replicas in sync", async () => (await group()).replicas.find((it) => it.electable));

async function openBroker(t) {
  const tab = await open(t, replicated);
  await tab.visit("Cluster");
  await tab.click("broker-a");
  await tab.see("automatic failover");
  return tab;
}

test("a setting that differs is shown, and four clicks change it on every replica", async (t) => {
  await candidate();
  const tab = await openBroker(t);
  await tab.fill("Find a setting", "fileReservedTime");
  await tab.click("fileReservedTime");
  await tab.fill("fileReservedTime", "soon");
  await tab.page.locator(".dry-run [role=alert]", { hasText: "soon" }).waitFor();
  assert.equal(await tab.control("Save").isDisabled(), true);
  await tab.fill("fileReservedTime", "24");
  await tab.see("48 → 24");
  await tab.see("49 → 24");
  await tab.page.getByRole("dialog").getByRole("alert").waitFor({ state: "detached" });
  assert.equal(await tab.command(), "ferromq cluster broker config broker-a fileReservedTime 24");
  await tab.audit("broker-setting", { english: /fileReservedTime/ });
  await tab.enter();
  await tab.see("The setting fileReservedTime was saved.");
  assert.equal(tab.clicks, 4);
  for (const { address } of (await group()).replicas) {
    assert.match(await replicated.cli(["cluster", "broker", "config", address, "fileReservedTime"]), /\b24\b/);
  }
});

test("a setting without effect is hidden until it is searched for, and saving it says so", async (t) => {
  const tab = await openBroker(t);
  await tab.see("At once");
  await tab.gone("No effect");
  await tab.fill("Find a setting", "sendMessageThreadPoolNums");
  await tab.see("No effect");
  await tab.click("sendMessageThreadPoolNums");
  await tab.see("Changing it has no effect.");
  await tab.fill("sendMessageThreadPoolNums", "96");
  await tab.see("→ 96");
  await tab.audit("broker-ignored-setting", { english: /sendMessageThreadPoolNums/ });
  await tab.enter();
  await tab.see("was saved, but it has no effect.");
});

test("four clicks drain a broker group, after a warning that it is the last one", async (t) => {
  await replicated.cli(["topic", "create", "orders"]);
  const tab = await openBroker(t);
  await tab.audit("broker");
  await tab.click("Drain");
  await tab.see("all producers will stop");
  await tab.picture("broker-drain");
  await tab.click("Drain");
  await tab.see("This broker group is drained.");
  assert.equal(tab.clicks, 4);
  await assert.rejects(replicated.cli(["pub", "orders", "refused"]));
  await tab.click("Resume");
  await tab.click(tab.page.getByRole("dialog").getByRole("button", { name: "Resume" }));
  await tab.gone("This broker group is drained.");
  await until("a send", () => replicated.cli(["pub", "orders", "accepted"]));
});

test("four clicks elect a master, and the election is among the recent changes", async (t) => {
  const { address } = await candidate();
  const tab = await openBroker(t);
  await tab.click("Elect a master");
  await tab.see(`${address} replaces`);
  await tab.click("Elect");
  await tab.see(`${address} is the new master.`);
  assert.equal(tab.clicks, 4);
  const master = new RegExp(`broker-a +0 +${address}`);
  await until("the new master", async () => master.test(await replicated.cli(["tools", "admin", "clusterList"])));
  await tab.visit("Cluster");
  await tab.see("Leader");
  await tab.audit("brokers");
  await tab.visit("Cluster", "Recent changes");
  await tab.see("POST /v1/brokers/broker-a/elect");
  await tab.audit("changes");
});

test("three clicks create a viewer, and the check names the deciding entry", async (t) => {
  const tab = await open(t, secured, "#/", { account: ADMIN });
  await tab.visit("Access");
  await tab.click("Create user");
  await tab.fill("Name", "an auditor");
  await tab.see("Use at most 255 letters");
  await tab.fill("Name", "auditor");
  await tab.fill("Password", "a-long-secret");
  assert.equal(await tab.command(), "ferromq user create auditor\nferromq user role grant viewer --user auditor");
  await tab.audit("user-create");
  await tab.enter();
  await tab.see("only the permissions of its roles");
  assert.equal(tab.clicks, 3);
  assert.match(await secured.cli(["user", "role", "list"]), /viewer.*auditor/);

  await tab.fill("Resource", "orders");
  await tab.see("No entry matches.");
  await tab.page.getByLabel("Action", { exact: true }).selectOption("Get");
  await tab.see("This entry of the role viewer decides: Allow View Topic:*");
  await tab.audit("user");
  await tab.visit("Access");
  await tab.see("auditor");
  await tab.audit("users");
});

test("a change of permissions shows its difference, and deleting a user asks for the name", async (t) => {
  await secured.cli(["user", "create", "shop"], "shop-secret\n");
  const tab = await open(t, secured, "#/users/shop", { account: ADMIN });
  await tab.click("Edit permissions");
  await tab.click("Add an entry");
  await tab.fill("Resource", "Topic:orders*");
  await tab.see("+ Allow Pub,Sub Topic:orders*");
  assert.equal(await tab.command(), "ferromq user allow shop 'Topic:orders*' --actions Pub,Sub");
  await tab.picture("user-edit");
  await tab.click("Save");
  await tab.see("The user shop was saved.");
  assert.match(await secured.cli(["user", "show", "shop"]), /Topic:orders\*/);

  await tab.see("Pub, Sub");
  await tab.click("Edit permissions");
  await tab.fill("Resource", "Topic:payments");
  await tab.see("+ Allow Pub,Sub Topic:payments");
  await secured.shell(await tab.command());
  await tab.click("Cancel");
  const { policies } = await secured.api("GET", "/v1/users/shop");
  assert.deepEqual(
    policies.map(({ resource }) => resource),
    ["Topic:payments"],
  );

  await tab.click("More actions");
  await tab.click("Delete user");
  await tab.see("− Allow Pub,Sub Topic:payments");
  assert.equal(await tab.control("Delete user").isDisabled(), true);
  await tab.fill("Type shop to confirm", "shop");
  await tab.enter();
  await tab.see("The user shop was deleted.");
  assert.doesNotMatch(await secured.cli(["user", "list"]), /shop/);
});
