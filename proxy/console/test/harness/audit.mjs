// The checks that every view must pass: accessibility, narrow screens and translation.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const PICTURES = process.env.CONSOLE_PICTURES;

export async function audit(page, name, { english } = {}) {
  await loaded(page);
  await picture(page, name);
  if (!(await page.evaluate(() => "axe" in window))) await loadAxe(page);
  // A refresh can replace an element while axe measures it. A real fault is still there in the second pass.
  let faults = await findFaults(page, name, english);
  if (faults.length > 0) faults = await findFaults(page, name, english);
  assert.deepEqual(faults, [], `the view ${name}:\n${faults.join("\n")}`);
}

/** Waits until no part of the page is waiting for its first data, or for the results of an edit. */
export const loaded = (page) => page.locator(".skeleton, [aria-busy=true]").first().waitFor({ state: "detached" });

async function findFaults(page, name, english) {
  await loaded(page);
  const faults = await violations(page, {});
  await setTheme(page, "dark");
  faults.push(...(await violations(page, { runOnly: ["color-contrast", "link-in-text-block"] })));
  await setTheme(page, "light");

  const size = page.viewportSize();
  for (const width of [390, 1024, 1440]) {
    await page.setViewportSize({ width, height: size.height });
    await settle(page);
    const excess = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    if (excess > 0) faults.push(`the page is ${excess} px too wide at ${width} px`);
    if (PICTURES && width === 390) await narrowPictures(page, name);
  }
  await page.setViewportSize(size);

  await switchLanguage(page);
  if (PICTURES) await page.screenshot({ path: join(PICTURES, `${name}.zh.png`) });
  const left = (await page.evaluate(englishTexts)).filter((text) => !english?.test(text));
  faults.push(...left.map((text) => `not translated: ${text}`));
  await switchLanguage(page);
  return faults;
}

export async function picture(page, name) {
  if (!PICTURES) return;
  for (const theme of ["dark", "light"]) {
    await setTheme(page, theme);
    await page.screenshot({ path: join(PICTURES, `${name}.${theme}.png`), animations: "disabled" });
  }
}

async function narrowPictures(page, name) {
  await page.screenshot({ path: join(PICTURES, `${name}.narrow.png`) });
  await setTheme(page, "dark");
  await switchLanguage(page);
  await page.screenshot({ path: join(PICTURES, `${name}.narrow.zh.png`), animations: "disabled" });
  await switchLanguage(page);
  await setTheme(page, "light");
}

export async function setTheme(page, colorScheme) {
  await page.emulateMedia({ colorScheme });
  await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
  await settle(page);
}

/** Waits until the page has rendered, and has run the effects that follow the next frame. */
export const settle = (page) =>
  page.evaluate(() => new Promise((done) => requestAnimationFrame(() => setTimeout(done))));

async function switchLanguage(page) {
  await page.locator(".language").first().dispatchEvent("click");
  await settle(page);
}

/** Unlike `page.evaluate`, this lets the browser reuse the script that it compiled for an earlier tab. */
async function loadAxe(page) {
  const session = await page.context().newCDPSession(page);
  await session.send("Runtime.evaluate", { expression: AXE });
  await session.detach();
}

async function violations(page, options) {
  const run = async (options) =>
    (await axe.run({ ...options, preload: false, resultTypes: ["violations"] })).violations;
  const found = await page.evaluate(`(${run})(${JSON.stringify(options)})`);
  return found.flatMap(({ id, nodes }) =>
    nodes.map((node) => `${id}: ${node.html.slice(0, 160)} ${node.failureSummary}`),
  );
}

/** Finds English phrases and labels. Code, and elements with `translate="no"`, hold names and data. */
function englishTexts() {
  const terms = /^(Broker|Master|Slave|Proxy|Controller|Nameserver|Remoting|Java|Rust|Python|Webhook|Ctrl K)$/;
  const texts = new Set();
  for (const element of document.querySelectorAll("#app *")) {
    // A toast keeps the language in which it appeared.
    if (element.closest("code, pre, .mono, textarea, [translate=no], .toasts")) continue;
    for (const name of ["aria-label", "placeholder"]) texts.add(element.getAttribute(name) ?? "");
    for (const node of element.childNodes) if (node.nodeType === Node.TEXT_NODE) texts.add(node.data.trim());
  }
  const english = (text) => /[A-Za-z]{2,} [a-z]{2,}\b|^[A-Z][a-z]{2,}$/.test(text) && !/\p{Script=Han}/u.test(text);
  return [...texts].filter((text) => english(text) && !terms.test(text));
}
