// The difference between two values, line by line.

import { showText } from "./bytes.js";
import { el, more, note, plural } from "./dom.js";
import { hexDump, jsonLines } from "./value.js";

/** @typedef {[mark: " " | "-" | "+", text: string]} Line */

/** Beyond this many pairs of lines, everything between the first and the last change counts as changed. */
const PAIRS_MAX = 1 << 21;
const CONTEXT_LINES = 3;
const SHOWN_LINES = 500;
/** Longer lines are divided, so that a change is not buried in them. */
const LINE_MAX = 200;
/** A piece of such a line. It ends before a separator, so that an insertion does not move all later cuts. */
const PIECE = new RegExp(`[^][^,; ]{0,${LINE_MAX - 1}}`, "gu");

/** Aligns lines by their longest common subsequence. @param {string[]} old @param {string[]} fresh */
function align(old, fresh) {
  const width = fresh.length + 1;
  const common = (old.length + 1) * width <= PAIRS_MAX ? new Uint16Array((old.length + 1) * width) : null;
  for (let a = old.length - 1; common && a >= 0; a--) {
    for (let b = fresh.length - 1, at = a * width + b; b >= 0; b--, at--) {
      common[at] =
        old[a] === fresh[b] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = [];
  for (let a = 0, b = 0; a < old.length || b < fresh.length;) {
    const at = a * width + b;
    if (old[a] === fresh[b]) {
      lines.push([" ", old[a++]]);
      b++;
    } else if (a < old.length && (b === fresh.length || !common || common[at + width] >= common[at + 1]))
      lines.push(["-", old[a++]]);
    else lines.push(["+", fresh[b++]]);
  }
  return lines;
}

/** Returns the changed lines with their neighbours. @param {string[]} old @param {string[]} fresh */
function compare(old, fresh) {
  let [head, tail] = [0, 0];
  const shorter = Math.min(old.length, fresh.length);
  while (head < shorter && old[head] === fresh[head]) head++;
  while (head + tail < shorter && old.at(-1 - tail) === fresh.at(-1 - tail)) tail++;
  [head, tail] = [Math.max(0, head - CONTEXT_LINES), Math.max(0, tail - CONTEXT_LINES)];
  const lines = align(old.slice(head, old.length - tail), fresh.slice(head, fresh.length - tail));
  /** @param {number} at */
  const isNear = (at) =>
    lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some(([mark]) => mark !== " ");
  return lines.flatMap((line, at) =>
    isNear(at) ? [line] : isNear(at - 1) ? [/** @type {Line} */ ([" ", "⋯"])] : [],
  );
}

/** @param {string} line */
const divided = (line) =>
  line.length <= LINE_MAX ? [line] : (line.match(PIECE) ?? []).map((it, at) => (at ? `…${it}` : it));

/** @param {string} value @param {boolean} dividesJson */
function linesOf(value, dividesJson) {
  const lines = value ? showText(value).split("\n") : [];
  const isJson = dividesJson && lines.length === 1 && /^ *[[{]/.test(lines[0]);
  return (isJson ? jsonLines(lines[0]).map((it) => it.indent + it.text) : lines).flatMap(divided);
}

/** Returns the first lines, and a control for the others. @param {Line[]} lines @returns {HTMLElement[]} */
function elementsOf(lines) {
  const rest = lines.slice(SHOWN_LINES);
  const shown = lines
    .slice(0, SHOWN_LINES)
    .map(([mark, text]) => el(mark === "+" ? "ins" : mark === "-" ? "del" : "span", "", `${mark} ${text}`));
  if (!rest.length) return shown;
  return [...shown, more("span", `Show more of ${plural(rest.length, "line")}`, async () => elementsOf(rest))];
}

/** @param {string} old @param {string} fresh @param {import("./value.js").Format} [format] */
export function difference(old, fresh, format = "text") {
  if (old === fresh) return note("The value is the same.");
  const isLong = Math.max(old.length, fresh.length) > LINE_MAX;
  const [a, b] = [old, fresh].map((value) =>
    format === "hex" && value ? hexDump(value).split("\n") : linesOf(value, isLong),
  );
  const lines = compare(a, b);
  if (!lines.length) return note("The values differ only in their line breaks and indentation.");
  return el("pre", { class: `diff ${format}`, tabindex: "0", "aria-label": "Difference" }, ...elementsOf(lines));
}
