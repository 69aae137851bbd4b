// Locks, elections and semaphores. As in the server, every key below a name takes part, in the order of its creation.

import { call, unlessDenied } from "./api.js";
import { parseText, showKey } from "./bytes.js";
import {
  badge,
  button,
  card,
  count,
  el,
  failure,
  fill,
  form,
  go,
  keyLink,
  keyText,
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
import { listLeases, readLeases } from "./leases.js";
import { below, rangeFields, readKey, toPair } from "./store.js";
import { preview } from "./value.js";

/** @typedef {import("./store.js").Pair} Pair */
/** @typedef {import("./dom.js").Query} Query */

/** The API has no list of locks. They are looked for among the keys of this many leases at a time. */
const LEASES_SEARCHED = 200;
/** The keys of a lock on its own page, and in the list of locks. */
const [KEYS_PAGE, KEYS_LISTED] = [20, 5];
/** The value with which a contender says that it has a permit of a semaphore. */
const HELD = "held";

/**
 * Returns the name of the lock for which a client has put a key, or null. Such a key is `NAME/LEASE`.
 * @param {{key: string, lease: string}} pair
 */
function lockName({ key, lease }) {
  const suffix = lease && `/${BigInt(lease).toString(16)}`;
  return suffix && key.endsWith(suffix) ? key.slice(0, -suffix.length) : null;
}

/** @param {string} name @param {Pair} pair @param {boolean} isOldest */
function row(name, pair, isOldest) {
  const figures = [el("span", "key", preview(pair.value) || "–"), pair.created];
  if (lockName(pair) !== name) return [badge("blocks", "bad"), keyLink(pair.key), ...figures];
  const holds = isOldest || pair.value === HELD;
  return [holds ? badge("holds", "good") : badge("waits", "warn"), leaseLink(pair.lease), ...figures];
}

/**
 * Shows the keys of a lock at one revision, the oldest first.
 * @param {string} name
 * @param {Query | null} query The URL of its own page; null in the list.
 * @param {AbortSignal} signal
 */
async function lockCard(name, query, signal) {
  const [heading, range] = [link(url("locks", { name }), keyText(name)), rangeFields(below(`${name}/`))];
  // A part of the keys would not show who is first.
  const counted = await call("kv/range", { ...range, count_only: true }, signal).catch(unlessDenied);
  if (!counted) return card(heading, note("You may not read this lock."));
  const [total, revision] = [Number(counted.count ?? 0), counted.header.revision];
  if (!total) return card(heading, note("Nobody holds this lock."));
  const { first, end, links } = paging("locks", query ?? {}, total, query ? KEYS_PAGE : KEYS_LISTED);
  const byAge = { revision, sort_target: "CREATE", sort_order: "ASCEND", limit: end, keys_only: true };
  /** @type {Pair[]} */
  const queue = (await call("kv/range", { ...range, ...byAge }, signal)).kvs.map(toPair);
  const rows = [];
  for (const pair of queue.slice(first)) {
    rows.push(row(name, (await readKey(pair.key, { revision }, signal)) ?? pair, pair.created === queue[0].created));
  }
  const blocker = queue.find((it) => lockName(it) !== name);
  return card(
    heading,
    blocker &&
      note("Every key below this name takes part, so ", keyLink(blocker.key), " is ahead of all later contenders."),
    table(["State", "Lease or key", "Value", "#Since revision"], rows),
    query ? links : total > end && note(link(url("locks", { name }), `and ${count(total - end)} more`)),
  );
}

/** @param {HTMLElement} main @param {Query} query @param {AbortSignal} signal @param {HTMLElement} head */
async function listLocks(main, query, signal, head) {
  const { ids, pairs, partial } = await listLeases("locks", query, signal);
  const [cards, end, found] = [el("div", "live"), el("div", "bar"), new Set()];
  const extend = async () => {
    fill(end, note("Searching…"));
    const searched = ids.slice(0, LEASES_SEARCHED);
    const leased =
      pairs?.filter((it) => searched.includes(it.lease)) ??
      (await readLeases(searched, signal)).flatMap(({ id, keys }) =>
        (keys ?? []).map((key) => ({ key: atob(key), lease: id })),
      );
    for (const name of leased.map(lockName)) {
      if (name === null || found.has(name)) continue;
      cards.append(await lockCard(name, null, signal));
      found.add(name);
    }
    ids.splice(0, searched.length);
    const none = partial ? "None of these keys belongs to a lock." : "Nobody holds a lock.";
    if (ids.length) fill(end, note(`${plural(ids.length, "lease")} not yet searched.`), proceed);
    else fill(end, !found.size && card("", note(none)));
  };
  /** @type {HTMLElement} */
  const proceed = button("Search on", () => extend().catch((error) => fill(end, failure(error), proceed)));
  fill(main, head, partial, cards, end);
  await extend();
}

/** @type {import("./dom.js").View} */
export async function locksView(main, query, signal) {
  const { name } = query;
  const input = el("input", {
    type: "search",
    "aria-label": "Lock name",
    placeholder: "Lock name",
    autocapitalize: "none",
    value: showKey(name ?? ""),
  });
  const open = () => go(url("locks", { name: parseText(input.value) }));
  const heading = el(
    "div",
    "",
    el("h1", "", "Locks and elections"),
    note("The oldest key below a name holds the lock, or leads. A semaphore may have several holders."),
  );
  const head = el("div", "bar", heading, el("div", "actions", form("search", open, input), refreshButton()));
  if (!name) return listLocks(main, query, signal, head);
  fill(main, head, await live(signal, async () => [await lockCard(name, query, signal)]));
}
