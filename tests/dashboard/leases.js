// Leases, and the locks and semaphores that are made of them.

import assert from "node:assert/strict";
import { pageTest } from "./browser.js";
import { base64, eventually, numbered, start, stop } from "./cluster.js";

const STATES = "tbody .badge";

/** Puts the key with which a client contends for a name, and returns it. */
async function contend(member, name, value = "") {
  const lease = await member.grant();
  const key = `${name}/${BigInt(lease).toString(16)}`;
  await member.put(key, value, lease);
  return key;
}

async function locks(tab, [member]) {
  // The second id is beyond the integers of JavaScript.
  const [holder, waiter] = [await member.grant("255"), await member.grant("9007199254740993")];
  const lock = (lease) => member.call("lock/lock", { name: base64("/locks/printer"), lease });
  const { key } = await lock(holder);
  const waiting = lock(waiter);
  await eventually(async () => assert.notEqual(await member.get("/locks/printer/20000000000001"), null));
  await tab.open(member, "/locks");
  await tab.shows("tbody", /holds\s+00000000000000ff.*waits\s+0020000000000001/s);
  await tab.click("link", "/locks/printer");
  await eventually(async () => assert.equal(await tab.hash(), "#/locks?name=/locks/printer"));
  await member.call("lock/unlock", { key });
  await waiting;
  await tab.shows("tbody", /^\s*holds\s+0020000000000001/);
  await tab.click("link", "Leases");
  await tab.shows("tbody tr", /0020000000000001\s+\/locks\/printer\/20000000000001/);
}

async function blockers(tab, context, [member]) {
  const lock = (name) => {
    const child = start("quoinctl", [`--endpoints=${member.url}`, "lock", name]);
    context.after(() => stop(child));
    return child;
  };
  const nightly = lock("/jobs/nightly");
  await tab.open(member, "/locks?name=/jobs/nightly");
  await tab.lists(STATES, ["holds"]);
  lock("/jobs");
  await tab.open(member, "/locks?name=/jobs");
  await tab.lists(STATES, ["blocks", "waits"]);
  await tab.shows("tbody tr:first-child", "/jobs/nightly/");
  nightly.kill("SIGTERM");
  await tab.lists(STATES, ["holds"]);

  await member.put("/migrate/config", "");
  lock("/migrate");
  await tab.open(member, "/locks?name=/migrate");
  await tab.lists(STATES, ["blocks", "waits"]);
  await tab.shows(".card .note", "/migrate/config is ahead of all later contenders");
  await tab.click("link", "Locks");
  await tab.shows(".card", /^\/migrate\n.*blocks.*waits/s);
}

async function sameAge(tab, [member]) {
  // Only an older key blocks, and those of one transaction have the same age.
  const lease = await member.grant("43690");
  await member.putAll(["twins/0", "twins/aaaa"], "", lease);
  await member.call("lock/lock", { name: base64("twins"), lease });
  await tab.open(member, "/locks?name=twins");
  await tab.lists(STATES, ["blocks", "holds"]);
}

async function semaphore(tab, [member]) {
  // These are the keys of a semaphore with three permits, of which another key takes one.
  await member.put("pool/size", "3");
  const keys = [];
  for (const value of ["held", "held", ""]) keys.push(await contend(member, "pool", value));
  await tab.open(member, "/locks?name=pool");
  await tab.lists(STATES, ["blocks", "holds", "holds", "waits"]);
  await member.delete(keys[0]);
  await member.call("kv/put", { key: base64(keys[2]), value: base64("held"), ignore_lease: true });
  await tab.lists(STATES, ["blocks", "holds", "holds"]);
}

async function manyWaiters(tab, [member]) {
  for (const value of numbered("waiter ", 23)) await contend(member, "crowd", value);
  await tab.open(member, "/locks");
  await tab.click("link", "and 18 more");
  await tab.lists("tbody td:nth-child(3)", numbered("waiter ", 20));
  await tab.click("link", "Next");
  await tab.lists("tbody td:nth-child(3)", numbered("waiter ", 23).slice(20));
  await tab.lists(STATES, ["waits", "waits", "waits"]);
}

async function leaseKeys(tab, [member]) {
  const lease = await member.grant("1");
  await member.putAll(["leased/a", "leased/b"], "", lease);
  await tab.open(member, "/leases?id=1");
  await tab.lists("main li", ["leased/a", "leased/b"]);
  await member.put("leased/c", "", lease);
  await member.delete("leased/a");
  await tab.lists("main li", ["leased/b", "leased/c"]);
  await member.putAll(numbered("leased/n", 110), "", lease);
  await tab.click("link", "Leases");
  await tab.click("link", "and 109 more");
  await tab.click("link", "Next");
  await tab.lists("main li", numbered("leased/n", 110).slice(98));
}

export function leaseTests(members) {
  pageTest("a lock shows its holder and its waiter, who then takes over", (tab) => locks(tab, members));
  pageTest("a lock waits behind any older key below its name, which is named", (tab, context) => blockers(tab, context, members));
  pageTest("a key of the same age does not block a contender", (tab) => sameAge(tab, members));
  pageTest("a semaphore shows each holder of a permit", (tab) => semaphore(tab, members));
  pageTest("the waiters of a lock have pages", (tab) => manyWaiters(tab, members));
  pageTest("a lease follows its keys, and shows them page by page", (tab) => leaseKeys(tab, members));
}
