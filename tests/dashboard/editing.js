// Puts, deletes and restores. Only the second member has --enable-ui-editing.

import assert from "node:assert/strict";
import { keysUrl, pageTest } from "./browser.js";
import { base64, numbered } from "./cluster.js";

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
  await tab.lists(VALUE, ["theirs"]);
  await other.put("conflict/key", "theirs again");
  await tab.click("button", "Delete");
  await tab.page.locator("dialog .danger").click();
  await tab.shows("dialog [role=alert]", "has changed since revision");
  await tab.click("button", "Cancel");
  await tab.lists(VALUE, ["theirs again"]);

  await tab.open(editor, "/keys?prefix=conflict/");
  await tab.click("button", "New key");
  await tab.type("Key", "conflict/key");
  await tab.click("button", "Review");
  await tab.click("button", "Save");
  await tab.shows("dialog [role=alert]", "already exists");
  assert.equal(await other.get("conflict/key"), "theirs again");
}

async function wayOn(tab, [other, editor]) {
  await other.put("way/key", "shown");
  await tab.open(editor, "/keys?key=way/key");
  await review(tab, "mine");
  const lease = await other.grant();
  await other.put("way/key", "theirs", lease);
  await tab.click("button", "Save");
  await tab.lists(`dialog ${VALUE}`, ["theirs"]);
  assert.equal(await tab.page.$eval("textarea", (it) => it.value), "mine");
  await tab.click("button", "Review");
  await tab.shows("dialog", /undoes the changes since\.\s+- theirs\s+\+ mine\s+The key keeps its lease/);
  await other.delete("way/key");
  await tab.click("button", "Save");
  await tab.shows("dialog [role=alert]", "the key has been deleted");
  await tab.click("button", "Review");
  await tab.lists("dialog .diff > *", ["+ mine"]);
  await tab.click("button", "Save");
  await tab.lists(VALUE, ["mine"]);
  assert.equal(await other.get("way/key"), "mine");
}

async function longLines(tab, [, editor]) {
  const json = (last) => JSON.stringify({ items: Array.from({ length: 400 }, (_, at) => ({ id: at === 200 ? last : at, on: true })) });
  const words = (last) => Array.from({ length: 2000 }, (_, at) => (at === 1000 ? last : at)).join(" ");
  for (const [key, valueWith, changed] of [["long/json", json, ['- "id":200,', '+ "id":12345,']], ["long/words", words, ["- … 200", "+ … 12345"]]]) {
    await editor.put(key, valueWith(200));
    await tab.open(editor, `/keys?key=${key}`);
    await tab.lists("h1", [key]);
    await tab.click("button", "Edit");
    await tab.paste("Value", valueWith(12345));
    await tab.click("button", "Review");
    await tab.lists("dialog :is(del, ins)", changed);
    await tab.click("button", "Save");
    await tab.hasFact("Version", "2");
    assert.equal(await editor.get(key), valueWith(12345));
  }
}

async function longDifference(tab, [, editor]) {
  await tab.open(editor, "/keys?prefix=many/");
  await tab.click("button", "New key");
  await tab.paste("Value", numbered("line ", 600).join("\n"));
  await tab.click("button", "Review");
  await tab.click("button", "Show more of 100 lines");
  await tab.lists("dialog ins", numbered("+ line ", 600));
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
  assert.deepEqual(await tab.texts(".pane button"), ["Restore this version"], "an old version cannot be edited");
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
  await tab.lists(VALUE, ['{"a":1}']);
  await tab.click("button", "Edit");
  assert.match(await warnings('"a":2}'), /not valid JSON.*(position 3|column 4)/);
  await tab.click("button", "Save anyway");
  await tab.lists(VALUE, ['"a":2}']);
}

async function lineEnds(tab, [, editor]) {
  const cases = [
    ["\ufeffone\r\ntwo\r\n", "\ufeffone\r\ntwo\r\nnew\nend"],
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

const storedPair = async (member, key) => (await member.call("kv/range", { key: base64(key) })).kvs[0];

async function restore(tab) {
  await tab.click("button", "Restore this version");
  await tab.click("button", "Restore");
}

async function restoreOld(tab, [plain, editor]) {
  const key = "restore/old";
  await plain.put(key, "good");
  // The version outlasts the revision that wrote it.
  const revision = await plain.put("restore/other", "");
  await plain.call("kv/compaction", { revision });
  const shown = await plain.put(key, "bad");
  await tab.open(plain, `/keys?key=${key}&revision=${revision}`);
  await tab.lists(VALUE, ["good"]);
  assert.deepEqual(await tab.texts(".pane button"), []);
  await tab.open(editor, `/keys?key=${key}`);
  await tab.page.locator(".versions li:nth-child(2) a").click();
  await tab.lists(VALUE, ["good"]);
  await plain.put(key, "theirs", await plain.grant());
  await restore(tab);
  await tab.shows("dialog [role=alert]", `has changed since revision ${shown}.`);
  await tab.click("button", "Cancel");
  await tab.shows(".versions", "version 3");
  await tab.click("button", "Restore this version");
  await tab.shows("dialog", /- theirs\s+\+ good\s+The key loses its lease/);
  assert.equal(await plain.get(key), "theirs");
  await tab.click("button", "Restore");
  await tab.hasFact("Version", "4");
  const { value, lease } = await storedPair(plain, key);
  assert.deepEqual([value, lease], [base64("good"), undefined]);
}

async function restoreDeleted(tab, [, editor]) {
  const [key, value] = ["restore/\xff\0", "\0\xfe\r\n"].map((it) => Buffer.from(it, "latin1"));
  const lease = await editor.grant("9007199254740993");
  await editor.put(key, "compacted");
  await editor.call("kv/compaction", { revision: (await editor.delete(key)).header.revision });
  const rows = [];
  for (const it of ["earlier", value]) {
    await editor.put(key, it, lease);
    rows.unshift(`${(await editor.delete(key)).header.revision} delete restore/\\xff\\x00`);
  }
  await editor.put("restore/later", "");
  await tab.open(editor, keysUrl("search", key));
  await tab.page.locator(".pane .note a").click();
  await tab.lists(".changes li", rows);
  await tab.shows(".pane", "are compacted.");
  await tab.page.locator(".changes a").click();
  await restore(tab);
  await tab.lists(".pane button", ["Edit", "Delete"]);
  const stored = await storedPair(editor, key);
  assert.deepEqual([stored.value, stored.lease], [base64(value), lease]);
}

async function restoreRefused(tab, [, editor]) {
  const [key, lease] = ["restore/refused", await editor.grant()];
  const revision = await editor.put(key, "leased", lease);
  await editor.call("lease/revoke", { ID: lease });
  await tab.open(editor, `/keys?key=${key}&revision=${revision}`);
  await restore(tab);
  await tab.shows("dialog [role=alert]", "the lease of this version has ended");
  assert.equal(await editor.get(key), null);
  await tab.click("button", "Cancel");
  await editor.put(key, "theirs");
  await restore(tab);
  await tab.shows("dialog [role=alert]", "already exists");
  assert.equal(await editor.get(key), "theirs");
}

export function editingTests(members) {
  pageTest("only the flag shows the controls for editing", (tab) => controls(tab, members));
  pageTest("a key is created and deleted, each after a confirmation", (tab) => writes(tab, members));
  pageTest("a cancelled change writes nothing, and a saved one keeps the lease", (tab) => cancel(tab, members));
  pageTest("a key that has changed since it was shown is neither written nor deleted", (tab) => conflict(tab, members));
  pageTest("after another client's change, the editor shows that and keeps the draft", (tab) => wayOn(tab, members));
  pageTest("one change in a long line is one changed line", (tab) => longLines(tab, members));
  pageTest("a long difference is shown in steps", (tab) => longDifference(tab, members));
  pageTest("broken JSON is saved only after a warning", (tab) => brokenJson(tab, members));
  pageTest("text with carriage returns is edited as text, and keeps them", (tab) => lineEnds(tab, members));
  pageTest("a draft survives Escape, with a warning if the key has changed", (tab) => draft(tab, members));
  pageTest("an old version is restored, but not over a later change", (tab) => restoreOld(tab, members));
  pageTest("a deleted key is found by its name, and restored with its bytes and its lease", (tab) => restoreDeleted(tab, members));
  pageTest("a deleted key is not restored if its lease has ended, or it exists again", (tab) => restoreRefused(tab, members));
}
