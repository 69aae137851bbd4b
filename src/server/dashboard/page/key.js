// One key: its value, its lease, and its versions.

import { CallError, call } from "./api.js";
import { deletions, deletionsLink } from "./changes.js";
import { difference } from "./diff.js";
import {
  button,
  card,
  duration,
  el,
  facts,
  failure,
  fill,
  leaseLink,
  link,
  live,
  note,
  size,
  url,
} from "./dom.js";
import { editButtons, restoreButton } from "./edit.js";
import { readKey } from "./store.js";
import { describeObject, formatsOf, valueText } from "./value.js";

/** @typedef {import("./store.js").Pair} Pair */
/** @typedef {import("./dom.js").Query} Query */

/** Each version takes a call, because the API has none for the history of a key. */
const VERSIONS_PAGE = 10;

/** Turns the error for a compacted revision into null. @param {unknown} error */
function unlessCompacted(error) {
  if (error instanceof CallError && error.message.includes("compacted")) return null;
  throw error;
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
  return readKey(pair.key, { revision, keys_only: keysOnly }, signal).catch(unlessCompacted);
}

/** @param {Pair} newest @param {Pair} shown @param {Query} options @param {AbortSignal} signal */
async function versions(newest, shown, options, signal) {
  const [list, end] = [el("ul", "versions"), el("div")];
  /** @type {Pair | null} */
  let pair = newest;
  // A link names a late revision of its version, because the one that wrote it may be compacted.
  let revision = (newest === shown && options.revision) || newest.revision;
  const extend = async () => {
    fill(end);
    for (let added = 0; pair && added < VERSIONS_PAGE; added++) {
      const anchor = link(
        url("keys", { ...options, key: pair.key, revision }),
        `version ${pair.version}`,
        el("small", "", `revision ${pair.revision}`),
      );
      if (pair.revision === shown.revision) anchor.ariaCurrent = "true";
      const isFirst = pair.version === "1";
      [revision, pair] = [String(BigInt(pair.revision) - 1n), await previous(pair, true, signal)];
      list.append(el("li", "", anchor));
      if (!pair && !isFirst) fill(end, note("Older versions are compacted."));
    }
    if (pair)
      fill(
        end,
        button("Older versions", () => extend().catch((error) => fill(end, failure(error))), "quiet"),
      );
  };
  await extend();
  return card("Versions", list, end, note(deletionsLink(shown.key)));
}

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
    const newer =
      current &&
      link(url("keys", { key: pair.key, revision: current.revision }), `Show version ${current.version}`);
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
 * Returns the parts of the page for a key.
 * @param {string} key
 * @param {Query} options
 * @param {AbortSignal} signal
 */
export async function keyPane(key, options, signal) {
  if (options.show === "deleted") return [deletions(key, signal)];
  const newest = await readKey(key, {}, signal);
  const pair = options.revision ? await readKey(key, { revision: options.revision }, signal) : newest;
  if (!pair)
    return [
      card("", note(`This key does not exist${options.revision ? " at this revision" : ""}.`)),
      deletions(key, signal),
    ];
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
