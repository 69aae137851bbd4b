// Members die or hang while the page is open, and a certificate is about to expire.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pageTest } from "./browser.js";
import { Member, eventually, freeUrl, leaderOf } from "./cluster.js";

/** Returns the flags of a member that serves its metrics with a certificate for five days. */
export function expiringCertificateFlags() {
  const [certificate, key] = ["expiring.crt", "expiring.key"].map((name) => join(tmpdir(), name));
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 5 -subj /CN=a".split(" ");
  execFileSync("openssl", [...request, "-out", certificate, "-keyout", key], { stdio: "pipe" });
  return [`--cert-file=${certificate}`, `--key-file=${key}`, "--listen-metrics-urls=https://127.0.0.1:0"];
}

async function expiry(tab, [, other]) {
  await tab.open(other, "/cluster");
  await tab.shows("#problems", /A certificate of a expires in 5 days\. Replace \S+expiring\.crt/);
  await tab.shows("tbody tr", /expiring\.crt\s+\d{4}-\d\d-\d\d\s+5 days/);
}

async function frozen(tab, members) {
  const leader = await leaderOf(members);
  const follower = members.find((it) => it !== leader);
  await tab.open(leader, "/cluster");
  await tab.hasFact("Members up", "3 of 3");
  follower.process.kill("SIGSTOP");
  try {
    await tab.shows("#problems", `Member ${follower.name} sends no report.`);
  } finally {
    follower.process.kill("SIGCONT");
  }
  await eventually(async () => assert.doesNotMatch((await tab.texts("#problems")).join(), /Member /));
}

async function onFollower(tab, members) {
  const leader = await leaderOf(members);
  const others = members.filter((it) => it !== leader);
  await tab.open(others[0], "/cluster");
  await tab.hasFact("Leader", leader.name);
  await tab.lists("#problems .bad", []);
  await leader.kill();
  try {
    await tab.shows("#problems", `Member ${leader.name} does not answer. Start it`);
    await tab.hasFact("Leader", new RegExp(`^(${others.map((it) => it.name).join("|")})$`));
    await tab.hasFact("Members up", "2 of 3");
    const top = (selector) => tab.page.$eval(selector, (it) => it.getBoundingClientRect().top);
    assert.ok((await top("#problems")) < (await top("main")));
  } finally {
    await leader.start();
  }
  await tab.hasFact("Members up", "3 of 3");
  await tab.lists("#problems .bad", []);
}

async function onLeader(tab, members) {
  const leader = await leaderOf(members);
  const others = members.filter((it) => it !== leader);
  await tab.open(leader, "/keys?prefix=outage/");
  await tab.shows("[role=status]", "Watching");
  await leader.kill();
  try {
    await tab.shows("#problems", "The connection to the server is lost.");
    const offered = await tab.page.$$eval("#problems a", (links) => links.map((it) => it.href));
    assert.deepEqual(offered.sort(), others.map((it) => `${it.url}/ui/#/keys?prefix=outage/`).sort());
    await eventually(() => others[0].put("outage/during", "value"));
  } finally {
    await leader.start();
  }
  await tab.lists("#problems .bad", []);
  await others[0].put("outage/after", "value");
  await tab.lists(".changes a", ["outage/after", "outage/during"]);
  await tab.shows("[role=status]", "Watching");
  await tab.shows(".pane", "2 keys");
}

export function failureTests(members) {
  pageTest("another member's certificate that expires soon is at the top", (tab) => expiry(tab, members));
  pageTest("a frozen member is at the top until it runs again", (tab) => frozen(tab, members));
  pageTest("a follower's page names the dead leader at the top, and shows the new one", (tab) => onFollower(tab, members));
  pageTest("the leader's page says that it has lost the server, and recovers", (tab) => onLeader(tab, members));
}

async function moved(tab, [stayed, ...others]) {
  await Promise.all(others.map((member) => member.kill()));
  for (const member of others) {
    member.peerUrl = await freeUrl();
    await member.start();
  }
  await tab.open(stayed, "/cluster");
  await tab.shows("#problems", "The voters b and c cannot reach each other.");
  for (const { name, peerUrl } of others) {
    await tab.shows("#problems", `quoinctl member update ${name} --peer-urls ${peerUrl}`);
  }
  for (const { name, peerUrl } of others) await stayed.quoinctl("member", "update", name, "--peer-urls", peerUrl);
  await tab.lists("#problems .problem", []);
}

export function linkTests(members) {
  pageTest("two voters that have moved are named, with the remedy", (tab) => moved(tab, members));
}

async function waiting(tab) {
  const [url, peerUrl, absent] = [await freeUrl(), await freeUrl(), await freeUrl()];
  const flags = ["--initial-cluster-state=auto", `--initial-cluster=first=${peerUrl},absent=${absent}`];
  const member = new Member("first", url, peerUrl, flags);
  // It serves no keys, so it counts as started once it serves its pages.
  member.probe = () => fetch(`${url}/version`);
  await member.start();
  try {
    await tab.open(member, "/cluster");
    await tab.shows("#problems", /There is no leader\. This member waits: .*absent/);
  } finally {
    await member.kill();
  }
}

export function bootstrapTests() {
  pageTest("a member that waits to bootstrap says for whom", waiting);
}
