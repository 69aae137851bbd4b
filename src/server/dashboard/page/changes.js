// Live changes below a prefix. A store can change faster than a browser can read, so the page then
// takes samples: its memory stays level, and the server does not convert every change to JSON.
// Also the past deletions of a key, which only a watch can find.

import { CallError, call, isTransient, stream } from "./api.js";
import {
  INTERVAL,
  badge,
  button,
  card,
  el,
  failure,
  fill,
  keyLink,
  keyText,
  link,
  note,
  pause,
  url,
} from "./dom.js";
import { below, rangeFields, readable, toPair } from "./store.js";
import { preview } from "./value.js";

const ROWS_MAX = 50;
/** A watch is closed when it has received more than this within a second. */
const [EVENTS_MAX, BYTES_MAX] = [200, 4 << 20];

/** @typedef {{type?: string, kv: Record<string, string>}} Change */

/** @param {Change} change */
function row(change) {
  const [{ key, value, revision }, isDeleted] = [toPair(change.kv), change.type === "DELETE"];
  return el(
    "li",
    "",
    el("small", "", revision),
    isDeleted ? badge("delete", "bad") : badge("put", "good"),
    // A deletion links to the version it removed.
    keyLink(key, { revision: isDeleted ? String(BigInt(revision) - 1n) : revision }),
    el("span", "key preview", preview(value)),
  );
}

/** Returns whether the oldest rows had to go. @param {Element} list @param {Element[]} rows The newest is last. */
function prependRows(list, rows) {
  list.prepend(...rows.toReversed());
  const isFull = list.children.length > ROWS_MAX;
  while (list.children.length > ROWS_MAX) list.lastChild?.remove();
  return isFull;
}

/** Marks where the list lacks changes. @param {Element} list @param {string} reason */
const prependGap = (list, reason) => prependRows(list, [el("li", "gap", note(reason))]);

/** @param {{cancel_reason?: string}} response */
const endOf = (response) => response.cancel_reason ?? "The server has ended the watch.";

/** The changes below a prefix. After an interruption it continues where it was, so that none is missing. */
class Follower {
  list = el("ul", "plain changes");
  status = el("div", { role: "status" });
  /** The next revision of each readable range, by its first key. @type {Map<string, bigint>} */
  positions = new Map();
  /** Whether the last watch was closed because of too many changes. */
  isSampling = false;

  /** @param {string} prefix */
  constructor(prefix) {
    this.prefix = prefix;
  }

  /** Returns the ranges to watch, each of which then has a position. @param {AbortSignal} signal */
  async ranges(signal) {
    const ranges = await readable(below(this.prefix));
    if (!ranges.length) throw new CallError(403, "You may not read keys with this prefix.");
    const { header } = await call("kv/range", { ...rangeFields(ranges[0]), count_only: true }, signal);
    const next = BigInt(header.revision) + 1n;
    if ([...this.positions.values()].some((it) => it > next)) {
      this.positions.clear();
      prependGap(this.list, "The store was replaced; the changes below are from the earlier one.");
    }
    for (const { from } of ranges) this.positions.set(from, this.positions.get(from) ?? next);
    return ranges;
  }

  /** A burst has ended once a watch stays open. @param {AbortSignal} signal */
  async reportOpen(signal) {
    if (this.isSampling) await pause(INTERVAL);
    if (signal.aborted) return;
    this.isSampling = false;
    fill(this.status, note("Watching; the newest change is at the top."));
  }

  /** Adds changes to the list, until there are too many. @param {AbortSignal} signal */
  async watch(signal) {
    const ranges = await this.ranges(signal);
    const requests = ranges.map((range, at) => {
      const start_revision = String(this.positions.get(range.from));
      return { create_request: { ...rangeFields(range), watch_id: at + 1, start_revision, fragment: true } };
    });
    let [since, events, bytes] = [performance.now(), 0, 0];
    /** The changes of a response whose last fragment is still to come. @type {Change[]} */
    let held = [];
    for await (const response of stream("watch", requests, signal)) {
      const from = ranges[response.watch_id - 1]?.from;
      if (response.compact_revision) {
        this.positions.set(from, BigInt(response.compact_revision));
        prependGap(this.list, `Changes before revision ${response.compact_revision} are compacted.`);
        return "at once";
      }
      if (response.canceled) throw new CallError(503, endOf(response));
      if (response.created) void this.reportOpen(signal);
      if (performance.now() - since > 1000) [since, events, bytes] = [performance.now(), 0, 0];
      /** @type {Change[]} */
      const changes = response.events ?? [];
      events += changes.length;
      bytes += changes.reduce((sum, it) => sum + (it.kv.value?.length ?? 0), 0);
      held = [...held, ...changes].slice(-ROWS_MAX);
      const [last, isBurst] = [held.at(-1), events > EVENTS_MAX || bytes > BYTES_MAX];
      if (!last || (response.fragment && !isBurst)) continue;
      prependRows(this.list, held.splice(0).map(row));
      this.positions.set(from, BigInt(last.kv.mod_revision) + 1n);
      if (isBurst) return this.skip();
    }
  }

  /** Lets the next watch begin with the changes of its own time. */
  skip() {
    this.positions.clear();
    this.isSampling = true;
    prependGap(this.list, "Changes may be missing here.");
    fill(this.status, note("Too many changes to show them all; these are samples."));
  }
}

/**
 * Runs a watch again and again while the page is visible, until it fails for good.
 * @param {(signal: AbortSignal) => Promise<"at once" | void>} run Its result can skip the next pause.
 * @param {Element} status
 * @param {AbortSignal} signal
 */
async function keepWatching(run, status, signal) {
  await pause(0);
  for (let wait; !signal.aborted; await pause(wait)) {
    wait = INTERVAL;
    const attempt = new AbortController();
    const close = () => attempt.abort();
    signal.addEventListener("abort", close, { signal: attempt.signal });
    // A browser opens only six connections to a server, which hidden tabs must not take up.
    document.addEventListener("visibilitychange", close, { signal: attempt.signal });
    try {
      if (await run(attempt.signal)) wait = 0;
    } catch (error) {
      if (attempt.signal.aborted) continue;
      fill(status, failure(error));
      if (!isTransient(error)) return;
    } finally {
      close();
    }
  }
}

/** @param {string} key */
export const deletionsLink = (key) =>
  link(url("keys", { key, show: "deleted" }), "Deleted versions of ", keyText(key));

/**
 * Lists the last deletions of a key. The watch stays open: to learn that it has caught up takes further
 * requests on its stream, which a browser cannot send.
 * @param {string} key
 * @param {string | undefined} before Leaves out this revision, and all later ones.
 * @param {AbortSignal} signal
 */
export function deletions(key, before, signal) {
  const end = before && /^\d+$/.test(before) ? BigInt(before) : Infinity;
  const older = el("nav", { class: "actions", "aria-label": "Pages" });
  const [list, status] = [el("ul", "plain changes"), el("div", { role: "status" })];
  let [seen, compacted] = ["0", ""];
  /** The revisions of the rows, the oldest first. @type {string[]} */
  let shown = [];
  /** @param {AbortSignal} attempt */
  const run = async (attempt) => {
    const request = { key: btoa(key), start_revision: String(BigInt(seen) + 1n), filters: ["NOPUT"] };
    for await (const response of stream("watch", [{ create_request: request }], attempt)) {
      if (response.compact_revision) seen = compacted = response.compact_revision;
      else if (response.canceled) throw new CallError(400, endOf(response));
      /** @type {Change[]} */
      const found = response.events ?? [];
      seen = found.at(-1)?.kv.mod_revision ?? seen;
      const wanted = found.filter((it) => BigInt(it.kv.mod_revision) < end).slice(-ROWS_MAX - 1);
      shown = [...shown, ...wanted.map((it) => it.kv.mod_revision)].slice(-ROWS_MAX);
      if (prependRows(list, wanted.map(row))) {
        fill(older, link(url("keys", { key, show: "deleted", before: shown[0] }), "Older deletions"));
      }
      fill(
        status,
        note(
          list.firstChild
            ? "Each deletion links to the version it removed; the newest is at the top."
            : "None found so far; a long history takes a while.",
          compacted && ` Deletions up to revision ${compacted} are compacted.`,
        ),
      );
      if (response.compact_revision) return "at once";
    }
  };
  void keepWatching(run, status, signal);
  return card("Deleted versions", status, list, older);
}

/** Shows the changes from this moment on. @param {string} prefix @param {AbortSignal} signal */
export function changes(prefix, signal) {
  const follower = new Follower(prefix);
  const { list, status } = follower;
  /** @type {AbortController | null} */
  let running = null;
  const toggle = () => {
    running?.abort();
    running = running ? null : new AbortController();
    control.textContent = running ? "Pause" : "Resume";
    fill(status, note(running ? "Connecting…" : "Paused."));
    if (!running) return;
    void keepWatching((attempt) => follower.watch(attempt), status, AbortSignal.any([signal, running.signal]));
  };
  const control = button("", toggle);
  toggle();
  return card("", el("div", "bar", el("h2", "", "Live changes"), control), status, list);
}
