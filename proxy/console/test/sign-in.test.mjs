// Signing in, permissions, the read-only mode, and a reverse proxy.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ADMIN, open, startCluster } from "./harness/index.mjs";
import { behindNginx } from "./harness/nginx.mjs";

const cluster = await startCluster({ auth: true });

async function createUser(user, resource, actions) {
  const password = `${user}-secret`;
  await cluster.cli(["user", "create", user], `${password}\n`);
  await cluster.cli(["user", "allow", user, resource, "--actions", actions]);
  return { user, password };
}

const viewer = await createUser("viewer", "Topic:shop*,Group:shop*", "Get,List");
await cluster.cli(["topic", "create", "shop-orders"]);
await cluster.cli(["topic", "create", "salaries"]);

test("a shared link opens after the sign-in, and signing out hides it", async (t) => {
  const tab = await open(t, cluster, "#/topics?q=sal");
  await tab.see("Sign in to FerroMQ");
  await tab.fill("User", ADMIN.user);
  await tab.fill("Password", "wrong");
  await tab.enter();
  await tab.see("The user name or the password is wrong");
  await tab.audit("sign-in");
  await tab.signIn(ADMIN);
  await tab.see("salaries");
  await tab.page.reload();
  await tab.see("salaries");
  assert.equal(await tab.page.evaluate(() => document.cookie), "");
  await tab.click("Sign out");
  await tab.see("Sign in to FerroMQ");
  await tab.page.reload();
  await tab.see("Sign in to FerroMQ");
});

test("a viewer sees only permitted names, and a forbidden action names its permission", async (t) => {
  const tab = await open(t, cluster, "#/", { account: viewer });
  await tab.see("Throughput");
  await tab.picture("overview-viewer");
  await tab.visit("Cluster");
  await tab.see(/You need the permission List.* on Cluster:DefaultCluster\./);
  await tab.picture("forbidden");
  await tab.visit("Topics");
  await tab.see("shop-orders");
  assert.equal(await tab.page.getByText("salaries").count(), 0);
  await tab.click("shop-orders");
  await tab.control("Send message").press("Enter");
  await tab.see("You need the permission Pub on Topic:shop-orders.");
  await tab.page.keyboard.press("Control+k");
  await tab.page.keyboard.type("salaries");
  await tab.see("“salaries” was not found among the names that you may see");
});

test("a user of one prefix sees only the flows that have it", async (t) => {
  const source = { type: "rocketmq", config: { topic: "salaries" } };
  for (const name of ["shop-totals", "payroll"]) {
    await cluster.api("PUT", `/v1/flows/${name}?paused=true`, { source, targets: [{ name: "log", type: "stdout" }] });
  }
  const tab = await open(t, cluster, "#/flows", { account: await createUser("analyst", "Flow:shop*", "Get,List") });
  await tab.see("shop-totals");
  assert.equal(await tab.page.getByText("payroll").count(), 0);
});

test("a new password ends the sign-in, and the page keeps its input", async (t) => {
  const account = await createUser("writer", "Topic:shop*", "All");
  const tab = await open(t, cluster, "#/topics/shop-orders", { account });
  await tab.click("Send message");
  await tab.fill("Tag", "draft");
  await cluster.cli(["user", "password", "writer"], "another-secret\n");
  await tab.see("Your sign-in has ended.");
  for (const key of ["Escape", "Escape", "Escape"]) await tab.page.keyboard.press(key);
  await tab.signIn({ user: "writer", password: "another-secret" });
  await tab.gone("Your sign-in has ended.");
  assert.equal(await tab.page.getByLabel("Tag", { exact: true }).inputValue(), "draft");
});

test("an editor keeps its input when the cookie expires, and only signing out discards it", async (t) => {
  const tab = await open(t, cluster, "#/rules", { account: ADMIN });
  await tab.click("New rule");
  const name = tab.page.getByLabel("Rule name", { exact: true });
  await name.fill("half-typed");
  await tab.page.context().clearCookies();
  await tab.see("Your sign-in has ended.");
  await tab.page.keyboard.press("Escape");
  await tab.signIn(ADMIN);
  await tab.gone("Your sign-in has ended.");
  assert.equal(await name.inputValue(), "half-typed");

  await tab.page.context().clearCookies();
  await tab.see("Your sign-in has ended.");
  await tab.click("Sign out");
  await tab.page.locator("main.sign-in").waitFor();
});

test("two consoles on one host keep their own sign-ins", async (t) => {
  const first = await open(t, cluster, "#/topics", { account: viewer });
  const second = await first.beside((await startCluster({ auth: true })).url);
  const user = async ({ page }) => {
    await page.reload();
    await page.locator(".screen, main.sign-in").waitFor();
    return page.locator(".user .clip").allInnerTexts();
  };
  await second.signIn(ADMIN);
  assert.deepEqual([await user(first), await user(second)], [["viewer"], ["admin"]]);
  await second.click("Sign out");
  await second.see("Sign in to FerroMQ");
  assert.deepEqual([await user(first), await user(second)], [["viewer"], []]);
});

test("a read-only console disables changes for everybody", async (t) => {
  const tab = await open(t, await startCluster({ proxy: { consoleReadOnly: true } }), "#/topics");
  await tab.see("Read-only");
  await tab.control("Create topic").press("Enter");
  await tab.see("This console is read-only.");
});

test("the console works behind nginx with TLS and a path prefix", async (t) => {
  const url = await behindNginx(cluster.url, "/tools/mq/");
  const tab = await open(t, { url }, "#/topics", { account: ADMIN, ignoreHTTPSErrors: true });
  await tab.click("Create topic");
  await tab.fill("Name", "prefixed");
  await tab.enter();
  await tab.page.getByRole("heading", { level: 1, name: "prefixed" }).waitFor();
  assert.match(await cluster.cli(["topic", "list"]), /prefixed/);
  assert.ok(tab.page.url().startsWith(`${url}console/#/topics/prefixed`));
  const [{ secure, httpOnly, sameSite }] = await tab.page.context().cookies();
  assert.deepEqual({ secure, httpOnly, sameSite }, { secure: true, httpOnly: true, sameSite: "Strict" });

  // A stream passes through, and so does the end of the sign-in.
  await tab.click("Follow live");
  await cluster.cli(["pub", "prefixed", "through-nginx"]);
  await tab.see("through-nginx");
  await tab.click("Sign out");
  await tab.see("Sign in to FerroMQ");
});
