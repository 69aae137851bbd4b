// Builds the page. Strings only ever become text nodes or the values of attributes; the server's
// content security policy forbids the interfaces that parse markup.

import { encode, showKey, showText, toUrl } from "./bytes.js";

/** @typedef {Node | string | null | undefined | false} Child */
/** @typedef {Record<string, string | undefined>} Query The parameters in the URL, as bytes. */
/** @typedef {(main: HTMLElement, query: Query, signal: AbortSignal) => Promise<void>} View */

/** How often figures are renewed, in milliseconds. */
export const INTERVAL = 2000;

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

/** Shows a key, or its beginning. @param {string} key */
export const keyText = (key) => el("span", "key", showKey(key.slice(0, 300)) + (key.length > 300 ? "…" : ""));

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
    for (await pause(INTERVAL); !signal.aborted; await pause(INTERVAL)) {
      patch(element, el("div", "", ...(await render().catch((error) => [failure(error)]))));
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
