// Shows a value as text, JSON or hex, and recognises the objects of Kubernetes.

import { beginning, decode, encode, hex, showKey, showName, showText } from "./bytes.js";
import { button, el, fill, note, size } from "./dom.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */
/** @typedef {"text" | "json" | "hex"} Format */
/** @typedef {{kind: string, apiVersion: string, namespace: string, name: string}} Described */

/** The bytes that are shown at first; a browser takes seconds to lay out megabytes. */
const SHOWN_BYTES = 16384;
const PREVIEW_BYTES = 80;
/** The longest name that Kubernetes allows. */
const NAME_BYTES = 253;
/** Deeper levels of JSON are not indented further, so that the text grows only linearly. */
const DEPTH_MAX = 20;

/** Returns undefined if the value is no JSON object or array. @param {Bytes} value @returns {any} */
function parseJson(value) {
  try {
    return /^\s*[[{]/.test(value) ? JSON.parse(decode(value) ?? "") : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns why a new value is not valid JSON, if it looks like JSON or replaces JSON; otherwise null.
 * @param {Bytes} old
 * @param {Bytes} fresh
 */
export function jsonError(old, fresh) {
  // "[section]" and "{{ template }}" begin other formats.
  const looksLikeJson = /^\s*(\{(?![{%])|\[\s*([[{"\d-]|$))/.test(fresh);
  if (!looksLikeJson && parseJson(old) === undefined) return null;
  try {
    JSON.parse(decode(fresh) ?? "");
    return null;
  } catch (error) {
    // The message quotes a part of the value.
    return showName(/** @type {Error} */ (error).message);
  }
}

/**
 * Returns the formats in which a value can be shown, the best first.
 * @param {Bytes} value
 * @returns {Format[]}
 */
export function formatsOf(value) {
  // JSON of several lines has its own layout.
  if (!/\n[^]/.test(value) && parseJson(value) !== undefined) return ["json", "text", "hex"];
  return decode(value) === null || value.includes("\0") ? ["hex", "text"] : ["text", "hex"];
}

/**
 * Divides one line of JSON, which may be cut or invalid, into indented lines. Their texts together are that line.
 * @param {string} json
 */
export function jsonLines(json) {
  const lines = [{ indent: "", text: "" }];
  let [depth, isInString, isEscaped, last] = [0, false, false, ""];
  // Spaces go with what follows them, because at the end of a line they could not be seen.
  let spaces = "";
  for (const character of json) {
    if (isInString) {
      [isInString, isEscaped] = [isEscaped || character !== '"', !isEscaped && character === "\\"];
    } else if (character === " ") {
      spaces += " ";
      continue;
    } else {
      const [hasOpened, closes] = [last === "{" || last === "[", "}]".includes(character)];
      if (hasOpened) depth++;
      if (closes) depth = Math.max(0, depth - 1);
      // An empty object or array stays on one line.
      if (last === "," || closes !== hasOpened) {
        lines.push({ indent: "  ".repeat(Math.min(depth, DEPTH_MAX)), text: "" });
      }
      [last, isInString] = [character, character === '"'];
    }
    lines[lines.length - 1].text += spaces + character;
    spaces = "";
  }
  lines[lines.length - 1].text += spaces;
  return lines;
}

/** @param {Bytes} value */
export const hexDump = (value) =>
  (value.match(/[^]{1,16}/g) ?? [])
    .map((line, at) => {
      const offset = (at * 16).toString(16).padStart(6, "0");
      return `${offset}  ${Array.from(line, hex).join(" ").padEnd(47)}  ${line.replace(/[^ -~]/g, ".")}`;
    })
    .join("\n");

/**
 * Returns the nodes that show a value. The style sheet adds the layout of JSON, so a copy of the text lacks it.
 * @param {Bytes} value
 * @param {Format} format
 */
function nodesOf(value, format) {
  if (format !== "json") return format === "hex" ? hexDump(value) : showText(value);
  const nodes = new DocumentFragment();
  for (const [at, { indent, text }] of jsonLines(showText(value)).entries()) {
    nodes.append(at === 0 ? text : el("span", { "data-break": `\n${indent}` }, text));
  }
  return nodes;
}

/** Shows the beginning of a value, and more on request. @param {Bytes} value @param {Format} format */
export function valueText(value, format) {
  if (!value) return note("The value is empty.");
  const [text, rest] = [el("pre", { class: format, tabindex: "0", "aria-label": "Value" }), el("div", "bar")];
  let limit = SHOWN_BYTES;
  const more = button("Show more", () => show((limit *= 8)));
  /** @param {number} bytes */
  const show = (bytes) => {
    fill(text, nodesOf(beginning(value, bytes), format));
    if (bytes < value.length) fill(rest, note(`The first ${size(bytes)} of ${size(value.length)}.`), more);
    else fill(rest);
    if (bytes > SHOWN_BYTES) (bytes < value.length ? more : text).focus({ preventScroll: true });
  };
  show(limit);
  return el("div", "", text, rest);
}

/**
 * Returns a field with a length from a message of protobuf; nothing if it is missing or cut.
 * @param {Bytes} message
 * @param {number} number
 * @returns {Bytes}
 */
function field(message, number) {
  let at = 0;
  const varint = () => {
    let value = 0;
    for (let scale = 1; at < message.length && scale < 2 ** 70; scale *= 128) {
      const byte = message.charCodeAt(at++);
      value += (byte & 127) * scale;
      if (byte < 128) break;
    }
    return value;
  };
  while (at < message.length) {
    const [tag, value] = [varint(), varint()];
    if (tag === number * 8 + 2) return at + value <= message.length ? message.slice(at, at + value) : "";
    if (tag % 8 === 2) at += value;
    else if (tag % 8 !== 0) break;
  }
  return "";
}

/** @param {Bytes} bytes @param {number} length */
const shortened = (bytes, length) => showKey(beginning(bytes, length)) + (bytes.length > length ? "…" : "");

/**
 * Describes an object of Kubernetes; returns null for other values.
 * @param {Bytes} value
 * @returns {Described | null}
 */
export function describeObject(value) {
  if (value.startsWith("k8s:enc:"))
    return { kind: "encrypted object", apiVersion: "–", namespace: "", name: "–" };
  if (value.startsWith("k8s\0")) {
    // runtime.Unknown has the type and the object, whose first field is its ObjectMeta.
    const [type, meta] = [field(value.slice(4), 1), field(field(value.slice(4), 2), 1)];
    const [apiVersion, kind, name, namespace] = [
      field(type, 1),
      field(type, 2),
      field(meta, 1),
      field(meta, 3),
    ].map((it) => shortened(it, NAME_BYTES));
    return kind ? { kind, apiVersion, namespace, name } : null;
  }
  const json = value.includes('"apiVersion"') ? parseJson(value) : undefined;
  const parts = [json?.kind, json?.apiVersion, json?.metadata?.name, json?.metadata?.namespace ?? ""];
  if (!parts.every((it) => typeof it === "string")) return null;
  const [kind, apiVersion, name, namespace] = parts.map((it) => shortened(encode(it), NAME_BYTES));
  return { kind, apiVersion, namespace, name };
}

/** Describes a value in one short line. @param {Bytes} value */
export function preview(value) {
  const kind = describeObject(value)?.kind;
  if (kind) return kind;
  if (value.includes("\0") || decode(value) === null) return `${size(value.length)}, binary`;
  return shortened(value, PREVIEW_BYTES);
}
