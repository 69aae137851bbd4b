// Reads keys. The server refuses a range unless the user may read all of it, so each read is cut to
// the ranges that the user's roles allow.

import { call, server } from "./api.js";
import { END, prefixEnd } from "./bytes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {{from: Bytes, end: Bytes}} Range */
/** @typedef {Range & {kind: "READ" | "WRITE" | "READWRITE"}} Permission */

/**
 * @typedef {object} Pair Numbers of 64 bits stay decimal strings.
 * @property {Bytes} key
 * @property {Bytes} value
 * @property {string} created
 * @property {string} revision
 * @property {string} version
 * @property {string} lease Empty if there is none.
 */

/** @param {Record<string, string | undefined>} kv @returns {Pair} */
export const toPair = (kv) => ({
  key: atob(kv.key ?? ""),
  value: atob(kv.value ?? ""),
  created: kv.create_revision ?? "0",
  revision: kv.mod_revision ?? "0",
  version: kv.version ?? "0",
  lease: kv.lease ?? "",
});

/** Returns the fields of a request for a range. @param {Range} range */
export const rangeFields = ({ from, end }) => ({
  key: btoa(from || "\0"),
  range_end: btoa(end === END ? "\0" : end),
});

/** @param {Bytes} prefix @returns {Range} */
export const below = (prefix) => ({ from: prefix, end: prefixEnd(prefix) });

/** @param {string} name @returns {Promise<string[]>} */
export const rolesOf = async (name) => (await call("auth/user/get", { name })).roles ?? [];

/** @param {string} role @returns {Promise<Permission[]>} */
export async function permissionsOf(role) {
  if (role === "root") return [{ kind: "READWRITE", ...below("") }];
  /** @type {{perm?: {permType?: Permission["kind"], key?: string, range_end?: string}[]}} */
  const { perm = [] } = await call("auth/role/get", { role });
  return perm.map((it) => {
    const [from, end] = [atob(it.key ?? ""), atob(it.range_end ?? "")];
    return { kind: it.permType ?? "READ", from, end: end === "\0" ? END : end || `${from}\0` };
  });
}

/**
 * @typedef {object} Access
 * @property {string} summary Changes whenever the user's rights do.
 * @property {Range[]} ranges What the user may read, in order and without overlaps.
 */

/** @param {string | null} user Null without authentication. @returns {Promise<Access>} */
async function accessOf(user) {
  const roles = user === null ? ["root"] : await rolesOf(user);
  const all = (await Promise.all(roles.map(permissionsOf))).flat();
  /** @type {Range[]} */
  const ranges = [];
  for (const { from, end } of all
    .filter((it) => it.kind !== "WRITE")
    .sort((a, b) => (a.from < b.from ? -1 : 1))) {
    const last = ranges.at(-1);
    if (!last || last.end < from) ranges.push({ from, end });
    else if (last.end < end) last.end = end;
  }
  return { summary: JSON.stringify([user, roles, all]), ranges };
}

/** How long the user's rights count as known, in milliseconds. */
const ACCESS_AGE_MAX = 1500;

/** @type {{user: string | null, until: number, access: Promise<Access>} | undefined} */
let cached;

/** Returns the rights of the page's user. */
export function currentAccess() {
  const user = server.overview?.auth ? server.overview.user : null;
  if (!cached || cached.user !== user || cached.until < performance.now()) {
    cached = { user, until: performance.now() + ACCESS_AGE_MAX, access: accessOf(user) };
  }
  return cached.access;
}

/** Returns the parts of a range that the user may read. @param {Range} range */
export async function readable({ from, end }) {
  return (await currentAccess()).ranges
    .map((it) => ({ from: it.from > from ? it.from : from, end: it.end < end ? it.end : end }))
    .filter((it) => it.from < it.end);
}

/** Returns how much of the keys with a prefix the user may read. @param {Bytes} prefix */
export async function readableShare(prefix) {
  const [first] = await readable(below(prefix));
  if (!first) return "none";
  return first.from <= (prefix || "\0") && first.end === prefixEnd(prefix) ? "all" : "some";
}

/**
 * Returns the first keys of a range, without values.
 * @param {Range} range
 * @param {number} limit
 * @param {AbortSignal} [signal]
 */
export async function listKeys(range, limit, signal) {
  /** @type {Pair[]} */
  const pairs = [];
  for (const part of await readable(range)) {
    const request = { ...rangeFields(part), keys_only: true, limit: limit - pairs.length };
    pairs.push(...((await call("kv/range", request, signal)).kvs ?? []).map(toPair));
    if (pairs.length >= limit) break;
  }
  return pairs;
}

/** @param {Bytes} prefix @param {AbortSignal} [signal] */
export async function countKeys(prefix, signal) {
  let total = 0;
  for (const part of await readable(below(prefix))) {
    total += Number((await call("kv/range", { ...rangeFields(part), count_only: true }, signal)).count ?? 0);
  }
  return total;
}

/**
 * Reads one key; returns null if it does not exist.
 * @param {Bytes} key
 * @param {{revision?: string, keys_only?: boolean}} options
 * @param {AbortSignal} signal
 */
export async function readKey(key, options, signal) {
  const { kvs } = await call("kv/range", { key: btoa(key), ...options }, signal);
  return kvs ? toPair(kvs[0]) : null;
}
