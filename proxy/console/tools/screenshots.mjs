// Makes the screenshots of the manual from the demo shop.
import { mkdirSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { closeBrowser, open } from "../test/harness/browser.mjs";
import { startShop, stopAll } from "../test/harness/cluster.mjs";

const TRAFFIC_MS = Number(process.env.TRAFFIC_SECONDS ?? 300) * 1000;

const shop = await startShop();
console.log(`The shop runs for ${TRAFFIC_MS / 1000} s, so that its plots have history.`);
await pause(TRAFFIC_MS);
mkdirSync("screenshots", { recursive: true });

async function shoot(name, address, colorScheme, prepare) {
  let close;
  const scope = {
    after(hook) {
      close = hook;
    },
  };
  const tab = await open(scope, shop, address, { colorScheme, deviceScaleFactor: 2 });
  await prepare(tab);
  await tab.page.locator(".skeleton, .spinner").first().waitFor({ state: "detached" });
  await tab.page.mouse.move(0, 0);
  await tab.page.evaluate(() => document.fonts.ready.then(() => document.activeElement.blur()));
  await tab.page.screenshot({ path: `screenshots/${name}.png` });
  await close();
}

await shoot("overview", "#/", "light", (tab) => tab.see("Stuck in 1 queue"));
await shoot("group", "#/groups/shipping", "light", (tab) => tab.page.locator(".figures").waitFor());
await shoot("messages", "#/topics/orders", "dark", async (tab) => {
  await tab.page.locator(".row-link").nth(3).click();
  await tab.page.locator(".detail .trail li").first().waitFor();
});
await shoot("flow", "#/flows/sales-by-country/edit", "light", (tab) =>
  tab.page.locator(".strip button").first().waitFor(),
);
await shoot("graph", "#/graph?focus=bus:orders", "light", (tab) => tab.page.locator(".graph").waitFor());

await closeBrowser();
stopAll();
