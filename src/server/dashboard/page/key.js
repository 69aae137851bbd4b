// One key: its value, its lease, and its versions.

import { CallError, call, stream } from "./api.js";
import { deletions, deletionsLink } from "./changes.js";
import { difference } from "./diff.js";
import { card, duration, el, facts, leaseLink, link, live, more, note, size, url } from "./dom.js";
import { editButtons, restoreButton } from "./edit.js";
import { readKey } from "./store.js";
import { describeObject, formatsOf, valueText } from "./value.js";

/** @typedef {import("./store.js").Pair} Pair */
/** @typedef {import("./dom.js").Query} Query */

/** Each version takes a call, because the API has none for the history of a key. */
const VERSIONS_PAGE = 10;

/** @param {unknown} error @returns {"compacted"} */
function unlessCompacted(error) {
  if (error instanceof CallError && error.message.includes("compacted")) return "compacted";
  throw error;
}

/**
 * Returns the oldest readable revision. Only the refusal of a watch names it.
 * @param {string} key
 * @param {string} compacted A revision before it.
 * @returns {Promise<string | undefined>}
 */
async function oldestRevision(key, compacted) {
  const request = { create_request: { key: btoa(key), start_revision: compacted } };
  const ending = new AbortController();
  try {
    const signal = AbortSignal.any([ending.signal, AbortSignal.timeout(15000)]);
    for await (const response of stream("watch", [request], signal)) {
      if (response.canceled) return response.compact_revision;
    }
  } finally {
    ending.abort();
  }
}

/**
 * Returns the version that a key had at a revision; null if it had none. A compaction keeps the version that is
 * current, also if the revision that wrote it can no longer be read.
 * @param {string} key
 * @param {string} revision
 * @param {AbortSignal} signal
 */
async function versionAt(key, revision, signal) {
  if (!/^\d{1,18}$/.test(revision)) throw new Error("A revision is a whole number.");
  const pair = await readKey(key, { revision }, signal).catch(unlessCompacted);
  if (pair !== "compacted") return pair;
  const kept = await readKey(key, { revision: await oldestRevision(key, revision) }, signal);
  return kept && BigInt(kept.revision) <= BigInt(revision) ? kept : "compacted";
}

/**
 * Returns the version before, if there is one that is not compacted.
 * @param {Pair} pair
 * @param {boolean} keysOnly
 * @param {AbortSignal} signal
 */
async function previous(pair, keysOnly, signal) {
  if (pair.version === "1") return null;
  const revision = String(BigInt(pair.revision) - 1n);
  const before = await readKey(pair.key, { revision, keys_only: keysOnly }, signal).catch(unlessCompacted);
  return before === "compacted" ? null : before;
}

/** @param {Pair} newest @param {Pair} shown @param {Query} options @param {AbortSignal} signal */
async function versions(newest, shown, options, signal) {
  /** @param {Pair} pair */
  const item = ({ key, version, revision }) => {
    const about = el("small", "", `revision ${revision}`);
    const anchor = link(url("keys", { ...options, key, revision }), `version ${version}`, about);
    if (revision === shown.revision) anchor.ariaCurrent = "true";
    return el("li", "", anchor);
  };
  /**
   * Returns a page of the versions from `pair` down to the one after `end`, and a control for the next page.
   * @param {Pair} pair
   * @param {Pair | null} end
   * @returns {Promise<HTMLElement[]>}
   */
  const page = async (pair, end) => {
    const items = [];
    while (pair.revision !== end?.revision) {
      if (items.length === VERSIONS_PAGE) {
        return [...items, more("li", end ? "Versions in between" : "Older versions", () => page(pair, end))];
      }
      items.push(item(pair));
      const before = await previous(pair, true, signal);
      if (!before && pair.version !== "1") items.push(el("li", "", note("Older versions are compacted.")));
      if (!before) break;
      pair = before;
    }
    return items;
  };
  const list = el("ul", "versions", ...(await page(newest, shown)), ...(await page(shown, null)));
  return card("Versions", list, note(deletionsLink(shown.key)));
}

/** @param {Pair} pair */
const currentLink = ({ key, revision, version }) => link(url("keys", { key, revision }), `Show version ${version}`);

/**
 * Shows the figures of a version, and says when it is no longer the newest.
 * @param {Pair} pair
 * @param {AbortSignal} signal
 */
function summary(pair, signal) {
  const object = describeObject(pair.value);
  return live(signal, async () => {
    const current = await readKey(pair.key, { keys_only: true }, signal);
    const left = pair.lease && Number((await call("lease/timetolive", { ID: pair.lease }, signal)).TTL ?? 0);
    const newer = current && currentLink(current);
    return [
      current?.revision !== pair.revision &&
        el(
          "p",
          "problem warn",
          newer ? "This is not the newest version. " : "This key has been deleted.",
          newer,
        ),
      object &&
        facts([
          ["Kind", object.kind],
          ["API version", object.apiVersion],
          ["Namespace", object.namespace || "–"],
          ["Name", object.name],
        ]),
      facts([
        ["Size", size(pair.value.length)],
        ["Version", pair.version],
        ["Revision", pair.revision],
        ["Created at", pair.created],
        [
          "Lease",
          left === ""
            ? "none"
            : el(
                "span",
                "",
                leaseLink(pair.lease),
                el("small", "", left < 0 ? "ended" : `${duration(left)} left`),
              ),
        ],
      ]),
    ];
  });
}

/**
 * Says why there is no version to show, and whether the key exists now.
 * @param {string} key
 * @param {string | undefined} reason Undefined if the key itself is missing.
 * @param {AbortSignal} signal
 */
const absence = (key, reason, signal) =>
  live(signal, async () => {
    const current = await readKey(key, { keys_only: true }, signal);
    const text = reason ?? (current ? "This key has been created." : "This key does not exist.");
    return [note(text, " ", current && currentLink(current))];
  });

/**
 * Returns the parts of the page for a key.
 * @param {string} key
 * @param {Query} options
 * @param {AbortSignal} signal
 */
export async function keyPane(key, options, signal) {
  if (options.show === "deleted") return [deletions(key, options.before, signal)];
  const { revision } = options;
  // The newest version is read last, so that it is not older than the other one.
  const named = revision ? await versionAt(key, revision, signal) : undefined;
  const newest = await readKey(key, {}, signal);
  const pair = named === undefined ? newest : named;
  if (!pair || pair === "compacted") {
    const reason =
      revision && (pair ? `Revision ${revision} is compacted.` : `This key did not exist at revision ${revision}.`);
    return [card("", await absence(key, reason || undefined, signal)), deletions(key, undefined, signal)];
  }
  const formats = formatsOf(pair.value);
  const format = formats.find((it) => it === options.as) ?? formats[0];
  const tabs = formats
    .toSorted()
    .reverse()
    .map((as) => {
      const anchor = link(
        url("keys", { key, ...options, as }),
        as === "json" ? "JSON" : as === "hex" ? "Hex" : "Text",
      );
      anchor.ariaCurrent = as === format ? "true" : null;
      return anchor;
    });
  const before = await previous(pair, false, signal);
  return [
    card("", await summary(pair, signal)),
    card(
      "",
      el(
        "div",
        "bar",
        el("nav", { class: "tabs", "aria-label": "Format" }, ...tabs),
        newest?.revision === pair.revision ? editButtons(pair) : restoreButton(pair, newest),
      ),
      valueText(pair.value, format),
    ),
    await versions(newest?.created === pair.created ? newest : pair, pair, options, signal),
    before && card(`Difference from version ${before.version}`, difference(before.value, pair.value, format)),
  ];
}
