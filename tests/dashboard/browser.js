// Drives a browser as a user would, and fails every test in which the page misbehaves.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { PATIENCE, eventually } from "./cluster.js";

const puppeteer = createRequire(new URL("../../build/dashboard/", import.meta.url))("puppeteer-core");

let browser;

const FIREFOX = process.env.QUOIN_FIREFOX;
const defaultViewport = { width: 1280, height: 900 };

/** The options of a test that needs Chromium's own protocol or profile. */
export const ONLY_CHROMIUM = { skip: Boolean(FIREFOX) && "it needs Chromium" };

/** Starts the browser; Chromium with the given home folder and profile, if there are any. */
export async function startBrowser({ home = process.env.HOME, profile } = {}) {
  if (FIREFOX) {
    const extraPrefsFirefox = { "network.dns.disabled": true, "network.proxy.type": 0 };
    const env = { ...process.env, HOME: home, MOZ_DISABLE_NONLOCAL_CONNECTIONS: "1" };
    browser = await puppeteer.launch({ browser: "firefox", executablePath: FIREFOX, timeout: PATIENCE, defaultViewport, env, extraPrefsFirefox });
    return;
  }
  const args = [
    "--disable-background-networking",
    "--disable-component-update",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--disable-gpu",
  ];
  // Chromium's sandbox does not start as root.
  if (process.getuid() === 0) args.push("--no-sandbox");
  const env = { ...process.env, HOME: home };
  browser = await puppeteer.launch({ executablePath: process.env.QUOIN_CHROMIUM, pipe: true, timeout: PATIENCE, args, defaultViewport, env, userDataDir: profile });
}

export const stopBrowser = () => browser?.close();

/** Returns the part of a URL after the `#` for the keys view, with a parameter such as `key`. */
export const keysUrl = (name, bytes) => `/keys?${name}=${Buffer.from(bytes).toString("hex").replace(/../g, "%$&")}`;

class Tab {
  /** What the page must never do. */
  faults = [];
  /** The only origin to which the page may send requests; null in the tests of other sites. */
  origin = null;

  constructor(page) {
    this.page = page;
  }

  async observe() {
    const { page, faults } = this;
    page.setDefaultTimeout(PATIENCE);
    // Tests with other clusters open their windows meanwhile.
    if (!FIREFOX) await page.emulateFocusedPage(true);
    page.on("error", (error) => faults.push(`crash: ${error.message}`));
    page.on("pageerror", (error) => faults.push(`uncaught: ${error.stack ?? error}`));
    page.on("dialog", (dialog) => {
      faults.push(`a script has opened a dialog: ${dialog.message()}`);
      void dialog.dismiss();
    });
    page.on("request", (request) => {
      const url = request.url();
      // The browser's own controls have images in data URLs.
      if (this.origin && !url.startsWith(`${this.origin}/`) && !url.startsWith("data:")) faults.push(`request to ${url}`);
    });
    await page.exposeFunction("reportViolation", (text) => faults.push(`content security policy: ${text}`));
    await page.evaluateOnNewDocument(() => {
      addEventListener("securitypolicyviolation", (it) => window.reportViolation(`${it.violatedDirective} at ${it.sourceFile}:${it.lineNumber}`));
    });
  }

  /** Opens a URL of the dashboard; `view` is the part after the `#`. */
  async open(member, view) {
    // The page of another member would go on with its requests until it is replaced.
    if (this.origin && this.origin !== member.url) await this.page.goto("about:blank");
    this.origin = member.url;
    await this.page.goto(`${member.url}/ui/#${view}`);
  }

  /** Returns the text of each visible element that a CSS selector finds. */
  texts(selector) {
    const read = (it) => [...document.querySelectorAll(it)].filter((element) => element.checkVisibility()).map((element) => element.innerText);
    return this.page.evaluate(read, selector);
  }

  /** Waits until the visible elements have exactly these texts, apart from the kind of white space. */
  lists(selector, expected) {
    const plain = (text) => text.replace(/\s+/g, " ").trim();
    return eventually(async () => assert.deepEqual((await this.texts(selector)).map(plain), expected));
  }

  /** Waits until a visible element contains a text, or matches a regular expression. */
  shows(selector, expected) {
    return eventually(async () => {
      const texts = await this.texts(selector);
      const isFound = texts.some((text) => (expected instanceof RegExp ? expected.test(text) : text.includes(expected)));
      assert.ok(isFound, `${selector} does not show ${expected}, but:\n${texts.join("\n").slice(0, 2000)}`);
    });
  }

  /** Waits until the list of figures has this value under this label. */
  hasFact(label, value) {
    const read = () => [...document.querySelectorAll("dt")].map((it) => [it.textContent, it.nextElementSibling.textContent]);
    return eventually(async () => {
      const found = new Map(await this.page.evaluate(read)).get(label);
      (value instanceof RegExp ? assert.match : assert.equal)(found, value);
    });
  }

  /** Finds a control as assistive technology does. */
  control(role, name) {
    return this.page.locator(`aria/${name}[role="${role}"]`);
  }

  click(role, name) {
    return this.control(role, name).click();
  }

  /** Replaces the text of a field, key by key. */
  async type(name, text, role = "textbox") {
    const field = await this.control(role, name).waitHandle();
    await field.evaluate((it) => it.select());
    await field.type(text);
  }

  /** Replaces the text of a field at once, as a paste does. */
  async paste(name, text) {
    const field = await this.control("textbox", name).waitHandle();
    await field.evaluate((it, text) => {
      it.focus();
      it.select();
      document.execCommand("insertText", false, text);
    }, text);
  }

  /** Returns what a user gets who selects an element and copies it. */
  copy(selector) {
    return this.page.$eval(selector, (it) => {
      getSelection().selectAllChildren(it);
      return getSelection().toString();
    });
  }

  /** Tells the page that its tab is hidden, or visible again. A headless browser has no tabs to switch between. */
  setHidden(value) {
    return this.page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, value);
  }

  /** Delays the response to the next request whose body contains a text. `whileHeld` waits for that request. */
  holdResponse(text) {
    return this.page.evaluate((text) => {
      const original = window.fetch;
      window.fetch = async (url, options) => {
        if (!options.body?.includes(text)) return original(url, options);
        window.fetch = original;
        const response = await original(url, options);
        const body = await response.json();
        await new Promise((resolve) => (window.release = resolve));
        return Object.assign(response, { json: async () => body });
      };
    }, text);
  }

  /** Runs an action while a response is delayed, and returns when the page has handled that response. */
  async whileHeld(action) {
    await this.page.waitForFunction(() => window.release, { polling: 50 });
    await action();
    await this.page.evaluate(() => {
      window.release();
      return new Promise((resolve) => setTimeout(resolve));
    });
  }

  async logIn(name, password) {
    await this.type("User", name);
    // ARIA has no role for the field of a password, so browsers differ in the one that they give it.
    await this.page.locator("input[type=password]").fill(password);
    await this.click("button", "Log in");
  }

  hash() {
    return this.page.evaluate(() => location.hash);
  }
}

/** Declares a test that gets a tab with a storage of its own. */
export function pageTest(name, body, options = {}) {
  test(name, options, async (context) => {
    const session = await browser.createBrowserContext();
    const tab = new Tab(await session.newPage());
    try {
      await tab.observe();
      await body(tab, context);
      // Events of the page arrive before the result of a later call.
      await tab.page.evaluate(() => new Promise((resolve) => setTimeout(resolve)));
    } catch (error) {
      for (const fault of tab.faults) context.diagnostic(fault);
      throw error;
    } finally {
      await session.close();
    }
    assert.deepEqual(tab.faults, []);
  });
}
