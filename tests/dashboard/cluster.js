// Starts real members on the loopback address, and calls them as any client would.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, readFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";

/** The deadline against hangs, in milliseconds. */
export const PATIENCE = 60_000;

const children = new Set();
process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")));
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));

export const base64 = (bytes) => Buffer.from(bytes).toString("base64");

export const numbered = (prefix, count) => Array.from({ length: count }, (_, at) => prefix + String(at).padStart(3, "0"));

export const program = (name) => join(process.env.QUOIN_PROGRAMS, name);

/** Starts one of quoin's programs, which ends with this process at the latest. */
export function start(name, words, stdio = "ignore") {
  const child = spawn(program(name), words, { stdio });
  children.add(child);
  child.on("exit", () => children.delete(child));
  return child;
}

export async function stop(child) {
  if (!children.has(child)) return;
  child.kill("SIGKILL");
  await once(child, "exit");
}

/** Repeats a check until it no longer throws, and returns its result. */
export async function eventually(check) {
  const deadline = Date.now() + PATIENCE;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await delay(25);
  }
}

const usedPorts = new Set();

/** Returns a URL with a port below those of outgoing connections, so that a restart finds it free. */
export async function freeUrl() {
  for (;;) {
    // Browsers and `fetch` refuse the port 10080.
    const port = randomInt(10_100, 20_000);
    if (usedPorts.has(port)) continue;
    usedPorts.add(port);
    const server = createServer().listen(port, "127.0.0.1");
    try {
      await once(server, "listening");
    } catch (error) {
      if (error.code === "EADDRINUSE") continue;
      throw error;
    }
    await once(server.close(), "close");
    return `http://127.0.0.1:${port}`;
  }
}

export class Member {
  constructor(name, url, peerUrl, flags) {
    Object.assign(this, { name, url, peerUrl, flags, folder: mkdtempSync(join(tmpdir(), "member-")) });
  }

  /** Starts the process, and waits until the member answers a linearizable read. */
  async start() {
    const path = join(this.folder, "log");
    const log = openSync(path, "a");
    const flags = [
      `--name=${this.name}`,
      `--data-dir=${join(this.folder, "data")}`,
      `--listen-client-urls=${this.url}`,
      `--advertise-client-urls=${this.url}`,
      `--listen-peer-urls=${this.peerUrl}`,
      `--initial-advertise-peer-urls=${this.peerUrl}`,
      "--bcrypt-cost=4",
    ];
    this.process = start("quoin", [...flags, ...this.flags], ["ignore", log, log]);
    closeSync(log);
    await eventually(() => this.probe()).catch((cause) => {
      throw new Error(`${this.name} did not start:\n${readFileSync(path, "utf8")}`, { cause });
    });
  }

  probe() {
    return this.get("ready");
  }

  kill() {
    return stop(this.process);
  }

  /** Calls a method of the JSON gateway. */
  async call(method, request = {}) {
    const options = { method: "POST", body: JSON.stringify(request), signal: AbortSignal.timeout(PATIENCE) };
    const response = await fetch(`${this.url}/v3/${method}`, options);
    if (!response.ok) throw new Error(`${method}: ${response.status} ${await response.text()}`);
    return response.json();
  }

  /** Returns the revision of the write. */
  async put(key, value, lease) {
    const { header } = await this.call("kv/put", { key: base64(key), value: base64(value), lease });
    return header.revision;
  }

  async putAll(keys, value, lease) {
    for (let from = 0; from < keys.length; from += 128) {
      const put = (key) => ({ request_put: { key: base64(key), value: base64(value), lease } });
      await this.call("kv/txn", { success: keys.slice(from, from + 128).map(put) });
    }
  }

  /** Returns the value as text, or null if the key does not exist. */
  async get(key) {
    const { kvs } = await this.call("kv/range", { key: base64(key) });
    return kvs ? Buffer.from(kvs[0].value ?? "", "base64").toString() : null;
  }

  /** Returns the value as it is stored. */
  async getBytes(key) {
    return Buffer.from((await this.call("kv/range", { key: base64(key) })).kvs[0].value ?? "", "base64");
  }

  delete(key) {
    return this.call("kv/deleterange", { key: base64(key) });
  }

  /** Returns the id of a new lease, in decimal. */
  async grant(id) {
    return (await this.call("lease/grant", { TTL: 3600, ID: id })).ID;
  }

  quoinctl(...words) {
    const flags = [`--endpoints=${this.url}`, `--dial-timeout=${PATIENCE}ms`, `--command-timeout=${PATIENCE}ms`];
    return promisify(execFile)(program("quoinctl"), [...flags, ...words], { timeout: PATIENCE });
  }
}

/** Starts a cluster. The argument has the flags of each member, by its name. */
export async function startCluster(flagsByName) {
  const members = [];
  for (const [name, flags] of Object.entries(flagsByName)) {
    members.push(new Member(name, await freeUrl(), await freeUrl(), [...flags]));
  }
  const peers = members.map((member) => `${member.name}=${member.peerUrl}`).join(",");
  for (const member of members) member.flags.push(`--initial-cluster=${peers}`);
  await Promise.all(members.map((member) => member.start())).catch(async (error) => {
    // Running members would keep the tests from ending.
    await stopCluster(members);
    throw error;
  });
  return members;
}

export const stopCluster = (members) => Promise.all(members.map((member) => member.kill()));

/** Waits until one of these members leads, and returns it. */
export function leaderOf(members) {
  return eventually(async () => {
    for (const member of members) {
      const { header, leader } = await member.call("maintenance/status");
      if (header.member_id === leader) return member;
    }
    throw new Error("no member leads");
  });
}
