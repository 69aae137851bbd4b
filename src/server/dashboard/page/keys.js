// The tree of keys and the search, beside the key or the prefix that is chosen.

import { events, isTransient } from "./api.js";
import { END, parseText, prefixEnd, showKey } from "./bytes.js";
import { changes, deletionsLink } from "./changes.js";
import {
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
  link,
  live,
  note,
  pause,
  plural,
  refreshButton,
  url,
  wholeKey,
} from "./dom.js";
import { createButton } from "./edit.js";
import { keyPane } from "./key.js";
import { below, countKeys, listKeys, readableShare } from "./store.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {import("./dom.js").Query} Query */
/** @typedef {import("./store.js").Range} Range */

/** The entries of a folder, and the matches of a search, that are added at a time. */
const PAGE = 100;
/** The entries in the pane of a folder. They are read again and again, and stand above the changes. */
const PANE_ENTRIES = 20;
/** Folders below this level are not opened unasked, and get no links in a path: a key can have any number. */
const DEPTH_MAX = 16;
/** A search reads this many keys in a call. */
const SEARCH_KEYS = 2000;

/** Says how many keys with a prefix there are, as far as the user can know. @param {number} keys @param {Bytes} prefix */
async function describeCount(keys, prefix) {
  const share = await readableShare(prefix);
  if (share === "none") return "You may not read these keys.";
  return `${plural(keys, "key")}${share === "some" ? " that you may read" : ""}`;
}

/**
 * Returns the next keys and folders directly below a prefix, and where the rest begins.
 * @param {Bytes} prefix
 * @param {Range} range The part of the prefix to read.
 * @param {number} wanted The number of entries; there may be one more.
 * @param {AbortSignal} [signal]
 */
async function readFolder(prefix, { from, end }, wanted, signal) {
  /** @type {{path: Bytes, keys?: number, pair?: import("./store.js").Pair}[]} */
  const entries = [];
  while (entries.length < wanted && from !== END) {
    const limit = wanted + 1 - entries.length;
    const pairs = await listKeys({ from, end }, limit, signal);
    for (const pair of pairs) {
      const key = pair.key;
      const [path, last] = [key.slice(0, key.indexOf("/", prefix.length) + 1), entries.at(-1)];
      if (path && last?.keys && last.path === path) last.keys++;
      else entries.push(path ? { path, keys: 1 } : { path: key, pair });
    }
    const last = entries.at(-1);
    if (!last || pairs.length < limit) return { entries, next: END };
    // Only the last folder may have more keys than were read. The server counts them without a scan.
    if (last.keys) last.keys = Math.max(1, await countKeys(last.path, signal));
    from = last.keys ? prefixEnd(last.path) : `${last.path}\0`;
  }
  return { entries, next: from };
}

/** The keys directly below a prefix, and the folders, which are read when they are first opened. */
class Folder {
  list = el("ul");
  /** @type {Map<Bytes, () => Promise<Folder>>} */
  openers = new Map();
  /** The items that stand for unread ranges. @type {Map<HTMLElement, Range>} */
  gaps = new Map();

  /** @param {Bytes} prefix */
  constructor(prefix) {
    this.prefix = prefix;
    this.ready = this.read(this.list.appendChild(this.gapItem(below(prefix))), prefix);
  }

  /** @param {Range} range @param {unknown} [error] Why it could not be read. */
  gapItem(range, error) {
    const control = button(error ? "Try again" : "Show more", () => this.read(item, range.from), "quiet");
    /** @type {HTMLElement} */
    const item = el("li", "", Boolean(error) && failure(error), control);
    this.gaps.set(item, range);
    return item;
  }

  /** Replaces a gap with a page of entries, and with gaps for what is left of it. @param {HTMLElement} gap @param {Bytes} from */
  async read(gap, from) {
    const [range, hadFocus] = [this.gaps.get(gap), gap.contains(document.activeElement)];
    if (!range) return;
    this.gaps.delete(gap);
    fill(gap, note("Loading…"));
    try {
      const { entries, next } = await readFolder(this.prefix, { from, end: range.end }, PAGE);
      const items = entries.map(({ path, keys }) => (keys ? this.folderItem(path, keys) : this.keyItem(path)));
      if (!items.length && this.list.children.length === 1) {
        items.push(el("li", "", note(await describeCount(0, this.prefix))));
      }
      if (range.from < from) gap.before(this.gapItem({ from: range.from, end: from }));
      if (next < range.end) gap.after(this.gapItem({ from: next, end: range.end }));
      gap.replaceWith(...items);
      if (hadFocus) items.at(0)?.querySelector("a")?.focus();
    } catch (error) {
      gap.replaceWith(this.gapItem(range, error));
    }
  }

  /** Reads the entry that a path leads through, if it is in a gap. @param {Bytes} path */
  async readEntryOf(path) {
    const entry = path.slice(0, path.indexOf("/", this.prefix.length) + 1) || path;
    const found = [...this.gaps].find(([, { from, end }]) => from <= entry && entry < end);
    if (found) await this.read(found[0], entry);
  }

  /** @param {Bytes} key */
  keyItem(key) {
    return el(
      "li",
      "",
      el("div", "row leaf", link(url("keys", { key }), keyText(key.slice(this.prefix.length) || key))),
    );
  }

  /** @param {Bytes} prefix @param {number} keys */
  folderItem(prefix, keys) {
    const name = keyText(prefix.slice(this.prefix.length));
    /** @type {Folder | undefined} */
    let inner;
    /** @param {boolean} isOpen */
    const show = async (isOpen) => {
      if (!inner) item.append((inner = new Folder(prefix)).list);
      [inner.list.hidden, toggle.ariaExpanded] = [!isOpen, String(isOpen)];
      await inner.ready;
      return inner;
    };
    const toggle = button("", () => show(toggle.ariaExpanded !== "true"), "toggle");
    [toggle.ariaLabel, toggle.ariaExpanded] = [name.textContent, "false"];
    const item = el(
      "li",
      "",
      el("div", "row", toggle, link(url("keys", { prefix }), name), el("small", "", count(keys))),
    );
    this.openers.set(prefix, () => show(true));
    return item;
  }

  /** Opens the folders on the way to a key or a prefix, and any folder that is alone. @param {Bytes} path */
  async reveal(path, depth = 0) {
    await (this.ready = this.ready.then(() => this.readEntryOf(path)));
    for (const [prefix, open] of depth < DEPTH_MAX ? this.openers : []) {
      if (path.startsWith(prefix) || this.list.children.length === 1)
        await (await open()).reveal(path, depth + 1);
    }
  }
}

/** Moves the focus through the tree with the arrow keys. @param {KeyboardEvent} event */
function steer(event) {
  const row = /** @type {Element} */ (event.target).closest(".row");
  const toggle = row?.querySelector("button");
  const rows = [.../** @type {Element} */ (event.currentTarget).querySelectorAll(".row:not([hidden] *)")];
  if (!row || event.altKey || !event.key.startsWith("Arrow")) return;
  event.preventDefault();
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (step) rows[rows.indexOf(row) + step]?.querySelector("a")?.focus();
  else if (toggle?.ariaExpanded === String(event.key === "ArrowLeft")) toggle.click();
}

/**
 * Lists the keys below a prefix that contain a text.
 * @param {Bytes} prefix
 * @param {Bytes} text
 * @param {AbortSignal} signal
 */
async function search(prefix, text, signal) {
  const [list, progress] = [el("ul", "plain"), el("div", { class: "bar", role: "status" })];
  const name = text.startsWith(prefix) ? text : prefix + text;
  // The store finds the keys that begin with the text at once; the others take a scan.
  const first = await listKeys(below(name), PAGE, signal);
  const listed = new Set(first.map((it) => it.key));
  list.append(...first.map((it) => el("li", "", keyLink(it.key))));
  let [from, read] = [prefix, 0];
  const summary = () => `${plural(list.children.length, "key")} found`;
  const scan = async () => {
    const enough = list.children.length + PAGE;
    while (from !== END && list.children.length < enough) {
      fill(progress, note(`${summary()} among ${count(read)}; searching…`));
      await pause(0);
      const pairs = await listKeys({ from, end: prefixEnd(prefix) }, SEARCH_KEYS, signal);
      let seen = 0;
      for (; seen < pairs.length && list.children.length < enough; seen++) {
        const key = pairs[seen].key;
        if (key.includes(text) && !listed.has(key)) list.append(el("li", "", keyLink(key)));
      }
      read += seen;
      from = seen === pairs.length && seen < SEARCH_KEYS ? END : `${pairs[seen - 1].key}\0`;
    }
    if (from === END) fill(progress, note(`${summary()} among all ${await describeCount(read, prefix)}.`));
    else fill(progress, note(`${summary()}; ${count(read)} were searched.`), button("Search on", proceed));
  };
  const proceed = () => scan().catch((error) => fill(progress, failure(error), button("Search on", proceed)));
  void proceed();
  return card(el("span", "", "Keys that contain ", keyText(text)), progress, list, note(deletionsLink(name)));
}

/**
 * Lists a page of the keys and folders directly below a prefix.
 * @param {Bytes} prefix
 * @param {Bytes} from
 * @param {AbortSignal} signal
 */
async function contents(prefix, from, signal) {
  // The entry after the page tells whether there is another page, and where it begins.
  const { entries } = await readFolder(prefix, { from, end: prefixEnd(prefix) }, PANE_ENTRIES + 1, signal);
  const next = entries.at(PANE_ENTRIES)?.path;
  const items = entries.slice(0, PANE_ENTRIES).map(({ path, keys = 0, pair }) => {
    const name = keyText(path.slice(prefix.length) || path);
    const about = pair ? `version ${pair.version}, revision ${pair.revision}` : plural(keys, "key");
    return el(
      "li",
      "",
      link(url("keys", pair ? { key: path } : { prefix: path }), name),
      el("small", "", about),
    );
  });
  return [
    items.length
      ? el("ul", "contents", ...items)
      : note(from === prefix ? await describeCount(0, prefix) : "No further keys."),
    el(
      "nav",
      { class: "actions", "aria-label": "Pages" },
      from !== prefix && link(url("keys", { prefix }), "First"),
      next && link(url("keys", { prefix, from: next }), "Next"),
    ),
  ];
}

/** Shows a path with a link to each of its prefixes. @param {Bytes} path */
function breadcrumbs(path) {
  const all = path.match(/[^/]*\/|[^/]+/g) ?? [];
  const parts = [...all.slice(0, DEPTH_MAX), all.slice(DEPTH_MAX).join("")].filter(Boolean);
  const links = parts.map((part, at) =>
    at + 1 < parts.length
      ? link(url("keys", { prefix: parts.slice(0, at + 1).join("") }), wholeKey(part))
      : wholeKey(part),
  );
  return el("h1", "path", ...(path ? links : ["All keys"]));
}

/** @param {Query} query @param {AbortSignal} signal */
async function detail({ key, prefix = "", search: text, ...options }, signal) {
  if (key) return [breadcrumbs(key), ...(await keyPane(key, options, signal))];
  const total = await live(signal, async () => [
    note(await describeCount(await countKeys(prefix, signal), prefix)),
  ]);
  const head = el("div", "bar", el("div", "", breadcrumbs(prefix), total), createButton(prefix));
  if ((await readableShare(prefix)) === "none") return [head];
  if (text) return [head, await search(prefix, text, signal)];
  const from = options.from?.startsWith(prefix) ? options.from : prefix;
  const list = await live(signal, () => contents(prefix, from, signal));
  return [head, card("Keys and prefixes", list), changes(prefix, signal)];
}

/** Creates the parts that stay while the user moves from key to key. */
function createLayout() {
  const [tree, pane] = [
    el("nav", { class: "tree", "aria-label": "Keys" }),
    el("div", { class: "pane", tabindex: "-1" }),
  ];
  const input = el("input", {
    type: "search",
    "aria-label": "Search",
    autocapitalize: "none",
    spellcheck: "false",
  });
  const scope = el("input", { type: "checkbox" });
  const parts = { tree, pane, input, scope, root: new Folder(""), path: "", element: el("div", "browser") };
  const folder = () => parts.path.slice(0, parts.path.lastIndexOf("/") + 1);
  const submit = () => go(url("keys", { prefix: scope.checked ? folder() : "", search: parseText(input.value) }));
  input.placeholder = "Search the keys";
  tree.addEventListener("keydown", steer);
  fill(tree, parts.root.list);
  const options = el("div", "bar", el("label", "inline", scope, "in this prefix"), refreshButton("quiet"));
  fill(parts.element, card("", form("search", submit, input, options), tree), pane);
  return parts;
}

/** Marks the link to a URL, and scrolls only the tree to it. @param {HTMLElement} tree @param {string} href */
function mark(tree, href) {
  for (const anchor of tree.querySelectorAll("a")) {
    anchor.ariaCurrent = anchor.getAttribute("href") === href ? "true" : null;
    if (!anchor.ariaCurrent) continue;
    const offset = anchor.getBoundingClientRect().top - tree.getBoundingClientRect().top;
    if (offset < 0 || offset + anchor.offsetHeight > tree.clientHeight) tree.scrollTop += offset - tree.clientHeight / 2;
  }
}

/** @type {ReturnType<typeof createLayout> | undefined} */
let layout;
events.addEventListener("refresh", () => (layout = undefined));

/** @type {import("./dom.js").View} */
export async function keysView(main, query, signal) {
  if (!layout || !main.contains(layout.element)) fill(main, (layout = createLayout()).element);
  const { tree, pane, input, scope, root } = layout;
  layout.path = query.key ?? query.prefix ?? "";
  input.value = showKey(query.search ?? "");
  if (query.search) scope.checked = Boolean(query.prefix);
  const here = url("keys", query.key ? { key: query.key } : { prefix: query.prefix });
  void root.reveal(layout.path).then(() => signal.aborted || mark(tree, here));
  const children = await detail(query, signal).catch((error) => {
    if (signal.aborted || isTransient(error)) throw error;
    return [breadcrumbs(query.key ?? query.prefix ?? ""), card("", failure(error))];
  });
  signal.throwIfAborted();
  const hadFocus = pane.contains(document.activeElement);
  fill(pane, ...children);
  if (hadFocus) pane.focus({ preventScroll: true });
  // On a narrow screen the pane is below the tree.
  if (query.key && pane.offsetTop > tree.offsetTop && !hadFocus) pane.scrollIntoView();
}
