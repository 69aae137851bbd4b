// The leader is killed while the page is open.

import assert from "node:assert/strict";
import { pageTest } from "./browser.js";
import { eventually, leaderOf } from "./cluster.js";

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
  await tab.shows("[role=status]", "changes during the interruption are missing");
  await others[0].put("outage/after", "value");
  await tab.lists(".changes a", ["outage/after"]);
  await tab.shows(".pane", "2 keys");
}

export function failureTests(members) {
  pageTest("a follower's page names the dead leader at the top, and shows the new one", (tab) => onFollower(tab, members));
  pageTest("the leader's page says that it has lost the server, and recovers", (tab) => onLeader(tab, members));
}
