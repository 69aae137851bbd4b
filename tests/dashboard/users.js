// The login, and what users with different permissions see.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { before } from "node:test";
import { pageTest } from "./browser.js";
import { eventually, numbered } from "./cluster.js";

/** Returns the flags of a member that issues JWTs. */
export function jwtFlags() {
  const path = join(tmpdir(), "jwt.key");
  writeFileSync(path, randomBytes(32).toString("hex"));
  return [`--auth-token=jwt,sign-method=HS256,priv-key=${path},ttl=1h`];
}

async function enableUsers([member]) {
  await member.putAll(["team/mine/a", "team/mine/b", "team/secret/c"], "value");
  await member.put("secret", "hidden value", await member.grant());
  const commands = [
    "user add root:root-password",
    "role add root",
    "user grant-role root root",
    "user add reader:reader-password",
    "role add viewers",
    "role grant-permission viewers --prefix read team/mine/",
    "user grant-role reader viewers",
    "auth enable",
  ];
  for (const command of commands) await member.quoinctl(...command.split(" "));
}

const asRoot = (member, ...words) => member.quoinctl("--user=root:root-password", ...words);

async function root(tab, [member]) {
  await tab.open(member, "/users");
  await tab.logIn("root", "wrong");
  await tab.shows("main [role=alert]", "Authentication failed");
  await tab.logIn("root", "root-password");
  await tab.lists("tbody tr", ["reader viewers", "root (you) root", "root read and write all keys", "viewers read the prefix team/mine/"]);
  await tab.page.reload();
  await tab.lists("h1", ["Users and roles"]);
  await tab.click("link", "Keys");
  await tab.shows(".tree", "secret");
  await tab.click("button", "Log out");
  await tab.lists("h1", ["Log in"]);
  await tab.logIn("reader", "reader-password");
  await tab.shows(".tree", "mine/");
  assert.doesNotMatch(await tab.page.content(), /secret/);
  await tab.click("button", "Log out");
  await tab.page.reload();
  await tab.lists("h1", ["Log in"]);
}

async function reader(tab, [member]) {
  await tab.open(member, "/keys");
  await tab.logIn("reader", "reader-password");
  await tab.lists(".tree .row", ["team/ 2", "mine/ 2", "a", "b"]);
  await tab.shows(".pane", "2 keys that you may read");
  await tab.shows("[role=status]", "Watching");
  await asRoot(member, "put", "team/secret/c", "changed");
  await asRoot(member, "put", "team/mine/a", "changed");
  await tab.lists(".changes a", ["team/mine/a"]);
  await tab.type("Search", "e\n", "searchbox");
  await tab.shows(".pane", "2 keys found among all 2 keys that you may read.");
  for (const [view, text] of [["Cluster", "3 of 3"], ["Load", "Only users who may read all keys"], ["Leases", "None of these keys has a lease."], ["Locks", "None of these keys belongs to a lock."], ["Users", "reader (you)"]]) {
    await tab.click("link", view);
    await tab.shows("main", text);
    assert.doesNotMatch(await tab.page.content(), /secret/);
  }
  await tab.lists("tbody tr", ["reader (you) viewers", "viewers read the prefix team/mine/"]);
  await tab.open(member, "/keys?key=secret");
  await tab.shows(".pane", "Permission denied");
  assert.doesNotMatch(await tab.page.content(), /hidden value/);
}

async function refusedEdit(tab, [member]) {
  await tab.open(member, "/keys?key=team/mine/b");
  await tab.logIn("reader", "reader-password");
  await tab.click("button", "Delete");
  await tab.page.locator("dialog .danger").click();
  await tab.shows("dialog [role=alert]", "Permission denied");
  assert.equal((await asRoot(member, "get", "team/mine/b")).stdout, "team/mine/b\nvalue\n");
}

async function sharedLease(tab, [member]) {
  const lease = BigInt(`0x${(await asRoot(member, "lease", "grant", "3600")).stdout.split(" ")[1]}`).toString(16);
  for (const key of [`team/mine/lock/${lease}`, "team/secret/leased"]) await asRoot(member, "put", `--lease=${lease}`, key, "value");
  try {
    await tab.open(member, "/locks");
    await tab.logIn("reader", "reader-password");
    await tab.shows("main .card", new RegExp(`team/mine/lock.*holds\\s+0*${lease}`, "s"));
    assert.doesNotMatch(await tab.page.content(), /secret/);
  } finally {
    await asRoot(member, "lease", "revoke", lease);
  }
}

async function notAllowed(tab, [member]) {
  const lease = (await asRoot(member, "lease", "grant", "3600")).stdout.split(" ")[1];
  await asRoot(member, "put", `--lease=${lease}`, `team/${BigInt(`0x${lease}`).toString(16)}`, "");
  try {
    await tab.open(member, "/locks?name=team");
    await tab.logIn("reader", "reader-password");
    const pages = [
      ["/locks?name=team", "You may not read this lock."],
      ["/locks?name=team/mine/free", "Nobody holds this lock."],
      [`/leases?id=${lease}`, "You may not read all of its keys."],
      ["/keys?prefix=team/secret/", "You may not read these keys."],
      ["/keys?prefix=team/mine/none/", /^0 keys$/],
    ];
    for (const [url, text] of pages) {
      await tab.open(member, url);
      await tab.shows("main .note", text);
    }
  } finally {
    await asRoot(member, "lease", "revoke", lease);
  }
}

async function lateRefusal(tab, [member]) {
  await tab.open(member, "/users");
  await tab.logIn("reader", "reader-password");
  await tab.shows("main", "reader (you)");
  await tab.holdResponse("count_only");
  await tab.open(member, "/locks?name=team");
  await tab.whileHeld(() => tab.click("button", "Log out"));
  assert.deepEqual(await tab.texts("h1"), ["Log in"]);
}

async function laterKeys(tab, [member]) {
  const lease = (await asRoot(member, "lease", "grant", "3600")).stdout.split(" ")[1];
  const lines = numbered("team/mine/many/", 2000).map((key) => JSON.stringify({ key, value: "" }));
  const path = join(tmpdir(), "many.json");
  writeFileSync(path, [...lines, '{"keys":2000}'].join("\n"));
  await asRoot(member, "import", path);
  await asRoot(member, "put", `--lease=${lease}`, "team/mine/many/last", "");
  try {
    await tab.open(member, "/leases");
    await tab.logIn("reader", "reader-password");
    await tab.click("link", "Search the next keys");
    await tab.shows("tbody", "team/mine/many/last");
  } finally {
    await asRoot(member, "del", "--prefix", "team/mine/many/");
  }
}

async function revokedRole(tab, [member]) {
  await asRoot(member, "user", "add", "guest:guest-password");
  await asRoot(member, "user", "grant-role", "guest", "viewers");
  await tab.open(member, "/keys?key=team/mine/b");
  await tab.logIn("guest", "guest-password");
  await tab.lists("[aria-label=Value]", ["value"]);
  await asRoot(member, "user", "revoke-role", "guest", "viewers");
  await tab.lists("[aria-label=Value]", []);
  await tab.lists(".tree li", ["You may not read these keys."]);
}

async function logOut(tab, [member, , killed]) {
  await tab.open(member, "/keys?key=team/secret/c");
  await tab.logIn("root", "root-password");
  await tab.click("button", "Edit");
  await tab.type("Value", "unsaved");
  await tab.page.keyboard.press("Escape");
  await killed.kill();
  await tab.shows("#problems", "Member c does not answer.");
  await tab.click("button", "Log out");
  await tab.lists("h1", ["Log in"]);
  assert.doesNotMatch((await tab.page.content()) + (await tab.hash()), /Member c|127\.0\.0\.1|secret/);
  await eventually(() => asRoot(member, "put", "leader", "exists"));
  await tab.open(member, "/keys?key=team/secret/c");
  await tab.logIn("root", "root-password");
  await tab.click("button", "Edit");
  assert.notEqual(await tab.page.$eval("textarea", (it) => it.value), "unsaved");
}

async function restoreOwnKey(tab, [member]) {
  const lease = (await asRoot(member, "lease", "grant", "3600")).stdout.split(" ")[1];
  const run = async (...commands) => {
    for (const command of commands) await asRoot(member, ...command.split(" "));
  };
  const restore = async (link) => {
    await tab.page.locator(link).click();
    await tab.click("button", "Restore this version");
    await tab.click("button", "Restore");
    await tab.lists(".pane button", ["Edit", "Delete"]);
    await tab.lists("[aria-label=Value]", ["good"]);
  };
  await run("role grant-permission viewers readwrite own", `put --lease=${lease} own good`, "del own");
  await tab.open(member, "/keys?key=own");
  await tab.logIn("reader", "reader-password");
  await restore(".changes a");
  await run(`put --lease=${lease} own bad`, `put --lease=${lease} foreign value`);
  await tab.page.reload();
  await restore(".versions li:nth-child(2) a");
  await tab.open(member, "/keys?key=foreign&show=deleted");
  await tab.lists(".pane .failure", ["Permission denied"]);
}

async function outdatedToken(tab, [member, withJwt]) {
  await tab.open(withJwt, "/keys?key=team/mine/b");
  await tab.logIn("reader", "reader-password");
  await tab.lists("[aria-label=Value]", ["value"]);
  await asRoot(member, "role", "grant-permission", "viewers", "read", "another");
  await tab.shows("main", "you must log in again");
  await tab.logIn("reader", "reader-password");
  await tab.lists("[aria-label=Value]", ["value"]);
}

async function noLeader(tab, [member, ...others]) {
  await Promise.all(others.map((it) => it.kill()));
  await eventually(async () => assert.match(await (await fetch(`${member.url}/metrics`)).text(), /^etcd_server_has_leader 0$/m));
  await tab.open(member, "/cluster");
  await tab.logIn("reader", "reader-password");
  await tab.shows("#problems", "There is no leader.");
  await tab.hasFact("Members up", "1 of 3");
}

export function userTests(members) {
  before(() => enableUsers(members));
  pageTest("root sees all users, and leaves nothing to the next user of the tab", (tab) => root(tab, members));
  pageTest("a user who may read one prefix sees only that", (tab) => reader(tab, members));
  pageTest("the controls for editing give no permission", (tab) => refusedEdit(tab, members));
  pageTest("a user sees a lock whose lease also has a key that the user may not read", (tab) => sharedLease(tab, members));
  pageTest("a view tells what does not exist from what the user may not read", (tab) => notAllowed(tab, members));
  pageTest("a refusal that arrives after the logout leaves the form alone", (tab) => lateRefusal(tab, members));
  pageTest("a user who may not list leases finds those of all readable keys", (tab) => laterKeys(tab, members));
  pageTest("an open value disappears with the role that could read it", (tab) => revokedRole(tab, members));
  pageTest("the rights for one key suffice to restore it", (tab) => restoreOwnKey(tab, members));
  pageTest("a change of roles leads a user with a JWT to the login", (tab) => outdatedToken(tab, members));
  // These tests end the cluster.
  pageTest("a logout leaves only the form", (tab) => logOut(tab, members));
  pageTest("a user can log in without a leader, and sees that there is none", (tab) => noLeader(tab, members));
}
