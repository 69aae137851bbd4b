// Keys and values are arbitrary bytes. The page holds them as strings with one character for each
// byte, as `atob` returns them, because such strings compare in the order of the store.
//
// They have one notation, which the page shows and the user types: UTF-8, in which `\xNN` stands for
// one byte. Any other backslash is itself, so JSON and paths look as usual.

/** @typedef {string} Bytes */

/** Follows every key. */
export const END = "\u0100";

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const strictDecoder = new TextDecoder("utf-8", { ignoreBOM: true, fatal: true });

/** A sequence of UTF-8 by its shape, or any other byte that is not printable ASCII. */
const UNUSUAL = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]/g;
/** Characters that are invisible, have no glyph, or look like a space. */
const INVISIBLE = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800\ufffd]/u;
/** A backslash that would begin an escape, a space that ends a line, and a line feed that ends the text. */
const AMBIGUOUS = /\\(?=x[0-9a-fA-F]{2})| (?=\n|$)|\n$/g;
/** The same for text that stands on one line, and has no indentation. */
const AMBIGUOUS_IN_KEY = /\\(?=x[0-9a-fA-F]{2})|^ | $|\n/g;
/** Characters outside ASCII, and the one before them, with which they may combine. */
const COMBINABLE = /(\p{ASCII}?)(\P{ASCII}+)/gu;

/** @param {Bytes} bytes */
function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
  return array;
}

/** Returns two hexadecimal digits. @param {Bytes} byte */
export const hex = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");

/** @param {string} digits */
const fromDigits = (digits) => String.fromCharCode(parseInt(digits, 16));

/** Encodes text as UTF-8. @param {string} text @returns {Bytes} */
export const encode = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** Decodes UTF-8; returns null if it is invalid. @param {Bytes} bytes */
export function decode(bytes) {
  try {
    return strictDecoder.decode(toArray(bytes));
  } catch {
    return null;
  }
}

/** @param {Bytes} bytes */
const escaped = (bytes) => Array.from(bytes, (byte) => `\\x${hex(byte)}`).join("");

/** @param {Bytes} text @returns {Bytes} */
const unescaped = (text) => text.replace(/\\x([0-9a-fA-F]{2})/g, (_, digits) => fromDigits(digits));

/** @param {Bytes} bytes @param {RegExp} ambiguous */
const show = (bytes, ambiguous) =>
  bytes
    .replace(ambiguous, escaped)
    .replace(UNUSUAL, (part) => {
      const character = decoder.decode(toArray(part));
      return part !== "\n" && INVISIBLE.test(character) ? escaped(part) : character;
    })
    // Unicode has several spellings of "é", and only the normal one may look like it.
    .replace(COMBINABLE, (all, before, run) => (all === all.normalize() ? all : before + escaped(encode(run))));

/** Shows bytes as lines of text. @param {Bytes} bytes */
export const showText = (bytes) => show(bytes, AMBIGUOUS);

/** Shows a key on one line. @param {Bytes} key */
export const showKey = (key) => show(key, AMBIGUOUS_IN_KEY);

/** Shows a name, or any other text from outside, as a key is shown. @param {string} name */
export const showName = (name) => showKey(encode(name));

/** The inverse of `showText` and `showKey`. @param {string} text @returns {Bytes} */
export const parseText = (text) => unescaped(encode(text));

/** Shows bytes in a URL. @param {Bytes} bytes */
export const toUrl = (bytes) => encode(showKey(bytes)).replace(/[^\w/.~:@\\-]/g, (byte) => `%${hex(byte)}`);

/** The inverse of `toUrl`. @param {string} text @returns {Bytes} */
export const fromUrl = (text) =>
  unescaped(encode(text).replace(/%([0-9a-f]{2})/gi, (_, digits) => fromDigits(digits)));

/** Returns where the character at an offset begins, so that a cut splits none. @param {Bytes} bytes @param {number} at */
export function boundary(bytes, at) {
  let start = at;
  while (start > at - 3 && (bytes.charCodeAt(start) & 0xc0) === 0x80) start--;
  return start;
}

/** Returns at most so many bytes, and no part of a character. @param {Bytes} bytes @param {number} length */
export const beginning = (bytes, length) => bytes.slice(0, boundary(bytes, length));

/** Returns eight digits that tell long names apart: their FNV-1a. @param {Bytes} bytes */
export function fingerprint(bytes) {
  let hash = 0x811c9dc5;
  for (let at = 0; at < bytes.length; at++) hash = Math.imul(hash ^ bytes.charCodeAt(at), 0x01000193);
  return (hash >>> 0).toString(16).padStart(8, "0");
}

/** Returns the first key after all that have this prefix. @param {Bytes} prefix @returns {Bytes} */
export function prefixEnd(prefix) {
  let last = prefix.length - 1;
  while (last >= 0 && prefix[last] === "\xff") last--;
  return last < 0 ? END : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}
