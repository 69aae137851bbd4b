// Keys and values are arbitrary bytes. The page holds them as strings with one character for each
// byte, as `atob` returns them, because such strings compare in the order of the store.

/** @typedef {string} Bytes */

/** Follows every key. */
export const END = "\u0100";

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const strictDecoder = new TextDecoder("utf-8", { ignoreBOM: true, fatal: true });

/** A sequence of UTF-8 by its shape, or any other byte that is not printable ASCII. */
const UNUSUAL = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]/g;
/** Characters with which one text could pass for another. */
const DECEPTIVE = /[\p{Cc}\p{Cf}\p{Z}\ufffd]/u;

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

/** Shows bytes as lines of text, with `\xNN` for those that are invalid or invisible. @param {Bytes} bytes */
export const showText = (bytes) =>
  bytes.replace(UNUSUAL, (part) => {
    if (part === "\n" || part === "\t") return part;
    const character = decoder.decode(toArray(part));
    return DECEPTIVE.test(character) ? Array.from(part, (byte) => `\\x${hex(byte)}`).join("") : character;
  });

/** Shows a key on one line. Different keys give different texts. @param {Bytes} key */
export const showKey = (key) =>
  showText(key.replaceAll("\\", "\\\\")).replace(/[\n\t]/g, (byte) => `\\x${hex(byte)}`);

/** Shows a name, or any other text from outside, as a key is shown. @param {string} name */
export const showName = (name) => showKey(encode(name));

/** The inverse of `showKey`. @param {string} text @returns {Bytes} */
export const parseKey = (text) =>
  encode(text).replace(/\\\\|\\x([0-9a-f]{2})/gi, (_, digits) => (digits ? fromDigits(digits) : "\\"));

/** Reads pairs of hexadecimal digits; returns null if there is anything else. @param {string} text */
export function parseHex(text) {
  const digits = text.replace(/\s/g, "");
  return digits.length % 2 || /[^0-9a-f]/i.test(digits) ? null : digits.replace(/../g, fromDigits);
}

/** Encodes bytes for a URL. @param {Bytes} bytes */
export const toUrl = (bytes) => bytes.replace(/[^\w/.~:@-]/g, (byte) => `%${hex(byte)}`);

/** The inverse of `toUrl`. @param {string} text @returns {Bytes} */
export const fromUrl = (text) => encode(text).replace(/%([0-9a-f]{2})/gi, (_, digits) => fromDigits(digits));

/** Returns the first key after all that have this prefix. @param {Bytes} prefix @returns {Bytes} */
export function prefixEnd(prefix) {
  let last = prefix.length - 1;
  while (last >= 0 && prefix[last] === "\xff") last--;
  return last < 0 ? END : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}
