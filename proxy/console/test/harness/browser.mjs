// Opens the console in Chromium. A script error, a CSP report or a request to another host fails the test.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { chromium } from "playwright-core";
import { audit, loaded, picture, settle } from "./audit.mjs";

// The headless shell is the same engine without the browser's own interface, and opens a tab much faster.
const CHROMIUM = process.env.CHROMIUM ?? ["/usr/bin/chromium-headless-shell", "/usr/bin/chromium"].find(existsSync);

let browser;
/** A context whose last test has ended. */
let spare;

export async function closeBrowser() {
  await (await browser)?.close();
  [browser, spare] = [undefined, undefined];
}

/** Starts Chromium, and starts it once more after a failure. `.ci/run` lists the `REPEATED` line at its end. */
async function launch() {
  const options = {
    executablePath: CHROMIUM,
    // A tab ends before optimized code repays its compilation.
    args: ["--disable-gpu", "--font-render-hinting=none", "--process-per-site", "--js-flags=--no-turbofan --no-maglev"],
  };
  try {
    return await chromium.launch(options);
  } catch (error) {
    console.error(`REPEATED the start of Chromium: ${error}`);
    return chromium.launch(options);
  }
}

async function newContext(options) {
  browser ??= launch();
  const context = await (await browser).newContext({
    viewport: { width: 1440, height: 900 },
    locale: "en-US",
    timezoneId: "Europe/Paris",
    reducedMotion: "reduce",
    permissions: ["clipboard-read", "clipboard-write"],
    ...options,
  });
  context.setDefaultTimeout(Number(process.env.CONSOLE_TIMEOUT_MS ?? 45_000));
  return context;
}

/** Returns a context with the default options. An idle tab keeps its process, and thus the compiled scripts, alive. */
async function reusableContext(url) {
  const known = spare;
  spare = undefined;
  if (known) return known;
  const context = await newContext({});
  await (await context.newPage()).goto(`${url}icon.svg`);
  return context;
}

/** Removes everything that a test has left in a reusable context. */
async function release(context, origin) {
  const [idle, ...used] = context.pages();
  for (const page of used) await page.close();
  await context.clearCookies();
  const session = await context.newCDPSession(idle);
  await session.send("Storage.clearDataForOrigin", { origin, storageTypes: "local_storage" });
  await session.detach();
  await spare?.close();
  spare = context;
}

/**
 * Opens `address` in a new tab, which closes at the end of the test `t`. `account` signs in first.
 * Other options, such as `locale` and `viewport`, go to Playwright's `newContext`.
 */
export async function open(t, cluster, address = "#/", { account, ...options } = {}) {
  const reusable = Object.keys(options).length === 0;
  const context = await (reusable ? reusableContext(cluster.url) : newContext(options));
  const page = await context.newPage();
  const { origin } = new URL(cluster.url);
  const faults = watch(page, [origin, cluster.otherOrigin]);
  t.after(async () => {
    await (reusable ? release(context, origin) : context.close());
    assert.deepEqual(faults, []);
  });
  const tab = new Tab(page, cluster.url);
  await page.goto(cluster.url + address);
  if (account) await tab.signIn(account);
  return tab;
}

function watch(page, origins) {
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") faults.push(`a native dialog: ${dialog.message()}`);
    dialog.accept();
  });
  page.on("console", (message) => {
    // The browser logs every response with an error status, which tests provoke on purpose.
    if (message.type() === "error" && !/^Failed to load resource/.test(message.text())) faults.push(message.text());
  });
  page.on("request", (request) => {
    if (!origins.includes(new URL(request.url()).origin)) faults.push(`a request to ${request.url()}`);
  });
  return faults;
}

class Tab {
  /** The number of activations so far. Tests compare it with the number that a job may take. */
  clicks = 0;

  constructor(page, url) {
    this.page = page;
    this.url = url;
  }

  /** Runs an action that changes the address after `#`, and waits until the old view is gone. */
  async #navigate(action) {
    // The router added its listener earlier, so it has seen the event by the time this listener runs.
    await this.page.evaluate(() => {
      delete document.documentElement.dataset.navigated;
      addEventListener("hashchange", () => Object.assign(document.documentElement.dataset, { navigated: "" }), {
        once: true,
      });
    });
    await action();
    await this.page.locator("html[data-navigated]").waitFor({ state: "attached" });
    await settle(this.page);
  }

  /** Opens another address of the console, such as `#/topics`. */
  async go(address) {
    const url = new URL(address, this.url).href;
    if (url !== this.page.url()) await this.#navigate(() => this.page.goto(url));
  }

  back() {
    return this.#navigate(() => this.page.goBack());
  }

  /** Waits until every part of the view has its data, so that the layout no longer moves. */
  loaded() {
    return loaded(this.page);
  }

  /** Finds a link, button, checkbox or option by its name. An open dialog hides the rest of the page. */
  control(name) {
    const scope = this.page.locator("dialog[open], body:not(:has(dialog[open]))").last();
    const roles = ["link", "button", "checkbox", "radio", "option"];
    return roles
      .map((role) => scope.getByRole(role, { name, exact: true }))
      .reduce((all, one) => all.or(one))
      .first();
  }

  /**
   * Activates a control, given by name or as a locator. The pointer must reach it, and the keyboard activates it.
   * It returns when the page has reacted, so the next step cannot find a control of the previous view.
   */
  async click(target) {
    const control = typeof target === "string" || target instanceof RegExp ? this.control(target) : target;
    await control.click({ trial: true });
    const { tabIndex, type, leaves } = await control.evaluate(({ tabIndex, type, hash, href }) => ({
      tabIndex,
      type,
      leaves: Boolean(hash) && href !== location.href,
    }));
    assert.ok(tabIndex >= 0, `the keyboard cannot reach ${target}`);
    const press = () => control.press(type === "checkbox" || type === "radio" ? "Space" : "Enter");
    await (leaves ? this.#navigate(press) : press().then(() => settle(this.page)));
    this.clicks++;
  }

  /** Opens an entry of the side bar, and then one of its tabs if `tab` is given. */
  async visit(name, tab) {
    await this.click(this.page.locator(".side-pages").getByRole("link", { name }));
    if (tab) await this.click(this.page.locator(".page-tabs").getByRole("link", { name: tab }));
  }

  /** Presses Enter. A dialog ignores the key until its dry run has arrived, so this waits for that first. */
  async enter() {
    await this.page.locator("dialog[open] [type=submit][aria-disabled=true]").first().waitFor({ state: "detached" });
    await this.page.keyboard.press("Enter");
    await settle(this.page);
    this.clicks++;
  }

  async fill(label, text) {
    await this.page.getByLabel(label, { exact: true }).last().fill(text);
    await settle(this.page);
  }

  /** Waits until the text is visible. */
  async see(text) {
    await this.page.getByText(text).filter({ visible: true }).first().waitFor();
  }

  /** Waits until the text is no longer visible. */
  async gone(text) {
    await this.page.getByText(text).filter({ visible: true }).first().waitFor({ state: "detached" });
  }

  /** The equivalent command that the page or its open dialog displays. */
  command() {
    return this.page.locator(".command code").last().innerText();
  }

  /** Runs an action that opens another tab, and returns that tab. */
  async opened(action) {
    const [page] = await Promise.all([this.page.context().waitForEvent("page"), action()]);
    return new Tab(page, this.url);
  }

  /** Opens an address in another tab, which shares the cookies. */
  async beside(url) {
    const page = await this.page.context().newPage();
    await page.goto(url);
    return new Tab(page, url);
  }

  async signIn({ user, password }) {
    await this.page.locator("[autocomplete=username]").fill(user);
    await this.page.locator("[autocomplete=current-password]").fill(password);
    await this.page.keyboard.press("Enter");
    await this.page.locator(".screen").waitFor();
  }

  /** Checks the current view with axe in both themes, at three widths, and in Chinese. `english` allows texts there. */
  audit(name, options) {
    return audit(this.page, name, options);
  }

  /** With `--pictures`, saves the current view in both themes. `audit` does this too. */
  picture(name) {
    return picture(this.page, name);
  }
}
