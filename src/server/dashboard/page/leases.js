// Leases with their keys.

import { call, unlessDenied } from "./api.js";
import { END } from "./bytes.js";
import {
  card,
  count,
  duration,
  el,
  facts,
  fill,
  hexId,
  keyLink,
  leaseLink,
  link,
  live,
  note,
  paging,
  plural,
  refreshButton,
  table,
  url,
} from "./dom.js";
import { listKeys } from "./store.js";

/** @typedef {import("./dom.js").Query} Query */

/**
 * @typedef {{id: string, granted: number, left: number, keys: string[] | null}} Lease Its keys are in base64.
 */

const LEASES_PAGE = 25;
/** The keys that are read at a time to find the leases of a user who may not list them. */
const KEYS_SEARCHED = 2000;
/** The keys of a lease on its own page, and in the list of leases. */
const [KEYS_PAGE, KEYS_LISTED] = [100, 3];

/**
 * Returns the ids of the leases in order. For a user who may not list them, they are those of `pairs`, and
 * `partial` says so.
 * @param {string} view
 * @param {Query} query
 * @param {AbortSignal} signal
 */
export async function listLeases(view, { from = "" }, signal) {
  /** @type {{leases?: {ID: string}[]} | null} */
  const all = await call("lease/leases", {}, signal).catch(unlessDenied);
  const pairs = all ? null : await listKeys({ from, end: END }, KEYS_SEARCHED + 1, signal);
  signal.throwIfAborted();
  const next = pairs?.splice(KEYS_SEARCHED).at(0);
  const ids = pairs ? pairs.map((it) => it.lease) : (all?.leases ?? []).map((it) => it.ID);
  const partial =
    pairs &&
    note(
      `You may not list all leases. The page has searched ${plural(pairs.length, "key")} that you may read. `,
      next && link(url(view, { from: next.key }), "Search the next keys"),
    );
  return {
    ids: [...new Set(ids)].filter(Boolean).sort((a, b) => a.length - b.length || (a < b ? -1 : 1)),
    pairs,
    partial,
  };
}

/**
 * Its keys are null if the user may not read them all.
 * @param {string} id
 * @param {AbortSignal} signal
 * @returns {Promise<Lease>}
 */
async function readLease(id, signal) {
  const whole = await call("lease/timetolive", { ID: id, keys: true }, signal).catch(unlessDenied);
  const {
    grantedTTL = 0,
    TTL = 0,
    keys = [],
  } = whole ?? (await call("lease/timetolive", { ID: id }, signal));
  return { id, granted: Number(grantedTTL), left: Number(TTL), keys: whole && keys };
}

/**
 * Reads the leases that still exist, with few of the browser's connections.
 * @param {string[]} ids
 * @param {AbortSignal} signal
 */
export async function readLeases(ids, signal) {
  const leases = [];
  for (let at = 0; at < ids.length; at += 4) {
    leases.push(...(await Promise.all(ids.slice(at, at + 4).map((id) => readLease(id, signal)))));
  }
  return leases.filter((it) => it.left >= 0);
}

/** @param {Lease} lease @param {number} first @param {number} end */
function keysOf({ keys }, first, end) {
  if (!keys?.length) return note(keys ? "none" : "You may not read all of its keys.");
  return el("ul", "plain", ...keys.slice(first, end).map((key) => el("li", "", keyLink(atob(key)))));
}

/** @param {string} digits @param {Query} query @param {AbortSignal} signal */
async function oneLease(digits, query, signal) {
  if (!/^-?[0-9a-f]{1,16}$/i.test(digits)) throw new Error("A lease id is a hexadecimal number.");
  const id = String(
    BigInt.asIntN(64, BigInt(`0x${digits.replace("-", "")}`) * (digits[0] === "-" ? -1n : 1n)),
  );
  const body = await live(signal, async () => {
    const lease = await readLease(id, signal);
    if (lease.left < 0) return [card("", note("This lease does not exist, or has ended."))];
    const page = paging("leases", query, lease.keys?.length ?? 0, KEYS_PAGE);
    const figures = facts([
      ["Time left", duration(lease.left)],
      ["Granted for", duration(lease.granted)],
      ["Keys", lease.keys ? count(lease.keys.length) : "–"],
    ]);
    return [card("", figures), card("Keys", keysOf(lease, page.first, page.end), page.links)];
  });
  return [el("div", "bar", el("h1", "", "Lease ", el("span", "key", hexId(id))), refreshButton()), body];
}

/** @param {Lease} lease */
function leaseRow(lease) {
  const rest = (lease.keys?.length ?? 0) - KEYS_LISTED;
  const more = rest > 0 && link(url("leases", { id: hexId(lease.id) }), `and ${count(rest)} more`);
  const keys = el("div", "", keysOf(lease, 0, KEYS_LISTED), more);
  return [leaseLink(lease.id), keys, duration(lease.left), duration(lease.granted)];
}

/** @type {import("./dom.js").View} */
export async function leasesView(main, query, signal) {
  if (query.id) return fill(main, ...(await oneLease(query.id, query, signal)));
  // The list can be long, and a page takes a call for each lease, so they are read only on request.
  const { ids, partial } = await listLeases("leases", query, signal);
  const page = paging("leases", query, ids.length, LEASES_PAGE);
  const rows = (await readLeases(ids.slice(page.first, page.end), signal)).map(leaseRow);
  const total = note(plural(ids.length, "lease"), partial && " found");
  fill(
    main,
    el("div", "bar", el("div", "", el("h1", "", "Leases"), total), refreshButton()),
    card(
      "",
      partial,
      rows.length
        ? table(["Lease", "Keys", "#Time left", "#Granted for"], rows)
        : note(partial ? "None of these keys has a lease." : "No leases."),
    ),
    page.links,
  );
}
