// Whatever the store contains stays text, and other sites cannot use the page or the gateway.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { ONLY_CHROMIUM, keysUrl, pageTest } from "./browser.js";
import { base64, eventually } from "./cluster.js";

/** Also the name of a member, so it has neither "," nor "=". */
export const MARKUP = `"'><script>alert(1)</script><marquee>&amp;`;

/** Turns the text after it around. The name of that member ends with it. */
export const OVERRIDE = "\u202e";

const VALUE = "[aria-label=Value]";

async function markup(tab, members) {
  const [member, , named] = members;
  const [key, value] = [`markup/${MARKUP}#?%41`, `<img src=x onerror=alert(2)>${MARKUP}`];
  const isText = async (selector, text) => {
    await tab.shows(selector, text);
    assert.equal(await tab.page.$("marquee, body script, [onerror]"), null);
  };
  const lease = await member.grant("57005");
  await member.put(key, "old");
  await member.put(`${MARKUP}/dead`, value, lease);
  await member.call("auth/user/add", { name: `user ${MARKUP}`, password: "secret" });
  await member.call("auth/role/add", { name: `role ${MARKUP}` });
  await member.call("auth/role/grant", { name: `role ${MARKUP}`, perm: { key: base64(key) } });

  await tab.open(named, "/cluster");
  await isText("tbody", MARKUP);
  await isText("header", `via ${MARKUP}`);
  await tab.open(named, "/keys?prefix=markup/");
  await tab.shows("[role=status]", "Watching");
  await member.put(key, value, lease);
  await isText(".changes", key);
  await isText(".changes", value);
  await isText(".tree", "<script>alert(1)</");
  await tab.page.locator(".changes a").click();
  await isText("h1", key);
  await isText(VALUE, value);
  await isText("[aria-label=Difference]", value);
  const pages = [
    [keysUrl("search", MARKUP), ".pane li", key],
    ["/leases", "tbody", key],
    ["/locks", "tbody", value],
    ["/users", "tbody", `user ${MARKUP}`],
    ["/users", "tbody", `role ${MARKUP}`],
    ["/users", "tbody", key],
  ];
  for (const [url, selector, text] of pages) {
    await tab.open(named, url);
    await isText(selector, text);
  }
}

async function controlCharacters(tab, [member, , named]) {
  const [odd, shown] = [`a${OVERRIDE}b\u2066\x1b\u009b\n`, "a\\xe2\\x80\\xaeb\\xe2\\x81\\xa6\\x1b\\xc2\\x9b\\x0a"];
  const key = `odd/${odd}/beef`;
  const object = JSON.stringify({ apiVersion: odd, kind: odd, metadata: { name: odd, namespace: odd } });
  const isText = async (selector, text) => {
    await tab.shows(selector, text);
    assert.doesNotMatch(await tab.page.evaluate(() => document.body.textContent), /(?!\n)[\p{Cc}\p{Cf}]/u);
  };
  await member.call("auth/user/add", { name: odd, password: "secret" });
  await member.call("auth/role/add", { name: odd });
  await tab.open(named, "/keys?prefix=odd/");
  await tab.shows("[role=status]", "Watching");
  await member.put(key, object, await member.grant("48879"));
  await isText(".changes .preview", shown);
  await isText("header", `${MARKUP}\\xe2\\x80\\xae`);
  const pages = [
    ["/cluster", "tbody", `${MARKUP}\\xe2\\x80\\xae`],
    [keysUrl("key", key), "dd", shown],
    [keysUrl("prefix", "odd/"), ".contents", shown],
    [keysUrl("search", odd), ".pane li", shown],
    ["/leases", "tbody", shown],
    ["/locks", "h2", shown],
    ["/users", "tbody", shown],
  ];
  for (const [url, selector, text] of pages) {
    await tab.open(named, url);
    await isText(selector, text);
  }
}

async function invalidText(tab, [, editor]) {
  const [key, twin] = ["bytes/\xff\xc3", "bytes/\xfe\xc3"].map((it) => Buffer.from(it, "latin1"));
  await editor.put(key, Buffer.of(0x61, 0xff, 0x00, 0xc3, 0x28));
  await editor.put(twin, "twin");
  await tab.open(editor, "/keys?prefix=bytes/");
  await tab.shows(".tree", "\\xfe\\xc3");
  await tab.page.locator('.tree a[href$="xff\\\\xc3"]').click();
  await tab.lists("h1", ["bytes/\\xff\\xc3"]);
  await tab.page.reload();
  await tab.shows(VALUE, "61 ff 00 c3 28");
  await tab.click("link", "Text");
  await tab.lists(VALUE, ["a\\xff\\x00\\xc3("]);
  await tab.click("button", "Edit");
  await tab.type("Value", "\\x80\\xfe");
  await tab.click("button", "Review");
  await tab.click("button", "Save");
  await tab.shows(VALUE, "80 fe");
  assert.equal((await editor.call("kv/range", { key: base64(key) })).kvs[0].value, base64([0x80, 0xfe]));
  assert.equal(await editor.get(twin), "twin");
}

async function megabyte(tab, [member]) {
  const body = "<b>A line of text, sixty-four bytes long, with its markup.</b>.\n".repeat(16383);
  await member.put("large/text", `${body}old end`);
  await member.put("large/text", `${body}new end`);
  await tab.open(member, "/keys?key=large/text");
  await tab.shows(".pane", "The first 16 KiB of");
  await tab.lists("[aria-label=Difference] :is(del, ins)", ["- old end", "+ new end"]);
  await tab.click("button", "Show more");
  await tab.shows(".pane", "The first 128 KiB of");
  await tab.click("button", "Show more");
  await eventually(async () => assert.ok((await tab.texts(VALUE))[0] === `${body}new end`, "the whole value is shown"));
}

/** Opens an empty page of another origin: another port of the loopback address. */
async function openOtherSite(tab, context) {
  const server = createServer((_, response) => response.setHeader("Content-Type", "text/html").end("<p>another site"));
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  await tab.page.goto(`http://127.0.0.1:${server.address().port}/`);
}

async function framing(tab, context, [member]) {
  await openOtherSite(tab, context);
  const embed = (src) => new Promise((onload) => document.body.replaceChildren(Object.assign(document.createElement("iframe"), { src, onload: () => onload() })));
  const framedUrl = async (url) => {
    await tab.page.evaluate(embed, url);
    return eventually(() => tab.page.mainFrame().childFrames()[0].evaluate(() => location.href));
  };
  assert.equal(await framedUrl(`${tab.page.url()}frame`), `${tab.page.url()}frame`);
  assert.match(await framedUrl(`${member.url}/ui/`), /^chrome-error:/);
}

async function foreignPost(tab, context, [member]) {
  const [url, body] = [`${member.url}/v3/kv/put`, JSON.stringify({ key: base64("foreign/post"), value: base64("ab") })];
  await openOtherSite(tab, context);
  // The browser sends both requests without asking the server first.
  await tab.page.evaluate((url, body) => fetch(url, { method: "POST", mode: "no-cors", body }).then(() => {}), url, body);
  const submit = (action, [name, value]) => {
    const form = Object.assign(document.createElement("form"), { action, method: "POST", enctype: "text/plain" });
    form.append(Object.assign(document.createElement("input"), { name, value }));
    document.body.appendChild(form).submit();
  };
  // A form joins a name and a value with "=", which here is the padding of base64.
  const [response] = await Promise.all([tab.page.waitForNavigation(), tab.page.evaluate(submit, url, body.split("="))]);
  assert.equal(response.status(), 403);
  assert.equal(await member.get("foreign/post"), null);
  // The origin was the only reason.
  await fetch(url, { method: "POST", body });
  assert.equal(await member.get("foreign/post"), "ab");
}

async function policy(tab, [member]) {
  await tab.open(member, "/cluster");
  await tab.lists("h1", ["Cluster"]);
  assert.deepEqual(tab.faults, []);
  const ran = await tab.page.evaluate(() => {
    document.body.appendChild(document.createElement("script")).append("window.ran = true");
    return "ran" in window;
  });
  assert.equal(ran, false);
  // This also shows that the other tests would notice a violation.
  await eventually(() => assert.match(tab.faults.join(), /content security policy: /));
  await tab.page.reload();
  tab.faults.length = 0;
}

export function safetyTests(members) {
  pageTest("markup in keys, values and names stays text", (tab) => markup(tab, members));
  pageTest("control characters and overrides in keys and names are visible text", (tab) => controlCharacters(tab, members));
  pageTest("invalid UTF-8 is shown, linked and edited byte for byte", (tab) => invalidText(tab, members));
  pageTest("a megabyte of text is shown in steps, with its difference", (tab) => megabyte(tab, members));
  pageTest("the policy stops an inline script", (tab) => policy(tab, members));
  pageTest("another site cannot frame the page", (tab, context) => framing(tab, context, members), ONLY_CHROMIUM);
  pageTest("a POST from another site stores nothing", (tab, context) => foreignPost(tab, context, members));
}
