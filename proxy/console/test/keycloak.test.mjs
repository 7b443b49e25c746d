// Runs the manual's recipes for Keycloak against a real Keycloak.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { connect, newFolder } from "./harness/cluster.mjs";
import { freePort, open, startCluster, startProcess, until } from "./harness/index.mjs";

const path = (name) => fileURLToPath(new URL(`../../../${name}`, import.meta.url));
const run = promisify(execFile);
const PASSWORD = "a-password-1";

await run(path("integration-tests/connectors/install"), ["keycloak", "kafka_clients"]);
const home = newFolder();
const java = `-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Duser.home=${home}`;
const env = {
  PATH: `${path("integration-tests/connectors/target/keycloak/bin")}:${process.env.PATH}`,
  JAVA_OPTS: `${java} -Xmx768m`,
  KC_OPTS: java,
  KC_BOOTSTRAP_ADMIN_USERNAME: "admin",
  KC_BOOTSTRAP_ADMIN_PASSWORD: PASSWORD,
  KC_CLI_PASSWORD: PASSWORD,
  // Without this address, Keycloak looks for SSSD on the system bus of the machine.
  DBUS_SYSTEM_BUS_ADDRESS: `unix:path=${home}/no-bus`,
};
const shell = (script) => run("sh", ["-ec", script], { env });

const port = await freePort();
const keycloak = `http://localhost:${port}`;
const options = "--optimized --cache=local --hostname-strict=false --http-enabled=true --http-host=127.0.0.1";
const server = startProcess(["start", ...options.split(" "), `--http-port=${port}`], { program: "kc.sh", env });
const isReady = async () => server.child.exitCode !== null || (await fetch(`${keycloak}/realms/master`)).ok;
await until("Keycloak", isReady, 600_000);
assert.equal(server.child.exitCode, null, server.output());

// The realm that the recipe assumes.
const person = (name, groups) => ({
  username: name,
  firstName: name,
  lastName: "Lee",
  email: `${name}@example.com`,
  emailVerified: true,
  enabled: true,
  credentials: [{ type: "password", value: PASSWORD }],
  groups,
});
const realm = {
  realm: "main",
  enabled: true,
  groups: [{ name: "platform" }, { name: "guests", subGroups: [{ name: "platform" }] }],
  users: [person("ann", ["/platform"]), person("bob", ["/guests/platform"])],
};
await shell(`echo '${JSON.stringify(realm)}' |
  kcadm.sh create realms -f - --no-config --server ${keycloak} --realm master --user admin`);

const recipe = readFileSync(path("docs/operate/single-sign-on.md"), "utf8").match(/^### Keycloak$(.*?)^### /ms)[1];
const [register, settings, grant] = [...recipe.matchAll(/```\w+\n(.*?)```/gs)].map(([, block]) =>
  block.replaceAll("https://id.example.com", keycloak),
);
const proxy = Object.fromEntries([...settings.matchAll(/^(\w+) = "(.*)"$/gm)].map(([, key, value]) => [key, value]));
const cluster = { ...(await startCluster({ auth: true, proxy })), otherOrigin: keycloak };
await shell(register.replaceAll("https://mq.example.com/console/", cluster.url));
await cluster.shell(grant);

async function enterAccount({ page }, name) {
  await page.locator("#username").fill(name);
  await page.locator("#password").fill(PASSWORD);
  await page.keyboard.press("Enter");
}

test("the client of the recipe requires PKCE", async () => {
  const response = await fetch(`${proxy.oidcIssuer}/protocol/openid-connect/auth/device`, {
    method: "POST",
    body: new URLSearchParams({ client_id: proxy.oidcClientId, client_secret: proxy.oidcClientSecret }),
  });
  assert.match((await response.json()).error_description, /code_challenge/);
});

test("a person signs in to the console with the role of a group, and renews the sign-in", async (t) => {
  const tab = await open(t, cluster, "#/topics");
  await tab.control("Sign in with single sign-on").click();
  await enterAccount(tab, "ann");
  await tab.see("ann@example.com");
  await tab.click("Create topic");
  await tab.fill("Name", "by-ann");

  await tab.page.context().clearCookies({ name: /^ferromq/ });
  await tab.see("Your sign-in has ended.");
  const renewal = await tab.opened(() => tab.control("Sign in with single sign-on").click());
  await until("the other tab to close", () => renewal.page.isClosed());
  await tab.gone("Your sign-in has ended.");
  await tab.page.getByLabel("Name", { exact: true }).focus();
  await tab.enter();
  await tab.page.getByRole("heading", { level: 1, name: "by-ann" }).waitFor();
});

test("a subgroup of the same name has no role", async (t) => {
  const tab = await open(t, cluster);
  await tab.control("Sign in with single sign-on").click();
  await enterAccount(tab, "bob");
  await tab.see(/bob@example.com has no role.*\/guests\/platform/);
});

test("ferromq context login gets keys", async (t) => {
  const ann = await connect(cluster.nameserver, cluster.proxy);
  const login = startProcess(["context", "login"], { env: ann.env });
  const tab = await open(t, cluster);
  await tab.page.goto(await login.line(/open (\S+) in a browser/));
  await enterAccount(tab, "ann");
  await tab.control("Yes").click();
  await login.line(/(signed in as sso:ann@example.com .* roles: admin)/);
  await ann.cli(["topic", "create", "by-login"]);
});

test("Kafka's clients sign in with tokens, and renew the sign-in on their connections", async () => {
  const page = readFileSync(path("docs/operate/kafka-oauth.md"), "utf8");
  const [create, naming, role, forJava, forLibrdkafka] = [...page.matchAll(/^( *)```\w+\n(.*?)```/gms)].map(
    ([, indent, block]) =>
      block
        .replaceAll(new RegExp(`^${indent}`, "gm"), "")
        .replaceAll("https://id.example.com", keycloak)
        .replaceAll("SASL_SSL", "SASL_PLAINTEXT"),
  );
  const oidcNameClaim = naming.match(/"(.*)"/)[1];
  const site = await startCluster({ auth: true, proxy: { ...proxy, oidcNameClaim, oidcSessionSeconds: 6 } });
  const [, address] = site.output().match(/^ {2}proxy +(\S+)/m);

  const target = path("integration-tests/connectors/target");
  const saved = (name, block) => {
    writeFileSync(`${home}/${name}`, block.replaceAll("orders", name));
    return `${home}/${name}`;
  };
  const endpoint = `${proxy.oidcIssuer}/protocol/openid-connect/token`;
  const programs = {
    java: ["java", "-cp", `${target}/kafka/*`, "WithTokens.java", address, "java", saved("java", forJava)],
    python: [`${target}/kafka-python/bin/python`, "with_tokens.py", address, "python", saved("python", forLibrdkafka)],
    franz: [`${target}/kafka-go/clients`, address, "tokens", "franz", endpoint, "ORDERS_SECRET"],
  };

  for (const [name, [program, ...words]] of Object.entries(programs)) {
    await shell(create.replaceAll("orders", name));
    await site.shell(role.replaceAll("orders", name));
    await site.cli(["topic", "create", name]);

    const cwd = path("integration-tests/connectors/kafka-clients");
    assert.equal((await run(program, words, { cwd, timeout: 120_000 })).stdout, "ok\n");
    assert.match(site.output(), new RegExp(`sso:${name}.*kafkaRenewal`));
  }
});
