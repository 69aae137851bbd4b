// Live changes below a prefix. A store can change faster than a browser can read, so the page then
// takes samples: its memory stays level, and the server does not convert every change to JSON.

import { CallError, isTransient, stream } from "./api.js";
import { INTERVAL, badge, button, card, el, failure, fill, keyLink, note, pause } from "./dom.js";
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
    // A deletion leads to the version that it has removed.
    keyLink(key, { revision: isDeleted ? String(BigInt(revision) - 1n) : revision }),
    el("span", "key preview", preview(value)),
  );
}

/**
 * Adds changes to the list, and returns when there are too many.
 * @param {string} prefix
 * @param {Element} list
 * @param {() => void} onOpen
 * @param {AbortSignal} signal
 */
async function watch(prefix, list, onOpen, signal) {
  const requests = (await readable(below(prefix))).map((part) => ({
    create_request: { ...rangeFields(part), fragment: true },
  }));
  if (!requests.length) throw new CallError(403, "You may not read keys with this prefix.");
  let [since, events, bytes] = [performance.now(), 0, 0];
  for await (const response of stream("watch", requests, signal)) {
    if (response.canceled)
      throw new CallError(503, response.cancel_reason ?? "The server has ended the watch.");
    if (response.created) onOpen();
    if (performance.now() - since > 1000) [since, events, bytes] = [performance.now(), 0, 0];
    /** @type {Change[]} */
    const changes = response.events ?? [];
    list.prepend(...changes.slice(-ROWS_MAX).reverse().map(row));
    while (list.children.length > ROWS_MAX) list.lastChild?.remove();
    events += changes.length;
    bytes += changes.reduce((sum, it) => sum + (it.kv.value?.length ?? 0), 0);
    if (events > EVENTS_MAX || bytes > BYTES_MAX) return;
  }
}

/** @param {string} prefix @param {Element} list @param {Element} status @param {AbortSignal} signal */
async function follow(prefix, list, status, signal) {
  let text = "Watching; the newest change is at the top.";
  for (await pause(0); !signal.aborted; await pause(INTERVAL)) {
    const attempt = new AbortController();
    const close = () => attempt.abort();
    signal.addEventListener("abort", close, { signal: attempt.signal });
    // A browser opens only six connections to a server, which hidden tabs must not take up.
    document.addEventListener("visibilitychange", close, { signal: attempt.signal });
    try {
      await watch(prefix, list, () => fill(status, note(text)), attempt.signal);
      fill(status, note((text = "Too many changes to show them all; these are samples.")));
    } catch (error) {
      if (signal.aborted) return;
      text = "Watching again; changes during the interruption are missing.";
      if (!attempt.signal.aborted) fill(status, failure(error));
      if (!isTransient(error)) return;
    } finally {
      close();
    }
  }
}

/** Shows the changes from this moment on. @param {string} prefix @param {AbortSignal} signal */
export function changes(prefix, signal) {
  const [list, status] = [el("ul", "plain changes"), el("div", { role: "status" })];
  /** @type {AbortController | null} */
  let running = null;
  const toggle = () => {
    running?.abort();
    running = running ? null : new AbortController();
    control.textContent = running ? "Pause" : "Resume";
    fill(status, note(running ? "Connecting…" : "Paused; changes are skipped."));
    if (running) void follow(prefix, list, status, running.signal);
  };
  const control = button("", toggle);
  signal.addEventListener("abort", () => running?.abort());
  toggle();
  return card("", el("div", "bar", el("h2", "", "Live changes"), control), status, list);
}
