// Puts and deletes. Only the second member has --enable-ui-editing.

import assert from "node:assert/strict";
import { pageTest } from "./browser.js";
import { base64 } from "./cluster.js";

const VALUE = "[aria-label=Value]";

async function review(tab, value) {
  await tab.click("button", "Edit");
  await tab.type("Value", value);
  await tab.click("button", "Review");
  await tab.shows("dialog", `+ ${value}`);
}

async function controls(tab, [plain, editor]) {
  await plain.put("controls/key", "value");
  for (const [member, forKey, forPrefix] of [[plain, [], []], [editor, ["Edit", "Delete"], ["New key"]]]) {
    await tab.open(member, "/keys?key=controls/key");
    await tab.lists(VALUE, ["value"]);
    assert.deepEqual(await tab.texts(".pane button"), forKey);
    await tab.open(member, "/keys?prefix=controls/");
    await tab.shows(".pane", "Live changes");
    assert.deepEqual(await tab.texts(".pane button"), [...forPrefix, "Pause"]);
  }
}

async function writes(tab, [, editor]) {
  await tab.open(editor, "/keys?prefix=edit/");
  await tab.click("button", "New key");
  await tab.type("Key", "edit/key");
  await tab.type("Value", "één");
  await tab.click("button", "Review");
  await tab.shows("dialog", "Save edit/key?");
  assert.equal(await editor.get("edit/key"), null);
  await tab.click("button", "Save");
  await tab.lists(VALUE, ["één"]);
  assert.equal(await editor.get("edit/key"), "één");

  await tab.click("button", "Delete");
  await tab.shows("dialog", "Delete edit/key?");
  await tab.page.locator("dialog .danger").click();
  await tab.shows(".pane", "0 keys");
  assert.equal(await editor.get("edit/key"), null);
}

async function cancel(tab, [, editor]) {
  const lease = await editor.grant();
  await editor.put("cancel/key", "old", lease);
  await tab.open(editor, "/keys?key=cancel/key");
  await review(tab, "discarded");
  await tab.click("button", "Back");
  await tab.click("button", "Cancel");
  await tab.click("button", "Delete");
  await tab.click("button", "Cancel");
  await review(tab, "new");
  await tab.click("button", "Save");
  await tab.lists(VALUE, ["new"]);
  const [stored] = (await editor.call("kv/range", { key: base64("cancel/key") })).kvs;
  assert.deepEqual([stored.value, stored.version, stored.lease], [base64("new"), "2", lease]);
}

async function conflict(tab, [other, editor]) {
  const revision = await other.put("conflict/key", "shown");
  await tab.open(editor, "/keys?key=conflict/key");
  await tab.lists(VALUE, ["shown"]);
  await other.put("conflict/key", "theirs");
  // The page must compare with the revision that it shows, also after it has seen a newer one.
  await tab.shows(".pane", "This is not the newest version.");
  await review(tab, "mine");
  await tab.click("button", "Save");
  await tab.shows("dialog [role=alert]", `has changed since revision ${revision}.`);
  await tab.page.keyboard.press("Escape");
  await tab.click("button", "Delete");
  await tab.page.locator("dialog .danger").click();
  await tab.shows("dialog [role=alert]", `has changed since revision ${revision}.`);

  await tab.open(editor, "/keys?prefix=conflict/");
  await tab.click("button", "New key");
  await tab.type("Key", "conflict/key");
  await tab.click("button", "Review");
  await tab.click("button", "Save");
  await tab.shows("dialog [role=alert]", "exists already");
  assert.equal(await other.get("conflict/key"), "theirs");
}

async function draft(tab, [other, editor]) {
  const revision = await other.put("draft/key", "first");
  await tab.open(editor, "/keys?key=draft/key");
  await tab.click("button", "Edit");
  await tab.type("Value", "unsaved");
  await tab.page.keyboard.press("Escape");
  await other.put("draft/key", "second");
  await tab.open(editor, `/keys?key=draft/key&revision=${revision}`);
  await tab.shows(".versions", "version 2");
  await tab.lists(VALUE, ["first"]);
  assert.deepEqual(await tab.texts(".pane button"), [], "an old version has no controls");
  await tab.click("link", "Show version 2");
  await tab.click("button", "Edit");
  await tab.shows("dialog", `You wrote this text for revision ${revision}.`);
  assert.equal(await tab.page.$eval("textarea", (it) => it.value), "unsaved");
}

async function brokenJson(tab, [, editor]) {
  const warnings = async (text) => {
    await tab.type("Value", text);
    await tab.click("button", "Review");
    await tab.shows("dialog", `+ ${text}`);
    return (await tab.texts("dialog .warn")).join();
  };
  await tab.open(editor, "/keys?prefix=json/");
  await tab.click("button", "New key");
  await tab.type("Key", "json/key");
  for (const [text, expected] of [['{"a":1,}', /not valid JSON/], ['["a"', /not valid JSON/], ["[section]", /^$/]]) {
    assert.match(await warnings(text), expected);
    await tab.click("button", "Back");
  }
  assert.equal(await warnings('{"a":1}'), "");
  await tab.click("button", "Save");
  await tab.shows(VALUE, '"a": 1');
  await tab.click("button", "Edit");
  assert.match(await warnings('"a":2}'), /not valid JSON.*position 3/);
  await tab.click("button", "Save anyway");
  await tab.lists(VALUE, ['"a":2}']);
}

async function lineEnds(tab, [, editor]) {
  const cases = [
    ["\ufeffone\r\ntwo\r\n", "\ufeffone\r\ntwo\r\nnew\r\nend"],
    ["a\r\nb\nc\rd\r\r\n", "a\r\nb\nc\rd\r\r\nnew\nend"],
    ["↵ \\x0d\r", "↵ \\x0d\rnew\nend"],
  ];
  for (const [at, [old, expected]] of cases.entries()) {
    await editor.put(`lines/${at}`, old);
    await tab.open(editor, `/keys?key=lines/${at}`);
    await tab.lists("h1", [`lines/${at}`]);
    await tab.click("button", "Edit");
    await tab.lists("dialog label", ["Value"]);
    await tab.page.$eval("textarea", (it) => it.setSelectionRange(it.value.length, it.value.length));
    await tab.page.keyboard.type("new\nend");
    await tab.click("button", "Review");
    await tab.click("button", "Save");
    await tab.hasFact("Version", "2");
    assert.equal(await editor.get(`lines/${at}`), expected);
  }
}

export function editingTests(members) {
  pageTest("only the flag shows the controls for editing", (tab) => controls(tab, members));
  pageTest("a key is created and deleted, each after a confirmation", (tab) => writes(tab, members));
  pageTest("a cancelled change writes nothing, and a saved one keeps the lease", (tab) => cancel(tab, members));
  pageTest("a key that has changed since it was shown is neither written nor deleted", (tab) => conflict(tab, members));
  pageTest("broken JSON is saved only after a warning", (tab) => brokenJson(tab, members));
  pageTest("text with carriage returns is edited as text, and keeps them", (tab) => lineEnds(tab, members));
  pageTest("a draft survives Escape, with a warning if the key has changed", (tab) => draft(tab, members));
}
