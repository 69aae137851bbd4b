// The tree, the search, values, versions and live changes.

import assert from "node:assert/strict";
import { keysUrl, pageTest } from "./browser.js";

const VALUE = "[aria-label=Value]";

const numbered = (prefix, count) => Array.from({ length: count }, (_, at) => prefix + String(at).padStart(3, "0"));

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
  await tab.shows(".pane", "1 key found among all 2.");
  await tab.lists(".pane li", ["search/b/a-needle"]);
}

async function formats(tab, [member]) {
  const json = '{"id":9007199254740993,"é":[]}';
  await member.put("formats/json", json);
  await tab.open(member, "/keys?key=formats/json");
  await tab.shows(VALUE, '{\n  "id": 9007199254740993,\n  "é": []\n}');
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

async function versions(tab, [member]) {
  const first = await member.put("versions/key", "same\none");
  const second = await member.put("versions/key", "same\ntwo");
  await member.put("versions/other", "");
  const third = await member.put("versions/key", "same\nthree", await member.grant("2748"));
  await tab.open(member, "/keys?key=versions/key");
  await tab.shows(".versions", new RegExp(`^version 3\\s*revision ${third}\\s+version 2\\s*revision ${second}\\s+version 1\\s*revision ${first}$`));
  await tab.lists("[aria-label=Difference] > *", ["same", "- two", "+ three"]);
  await tab.hasFact("Lease", /^0000000000000abc\d+ min left$/);
  await tab.page.locator(".versions li:nth-child(2) a").click();
  await tab.lists(VALUE, ["same two"]);
  await tab.lists("[aria-label=Difference] > *", ["same", "- one", "+ two"]);
  await tab.shows(".pane", "This is not the newest version.");
  await member.call("kv/compaction", { revision: third });
  await tab.click("link", "Show version 3");
  await tab.shows(".pane", "Older versions are compacted.");
  await tab.click("link", "0000000000000abc");
  await tab.hasFact("Granted for", "60 min");
  await tab.lists("main li", ["versions/key"]);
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
  pageTest("a value is shown as JSON, text and hex", (tab) => formats(tab, members));
  pageTest("an object of Kubernetes is described, from protobuf and from JSON", (tab) => kubernetes(tab, members));
  pageTest("a key shows its versions, their differences and its lease", (tab) => versions(tab, members));
  pageTest("changes below a prefix appear live, and a burst is sampled", (tab) => changes(tab, members));
  pageTest("a key with 20,000 slashes opens", (tab) => deepKey(tab, members));
}
