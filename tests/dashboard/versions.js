// The versions and the deletions of a key, and links to them.

import assert from "node:assert/strict";
import { pageTest } from "./browser.js";

const VALUE = "[aria-label=Value]";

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

async function compactedLink(tab, [member]) {
  const gone = await member.put("kept/key", "gone");
  const kept = await member.put("kept/key", "kept");
  await member.put("kept/other", "");
  await member.call("kv/compaction", { revision: await member.put("kept/other", "") });
  await tab.open(member, `/keys?key=kept/key&revision=${kept}`);
  await tab.lists(VALUE, ["kept"]);
  await member.put("kept/key", "newer");
  await tab.page.reload();
  await tab.shows(".pane", "This is not the newest version.");
  await tab.lists(VALUE, ["kept"]);
  await tab.open(member, `/keys?key=kept/key&revision=${gone}`);
  await tab.shows(".pane", `Revision ${gone} is compacted.`);
  await tab.click("link", "Show version 3");
  await tab.lists(VALUE, ["newer"]);
  for (const [revision, error] of [["999999999", "Required revision is a future revision"], ["abc", "A revision is a whole number."]]) {
    await tab.open(member, `/keys?key=kept/key&revision=${revision}`);
    await tab.lists(".pane .failure", [error]);
  }
}

async function manyVersions(tab, [member]) {
  const revisions = [];
  for (let version = 1; version <= 28; version++) revisions[version] = await member.put("many/key", String(version));
  await tab.open(member, `/keys?key=many/key&revision=${revisions[12]}`);
  await tab.shows(".versions [aria-current]", "version 12");
  await tab.click("button", "Versions in between");
  await tab.click("button", "Older versions");
  await tab.lists(".versions small", revisions.slice(1).reverse().map((it) => `revision ${it}`));
  assert.equal((await tab.texts(".versions [aria-current]")).length, 1);
}

async function manyDeletions(tab, [member]) {
  const revisions = [];
  for (let count = 0; count < 53; count++) {
    await member.put("deleted/key", "");
    revisions.unshift((await member.delete("deleted/key")).header.revision);
  }
  await tab.open(member, "/keys?key=deleted/key");
  await tab.lists(".changes small", revisions.slice(0, 50));
  await tab.click("link", "Older deletions");
  await tab.lists(".changes small", revisions.slice(50));
}

export function versionTests(members) {
  pageTest("a key shows its versions, their differences and its lease", (tab) => versions(tab, members));
  pageTest("a link to a version works as long as the store has that", (tab) => compactedLink(tab, members));
  pageTest("the shown version is marked, however old it is", (tab) => manyVersions(tab, members));
  pageTest("the deletions of a key have pages", (tab) => manyDeletions(tab, members));
}
