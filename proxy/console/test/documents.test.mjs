// The import and export of AsyncAPI in the catalogue.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { open, startCluster } from "./harness/index.mjs";

const cluster = await startCluster();
const DOCUMENT = `asyncapi: 2.6.0
info: {title: shipping, version: 1.0.0, description: New text}
channels:
  parcels/{id}:
    subscribe: {message: {name: <img src=x>, payload: {type: object}}}
`;

test("a document is imported after its plan was shown, and a service is exported", async (t) => {
  await cluster.api("PUT", "/v1/catalog/services", { name: "shipping", description: "Old text" });
  const tab = await open(t, cluster, "#/catalog");
  await tab.click("Import");
  const choose = async (text) => {
    const [chooser] = await Promise.all([tab.page.waitForEvent("filechooser"), tab.click("Choose a file")]);
    await chooser.setFiles({ name: "a.yaml", buffer: Buffer.from(`\ufeff${text}`, "utf16le"), mimeType: "text/plain" });
  };
  await choose("asyncapi: 1.2.0");
  await tab.see("1.2.0 is not supported");
  await choose(DOCUMENT);
  await tab.see("1 new, 1 changed, 0 unchanged.");
  await tab.see("differs from the document and is kept");
  await tab.page.getByLabel("Create missing topics and buses").check();
  await tab.see("2 new, 1 changed, 0 unchanged.");
  await tab.see("topic:parcels/<img src=x>");
  await tab.audit("catalog-import");
  await tab.click(tab.page.getByRole("dialog").getByRole("button", { name: "Import", exact: true }));
  await tab.see("The document was imported.");

  await tab.go("#/catalog/services/shipping");
  await tab.see("Old text");
  await tab.click("Export");
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.click("AsyncAPI 3.1")]);
  assert.equal(download.suggestedFilename(), "shipping.asyncapi.yaml");
  assert.match(await readFile(await download.path(), "utf8"), /^asyncapi: "3\.1\.0"\n.*action: send/s);
});
