// The tree, the search, values, versions and live changes.

import assert from "node:assert/strict";
import { keysUrl, pageTest } from "./browser.js";
import { eventually, numbered } from "./cluster.js";

const VALUE = "[aria-label=Value]";

async function tree(tab, [member]) {
  await member.putAll([...numbered("tree/few/", 3), "tree/leaf", ...numbered("tree/many/n", 230), "tree/rest/deep/key"], "value");
  const rows = 'li:has(> .row > [aria-label="tree/"]) ul .row';
  const expected = (...inner) => ["few/ 3", "leaf", "many/ 230", ...inner, "rest/ 1"];
  await tab.open(member, "/keys?prefix=tree/");
  await tab.shows(".pane", "235 keys");
  await tab.lists(rows, expected());
  await tab.click("button", "many/");
  for (const last of ["n099", "n199"]) {
    await tab.shows(rows, last);
    assert.ok(!(await tab.texts(rows)).includes("n229"), "the rest is read on request");
    await tab.click("button", "Show more");
  }
  await tab.lists(rows, expected(...numbered("n", 230)));
  await tab.lists(".tree button.quiet", []);
  await tab.click("link", "n229");
  await tab.lists("h1", ["tree/many/n229"]);
  assert.equal(await tab.hash(), "#/keys?key=tree/many/n229");
  await tab.click("button", "many/");
  await tab.lists(rows, expected());
}

async function folder(tab, [member]) {
  const revision = await member.put("folder/leaf", "value");
  await member.putAll([...numbered("folder/many/n", 30), "folder0"], "value");
  await tab.open(member, "/keys?prefix=folder/");
  await tab.lists(".contents li", [`leaf version 1, revision ${revision}`, "many/ 30 keys"]);
  await member.delete("folder/leaf");
  await tab.lists(".contents a", ["many/"]);
  await tab.page.locator(".contents a").click();
  await tab.lists(".contents a", numbered("n", 20));
  await tab.click("link", "Next");
  await tab.lists(".contents a", numbered("n", 30).slice(20));
  await tab.lists("[aria-label=Pages] a", ["First"]);
  await tab.page.locator(".contents a").click();
  await tab.lists("h1", ["folder/many/n020"]);
}

async function search(tab, [member]) {
  await member.putAll(["needle", "search/a/needle/1", "search/b/a-needle", "search/b/hay"], "needle");
  await tab.open(member, "/keys?prefix=search/b/");
  await tab.shows(".pane", "2 keys");
  await tab.type("Search", "needle\n", "searchbox");
  await tab.shows(".pane", "3 keys found among all");
  await tab.page.reload();
  await tab.lists(".pane li", ["needle", "search/a/needle/1", "search/b/a-needle"]);
  await tab.open(member, "/keys?prefix=search/b/");
  await tab.lists("h1", ["search/b/"]);
  await tab.click("checkbox", "in this prefix");
  await tab.type("Search", "needle\n", "searchbox");
  await tab.shows(".pane", "1 key found among all 2 keys.");
  await tab.lists(".pane li", ["search/b/a-needle"]);
  await tab.page.reload();
  await tab.lists(".pane li", ["search/b/a-needle"]);
  assert.ok(await tab.page.$eval("[type=checkbox]", (it) => it.checked));
}

async function longSearch(tab, [member]) {
  const keys = numbered("~wide/", 200_000);
  await Promise.all([0, 1, 2, 3].map((at) => member.putAll(keys.slice(at * 50_000, (at + 1) * 50_000), "")));
  await tab.open(member, "/keys?prefix=~wide/&search=99999");
  await tab.shows(".pane", "2 keys found among all 200,000 keys.");
  await member.quoinctl("del", "--prefix", "~wide/");
}

async function reveal(tab, [member]) {
  await member.putAll([...numbered("far/n", 350), "far/n250/inner"], "value");
  const rows = 'li:has(> .row > [aria-label="far/"]) > ul > li > .leaf';
  await tab.open(member, "/keys?key=far/n250/inner");
  await tab.lists(".tree [aria-current]", ["inner"]);
  const isInView = (it) => it.contains(document.elementFromPoint(it.getBoundingClientRect().left + 5, it.getBoundingClientRect().top + 5));
  assert.ok(await tab.page.$eval(".tree [aria-current]", isInView));
  await tab.click("button", "Show more");
  await tab.shows(rows, "n200");
  await tab.click("button", "Show more");
  await tab.lists(rows, numbered("n", 350));
}

async function missing(tab, [member, other]) {
  await tab.open(member, "/keys?search=late/");
  await tab.shows(".pane", "0 keys found");
  await other.put("late/1", "");
  await tab.click("button", "Refresh");
  await tab.lists(".pane li", ["late/1"]);
  await other.put("late/2", "");
  await tab.type("Search", "late/\n", "searchbox");
  await tab.lists(".pane li", ["late/1", "late/2"]);

  await tab.open(member, "/keys?key=late/3");
  await tab.shows(".pane", "This key does not exist.");
  await other.put("late/3", "here");
  await tab.shows(".pane", "This key has been created.");
  await tab.click("button", "Refresh");
  await tab.lists(VALUE, ["here"]);
  await other.put("late/3", "changed");
  await tab.page.locator(".tree [aria-current]").click();
  await tab.lists(VALUE, ["changed"]);
}

async function formats(tab, [member]) {
  const json = '{"id":9007199254740993,"é":[]}';
  await member.put("formats/json", json);
  await tab.open(member, "/keys?key=formats/json");
  await tab.lists("[aria-label=Format] [aria-current]", ["JSON"]);
  const laidOut = (it) => [...it.childNodes].map((part) => (part.dataset?.break ?? "") + part.textContent).join("");
  assert.equal(await tab.page.$eval(VALUE, laidOut), '{\n  "id":9007199254740993,\n  "é":[]\n}');
  const tops = await tab.page.$$eval(`${VALUE} span`, (all) => all.map((it) => it.getBoundingClientRect().bottom));
  assert.equal(new Set(tops).size, 3);
  await tab.click("link", "Text");
  await tab.lists(VALUE, [json]);
  await tab.click("link", "Hex");
  await tab.shows(VALUE, /^000000 {2}7b 22 69 64 .*\n000010 .* c3 a9 /);
  await tab.page.reload();
  await tab.lists("[aria-label=Format] [aria-current]", ["Hex"]);
}

/** Encodes a field of protobuf that has a length below 128. */
function field(number, ...parts) {
  const content = Buffer.concat(parts.map((it) => Buffer.from(it)));
  return Buffer.concat([Buffer.of(number * 8 + 2, content.length), content]);
}

async function kubernetes(tab, [member]) {
  const metadata = field(1, field(1, "web-0"), field(2, "web-"), field(3, "shop"));
  const pod = Buffer.concat([Buffer.from("k8s\0"), field(1, field(1, "v1"), field(2, "Pod")), field(2, metadata)]);
  const widget = JSON.stringify({ apiVersion: "example.com/v1", kind: "Widget", metadata: { name: "knob", namespace: "lab" } });
  for (const [value, kind, namespace, name] of [[pod, "Pod", "shop", "web-0"], [widget, "Widget", "lab", "knob"]]) {
    await member.put(`/registry/${kind}`, value);
    await tab.open(member, keysUrl("key", `/registry/${kind}`));
    await tab.hasFact("Kind", kind);
    await tab.hasFact("Namespace", namespace);
    await tab.hasFact("Name", name);
  }
}

async function changes(tab, [member, other]) {
  await member.putAll(numbered("live/burst/", 300), "value");
  await tab.open(member, "/keys?prefix=live/");
  await tab.shows(".pane", "300 keys");
  await tab.shows("[role=status]", "Watching");
  const put = await other.put("live/key", "hello");
  await other.put("lively", "outside the prefix");
  const { header } = await other.delete("live/key");
  await tab.lists(".changes li", [`${header.revision} delete live/key`, `${put} put live/key hello`]);
  // One revision is a burst also on a slow machine.
  await other.quoinctl("del", "--prefix", "live/burst/");
  await tab.shows("[role=status]", "these are samples");
  assert.equal((await tab.texts(".changes li")).length, 50);
  await tab.shows(".pane", /^0 keys/m);
  await tab.shows("[role=status]", "Watching");
  await tab.shows(".changes li:first-child", "Changes may be missing here.");
}

async function interruptions(tab, [member, other]) {
  const shown = [];
  const put = async (key) => {
    shown.unshift(key);
    return other.put(key, "value");
  };
  await tab.open(member, "/keys?prefix=gap/");
  await tab.shows("[role=status]", "Watching");
  const watchers = async () => (await (await fetch(`${member.url}/metrics`)).text()).match(/^etcd_debugging_mvcc_watcher_total (\d+)/m)[1];
  const hide = async () => {
    await tab.setHidden(true);
    await eventually(async () => assert.equal(await watchers(), "0"));
  };
  await hide();
  await put("gap/hidden");
  await tab.setHidden(false);
  await tab.lists(".changes a", shown);
  await tab.click("button", "Pause");
  await put("gap/paused");
  await tab.click("button", "Resume");
  await tab.lists(".changes a", shown);

  await hide();
  await other.put("gap/compacted", "value");
  const revision = await put("gap/kept");
  await other.call("kv/compaction", { revision });
  await tab.setHidden(false);
  await tab.lists(".changes a", shown);
  await tab.lists(".changes li:nth-child(2)", [`Changes before revision ${revision} are compacted.`]);
}

async function hiddenWhileConnecting(tab, [member]) {
  await tab.open(member, "/keys?prefix=connecting/");
  await tab.shows("[role=status]", "Watching");
  await tab.click("button", "Pause");
  await tab.holdResponse("count_only");
  await tab.click("button", "Resume");
  await tab.whileHeld(() => tab.setHidden(true));
  await member.put("connecting/key", "value");
  await tab.setHidden(false);
  await tab.lists(".changes a", ["connecting/key"]);
}

async function deepKey(tab, [member]) {
  const key = "a/".repeat(20_000);
  await member.put(key, "deep");
  await tab.open(member, `/keys?key=${key}`);
  await tab.lists(VALUE, ["deep"]);
  await tab.shows(".tree", /a\/\s+1\s+a\//);
  await tab.click("link", "Cluster");
  await tab.lists("h1", ["Cluster"]);
}

export function keyTests(members) {
  pageTest("the tree counts the keys of each prefix, and shows them page by page", (tab) => tree(tab, members));
  pageTest("the pane of a folder lists its keys page by page, and follows their changes", (tab) => folder(tab, members));
  pageTest("the search finds a text anywhere in a key, everywhere or in a prefix", (tab) => search(tab, members));
  pageTest("a search goes through 200,000 keys without a stop", (tab) => longSearch(tab, members));
  pageTest("the tree reveals a key beyond the first page of its folder", (tab) => reveal(tab, members));
  pageTest("a key that was missing appears after a refresh", (tab) => missing(tab, members));
  pageTest("a value is shown as JSON, text and hex", (tab) => formats(tab, members));
  pageTest("an object of Kubernetes is described, from protobuf and from JSON", (tab) => kubernetes(tab, members));
  pageTest("changes below a prefix appear live, and a burst is sampled", (tab) => changes(tab, members));
  pageTest("a hidden tab and a pause lose no change that the server has", (tab) => interruptions(tab, members));
  pageTest("a watch goes on if its tab was hidden while it connected", (tab) => hiddenWhileConnecting(tab, members));
  pageTest("a key with 20,000 slashes opens", (tab) => deepKey(tab, members));
}
