// The notation of bytes: different values look different, and what is shown stores the same bytes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fromUrl, parseText, showKey, showText, toUrl } from "../../src/server/dashboard/page/bytes.js";
import { keysUrl, pageTest } from "./browser.js";

const VALUE = "[aria-label=Value]";

/** The parts of random values. Together they form escapes, invalid UTF-8, and spellings that look alike. */
const PARTS = [
  ..."\\\\xx4e1F %&+ \n\n\t\r\0\x1b\x7f\"{}[],a",
  ..."é\u0301\u212b\u1100\u1161\u00a0\u200b\u202e\u3164\ufe0f\ufeff\ufffd\ue000漢😀",
].map((it) => Buffer.from(it)).concat([0x80, 0xc3, 0xe2, 0xed, 0xa0, 0xf4, 0xff].map((it) => Buffer.of(it)));

/** Yields the same values in every run, each of at most `partsMax` parts. */
function* randomValues(count, partsMax) {
  let state = 1;
  const below = (end) => (state = (state * 48271) % 0x7fffffff) % end;
  for (let at = 0; at < count; at++) yield Buffer.concat(Array.from({ length: 1 + below(partsMax) }, () => PARTS[below(PARTS.length)]));
}

function property() {
  for (const value of randomValues(100_000, 8)) {
    const bytes = value.toString("latin1");
    for (const text of [showText(bytes), showKey(bytes)]) {
      // So different values have different texts. The other assertions say that those look different, too.
      assert.equal(parseText(text), bytes);
      assert.doesNotMatch(text, /(?![\n ])[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]| \n|\s$/u);
      assert.equal(text, text.normalize());
    }
    assert.equal(fromUrl(new URL(`http://127.0.0.1/#${toUrl(bytes)}`).hash.slice(1)), bytes);
  }
  assert.equal(showText('{"a":"\\n\\\\","b":"C:\\x"}'), '{"a":"\\n\\\\","b":"C:\\x"}');
}

async function create(tab, editor, key, text) {
  await tab.open(editor, "/keys?prefix=typed/");
  await tab.click("button", "New key");
  await tab.paste("Key", key);
  await tab.paste("Value", text);
  await tab.click("button", "Review");
  await tab.click("button", "Save");
  await tab.lists("h1", [key]);
}

async function copies(tab, [, editor]) {
  const chosen = ['{"a":[1, 2],"b":"\\\\x41, \\""}\n', " two  spaces \n\n\tend\n", "\n"].map((it) => Buffer.from(it));
  for (const [at, value] of [...chosen, ...randomValues(6, 200)].entries()) {
    await editor.put(`copied/${at}`, value);
    await tab.open(editor, `/keys?key=copied/${at}${at ? "&as=text" : ""}`);
    await tab.lists("h1", [`copied/${at}`]);
    await create(tab, editor, `typed/${at}`, await tab.copy(VALUE));
    assert.deepEqual(await editor.getBytes(`typed/${at}`), value);
  }
}

async function typed(tab, [, editor]) {
  await create(tab, editor, "typed/\\xfe", "a\\x00\\xffb");
  assert.deepEqual(await editor.getBytes(Buffer.from("typed/\xfe", "latin1")), Buffer.from("a\0\xffb", "latin1"));
  assert.equal(await tab.hash(), "#/keys?key=typed/\\xfe");

  await editor.put("typed/colour", "color=\x1b[31m");
  await tab.open(editor, "/keys?key=typed/\\x63olour");
  await tab.lists(VALUE, ["color=\\x1b[31m"]);
  await tab.click("button", "Edit");
  await tab.type("Value", "color=\\x1b[32m");
  await tab.click("button", "Review");
  await tab.lists("dialog :is(del, ins)", ["- color=\\x1b[31m", "+ color=\\x1b[32m"]);
  await tab.click("button", "Save");
  await tab.hasFact("Version", "2");
  assert.equal(await editor.get("typed/colour"), "color=\x1b[32m");
}

async function spacedJson(tab, [, editor]) {
  const long = `"${"x".repeat(200)}"`;
  await editor.put("spaced/json", `[1,2,${long}]`);
  await editor.put("spaced/json", `[1, 2,${long}]`);
  await tab.open(editor, "/keys?key=spaced/json");
  await tab.shows(".diff ins", "+");
  // A space at the end of a line could not be seen.
  assert.deepEqual(await tab.texts(".diff :is(del, ins)"), ["-   2,", "+    2,"]);
  assert.deepEqual(await tab.page.$$eval(`${VALUE} span`, (all) => all.map((it) => it.textContent)), ["1,", " 2,", long, "]"]);
}

async function longNames(tab, [, editor]) {
  // Both cuts would fall within a character.
  const names = ["a", "b"].map((it) => `names/${"漢".repeat(150)}${it}${"漢".repeat(150)}`);
  await editor.putAll(names, "value");
  await tab.open(editor, "/keys?prefix=names/");
  for (const selector of [".contents a", ".tree li:has([aria-label='names/']) li a"]) {
    await tab.shows(selector, "漢");
    const texts = await tab.texts(selector);
    assert.equal(new Set(texts).size, 2, texts.join());
    assert.doesNotMatch(texts.join(), /\\x/);
  }
  assert.ok(await tab.page.$$eval(".tree a", (all) => all.every((it) => it.scrollWidth <= it.clientWidth)), "no name is cut off");
  await tab.open(editor, keysUrl("key", names[1]));
  await tab.lists("h1", [names[1]]);
  await tab.click("button", "Delete");
  await tab.lists("dialog h2", [`Delete ${names[1]}?`]);
}

export function notationTests(members) {
  test("different values look different, and their texts and URLs give the same bytes", property);
  pageTest("what is copied from the viewer stores the same bytes", (tab) => copies(tab, members));
  pageTest("bytes are typed as they are shown, in keys, values and URLs", (tab) => typed(tab, members));
  pageTest("the layout of JSON hides no space", (tab) => spacedJson(tab, members));
  pageTest("long names that differ in one byte are told apart", (tab) => longNames(tab, members));
}
