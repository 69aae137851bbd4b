// Builds the page. Strings only ever become text nodes or the values of attributes; the server's
// content security policy forbids the interfaces that parse markup.

import { refresh } from "./api.js";
import { beginning, boundary, encode, fingerprint, showKey, showText, toUrl } from "./bytes.js";

/** @typedef {Node | string | null | undefined | false} Child */
/** @typedef {Record<string, string | undefined>} Query The parameters in the URL, as bytes. */
/** @typedef {(main: HTMLElement, query: Query, signal: AbortSignal) => Promise<void>} View */

/** How often figures are renewed, in milliseconds. */
export const INTERVAL = 2000;
/** A figure that is slow to read is renewed after this many times its duration, to spare the server. */
const REST_FACTOR = 10;
/** A list shows longer keys without their middle. */
const KEY_BYTES_MAX = 300;

/** Replaces the children of an element. @param {Element} parent @param {Child[]} children */
export function fill(parent, ...children) {
  parent.replaceChildren(...children.flatMap((child) => (child ? [child] : [])));
}

/**
 * Creates an element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string | Record<string, string>} [attributes] A string is the class.
 * @param {Child[]} children
 */
export function el(tag, attributes = "", ...children) {
  const element = document.createElement(tag);
  const all = typeof attributes !== "string" ? attributes : attributes ? { class: attributes } : {};
  for (const [name, value] of Object.entries(all)) element.setAttribute(name, value);
  fill(element, ...children);
  return element;
}

/**
 * Makes `shown` equal to `fresh`, and keeps the focus and the selection.
 * @param {Node} shown
 * @param {Node} fresh
 */
export function patch(shown, fresh) {
  const [old, wanted] = [[...shown.childNodes], [...fresh.childNodes]];
  wanted.forEach((node, at) => {
    if (at >= old.length) shown.appendChild(node);
    else if (old[at].cloneNode().isEqualNode(node.cloneNode())) patch(old[at], node);
    else old[at].replaceWith(node);
  });
  for (const node of old.slice(wanted.length)) node.remove();
}

/** Returns the URL of a view. @param {string} view @param {Query} [query] */
export function url(view, query = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value ? [`${name}=${toUrl(value)}`] : []));
  return `#/${view}${pairs.length ? "?" : ""}${pairs.join("&")}`;
}

/** @param {string} href @param {Child[]} children */
export const link = (href, ...children) => el("a", { href }, ...children);

/** Opens a URL; if that is open, reads its view again. @param {string} href */
export function go(href) {
  if (href === location.hash) refresh();
  else location.hash = href;
}

/** @param {string} key */
export const wholeKey = (key) => el("span", "key", showKey(key));

/** Shows a key in a list. A fingerprint stands for the middle of a long one. @param {string} key */
export function keyText(key) {
  if (key.length <= KEY_BYTES_MAX) return wholeKey(key);
  const part = KEY_BYTES_MAX / 3;
  const [start, end] = [beginning(key, part), key.slice(boundary(key, key.length - part))];
  return el("span", "key", showKey(start), el("span", "badge", `… ${fingerprint(key)} …`), showKey(end));
}

/** @param {string} key @param {Query} [query] */
export const keyLink = (key, query) => link(url("keys", { key, ...query }), keyText(key));

/** @param {string} label @param {() => unknown} action @param {string} [kind] */
export function button(label, action, kind = "") {
  const element = el("button", { type: "button", class: kind }, label);
  element.addEventListener("click", async () => {
    const place = element.closest("section");
    await action();
    // If the action has removed the button, the keyboard goes on from where it was.
    if (place && !element.isConnected && document.activeElement === document.body) {
      place.tabIndex = -1;
      place.focus({ preventScroll: true });
    }
  });
  return element;
}

export const refreshButton = (kind = "") => button("Refresh", refresh, kind);

/**
 * Returns an element with a button, which the result of `load` replaces.
 * @param {"li" | "span"} tag
 * @param {string} label
 * @param {() => Promise<HTMLElement[]>} load
 */
export function more(tag, label, load) {
  const action = async () => {
    control.disabled = true;
    try {
      const loaded = await load();
      element.replaceWith(...loaded);
      loaded.at(0)?.querySelector("a")?.focus();
    } catch (error) {
      control.disabled = false;
      fill(element, failure(error), control);
    }
  };
  const control = button(label, action, "quiet");
  const element = el(tag, "", control);
  return element;
}

/**
 * Returns which items are on the page that a URL names, and the links to its neighbours.
 * @param {string} view
 * @param {Query} query
 * @param {number} total
 * @param {number} pageSize
 */
export function paging(view, query, total, pageSize) {
  const last = Math.ceil(total / pageSize);
  const page = Math.max(1, Math.min(last, Math.floor(Number(query.page)) || 1));
  /** @param {string} label @param {number} to */
  const turn = (label, to) => to >= 1 && to <= last && link(url(view, { ...query, page: String(to) }), label);
  return {
    first: (page - 1) * pageSize,
    end: page * pageSize,
    links: el("nav", { class: "actions", "aria-label": "Pages" }, turn("Previous", page - 1), turn("Next", page + 1)),
  };
}

/** @param {string} kind @param {() => unknown} action @param {Child[]} children */
export function form(kind, action, ...children) {
  const element = el("form", kind, ...children);
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    action();
  });
  return element;
}

/** @param {Child} title @param {Child[]} children */
export const card = (title, ...children) => el("section", "card", title && el("h2", "", title), ...children);

/** @param {Child[]} children */
export const note = (...children) => el("p", "note", ...children);

/** @param {string} text @param {"" | "good" | "warn" | "bad"} [tone] */
export const badge = (text, tone = "") => el("span", `badge ${tone}`, text);

/** Shows figures side by side. @param {[label: string, value: Child][]} pairs */
export const facts = (pairs) =>
  el(
    "dl",
    "facts",
    ...pairs.map(([label, value]) => el("div", "", el("dt", "", label), el("dd", "", value))),
  );

/**
 * Returns a table, whose headings begin with "#" above numbers.
 * @param {string[]} headings
 * @param {Child[][]} rows
 */
export function table(headings, rows) {
  const columns = headings.map((it) => ({
    "data-label": it.replace("#", ""),
    class: it[0] === "#" ? "number" : "",
  }));
  const head = el(
    "tr",
    "",
    ...columns.map((it) => el("th", { scope: "col", class: it.class }, it["data-label"])),
  );
  const body = rows.map((row) =>
    el("tr", "", ...row.map((cell, at) => el("td", columns[at], el("div", "", cell)))),
  );
  return el("table", "", el("thead", "", head), el("tbody", "", ...body));
}

/** Shows why something has failed. @param {unknown} error */
export const failure = (error) =>
  el("p", "failure", showText(encode(error instanceof Error ? error.message : String(error))));

/** Waits, and goes on waiting while nobody can see the page. @param {number} milliseconds */
export async function pause(milliseconds) {
  await new Promise((resolve) => setTimeout(resolve, milliseconds));
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

/**
 * Returns an element that is rendered again and again until the view ends. It must have no listeners.
 * @param {AbortSignal} signal
 * @param {() => Promise<Child[]>} render
 */
export async function live(signal, render) {
  const element = el("div", "live", ...(await render()));
  void (async () => {
    // Of the last two durations the shorter one counts, so that a single stall freezes nothing.
    let took = [0, 0];
    for (await pause(INTERVAL); !signal.aborted; await pause(Math.max(INTERVAL, REST_FACTOR * Math.min(...took)))) {
      const began = performance.now();
      try {
        patch(element, el("div", "", ...(await render())));
        took = [took[1], performance.now() - began];
      } catch (error) {
        patch(element, el("div", "", failure(error)));
      }
    }
  })();
  return element;
}

/** @param {number} value */
export const count = (value) => Math.round(value).toLocaleString("en-US");

/** @param {number} value @param {string} noun */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {number} value */
const rounded = (value) =>
  String(value >= 100 ? Math.round(value) : Number(value.toPrecision(value >= 10 ? 3 : 2)));

/** @param {number} bytes */
export function size(bytes) {
  const step = Math.max(0, Math.min(4, Math.floor(Math.log2(bytes) / 10)));
  return `${rounded(bytes / 1024 ** step)} ${["B", "KiB", "MiB", "GiB", "TiB"][step]}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds > 0 && seconds < 1) return `${rounded(seconds * 1000)} ms`;
  if (seconds < 120) return `${rounded(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${count(seconds / 86400)} days`;
}

/** Shows the id of a member or a lease as quoinctl does. @param {string} id */
export const hexId = (id) =>
  BigInt(id)
    .toString(16)
    .padStart(id.startsWith("-") ? 0 : 16, "0");

/** @param {string} id */
export const leaseLink = (id) => link(url("leases", { id: hexId(id) }), el("span", "key", hexId(id)));
