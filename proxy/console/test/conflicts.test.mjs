// A dialog or an editor whose object has changed reports a conflict, and keeps the user's input.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ADMIN, open, startCluster } from "./harness/index.mjs";

const cluster = await startCluster({ auth: true });
const { api } = cluster;
const openAt = (t, address, options) => open(t, cluster, address, { account: ADMIN, ...options });
const inputOf = (tab, label) => tab.page.getByLabel(label, { exact: true }).last().inputValue();
const CHANGED = "Nothing was changed, because this has been changed since you saw it.";

test("a form saves over another change only on request, and does not recreate a deleted group", async (t) => {
  const retries = async () => (await api("GET", "/v1/groups/billing")).settings.retries;
  await api("PUT", "/v1/groups/billing", {});
  const tab = await openAt(t, "#/groups/billing/settings");
  await tab.click("Edit settings");
  await tab.fill("Retries", "3");
  await api("PUT", "/v1/groups/billing", { retries: 5 });
  await tab.click("Save");
  await tab.see(CHANGED);
  await tab.audit("conflict");
  assert.deepEqual([await inputOf(tab, "Retries"), await retries()], ["3", 5]);
  await tab.click("Continue with my input");
  await tab.click("Save");
  await tab.see("3, then a message becomes a dead letter");

  await tab.click("Edit settings");
  await tab.fill("Retries", "4");
  await api("DELETE", "/v1/groups/billing");
  await tab.click("Save");
  await tab.see("because this has been deleted");
  assert.equal(await inputOf(tab, "Retries"), "4");
  await assert.rejects(retries, /404/);
});

test("a denial that is added after the preview stays", async (t) => {
  await api("PUT", "/v1/users/shop", { password: "shop-secret" });
  const tab = await openAt(t, "#/users/shop");
  await tab.click("Edit permissions");
  await tab.click("Add an entry");
  await tab.fill("Resource", "Topic:orders*");
  await tab.see("+ Allow Pub,Sub Topic:orders*");
  const denial = { resource: "Topic:orders-secret", actions: ["Sub"], allow: false };
  await api("PUT", "/v1/users/shop", { policies: [denial] });
  await tab.click("Save");
  await tab.see(CHANGED);
  await tab.click("Save");
  await tab.see("The user shop was saved.");
  const { policies } = await api("GET", "/v1/users/shop");
  assert.deepEqual(policies.map(({ resource }) => resource).sort(), ["Topic:orders*", "Topic:orders-secret"]);
});

test("a reset that the group has overtaken does not move it back", async (t) => {
  const reset = (to) => api("POST", "/v1/groups/mailer/reset", { topic: "mails", to });
  await api("PUT", "/v1/topics/mails", { queues: 1 });
  await api("PUT", "/v1/groups/mailer", {});
  await cluster.cli(["pub", "mails"], "mail\n".repeat(5));
  await reset("start");
  const tab = await openAt(t, "#/groups/mailer");
  await tab.see("Consumes mails");
  await tab.click("Reset offsets");
  await tab.click("To an offset");
  await tab.page.getByRole("dialog").getByRole("textbox").fill("1");
  await tab.see("Skips 1 message in 1 queue.");
  await reset("end");
  await tab.click("Reset");
  await tab.see("the effect is no longer that of the preview");
  await tab.see("Repeats 4 messages in 1 queue.");
  assert.equal((await api("GET", "/v1/groups/mailer")).lag, 0);
});

test("an editor does not recreate a deleted rule", async (t) => {
  const path = "/v1/buses/default/rules/audit";
  await api("PUT", path, { targets: [{ name: "out", type: "stdout" }] });
  const tab = await openAt(t, "#/rules/default/audit/edit");
  await tab.control("Save rule").waitFor();
  await api("DELETE", path);
  await tab.click("Save rule");
  await tab.see("has been deleted since you opened it");
  await assert.rejects(api("GET", path), /404/);
});

test("a new subject does not become a version of another one", async (t) => {
  await api("PUT", "/v1/subjects/taken", { format: "json", schema: '{"type": "object"}' });
  const tab = await openAt(t, "#/schemas");
  await tab.click("Create a subject");
  await tab.fill("Subject", "taken");
  await tab.fill("Schema", '{"type": "object", "title": "Other"}');
  await tab.see(/already exists/);
  assert.equal(await tab.control("Save the version").isDisabled(), true);
});

test("a consent is in view on a small screen", async (t) => {
  await api("PUT", "/v1/topics/kept", { queues: 1 });
  await cluster.cli(["pub", "kept"], "one\n");
  const tab = await openAt(t, "#/topics/kept/settings", { viewport: { width: 1280, height: 800 } });
  await tab.click("Edit settings");
  await tab.page.getByLabel("Retention", { exact: true }).selectOption("limited");
  await tab.fill("Keep messages for", "1h");
  const consent = tab.control("I accept these consequences");
  await consent.waitFor();
  await tab.picture("topic-consent");
  const isOnTop = (input) => {
    const { x, y, width, height } = input.getBoundingClientRect();
    return document.elementFromPoint(x + width / 2, y + height / 2) === input;
  };
  assert.equal(await consent.evaluate(isOnTop), true);
});
