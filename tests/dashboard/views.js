// The views other than that of keys, their URLs, the keyboard, and narrow screens.

import assert from "node:assert/strict";
import { ONLY_CHROMIUM, keysUrl, pageTest } from "./browser.js";
import { eventually, leaderOf } from "./cluster.js";
import { OVERRIDE } from "./safety.js";

/** The link, the URL and the heading of each view. */
const VIEWS = [
  ["Cluster", "/cluster", "Cluster"],
  ["Load", "/load", "Load"],
  ["Keys", "/keys", "All keys"],
  ["Leases", "/leases", "Leases"],
  ["Locks", "/locks", "Locks and elections"],
  ["Users", "/users", "Users and roles"],
];

async function urls(tab, [member]) {
  tab.origin = member.url;
  await tab.page.goto(`${member.url}/ui`);
  await tab.lists("h1", ["Cluster"]);
  for (const [label, url, heading] of VIEWS) {
    await tab.click("link", label);
    await tab.lists("h1", [heading]);
    assert.equal(tab.page.url(), `${member.url}/ui/#${url}`);
    await tab.page.reload();
    await tab.lists("h1", [heading]);
    await tab.lists("header [aria-current=page]", [label]);
  }
  for (const [, , heading] of VIEWS.slice(0, -1).reverse()) {
    await tab.page.evaluate(() => history.back());
    await tab.lists("h1", [heading]);
  }
}

async function cluster(tab, members) {
  await tab.open(members[0], "/cluster");
  await tab.hasFact("Members up", "3 of 3");
  await eventually(async () => {
    const leader = await leaderOf(members);
    const rows = await tab.texts("tbody tr");
    for (const member of members) {
      const row = rows.find((it) => it.includes(member.url));
      assert.ok(row.includes(member.name.replace(OVERRIDE, "")), row);
      assert.match(row, member === leader ? /leader/ : /follower/);
      assert.match(row, /priority -3/);
      assert.match(row, /\s\d+\.\d+\.\d+\s+none\s.*\d \w+ free\s+files: \d/s);
    }
  });
  await tab.lists("#problems .bad", []);
}

async function alarm(tab, [member]) {
  const memberID = (await member.call("maintenance/status")).header.member_id;
  await member.call("maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID });
  try {
    await tab.open(member, "/users");
    await tab.shows("#problems", /NOSPACE.*quoinctl compaction/);
  } finally {
    await member.call("maintenance/alarm", { action: "DEACTIVATE", alarm: "NOSPACE", memberID });
  }
}

async function load(tab, [member]) {
  await tab.open(member, "/load");
  await eventually(async () => {
    await member.put("/busy/key", "value");
    assert.match((await tab.texts("tbody")).join(), /\/busy\//);
    assert.match((await tab.texts("dl")).join(), /Writes\/s\s+[1-9].*Write p99\s+[\d.]+ m?s/is);
    assert.match((await tab.texts(".chart")).join(), /writes\W*[1-9].*write p99\W*\d/s);
  });
  assert.equal((await tab.texts(".chart canvas")).length, 2);
}

async function emptyAxes(tab, [member]) {
  // The labels are drawn on a canvas; those of the vertical axis are aligned to the right.
  await tab.page.evaluateOnNewDocument(() => {
    const { clearRect, fillText } = CanvasRenderingContext2D.prototype;
    CanvasRenderingContext2D.prototype.clearRect = function (...area) {
      this.canvas.labels = [];
      clearRect.apply(this, area);
    };
    CanvasRenderingContext2D.prototype.fillText = function (text, ...place) {
      if (this.textAlign === "right") this.canvas.labels.push(text);
      fillText.call(this, text, ...place);
    };
  });
  await tab.open(member, "/load");
  await tab.hasFact("Writes/s", "0");
  await eventually(async () => {
    const [rates, latencies] = await tab.page.$$eval(".chart canvas", (all) => all.map((it) => it.labels));
    assert.deepEqual(rates, ["0", "1", "2", "3", "4", "5"]);
    // An idle member may still sync its log, which changes this axis.
    assert.ok(latencies.length > 1 && new Set(latencies).size === latencies.length, latencies.join());
  });
}

/** Presses the tab key until the focus is on the control with this text or label, where it must be visible. */
async function tabTo(tab, name) {
  const focused = () => {
    const it = document.activeElement;
    return [it.ariaLabel ?? it.textContent, getComputedStyle(it).outlineStyle];
  };
  for (let presses = 0; presses < 200; presses++) {
    await tab.page.keyboard.press("Tab");
    const [label, outline] = await tab.page.evaluate(focused);
    if (label === name) return assert.notEqual(outline, "none");
  }
  assert.fail(`the tab key does not reach ${name}`);
}

async function keyboard(tab, [, editor]) {
  const keys = tab.page.keyboard;
  await editor.putAll(["!keyboard/first", "!keyboard/second", "!other"], "old");
  await tab.open(editor, "/cluster");
  await tab.lists("h1", ["Cluster"]);
  await tabTo(tab, "Keys");
  await keys.press("Enter");
  await tab.shows(".tree", "!keyboard/");
  await tabTo(tab, "!keyboard/");
  await keys.press("ArrowRight");
  await tab.shows(".tree", "second");
  for (const key of ["ArrowDown", "ArrowDown", "Enter"]) await keys.press(key);
  await tab.lists("h1", ["!keyboard/second"]);
  await tabTo(tab, "Delete");
  await keys.press("Enter");
  await tab.lists("dialog :focus", ["Cancel"]);
  await keys.press("Escape");
  await tab.lists("dialog", []);
  await tab.lists(":focus", ["Delete"]);
  // Going on from the last control would leave the page for the browser's own controls.
  await keys.down("Shift");
  await tabTo(tab, "Edit");
  await keys.up("Shift");
  await keys.press("Enter");
  await tab.shows("dialog", "Edit");
  await keys.press("End");
  await keys.type("er");
  await tabTo(tab, "Review");
  await keys.press("Enter");
  await tabTo(tab, "Save");
  await keys.press("Space");
  await tab.lists("[aria-label=Value]", ["older"]);
  assert.equal(await editor.get("!keyboard/second"), "older");
}

async function narrow(tab, [, editor]) {
  const [prefix, name] = [`/narrow/${"p".repeat(100)}/`, "k".repeat(150)];
  const fits = async (what) => {
    const width = await tab.page.evaluate(() => Math.max(document.documentElement.scrollWidth, document.querySelector("dialog")?.getBoundingClientRect().right ?? 0));
    assert.ok(width <= 375, `${what} is ${width} pixels wide`);
  };
  const lease = await editor.grant("4660");
  await editor.put(`${prefix}1234`, "v".repeat(500), lease);
  await editor.put(prefix + name, "v".repeat(500));
  await editor.put(prefix + name, "w".repeat(500), lease);
  await editor.call("auth/user/add", { name, password: "secret" });
  await tab.page.setViewport({ width: 375, height: 667 });
  const pages = [
    ["/cluster", "Members"],
    ["/load", "Busiest prefixes"],
    [keysUrl("prefix", prefix), name],
    ["/leases", name],
    ["/locks", prefix.slice(0, -1)],
    ["/users", name],
    [keysUrl("search", "kkkk"), "1 key found"],
    [`${keysUrl("key", prefix + name)}&as=hex`, "77 77 77"],
    [keysUrl("key", prefix + name), "w".repeat(100)],
  ];
  for (const [url, text] of pages) {
    await tab.open(editor, url);
    await tab.shows("main", text);
    await fits(url.slice(0, 20));
  }
  await tab.click("button", "Edit");
  await tab.shows("dialog", name);
  await fits("the editor");
}

async function themes(tab, [member]) {
  const brightness = () => ["backgroundColor", "color"].map((it) => Number(getComputedStyle(document.body)[it].match(/\d+/g)[1]));
  await tab.open(member, "/cluster");
  for (const value of ["light", "dark"]) {
    await tab.page.emulateMediaFeatures([{ name: "prefers-color-scheme", value }]);
    const [background, text] = await tab.page.evaluate(brightness);
    assert.ok((value === "dark" ? text - background : background - text) > 128, `${value}: ${text} on ${background}`);
  }
}

export function viewTests(members) {
  pageTest("each view has a URL that survives a reload and the back button", (tab) => urls(tab, members));
  pageTest("the cluster view shows each member's role, priority, version, lag and disk", (tab) => cluster(tab, members));
  pageTest("an alarm is at the top of another view, with its remedy", (tab) => alarm(tab, members));
  pageTest("the load view shows rates, latencies and the busiest prefix", (tab) => load(tab, members));
  pageTest("the axes of empty charts have distinct labels", (tab) => emptyAxes(tab, members));
  pageTest("the keyboard alone finds a key and edits it", (tab) => keyboard(tab, members));
  pageTest("no view is wider than a phone", (tab) => narrow(tab, members));
  pageTest("the colours follow the system's theme", (tab) => themes(tab, members), ONLY_CHROMIUM);
}
