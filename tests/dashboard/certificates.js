// The set-up of docs/operating/security.md: mutual TLS, users with passwords, and a certificate for
// clients that names no user.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before } from "node:test";
import { pageTest } from "./browser.js";
import { Member, freeUrl, program } from "./cluster.js";

const pki = (name) => join(tmpdir(), "pki", name);

/**
 * Creates the certificates. Returns a home folder whose owner trusts the authority and has the client's
 * certificate, and a profile of Chromium that presents it without asking.
 */
export function installCertificates() {
  const [home, profile] = [join(tmpdir(), "home"), join(tmpdir(), "profile")];
  const store = join(home, ".pki/nssdb");
  const run = (command, ...words) => execFileSync(command, words, { cwd: tmpdir(), stdio: "pipe" });
  for (const folder of [store, join(profile, "Default")]) mkdirSync(folder, { recursive: true });
  run(program("quoinctl"), "certs", "node1=127.0.0.1");
  run("openssl", "pkcs12", "-export", "-in", pki("client.crt"), "-inkey", pki("client.key"), "-out", pki("client.p12"), "-passout", "pass:secret");
  run("certutil", "-d", `sql:${store}`, "-N", "--empty-password");
  run("certutil", "-d", `sql:${store}`, "-A", "-n", "quoin", "-t", "C,,", "-i", pki("ca.crt"));
  run("pk12util", "-d", `sql:${store}`, "-i", pki("client.p12"), "-W", "secret");
  const exceptions = { auto_select_certificate: { "https://127.0.0.1:*,*": { setting: { filters: [{}] } } } };
  writeFileSync(join(profile, "Default/Preferences"), JSON.stringify({ profile: { content_settings: { exceptions } } }));
  return { home, profile };
}

class SecureMember extends Member {
  quoinctl(...words) {
    return super.quoinctl(`--cacert=${pki("ca.crt")}`, `--cert=${pki("client.crt")}`, `--key=${pki("client.key")}`, ...words);
  }

  probe() {
    return this.quoinctl("get", "ready");
  }
}

async function createMember() {
  const flags = [`--cert-file=${pki("node1.crt")}`, `--key-file=${pki("node1.key")}`, `--trusted-ca-file=${pki("ca.crt")}`];
  const url = (await freeUrl()).replace("http", "https");
  return new SecureMember("node1", url, await freeUrl(), [...flags, "--client-cert-auth", "--enable-ui-editing"]);
}

async function enableUsers(member) {
  const commands = [
    "put /shop/orders/1 open",
    "user add root:root-password",
    "role add shop",
    "role grant-permission shop readwrite /shop/ --prefix",
    "user add shop:shop-password",
    "user grant-role shop shop",
    "auth enable",
  ];
  for (const command of commands) await member.quoinctl(...command.split(" "));
}

async function withPassword(tab, member) {
  const asShop = (...words) => member.quoinctl("--user=shop:shop-password", ...words);
  const protocols = new Map();
  const network = await tab.page.createCDPSession();
  network.on("Network.responseReceived", ({ response: { url, protocol } }) => {
    if (url.startsWith(member.url)) protocols.set(`${protocol} ${new URL(url).pathname}`, protocol);
  });
  await network.send("Network.enable");

  await tab.open(member, "/keys?prefix=/shop/orders/");
  await tab.lists("h1", ["Log in"]);
  await tab.logIn("shop", "shop-password");
  await tab.shows("[role=status]", "Watching");
  await asShop("put", "/shop/orders/2", "live");
  await tab.shows(".changes li", /\/shop\/orders\/2\s+live/);
  await tab.page.locator('.contents a[href$="/1"]').click();
  await tab.click("button", "Edit");
  await tab.type("Value", "paid");
  await tab.click("button", "Review");
  await tab.click("button", "Save");
  await tab.lists("[aria-label=Value]", ["paid"]);
  assert.equal((await asShop("get", "/shop/orders/1")).stdout, "/shop/orders/1\npaid\n");
  await tab.click("link", "Load");
  await tab.hasFact("Keys", "2");
  await tab.click("button", "Log out");
  await tab.page.reload();
  await tab.lists("h1", ["Log in"]);

  for (const path of ["/ui/", "/ui/app.js", "/quoin/overview", "/metrics", "/v3/auth/authenticate", "/v3/watch", "/v3/kv/txn"]) {
    assert.ok(protocols.has(`h2 ${path}`), `${path} is not among ${[...protocols.keys()]}`);
  }
  assert.deepEqual(new Set(protocols.values()), new Set(["h2"]));
}

async function asCertificate(tab, member) {
  const asRoot = (...words) => member.quoinctl("--user=root:root-password", ...words);
  await asRoot("user", "add", "client", "--no-password");
  await asRoot("user", "grant-role", "client", "shop");
  await tab.open(member, "/keys?prefix=/shop/");
  await tab.shows(".contents", "orders/");
  await tab.lists("#session .badge", ["client"]);
  await asRoot("user", "delete", "client");
  await tab.lists("h1", ["Log in"]);
}

export function certificateTests() {
  let member;
  before(async () => {
    member = await createMember();
    await member.start();
    await enableUsers(member);
  });
  after(() => member?.kill());
  pageTest("a user whose certificate names nobody logs in, browses, edits and watches, over HTTP/2", (tab) => withPassword(tab, member));
  pageTest("a certificate that names a user needs no login, until that user is deleted", (tab) => asCertificate(tab, member));
}
