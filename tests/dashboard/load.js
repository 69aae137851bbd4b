// The keys view stays open while a million keys below its prefix change 50,000 times a second.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, describe } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { pageTest, startBrowser, stopBrowser } from "./browser.js";
import { leaderOf, start, startCluster, stop, stopCluster } from "./cluster.js";

const [RATE, SECONDS, SAMPLES] = [50_000, 60, 12];
/** quoin-bench pads the numbers of its keys with zeros. */
const PREFIX = "0000";
/** What may be added between the first and the last third of the samples; compiled code takes heap, too. */
const GROWTH_MAX = { heapBytes: 512 * 1024, nodes: 100, listeners: 10 };

const bench = (member, flags) =>
  start("quoin-bench", ["put", `--endpoints=${new URL(member.url).host}`, "--keys=1000000", "--value-size=64", "--warmup=0s", "--quiet", ...flags], ["ignore", "ignore", "inherit"]);

const revisionOf = async (member) => Number((await member.call("maintenance/status")).header.revision);

/** Returns the page's memory after a garbage collection, and the newest change that it shows. */
async function sample(tab, session) {
  await session.send("HeapProfiler.collectGarbage");
  const { JSHeapUsedSize: heapBytes, Nodes: nodes, JSEventListeners: listeners } = await tab.page.metrics();
  const [newest] = await tab.texts(".changes small");
  return { heapBytes, nodes, listeners, newest: Number(newest) };
}

/** Returns how many milliseconds each step took. */
async function navigate(tab) {
  const key = "7".padStart(24, "0");
  const steps = [
    ["a key", "link", key, "h1", key],
    ["the next page of the tree", "button", "Show more", ".tree", "199".padStart(24, "0")],
    ["the cluster", "link", "Cluster", "main", "Members"],
    ["the load", "link", "Load", "main", "Busiest prefixes"],
    ["all keys", "link", "Keys", ".pane", "1,000,000 keys"],
  ];
  const times = [];
  for (const [title, role, name, selector, text] of steps) {
    const begun = performance.now();
    await tab.click(role, name);
    await tab.shows(selector, text);
    times.push(`${title}: ${Math.round(performance.now() - begun)} ms`);
  }
  return times;
}

async function underLoad(tab, context, members) {
  const leader = await leaderOf(members);
  const [status] = await once(bench(leader, ["--distribution=sequential", "--total=1000000"]), "exit");
  assert.equal(status, 0, "quoin-bench has stored the keys");
  await tab.open(leader, `/keys?prefix=${PREFIX}`);
  await tab.shows(".pane", "1,000,000 keys");
  const session = await tab.page.createCDPSession();
  const writer = bench(leader, [`--rate=${RATE}`, "--duration=600s"]);
  context.after(() => stop(writer));
  await tab.shows("[role=status]", "these are samples");

  const [begun, firstRevision, samples] = [performance.now(), await revisionOf(leader), []];
  while (samples.length < SAMPLES) {
    await delay((1000 * SECONDS) / SAMPLES);
    samples.push(await sample(tab, session));
  }
  const rate = Math.round((1000 * ((await revisionOf(leader)) - firstRevision)) / (performance.now() - begun));
  console.table(samples);
  console.log(`${rate} puts a second`);
  console.log((await navigate(tab)).join("\n"));

  assert.equal(writer.exitCode, null, "quoin-bench has run until the end");
  assert.ok(samples.every((it, at) => at === 0 || it.newest > samples[at - 1].newest), "the live changes advance");
  for (const [figure, allowed] of Object.entries(GROWTH_MAX)) {
    // A change that arrives after the collection leaves garbage, so the smallest sample counts.
    const [first, last] = [samples.slice(0, SAMPLES / 3), samples.slice(-SAMPLES / 3)].map((part) => Math.min(...part.map((it) => it[figure])));
    assert.ok(last - first <= allowed, `${figure} has grown from ${first} to ${last}`);
  }
  assert.ok(rate >= 0.95 * RATE, `the load was only ${rate} puts a second; use release builds and a faster machine`);
}

describe("the dashboard under load", () => {
  const members = [];
  before(startBrowser);
  before(async () => members.push(...(await startCluster({ a: [], b: [], c: [] }))));
  after(stopBrowser);
  after(() => stopCluster(members));
  pageTest("stays usable, and its memory level", (tab, context) => underLoad(tab, context, members));
});
